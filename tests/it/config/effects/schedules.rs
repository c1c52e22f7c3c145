//! Time windows, and the parts of an entry that playbooks can read.

use std::convert::identity;

use quorate::sim::FakeTarget;

use super::modelled::{ModelledServer, START_TIME, entry_with, pass_seconds};
use crate::harness::{TestApp, cluster_entry_yaml};

/// Windows, and whether each contains `START_TIME`.
const WINDOWS: [(&str, bool); 16] = [
    ("{from: '2030-03-17T17:00:00Z', to: '2030-03-17T18:00:00Z'}", true),
    ("{from: '2030-03-17T18:00:00Z', to: '2030-03-17T19:00:00Z'}", false),
    ("{from: '2030-03-17T17:00:00+01:00', to: '2030-03-17T18:00:00+01:00'}", false),
    ("{times: [{start_time: '17:00', end_time: '18:00'}]}", true),
    ("{times: [{start_time: '18:00', end_time: '24:00'}]}", false),
    ("{times: [{start_time: '00:00', end_time: '17:45'}]}", false),
    ("{times: [{start_time: '18:00', end_time: '19:00'}], location: Europe/Berlin}", true),
    ("{times: [{start_time: '17:00', end_time: '18:00'}], location: Europe/Berlin}", false),
    ("{weekdays: [sunday]}", true),
    ("{weekdays: ['monday:saturday']}", false),
    ("{days_of_month: [-15]}", true),
    ("{days_of_month: ['1:16']}", false),
    ("{months: ['january:march']}", true),
    ("{months: [4]}", false),
    ("{years: [2030]}", true),
    ("{years: ['2031:2032']}", false),
];

#[tokio::test(start_paused = true)]
async fn scheduled_playbook_starts_only_in_its_window() {
    let mut entries = Vec::new();
    for (index, (window, _)) in WINDOWS.iter().enumerate() {
        let schedule = format!("schedule: {{inspect: {{every: 1d, windows: [{window}]}}}}");
        entries.push(entry_with(index, &schedule));
    }
    let server = ModelledServer::start("", &entries, identity).await;
    pass_seconds(30).await;
    for ((window, is_open), is_called) in WINDOWS.into_iter().zip(server.called()) {
        assert_eq!(is_called, is_open, "{window}");
    }
    server.app.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn scheduled_playbook_repeats_at_its_interval() {
    let entries = [entry_with(0, "schedule: {inspect: {every: 2m}}")];
    let server = ModelledServer::start("", &entries, identity).await;
    pass_seconds(330).await;
    assert_eq!(server.run_count(), 3);
    server.app.stop().await.unwrap();
}

#[tokio::test]
async fn cluster_is_in_maintenance_only_in_its_window() {
    let dir = tempfile::tempdir().unwrap();
    let mut entries = Vec::new();
    for (index, (window, _)) in WINDOWS.iter().enumerate() {
        let name = format!("c{index}");
        let entry = format!("{}maintenance: [{window}]\n", cluster_entry_yaml(&name));
        std::fs::write(dir.path().join(format!("{name}.yaml")), entry).unwrap();
        entries.push(format!("{name}.yaml"));
    }
    let config = format!("rules: []\nclusters: [{}]\n", entries.join(", "));
    std::fs::write(dir.path().join("quorate.yaml"), config).unwrap();
    let model = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1");
    let app = TestApp::start_from_folder(dir, START_TIME, model).await;
    for (index, (window, is_open)) in WINDOWS.into_iter().enumerate() {
        let cluster = app.get(&format!("/api/v1/clusters/c{index}")).await;
        assert_eq!(cluster.code, 200, "{cluster:?}");
        assert_eq!(cluster.json["maintenance_until"].is_string(), is_open, "{window}");
    }
    app.stop().await;
}

#[tokio::test(start_paused = true)]
async fn playbooks_read_labels_and_zones() {
    let mut entries = Vec::new();
    for (index, (tier, zone)) in
        [("gold", "a"), ("tin", "a"), ("gold", "b")].into_iter().enumerate()
    {
        let settings = format!("labels: {{tier: {tier}}}\nschedule: {{inspect-gold: 1d}}");
        entries.push(
            entry_with(index, &settings).replace("h-m1: {", &format!("h-m1: {{zone: {zone}, ")),
        );
    }
    let server = ModelledServer::start("", &entries, identity).await;
    pass_seconds(30).await;
    assert_eq!(server.called(), [true, false, false]);
    server.app.stop().await.unwrap();
}
