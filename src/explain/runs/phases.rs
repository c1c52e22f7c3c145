//! Groups the steps of a run or a plan into phases.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::StepView;
use quorate_domain::{
    base::time::Time,
    cell::plan::prediction::{StepOutcome, StepPrediction},
};

/// A built-in phase, a hook, or a top-level step outside both. Phases that are skipped entirely are omitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PhaseView {
    /// Its title.
    pub title: String,
    /// `pending`, `running`, `awaiting_approval`, `not_approved`, `done`, `done_with_errors`, `failed` or `rolled_back`.
    pub state: String,
    /// Whether it contains the first irreversible step.
    pub point_of_no_return: bool,
    /// When its first step started.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub started_at: Option<Time>,
    /// When one of its steps last changed.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub updated_at: Option<Time>,
    /// The path of the step that is running, or that failed.
    pub step: Option<String>,
    /// The path of the step that the title names, for a step outside the phases and hooks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named_step: Option<String>,
}

impl PhaseView {
    /// The title of an `approve` step outside the phases and hooks.
    pub const APPROVAL_TITLE: &str = "Request approval";
}

/// The facts about a step that grouping needs.
#[derive(Clone, Copy, Default)]
pub(crate) struct PhaseStep<'a> {
    path: &'a str,
    depth: usize,
    does: &'a str,
    title: Option<&'a str>,
    phase: Option<&'a str>,
    state: &'a str,
    irreversible: bool,
    started_at: Option<Time>,
    at: Option<Time>,
}

impl<'a> PhaseStep<'a> {
    /// `is_ruled_out`: the run's parameters already show that the step will be skipped.
    pub(crate) fn of_step(step: &'a StepView, is_ruled_out: bool) -> Self {
        Self {
            path: &step.path,
            depth: step.depth,
            does: &step.does,
            title: step.title.as_deref(),
            phase: step.phase.as_deref(),
            state: if is_ruled_out { "skipped" } else { &step.state },
            irreversible: step.irreversible,
            started_at: step.started_at,
            at: step.at,
        }
    }

    /// The playbook's final `verify`, which is not among a run's steps.
    pub(crate) fn of_verification(state: &'a str) -> Self {
        Self { path: "verify", does: "wait", state, ..Self::default() }
    }

    pub(crate) fn of_prediction(step: &'a StepPrediction) -> Self {
        Self {
            path: &step.path,
            depth: step.depth,
            does: if step.is_call { "call" } else { &step.does },
            title: step.title.as_deref(),
            phase: step.phase.as_deref(),
            state: if is_always_skipped(step) { "skipped" } else { "pending" },
            irreversible: step.irreversible,
            ..Self::default()
        }
    }

    fn name(&self) -> &str {
        self.path.rsplit('.').next().unwrap_or(self.path)
    }

    /// Its title, unless it has only its name.
    fn own_title(&self) -> Option<&str> {
        self.phase.or(self.title).or(match self.does {
            "approve" => Some(PhaseView::APPROVAL_TITLE),
            "wait" if self.name() == "verify" => Some("Check the result"),
            _ => None,
        })
    }

    fn title(&self) -> String {
        match (self.own_title(), self.name(), self.does) {
            (Some(title), ..) => title.into(),
            (None, name, does) if name == does => format!("Step {name}"),
            (None, name, does) => format!("Step {name} ({does})"),
        }
    }

    fn has_failed(&self) -> bool {
        ["failed", "undo_failed", "in_doubt"].contains(&self.state)
    }

    fn has_started(&self) -> bool {
        !["pending", "skipped"].contains(&self.state)
    }
}

/// Whether a step is skipped whatever the earlier steps do.
fn is_always_skipped(step: &StepPrediction) -> bool {
    step.outcome == StepOutcome::Skipped
        && step.conditions.iter().all(|condition| !condition.may_change)
}

/// Groups steps into phases. `has_failed` is true if the run has failed or is parked. A failure in its last started
/// phase then counts as fatal rather than tolerated.
pub(crate) fn group_into_phases(items: &[PhaseStep<'_>], has_failed: bool) -> Vec<PhaseView> {
    let mut groups: Vec<(String, Vec<PhaseStep<'_>>)> = Vec::new();
    let mut place = 0;
    while let Some(item) = items.get(place) {
        let inner = items[place + 1..].iter().take_while(|inner| inner.depth > item.depth);
        let end = place + 1 + inner.clone().count();
        let has_phases = inner.clone().any(|inner| inner.phase.is_some());
        if item.state == "skipped" {
            place = end;
        } else if item.phase.is_none() && item.does == "call" && has_phases {
            // The called playbook's phases take the place of the call.
            place += 1;
        } else {
            let steps = items[place..end].iter().filter(|step| step.state != "skipped");
            match groups.last_mut() {
                Some((title, own)) if item.phase == Some(title.as_str()) => own.extend(steps),
                Some(_) | None => groups.push((item.title(), steps.copied().collect())),
            }
            place = end;
        }
    }
    let current = groups.iter().rposition(|(_, steps)| steps.iter().any(PhaseStep::has_started));
    let no_return = groups.iter().position(|(_, steps)| steps.iter().any(|one| one.irreversible));
    let phases = groups.into_iter().enumerate().map(|(index, (title, steps))| {
        let state = phase_state(&steps, Some(index) == current, has_failed);
        let running = steps.iter().rfind(|step| step.state == "running");
        let failed = || steps.iter().rfind(|step| step.has_failed());
        let named = steps.first().filter(|step| step.own_title().is_none());
        PhaseView {
            named_step: named.map(|step| step.path.into()),
            title,
            state: state.into(),
            point_of_no_return: Some(index) == no_return,
            started_at: steps.iter().filter_map(|step| step.started_at).min(),
            updated_at: steps.iter().filter_map(|step| step.at).max(),
            step: running.filter(|_| !has_failed).or_else(failed).map(|step| step.path.into()),
        }
    });
    phases.collect()
}

fn phase_state(steps: &[PhaseStep<'_>], is_current: bool, has_failed: bool) -> &'static str {
    let any = |state: &str| steps.iter().any(|step| step.state == state);
    let has_errors = steps.iter().any(PhaseStep::has_failed);
    let is_unfinished = any("running") || any("pending");
    if !steps.iter().any(PhaseStep::has_started) {
        "pending"
    } else if any("undo_failed") || (is_current && has_failed && (has_errors || is_unfinished)) {
        "failed"
    } else if any("undone") && has_failed {
        "rolled_back"
    } else if is_current && is_unfinished {
        "running"
    } else if has_errors {
        "done_with_errors"
    } else {
        "done"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_phase_step<'a>(path: &'a str, phase: Option<&'a str>, state: &'a str) -> PhaseStep<'a> {
        let depth = path.matches('.').count();
        let does = if path == "inner" { "call" } else { "wait" };
        PhaseStep {
            path,
            depth,
            does,
            phase,
            state,
            irreversible: path.ends_with('!'),
            ..PhaseStep::default()
        }
    }

    fn phase_state_lines(items: &[PhaseStep<'_>], has_failed: bool) -> Vec<String> {
        let line = |phase: PhaseView| {
            let mark = if phase.point_of_no_return { "!" } else { "" };
            format!("{}{mark} {}", phase.title, phase.state)
        };
        group_into_phases(items, has_failed).into_iter().map(line).collect()
    }

    #[test]
    fn called_phases_replace_the_call() {
        let items = [
            make_phase_step("inner", None, "running"),
            make_phase_step("inner.a", Some("A"), "done"),
            make_phase_step("inner.a.x", Some("Nested"), "failed"),
            make_phase_step("inner.b", Some("B"), "skipped"),
            make_phase_step("inner.c!", Some("C"), "done"),
            make_phase_step("inner.d", Some("C"), "running"),
            make_phase_step("own!", None, "pending"),
        ];
        assert_eq!(
            phase_state_lines(&items, false),
            ["A done_with_errors", "C! running", "Step own! (wait) pending"]
        );
    }

    #[test]
    fn failed_run_shows_its_rollback() {
        let items = [
            make_phase_step("a", Some("A"), "done"),
            make_phase_step("b", Some("B"), "undone"),
            make_phase_step("c", Some("C"), "undo_failed"),
            make_phase_step("d", Some("D"), "failed"),
            make_phase_step("e", Some("E"), "pending"),
        ];
        assert_eq!(
            phase_state_lines(&items, true),
            ["A done", "B rolled_back", "C failed", "D failed", "E pending"]
        );
    }
}
