//! A rebuild finishes although starts fail, or members are killed while the others rejoin.

use std::fs;

use serde_json::json;

use crate::{
    harness::{LabEtcd, LabEtcdBuilder},
    steps::{
        assert_rebuilt, auto_mode_setup, await_run, await_wrapper_blocked, lose_quorum, runs,
        with_blocked_service_command, write_script,
    },
};

#[test]
#[ignore = "tier: full"]
fn first_start_of_each_member_fails() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let setup = auto_mode_setup(&etcd);
    let body = format!(
        "if mkdir '{}/tried-'\"$4\"; then echo 'the port is taken' >&2; exit 1; fi\nexec \"$@\"",
        setup.dir().display()
    );
    let start = write_script(setup.dir(), "start", &body);
    let argv = json!([start, LabEtcd::service_script(), etcd.dir(), "start", "${member}"]);
    let quorate = setup.set("/clusters/0/etcd/service/command/start", argv).start();
    lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 50));
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 50);
    assert_eq!(runs(&quorate).len(), 1);
}

/// The first start of m2 reports a failure, but leaves a process that lacks quorate's arguments, as a service manager's
/// own restart can. The retry finds it running.
#[test]
#[ignore = "tier: full"]
fn retry_refuses_a_process_without_join_arguments() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let setup = auto_mode_setup(&etcd);
    let body = format!(
        "if [ \"$4\" = m2 ] && mkdir '{}/tried'; then\n\
         setsid bash -c 'sleep 1; exec \"$@\"' - \"${{@:1:4}}\" </dev/null >/dev/null 2>&1 &\nexit 1\nfi\nexec \"$@\"",
        setup.dir().display()
    );
    let start = write_script(setup.dir(), "start", &body);
    let argv = json!([start, LabEtcd::service_script(), etcd.dir(), "start", "${member}"]);
    let quorate = setup.set("/clusters/0/etcd/service/command/start", argv).start();
    lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 50));
    let run = await_run(&quorate, &["parked"]).to_string();
    assert!(run.contains("started without the arguments for joining"), "{run}");
    assert_eq!(etcd.pid("m2"), None);
}

/// Kills `victim` just before `joiner` starts.
fn assert_survives_kill(victim: &str, joiner: &str) {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (setup, hold) =
        with_blocked_service_command(auto_mode_setup(&etcd), &etcd, "start", joiner);
    let quorate = setup.start();
    lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 50));
    await_wrapper_blocked(&hold);
    etcd.kill9(victim);
    fs::remove_file(&hold).unwrap();
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 50);
    assert_eq!(runs(&quorate).len(), 1);
}

#[test]
#[ignore = "tier: full"]
fn killed_survivor_is_started() {
    assert_survives_kill("m1", "m2");
}

#[test]
#[ignore = "tier: full"]
fn killed_second_voter_is_started() {
    assert_survives_kill("m2", "m3");
}
