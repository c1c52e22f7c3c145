//! Reads how a member's process is started, stopped and given arguments.

use super::stateful_set::{self, StatefulSetKeys};
use crate::config::values::{
    field::{read_host_path, read_with_member_name, require_absolute_program},
    forms::HOST_PATH,
};
use quorate_domain::{
    inventory::{Commands, ExtraArgsMethod, Service, SystemdUnit},
    rules::{
        codes,
        form::ValueSchema,
        keys::{
            Keys as _,
            forms::{Either, Form as _, NonEmpty, Parsed, TEXT},
            keys, require,
        },
        yaml::{
            Node,
            read::{DiagnosticSink, first_line_span, list, read_keyword},
        },
    },
};

pub(super) const SYSTEMD_UNIT: ValueSchema =
    ValueSchema::Text("a systemd unit name ending in `.service`", Some(r"\.service$"));

/// The absolute path of a program, followed by its arguments.
const COMMAND: NonEmpty<Parsed<String>> = NonEmpty(TEXT);

// The values are read for each member, because they may contain `${member}`.
keys! {
    pub(in crate::config) struct ServiceKeys<'n> {
        /// A systemd unit, such as `etcd.service` or `etcd@${member}.service`.
        systemd: Option<&'n Node> = alternative(Unread(SYSTEMD_UNIT));
        /// Custom commands. Each is the absolute path of a program, followed by its arguments, and may contain
        /// `${member}`. Commands do not run in a shell.
        command: Option<&'n Node> = alternative(CommandKeys::schema);
        /// The path of the member's static pod manifest.
        static_pod: Option<&'n Node> = alternative(Unread(HOST_PATH));
        /// The member runs as a pod of a StatefulSet.
        statefulset: Option<&'n Node> = alternative(StatefulSetKeys::schema);
    }

    struct CommandKeys<'n> {
        /// Starts the member. Any extra etcd arguments are appended.
        start: Option<&'n Node> = required(COMMAND);
        /// Sends SIGTERM to the member and returns when the process has exited.
        stop: Option<&'n Node> = required(COMMAND);
        /// Prints the member's PID, or nothing if it is not running.
        status: Option<&'n Node> = required(COMMAND);
        /// Blocks the member from starting. Requires `unmask`.
        mask: Option<&'n Node> = optional(COMMAND);
        /// Reverts `mask`.
        unmask: Option<&'n Node> = optional(COMMAND);
        /// Exits with 0 if the member is masked and 1 if it is not. If omitted, quorate treats every mask as its own.
        is_masked: Option<&'n Node> = optional(COMMAND);
    }

    struct ArgsFileKeys<'n> {
        /// The unit's environment file. Arguments are passed as additional environment variables, and this file is not
        /// modified.
        env_file: Option<&'n Node> = alternative(Unread(HOST_PATH));
        /// etcd's configuration file. Arguments are passed in a copy of this file.
        config_file: Option<&'n Node> = alternative(Unread(HOST_PATH));
    }
}

pub(in crate::config) fn args_schema() -> ValueSchema {
    Either(["drop_in", "command"].as_slice(), ArgsFileKeys::schema).schema()
}

/// The service of a member, with `${member}` filled in.
pub(super) fn read_service(
    node: &Node,
    args: Option<&Node>,
    member: &str,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Service> {
    let ServiceKeys { systemd, command, static_pod: pod, statefulset: set } =
        ServiceKeys::read(node, sink)?;
    if systemd.or(pod).or(set).is_none() {
        require(node, "command", sink);
    }
    if let Some(second) = [systemd, pod, set, command].into_iter().flatten().nth(1) {
        let message = "a member's service must be exactly one of `systemd`, `static_pod`, `statefulset` or `command`";
        sink.add(&codes::MISSING_KEY, &first_line_span(sink.text(), &second.span), message);
    }
    if let Some(args) = args.filter(|_| pod.or(set).is_some()) {
        let message = "`args` does not apply to pods; quorate sets their arguments in a copy of the manifest or in \
            the pod template";
        sink.add_help(&codes::NOT_SUPPORTED, &args.span, message, "remove `args`");
    }
    if let Some(node) = set {
        return stateful_set::read(node, sink).map(|set| Service::StatefulSet(Box::new(set)));
    }
    if let Some(node) = pod {
        return read_host_path(node, member, sink).map(Service::StaticPod);
    }
    if let Some(node) = systemd {
        let by =
            args.map_or(Some(ExtraArgsMethod::DropIn), |node| read_args_method(node, member, sink));
        let name = read_unit_name(node, member, sink);
        return Some(Service::Systemd(SystemdUnit { name: name?, args: by? }));
    }
    if let Some(node) = args {
        check_command_args(node, sink);
    }
    read_commands(command?, member, sink).map(Service::Command)
}

/// Reads and validates a systemd unit name, which is later used in commands and paths.
pub(in crate::config) fn read_unit_name(
    node: &Node,
    member: &str,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let name = read_with_member_name(node, member, sink)?;
    let stem = name.strip_suffix(".service").unwrap_or_default();
    let fits = name.len() <= 255
        && stem.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && stem.chars().all(|c| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c))
        && !stem.ends_with('@');
    if !fits {
        // Quote the value as written, with `${member}` unexpanded. A setting that all members share then gives
        // identical messages, and is reported only once.
        let message =
            format!("{:?} is not the name of a service unit", node.as_str().unwrap_or_default());
        let help =
            "include the `.service` suffix, as in `etcd.service` or `etcd@${member}.service`";
        sink.add_help(&codes::BAD_NAME, &node.span, message, help);
        return None;
    }
    Some(name)
}

/// Reads how extra etcd arguments are passed to a systemd unit.
fn read_args_method(
    node: &Node,
    member: &str,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ExtraArgsMethod> {
    if node.as_str().is_some() {
        return read_keyword(node, &["drop_in"], sink).map(|_| ExtraArgsMethod::DropIn);
    }
    let keys = ArgsFileKeys::read(node, sink)?;
    match (keys.env_file, keys.config_file) {
        (Some(file), None) => read_host_path(file, member, sink).map(ExtraArgsMethod::EnvFile),
        (None, Some(file)) => read_host_path(file, member, sink).map(ExtraArgsMethod::ConfigFile),
        _ => {
            let message = "expected exactly one of `env_file` and `config_file`";
            sink.add(&codes::MISSING_KEY, &first_line_span(sink.text(), &node.span), message);
            None
        }
    }
}

/// Checks `args` for a `command` service, which only supports appending arguments to `start`.
fn check_command_args(node: &Node, sink: &mut DiagnosticSink<'_>) {
    let is_of_a_unit = node.as_str() == Some("drop_in")
        || node.get("env_file").is_some()
        || node.get("config_file").is_some();
    if is_of_a_unit {
        let message = "this `args` value requires `service: {systemd: …}`";
        sink.add_help(&codes::NOT_SUPPORTED, &node.span, message, "write `args: command`");
    } else {
        read_keyword(node, &["command"], sink);
    }
}

/// Commands that start, stop and find the process.
fn read_commands(node: &Node, member: &str, sink: &mut DiagnosticSink<'_>) -> Option<Commands> {
    let keys = CommandKeys::read(node, sink)?;
    let [start, stop, status, mask, unmask, is_masked] =
        [keys.start, keys.stop, keys.status, keys.mask, keys.unmask, keys.is_masked]
            .map(|node| read_argv(node?, member, sink));
    // An invalid command has already been reported, and must not be reported again as missing.
    let masks = keys.mask.or(keys.unmask).is_some();
    if mask.is_some() != unmask.is_some() {
        let message = "`mask` and `unmask` must be set together";
        sink.add(&codes::MISSING_KEY, &first_line_span(sink.text(), &node.span), message);
    } else if !masks {
        let message = "`mask` and `unmask` are not set, so an init system could restart a fenced member on an empty \
            data directory";
        let help =
            "set both, or for a systemd unit use `service: {systemd: …}`, which needs neither";
        sink.add_help(&codes::NO_MASK, &first_line_span(sink.text(), &node.span), message, help);
    }
    Some(Commands { start: start?, stop: stop?, status: status?, mask, unmask, is_masked })
}

/// Reads a command as a list of arguments. It never runs in a shell.
fn read_argv(node: &Node, member: &str, sink: &mut DiagnosticSink<'_>) -> Option<Vec<String>> {
    let items = list(node, sink)?;
    let words: Option<Vec<String>> =
        items.iter().map(|item| read_with_member_name(item, member, sink)).collect();
    require_absolute_program(words?, node, sink)
}
