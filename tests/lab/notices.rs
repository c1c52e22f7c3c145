//! Prometheus posts straight to quorate, and quorate calls people through a real Alertmanager.

use serde_json::json;

use crate::{
    harness::{Alertmanager, GENEROUS, Layout, Prometheus, Setup, eventually, eventually_some},
    story::{CLUSTER, GRACE, await_run, await_seen, cli},
};

#[test]
fn what_prometheus_posts_leads_to_a_question_and_a_loss_that_alertmanager_hears_of() {
    let etcd = Layout::of(3).start();
    let alertmanager = Alertmanager::posting_to("http://127.0.0.1:1/nobody").start();
    let setup = Setup::of(&etcd, CLUSTER).grace(GRACE).alertmanager(&alertmanager);
    let quorate = setup.set("/notify", json!({"alertmanager": true})).start();
    let prometheus = Prometheus::wanted().scrape_etcd(&etcd, CLUSTER).shipped_rules("1s");
    let _prometheus = prometheus.alert_straight_to(quorate.url()).start();
    await_seen(&quorate, etcd.put_many("m1", "k", 10));
    etcd.destroy("m2");
    etcd.destroy("m3");
    let run = await_run(&quorate, &["awaiting_approval"]);
    let command_of = |kind: &str| {
        let all = alertmanager.alerts();
        let found = all.as_array()?.iter().find(|one| one["labels"]["kind"] == kind)?;
        assert_eq!(found["labels"]["cluster"], CLUSTER);
        found["annotations"]["description"].as_str().map(str::to_owned)
    };
    for kind in ["ask", "loss"] {
        let command = eventually_some(GENEROUS, kind, || command_of(kind));
        assert!(kind == "loss" || command.contains(run["id"].as_str().unwrap()), "{command}");
        cli(&quorate, &command.split(' ').skip(1).collect::<Vec<_>>());
        eventually(GENEROUS, "it is over", || command_of(kind).is_none());
    }
    await_run(&quorate, &["succeeded"]);
}
