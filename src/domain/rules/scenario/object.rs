//! The `object` event, which creates or changes a Kubernetes object.

use serde_json::{Value as Json, json};

use super::names::json_value;
use crate::rules::{
    action::{Catalogue, ChangeScope},
    codes,
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, list, read_keyword, text},
    },
};

/// The types of an event. The first is the default.
pub(super) const EVENT_TYPES: [&str; 2] = ["Warning", "Normal"];

/// Fields to merge into a Kubernetes object, which is created if necessary.
#[derive(Clone, Debug)]
pub struct ScriptedObject {
    /// The object's kind, as a step writes it.
    pub kind: String,
    /// The object's namespace, if its kind has namespaces.
    pub namespace: Option<String>,
    /// The object's name.
    pub name: String,
    /// A JSON merge patch.
    pub fields: Json,
    /// Events to add to the object, in the format of the core API.
    pub events: Vec<Json>,
}

pub(super) fn read(
    node: &Node,
    catalogue: &Catalogue,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ScriptedObject> {
    let mut keys = MapReader::of(node, sink)?;
    let kind = keys.require("kind", sink).and_then(|node| read_kind(node, catalogue, sink));
    let namespace = keys.get("namespace").and_then(|node| text(node, sink));
    let name = keys.require("name", sink).and_then(|node| text(node, sink));
    let fields = keys.get("fields").filter(|node| MapReader::of(node, sink).is_some());
    let events = keys.get("events").and_then(|node| list(node, sink)).unwrap_or_default();
    let events = events.iter().filter_map(|node| read_event(node, sink)).collect();
    keys.finish(sink);
    Some(ScriptedObject {
        kind: kind?.into(),
        namespace: namespace.map(str::to_owned),
        name: name?.into(),
        fields: fields.map_or_else(|| json!({}), json_value),
        events,
    })
}

fn read_event(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Json> {
    let mut keys = MapReader::of(node, sink)?;
    let [reason, message] = ["reason", "message"].map(|key| text(keys.require(key, sink)?, sink));
    let kind = keys.get("type").and_then(|node| read_keyword(node, &EVENT_TYPES, sink));
    keys.finish(sink);
    Some(json!({"type": kind.unwrap_or(EVENT_TYPES[0]), "reason": reason?, "message": message?}))
}

/// Reads a kind that the action for reading objects accepts.
fn read_kind<'n>(
    node: &'n Node,
    catalogue: &Catalogue,
    sink: &mut DiagnosticSink<'_>,
) -> Option<&'n str> {
    let kind = text(node, sink)?;
    let readers = catalogue.values().filter(|spec| spec.changes == ChangeScope::Nothing);
    let literal = readers.filter_map(|spec| spec.literal_arg).find(|(name, _)| *name == "kind");
    if let Some(Err(message)) = literal.map(|(_, check)| check(kind)) {
        sink.add(&codes::NOT_A_WORD, &node.span, message);
    }
    Some(kind)
}
