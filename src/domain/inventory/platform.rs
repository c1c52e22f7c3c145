//! What quorate can do on each platform that runs etcd members.
//!
//! Code outside a platform's own modules asks for a capability or property, not for the platform's name.

use super::{Etcd, Service};
use crate::base::text;

/// Something that a platform lets quorate do, beyond using etcd's API.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    strum::Display,
    strum::IntoStaticStr,
    strum::VariantNames,
)]
#[strum(serialize_all = "snake_case")]
pub enum PlatformCapability {
    /// Start, stop and block members, and set their join arguments.
    ControlMembers,
    /// Inspect, copy and move data directories.
    ReadData,
    /// Run commands and edit files on the members' hosts.
    HostAccess,
    /// Do what the others allow, but only in playbooks that repair members, without a rebuild.
    RepairMembers,
}

impl PlatformCapability {
    /// The name used in expressions and in messages for the authors of playbooks.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// What it lets quorate do, for operators. Completes "quorate can".
    pub fn ability(self) -> &'static str {
        match self {
            Self::ControlMembers => "start or stop members",
            Self::ReadData => "read the members' data",
            Self::HostAccess => "run commands on the members' hosts",
            Self::RepairMembers => "repair single members",
        }
    }
}

/// Names capabilities in a sentence, such as "the capability `read_data`".
pub fn describe_capabilities(capabilities: &[PlatformCapability]) -> String {
    let noun = if capabilities.len() == 1 { "capability" } else { "capabilities" };
    format!("the {noun} {}", text::list(capabilities.iter().map(|one| format!("`{one}`"))))
}

/// The fixed properties of a platform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlatformProperties {
    /// The value of `etcd.layout`.
    pub layout: &'static str,
    /// What quorate can do on the platform.
    pub capabilities: &'static [PlatformCapability],
    /// Whether each member has its own unit or manifest on its host, which fixes the member's name.
    pub has_service_file: bool,
    /// Whether any one member can be stopped while the others keep running.
    pub stops_any_member: bool,
}

/// The layout of a cluster with only `etcd.endpoints`.
pub const ENDPOINTS_LAYOUT: &str = "endpoints";

const COMMANDS: PlatformProperties = PlatformProperties {
    layout: "hosts",
    capabilities: &[
        PlatformCapability::ControlMembers,
        PlatformCapability::ReadData,
        PlatformCapability::HostAccess,
    ],
    has_service_file: false,
    stops_any_member: true,
};
const SYSTEMD: PlatformProperties = PlatformProperties { has_service_file: true, ..COMMANDS };
const STATIC_PODS: PlatformProperties = PlatformProperties { layout: "static_pods", ..SYSTEMD };
const STATEFUL_SET: PlatformProperties = PlatformProperties {
    layout: "statefulset",
    capabilities: &[PlatformCapability::ControlMembers, PlatformCapability::ReadData],
    has_service_file: false,
    stops_any_member: false,
};
const ENDPOINTS: PlatformProperties = PlatformProperties {
    layout: ENDPOINTS_LAYOUT,
    capabilities: &[],
    has_service_file: false,
    stops_any_member: false,
};

const ENDPOINTS_WITH_AGENTS: PlatformProperties =
    PlatformProperties { capabilities: &[PlatformCapability::RepairMembers], ..ENDPOINTS };

/// What a playbook or an action needs from the members' platform.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlatformNeeds {
    /// The capabilities without which it cannot do its work.
    pub capabilities: Vec<PlatformCapability>,
    /// Whether [`PlatformCapability::RepairMembers`] can stand in for them.
    pub is_member_repair: bool,
}

impl PlatformNeeds {
    /// The needed capabilities that a platform lacks.
    pub(crate) fn missing(
        &self,
        has: impl Fn(PlatformCapability) -> bool,
    ) -> Vec<PlatformCapability> {
        let is_covered = self.is_member_repair && has(PlatformCapability::RepairMembers);
        self.capabilities.iter().copied().filter(|need| !is_covered && !has(*need)).collect()
    }
}

/// The capabilities of a layout, for records from before 0.3.0, which store only the layout.
pub(crate) fn capabilities_of_stored_layout(layout: &str) -> &'static [PlatformCapability] {
    if layout == STATEFUL_SET.layout { STATEFUL_SET.capabilities } else { COMMANDS.capabilities }
}

impl Service {
    /// The properties of the platform that runs this kind of service.
    pub fn platform(&self) -> PlatformProperties {
        match self {
            Self::Command(_) => COMMANDS,
            Self::Systemd(_) => SYSTEMD,
            Self::StaticPod(_) => STATIC_PODS,
            Self::StatefulSet(_) => STATEFUL_SET,
            Self::External => ENDPOINTS,
        }
    }
}

impl Etcd {
    /// The first member's platform. All members have the same layout and capabilities. A cluster without etcd counts as
    /// one on hosts.
    fn platform(&self) -> PlatformProperties {
        if let Some(discovery) = &self.discovery {
            return if discovery.agents.is_some() { ENDPOINTS_WITH_AGENTS } else { ENDPOINTS };
        }
        self.members.first().map_or(COMMANDS, |member| member.service.platform())
    }

    /// The name of the deployment layout, as used in YAML and expressions.
    pub fn layout(&self) -> &'static str {
        self.platform().layout
    }

    /// What the members' platform lets quorate do.
    pub fn capabilities(&self) -> &'static [PlatformCapability] {
        self.platform().capabilities
    }

    /// A message such as "needs the capability `read_data`, which …" if the platform lacks any of `needs`.
    pub fn why_incapable(&self, needs: &PlatformNeeds) -> Option<String> {
        let missing = needs.missing(|need| self.capabilities().contains(&need));
        (!missing.is_empty()).then(|| {
            format!(
                "needs {}, which the layout `{}` lacks",
                describe_capabilities(&missing),
                self.layout()
            )
        })
    }

    /// Whether every member runs on a host that quorate can reach, including those that were discovered.
    pub fn has_access_to_all_hosts(&self) -> bool {
        self.has_host_access() && self.members.iter().all(super::Member::has_host)
    }

    /// Whether quorate reads and repairs members on their hosts, even if it may do nothing else there.
    pub fn reaches_member_hosts(&self) -> bool {
        self.has_host_access() || self.member_agents().is_some()
    }

    /// Whether quorate can start and stop the members that have a host or a pod.
    pub fn controls_members(&self) -> bool {
        self.reaches_member_hosts()
            || self.capabilities().contains(&PlatformCapability::ControlMembers)
    }

    /// Whether the listed members run on hosts that quorate can reach.
    pub fn has_host_access(&self) -> bool {
        self.capabilities().contains(&PlatformCapability::HostAccess)
    }
}
