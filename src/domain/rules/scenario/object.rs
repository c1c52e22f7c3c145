//! The `object` event, which creates or changes a Kubernetes object.

use serde_json::{Value as Json, json};

use super::names::json_value;
use crate::rules::{
    action::{Catalogue, ChangeScope},
    codes,
    keys::{Keys as _, keys},
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, text},
    },
};

keys! {
    pub(super) struct ObjectKeys<'n> {
        /// The object's kind, as the playbook writes it.
        kind: Option<&'n Node> = required(Unread(TEXT));
        /// The object's namespace, if its kind has namespaces.
        namespace: Option<String> = optional(TEXT);
        /// The object's name.
        name: Option<String> = required(TEXT);
        /// The fields to set, as a JSON merge patch. Each new `spec.template` is a revision that a rollback can return
        /// to.
        fields: Option<&'n Node> = optional(ANY_MAP);
        /// Events to add to the object.
        events: Option<Vec<Json>> = optional(List(parsed(ObjectEventKeys::schema, read_event)));
    }

    struct ObjectEventKeys {
        /// The event's reason, such as `BackOff`.
        reason: Option<String> = required(TEXT);
        /// The event's message.
        message: Option<String> = required(TEXT);
        /// The event's type.
        r#type: &'static str = or(["Warning", "Normal"].as_slice(), "Warning");
    }
}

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
    let keys = ObjectKeys::read(node, sink)?;
    let kind = keys.kind.and_then(|node| read_kind(node, catalogue, sink));
    let fields = keys.fields.filter(|node| MapReader::of(node, sink).is_some());
    Some(ScriptedObject {
        kind: kind?.into(),
        namespace: keys.namespace,
        name: keys.name?,
        fields: fields.map_or_else(|| json!({}), json_value),
        events: keys.events.unwrap_or_default(),
    })
}

fn read_event(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Json> {
    let keys = ObjectEventKeys::read(node, sink)?;
    Some(json!({"type": keys.r#type, "reason": keys.reason?, "message": keys.message?}))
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
