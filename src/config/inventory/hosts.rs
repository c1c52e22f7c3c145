//! Reads a cluster's `hosts` and their transports.
//!
//! SSH passes a remote command through a shell. Its arguments therefore come only from the configuration, and contain
//! no shell metacharacters.

use std::{collections::BTreeMap, path::PathBuf};

use super::{
    host_services::{self, HostServiceMap},
    power::{self, Placeholders},
};
use crate::config::values::{
    field::{check_name, require_absolute_program},
    forms::FILE,
};
use quorate_domain::{
    base::id::HostName,
    inventory::{Etcd, Host, Kubernetes, Member, StatefulSet, Transport, power::Power},
    node::discovered::{ADDRESS_PLACEHOLDER, NAME_PLACEHOLDER},
    rules::{
        codes,
        form::ValueSchema,
        keys::{
            Keys as _,
            forms::{List, NonEmpty, Parsed, TEXT, parsed},
            keys, require,
        },
        yaml::{
            Node, YamlValue,
            read::{DiagnosticSink, MapReader, list, read_keyword, read_string_list, text},
        },
    },
};

/// The system's SSH client.
const SSH_PROGRAM: &str = "/usr/bin/ssh";
/// The SSH options: never prompt, refuse unknown or changed host keys, and time out on an unreachable host.
/// Multiplexing is off because one connection already carries all requests.
const SSH_OPTIONS: &[&str] = &[
    "-T",
    "-oBatchMode=yes",
    "-oStrictHostKeyChecking=yes",
    "-oConnectTimeout=5",
    "-oServerAliveInterval=3",
    "-oServerAliveCountMax=3",
    "-oControlPath=none",
    "-oLogLevel=ERROR",
];
/// The path at which the package installs quorate.
const DEFAULT_QUORATE_PATH: &str = "/usr/bin/quorate";

/// The namespace of the pods in `deploy/kubernetes/agent`.
const AGENT_NAMESPACE: &str = "quorate-agent";

const HOST_TRANSPORTS: &[&str] = &["local", "ssh"];
const NODE_TRANSPORTS: &[&str] = &["ssh"];

/// A string that is safe to pass through a shell unquoted.
const SHELL_SAFE_WORD: Parsed<String> = parsed(
    ValueSchema::Text(
        "a string without spaces or shell metacharacters",
        Some("^[a-zA-Z0-9._/=:@%+,-]+$"),
    ),
    read_shell_safe_word,
);

/// The words that precede the agent's command. One that is invalid makes the whole list invalid.
const AGENT_PREFIX: Parsed<Vec<String>, List<Parsed<String>>> =
    parsed(List(SHELL_SAFE_WORD), |node, sink| {
        list(node, sink)?.iter().map(|item| read_shell_safe_word(item, sink)).collect()
    });

/// A command that runs on this machine, without a shell.
const COMMAND: Parsed<Vec<String>, NonEmpty<Parsed<String>>> =
    parsed(NonEmpty(TEXT), |node, sink| {
        require_absolute_program(read_string_list(node, sink)?, node, sink)
    });

keys! {
    /// The SSH settings shared by all hosts of a cluster.
    #[derive(Debug)]
    pub(in crate::config) struct SshSettings {
        /// The SSH user.
        user: Option<String> = optional(SHELL_SAFE_WORD);
        /// The SSH private key. No other key is offered, unless the SSH configuration names one with `IdentityFile`.
        key_file: Option<PathBuf> = optional(FILE);
        /// The SSH known hosts file. quorate connects only to hosts that are in it, or in the system's
        /// `ssh_known_hosts`.
        known_hosts_file: Option<PathBuf> = optional(FILE);
        /// An SSH configuration file to use instead of the user's own.
        config_file: Option<PathBuf> = optional(FILE);
    }

    pub(in crate::config) struct HostKeys<'n> {
        /// How quorate reaches the host. `local` is the machine on which quorate runs. Required unless the host has
        /// `power` and no etcd member.
        transport: Option<&'n Node> =
            optional(Either(HOST_TRANSPORTS, Either(HostCommandKeys::schema, HostPodChoice::schema)));
        /// The host's IP address or DNS name. Required for SSH and for control plane hosts.
        address: Option<String> = optional(parsed(SHELL_SAFE_WORD, read_address));
        /// For SSH, a prefix for the agent's command, such as `[sudo, -n]`.
        r#become: Option<Vec<String>> = optional(AGENT_PREFIX);
        /// For SSH, the path of the quorate binary on the host.
        path: Option<String> = optional(SHELL_SAFE_WORD).documented_default(DEFAULT_QUORATE_PATH);
        /// The host's zone, available as `cluster.hosts[NAME].zone` in expressions. Disruption budgets use the zone
        /// labels of nodes instead.
        zone: Option<String> = optional(TEXT);
        /// The `spec.providerID` of the host's node.
        provider_id: Option<String> = optional(TEXT);
        /// Whether the host runs an API server, which quorate probes at `address`.
        control_plane: bool = or(BOOL, false);
        /// The host's systemd units and static pod manifests, by the names that playbooks use. Overrides
        /// `kubernetes.services`.
        services: Option<HostServiceMap> = optional(host_services::SERVICES);
        /// How the host is switched off and on. If omitted, quorate never switches it.
        power: Option<&'n Node> = optional(part("power"));
        _agent: () = Reserved;
    }

    struct HostCommandKeys {
        /// A local command that starts `quorate agent` on the host: the absolute path of a program, followed by its
        /// arguments.
        command: Option<Vec<String>> = required(COMMAND);
    }

    struct HostPodChoice {
        /// Connects through the API server to an agent pod from `deploy/kubernetes/agent`. Requires `kubernetes`.
        pod: Option<HostPodKeys> = required(nested());
    }

    struct HostPodKeys {
        pods: AgentPodKeys = flatten();
        /// The node's name, if it differs from the host's name.
        node: Option<String> = optional(TEXT);
    }

    struct AgentPodKeys {
        /// The namespace of the agent pods.
        namespace: String = or(TEXT, AGENT_NAMESPACE);
    }

    pub(super) struct NodeTemplateKeys<'n> {
        /// How quorate reaches a node. `ssh` connects to its internal IP address, with the cluster's `ssh` settings.
        /// Required unless there is `power`, which suffices for fencing.
        transport: Option<&'n Node> =
            optional(Either(NODE_TRANSPORTS, Either(NodeCommandKeys::schema, NodePodChoice::schema)));
        /// For SSH, a prefix for the agent's command, such as `[sudo, -n]`.
        r#become: Option<Vec<String>> = optional(AGENT_PREFIX);
        /// For SSH, the path of the quorate binary on the nodes.
        path: Option<String> = optional(SHELL_SAFE_WORD).documented_default(DEFAULT_QUORATE_PATH);
        /// How a node is switched off and on. `url`, `system` and `options` name its machine with `${node}`,
        /// `${provider_id.last}` or a numbered part of its provider ID, such as `${provider_id.1}`.
        power: Option<&'n Node> = optional(part("node_power"));
    }

    struct NodeCommandKeys {
        /// A local command that starts `quorate agent` on the node. `${node}` and `${address}` stand for the node's
        /// name and IP address.
        command: Option<Vec<String>> = required(COMMAND);
    }

    struct NodePodChoice {
        /// Connects through the API server to the node's agent pod.
        pod: Option<AgentPodKeys> = required(nested());
    }
}

impl SshSettings {
    /// Builds the `ssh` command that runs `agent` at an address.
    fn command(&self, address: &str, agent: Vec<String>) -> Vec<String> {
        let mut argv: Vec<String> =
            [SSH_PROGRAM].iter().chain(SSH_OPTIONS).map(|word| (*word).to_owned()).collect();
        let mut option = |words: &[&str], value: Option<String>| {
            argv.extend(value.into_iter().flat_map(|value| {
                let named = words.iter().map(|word| (*word).to_owned());
                named.chain([value]).collect::<Vec<_>>()
            }));
        };
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        option(&["-F"], path(&self.config_file));
        option(&["-oIdentitiesOnly=yes", "-i"], path(&self.key_file));
        let known = path(&self.known_hosts_file)
            .map(|file| format!("UserKnownHostsFile={}", quote_option_value(&file)));
        option(&["-o"], known);
        option(&["-l"], self.user.clone());
        argv.extend(["--".to_owned(), address.to_owned()]);
        argv.extend(agent);
        argv
    }
}

/// Quotes the value of an `-o` option if SSH would split it. Other values stay as they are, because a host whose
/// command changes must be seen working again before it is trusted.
fn quote_option_value(value: &str) -> String {
    if !value.contains(|c: char| c.is_whitespace() || c == '"' || c == '\'') {
        return value.to_owned();
    }
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

fn read_shell_safe_word(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let got = text(node, sink)?;
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/=:@%+,".contains(c);
    if !got.is_empty() && got.chars().all(plain) {
        return Some(got.to_owned());
    }
    let message = format!("{got:?} is not safe to pass through a shell on the remote host");
    let help = "use letters, digits and `._-/=:@%+,`; put anything else in a script on the host";
    sink.add_help(&codes::BAD_NAME, &node.span, message, help);
    None
}

/// The cluster-wide settings for reaching hosts.
#[derive(Debug)]
pub(in crate::config) struct HostAccessSettings<'n> {
    pub(in crate::config) ssh: &'n SshSettings,
    /// Whether quorate copies its own program over SSH, to run as the agent on hosts for which no `path` to an
    /// installed one is configured.
    pub(in crate::config) push: bool,
    pub(in crate::config) kubernetes: Option<&'n Kubernetes>,
}

pub(in crate::config) fn read(
    node: &Node,
    ways: &HostAccessSettings<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> BTreeMap<HostName, Host> {
    let Some(mut fields) = MapReader::of(node, sink) else { return BTreeMap::new() };
    let mut hosts = BTreeMap::new();
    for (key, value) in fields.take_remaining() {
        check_name(&key.name, &key.span, sink);
        if let Some(host) = read_host(&key.name, value, ways, sink) {
            hosts.insert(HostName::from(key.name.as_str()), host);
        }
    }
    power::reject_shared_controllers(node, &hosts, sink);
    hosts
}

/// Adds placeholders for invalid hosts, so that their members do not also report an unknown host.
pub(super) fn add_invalid_host_placeholders(node: &Node, hosts: &mut BTreeMap<HostName, Host>) {
    let YamlValue::Map(pairs) = &node.kind else { return };
    for (key, _) in pairs {
        let nowhere = || Host::with_transport(Transport::Agent(vec![key.name.clone()]));
        hosts.entry(HostName::from(key.name.as_str())).or_insert_with(nowhere);
    }
}

fn read_host(
    name: &str,
    node: &Node,
    ways: &HostAccessSettings<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Host> {
    let keys = HostKeys::read(node, sink)?;
    let HostKeys { address, zone, provider_id, control_plane, .. } = keys;
    let power = keys.power.and_then(|node| power::read(node, Placeholders::Refused, sink));
    if keys.power.is_none() {
        require(node, "transport", sink);
    }
    if node.get("address").is_none() {
        if let Some(node) = node.get("control_plane").filter(|_| control_plane) {
            let message =
                "a control plane host needs an `address`, where quorate probes its API server";
            sink.add(&codes::MISSING_KEY, &node.span, message);
        }
        if keys.transport.and_then(Node::as_str) == Some("ssh") {
            sink.add(&codes::MISSING_KEY, &node.span, "`transport: ssh` needs an `address`");
        }
        if provider_id.is_none() && keys.power.is_some() && keys.transport.is_none() {
            let message = "a host without `transport` needs an `address` or a `provider_id`, by which its node is found";
            sink.add(&codes::MISSING_KEY, &node.span, message);
        }
    }
    let transport = match keys.transport {
        None => keys.power.map(|_| Transport::NONE)?,
        Some(node) if node.get("command").is_some() => {
            Transport::Agent(HostCommandKeys::read(node, sink)?.command?)
        }
        Some(node) if node.get("pod").is_some() => {
            let pod = HostPodChoice::read(node, sink)?.pod?;
            ways.pod_transport(&pod.pods, pod.node.as_deref().unwrap_or(name), node, sink)?
        }
        Some(word) => match read_keyword(word, HOST_TRANSPORTS, sink)? {
            "local" => Transport::Local,
            _ => ways.ssh_transport(address.as_deref()?, node, keys.r#become, keys.path)?,
        },
    };
    let services = keys.services.unwrap_or_default();
    Some(Host { address, provider_id, zone, control_plane, transport, services, power })
}

/// Reads `kubernetes.nodes`: a host whose command has placeholders for a node's name and address, and the power control
/// of the nodes that have their own.
pub(super) fn read_node_template(
    node: &Node,
    ways: &HostAccessSettings<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Host, BTreeMap<String, Power>)> {
    let keys = NodeTemplateKeys::read(node, sink)?;
    let (power, by_node) = keys.power.map_or_default(|node| power::by_node::read(node, sink));
    if keys.power.is_none() {
        require(node, "transport", sink);
    }
    let transport = match keys.transport {
        None => keys.power.map(|_| Transport::NONE)?,
        Some(node) if node.get("command").is_some() => {
            Transport::Agent(NodeCommandKeys::read(node, sink)?.command?)
        }
        Some(node) if node.get("pod").is_some() => {
            let pods = NodePodChoice::read(node, sink)?.pod?;
            ways.pod_transport(&pods, NAME_PLACEHOLDER, node, sink)?
        }
        Some(word) => {
            read_keyword(word, NODE_TRANSPORTS, sink)?;
            ways.ssh_transport(ADDRESS_PLACEHOLDER, node, keys.r#become, keys.path)?
        }
    };
    if let Transport::Agent(argv) | Transport::Push(argv) | Transport::Pod(argv) = &transport
        && (transport == Transport::NONE
            || argv.iter().any(|argument| {
                argument.contains(NAME_PLACEHOLDER) || argument.contains(ADDRESS_PLACEHOLDER)
            }))
    {
        return Some((Host { power, ..Host::with_transport(transport) }, by_node));
    }
    let message = "this transport would reach the same machine for every node";
    let help = format!(
        "use `ssh`, `{{pod: {{}}}}`, or a `command` that contains `{NAME_PLACEHOLDER}` or `{ADDRESS_PLACEHOLDER}`"
    );
    sink.add_help(&codes::WRONG_TYPE, &keys.transport?.span, message, help);
    None
}

impl HostAccessSettings<'_> {
    /// `prefix` and `path` are the values of `become` and `path` in `map`. `None` if one of them is invalid.
    fn ssh_transport(
        &self,
        address: &str,
        map: &Node,
        prefix: Option<Vec<String>>,
        path: Option<String>,
    ) -> Option<Transport> {
        let mut agent = map.get("become").map_or(Some(Vec::new()), |_| prefix)?;
        if self.push && map.get("path").is_none() {
            return Some(Transport::Push(self.ssh.command(address, agent)));
        }
        let path = map.get("path").map_or(Some(DEFAULT_QUORATE_PATH.to_owned()), |_| path)?;
        agent.extend([path, "agent".to_owned()]);
        Some(Transport::Agent(self.ssh.command(address, agent)))
    }

    /// A `quorate pod` command, which takes the place of `ssh`.
    fn pod_transport(
        &self,
        pods: &AgentPodKeys,
        node: &str,
        at: &Node,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<Transport> {
        if self.kubernetes.is_none() {
            let message = "the `pod` transport needs `kubernetes` in the cluster's entry";
            sink.add(&codes::MISSING_KEY, &at.span, message);
        }
        let words = vec![format!("--namespace={}", pods.namespace), format!("--node={node}")];
        Some(Transport::Pod(pod_relay_command(self.kubernetes?, words)))
    }
}

/// Builds the `quorate pod` command for the pod that the arguments in `words` select.
fn pod_relay_command(way: &Kubernetes, words: Vec<String>) -> Vec<String> {
    let mut argv = vec!["/proc/self/exe".to_owned(), "pod".to_owned()];
    argv.extend(words);
    if let Kubernetes::Kubeconfig { file, context } = way {
        argv.push(format!("--kubeconfig={}", file.display()));
        argv.extend(context.iter().map(|context| format!("--context={context}")));
    }
    argv
}

fn read_address(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let got = read_shell_safe_word(node, sink)?;
    if got.starts_with('-') {
        sink.add(&codes::BAD_NAME, &node.span, format!("{got:?} is not an address"));
        return None;
    }
    Some(got)
}

/// Creates a host for each member of a `StatefulSet`: the helper pod that a run starts on the member's volume.
pub(super) fn stateful_set_hosts(
    etcd: &Etcd,
    set: &StatefulSet,
    way: &Kubernetes,
) -> BTreeMap<HostName, Host> {
    let host = |member: &Member| {
        let words =
            vec![format!("--namespace={}", set.namespace), format!("--volume-of={}", member.name)];
        (member.host.clone(), Host::with_transport(Transport::Pod(pod_relay_command(way, words))))
    };
    etcd.members.iter().map(host).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::rules::yaml::read::DiagnosticSink;

    /// Reads these `hosts` and `ssh` sections, and returns the transports and the diagnostic messages.
    fn read_transports(hosts: &str, ssh: &str) -> (Vec<Transport>, Vec<String>) {
        read_transports_with_push(hosts, ssh, false)
    }

    fn read_transports_with_push(
        hosts: &str,
        ssh: &str,
        push: bool,
    ) -> (Vec<Transport>, Vec<String>) {
        let text = format!("hosts: {hosts}\nssh: {ssh}\n");
        let mut sink = DiagnosticSink::new("/clusters.yaml", &text);
        let root = crate::config::files::parse_single_document(&mut sink, "a test").unwrap();
        let ssh = &SshSettings::read(root.get("ssh").unwrap(), &mut sink).unwrap();
        let hosts = read(
            root.get("hosts").unwrap(),
            &HostAccessSettings { ssh, push, kubernetes: None },
            &mut sink,
        );
        let found = sink.finish().into_iter().map(|one| one.message);
        (hosts.into_values().map(|host| host.transport).collect(), found.collect())
    }

    fn agent_transport(words: &str) -> Transport {
        Transport::Agent(words.split(' ').map(str::to_owned).collect())
    }

    #[test]
    fn ssh_is_noninteractive_and_checks_keys() {
        let (hosts, found) = read_transports(
            "{h1: {address: 10.0.0.1, transport: ssh, become: [sudo, -n]}}",
            "{user: quorate, key_file: /etc/hostname, known_hosts_file: /etc/hosts}",
        );
        assert_eq!(found, [] as [String; 0]);
        let [Transport::Agent(argv)] = &hosts[..] else { panic!("{hosts:?}") };
        for word in ["-oBatchMode=yes", "-oStrictHostKeyChecking=yes", "/etc/hostname"] {
            assert!(argv.iter().any(|one| one == word), "{word}: {argv:?}");
        }
        let last = "-l quorate -- 10.0.0.1 sudo -n /usr/bin/quorate agent";
        assert!(argv.join(" ").ends_with(last), "{argv:?}");
    }

    #[test]
    fn push_applies_to_hosts_without_path() {
        let (hosts, found) = read_transports_with_push(
            "{h1: {address: a, transport: ssh, become: [sudo, -n]}, h2: {address: b, transport: ssh, path: /opt/q}, h3: {transport: local}}",
            "{}",
            true,
        );
        assert_eq!(found, [] as [String; 0]);
        let [Transport::Push(way), Transport::Agent(own), Transport::Local] = &hosts[..] else {
            panic!("{hosts:?}")
        };
        assert!(
            way.join(" ").ends_with("-- a sudo -n") && own.join(" ").ends_with("-- b /opt/q agent")
        );
    }

    #[test]
    fn command_transport_keeps_its_arguments() {
        let (hosts, found) =
            read_transports("{h1: {transport: {command: [/usr/bin/docker, exec, a b]}}}", "{}");
        assert_eq!(found, [] as [String; 0]);
        let words = ["/usr/bin/docker", "exec", "a b"].map(str::to_owned).to_vec();
        assert_eq!(hosts, [Transport::Agent(words)]);
        assert_eq!(read_transports("{h1: {transport: local}}", "{}").0, [Transport::Local]);
        assert_ne!(hosts[0], agent_transport("/usr/bin/docker exec a b"));
    }

    #[test]
    fn unsafe_transport_settings_are_rejected() {
        for (hosts, told) in [
            ("{h1: {address: '$(id)', transport: ssh}}", "through a shell"),
            ("{h1: {address: '-oProxyCommand=x', transport: ssh}}", "not an address"),
            ("{h1: {address: a, transport: ssh, become: ['sudo;id']}}", "through a shell"),
            ("{h1: {address: a, transport: ssh, path: '/x y'}}", "through a shell"),
            ("{h1: {transport: {pod: {}}}}", "needs `kubernetes`"),
            ("{h1: {transport: ssh}}", "needs an `address`"),
            ("{h1: {transport: {command: [ssh, h1]}}}", "absolute path"),
        ] {
            let (read, found) = read_transports(hosts, "{}");
            assert!(read.is_empty() && found.len() == 1 && found[0].contains(told), "{found:?}");
        }
        let (_, found) = read_transports("{}", "{user: 'a b'}");
        assert!(found[0].contains("through a shell"), "{found:?}");
    }
}
