//! The Kubernetes objects that a scenario defines.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde_json::{Value as Json, json};

use crate::FakeTarget;
use quorate_domain::{
    base::{text, time::Time},
    node::labels::LabelSelector,
    rules::{
        action::{Call, ErrorKind, Failure},
        scenario::ScriptedObject,
    },
    run::change::canonical_text,
};
use quorate_targets::{SELECTED_MAX, Selection};

/// The identity of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ObjectKey {
    kind: String,
    namespace: Option<String>,
    name: String,
}

impl ObjectKey {
    fn of_call(call: &Call) -> Self {
        let argument = |name: &str| call.text(name).map(str::to_owned);
        Self {
            kind: argument("kind").unwrap_or_default(),
            namespace: argument("namespace"),
            name: argument("name").unwrap_or_default(),
        }
    }

    /// An object that has only its identity.
    fn bare_object(&self) -> Json {
        let mut object = json!({"metadata": {"name": self.name, "uid": self.to_string()}});
        if let Some(namespace) = &self.namespace {
            object["metadata"]["namespace"] = json!(namespace);
        }
        object
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{} {namespace}/{}", self.kind, self.name),
            None => write!(f, "{} {}", self.kind, self.name),
        }
    }
}

/// An object with its past.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimObject {
    pub(crate) fields: Json,
    pub(crate) events: Vec<Json>,
    /// The number and the pod template of each revision.
    pub(crate) revisions: Vec<(i64, Json)>,
}

impl SimObject {
    /// Sets the fields. As in Kubernetes, a pod template that returns gets a new revision number.
    fn update(&mut self, fields: Json) {
        let template = &fields["spec"]["template"];
        if !template.is_null() && *template != self.fields["spec"]["template"] {
            let next = self.revisions.last().map_or(1, |(number, _)| number + 1);
            self.revisions.retain(|(_, earlier)| earlier != template);
            self.revisions.push((next, template.clone()));
        }
        self.fields = fields;
    }
}

/// The defined objects. Until there is one, every object exists without fields, and changes are not kept.
#[derive(Debug, Default)]
pub(crate) struct SimObjects {
    all: BTreeMap<ObjectKey, SimObject>,
    /// How many objects were ever created. It makes the UID of each differ.
    created: usize,
}

impl SimObjects {
    pub(crate) fn are_defined(&self) -> bool {
        self.created > 0
    }

    /// A copy of the object that a call names.
    pub(crate) fn read(&self, call: &Call) -> Result<SimObject, Failure> {
        let key = ObjectKey::of_call(call);
        if !self.are_defined() {
            return Ok(SimObject { fields: key.bare_object(), ..SimObject::default() });
        }
        self.all.get(&key).cloned().ok_or_else(|| {
            let known = text::list(self.all.keys());
            Failure::new(
                ErrorKind::NotFound,
                format!("{key} does not exist. The scenario defines {known}"),
            )
        })
    }

    /// Replaces the fields of the object that a call names.
    pub(crate) fn replace(&mut self, call: &Call, fields: Json) {
        if let Some(stored) = self.all.get_mut(&ObjectKey::of_call(call)) {
            stored.update(fields);
        }
    }

    /// The objects of a kind that a selection includes.
    pub(crate) fn select(
        &self,
        kind: &str,
        selection: &Selection<'_>,
    ) -> Result<Vec<&Json>, Failure> {
        let labels = (!selection.labels.is_empty())
            .then(|| LabelSelector::parse(selection.labels))
            .transpose();
        let labels = labels
            .map_err(|error| Failure::new(ErrorKind::Invalid, format!("`selector`: {error}")))?;
        let is_selected = |object: &&Json| {
            let own = object["metadata"]["labels"].as_object().into_iter().flatten();
            let own =
                own.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect();
            labels.as_ref().is_none_or(|labels| labels.matches(&own))
                && selection.fields.split(',').all(|term| has_field(object, term))
                && selection.includes(object)
        };
        let in_place = self.all.iter().filter(|(key, _)| {
            key.kind == kind
                && selection.namespace.is_none_or(|it| key.namespace.as_deref() == Some(it))
        });
        let found: Vec<_> =
            in_place.map(|(_, object)| &object.fields).filter(is_selected).collect();
        if found.len() > SELECTED_MAX { Err(selection.too_many_error()) } else { Ok(found) }
    }

    pub(crate) fn delete(&mut self, uids: &BTreeSet<String>) {
        self.all.retain(|_, object| {
            !uids.contains(object.fields["metadata"]["uid"].as_str().unwrap_or_default())
        });
    }
}

/// Whether an object satisfies one term of a field selector, such as `status.phase!=Running`.
fn has_field(object: &Json, term: &str) -> bool {
    let Some((path, wanted)) = term.split_once('=') else { return term.is_empty() };
    let value =
        path.trim().trim_end_matches('!').split('.').fold(object, |parent, key| &parent[key]);
    let value =
        value.as_str().map_or_else(|| canonical_text(value).unwrap_or_default(), str::to_owned);
    (value == wanted.trim_start_matches('=').trim()) != path.ends_with('!')
}

impl FakeTarget {
    /// Creates a Kubernetes object at the time `now`, or merges fields into it.
    pub fn script_object(&self, script: ScriptedObject, now: Time) {
        let ScriptedObject { kind, namespace, name, fields, events } = script;
        let SimObjects { all, created } = &mut self.lock_model().objects;
        let object = all.entry(ObjectKey { kind, namespace, name }).or_insert_with_key(|key| {
            *created += 1;
            let mut fields = key.bare_object();
            fields["metadata"]["uid"] = json!(format!("uid-{created}"));
            fields["metadata"]["creationTimestamp"] = json!(text::time(now));
            SimObject { fields, ..SimObject::default() }
        });
        let mut merged = object.fields.clone();
        merge(&mut merged, &fields, ListMerge::Replace);
        object.update(merged);
        object.events.extend(events);
    }
}

/// How a patch changes a list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListMerge {
    /// As a JSON merge patch does.
    Replace,
    /// Items that have a `name` are merged by it. This approximates a strategic merge patch, which needs the schema.
    ByName,
}

/// Applies a merge patch, in which `null` removes a field.
pub(crate) fn merge(target: &mut Json, patch: &Json, lists: ListMerge) {
    let has_names =
        |items: &&Vec<Json>| !items.is_empty() && items.iter().all(|item| item["name"].is_string());
    if let Some(fields) = patch.as_object() {
        if !target.is_object() {
            *target = json!({});
        }
        for (key, value) in fields {
            if !value.is_null() {
                merge(&mut target[key], value, lists);
            } else if let Some(own) = target.as_object_mut() {
                own.remove(key);
            }
        }
    } else if lists == ListMerge::ByName
        && let Some(named) = patch.as_array().filter(has_names)
        && let Some(items) = target.as_array_mut()
    {
        for item in named {
            match items.iter().position(|own| own["name"] == item["name"]) {
                Some(index) => merge(&mut items[index], item, lists),
                None => items.push(item.clone()),
            }
        }
    } else {
        target.clone_from(patch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_merge_by_name_only_on_request() {
        let merged = |lists: ListMerge| {
            let mut object = json!({"old": 1, "all": [{"name": "a", "x": 1}, {"name": "b"}]});
            merge(&mut object, &json!({"old": null, "all": [{"name": "a", "y": 2}]}), lists);
            object
        };
        assert_eq!(merged(ListMerge::Replace), json!({"all": [{"name": "a", "y": 2}]}));
        assert_eq!(
            merged(ListMerge::ByName),
            json!({"all": [{"name": "a", "x": 1, "y": 2}, {"name": "b"}]})
        );
    }
}
