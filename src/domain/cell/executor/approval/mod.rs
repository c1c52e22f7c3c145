//! Requests approval, and checks that it still applies before the point of no return.

mod changes;
pub(in crate::cell) mod defragmentation;
mod expiry;
mod findings;
mod power;
mod request;
mod roll_back;
mod summary;

use std::{collections::BTreeSet, time::Duration};

pub(super) use self::changes::ChangePreviews;
use self::changes::{PreviewedChanges, digest_with_changes};
pub use self::request::evidence_lines;
use super::{MadeProgress, RunExecutor, cancel::is_cancellable_rebuild};
use crate::{
    base::{
        id::{EtcdId, MemberName},
        text,
        time::Time,
    },
    cell::{
        admit::guards::{self, GuardInputs, LossEstimateSource},
        effect::TelemetryEvent,
    },
    etcd::{
        probe::{
            evidence::{Epoch, MemberEvidence},
            observation::Observation,
        },
        recovery::{
            digest::{self, Survivor},
            loss::{Loss, LossUpperBound, UnboundedReason},
        },
    },
    incident::reason::{Decision, Reason},
    inventory::Mode,
    rules::{
        action::{ChangeScope, ErrorKind, Failure},
        expr::Value,
        output::SurvivorChoice,
        playbook::{
            model::{
                ActionCall, ApprovalSection, DestructionLevel, OnError, Step, StepKind,
                needs_no_survivor, nested_steps,
            },
            parse::sha256_hex,
        },
    },
    run::{
        event::RunEvent,
        path::Path,
        reasons::{ApprovalCause, ApprovalReason, NodeObjection},
        state::Run,
        todo::LocatedStep,
    },
};

/// The failure message when the cluster's state no longer matches the state that the operator approved.
const STALE_APPROVAL_MESSAGE: &str = "The approval no longer applies, because the survivor, a member or the evidence that a member is lost has \
     changed. The next attempt requests approval again.";

/// How long an approval request stays open if no response rule supplies a timeout, as in a manual run.
const APPROVAL_TIMEOUT: Duration = Duration::from_mins(15);

impl RunExecutor<'_> {
    /// Executes an `approve` step. It passes once an operator approves, or in `auto` mode once the guards allow it.
    pub(super) fn execute_approve_step(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        show: &[ApprovalSection],
    ) -> MadeProgress {
        let show =
            if run.plan.destroys == DestructionLevel::Data { &ApprovalSection::ALL } else { show };
        match self.request_or_check_approval(run, at, show) {
            ApprovalStatus::Given { digest, mut reachable } => {
                let request = run.approval_request.iter().filter(|(step, _)| *step == at.path);
                reachable
                    .extend(request.flat_map(|(_, request)| request.reachable.iter().cloned()));
                let reachable = reachable.iter().map(|name| Value::str(name.as_str())).collect();
                let is_operator_approved =
                    run.approval.is_some() && step_made_last_request(run, at);
                let output = [
                    ("digest", Value::str(digest)),
                    ("reachable", Value::list(reachable)),
                    ("by_person", Value::Bool(is_operator_approved)),
                ];
                self.record_unchanged_success(run, at, &Value::map(output));
                true
            }
            ApprovalStatus::Asked => true,
            ApprovalStatus::NeedsProbe => false,
        }
    }

    /// Requests approval if it is needed, or validates the approval that was given.
    pub(super) fn request_or_check_approval(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        show: &[ApprovalSection],
    ) -> ApprovalStatus {
        if self.awaits_previews(at) {
            return ApprovalStatus::NeedsProbe;
        }
        let not_before = self.earliest_approval_probe_time(run, at);
        // An approval applies only to the request that it answered.
        let given_approval = run.approval.as_ref().filter(|_| step_made_last_request(run, at));
        let approved_digest = given_approval.map(|approval| approval.digest.as_str());
        let Some(probe) = self.probe_for_approval(run, at, not_before, approved_digest) else {
            return ApprovalStatus::NeedsProbe;
        };
        let Some(probe) = probe else {
            let text = "The cluster could not be probed.";
            self.fail_unstarted(run, at, Failure::new(ErrorKind::Unavailable, text));
            return ApprovalStatus::Asked;
        };
        let chosen = Self::chosen_survivor(run);
        let digest = self.approval_digest(run, &probe, chosen.as_ref());
        let reasons_to_request = match given_approval {
            Some(approval) if approval.digest != digest => {
                // The cluster's state is no longer the one that was approved. Fail now, before a member is fenced.
                Err(Failure::new(ErrorKind::RefusedByGuard, STALE_APPROVAL_MESSAGE))
            }
            Some(_) => match self
                .why_run_is_unwanted(run)
                .or_else(|| self.guard_objections(run, request_showed_objection(run)))
            {
                Some(why) => Err(Failure::new(ErrorKind::RefusedByGuard, why)),
                None => self.refuse_undisclosed_retained_data(run, &probe).map(|()| None),
            },
            None => self.needs_operator_approval(run, &probe, chosen.as_ref()),
        };
        match reasons_to_request {
            Ok(None) => {
                return ApprovalStatus::Given {
                    digest,
                    reachable: members_on_reachable_hosts(&probe),
                };
            }
            Ok(Some(reasons)) => {
                let Some(previewed) = self.preview_changes(run, at, &probe) else {
                    return ApprovalStatus::NeedsProbe;
                };
                self.request_approval(run, at, (&probe, show), reasons, previewed);
            }
            Err(failure) => self.fail_unstarted(run, at, failure),
        }
        ApprovalStatus::Asked
    }

    /// Journals the request. If the requesting step is already known to fail, records that instead.
    fn request_approval(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        (probe, show): (&Observation, &[ApprovalSection]),
        reasons: Vec<ApprovalReason>,
        PreviewedChanges { changes, failures }: PreviewedChanges,
    ) {
        if let Some((_, failure)) = failures.iter().find(|(step, _)| *step == at.path) {
            return self.record_failed_attempt(
                run.id,
                &at.path,
                failure.clone(),
                /* failed_before_start */ true,
            );
        }
        let chosen = Self::chosen_survivor(run);
        let digest = digest_with_changes(self.state_digest(run, probe, chosen.as_ref()), &changes);
        let mut request =
            self.build_approval_request(run, at, probe, chosen.as_ref(), (digest, show));
        (request.reasons, request.changes) = (reasons, changes);
        request.objections = self.shown_objections(run, probe, chosen.as_ref());
        if let Some(summary) = &mut request.summary {
            summary.warnings.extend(failures.iter().map(|(step, failure)| {
                format!(
                    "The change of the step {step} cannot be shown: {}",
                    text::sentence(&failure.message)
                )
            }));
        }
        let event = RunEvent::ApprovalAsked { step: at.path.clone(), ask: Box::new(request) };
        self.record_run_event(run.id, event);
    }

    /// Decides whether an operator must approve, and why. `None` lets the run proceed without one. There are no reasons
    /// if only the mode requires it. A guard that no approval can satisfy fails the run at once.
    fn needs_operator_approval(
        &mut self,
        run: &Run,
        probe: &Observation,
        chosen: Option<&SurvivorChoice>,
    ) -> Result<Option<Vec<ApprovalReason>>, Failure> {
        use ApprovalCause::{Budget, Defragmentation, Denial, Guard, NewerBackup, Power, Stopped};
        let (is_auto, now) = (Mode::from(run.mode) == Mode::Auto, self.draft.now);
        if is_auto || is_cancellable_rebuild(run) {
            self.recheck_guards(run, probe, chosen, /* skip_approver_guards */ true)?;
        }
        let cell = &self.draft.cell;
        let risks = [
            (Power, cell.reason_to_ask_for_power(run, now)),
            (Defragmentation, cell.reason_to_ask_for_defragmentation(run, &probe.judgement)),
        ];
        if !is_auto {
            let limits = [
                (Guard, self.guard_objections(run, /* omit_accepted */ false)),
                (Budget, cell.budget_warning(run, now)),
            ];
            let mut reasons = ApprovalReason::collect(limits.into_iter().chain(risks));
            reasons.extend(cell.reasons_to_ask(run.incident, &run.plan, now));
            return Ok(Some(reasons));
        }
        let stop = (Stopped, cell.reason_to_ask_after_stop(run.incident, &run.plan, now));
        let budget = (Budget, self.draft.reason_to_ask_for_disruption(run));
        let decision =
            self.guard_decision(run, probe, chosen, /* skip_approver_guards */ false);
        let main_reason = if let Some(reason) = decision.reason {
            let response =
                self.draft.cell.run_response_and_subject(run).map(|(it, _)| it.name.clone());
            self.draft
                .telemetry
                .extend(response.map(|response| TelemetryEvent::Skipped { response, reason }));
            (Guard, Some(format!("{reason}: {}", decision.text)))
        } else if chosen.is_some_and(|chosen| chosen.has_better_backup) {
            (NewerBackup, Some("A backup has newer data than the survivor.".to_owned()))
        } else {
            let denial = self.denial_in_this_outage(run);
            (Denial, denial.map(|(by, why)| format!("{by} denied an earlier request: {why}")))
        };
        let reasons =
            ApprovalReason::collect([main_reason, budget].into_iter().chain(risks).chain([stop]));
        Ok((!reasons.is_empty()).then_some(reasons))
    }

    /// Who denied this playbook during this outage, and why. `None` if nobody did, or if a later run of it was
    /// approved. A denial applies whatever the mode and the guards say now.
    pub(super) fn denial_in_this_outage(&self, run: &Run) -> Option<&(String, String)> {
        let incident = self.draft.incident(run.incident?)?;
        // Include manual runs that started before the first alert.
        let last_quorum_at =
            self.draft.cell.probes.last_known.as_ref().map(|last_known| last_known.at);
        let since = last_quorum_at.map_or(incident.opened_at, |at| at.min(incident.opened_at));
        let runs = self.draft.cell.state.runs.values().rev().filter(|other| {
            other.incident.map_or(other.started_at >= since, |id| id == incident.id)
        });
        let mut same_playbook = runs.filter(|other| other.plan.playbook == run.plan.playbook);
        same_playbook
            .find(|other| other.denied.is_some() || other.approval.is_some())?
            .denied
            .as_ref()
    }

    /// Why the guards for the run's subject, such as a node, would block the run now, most important reason first. If
    /// `omit_accepted`, omits the objections that the approver has already accepted.
    pub(super) fn guard_objections(&self, run: &Run, omit_accepted: bool) -> Option<String> {
        let guards = self.draft.cell.subject_of_run(run).guards_during_run(
            &self.draft.cell,
            run,
            omit_accepted,
        );
        let objections = guards.iter().filter_map(|guard| guard.blocking_decision(self.draft.now));
        let objections =
            objections.map(|one| format!("{}: {}", one.reason.map_or("", Reason::label), one.text));
        text::paragraph(objections)
    }

    /// The objections to a node's repair that a request shows: all of them, or in `auto` mode the one that stopped it.
    fn shown_objections(
        &self,
        run: &Run,
        probe: &Observation,
        chosen: Option<&SurvivorChoice>,
    ) -> Vec<NodeObjection> {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let auto_mode_decision = (Mode::from(run.mode) == Mode::Auto).then(|| {
            self.guard_decision(run, probe, chosen, /* skip_approver_guards */ false)
        });
        let guards =
            cell.subject_of_run(run).guards_during_run(cell, run, /* is_approved */ false);
        let shown = guards.iter().filter(|it| {
            auto_mode_decision.is_none() || it.blocking_decision(now) == auto_mode_decision
        });
        shown.filter_map(|guard| Some(guard.node_objection()?.0.clone())).collect()
    }

    /// The earliest time at which a probe may have started to be used for this approval. A request needs a probe from
    /// after the run's last step. Accepting an approval needs one from after the approval was given.
    fn earliest_approval_probe_time(&self, run: &Run, at: &LocatedStep<'_>) -> Time {
        let approved_at = run.approval.as_ref().map(|approval| approval.at);
        let last_step_at =
            run.steps.values().map(|step_run| step_run.at).max().unwrap_or(run.started_at);
        let own_approval_at = approved_at.filter(|_| step_made_last_request(run, at));
        own_approval_at.unwrap_or(last_step_at).max(self.work.readings_valid_from)
    }

    fn approval_timeout(&self, run: &Run) -> Duration {
        let response_and_subject = self.draft.cell.run_response_and_subject(run);
        response_and_subject.map_or(APPROVAL_TIMEOUT, |(response, _)| response.approval.timeout)
    }

    /// Validates the approval just before the point of no return. The state that was approved must be unchanged, as
    /// shown by its digest. The loss must be within the accepted bound, and the guards must still pass.
    pub(super) fn revalidate_approval(
        &self,
        run: &Run,
        probe: Option<&Observation>,
    ) -> Result<(), Failure> {
        let refused = |text: String| Failure::new(ErrorKind::RefusedByGuard, text);
        let probe = probe.ok_or_else(|| refused("The cluster could not be probed.".into()))?;
        let chosen = Self::chosen_survivor(run);
        let digest = self.approval_digest(run, probe, chosen.as_ref());
        let loss_upper_bound =
            self.estimate_loss(chosen.as_ref()).and_then(|loss| loss.upper.max_revisions());
        match (run.effective_approval(), Mode::from(run.mode)) {
            (Some(approval), _) => {
                if approval.digest != digest {
                    return Err(refused(STALE_APPROVAL_MESSAGE.into()));
                }
                // Without `max_loss`, the operator has accepted an unknown upper bound.
                if let Some(max_loss) = approval.max_loss
                    && loss_upper_bound.is_none_or(|bound| bound > max_loss)
                {
                    let loss_upper_bound = loss_upper_bound
                        .map_or("An unknown number of revisions".to_owned(), |bound| {
                            format!("Up to {}", text::count(bound, "revision"))
                        });
                    return Err(refused(format!(
                        "{loss_upper_bound} could be lost, but the approval allows at most {max_loss}."
                    )));
                }
                self.refuse_undisclosed_retained_data(run, probe)?;
                self.recheck_guards(
                    run,
                    probe,
                    chosen.as_ref(),
                    /* skip_approver_guards */ true,
                )
            }
            (None, Mode::Auto) => {
                if run.last_approval_digest().is_some_and(|before| before != digest) {
                    return Err(refused(
                        "The survivor or the members have changed since the guards passed.".into(),
                    ));
                }
                self.recheck_guards(
                    run,
                    probe,
                    chosen.as_ref(),
                    /* skip_approver_guards */ false,
                )
            }
            (None, Mode::Observe | Mode::Propose) => {
                Err(refused("The run has not been approved.".into()))
            }
        }
    }

    /// Fails if data that an earlier run moved aside has appeared since the request, for example on a host that is
    /// back. The approval does not cover giving it up.
    fn refuse_undisclosed_retained_data(
        &self,
        run: &Run,
        probe: &Observation,
    ) -> Result<(), Failure> {
        let rebuild_request =
            run.approval_request.as_ref().filter(|_| run.plan.destroys == DestructionLevel::Data);
        let Some((_, request)) = rebuild_request else { return Ok(()) };
        let mut unrestored = self.draft.cell.unrestored_data(probe).into_iter();
        let Some(data) = unrestored.find(|data| !request.quarantined_members.contains(data.member))
        else {
            return Ok(());
        };
        let text = format!(
            "{data}. The approval request did not mention this, so the next attempt requests approval again."
        );
        Err(Failure::new(ErrorKind::RefusedByGuard, text))
    }

    /// Evaluates the guards again with the current loss estimate. If `skip_approver_guards`, skips those that are left
    /// to the operator who approves: the loss budget, unacknowledged losses and the daily limit.
    pub(super) fn recheck_guards(
        &self,
        run: &Run,
        probe: &Observation,
        chosen: Option<&SurvivorChoice>,
        skip_approver_guards: bool,
    ) -> Result<(), Failure> {
        let decision = self.guard_decision(run, probe, chosen, skip_approver_guards);
        match decision.reason {
            None => Ok(()),
            Some(reason) => {
                let text = format!("{reason}: {}", decision.text);
                Err(Failure::new(ErrorKind::RefusedByGuard, text))
            }
        }
    }

    fn guard_decision(
        &self,
        run: &Run,
        probe: &Observation,
        chosen: Option<&SurvivorChoice>,
        skip_approver_guards: bool,
    ) -> Decision {
        let run_subject = self.draft.cell.subject_of_run(run);
        let guard_inputs = GuardInputs {
            destroys: run.plan.destroys,
            destroyed: run.plan.members_at_risk.clone(),
            harm: self.draft.cell.harm_of_plan(run.incident, &run.plan, probe, self.draft.now),
            needs_no_survivor: needs_no_survivor(&run.plan.steps),
            is_roll_back: run.plan.is_roll_back(),
            approver_decides: skip_approver_guards,
            loss: LossEstimateSource::Chosen(self.estimate_loss(chosen).map(Box::new)),
            despite_pause: run
                .plan
                .manual_or_scheduled
                .as_ref()
                .and_then(|request| request.overridden_pause.clone()),
            despite_maintenance: run.plan.overridden_maintenance_end(),
            only_reads: false, // A read-only playbook never requests approval.
            component_guards: run_subject.guards_during_run(
                &self.draft.cell,
                run,
                skip_approver_guards,
            ),
        };
        guards::active_run_decision(
            &self.draft.cell,
            run_subject.component(),
            probe,
            &guard_inputs,
            self.draft.now,
        )
    }

    /// The current loss estimate for a rebuild from the chosen survivor.
    pub(super) fn estimate_loss(&self, chosen: Option<&SurvivorChoice>) -> Option<Loss> {
        let SurvivorChoice {
            data: surviving_data,
            may_have_other_history: may_be_foreign,
            newer_backup,
            has_v2_keys,
            ..
        } = chosen?;
        let cell = &self.draft.cell;
        let mut loss =
            if let Some(run) = cell.state.runs.get(&self.run).filter(|it| it.plan.is_roll_back()) {
                cell.roll_back_loss(run, chosen?)
            } else if *may_be_foreign {
                Loss::with_unknown_bounds(surviving_data)
            } else {
                let mut context = cell.verdict_context();
                context.writes.backup = newer_backup.as_ref().map(|it| it.revision);
                context.expected_loss(surviving_data)?
            };
        loss.newer_backup.clone_from(newer_backup);
        // Data that an earlier run moved aside may hold any number of writes, so the loss has no upper bound. Once this
        // run has fenced the member, probes no longer show that data, so also use the locations recorded in the
        // approval request.
        let loss_in_request = cell
            .state
            .runs
            .get(&self.run)
            .and_then(|run| run.approval_request.as_ref()?.1.loss.as_ref());
        loss.locations = cell.unrestored_data_locations();
        loss.locations.extend(loss_in_request.into_iter().flat_map(|loss| loss.locations.clone()));
        if !loss.locations.is_empty() {
            loss.upper = LossUpperBound::Unknown(UnboundedReason::UnreadData);
        }
        if *has_v2_keys {
            loss.upper = LossUpperBound::Unknown(UnboundedReason::V2Keys);
        }
        Some(loss)
    }

    /// The digest to which an approval is bound: that of the current state, and of the changes in the last request.
    pub(super) fn approval_digest(
        &self,
        run: &Run,
        probe: &Observation,
        chosen: Option<&SurvivorChoice>,
    ) -> String {
        let shown = run.approval_request.as_ref().map_or(&[][..], |(_, ask)| &ask.changes);
        digest_with_changes(self.state_digest(run, probe, chosen), shown)
    }

    fn state_digest(
        &self,
        run: &Run,
        probe: &Observation,
        chosen: Option<&SurvivorChoice>,
    ) -> String {
        if self.draft.cell.is_unrelated_to_etcd(run) {
            // The run's subject and parameters cannot change, and etcd's state is irrelevant to it, so hash only the
            // run ID and the plan.
            return sha256_hex(&format!("{} {}", run.id, run.plan.digest));
        }
        let version = |name: &MemberName, readings: &MemberEvidence| {
            let readings = run.quiesced.get(name).unwrap_or(readings);
            let version = readings.client.value().map(|status| status.version.clone());
            let version =
                version.or_else(|| readings.peer.value().map(|peer| peer.version.clone()));
            // A member that is starting reports no version yet, so use the stored one.
            version
                .or_else(|| self.draft.cell.probes.last_known.as_ref()?.versions.get(name).cloned())
        };
        let members = probe.evidence.members.iter();
        let versions =
            members.filter_map(|(name, readings)| Some((name.clone(), version(name, readings)?)));
        let unknown_epoch = Epoch { cluster_id: EtcdId(0), recoveries: 0 };
        digest::approval_digest(
            &probe.judgement,
            self.draft
                .cell
                .probes
                .last_known
                .as_ref()
                .map_or(unknown_epoch, |last_known| last_known.epoch),
            chosen.map(|chosen| Survivor { id: chosen.id, revision: chosen.data.revision }),
            Mode::from(run.mode),
            &versions.collect(),
            &run.plan.digest,
        )
    }
}

/// The result of checking for an approval.
pub(super) enum ApprovalStatus {
    /// The run may proceed. Holds the digest of the current cluster state, and the members whose hosts answer.
    Given { digest: String, reachable: BTreeSet<MemberName> },
    /// An approval request or a failure was recorded.
    Asked,
    /// A fresh probe is needed first.
    NeedsProbe,
}

/// Whether the executor must check for approval before this action, although the playbook has no `approve` step there.
/// It must if the action changes the cluster, the run needs approval, and no `approve` step has passed or is certain to
/// follow. `needs_approval_in_any_mode` is set after a denial, or if members may have been stopped on purpose.
pub(super) fn needs_approval_before(
    run: &Run,
    at: &LocatedStep<'_>,
    call: &ActionCall,
    needs_approval_in_any_mode: bool,
) -> bool {
    let has_started = run.steps.get(&at.path).is_some_and(|step_run| step_run.started);
    if !call.traits.changes.affects_cluster() || run.point_of_no_return.is_some() || has_started {
        return false;
    }
    if run.approval.is_some() {
        return step_made_last_request(run, at); // Validate the new approval against the current state.
    }
    if run.last_approval_digest().is_some() || has_later_approve_step(run, &at.path) {
        return false;
    }
    Mode::from(run.mode) != Mode::Auto
        || needs_approval_in_any_mode
        || (run.plan.destroys == DestructionLevel::Data
            && !run.has_changed(ChangeScope::affects_cluster))
}

/// Whether an `approve` step is certain to follow this step, in its scope or an enclosing one.
pub(super) fn has_later_approve_step(run: &Run, path: &Path) -> bool {
    let Some(current) = run.plan.step(path) else { return false };
    let scope = path.scope();
    let siblings = run.plan.step(&scope).and_then(nested_steps).unwrap_or(&run.plan.steps);
    let mut later = siblings.iter().skip_while(|step| step.name != current.name).skip(1);
    later.any(always_reaches_approve) || has_later_approve_step(run, &scope)
}

/// Whether a step always reaches an `approve` step. A loop does not, since it may be empty. Nor does a called playbook
/// whose errors are ignored, since it may fail before its `approve`.
fn always_reaches_approve(step: &Step) -> bool {
    step.when.is_none()
        && match &step.kind {
            StepKind::Approve(_) => true,
            StepKind::Call { steps, .. } => {
                step.on_error == OnError::Fail && steps.iter().any(always_reaches_approve)
            }
            StepKind::Foreach { .. }
            | StepKind::Action(_)
            | StepKind::Wait { .. }
            | StepKind::Expect { .. }
            | StepKind::Require { .. }
            | StepKind::RecordLoss { .. }
            | StepKind::RecordNote(_) => false,
        }
}

/// The members whose hosts answer.
fn members_on_reachable_hosts(probe: &Observation) -> BTreeSet<MemberName> {
    let is_reachable = |host| probe.evidence.hosts.get(host).is_some_and(|host| host.reachable);
    let members = probe.evidence.members.iter().filter(|(_, one)| is_reachable(&one.host));
    members.map(|(name, _)| name.clone()).collect()
}

/// Whether the approval request showed the operator an objection to the run.
fn request_showed_objection(run: &Run) -> bool {
    run.approval_request.as_ref().is_some_and(|(_, request)| !request.reasons.is_empty())
}

/// Whether this step made the last approval request.
fn step_made_last_request(run: &Run, at: &LocatedStep<'_>) -> bool {
    run.approval_request.as_ref().is_some_and(|(step, _)| *step == at.path)
}
