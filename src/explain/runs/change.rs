//! The API view of a change to Kubernetes objects.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::text,
    run::change::{QUOTED_MAX, StepChange},
};

/// What a step will do, or has done, to Kubernetes objects.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ChangeView {
    /// The step's path.
    pub step: String,
    /// The change in one sentence, which quotes at most five fields or names.
    pub text: String,
    /// The kind of object.
    pub kind: String,
    /// `NAMESPACE/NAME`, or the namespace of a deletion.
    pub name: String,
    /// The fields that change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldChangeView>,
    /// The names of the objects that are deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deletes: Vec<String>,
}

/// The old and the new value of a field.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct FieldChangeView {
    /// Its path, such as `spec.maxReplicas`.
    pub name: String,
    /// The old value as text, cut after 200 characters.
    pub old: String,
    /// The new value, likewise.
    pub new: String,
}

impl ChangeView {
    pub(crate) fn planned(one: &StepChange) -> Self {
        Self::new(one, one.change.describe_planned())
    }

    pub fn done(one: &StepChange) -> Self {
        Self::new(one, one.change.describe_done())
    }

    fn new(StepChange { step, change, .. }: &StepChange, text: String) -> Self {
        let fields = change.fields.iter().map(|field| {
            let [old, new] = field.shown_values();
            FieldChangeView { name: field.name.clone(), old, new }
        });
        Self {
            step: step.to_string(),
            text,
            kind: change.kind.clone(),
            name: change.name.clone(),
            fields: fields.collect(),
            deletes: change.deleted_names().into_iter().flatten().map(str::to_owned).collect(),
        }
    }

    /// One line for each field or deleted object, if `text` does not quote them all.
    pub fn unquoted_details(&self) -> Vec<String> {
        let fields = self.fields.iter().map(|it| format!("{}: {} → {}", it.name, it.old, it.new));
        let lines: Vec<_> = fields.chain(self.deletes.iter().cloned()).collect();
        if lines.len() > QUOTED_MAX { lines } else { Vec::new() }
    }

    /// The sentences of the first few changes, for a message.
    pub fn sentences(changes: &[Self]) -> impl Iterator<Item = String> {
        let more = changes.len().saturating_sub(QUOTED_MAX);
        let more =
            (more > 0).then(|| format!("See the run for {}.", text::count(more, "more change")));
        changes.iter().take(QUOTED_MAX).map(|one| one.text.clone()).chain(more)
    }
}
