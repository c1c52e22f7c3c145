//! The `object` event, which creates or changes a Kubernetes object.

use serde_json::Value as Json;

use super::names::json_value;
use crate::rules::{
    action::{Catalogue, ChangeScope},
    codes,
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, text},
    },
};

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
    let fields = keys.require("fields", sink).filter(|node| MapReader::of(node, sink).is_some());
    keys.finish(sink);
    Some(ScriptedObject {
        kind: kind?.into(),
        namespace: namespace.map(str::to_owned),
        name: name?.into(),
        fields: json_value(fields?),
    })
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
