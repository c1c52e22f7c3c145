//! The schema and the address that a replica is configured with.

use serde_json::json;

use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcdBuilder, eventually},
    replicas::{postgres::TestPostgres, start_leader, with_database},
    steps::auto_mode_setup,
};

#[test]
#[ignore = "tier: full"]
fn replica_uses_its_schema_and_advertises_its_address() {
    let (etcd, database) = (LabEtcdBuilder::with_members(1).start(), TestPostgres::start());
    let replica = start_leader(
        with_database(auto_mode_setup(&etcd).with_agents(), &database)
            .set("/store/postgres/schema", json!("repairs"))
            .set("/store/postgres/advertise", json!("localhost")),
    );
    let schemas =
        database.sql("SELECT DISTINCT schemaname FROM pg_tables WHERE tableowner = 'quorate'");
    assert_eq!(schemas.trim(), "repairs");
    let (_, port) = replica.url().rsplit_once(':').unwrap();
    let address = format!("localhost:{port}");
    eventually(GENEROUS_TIMEOUT, "the replica is listed at its address", || {
        replica.get("replicas").json()["replicas"][0]["address"] == address.as_str()
    });
}
