//! The engine's safety checks with playbooks that quorate does not ship today.

use std::{fs, process::Command};

use crate::{
    harness::{Layout, repository},
    steps::{
        GRACE, alert, assert_intact, assert_rebuilt, automatic, await_member_at, await_run,
        await_seen, identities, lose_quorum, step,
    },
};

#[test]
fn unfenced_rebuild_is_refused() {
    let etcd = Layout::of(5).start();
    let revision = etcd.put_many("m1", "k", 20);
    await_member_at(&etcd, "m2", revision);
    let setup = automatic(&etcd);
    let playbooks = setup.dir().join("rules/playbooks");
    fs::copy(
        repository("tests/fixtures/unfenced-rebuild.yaml"),
        playbooks.join("etcd-rebuild-hosts.yaml"),
    )
    .unwrap();
    for caller in ["etcd-force-new-cluster.yaml", "k3s-cluster-reset.yaml"] {
        fs::remove_file(playbooks.join(caller)).unwrap();
    }
    let quorate = setup.start();
    await_seen(&quorate, revision);
    let before = identities(&etcd);
    for name in ["m3", "m4", "m5"] {
        etcd.destroy(name);
    }
    alert(&quorate);

    let run = await_run(&quorate, &["failed"]);
    let why = run["failure"]["message"].as_str().unwrap();
    assert!(
        why.contains("is not fenced: it is running") && why.contains("`others-fenced`"),
        "{why}"
    );
    assert!(run["past_return"].is_null() && run["outcome"] == "undone", "{run:#}");
    assert!(identities(&etcd).iter().all(|(name, ids)| before[name] == *ids));
    for name in ["m1", "m2"] {
        assert_intact(&etcd, name, revision, 20);
        etcd.stop(name);
    }
}

#[test]
#[ignore = "tier: ci"]
fn rules_of_f74fbeb2_rebuild() {
    let etcd = Layout::of(3).start();
    let setup = automatic(&etcd);
    fs::remove_dir_all(setup.dir().join("rules")).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xf"])
        .arg(repository("tests/fixtures/releases/f74fbeb2.tar.gz"))
        .arg("./rules");
    assert!(tar.current_dir(setup.dir()).status().unwrap().success());
    let quorate = setup.grace(GRACE).start();
    lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 20));
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(step(&run, "last_look"), "done");
    assert_rebuilt(&etcd, &quorate, 20);
}
