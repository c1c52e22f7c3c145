//! The history page, after a rebuild of real etcd.

use super::browser;
use crate::{
    harness::{CoreSlot, GENEROUS_TIMEOUT, LabEtcdBuilder, eventually},
    steps::{auto_mode_setup, await_healthy_at_revision, await_run, send_quorum_alert},
};

#[test]
#[ignore = "tier: full"]
fn history_charts_show_a_rebuild() {
    let _core = CoreSlot::acquire();
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let mut quorate = browser::start_with_tokens(auto_mode_setup(&etcd));
    await_healthy_at_revision(&quorate, revision);
    browser::run_browser_script("history.mjs", &mut quorate, |quorate, step| {
        assert_eq!(step, "rebuild");
        etcd.destroy("m2");
        etcd.destroy("m3");
        send_quorum_alert(quorate);
        await_run(quorate, &["succeeded"]);
        eventually(GENEROUS_TIMEOUT, "the incident counts as repaired", || {
            quorate.get("report").json()["incidents"]["repaired"] == 1
        });
    });
}
