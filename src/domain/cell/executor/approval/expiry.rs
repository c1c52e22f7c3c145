//! Renews an unanswered approval request, or lets it expire.

use std::time::Duration;

use crate::{
    base::time::Time,
    cell::executor::{MadeProgress, RunExecutor},
    rules::action::{ErrorKind, Failure},
    run::{event::RunEvent, state::Run, todo::LocatedStep},
};

/// How long before its expiry a request is renewed, so that an approval never arrives between the two.
const RENEWAL_LEAD: Duration = Duration::from_secs(30);
/// How long one run's request is renewed. The next run then reads everything again.
const RENEWAL_MAX: Duration = Duration::from_hours(24);

const EXPIRY_MESSAGE: &str = "The approval request expired.";

impl RunExecutor<'_> {
    /// Waits for the approval, and fails the step if the request expires.
    pub(in crate::cell::executor) fn await_approval(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        expires_at: Time,
    ) -> MadeProgress {
        if self.draft.apply_node_attestation(run) {
            return true;
        }
        if self.is_due_else_schedule(expires_at) {
            self.fail_unstarted(run, at, Failure::new(ErrorKind::Timeout, EXPIRY_MESSAGE));
            return true;
        }
        let renew_at = expires_at.before(RENEWAL_LEAD.min(self.approval_timeout(run) / 2));
        self.draft.cell.is_request_renewable(run, self.draft.now)
            && self.is_due_else_schedule(renew_at)
            && self.renew_request(run, at, renew_at).is_some()
    }

    /// Repeats the request with a later expiry, if a probe since `renew_at` shows the state that it was for.
    fn renew_request(&mut self, run: &Run, at: &LocatedStep<'_>, renew_at: Time) -> Option<()> {
        let (_, open_request) = run.approval_request.as_ref()?;
        let probe = self.probe_since(run, renew_at)??;
        let chosen = Self::chosen_survivor(run);
        let digest = self.approval_digest(run, &probe, chosen.as_ref());
        if digest != open_request.digest || !self.draft.incident_handler().is_still_offered(run) {
            return None;
        }
        let reasons = self.needs_operator_approval(run, &probe, chosen.as_ref()).ok()??;
        // An approval accepts the objections that its request shows, so a new one needs a new request.
        if !reasons.is_empty() && open_request.reasons.is_empty() {
            return None;
        }
        let mut renewed = self.build_approval_request(
            run,
            at,
            &probe,
            chosen.as_ref(),
            (digest, &open_request.show),
        );
        renewed.reasons.clone_from(&open_request.reasons);
        renewed.objections.clone_from(&open_request.objections);
        renewed.changes.clone_from(&open_request.changes);
        let event = RunEvent::ApprovalAsked { step: at.path.clone(), ask: Box::new(renewed) };
        self.record_run_event(run.id, event);
        Some(())
    }

    /// Cancels a run whose approval request has expired. The requesting step normally does this itself, but inside a
    /// loop it is no longer executed once another item has failed.
    pub(in crate::cell::executor) fn cancel_on_orphaned_request(
        &mut self,
        run: &Run,
    ) -> MadeProgress {
        let open_request = run
            .approval_request
            .as_ref()
            .filter(|_| run.is_awaiting_approval() && run.point_of_no_return.is_none());
        let has_expired =
            open_request.is_some_and(|(_, request)| self.is_due_else_schedule(request.until));
        if has_expired {
            self.cancel(run.id, EXPIRY_MESSAGE);
        }
        has_expired
    }
}

impl crate::cell::Cell {
    /// Whether a run's open request is renewed for as long as its repair is the best one.
    pub fn is_request_renewable(&self, run: &Run, now: Time) -> bool {
        let response = self.run_response_and_subject(run).filter(|_| run.incident.is_some());
        response.is_some_and(|(response, _)| response.approval.is_renewed)
            && run.point_of_no_return.is_none()
            && run.approval_time(now) < RENEWAL_MAX
    }
}
