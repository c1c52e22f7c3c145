//! Several servers on a real PostgreSQL database.

mod checker;
mod epochs;
mod failover;
mod forwarding;
mod node_runs;
mod notifications;
#[path = "../../support/postgres.rs"]
pub(crate) mod postgres;
mod shards;
mod slack;
mod store;
mod storm;

use std::fs;

use reqwest::Method;
use serde_json::{Value, json};

use self::postgres::TestPostgres;
use crate::harness::{
    GENEROUS_TIMEOUT, LabQuorate, QuorateSetup, eventually,
    traffic::http::{self, LabHttpResponse},
};

const TOKEN: &str = "token-of-the-replica-tests";

/// Changes a configuration to use a database without a standby.
pub(crate) fn with_database(setup: QuorateSetup, database: &TestPostgres) -> QuorateSetup {
    let token = setup.dir().join("token");
    fs::write(&token, TOKEN).unwrap();
    let url = postgres::connection_url(&[database.port]);
    setup
        .set("/store", json!({"postgres": {"url": url, "password_file": database.password_file(), "durability": "single"}}))
        .set("/api/tokens", json!([{"name": "oncall", "role": "approver", "file": token}]))
}

#[track_caller]
fn start_replica(setup: QuorateSetup) -> LabQuorate {
    let mut replica = setup.start();
    replica.set_token(TOKEN);
    replica
}

#[track_caller]
pub(crate) fn start_leader(setup: QuorateSetup) -> LabQuorate {
    let replica = start_replica(setup);
    await_leading(&replica);
    replica
}

/// The value of a gauge, or `None` if it is missing or the replica is restarting.
fn gauge_value(replica: &LabQuorate, name: &str) -> Option<f64> {
    http::series_value(&http::get(&format!("{}/metrics", replica.url())).text, name, &[])
}

#[track_caller]
fn await_leading(replica: &LabQuorate) {
    eventually(GENEROUS_TIMEOUT, "the replica leads", || {
        gauge_value(replica, "quorate_replica_leader") == Some(1.0)
    });
}

#[track_caller]
fn await_standing_by(replica: &LabQuorate) {
    eventually(GENEROUS_TIMEOUT, "the replica stands by", || {
        gauge_value(replica, "quorate_replica_leader") == Some(0.0)
    });
}

fn get_with_token(replica: &LabQuorate, path: &str) -> LabHttpResponse {
    http::send(http::request(Method::GET, &format!("{}{path}", replica.url())).bearer_auth(TOKEN))
}

#[track_caller]
fn post_command(replica: &LabQuorate, path: &str) {
    let answer = replica.post(path, &json!({"reason": "a test"}));
    assert_eq!(answer.code, 200, "{}", answer.text);
}

#[track_caller]
fn list_items(replica: &LabQuorate, list: &str) -> Vec<Value> {
    let answer = replica.get(list);
    answer.json()["items"].as_array().unwrap_or_else(|| panic!("{}", answer.text)).clone()
}
