//! Tests when a power controller is trusted to switch its host.

use std::sync::Arc;

use super::*;
use crate::{
    base::time::Time,
    inventory::{
        Host, Transport,
        address::NoMachine,
        power::{FenceAgent, INSTANCE_PLACEHOLDER, PowerDriver},
        sample,
    },
    node::{
        evidence::Node,
        heartbeat::Heartbeats,
        verdict::{NodeVerdictInputs, fixtures::ready_node, judge},
    },
};

const HOST: &str = "h-m1";
const OWN: Uuid = Uuid::from_u128(1);
const OTHER: Uuid = Uuid::from_u128(2);

fn power_with_plug(plug: &str) -> Power {
    let agent = FenceAgent {
        program: "/usr/sbin/fence_pve".into(),
        options: [("plug".to_owned(), plug.to_owned())].into(),
        secret_files: BTreeMap::new(),
    };
    Power {
        driver: PowerDriver::FenceAgent(agent),
        is_verified: false,
        has_persistent_disks: false,
    }
}

/// A cluster in which [`HOST`] has power control.
struct MachinesFixture {
    cluster: Cluster,
    nodes: Option<Nodes>,
    mappings: PowerMappings,
}

impl MachinesFixture {
    fn new(power: Power) -> Self {
        let mut cluster = sample::cluster(["m1", "m2"]);
        cluster.hosts.get_mut(HOST).unwrap().power = Some(Box::new(power));
        Self { cluster, nodes: None, mappings: PowerMappings::new() }
    }

    /// Makes this the only node, on a host of the same name.
    fn set_node(&mut self, name: &str, node: Node) {
        let inputs = NodeVerdictInputs {
            stopped: &BTreeMap::new(),
            nodes: &[(name.into(), Arc::new(node))].into_iter().collect(),
            read_error: None,
            heartbeats: &Heartbeats::default(),
            is_settled: true,
            hosts: &[(name.into(), name.into())].into(),
            now: Time(0),
        };
        self.nodes = Some(judge(&inputs, None, &std::collections::BTreeSet::new()));
    }

    fn store_check(&mut self, plug: &str, check: MappingCheck) {
        let controller = power_with_plug(plug).controller_and_machine();
        self.mappings.insert(HOST.into(), PowerMapping { host: HOST.into(), controller, check });
    }

    fn trust(&self, reported: Option<Uuid>) -> MappingTrust {
        let machines = Machines {
            cluster: &self.cluster,
            nodes: self.nodes.as_ref(),
            mappings: &self.mappings,
            disruptions: &Disruptions::default(),
            boot_risks: &BootRisks::new(),
        };
        machines.mapping_trust(HOST, &machines.power_of(HOST).unwrap(), reported)
    }

    #[track_caller]
    fn assert_wrong(&self, reported: Option<Uuid>, reason: &str) {
        let trust = self.trust(reported);
        assert!(matches!(&trust, MappingTrust::Wrong(why) if why.contains(reason)), "{trust:?}");
    }
}

fn verified_power() -> Power {
    Power { is_verified: true, ..power_with_plug("7") }
}

#[test]
fn unidentified_machine_needs_a_declaration() {
    for reported in [None, Some(OWN)] {
        let plain = MachinesFixture::new(power_with_plug("7"));
        assert_eq!(plain.trust(reported), MappingTrust::Unidentified);
        assert_eq!(MachinesFixture::new(verified_power()).trust(reported), MappingTrust::Trusted);
    }
}

#[test]
fn discovered_member_leads_to_its_only_node() {
    let mut fixture = MachinesFixture::new(verified_power());
    fixture.cluster.etcd.members[1].host = "".into();
    fixture.set_node("n2", Node { addresses: vec!["m2".into()], ..ready_node() });
    let node_of_m2 = |fixture: &MachinesFixture| {
        let machines = Machines {
            cluster: &fixture.cluster,
            nodes: fixture.nodes.as_ref(),
            mappings: &fixture.mappings,
            disruptions: &Disruptions::default(),
            boot_risks: &BootRisks::new(),
        };
        assert!(machines.runs_etcd(machines.place_of("n2")));
        machines.node_of_member(&"m2".into()).cloned()
    };
    assert_eq!(node_of_m2(&fixture), Ok("n2".into()));

    let nodes = &mut fixture.nodes.as_mut().unwrap().nodes;
    let stale = nodes["n2"].clone();
    nodes.insert("old".into(), stale);
    assert_eq!(node_of_m2(&fixture), Err(NoMachine::Ambiguous("n2 and old".into())));
}

#[test]
fn stored_identity_is_checked_again() {
    let mut fixture = MachinesFixture::new(power_with_plug("7"));
    fixture.store_check("7", MappingCheck::Matched { system_uuid: OWN });
    assert_eq!(fixture.trust(Some(OWN)), MappingTrust::Trusted);
    assert_eq!(fixture.trust(None), MappingTrust::Unidentified);
    fixture.assert_wrong(Some(OTHER), "system UUID");
}

#[test]
fn placeholder_or_shared_uuid_identifies_nothing() {
    let mut fixture = MachinesFixture::new(power_with_plug("7"));
    let system_uuid = Uuid::parse_str("03000200-0400-0500-0006-000700080009").unwrap();
    fixture.store_check("7", MappingCheck::Matched { system_uuid });
    assert_eq!(fixture.trust(Some(system_uuid)), MappingTrust::Unidentified);
    fixture.store_check("7", MappingCheck::Matched { system_uuid: OWN });
    fixture.set_node("n9", Node { system_uuid: Some(OWN), ..ready_node() });
    assert_eq!(fixture.trust(Some(OWN)), MappingTrust::Unidentified);
}

#[test]
fn mismatch_outweighs_a_declaration() {
    let mut fixture = MachinesFixture::new(verified_power());
    fixture.store_check("7", MappingCheck::Mismatched { why: "it was off".into() });
    fixture.assert_wrong(None, "it was off");
    fixture.store_check("7", MappingCheck::Matched { system_uuid: OWN });
    fixture.assert_wrong(Some(OTHER), "system UUID");
}

#[test]
fn check_of_other_entry_is_ignored() {
    let mut fixture = MachinesFixture::new(power_with_plug("7"));
    let mismatch = MappingCheck::Mismatched { why: "it was off".into() };
    for check in [MappingCheck::Matched { system_uuid: OWN }, mismatch] {
        fixture.store_check("8", check);
        assert_eq!(fixture.trust(Some(OWN)), MappingTrust::Unidentified);
    }
}

#[test]
fn node_identifies_its_machine() {
    let mut fixture = MachinesFixture::new(power_with_plug("7"));
    fixture.set_node(HOST, Node { system_uuid: Some(OWN), ..ready_node() });
    assert_eq!(fixture.trust(Some(OWN)), MappingTrust::Trusted);
    fixture.assert_wrong(Some(OTHER), "system UUID");
    for (id, trust) in [("x://a/7", MappingTrust::Trusted), ("x://a/8", MappingTrust::Unidentified)]
    {
        fixture.set_node(HOST, Node { provider_id: Some(id.into()), ..ready_node() });
        assert_eq!(fixture.trust(None), trust, "{id}");
    }
}

#[test]
fn shared_controller_entry_is_wrong() {
    let mut listed = MachinesFixture::new(verified_power());
    listed.cluster.hosts.get_mut("h-m2").unwrap().power = Some(Box::new(power_with_plug("7")));
    listed.assert_wrong(None, "h-m2 has the same controller entry");

    let mut discovered = MachinesFixture::new(verified_power());
    let mut template = Host::with_transport(Transport::Agent(vec!["${node}".into()]));
    template.power = Some(Box::new(power_with_plug(INSTANCE_PLACEHOLDER)));
    discovered.cluster.node_template = Some(Box::new(template));
    discovered.set_node("w1", Node { provider_id: Some("x://a/7".into()), ..ready_node() });
    discovered.assert_wrong(None, "w1 has the same controller entry");
}
