//! Checks that the playbook of a diagnostic rung only reads.

use crate::rules::{
    action::ChangeScope,
    playbook::model::{DestructionLevel, Playbook, Step, StepKind, nested_steps},
};

/// Why a playbook cannot be a diagnostic, if it cannot.
pub(in crate::rules) fn unsuitable_reason(playbook: &Playbook) -> Option<String> {
    let destroys = (playbook.destroys != DestructionLevel::Nothing)
        .then(|| format!("it declares `destroys: {}`", playbook.destroys.label()));
    unsuitable_step(&playbook.steps).or(destroys)
}

fn unsuitable_step(steps: &[Step]) -> Option<String> {
    steps.iter().find_map(|step| {
        let reason = if let StepKind::Action(call) = &step.kind
            && call.traits.changes != ChangeScope::Nothing
        {
            format!("makes changes with {}", call.action)
        } else if matches!(step.kind, StepKind::Approve(_)) {
            "requests approval".to_owned()
        } else if matches!(step.kind, StepKind::RecordLoss { .. }) {
            "records a data loss".to_owned()
        } else if step.irreversible {
            "is irreversible".to_owned()
        } else if !step.undo.is_empty() || !step.finally.is_empty() {
            "has `undo` or `finally`".to_owned()
        } else {
            return unsuitable_step(nested_steps(step)?);
        };
        Some(format!("its step `{}` {reason}", step.name))
    })
}
