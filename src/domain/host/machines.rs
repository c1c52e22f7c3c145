//! What is known about a cluster's machines, for decisions to switch one off or on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::power::{self, MappingCheck};
use crate::{
    base::id::{HostName, MemberName, NodeName},
    etcd::{
        probe::evidence::{DataState, Permanence},
        verdict::{Judgement as EtcdJudgement, MemberState},
    },
    inventory::{Cluster, power::Power},
    journal::disruptions::Disruptions,
    node::{
        discovered,
        verdict::{Judgement as Nodes, NodeState},
    },
};

#[cfg(test)]
mod tests;

/// The taint that force-deletes a node's pods and detaches their volumes.
pub const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";

/// See [`Record::PowerMappingChecked`](crate::journal::record::Record::PowerMappingChecked).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerMapping {
    /// The host.
    pub host: HostName,
    /// The controller entry that was checked. The result says nothing about another one.
    pub controller: String,
    /// The result.
    pub check: MappingCheck,
}

/// The last mapping check of each listed host.
pub type PowerMappings = BTreeMap<HostName, PowerMapping>;

/// Why a member must not be started by booting its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BootRisk {
    /// Its data directory is empty.
    Empty,
    /// It has lost its data.
    DataLost,
    /// It starts with `--force-new-cluster`.
    #[serde(rename = "forced")]
    ForceNewCluster,
    /// Its data is not what it last served with.
    DataReplaced,
}

impl BootRisk {
    /// The risk that a member's state shows. Only a host that answers can show one.
    pub(crate) fn of(state: &MemberState) -> Option<Self> {
        [
            (matches!(state.data, Some(DataState::Empty)), Self::Empty),
            (state.permanence.is_some_and(|how| how != Permanence::Attested), Self::DataLost),
            (state.forces.is_some(), Self::ForceNewCluster),
            (state.data_replaced_reason.is_some(), Self::DataReplaced),
        ]
        .into_iter()
        .find_map(|(applies, risk)| applies.then_some(risk))
    }

    /// The risk as text that follows the member's name.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Empty => "has an empty data directory",
            Self::DataLost => "has lost its data",
            Self::ForceNewCluster => "starts with --force-new-cluster",
            Self::DataReplaced => "has other data than it last served with",
        }
    }
}

/// See [`Record::BootRiskChanged`](crate::journal::record::Record::BootRiskChanged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootRiskChange {
    /// The member.
    pub member: MemberName,
    /// The new risk, or `None` if the member is safe to start again.
    pub risk: Option<BootRisk>,
}

impl BootRiskChange {
    pub(crate) fn apply_to(&self, risks: &mut BootRisks) {
        match self.risk {
            Some(risk) => risks.insert(self.member.clone(), risk),
            None => risks.remove(&self.member),
        };
    }
}

/// The members that were unsafe to start when their hosts last answered.
pub type BootRisks = BTreeMap<MemberName, BootRisk>;

/// Whether a controller is known to switch the intended host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MappingTrust {
    /// An identity matches, or the user has declared the mapping verified.
    Trusted,
    /// Nothing identifies the machine.
    Unidentified,
    /// The controller may switch another machine, for this reason.
    Wrong(String),
}

/// The inventory, with what was last seen of its machines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Machines<'a> {
    pub(crate) cluster: &'a Cluster,
    /// The nodes as last read, even if the API server has been down since.
    pub(crate) nodes: Option<&'a Nodes>,
    pub(crate) mappings: &'a PowerMappings,
    pub(crate) disruptions: &'a Disruptions,
    pub(crate) boot_risks: &'a BootRisks,
}

impl<'a> Machines<'a> {
    /// The node that runs on a host.
    pub(crate) fn node_of(self, host: &str) -> Option<(&'a NodeName, &'a NodeState)> {
        let nodes = &self.nodes?.nodes;
        let is_on_host = |(_, state): &(&NodeName, &NodeState)| {
            state.host.as_ref().is_some_and(|own| own.as_str() == host)
        };
        nodes.get_key_value(host).filter(is_on_host).or_else(|| nodes.iter().find(is_on_host))
    }

    /// The power control of a listed or discovered host.
    pub(crate) fn power_of(self, host: &str) -> Option<Power> {
        if let Some(listed) = self.cluster.hosts.get(host) {
            return listed.power.as_deref().cloned();
        }
        let node = &self.nodes?.nodes.get(host)?.node;
        discovered::host_from_template(self.cluster, host, node)?.power.map(|power| *power)
    }

    /// Whether the controller of a host switches that host. `reported` is the system UUID that it reports now.
    pub(crate) fn mapping_trust(
        self,
        host: &str,
        power: &Power,
        reported: Option<Uuid>,
    ) -> MappingTrust {
        let entry = power.controller_and_machine();
        if let Some(other) = self.other_host_with_entry(host, &entry) {
            return MappingTrust::Wrong(format!("{other} has the same controller entry, {entry}"));
        }
        let node = self.node_of(host).map(|(_, state)| &state.node);
        let stored = self.mappings.get(host).filter(|stored| stored.controller == entry);
        let expected = match stored.map(|stored| &stored.check) {
            Some(MappingCheck::Mismatched { why }) => return MappingTrust::Wrong(why.clone()),
            Some(MappingCheck::Matched { system_uuid }) => Some(*system_uuid),
            Some(MappingCheck::Unidentified) | None => node.and_then(|node| node.system_uuid),
        };
        let configured = self.cluster.hosts.get(host).and_then(|host| host.provider_id.as_deref());
        let provider_id = configured.or(node.and_then(|node| node.provider_id.as_deref()));
        // Two UUIDs that differ still show a wrong mapping, even if one of them identifies nothing.
        let compared = reported.zip(expected).filter(|(reported, expected)| {
            !power::is_same_system(*reported, *expected) || self.is_unique_to(host, *reported)
        });
        match compared {
            Some((reported, expected)) if !power::is_same_system(reported, expected) => {
                MappingTrust::Wrong(power::describe_mismatch(reported, expected))
            }
            None if !power.is_verified
                && !provider_id.is_some_and(|id| power.targets_instance(id)) =>
            {
                MappingTrust::Unidentified
            }
            Some(_) | None => MappingTrust::Trusted,
        }
    }

    /// Whether a system UUID is no placeholder, and no other host or node has it.
    fn is_unique_to(self, host: &str, id: Uuid) -> bool {
        let nodes = self.nodes.into_iter().flat_map(|all| all.nodes.values());
        let of_nodes = nodes
            .filter(|state| state.host.as_ref().is_none_or(|own| own.as_str() != host))
            .filter_map(|state| state.node.system_uuid);
        let mappings = self.mappings.values().filter(|mapping| {
            mapping.host.as_str() != host && self.cluster.hosts.contains_key(&mapping.host)
        });
        let of_hosts = mappings.filter_map(|mapping| match mapping.check {
            MappingCheck::Matched { system_uuid } => Some(system_uuid),
            MappingCheck::Unidentified | MappingCheck::Mismatched { .. } => None,
        });
        !power::is_placeholder(id)
            && !of_nodes.chain(of_hosts).any(|other| power::is_same_system(id, other))
    }

    fn other_host_with_entry(self, host: &str, entry: &str) -> Option<&'a HostName> {
        let has_template = self.cluster.has_node_power();
        let nodes = self.nodes.filter(|_| has_template).into_iter().flat_map(|all| &all.nodes);
        let of_nodes = nodes.filter_map(|(_, state)| state.host.as_ref());
        self.cluster.hosts.keys().chain(of_nodes).find(|other| {
            other.as_str() != host
                && self
                    .power_of(other.as_str())
                    .is_some_and(|it| it.controller_and_machine() == entry)
        })
    }

    /// Why a host must stay off because of its etcd member, which could bring back data that the cluster has given up.
    pub(crate) fn member_reason_to_stay_off(
        self,
        host: &str,
        etcd: &EtcdJudgement,
    ) -> Option<String> {
        let mut members = etcd.members.iter().filter(|(_, state)| state.host.as_str() == host);
        members.find_map(|(name, state)| {
            let lost = state.permanence.map(|_| "is permanently lost");
            let removed = (!state.voter).then_some("is not a voter of the cluster");
            let risk = self.boot_risks.get(name).map(|risk| risk.describe());
            let why = lost.or(removed).or(risk)?;
            Some(format!("its member {name} {why}"))
        })
    }

    /// Whether a host's node may have the out-of-service taint, which is safe only while the machine is off.
    pub(crate) fn may_be_out_of_service(self, host: &str) -> bool {
        if self.nodes.is_none() {
            let mut disrupted = self.disruptions.nodes.values();
            return disrupted.any(|node| {
                node.host.as_ref().is_some_and(|own| own.as_str() == host)
                    && node.taints.contains(OUT_OF_SERVICE_TAINT)
            });
        }
        self.node_of(host).is_some_and(|(_, state)| {
            state.node.taints.iter().any(|taint| &*taint.key == OUT_OF_SERVICE_TAINT)
        })
    }

    /// Whether a host's node is excluded, cordoned or being deleted, or another controller is working on it.
    pub(crate) fn is_under_maintenance(self, host: &str) -> bool {
        self.node_of(host).is_some_and(|(_, state)| state.is_handled_externally())
    }

    /// Whether quorate must leave this host off, even if switching it on could restore etcd's quorum.
    pub(crate) fn is_kept_off(self, host: &str, etcd: &EtcdJudgement) -> bool {
        let trust = self.power_of(host).map(|power| self.mapping_trust(host, &power, None));
        matches!(trust, Some(MappingTrust::Wrong(_)))
            || self.member_reason_to_stay_off(host, etcd).is_some()
            || self.may_be_out_of_service(host)
            || self.is_under_maintenance(host)
    }
}
