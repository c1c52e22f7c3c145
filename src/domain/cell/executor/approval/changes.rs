//! Finds out what the remaining steps would do to Kubernetes objects, so that an approval request can show it.
//!
//! Each such action is asked for its `before` state, which changes nothing. The answers are not journalled until the
//! request is, so a run collects them again after any interruption.

use std::collections::BTreeMap;

use crate::{
    cell::{
        effect::{ActionCallRequest, CallKey, CallPhase, CallSite, Effect},
        executor::RunExecutor,
        input::ActionPhaseOutcome,
        plan::prediction::predict_remaining,
    },
    etcd::probe::observation::Observation,
    rules::{
        action::Failure,
        playbook::{model::collect_action_calls, parse::sha256_hex},
    },
    run::{
        change::{ObjectChange, StepChange},
        path::Path,
        state::Run,
        todo::LocatedStep,
    },
};

/// The most steps whose change one request shows. A later deletion requests approval again.
const PREVIEWS_MAX: usize = 100;

/// The previews for the request of one step.
#[derive(Clone, Debug)]
pub(in crate::cell::executor) struct ChangePreviews {
    requesting_step: Path,
    /// The index in `results` of each call in flight.
    requested: BTreeMap<CallSite, usize>,
    results: Vec<(Path, Option<Result<ObjectChange, Failure>>)>,
}

/// What a request says about the changes.
#[derive(Default)]
pub(super) struct PreviewedChanges {
    pub(super) changes: Vec<StepChange>,
    /// The steps whose change could not be read, and why.
    pub(super) failures: Vec<(Path, Failure)>,
}

impl RunExecutor<'_> {
    /// Whether the previews for this step's request are still being read.
    pub(super) fn awaits_previews(&self, at: &LocatedStep<'_>) -> bool {
        let previews = self.work.previews.as_ref().filter(|it| it.requesting_step == at.path);
        previews.is_some_and(|it| !it.requested.is_empty())
    }

    /// The changes of the steps from `at` on whose arguments are known. `None` while they are being read.
    pub(super) fn preview_changes(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        probe: &Observation,
    ) -> Option<PreviewedChanges> {
        let in_progress = self.work.previews.take().filter(|it| it.requesting_step == at.path);
        let previews = in_progress.unwrap_or_else(|| self.request_previews(run, at, probe));
        if !previews.requested.is_empty() {
            self.work.previews = Some(previews);
            return None;
        }
        let mut previewed = PreviewedChanges::default();
        for (step, result) in previews.results {
            match result {
                Some(Ok(change)) => previewed.changes.push(StepChange { step, change }),
                Some(Err(failure)) => previewed.failures.push((step, failure)),
                None => {}
            }
        }
        Some(previewed)
    }

    fn request_previews(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        probe: &Observation,
    ) -> ChangePreviews {
        let (now, catalogue) = (self.draft.now, self.draft.cell.setup.catalogue.clone());
        let can_preview =
            |action: &str| catalogue.get(action).is_some_and(|it| it.describes_change);
        let mut previews = ChangePreviews {
            requesting_step: at.path.clone(),
            requested: BTreeMap::new(),
            results: Vec::new(),
        };
        if !collect_action_calls(&run.plan.steps).iter().any(|call| can_preview(&call.action)) {
            return previews;
        }
        let calls = predict_remaining(run, &at.path, &self.draft.cell, probe, now).calls;
        let calls = calls.into_iter().filter(|(_, call)| can_preview(&call.action));
        for (path, call) in calls.take(PREVIEWS_MAX) {
            let Some(timeout) = run.plan.step(&path).map(|step| step.timeout) else { continue };
            let place = CallSite::Reading(format!("{path}: preview"), now);
            let key = CallKey { run: run.id, place: place.clone() };
            let phase = CallPhase::Before;
            let request =
                ActionCallRequest { key, call, phase, timeout, begin_by: None, stale_at: None };
            self.draft.effects.push(Effect::Call(Box::new(request)));
            previews.requested.insert(place, previews.results.len());
            previews.results.push((path, None));
        }
        previews
    }

    /// Stores the answer to a preview, if `place` is that of one.
    pub(in crate::cell::executor) fn store_preview(
        &mut self,
        place: &CallSite,
        answer: &ActionPhaseOutcome,
    ) {
        let Some(previews) = &mut self.work.previews else { return };
        let Some(index) = previews.requested.remove(place) else { return };
        if let ActionPhaseOutcome::Before(result) = answer {
            let change = result.as_ref().map(ObjectChange::in_state).map_err(Failure::clone);
            previews.results[index].1 = change.transpose();
        }
    }
}

/// Binds a digest to the changes that a request shows, so that an approval of one request cannot answer the next.
pub(super) fn digest_with_changes(digest: String, changes: &[StepChange]) -> String {
    if changes.is_empty() {
        return digest;
    }
    let changes = serde_json::to_string(changes).expect("a change is plain data");
    sha256_hex(&format!("{digest} {changes}"))
}
