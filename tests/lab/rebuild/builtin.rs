//! A server whose folder holds only `quorate.yaml` repairs etcd with the built-in rules.

use crate::{
    harness::{Layout, Setup},
    steps::{CLUSTER, alert, assert_rebuilt, await_run, await_seen, await_verdict, cli},
};

#[test]
fn rebuilds_without_rule_files() {
    let etcd = Layout::of(3).start();
    let revision = etcd.put_many("m1", "k", 20);
    let quorate = Setup::of(&etcd, CLUSTER).without_rule_files().start();
    await_seen(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    await_verdict(&quorate, "lost");
    assert!(cli(&quorate, &["why", CLUSTER]).contains("no alert has opened an incident"));
    alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    cli(&quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "both disks failed"]);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 20);
    let log = quorate.log();
    let lost = log.lines().find(|line| line.contains("etcd has lost quorum")).expect(&log);
    assert!(lost.contains("ERROR"), "{lost}");
    assert!(!log.contains("etcdctl member add"), "manual advice during a rebuild:\n{log}");
}
