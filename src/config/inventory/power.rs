//! Reads the `power` key of a host, or of the node template.

pub(in crate::config) mod by_node;
mod fence_agent;
mod redfish;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::LazyLock};

use self::{fence_agent::FenceAgentKeys, redfish::RedfishKeys};
use quorate_domain::{
    base::id::HostName,
    inventory::{
        Host,
        power::{INSTANCE_PLACEHOLDER, PROVIDER_ID_PARTS_MAX, Power, PowerDriver},
    },
    node::discovered::NAME_PLACEHOLDER,
    rules::{
        codes,
        keys::{Keys as _, keys},
        yaml::{
            Node, ScalarValue, YamlValue,
            read::{DiagnosticSink, first_line_span, text},
        },
    },
};

/// The placeholders that the node template's `power` can use.
pub(in crate::config) static PLACEHOLDERS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let numbered = (1..=PROVIDER_ID_PARTS_MAX).map(|part| format!("${{provider_id.{part}}}"));
    numbered.chain([NAME_PLACEHOLDER, INSTANCE_PLACEHOLDER].map(str::to_owned)).collect()
});

/// Whether a setting can have placeholders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placeholders {
    /// The setting is used as written.
    Refused,
    /// The setting is filled in for each node.
    Allowed,
}

keys! {
    pub(in crate::config) struct PowerKeys<'n> {
        /// A Redfish controller.
        redfish: Option<&'n Node> = alternative(RedfishKeys::schema);
        /// A ClusterLabs fence agent, for IPMI, hypervisors and clouds.
        fence_agent: Option<&'n Node> = alternative(FenceAgentKeys::schema);
        /// Declares that you have checked that the controller belongs to this host. Otherwise a power-off needs
        /// approval if nothing identifies the machine.
        verified: bool = or(BOOL, false);
        /// Declares that the disks survive a stop of the cloud instance. Required to stop an instance that runs etcd.
        persistent_disks: bool = or(BOOL, false);
    }
}

pub(super) fn read(
    node: &Node,
    placeholders: Placeholders,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Box<Power>> {
    let errors = sink.error_count();
    let keys = match placeholders {
        Placeholders::Refused => PowerKeys::read(node, sink)?,
        Placeholders::Allowed => by_node::TemplateKeys::read(node, sink)?.shared,
    };
    let span = first_line_span(sink.text(), &node.span);
    let driver = match [keys.redfish, keys.fence_agent] {
        [Some(node), None] => PowerDriver::Redfish(redfish::read(node, placeholders, sink)?),
        [None, Some(node)] => PowerDriver::FenceAgent(fence_agent::read(node, placeholders, sink)?),
        _ if sink.error_count() > errors => return None,
        _ => {
            let message = "expected exactly one of `redfish` and `fence_agent`";
            let help = "use `redfish` for a controller that supports it, and `fence_agent` for IPMI, hypervisors \
                and clouds";
            sink.add_help(&codes::MISSING_KEY, &span, message, help);
            return None;
        }
    };
    if sink.error_count() > errors {
        return None; // An invalid option is missing from the driver, so its controller entry would be wrong.
    }
    Some(Box::new(Power {
        driver,
        is_verified: keys.verified,
        has_persistent_disks: keys.persistent_disks,
    }))
}

/// Reports each host whose `power` names the same machine as another host's. `node` is the `hosts` section.
pub(super) fn reject_shared_controllers(
    node: &Node,
    hosts: &BTreeMap<HostName, Host>,
    sink: &mut DiagnosticSink<'_>,
) {
    let mut owners = BTreeMap::new();
    for (name, host) in hosts {
        let written = node.get(name.as_str()).and_then(|host| host.get("power"));
        let (Some(power), Some(written)) = (&host.power, written) else { continue };
        let entry = power.controller_and_machine();
        let first = *owners.entry(entry.clone()).or_insert(name);
        if first != name {
            let message = format!("{name} and {first} would switch the same machine: {entry}");
            let help = "give each host its own `url` or `system`, or its own option `ip`, `plug` or `systems_uri`";
            let span = first_line_span(sink.text(), &written.span);
            sink.add_help(&codes::NOT_UNIQUE, &span, message, help);
        }
    }
}

/// Reads a string or an integer as one line of text. Messages do not quote the value, which may be a secret.
fn read_value(
    node: &Node,
    placeholders: Placeholders,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    if let YamlValue::Scalar(ScalarValue::Int(number), _) = node.kind {
        return Some(number.to_string());
    }
    let value = text(node, sink)?;
    // A fence agent would read a second line as another option.
    let (message, help) = if value.contains(char::is_control) {
        ("this value contains a line break or another control character", "write it on one line")
    } else if placeholders == Placeholders::Refused && value.contains("${") {
        (
            "placeholders are not replaced here",
            "write the value out; only `url`, `system` and `options` in `kubernetes.nodes` can have placeholders",
        )
    } else if fill_placeholders(value, "a").contains("${") {
        (
            "this value contains an unknown placeholder",
            "use `${node}`, `${provider_id.last}`, or a numbered part such as `${provider_id.1}`",
        )
    } else {
        return Some(value.to_owned());
    };
    sink.add_help(&codes::BAD_POWER, &node.span, message, help);
    None
}

/// Replaces every known placeholder with `sample`.
fn fill_placeholders(value: &str, sample: &str) -> String {
    PLACEHOLDERS.iter().fold(value.to_owned(), |value, one| value.replace(one.as_str(), sample))
}
