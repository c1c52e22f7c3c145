//! Gates around fencing: when a member may be stopped, masked or moved, and what must hold afterwards.

use super::{GateBlocked, StepGates};
use crate::{
    base::id::MemberName,
    cell::{
        effect::CallSite,
        executor::{
            RunExecutor, approval::has_later_approve_step, cancel::is_cancellable_rebuild,
            in_flight::ProbePurpose, observation_retry::is_inconclusive,
        },
    },
    etcd::probe::{
        evidence::MemberEvidence, observation::Observation, reading::UnknownReadingCause,
    },
    inventory::Member,
    rules::{
        action::{Call, ErrorKind, Failure},
        playbook::{model::Arg, parse::FenceCondition},
    },
    run::{state::Run, todo::LocatedStep},
};

impl StepGates<'_, '_> {
    /// Repeats the checks for a step that fences a member, or retries a member's start, after an interruption such as a
    /// restart of quorate. A rebuild is cancelled before a fence if a majority is running again. A step that had
    /// already started fails unless its `when` still holds.
    pub(super) fn check_fence(&mut self) -> Result<(), GateBlocked> {
        let Self { run, at, action, .. } = *self;
        let was_started = run.steps.get(&at.path).is_some_and(|step_run| step_run.started);
        let needs_recheck =
            action.traits.fences || (action.traits.returns_member_to_service && was_started);
        if !needs_recheck || !(was_started || self.executor.work.was_interrupted) {
            return Ok(());
        }
        let not_before = self.executor.freshness_cutoff();
        // Check whether a majority has returned. A routine probe would notice too, but perhaps only after this fence.
        let mut has_probe_if_needed = true;
        if action.traits.fences && is_cancellable_rebuild(run) {
            let probe = self.executor.probe_since(run, not_before).ok_or(GateBlocked::Waiting)?;
            has_probe_if_needed = probe.is_some();
            if probe.is_some_and(|probe| {
                self.executor.cancel_if_majority_or_other_cluster_runs(run.id, &probe)
            }) {
                return Err(GateBlocked::Changed);
            }
        }
        if let Some(when) = at.step.when.as_ref().filter(|_| was_started) {
            let why = match self
                .executor
                .evaluate_condition(run, Some(at), when, not_before, &[])
                .ok_or(GateBlocked::Waiting)?
            {
                Ok(true) => None,
                Ok(false) => Some("its `when` no longer holds".to_owned()),
                Err(error) => Some(format!(
                    "its `when` is unknown: {}",
                    self.executor.explain_eval_error(&error)
                )),
            };
            if let Some(why) = why {
                let text = format!(
                    "the interrupted step is not repeated, because {why}. Check whether someone else has repaired the \
                     cluster"
                );
                self.executor.fail_unstarted(
                    run,
                    at,
                    Failure::new(ErrorKind::RefusedByGuard, text),
                );
                return Err(GateBlocked::Changed);
            }
        }
        self.executor.work.was_interrupted &= !(has_probe_if_needed && action.traits.fences);
        Ok(())
    }

    /// Refuses to fence a member before approval if the only evidence against it is that its client port does not
    /// answer quorate. It may still serve other clients. Playbook warning Q227 describes this case.
    pub(super) fn refuse_fence_on_weak_evidence(&mut self, call: &Call) -> Result<(), GateBlocked> {
        let Self { run, at, action, .. } = *self;
        if !action.traits.fences || run.approval.is_some() || run.last_approval_digest().is_some() {
            return Ok(());
        }
        let (Some(when), Some(Arg::Template(member)), Some(name)) =
            (&at.step.when, action.args.get("member"), call.text("member"))
        else {
            return Ok(());
        };
        if FenceCondition::classify(when.source(), member.source()) != FenceCondition::NotServing {
            return Ok(());
        }
        let probe = self
            .executor
            .probe_since(run, self.executor.freshness_cutoff())
            .ok_or(GateBlocked::Waiting)?;
        let state = probe.as_ref().and_then(|probe| probe.judgement.members.get(name));
        if state
            .is_some_and(|state| state.is_proven_idle == Some(true) || state.alive == Some(false))
        {
            return Ok(());
        }
        let message = format!(
            "{name} does not answer quorate but may still serve other clients, so it is not stopped before the \
             approval. Restore quorate's access to its client port, or update the playbook (see warning Q227)"
        );
        self.drop_prepared_call();
        self.executor.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, message));
        Err(GateBlocked::Changed)
    }

    /// Before the point of no return, cancels a rebuild unless the host of every fenced member answers. Operators may
    /// have built a cluster on an unreachable host, and attesting the member does not rule that out.
    pub(super) fn check_fenced_hosts(&mut self) -> Result<(), GateBlocked> {
        let Self { run, at, .. } = *self;
        if !at.step.irreversible || !is_cancellable_rebuild(run) {
            return Ok(());
        }
        let not_before = self.executor.freshness_cutoff();
        let Some(probe) = self.executor.probe_since(run, not_before).ok_or(GateBlocked::Waiting)?
        else {
            return Ok(());
        };
        let Some(why) = self.executor.unresponsive_fenced_host_message(run, &probe) else {
            return Ok(());
        };
        self.executor.cancel(run.id, &why);
        Err(GateBlocked::Changed)
    }
}

impl RunExecutor<'_> {
    /// Probes the member that a call is about to stop, mask or move. Later verdicts use these readings, so that the
    /// run's own change does not look like a fault. `None` if the run already has them.
    pub(super) fn readings_before_quiesce(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        call: &Call,
    ) -> Result<Option<(MemberName, Box<MemberEvidence>)>, GateBlocked> {
        let member = call.text("member").map(MemberName::from);
        let purpose = ProbePurpose::Readings(at.path.clone());
        let needs_readings = |member: &MemberName| {
            !run.quiesced.contains_key(member)
                || self.work.conclusive_probe_waits.contains_key(&purpose)
                || self.can_skip_stopping_member(run, at, member)
        };
        let Some(member) = member.filter(needs_readings) else {
            return Ok(None);
        };
        let is_conclusive = |probe: &Observation| {
            // A reading of the data directory that is untrusted, for example because it shows another member's data,
            // still counts as conclusive here. The playbook reports that problem.
            let cause = probe.evidence.members.get(&member).and_then(|one| one.data.cause());
            cause == Some(UnknownReadingCause::UntrustedSource)
                || !probe.judgement.members.get(&member).is_some_and(is_inconclusive)
        };
        let ends_retries = |executor: &Self, probe: &Observation| {
            is_conclusive(probe)
                && (probe.judgement.is_majority_alive()
                    || executor.predict_no_return_refusal(run, at, &member, probe).is_none())
        };
        let probe = self
            .probe_until(run, &purpose, self.freshness_cutoff(), ends_retries)
            .ok_or(GateBlocked::Waiting)?;
        if let Some(probe) = &probe
            && let Some(failure) = self.predict_no_return_refusal(run, at, &member, probe)
        {
            self.work.calls.remove(&CallSite::Step(at.path.clone()));
            if !self.cancel_if_majority_or_other_cluster_runs(run.id, probe) {
                self.fail_unstarted(run, at, failure);
            }
            return Err(GateBlocked::Changed);
        }
        let is_sufficient = |probe: &Observation| {
            let matches_digest = |digest| self.matches_approval_digest(run, probe, digest);
            is_conclusive(probe)
                || (!probe.judgement.is_unknown()
                    && run.last_approval_digest().is_none_or(matches_digest))
        };
        if is_cancellable_rebuild(run) && !probe.as_deref().is_some_and(is_sufficient) {
            let reason =
                probe.as_ref().map_or("no probe result arrived", |probe| &probe.judgement.reason);
            let why = format!(
                "{member} was not taken down, because quorate could not observe it: {reason}. Check that its host or \
                 API server answers. Run `quorate clusters {}` to see every reading.",
                self.draft.cell.name()
            );
            self.cancel(run.id, &why);
            return Err(GateBlocked::Changed);
        }
        let wait = self.work.conclusive_probe_waits.get_mut(&purpose);
        if wait.and_then(|wait| wait.next.take()).is_some() {
            // The step had to wait for a conclusive probe, so the gates that it passed earlier are stale. Repeat them.
            self.resume_after_interruption();
            return Err(GateBlocked::Changed);
        }
        let readings = probe.and_then(|probe| probe.evidence.members.get(&member).cloned());
        Ok(readings.map(|readings| (member, Box::new(readings))))
    }

    /// Predicts why the run would be refused at its point of no return, before a running member is stopped. Stopping it
    /// in vain does harm: after a rollback restarts it without a quorum, it can no longer serve clients.
    fn predict_no_return_refusal(
        &self,
        run: &Run,
        at: &LocatedStep<'_>,
        member: &MemberName,
        probe: &Observation,
    ) -> Option<Failure> {
        let is_alive = probe.judgement.members.get(member)?.alive == Some(true);
        let has_passed_last_approve_step =
            run.last_approval_digest().is_some() && !has_later_approve_step(run, &at.path);
        if !(is_cancellable_rebuild(run) && is_alive && has_passed_last_approve_step) {
            return None;
        }
        match self.unresponsive_fenced_host_message(run, probe) {
            Some(why) => Some(Failure::new(ErrorKind::RefusedByGuard, why)),
            None => self.revalidate_approval(run, Some(probe)).err(),
        }
    }

    /// Whether stopping a member would be pointless: the run has masked it but it still serves clients, and the last
    /// probe shows that the run would be refused at its point of no return.
    fn can_skip_stopping_member(
        &self,
        run: &Run,
        at: &LocatedStep<'_>,
        member: &MemberName,
    ) -> bool {
        let probe = self.work.probe.as_ref().and_then(|seen| seen.observation.as_deref());
        probe.is_some_and(|probe| {
            let serves =
                probe.evidence.members.get(member).is_some_and(|one| one.client.value().is_some());
            serves && self.predict_no_return_refusal(run, at, member, probe).is_some()
        })
    }

    /// The refusal message if the host of a fenced member does not answer.
    pub(super) fn unresponsive_fenced_host_message(
        &self,
        run: &Run,
        probe: &Observation,
    ) -> Option<String> {
        let is_host_unreachable = |member: &&Member| {
            probe.evidence.hosts.get(&member.host).is_some_and(|host| !host.reachable)
        };
        let fenced = run.quiesced.keys().map(MemberName::as_str);
        let mut fenced = fenced.filter_map(|name| self.draft.cell.inventory().member(name));
        let Member { name, host, .. } = fenced.find(is_host_unreachable)?;
        Some(format!(
            "{host} stopped answering after {name} was fenced there, and someone may have built a cluster on it. \
             Bring the host back or restore quorate's access (see `quorate doctor`). If it stays unreachable, this \
             run parks: power the host off, then run `quorate abandon {} --reason '…'` and `quorate attest {} {name} \
             --gone --despite-data --reason '…'` so that the next run proceeds without {name}.",
            run.id.short(),
            self.draft.cell.name()
        ))
    }
}
