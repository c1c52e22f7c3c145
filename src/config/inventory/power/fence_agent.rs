//! Reads `power.fence_agent`.

use std::{collections::BTreeMap, path::PathBuf};

use super::{Placeholders, read_value};
use crate::config::values::{field::read_path, forms::FILE};
use quorate_domain::{
    inventory::power::FenceAgent,
    rules::{
        codes,
        form::ValueSchema,
        keys::{Keys as _, forms::Form, keys},
        yaml::{
            Key, Node, ScalarValue, YamlValue,
            read::{DiagnosticSink, MapReader},
        },
    },
};

/// The option that selects what an agent does, and its older names.
const ACTION_OPTIONS: [&str; 3] = ["action", "operation", "option"];

/// The common options that take no value. On standard input, an agent reads an empty value as "off".
const FLAG_OPTIONS: [&str; 9] = [
    "inet4_only",
    "inet6_only",
    "lanplus",
    "notls",
    "ssl",
    "ssl_insecure",
    "ssl_secure",
    "use_sudo",
    "verbose",
];

/// The endings of the names of options whose values are secret.
const SECRET_ENDINGS: [&str; 9] = [
    "api_key",
    "apikey",
    "community",
    "passphrase",
    "passwd",
    "password",
    "secret",
    "secret_key",
    "token",
];

keys! {
    pub(super) struct FenceAgentKeys<'n> {
        /// The fence agent on quorate's machine, such as `/usr/sbin/fence_ipmilan`.
        program: Option<PathBuf> = required(parsed(ValueSchema::Text("an absolute path", Some("^/")), read_program));
        /// The agent's options, such as `ip`, `username` and `plug`, or as long flags such as `--ip`. `true` and a
        /// flag's empty value are passed as `1`, and `false` omits the option. `action`, `missing_as_off` and secrets
        /// are not allowed.
        options: Option<&'n Node> = optional(|| by_option(&Either(TEXT, Either(INTEGER, BOOL))));
        /// The options whose values are read from files, such as `password`.
        secret_files: Option<&'n Node> = optional(|| by_option(&FILE));
    }
}

fn by_option(value: &impl Form<'static>) -> ValueSchema {
    ValueSchema::Map(Some("^[A-Za-z0-9_-]+$"), Box::new(value.schema()))
}

pub(super) fn read(
    node: &Node,
    placeholders: Placeholders,
    sink: &mut DiagnosticSink<'_>,
) -> Option<FenceAgent> {
    let errors = sink.error_count();
    let keys = FenceAgentKeys::read(node, sink)?;
    let [written, secrets] =
        [keys.options, keys.secret_files].map(|node| read_option_entries(node, sink));

    let mut options = BTreeMap::new();
    for &(key, node) in &written {
        let value = read_option(key, node, placeholders, sink);
        if value.is_some_and(|value| options.insert(stdin_name(&key.name), value).is_some()) {
            sink.add(
                &codes::NOT_UNIQUE,
                &key.span,
                format!("`{}` is set twice", stdin_name(&key.name)),
            );
        }
    }
    let mut secret_files = BTreeMap::new();
    for (key, node) in secrets {
        if options.keys().any(|name| canonical_name(name) == canonical_name(&key.name)) {
            let message = format!("`{}` is also set in `options`", key.name);
            sink.add_help(&codes::NOT_UNIQUE, &key.span, message, "remove it there");
        }
        let path = read_secret_path(node, sink);
        secret_files.extend(path.map(|path| (stdin_name(&key.name), path)));
    }
    let agent = FenceAgent { program: keys.program?, options, secret_files };
    if agent.name() == "fence_redfish" && sink.error_count() == errors {
        check_redfish_options(&agent, node.get("program")?, &written, sink);
    }
    Some(agent)
}

/// An option's name on the agent's standard input. It may be written as a long flag, as medik8s does.
fn stdin_name(name: &str) -> String {
    name.strip_prefix("--").unwrap_or(name).replace('-', "_")
}

fn canonical_name(name: &str) -> String {
    stdin_name(name).to_ascii_lowercase()
}

fn read_program(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<PathBuf> {
    let program = PathBuf::from(read_value(node, Placeholders::Refused, sink)?);
    if !program.is_absolute() {
        let message = "`program` must be an absolute path";
        let help = "write it in full, such as /usr/sbin/fence_ipmilan";
        sink.add_help(&codes::BAD_PATH, &node.span, message, help);
        return None;
    }
    Some(program)
}

/// The entries of `options` or `secret_files` whose names are allowed.
fn read_option_entries<'n>(
    node: Option<&'n Node>,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<(&'n Key, &'n Node)> {
    let Some(mut fields) = node.and_then(|node| MapReader::of(node, sink)) else {
        return Vec::new();
    };
    let mut entries = fields.take_remaining();
    entries.retain(|(key, _)| check_option_name(key, sink));
    entries
}

fn check_option_name(key: &Key, sink: &mut DiagnosticSink<'_>) -> bool {
    let name = canonical_name(&key.name);
    let is_plain = |one: char| one.is_ascii_alphanumeric() || one == '_';
    let (code, help) = if name.is_empty() || !name.chars().all(is_plain) {
        (&codes::BAD_NAME, "use letters, digits, `_` and `-`, as the agent's `-o metadata` does")
    } else if name.starts_with('_') {
        (
            &codes::BAD_NAME,
            "write the long name, such as `ip` for `-a`; the agent's `-o metadata` lists them",
        )
    } else if key.name == "--action" {
        (&codes::NO_EFFECT_YET, "remove it; quorate chooses the action for each call")
    } else if ACTION_OPTIONS.contains(&name.as_str()) {
        (&codes::BAD_POWER, "remove it; quorate chooses the action for each call")
    } else if name == "missing_as_off" {
        (&codes::BAD_POWER, "remove it; a machine that the agent cannot find may still be running")
    } else {
        return true;
    };
    sink.add_help(code, &key.span, format!("{:?} cannot be used as an option", key.name), help);
    false
}

/// Reads an option's value. `false` gives none, because some agents enable a flag whatever its value is.
fn read_option(
    key: &Key,
    node: &Node,
    placeholders: Placeholders,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let name = canonical_name(&key.name);
    if SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        let message = format!("`{}` is a secret, so it cannot be set in `options`", key.name);
        let help = format!("put it in a file, and set `secret_files: {{{}: FILE}}`", key.name);
        // With this code, the value is masked in the quoted line.
        sink.add_help(&codes::UNKNOWN_KEY, &key.span, message, help);
        return None;
    }
    if let YamlValue::Scalar(ScalarValue::Bool(is_set), _) = node.kind {
        return is_set.then(|| "1".to_owned());
    }
    let is_flag = key.name.starts_with("--") || FLAG_OPTIONS.contains(&name.as_str());
    if is_flag && node.as_str() == Some("") {
        return Some("1".to_owned());
    }
    read_value(node, placeholders, sink)
}

/// Reads the path of a secret. A missing file is not named, because the value may be the secret itself.
fn read_secret_path(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<PathBuf> {
    let path = read_path(node, sink)?;
    if !path.is_file() {
        let help = "this key names a file that contains the secret; relative paths start at the folder of this file";
        sink.add_help(&codes::FILE_MISSING, &node.span, "this file does not exist", help);
    }
    Some(path)
}

/// Reports the settings with which `fence_redfish` does something other than what they say.
fn check_redfish_options(
    agent: &FenceAgent,
    program: &Node,
    written: &[(&Key, &Node)],
    sink: &mut DiagnosticSink<'_>,
) {
    if !agent.options.contains_key("systems_uri") {
        let message = "without the option `systems_uri`, fence_redfish switches the last system that it finds";
        let help =
            "add `systems_uri: /redfish/v1/Systems/ID` to `options`, or use the `redfish` driver";
        sink.add_help(&codes::MISSING_KEY, &program.span, message, help);
    }
    for (key, node) in written.iter().filter(|(key, _)| canonical_name(&key.name) == "ssl_insecure")
    {
        let value =
            agent.options.get(&stdin_name(&key.name)).map(|value| value.to_ascii_lowercase());
        if matches!(value.as_deref(), Some("0" | "no" | "off" | "false")) {
            let message = "fence_redfish skips certificate checks even with this value";
            sink.add_help(&codes::BAD_POWER, &node.span, message, "remove `ssl_insecure`");
        }
    }
}
