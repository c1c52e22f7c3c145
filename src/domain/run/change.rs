//! What an action does to Kubernetes objects: the old and new values of fields, or the objects that it deletes.
//!
//! An action describes this in its `before` state: what it reads from its target, and journals, before it acts.
//! An approval request shows the description, and the step may later change only what was shown, and nothing that was
//! edited since the run read it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{
    path::Path,
    state::{Run, StepRun, StepStatus},
};
use crate::{base::text, rules::expr::Value};

/// The field of an action's `before` state that holds its [`ObjectChange`].
pub const CHANGE_FIELD: &str = "change";
/// The output field in which a deletion lists the names of the objects that it deleted.
pub const DELETED_FIELD: &str = "names";

/// The fields that the API server and controllers maintain, as JSON pointers. They are neither shown nor restored.
pub const MAINTAINED_FIELDS: [&str; 5] = [
    "/metadata/annotations/deprecated.daemonset.template.generation",
    "/metadata/generation",
    "/metadata/managedFields",
    "/metadata/resourceVersion",
    "/status",
];

/// The most characters of a value that a sentence quotes.
const VALUE_CHARS_MAX: usize = 200;
/// The most fields or names that a sentence quotes.
pub const QUOTED_MAX: usize = 5;

/// A change to one object, or the deletion of several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectChange {
    /// The kind, as a playbook writes it.
    pub kind: String,
    /// `NAMESPACE/NAME`, or the namespace of a deletion.
    pub name: String,
    /// The object's UID. Empty for a deletion.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// The fields that get another value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldChange>,
    /// The name and the UID of each object that is deleted. `None` unless this is a deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletes: Option<Vec<(String, String)>>,
}

/// A field's old and new value, each as JSON text. `None` means that the field is absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldChange {
    /// The path for people, such as `spec.containers[web].image`.
    pub name: String,
    /// The JSON pointer into the object. Empty if the value is not stored at a known place in it.
    #[serde(default)]
    pub pointer: String,
    /// The value now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// The value afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
}

/// The change that an approval request shows for one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepChange {
    /// The step.
    pub step: Path,
    /// Its change, if it had run when the request was made.
    pub change: ObjectChange,
}

/// A value as JSON text, with sorted keys and without null fields, so that equal values have equal text.
pub fn canonical_text(value: &Json) -> Option<String> {
    Value::from_json(value).map(|value| value.to_json().to_string())
}

impl FieldChange {
    /// Describes a field that changes from `old` to `new`. `null` means absent.
    pub fn new(name: &str, pointer: &str, old: &Json, new: &Json) -> Self {
        let (name, pointer) = (name.to_owned(), pointer.to_owned());
        Self { name, pointer, old: canonical_text(old), new: canonical_text(new) }
    }

    /// The old and the new value for people: without quotes, and cut if long.
    pub fn shown_values(&self) -> [String; 2] {
        [&self.old, &self.new].map(|value| shown_value(value.as_deref()))
    }

    fn value_in(&self, object: &Json) -> Option<String> {
        object.pointer(&self.pointer).and_then(canonical_text)
    }
}

fn shown_value(json: Option<&str>) -> String {
    let Some(json) = json else { return "(not set)".to_owned() };
    let plain = serde_json::from_str::<String>(json).ok();
    let plain = plain.filter(|text| !text.is_empty() && !text.contains(char::is_control));
    let whole = plain.unwrap_or_else(|| json.to_owned());
    text::truncate(&whole, VALUE_CHARS_MAX).into_owned()
}

impl ObjectChange {
    /// The difference between two versions of an object.
    pub fn between(kind: &str, old: &Json, new: &Json) -> Self {
        let metadata = &old["metadata"];
        let parts =
            [&metadata["namespace"], &metadata["name"]].into_iter().filter_map(Json::as_str);
        let mut fields = Vec::new();
        collect_differences(("", ""), old, new, &mut fields);
        Self {
            kind: kind.to_owned(),
            name: parts.collect::<Vec<_>>().join("/"),
            uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
            fields,
            deletes: None,
        }
    }

    /// The deletion of `objects`, each given by its name and its UID.
    pub fn deletion(kind: &str, namespace: &str, objects: Vec<(String, String)>) -> Self {
        let (kind, name) = (kind.to_owned(), namespace.to_owned());
        Self { kind, name, deletes: Some(objects), ..Self::default() }
    }

    /// The change in a `before` state, if the action has described one.
    pub fn in_state(before: &Value) -> Option<Self> {
        serde_json::from_value(before.get(CHANGE_FIELD)?.to_json()).ok()
    }

    /// The entry of a `before` state that holds this change.
    pub fn to_entry(&self) -> (&'static str, Value) {
        let json = serde_json::to_value(self).expect("a change is plain data");
        (CHANGE_FIELD, Value::from_json_with_nulls(&json))
    }

    /// The Kubernetes object's kind and name, such as `deployment shop/web`.
    pub fn subject(&self) -> String {
        format!("{} {}", kind_in_words(&self.kind), self.name)
    }

    /// Says what will be done, in one sentence.
    pub fn describe_planned(&self) -> String {
        match self.deleted_names() {
            Some(names) if names.is_empty() => {
                format!("No {} in {} is selected, so none is deleted.", self.kind, self.name)
            }
            Some(names) => format!("Delete {}.", self.describe_objects(&names)),
            None if self.fields.is_empty() => {
                format!("The {} already has these values.", self.subject())
            }
            None => format!("Change the {}: {}.", self.subject(), self.describe_fields()),
        }
    }

    /// Says what was done, in one sentence.
    pub fn describe_done(&self) -> String {
        match self.deleted_names() {
            Some(names) => format!("quorate deleted {}.", self.describe_objects(&names)),
            None => format!("quorate changed the {}: {}.", self.subject(), self.describe_fields()),
        }
    }

    /// The names of the objects that are deleted, if this is a deletion.
    pub fn deleted_names(&self) -> Option<Vec<&str>> {
        Some(self.deletes.as_ref()?.iter().map(|(name, _)| name.as_str()).collect())
    }

    fn describe_objects(&self, names: &[&str]) -> String {
        let quoted = names.iter().map(|name| (*name).to_owned());
        let count = text::count(names.len(), &self.kind);
        format!("{count} in {}: {}", self.name, quote_some(quoted))
    }

    fn describe_fields(&self) -> String {
        quote_some(self.fields.iter().map(|field| {
            let [old, new] = field.shown_values();
            format!("{} {old} → {new}", field.name)
        }))
    }

    /// Names a field that has neither its old nor its new value in `object`, because someone has edited it since.
    pub fn find_edit_in(&self, object: &Json) -> Option<String> {
        self.fields.iter().filter(|field| !field.pointer.is_empty()).find_map(|field| {
            let now = field.value_in(object);
            (now != field.old && now != field.new)
                .then(|| self.describe_edit(&field.name, field.old.as_deref(), now.as_deref()))
        })
    }

    /// Says how the object differs from what an approval request showed, if this change would overwrite the difference.
    pub(crate) fn find_edit_since_request(&self, shown: &Self) -> Option<String> {
        if self.uid != shown.uid {
            return Some(format!(
                "The {} is not the object that the request showed",
                self.subject()
            ));
        }
        self.fields.iter().find_map(|field| {
            // A field that the request did not show had its new value then.
            let then = shown.fields.iter().find(|shown_field| shown_field.name == field.name);
            let then = then.map_or(&field.new, |shown_field| &shown_field.old);
            (*then != field.old)
                .then(|| self.describe_edit(&field.name, then.as_deref(), field.old.as_deref()))
        })
    }

    fn describe_edit(&self, field: &str, then: Option<&str>, now: Option<&str>) -> String {
        let (subject, then, now) = (self.subject(), shown_value(then), shown_value(now));
        format!("Someone else has changed the {subject}: {field} was {then} and is now {now}")
    }

    /// Keeps only the deletions that `shown` lists too.
    pub(crate) fn limit_deletions_to(&mut self, shown: Option<&Self>) {
        let listed = shown.and_then(|shown| shown.deletes.as_ref()).into_iter().flatten();
        let listed: BTreeSet<&str> = listed.map(|(_, uid)| uid.as_str()).collect();
        if let Some(objects) = &mut self.deletes {
            objects.retain(|(_, uid)| listed.contains(uid.as_str()));
        }
    }
}

/// The everyday name of a kind.
pub(crate) fn kind_in_words(kind: &str) -> &str {
    match kind {
        "horizontalpodautoscaler" => "autoscaler",
        "persistentvolumeclaim" => "volume claim",
        other => other,
    }
}

fn quote_some(items: impl ExactSizeIterator<Item = String>) -> String {
    let more = items.len().saturating_sub(QUOTED_MAX);
    text::list(items.take(QUOTED_MAX).chain((more > 0).then(|| format!("{more} more"))))
}

/// Adds the innermost fields that differ. `location` is the name and the pointer of `old` and `new`.
fn collect_differences(
    location: (&str, &str),
    old: &Json,
    new: &Json,
    found: &mut Vec<FieldChange>,
) {
    let (name, pointer) = location;
    if old == new || MAINTAINED_FIELDS.contains(&pointer) {
        return;
    }
    let has_fields = |value: &Json| value.as_object().is_some_and(|fields| !fields.is_empty());
    let is_map = |value: &Json| value.is_object() || value.is_null();
    let lists = old.as_array().zip(new.as_array()).filter(|(old, new)| {
        let is_same_item = |(a, b): (&Json, &Json)| a.is_object() && a["name"] == b["name"];
        old.len() == new.len() && old.iter().zip(*new).all(is_same_item)
    });
    if is_map(old) && is_map(new) && (has_fields(old) || has_fields(new)) {
        let maps = [old, new].into_iter().filter_map(Json::as_object);
        for key in maps.flat_map(serde_json::Map::keys).collect::<BTreeSet<_>>() {
            let name = if name.is_empty() { key.clone() } else { format!("{name}.{key}") };
            let pointer = format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"));
            collect_differences((&name, &pointer), &old[key], &new[key], found);
        }
    } else if let Some((old, new)) = lists {
        for (index, (old, new)) in old.iter().zip(new).enumerate() {
            let item = old["name"].as_str().map_or_else(|| index.to_string(), str::to_owned);
            let (name, pointer) = (format!("{name}[{item}]"), format!("{pointer}/{index}"));
            collect_differences((&name, &pointer), old, new, found);
        }
    } else if canonical_text(old) != canonical_text(new) {
        found.push(FieldChange::new(name, pointer, old, new));
    }
}

impl StepRun {
    fn object_change(&self) -> Option<ObjectChange> {
        ObjectChange::deserialize(self.before.get(CHANGE_FIELD)?).ok()
    }
}

impl Run {
    /// The change that the approved request showed for a step.
    pub(crate) fn approved_change(&self, step: &Path) -> Option<&ObjectChange> {
        let (_, request) = self.approval_request.as_ref().filter(|_| self.approval.is_some())?;
        request.changes.iter().find(|shown| shown.step == *step).map(|shown| &shown.change)
    }

    /// The changes that the run's steps have made to objects, oldest first. Those that were rolled back are left out.
    pub fn object_changes(&self) -> Vec<StepChange> {
        let is_undone = |path: &Path| {
            let mut entries = self.cleanup_entries.iter();
            entries.any(|(key, state)| {
                key.step == *path
                    && key.list == super::event::CleanupList::Undo
                    && state.output().is_some()
            })
        };
        let done = self.steps.iter().filter_map(|(path, state)| {
            let StepStatus::Done { output, changed: true } = &state.status else { return None };
            let mut change = state.object_change().filter(|_| !is_undone(path))?;
            if let Some(objects) = &mut change.deletes {
                let names = output[DELETED_FIELD].as_array().into_iter().flatten();
                let names: BTreeSet<&str> = names.filter_map(Json::as_str).collect();
                objects.retain(|(name, _)| names.contains(name.as_str()));
            }
            Some((state.order, StepChange { step: path.clone(), change }))
        });
        let mut done: Vec<_> = done.collect();
        done.sort_by_key(|(order, _)| *order);
        done.into_iter().map(|(_, change)| change).collect()
    }

    /// The order of the run's last step that began to change the object with this UID.
    pub(crate) fn last_own_change(&self, uid: &str) -> Option<usize> {
        let own_steps = self
            .steps
            .values()
            .filter(|state| state.started && state.before[CHANGE_FIELD]["uid"] == uid);
        own_steps.map(|state| state.order).max()
    }

    /// Says which field `change` would overwrite although someone has edited it since the run last read the object.
    pub(crate) fn find_edit_since_read(&self, change: &ObjectChange) -> Option<String> {
        let is_changed_object = |object: &&Json| object["metadata"]["uid"] == change.uid.as_str();
        let reads = self.steps.values().filter_map(|state| {
            let output = state.output()?;
            // A list has only some fields of its items.
            let whole =
                Some(&output["object"]).filter(is_changed_object).map(|object| (object, true));
            let item =
                || Some((output["items"].as_array()?.iter().find(is_changed_object)?, false));
            Some((state.order, whole.or_else(item)?))
        });
        let (order, (object, is_whole)) = reads.max_by_key(|(order, _)| *order)?;
        let own = self.steps.values().filter(|state| state.started && state.order > order);
        let own = own.filter_map(StepRun::object_change).filter(|own| own.uid == change.uid);
        let own: Vec<String> = own.flat_map(|own| own.fields).map(|field| field.pointer).collect();
        change.fields.iter().find_map(|field| {
            let overlaps = |other: &String| {
                other.starts_with(&field.pointer) || field.pointer.starts_with(other)
            };
            let value_when_read = field.value_in(object);
            let was_field_read =
                !field.pointer.is_empty() && (is_whole || value_when_read.is_some());
            (was_field_read
                && value_when_read != field.old
                && !own.iter().filter(|it| !it.is_empty()).any(overlaps))
            .then(|| {
                change.describe_edit(&field.name, value_when_read.as_deref(), field.old.as_deref())
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn web(spec: &Json) -> Json {
        json!({"metadata": {"namespace": "shop", "name": "web", "uid": "u1"}, "spec": spec})
    }

    fn change_of(old: &Json, new: &Json) -> ObjectChange {
        ObjectChange::between("deployment", &web(old), &web(new))
    }

    #[test]
    fn innermost_differences_are_described() {
        let old =
            json!({"containers": [{"name": "app", "image": "a:1"}], "args": ["x"], "gone": 1});
        let new = json!({"containers": [{"name": "app", "image": "a:2"}], "args": ["y"], "map": {"a/b": ""}});
        let change = change_of(&old, &new);
        assert_eq!(
            change.describe_planned(),
            "Change the deployment shop/web: spec.args [\"x\"] → [\"y\"], spec.containers[app].image a:1 → a:2, \
             spec.gone 1 → (not set) and spec.map.a/b (not set) → \"\"."
        );
        assert_eq!(change.fields[3].pointer, "/spec/map/a~1b");
        assert_eq!(ObjectChange::in_state(&Value::map([change.to_entry()])), Some(change));
    }

    #[test]
    fn only_edits_of_changed_fields_count() {
        let change = change_of(&json!({"max": 10, "min": 1}), &json!({"max": 12, "min": 1}));
        for spec in [json!({"max": 10, "min": 5}), json!({"max": 12})] {
            assert_eq!(change.find_edit_in(&web(&spec)), None);
        }
        let edit = change.find_edit_in(&web(&json!({"max": 30}))).unwrap();
        assert!(edit.ends_with("spec.max was 10 and is now 30"), "{edit}");

        let later = change_of(&json!({"max": 10, "min": 5}), &json!({"max": 12, "min": 1}));
        let edit = later.find_edit_since_request(&change).unwrap();
        assert!(edit.ends_with("spec.min was 1 and is now 5"), "{edit}");
    }

    #[test]
    fn deletion_is_limited_by_uid() {
        let pods = |all: &[(&str, &str)]| {
            let all = all.iter().map(|(name, uid)| ((*name).to_owned(), (*uid).to_owned()));
            ObjectChange::deletion("pod", "shop", all.collect())
        };
        let mut found = pods(&[("a", "1"), ("b", "new"), ("c", "3")]);
        found.limit_deletions_to(Some(&pods(&[("a", "1"), ("b", "2")])));
        assert_eq!(found.describe_planned(), "Delete 1 pod in shop: a.");
    }
}
