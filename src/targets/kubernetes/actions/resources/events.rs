//! `kubernetes.events` reads the latest events of one object.

use serde_json::Value as Json;

use super::{
    kind::Resource,
    subject::{connect, discover, invalid, name_arg, object_args},
};
use crate::{
    dispatch::action::{Action, ActionContext},
    kubernetes::objects::{KubeObjectClient, validate_object_name},
};
use quorate_domain::rules::{
    action::{ActionSpec, CallSuccess, Failure, RequiredRbacRule},
    expr::{Type, Value},
};

/// The most events, and the most bytes of each message, that are journalled.
const EVENTS_MAX: usize = 20;
const MESSAGE_BYTES_MAX: usize = 1024;

pub(super) const LIST_EVENTS: RequiredRbacRule = RequiredRbacRule::new("", "events", &["list"]);

pub(in crate::kubernetes::actions) fn action() -> Action {
    let event = Type::record([
        ("type", Type::Str),
        ("reason", Type::Str),
        ("message", Type::Str),
        ("count", Type::Int),
        ("last_seen", Type::Str),
    ]);
    let spec = ActionSpec::read_only(
        "kubernetes.events",
        "Reads an object's last 20 events, oldest first. `text` has one line for each. The object need not exist \
         any more.",
    )
    .titled("Read the events of the {kind} {name}")
    .with_args(object_args([]))
    .needs_literal("kind", |kind| Resource::parse(kind).map(drop))
    .with_output(Type::record([("events", Type::list(event)), ("text", Type::Str)]))
    .needs_permissions(&[LIST_EVENTS]);
    Action::new(spec, read_events)
}

async fn read_events(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let resource = Resource::parse(on.call.text("kind").unwrap_or_default()).map_err(invalid)?;
    let (namespace, server) = (on.call.text("namespace"), connect(on).await?);
    let kind = discover(&server, resource).await?;
    kind.collection_path(resource, namespace)?;
    let events = latest_events(&server, namespace, &kind.kind, name_arg(on.call, "name")?).await?;
    Ok(events_result(&events))
}

/// The parts of an event that a step keeps.
#[derive(Debug)]
pub struct ObjectEvent {
    pub(super) is_warning: bool,
    pub(super) reason: String,
    pub(super) message: String,
    count: i64,
    /// An RFC 3339 time, or empty.
    last_seen: String,
}

impl ObjectEvent {
    /// Reads an event of the core API.
    pub fn from_json(event: &Json) -> Self {
        let text = |value: &Json| {
            value.as_str().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let series = &event["series"];
        let times = [
            &series["lastObservedTime"],
            &event["lastTimestamp"],
            &event["eventTime"],
            &event["metadata"]["creationTimestamp"],
        ];
        let mut message = text(&event["message"]).replace('\0', "");
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self {
            is_warning: event["type"] == "Warning",
            reason: text(&event["reason"]),
            message,
            count: series["count"].as_i64().or(event["count"].as_i64()).unwrap_or(1),
            last_seen: times.into_iter().find_map(Json::as_str).unwrap_or_default().to_owned(),
        }
    }

    fn type_name(&self) -> &'static str {
        if self.is_warning { "Warning" } else { "Normal" }
    }
}

/// The latest events of an object, oldest first. `kind` is the API's name, such as `Job`.
pub(super) async fn latest_events(
    server: &KubeObjectClient,
    namespace: Option<&str>,
    kind: &str,
    name: &str,
) -> Result<Vec<ObjectEvent>, Failure> {
    let path = match namespace.map(validate_object_name).transpose()? {
        Some(namespace) => format!("/api/v1/namespaces/{namespace}/events"),
        None => "/api/v1/events".to_owned(),
    };
    let selector = format!("involvedObject.kind={kind},involvedObject.name={name}");
    let mut events: Vec<ObjectEvent> = Vec::new();
    let keep = |event: Json| {
        let event = ObjectEvent::from_json(&event);
        events.insert(events.partition_point(|other| other.last_seen <= event.last_seen), event);
        if events.len() > EVENTS_MAX {
            events.remove(0);
        }
        Ok(())
    };
    server.list_in_pages(&path, &[("fieldSelector", &selector)], keep).await?;
    Ok(events)
}

/// The result of a step that has read these events.
pub fn events_result(events: &[ObjectEvent]) -> CallSuccess {
    let lines = events.iter().map(|event| {
        let times =
            if event.count > 1 { format!(" ({} times)", event.count) } else { String::new() };
        let line = format!(
            "{} {} {}: {}{times}",
            event.last_seen,
            event.type_name(),
            event.reason,
            event.message
        );
        line.trim_start().to_owned()
    });
    let text = if events.is_empty() {
        "No events.".to_owned()
    } else {
        lines.collect::<Vec<_>>().join("\n")
    };
    let events = events.iter().map(|event| {
        Value::map([
            ("type", Value::str(event.type_name())),
            ("reason", Value::str(event.reason.as_str())),
            ("message", Value::str(event.message.as_str())),
            ("count", Value::Int(event.count)),
            ("last_seen", Value::str(event.last_seen.as_str())),
        ])
    });
    let fields = [("events", Value::list(events.collect())), ("text", Value::str(text))];
    CallSuccess::new(fields, false)
}
