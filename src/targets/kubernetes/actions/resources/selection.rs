//! Selects objects by a call's `selector`, `field_selector`, `names`, `state` and `older_than`.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value as Json;

use super::{
    kind::Resource,
    subject::{discover, invalid},
};
use crate::{
    dispatch::action::optional_arg,
    kubernetes::{
        objects::{KubeObjectClient, validate_object_name},
        statefulset::array_items,
    },
};
use quorate_domain::{
    base::time::{Time, parse_duration},
    rules::{
        action::{ArgSpec, ArgType, Call, Failure},
        expr::Value,
    },
};

/// The most objects that a step lists or deletes, because their names are journalled.
pub const SELECTED_MAX: usize = 5000;

/// The arguments that select objects, all of which must match.
pub(super) fn selection_args() -> [ArgSpec; 5] {
    [
        optional_arg("selector", ArgType::Text, "A label selector, such as `app=web,tier!=db`."),
        optional_arg(
            "field_selector",
            ArgType::Text,
            "A field selector, such as `spec.nodeName=n1`.",
        ),
        optional_arg("names", ArgType::list(ArgType::Text), "Only the objects with these names."),
        optional_arg(
            "state",
            ArgType::Word(&["failed", "succeeded", "finished"]),
            "Only the pods or Jobs that have failed, have succeeded, or have done either.",
        ),
        optional_arg(
            "older_than",
            ArgType::Text,
            "Only the objects that were created this long ago, such as `1h`.",
        ),
    ]
}

/// The objects that a call selects.
#[derive(Debug)]
pub struct Selection<'c> {
    kind: &'c str,
    /// The namespace. `None` selects all.
    pub namespace: Option<&'c str>,
    /// The label selector. Empty if there is none.
    pub labels: &'c str,
    /// The field selector. Empty if there is none.
    pub fields: &'c str,
    names: Option<BTreeSet<&'c str>>,
    /// The only objects that can be selected, if they are known.
    pub(super) uids: Option<BTreeSet<&'c str>>,
    state: Option<&'c str>,
    min_age: Option<Duration>,
    now: Time,
}

impl<'c> Selection<'c> {
    /// Reads a call's selection of objects of this kind.
    pub fn from_call(kind: &'c str, call: &'c Call) -> Result<Self, Failure> {
        let selector = |name: &str| match call.text(name) {
            // It probably comes from a missing value, and would select everything.
            Some(text) if text.trim().is_empty() => {
                Err(invalid(format!("`{name}` is empty. Remove it, or give it a value")))
            }
            text => Ok(text.unwrap_or_default()),
        };
        let state = call.text("state");
        if state.is_some() && !["pod", "job"].contains(&kind) {
            return Err(invalid(
                "`state` applies only to pods and Jobs. Use `field_selector` instead",
            ));
        }
        let min_age = call.text("older_than").map(|text| {
            parse_duration(text).map_err(|_| {
                invalid(format!("`older_than` must be a duration such as 1h, not {text:?}"))
            })
        });
        let names = call.args.get("names").and_then(Value::as_list);
        Ok(Self {
            kind,
            namespace: call.text("namespace").map(validate_object_name).transpose()?,
            labels: selector("selector")?,
            fields: selector("field_selector")?,
            names: names.map(|names| names.iter().filter_map(Value::as_str).collect()),
            uids: call.approved_uids.as_ref().map(|all| all.iter().map(String::as_str).collect()),
            state,
            min_age: min_age.transpose()?,
            now: call.started_at,
        })
    }

    /// Like `from_call`, but refuses to select a whole namespace.
    pub fn for_deletion(kind: &'c str, call: &'c Call) -> Result<Self, Failure> {
        let all = Self::from_call(kind, call)?;
        if all.labels.is_empty()
            && all.fields.is_empty()
            && all.names.is_none()
            && all.state.is_none()
        {
            return Err(invalid(
                "give `state`, `selector`, `field_selector` or `names`, to say what to delete",
            ));
        }
        Ok(all)
    }

    /// Whether an object that matches the two selectors is selected.
    pub fn includes(&self, object: &Json) -> bool {
        let metadata = &object["metadata"];
        let created = metadata["creationTimestamp"].as_str().and_then(|at| at.parse::<Time>().ok());
        let has_ended = |how: &str| {
            let condition = if how == "Succeeded" { "Complete" } else { how };
            let mut conditions = array_items(&object["status"]["conditions"]);
            object["status"]["phase"] == how
                || (self.kind == "job"
                    && conditions
                        .any(|entry| entry["type"] == condition && entry["status"] == "True"))
        };
        let is_among = |allowed: &Option<BTreeSet<&str>>, key: &str| {
            allowed
                .as_ref()
                .is_none_or(|it| it.contains(metadata[key].as_str().unwrap_or_default()))
        };
        is_among(&self.names, "name")
            && is_among(&self.uids, "uid")
            && self.min_age.is_none_or(|age| created.is_some_and(|at| self.now.since(at) >= age))
            && match self.state {
                None => true,
                Some("failed") => has_ended("Failed"),
                Some("succeeded") => has_ended("Succeeded"),
                Some(_) => has_ended("Failed") || has_ended("Succeeded"),
            }
    }

    /// The error for more than [`SELECTED_MAX`] objects.
    pub fn too_many_error(&self) -> Failure {
        let place = self.namespace.map_or_default(|name| format!(" in {name}"));
        invalid(format!(
            "more than {SELECTED_MAX} objects of the kind {}{place} match. Narrow the selection, for example with \
             `selector` or `older_than`",
            self.kind
        ))
    }

    /// The field selector, with the parts of the selection that the API server can apply too.
    fn server_side_fields(&self) -> String {
        let name = self.names.as_ref().filter(|names| names.len() == 1).and_then(BTreeSet::first);
        let name = name.filter(|name| validate_object_name(name).is_ok());
        let phase = match self.state.filter(|_| self.kind == "pod") {
            Some("failed") => "status.phase=Failed",
            Some("succeeded") => "status.phase=Succeeded",
            Some(_) => "status.phase!=Running,status.phase!=Pending",
            None => "",
        };
        let name = name.map_or_default(|name| format!("metadata.name={name}"));
        let parts = [self.fields, phase, &name].into_iter().filter(|part| !part.is_empty());
        parts.collect::<Vec<_>>().join(",")
    }

    /// Passes each selected object to `take`. Returns the API path of their collection.
    pub(super) async fn for_each(
        &self,
        server: &KubeObjectClient,
        mut take: impl FnMut(Json) -> Result<(), Failure> + Send,
    ) -> Result<String, Failure> {
        let resource = Resource::parse(self.kind).map_err(invalid)?;
        let kind = discover(server, resource).await?;
        let path = match self.namespace {
            None => format!("{}/{}", kind.base, resource.plural),
            namespace => kind.collection_path(resource, namespace)?,
        };
        let (fields, mut count) = (self.server_side_fields(), 0);
        let query = [("labelSelector", self.labels), ("fieldSelector", fields.as_str())];
        let each = |object: Json| {
            if !self.includes(&object) {
                return Ok(());
            }
            count += 1;
            if count > SELECTED_MAX { Err(self.too_many_error()) } else { take(object) }
        };
        server.list_in_pages(&path, &query, each).await?;
        Ok(path)
    }
}
