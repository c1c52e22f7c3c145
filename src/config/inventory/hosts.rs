//! Reads a cluster's `hosts` and their transports.
//!
//! SSH passes a remote command through a shell. Its arguments therefore come only from the configuration, and contain
//! no shell metacharacters.

use std::{collections::BTreeMap, path::PathBuf};

use super::{
    host_services,
    power::{self, Placeholders},
};
use crate::config::values::field::{BaseDir, check_name};
use quorate_domain::{
    base::id::HostName,
    inventory::{Etcd, Host, Kubernetes, Member, StatefulSet, Transport, power::Power},
    node::discovered::{ADDRESS_PLACEHOLDER, NAME_PLACEHOLDER},
    rules::{
        codes,
        yaml::{
            Node, YamlValue,
            read::{DiagnosticSink, MapReader, boolean, list, read_keyword, text},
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
pub(in crate::config) const DEFAULT_QUORATE_PATH: &str = "/usr/bin/quorate";

/// The namespace of the pods in `deploy/kubernetes/agent`.
pub(in crate::config) const AGENT_NAMESPACE: &str = "quorate-agent";

/// The SSH settings shared by all hosts of a cluster.
#[derive(Debug, Default)]
pub(in crate::config) struct SshSettings<'n> {
    user: Option<&'n str>,
    key_file: Option<PathBuf>,
    known_hosts_file: Option<PathBuf>,
    config_file: Option<PathBuf>,
}

impl<'n> SshSettings<'n> {
    pub(in crate::config) fn read(
        node: &'n Node,
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Self {
        let Some(mut fields) = MapReader::of(node, sink) else { return Self::default() };
        let user = fields.get("user").and_then(|node| read_shell_safe_word(node, sink));
        let [key_file, known_hosts_file, config_file] =
            ["key_file", "known_hosts_file", "config_file"]
                .map(|key| fields.get(key).and_then(|node| folder.read_file_path(node, sink)));
        fields.finish(sink);
        Self { user, key_file, known_hosts_file, config_file }
    }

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
        option(&["-l"], self.user.map(str::to_owned));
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

/// Reads a string that is safe to pass through a shell unquoted.
fn read_shell_safe_word<'n>(node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<&'n str> {
    let got = text(node, sink)?;
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/=:@%+,".contains(c);
    if !got.is_empty() && got.chars().all(plain) {
        return Some(got);
    }
    let message = format!("{got:?} is not safe to pass through a shell on the remote host");
    let help = "use letters, digits and `._-/=:@%+,`; put anything else in a script on the host";
    sink.add_help(&codes::BAD_NAME, &node.span, message, help);
    None
}

/// The cluster-wide settings for reaching hosts.
#[derive(Debug)]
pub(in crate::config) struct HostAccessSettings<'n> {
    pub(in crate::config) ssh: SshSettings<'n>,
    /// Whether quorate copies its own program over SSH, to run as the agent on hosts for which no `path` to an
    /// installed one is configured.
    pub(in crate::config) push: bool,
    pub(in crate::config) kubernetes: Option<&'n Kubernetes>,
    pub(in crate::config) folder: &'n BaseDir<'n>,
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
    let mut fields = MapReader::of(node, sink)?;
    let address = fields.get("address").map(|node| read_address(node, sink));
    let zone = fields.get("zone").and_then(|node| text(node, sink));
    let provider_id = fields.get("provider_id").and_then(|node| text(node, sink));
    let access = HostAccessKeys::from_fields(&mut fields, node.get("power").is_some(), sink);
    let plane = fields.get("control_plane");
    let control_plane = plane.and_then(|node| boolean(node, sink)).unwrap_or_default();
    let services = fields.get("services").map(|node| host_services::read(node, sink));
    let power = fields
        .get("power")
        .and_then(|node| power::read(node, Placeholders::Refused, ways.folder, sink));
    fields.reject_unsupported(&["agent"], sink);
    let span = fields.span.clone();
    fields.finish(sink);
    if let Some(node) = plane.filter(|_| control_plane && address.is_none()) {
        let message =
            "a control plane host needs an `address`, where quorate probes its API server";
        sink.add(&codes::MISSING_KEY, &node.span, message);
    }
    if address.is_none() && access.transport.and_then(Node::as_str) == Some("ssh") {
        sink.add(&codes::MISSING_KEY, &span, "`transport: ssh` needs an `address`");
    }
    if address.is_none() && provider_id.is_none() && access.has_power && access.transport.is_none()
    {
        let message = "a host without `transport` needs an `address` or a `provider_id`, by which its node is found";
        sink.add(&codes::MISSING_KEY, &span, message);
    }
    let address = address.flatten();
    let transport = access.transport(name, address, ways, sink)?;
    let [address, provider_id, zone] =
        [address, provider_id, zone].map(|text| text.map(str::to_owned));
    let services = services.unwrap_or_default();
    Some(Host { address, provider_id, zone, control_plane, transport, services, power })
}

/// Reads `kubernetes.nodes`: a host whose command has placeholders for a node's name and address, and the power control
/// of the nodes that have their own.
pub(super) fn read_node_template(
    node: &Node,
    ways: &HostAccessSettings<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Host, BTreeMap<String, Power>)> {
    let mut fields = MapReader::of(node, sink)?;
    let access = HostAccessKeys::from_fields(&mut fields, node.get("power").is_some(), sink);
    let (power, by_node) =
        fields.get("power").map_or_default(|node| power::by_node::read(node, ways.folder, sink));
    fields.finish(sink);
    if let Some(node) = access.transport.filter(|node| node.as_str().is_some()) {
        read_keyword(node, &["ssh"], sink)?;
    }
    let transport = access.transport(NAME_PLACEHOLDER, Some(ADDRESS_PLACEHOLDER), ways, sink)?;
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
    sink.add_help(&codes::WRONG_TYPE, &access.transport?.span, message, help);
    None
}

/// The keys that say how a host is reached.
struct HostAccessKeys<'n> {
    has_power: bool,
    transport: Option<&'n Node>,
    path: Option<&'n Node>,
    prefix: Option<&'n Node>,
}

impl<'n> HostAccessKeys<'n> {
    fn from_fields(
        fields: &mut MapReader<'n>,
        has_power: bool,
        sink: &mut DiagnosticSink<'_>,
    ) -> Self {
        let transport =
            if has_power { fields.get("transport") } else { fields.require("transport", sink) };
        Self { has_power, transport, path: fields.get("path"), prefix: fields.get("become") }
    }

    fn transport(
        &self,
        name: &str,
        address: Option<&str>,
        ways: &HostAccessSettings<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<Transport> {
        if self.transport.is_none() {
            return self.has_power.then_some(Transport::NONE);
        }
        let path =
            self.path.map_or(Some(DEFAULT_QUORATE_PATH), |node| read_shell_safe_word(node, sink));
        let agent = self.prefix.map_or(Some(Vec::new()), |node| read_shell_safe_words(node, sink));
        let (path, mut agent, transport) = (path?, agent?, self.transport?);
        Some(if transport.get("command").is_some() {
            let mut fields = MapReader::of(transport, sink)?;
            let command = fields.require("command", sink);
            fields.finish(sink);
            Transport::Agent(read_argv(command?, sink)?)
        } else if transport.get("pod").is_some() {
            Transport::Pod(read_pod_transport(name, transport, ways.kubernetes, sink)?)
        } else if read_keyword(transport, &["local", "ssh"], sink)? == "local" {
            Transport::Local
        } else if ways.push && self.path.is_none() {
            Transport::Push(ways.ssh.command(address?, agent))
        } else {
            agent.extend([path.to_owned(), "agent".to_owned()]);
            Transport::Agent(ways.ssh.command(address?, agent))
        })
    }
}

/// Turns `{pod: {namespace: N, node: NAME}}` into a `quorate pod` command, which takes the place of `ssh`.
fn read_pod_transport(
    host: &str,
    transport: &Node,
    way: Option<&Kubernetes>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Vec<String>> {
    let mut outer = MapReader::of(transport, sink)?;
    let inner = outer.require("pod", sink);
    outer.finish(sink);
    let mut fields = MapReader::of(inner?, sink)?;
    let mut argv = Vec::new();
    for (key, usual) in [("namespace", AGENT_NAMESPACE), ("node", host)] {
        // The template in `kubernetes.nodes` applies to every node, so it does not accept a `node` key.
        let given = if usual == NAME_PLACEHOLDER { None } else { fields.get(key) };
        let given = given.and_then(|node| text(node, sink));
        argv.push(format!("--{key}={}", given.unwrap_or(usual)));
    }
    fields.finish(sink);
    if way.is_none() {
        let message = "the `pod` transport needs `kubernetes` in the cluster's entry";
        sink.add(&codes::MISSING_KEY, &transport.span, message);
    }
    Some(pod_relay_command(way?, argv))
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

fn read_address<'n>(node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<&'n str> {
    let got = read_shell_safe_word(node, sink)?;
    if got.starts_with('-') {
        sink.add(&codes::BAD_NAME, &node.span, format!("{got:?} is not an address"));
        return None;
    }
    Some(got)
}

fn read_shell_safe_words(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Vec<String>> {
    let items = list(node, sink)?;
    items.iter().map(|item| read_shell_safe_word(item, sink).map(str::to_owned)).collect()
}

/// Reads a command that runs on this machine, without a shell.
fn read_argv(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Vec<String>> {
    let items = list(node, sink)?;
    let words: Option<Vec<String>> =
        items.iter().map(|item| text(item, sink).map(str::to_owned)).collect();
    crate::config::values::field::require_absolute_program(words?, node, sink)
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
    use std::path::Path;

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
        let mut sink = DiagnosticSink::new("clusters.yaml", &text);
        let root = crate::config::files::parse_single_document(&mut sink, "a test").unwrap();
        let folder = BaseDir(Path::new("/"));
        let ssh = SshSettings::read(root.get("ssh").unwrap(), &folder, &mut sink);
        let hosts = read(
            root.get("hosts").unwrap(),
            &HostAccessSettings { ssh, push, kubernetes: None, folder: &folder },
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
