//! Validates the responses that need real components against the `OpenAPI` document.

use crate::{
    harness::{LabEtcdBuilder, QuorateSetup},
    steps::{CLUSTER, await_healthy_at_revision},
};

#[test]
#[ignore = "tier: ci"]
fn real_responses_match_their_schemas() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 1));
    let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
    compiler.enable_format_assertions();
    compiler.add_resource("urn:quorate:openapi", quorate.get("openapi.json").json()).unwrap();
    for (route, name, list) in
        [("doctor", "DoctorReport", "findings"), ("clusters", "ClusterView", "members")]
    {
        let response = quorate.get(&format!("{route}/{CLUSTER}")).json();
        assert!(response[list][0].is_object(), "{response}");
        let schema = compiler
            .compile(&format!("urn:quorate:openapi#/components/schemas/{name}"), &mut schemas)
            .unwrap();
        schemas.validate(&response, schema).unwrap_or_else(|error| panic!("{error:#}"));
    }
}
