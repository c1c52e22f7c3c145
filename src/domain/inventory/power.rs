//! How a host is switched off and on: the `power` key of a host, or of the node template.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::node::discovered::NAME_PLACEHOLDER;

/// The placeholder for the last part of a node's provider ID, which is the instance ID or name in most clouds.
pub const INSTANCE_PLACEHOLDER: &str = "${provider_id.last}";

/// The most parts of a provider ID that have a placeholder, `${provider_id.1}` and so on.
pub const PROVIDER_ID_PARTS_MAX: usize = 12;

/// The fence agents that stop a cloud instance, which erases its local disks.
const CLOUD_AGENTS: [&str; 6] = [
    "fence_aliyun",
    "fence_aws",
    "fence_azure_arm",
    "fence_gce",
    "fence_ibm_vpc",
    "fence_openstack",
];

/// The fence agent options that name the machine among those of a controller.
const MACHINE_OPTIONS: [&str; 3] = ["plug", "port", "uuid"];

/// The other options that tell one machine from another. Credentials and timeouts do not.
const LOCATION_OPTIONS: [&str; 11] = [
    "ip",
    "ipaddr",
    "ipport",
    "project",
    "pve_node",
    "region",
    "resourceGroup",
    "subscriptionId",
    "systems_uri",
    "target",
    "zone",
];

/// A host's power control.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Power {
    /// How the controller is reached.
    pub driver: PowerDriver,
    /// Whether the user has checked that the controller belongs to this host.
    pub is_verified: bool,
    /// Whether the user has declared that the host's disks survive a stop of its cloud instance.
    pub has_persistent_disks: bool,
}

/// The protocol of a power controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PowerDriver {
    /// A Redfish service.
    Redfish(Redfish),
    /// A fence agent on quorate's machine.
    FenceAgent(FenceAgent),
}

/// One system of a Redfish service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redfish {
    /// The service's scheme, host and port, without a trailing slash.
    pub url: String,
    /// The last part of the system's path. `None` if the service must have exactly one system.
    pub system: Option<String>,
    /// The user for basic authentication.
    pub username: String,
    /// A file that holds the password. It is read for each request.
    pub password_file: PathBuf,
    /// The CA that signed the service's certificate. By default, the system's CAs are trusted.
    pub ca_file: Option<PathBuf>,
    /// Whether any certificate is accepted.
    pub skips_verification: bool,
}

/// A fence agent and its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceAgent {
    /// The agent's absolute path.
    pub program: PathBuf,
    /// The options for its standard input, without `action`.
    pub options: BTreeMap<String, String>,
    /// The options whose values are read from files for each call.
    pub secret_files: BTreeMap<String, PathBuf>,
}

impl Power {
    /// Names the controller and the machine that it switches. Hosts with the same result share a machine.
    pub fn controller_and_machine(&self) -> String {
        match &self.driver {
            PowerDriver::Redfish(Redfish { url, system: None, .. }) => url.clone(),
            PowerDriver::Redfish(Redfish { url, system: Some(system), .. }) => {
                format!("{url} system {system}")
            }
            PowerDriver::FenceAgent(agent) => {
                let names = LOCATION_OPTIONS.iter().chain(&MACHINE_OPTIONS);
                let given =
                    names.filter_map(|name| Some(format!("{name}={}", agent.options.get(*name)?)));
                given.fold(agent.name().to_owned(), |all, one| format!("{all} {one}"))
            }
        }
    }

    /// Whether switching the host off may erase its disks.
    pub fn may_erase_disks(&self) -> bool {
        !self.has_persistent_disks
            && matches!(&self.driver, PowerDriver::FenceAgent(agent) if CLOUD_AGENTS.contains(&agent.name()))
    }

    /// Whether a fence agent's `plug`, `port` or `uuid` is the last part of this provider ID. False for Redfish.
    pub fn targets_instance(&self, provider_id: &str) -> bool {
        let PowerDriver::FenceAgent(agent) = &self.driver else { return false };
        let mut named = MACHINE_OPTIONS.iter().filter_map(|name| agent.options.get(*name));
        named.any(|name| provider_id_parts(provider_id).last() == Some(name.as_str()))
    }

    /// The settings in which a template may have placeholders.
    pub fn templated_values(&mut self) -> Vec<&mut String> {
        match &mut self.driver {
            PowerDriver::Redfish(redfish) => {
                std::iter::once(&mut redfish.url).chain(&mut redfish.system).collect()
            }
            PowerDriver::FenceAgent(agent) => agent.options.values_mut().collect(),
        }
    }

    /// Fills in the placeholders of the node template. `None` if the node lacks a value that the template uses.
    ///
    /// A kubelet chooses its own provider ID, so a value is used only if it cannot change the structure of a URL or add
    /// an option.
    pub fn for_node(&self, name: &str, provider_id: Option<&str>) -> Option<Self> {
        let parts: Vec<&str> = provider_id.into_iter().flat_map(provider_id_parts).collect();
        let numbered = parts.iter().take(PROVIDER_ID_PARTS_MAX).enumerate();
        let mut values: Vec<(String, &str)> = numbered
            .map(|(index, part)| (format!("${{provider_id.{}}}", index + 1), *part))
            .collect();
        values.push((NAME_PLACEHOLDER.to_owned(), name));
        values.extend(parts.last().map(|last| (INSTANCE_PLACEHOLDER.to_owned(), *last)));
        values.retain(|(_, value)| is_plain_name(value));

        let mut power = self.clone();
        for setting in power.templated_values() {
            for (placeholder, value) in &values {
                *setting = setting.replace(placeholder, value);
            }
            if setting.contains("${") {
                return None;
            }
        }
        Some(power)
    }
}

impl FenceAgent {
    /// The agent's file name, such as `fence_ipmilan`.
    pub fn name(&self) -> &str {
        Path::file_name(&self.program).and_then(|name| name.to_str()).unwrap_or_default()
    }
}

/// The parts of a provider ID after its scheme: `aws:///eu-west-1a/i-0abc` has `eu-west-1a` and `i-0abc`.
fn provider_id_parts(id: &str) -> impl Iterator<Item = &str> {
    id.split_once("://").map_or(id, |(_, rest)| rest).split('/').filter(|part| !part.is_empty())
}

fn is_plain_name(value: &str) -> bool {
    value.starts_with(|first: char| first.is_ascii_alphanumeric())
        && value.chars().all(|one| one.is_ascii_alphanumeric() || "._-".contains(one))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(program: &str, plug: &str) -> Power {
        let options = [("region", "${provider_id.1}"), ("plug", plug), ("username", "ops")];
        let agent = FenceAgent {
            program: program.into(),
            options: options.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            secret_files: BTreeMap::new(),
        };
        Power {
            driver: PowerDriver::FenceAgent(agent),
            is_verified: false,
            has_persistent_disks: false,
        }
    }

    #[test]
    fn template_takes_provider_id_parts() {
        let id = "aws:///eu-west-1a/i-0abc";
        let power = agent("/usr/sbin/fence_aws", INSTANCE_PLACEHOLDER).for_node("n1", Some(id));
        let power = power.unwrap();
        assert_eq!(power.controller_and_machine(), "fence_aws region=eu-west-1a plug=i-0abc");
        assert!(power.targets_instance(id) && !power.targets_instance("aws:///eu-west-1a/i-0def"));
        assert!(power.may_erase_disks());
    }

    #[test]
    fn template_refuses_unsafe_or_missing_values() {
        let template = agent("/usr/sbin/fence_pve", INSTANCE_PLACEHOLDER);
        for id in ["x://a/1\naction=reboot", "x://a/evil.example#", "x://a/-1", "x://a/${node}"] {
            assert_eq!(template.for_node("n1", Some(id)), None, "{id}");
        }
        assert_eq!(template.for_node("n1", None), None);
    }
}
