//! Database outages, `store copy`, and settings that replicas cannot use.

mod readiness;
mod restarts;
mod settings;
mod tls;

use serde_json::json;

use super::{
    await_leading, await_standing_by, list_items, post_command, postgres::TestPostgres,
    start_leader, with_database,
};
use crate::{
    harness::{LabEtcdBuilder, LabQuorate, LabWebhookBody, traffic::http},
    steps::{CLUSTER, auto_mode_setup, cli_stdout, cluster_view, send_route_test_alert},
};

fn ready_status(replica: &LabQuorate) -> u16 {
    http::get(&format!("{}/-/ready", replica.url())).code
}

#[test]
#[ignore = "tier: full"]
fn database_outage_returns_503() {
    let (etcd, mut database) = (LabEtcdBuilder::with_members(1).start(), TestPostgres::start());
    let replica = start_leader(with_database(auto_mode_setup(&etcd).with_agents(), &database));
    send_route_test_alert(&replica);
    database.crash();
    let webhook = LabWebhookBody::firing("Late", "2026-11-21T03:00:00Z");
    assert_eq!(replica.post_webhook(&webhook).code, 503);
    await_standing_by(&replica);
    assert_eq!(replica.post_webhook(&webhook).code, 503);
    assert_eq!(
        ["healthy", "ready"].map(|probe| http::get(&format!("{}/-/{probe}", replica.url())).code),
        [200, 503]
    );
    assert!(replica.cli(&["doctor"]).stdout.contains("cannot connect to PostgreSQL"));
    database.restart();
    await_leading(&replica);
    assert_eq!(list_items(&replica, "alerts").len(), 1);
    assert_eq!(replica.post_webhook(&webhook).code, 200);
}

#[test]
#[ignore = "tier: full"]
fn store_is_copied_in_both_directions() {
    let (etcd, database) = (LabEtcdBuilder::with_members(1).start(), TestPostgres::start());
    let mut single = auto_mode_setup(&etcd).start();
    send_route_test_alert(&single);
    post_command(&single, &format!("clusters/{CLUSTER}/pause"));
    single.sigterm();
    let mut replica =
        with_database(auto_mode_setup(&etcd).with_agents(), &database).write_without_starting();
    replica.set_token(super::TOKEN);
    let folder = single.path("data").display().to_string();
    assert!(cli_stdout(&replica, &["store", "copy", "--from", &folder]).contains("1 alert"));
    assert_eq!(
        replica.cli(&["store", "copy", "--from", &folder]).code,
        1,
        "the shard is not empty"
    );
    replica.start();
    await_leading(&replica);
    assert!(cluster_view(&replica)["paused"].is_object());
    post_command(&replica, &format!("clusters/{CLUSTER}/unpause"));

    std::fs::remove_dir_all(&folder).unwrap();
    assert!(replica.cli(&["store", "copy", "--to", &folder]).stderr.contains("Stop all replicas"));
    replica.sigterm();
    cli_stdout(&replica, &["store", "copy", "--to", &folder]);
    single.start();
    assert!(cluster_view(&single)["paused"].is_null());
    assert_eq!(["alerts", "audit"].map(|list| list_items(&single, list).len()), [1, 2]);
}

#[test]
#[ignore = "tier: full"]
fn check_refuses_invalid_replica_settings() {
    let (etcd, database) = (LabEtcdBuilder::with_members(1).start(), TestPostgres::start());
    let valid = || with_database(auto_mode_setup(&etcd).with_agents(), &database);
    let with_url = |url| valid().set("/store/postgres/url", json!(url));
    cli_stdout(&valid().write_without_starting(), &["check", "quorate.yaml"]);
    for (setup, message) in [
        (valid().unset("/api"), "no local token"),
        (
            valid().set("/clusters/0/hosts/h1/transport", json!("local")),
            "another machine after a failover",
        ),
        (valid().set("/store/embedded/path", json!("data")), "not both"),
        (valid().set("/store/postgres/advertise", json!("http://a/")), "HOST:PORT"),
        (with_url("postgres://quorate:secret@127.0.0.1/quorate"), "password_file"),
        (
            with_url("postgres://quorate@192.0.2.1/quorate")
                .set("/clusters/0/hosts/h1/address", json!("192.0.2.1")),
            "fail together",
        ),
    ] {
        let result = setup.write_without_starting().cli(&["check", "quorate.yaml"]);
        assert!(result.code == 1 && format!("{result:?}").contains(message), "{result:?}");
    }
}
