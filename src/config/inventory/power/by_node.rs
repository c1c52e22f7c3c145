//! Reads `kubernetes.nodes.power`: a template for all nodes, and under `nodes` the settings that differ for some.

use std::collections::BTreeMap;

use super::{Placeholders, PowerKeys};
use quorate_domain::{
    inventory::power::{INSTANCE_PLACEHOLDER, Power},
    node::discovered::NAME_PLACEHOLDER,
    rules::{
        codes,
        form::{KeyRequirement, ValueSchema},
        keys::{Keys as _, keys},
        yaml::{
            Node, YamlValue,
            read::{DiagnosticSink, MapReader, first_line_span},
        },
    },
};

const NODES_KEY: &str = "nodes";

keys! {
    pub(super) struct TemplateKeys<'n> {
        shared: PowerKeys<'n> = flatten();
        /// The driver's settings that differ for a node, by its name, such as `n7: {url: "https://10.0.9.7"}`. Each
        /// node needs a complete driver, but the shared settings may be partial.
        _nodes: Option<&'n Node> = optional(ANY_MAP);
    }
}

/// The template's schema. Each node may supply what its Redfish settings lack.
pub(in crate::config) fn schema() -> ValueSchema {
    let mut keys = TemplateKeys::describe();
    for key in keys.iter_mut().filter(|key| key.name == "redfish") {
        if let ValueSchema::Keys(settings) = &mut key.form {
            for setting in settings {
                setting.requirement = KeyRequirement::Optional;
            }
        }
    }
    ValueSchema::Keys(keys)
}

/// Returns the template, and the power control of each node under `nodes`.
pub(in crate::config::inventory) fn read(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> (Option<Box<Power>>, BTreeMap<String, Power>) {
    let mut shared = node.clone();
    if let YamlValue::Map(pairs) = &mut shared.kind {
        pairs.retain(|(key, _)| key.name != NODES_KEY);
    }
    let entries = node.get(NODES_KEY).and_then(|nodes| MapReader::of(nodes, sink));
    let entries = entries.map_or_default(|mut fields| fields.take_remaining());
    if entries.is_empty() {
        return (read_template(&shared, sink), BTreeMap::new());
    }
    // The shared settings need not be complete. Any other error in them is reported for each node.
    let template = read_template(
        &shared,
        &mut DiagnosticSink::new(sink.file(), sink.text()).in_folder(sink.folder()),
    );
    let (mut by_node, mut owners) = (BTreeMap::new(), BTreeMap::new());
    for (key, own) in entries {
        let merged = MapReader::of(own, sink)
            .map_or_else(|| shared.clone(), |_| with_driver_settings(&shared, own));
        let Some(power) = super::read(&merged, Placeholders::Allowed, sink) else {
            continue;
        };
        let entry = power.controller_and_machine();
        let first = *owners.entry(entry.clone()).or_insert(&key.name);
        if *first != key.name && !entry.contains("${") {
            let message =
                format!("{} and {first} would switch the same machine: {entry}", key.name);
            sink.add(&codes::NOT_UNIQUE, &key.span, message);
        }
        by_node.insert(key.name.clone(), *power);
    }
    (template, by_node)
}

fn read_template(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Box<Power>> {
    let power = super::read(node, Placeholders::Allowed, sink)?;
    if power.controller_and_machine().contains("${") {
        return Some(power);
    }
    let message = "this `power` would switch the same machine for every node";
    let help = format!(
        "use `{NAME_PLACEHOLDER}` or `{INSTANCE_PLACEHOLDER}` in `url` or `system`, or in the option `ip`, \
         `plug` or `systems_uri`; or list each node's settings under `{NODES_KEY}`"
    );
    sink.add_help(&codes::BAD_POWER, &first_line_span(sink.text(), &node.span), message, help);
    None
}

/// A copy of `power` in which a node's own settings replace those of the driver.
fn with_driver_settings(power: &Node, own: &Node) -> Node {
    let mut merged = power.clone();
    if let YamlValue::Map(pairs) = &mut merged.kind {
        let drivers = pairs.iter_mut().filter(|(_, value)| matches!(value.kind, YamlValue::Map(_)));
        drivers.for_each(|(_, driver)| overlay(driver, own));
    }
    merged
}

fn overlay(base: &mut Node, own: &Node) {
    let (YamlValue::Map(pairs), YamlValue::Map(changes)) = (&mut base.kind, &own.kind) else {
        *base = own.clone();
        return;
    };
    for (key, value) in changes {
        match pairs.iter_mut().find(|(known, _)| known.name == key.name) {
            Some((_, old)) => overlay(old, value),
            None => pairs.push((key.clone(), value.clone())),
        }
    }
    // A missing key is then reported on the node's line.
    base.span = own.span.clone();
}
