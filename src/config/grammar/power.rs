//! The keys of `power`.

use super::values::{FILE, URL};
use quorate_domain::rules::form::{ValueSchema, alternative_key, optional_key, required_key};

/// The pattern for the names of a fence agent's options.
const OPTION_PATTERN: &str = "^[A-Za-z0-9_-]+$";

/// The form of a host's `power`, or of the node template's, where each node may supply some of the settings.
#[rustfmt::skip]
pub(super) fn form(is_template: bool) -> ValueSchema {
    let needed_key = if is_template { optional_key } else { required_key };
    let integer = || ValueSchema::Int(i64::MIN..=i64::MAX);
    let by_option = |value| ValueSchema::Map(Some(OPTION_PATTERN), Box::new(value));
    let redfish = vec![
        needed_key("url", URL, "The controller's scheme, host and port, such as `https://bmc-n1`."),
        optional_key("system", ValueSchema::Either(vec![ValueSchema::TEXT, integer()]), "The last part of the system's path, such as `1` for `/redfish/v1/Systems/1`. Required if the controller has several systems."),
        needed_key("username", ValueSchema::TEXT, "The username."),
        needed_key("password_file", FILE, "The file that contains the password."),
        optional_key("ca_file", FILE, "The CA certificates that verify the controller. Defaults to the system's CAs."),
        optional_key("insecure_skip_verify", ValueSchema::Bool, "Accepts any certificate. Cannot be combined with `ca_file`.").with_default(false),
    ];
    let fence_agent = vec![
        required_key("program", ValueSchema::Text("an absolute path", Some("^/")), "The fence agent on quorate's machine, such as `/usr/sbin/fence_ipmilan`."),
        optional_key("options", by_option(ValueSchema::Either(vec![ValueSchema::TEXT, integer(), ValueSchema::Bool])), "The agent's options, such as `ip`, `username` and `plug`, or as long flags such as `--ip`. `true` and a flag's empty value are passed as `1`, and `false` omits the option. `action`, `missing_as_off` and secrets are not allowed."),
        optional_key("secret_files", by_option(FILE), "The options whose values are read from files, such as `password`."),
    ];
    let mut keys = vec![
        alternative_key("redfish", ValueSchema::Keys(redfish), "A Redfish controller."),
        alternative_key("fence_agent", ValueSchema::Keys(fence_agent), "A ClusterLabs fence agent, for IPMI, hypervisors and clouds."),
        optional_key("verified", ValueSchema::Bool, "Declares that you have checked that the controller belongs to this host. Otherwise a power-off needs approval if nothing identifies the machine.").with_default(false),
        optional_key("persistent_disks", ValueSchema::Bool, "Declares that the disks survive a stop of the cloud instance. Required to stop an instance that runs etcd.").with_default(false),
    ];
    keys.extend(is_template.then(|| optional_key("nodes", ValueSchema::map(ValueSchema::Anything), "The driver's settings that differ for a node, by its name, such as `n7: {url: \"https://10.0.9.7\"}`. Each node needs a complete driver, but the shared settings may be partial.")));
    ValueSchema::Keys(keys)
}
