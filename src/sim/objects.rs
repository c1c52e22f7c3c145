//! The Kubernetes objects that a scenario defines.

use std::{collections::BTreeMap, fmt};

use serde_json::{Value as Json, json};

use super::FakeTarget;
use quorate_domain::{
    base::text,
    rules::{
        action::{Call, ErrorKind, Failure},
        scenario::ScriptedObject,
    },
};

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

    /// An object that has only its name and namespace.
    fn bare_object(&self) -> Json {
        let mut object = json!({"metadata": {"name": self.name}});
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

/// The defined objects. While there are none, every object exists without fields, and changes are not kept.
#[derive(Debug, Default)]
pub(super) struct SimObjects(BTreeMap<ObjectKey, Json>);

impl SimObjects {
    /// A copy of the object that a call names.
    pub(super) fn read(&self, call: &Call) -> Result<Json, Failure> {
        let key = ObjectKey::of_call(call);
        if self.0.is_empty() {
            return Ok(key.bare_object());
        }
        self.0.get(&key).cloned().ok_or_else(|| {
            let known = text::list(self.0.keys());
            Failure::new(
                ErrorKind::NotFound,
                format!("{key} does not exist. The scenario defines {known}"),
            )
        })
    }

    /// Replaces the object that a call names.
    pub(super) fn replace(&mut self, call: &Call, object: Json) {
        if let Some(stored) = self.0.get_mut(&ObjectKey::of_call(call)) {
            *stored = object;
        }
    }
}

impl FakeTarget {
    /// Creates a Kubernetes object, or merges fields into it.
    #[doc(hidden)]
    pub fn script_object(&self, script: ScriptedObject) {
        let ScriptedObject { kind, namespace, name, fields } = script;
        let mut world = self.lock_model();
        let entry = world.objects.0.entry(ObjectKey { kind, namespace, name });
        merge(entry.or_insert_with_key(ObjectKey::bare_object), &fields, ListMerge::Replace);
    }
}

/// How a patch changes a list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListMerge {
    /// As a JSON merge patch does.
    Replace,
    /// Items that have a `name` are merged by it. This approximates a strategic merge patch, which needs the schema.
    ByName,
}

/// Applies a merge patch, in which `null` removes a field.
pub(super) fn merge(target: &mut Json, patch: &Json, lists: ListMerge) {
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
