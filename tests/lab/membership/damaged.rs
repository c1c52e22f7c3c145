//! A member that cannot start is replaced only if a copy of its data does not open either.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::PathBuf,
};

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate, LabTools,
        LabWebhookBody, QuorateSetup, TmpfsDataVolume, eventually, eventually_some,
    },
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, await_run, cli_stdout, runs,
        shorten_cooldown_and_backoff, write_script,
    },
};

const START: &str = "etcd-start-members";

/// Starts quorate with a start command that prints nothing, and that adds the flags in the returned file.
fn start_quorate(etcd: &LabEtcd, setup: QuorateSetup) -> (LabQuorate, PathBuf) {
    let flags = setup.dir().join("flags");
    fs::write(&flags, "").unwrap();
    let body = format!("exec \"$@\" $(cat '{}') 2>/dev/null", flags.display());
    let start = write_script(setup.dir(), "start", &body);
    let argv = json!([start, LabEtcd::service_script(), etcd.dir(), "start", "${member}"]);
    let quorate = setup
        .set("/clusters/0/etcd/service/command/start", argv)
        .edit_rules("responses", shorten_cooldown_and_backoff)
        .start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 50));
    (quorate, flags)
}

/// Zeroes the database of `m3`, except for its two meta pages.
fn zero_pages(etcd: &LabEtcd) {
    const META_BYTES: u64 = 2 * 4096;
    let path = etcd.member("m3").data.join("member/snap/db");
    let database = File::options().write(true).open(path).unwrap();
    let length = database.metadata().unwrap().len() - META_BYTES;
    database.write_all_at(&vec![0; length.try_into().unwrap()], META_BYTES).unwrap();
}

fn send_alert(quorate: &LabQuorate) {
    let alert = LabWebhookBody::firing("etcdMembersDown", "2026-11-21T03:33:52.24Z");
    assert_eq!(quorate.post_webhook(&alert.label("cluster", CLUSTER)).code, 200);
}

/// Asserts that the start fails and is tried again, and that nothing else runs. Returns the first run as text.
fn assert_only_starts(quorate: &LabQuorate) -> String {
    send_alert(quorate);
    eventually(GENEROUS_TIMEOUT, "a second run ends or asks", || {
        let has_rested = |run: &Value| run["state"] == "failed" || run["ask"].is_object();
        runs(quorate).get(1).is_some_and(has_rested)
    });
    let runs = runs(quorate);
    assert!(runs.iter().all(|run| run["playbook"] == START), "{runs:#?}");
    runs[0].to_string()
}

#[test]
#[ignore = "tier: ci, versions"]
fn zeroed_pages_lead_to_a_replacement() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (quorate, _) = start_quorate(&etcd, auto_mode_setup(&etcd));
    etcd.kill9("m3");
    zero_pages(&etcd);
    send_alert(&quorate);
    let request = eventually_some(GENEROUS_TIMEOUT, "a replacement is requested", || {
        runs(&quorate).into_iter().find(|run| run["state"] == "awaiting_approval")
    });
    assert_eq!(request["playbook"], "etcd-replace-member", "{request:#}");
    let text = request["ask"].to_string();
    assert!(text.contains("m3 cannot start") && text.contains("panic: "), "{text}");
    cli_stdout(&quorate, &["approve", request["id"].as_str().unwrap(), "--reason", "damaged"]);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(etcd.count_keys("m3", "k"), Some(50));
}

#[test]
#[ignore = "tier: full"]
fn bad_flag_leads_to_no_replacement() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (quorate, flags) = start_quorate(&etcd, auto_mode_setup(&etcd));
    fs::write(flags, "--no-such-flag").unwrap();
    etcd.kill9("m3");
    let run = assert_only_starts(&quorate);
    assert!(run.contains(r#""opens":true"#), "{run}");
}

/// The data is damaged too, but a new member would not fit on that disk.
#[test]
#[ignore = "tier: full"]
fn full_disk_leads_to_no_replacement() {
    HostNamespaces::run_test(1, "membership::damaged::full_disk_leads_to_no_replacement", |_| {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let _volume = TmpfsDataVolume::mount_for_member(&etcd, "m3");
        etcd.wait_leader();
        let (quorate, _) = start_quorate(&etcd, auto_mode_setup(&etcd));
        etcd.kill9("m3");
        zero_pages(&etcd);
        let mut filler = File::create(etcd.member("m3").data.join("filler")).unwrap();
        io::copy(&mut io::repeat(0), &mut filler).unwrap_err();
        let run = assert_only_starts(&quorate);
        assert!(run.contains("has 0 B free") && !run.contains(r#""opens""#), "{run}");
    });
}

/// The tool is of another minor version, or cannot run on any data.
#[test]
#[ignore = "tier: full"]
fn unfit_tool_leads_to_no_replacement() {
    let real = &LabTools::find().etcd;
    let real = format!("exec '{}' \"$@\"", real.display());
    for (version, run) in
        [("echo 'etcd Version: 3.99.0'; exit", real.as_str()), (&real, "echo 'panic: no'; exit 2")]
    {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let setup = auto_mode_setup(&etcd);
        let body = format!("if [ \"$1\" = --version ]; then {version}; fi\n{run}");
        let tool = write_script(setup.dir(), "etcd", &body);
        let (quorate, _) =
            start_quorate(&etcd, setup.set("/clusters/0/etcd/tools/etcd", json!(tool)));
        etcd.kill9("m3");
        zero_pages(&etcd);
        assert_only_starts(&quorate);
        let why = cli_stdout(&quorate, &["why", CLUSTER]);
        assert!(!why.contains("etcd-replace-member"), "{why}");
    }
}
