//! Evaluates the guards that can hold back a repair, from the cell's state and the playbook's declarations.

mod damaged_members;
mod foreign_claims;
pub(in crate::cell) mod harm;
mod incident;
pub(in crate::cell) mod ladder;
mod maintenance;
pub(in crate::cell) mod nodes;
pub mod preview;
mod removed_members;
mod restore_warnings;
pub(in crate::cell) mod silences;
mod stopped_members;
mod unfenced_members;

use std::{collections::BTreeMap, time::Duration};

use self::harm::Harm;
pub(in crate::cell) use self::incident::IncidentGuards;
use crate::{
    base::{
        id::{IncidentId, MemberName},
        time::Time,
    },
    cell::{
        Cell,
        admit::{
            decision::{self, Conflict, Facts, GraceFacts},
            guard::Guard,
        },
        respond::{
            fault::{Component, component_for},
            quarantine::inhibition_reason,
            subject::RunSubject,
            variables::{
                missing_reading_or_error, no_value_reason, response_bindings, subject_signals,
            },
        },
    },
    etcd::{
        health::versions::check_version_compatibility,
        probe::{
            evidence::{DataState, Permanence},
            observation::Observation,
            reading::ReadingValue,
        },
        recovery::loss::Loss,
        verdict::MemberState,
    },
    incident::{
        Incident,
        backoff::Ledger,
        correlation::Signal,
        reason::{Decision, DecisionAction, Reason},
    },
    inventory::Mode,
    rules::{
        bindings::Bindings,
        expr::Value,
        playbook::model::{
            DestructionLevel, Playbook, Step, is_roll_back, needs_no_survivor, only_backs_up,
        },
        response::{Guards, Response, Rung},
    },
    run::plan::Plan,
};

/// The shortest wait before an incident is evaluated again while its decision is waiting for a probe. Checking sooner
/// is needless, because the probe's result triggers a new decision anyway.
const MIN_SAMPLE_WAIT: Duration = Duration::from_secs(2);

/// The decision for an incident, with the rung that it applies to. `conflict` is a run that is in its way. Pass `None`
/// to find out what would be decided if no run were open.
pub(in crate::cell) fn decision_with_conflict(
    conflict: Option<Conflict>,
    cell: &Cell,
    id: IncidentId,
    response: &Response,
    now: Time,
) -> (Option<(usize, Rung)>, Decision) {
    let Some(incident) = cell.state.incidents.get(&id) else {
        let text = "The incident no longer exists.".into();
        return (
            None,
            Decision { action: DecisionAction::Skip, reason: Some(Reason::Unknown), text },
        );
    };
    let guards = IncidentGuards::new(cell, incident, response, now);
    let rung = guards.rung();
    let decision = guards.decide(rung.map(|(_, rung)| rung), conflict);
    (rung.map(|(index, rung)| (index, rung.clone())), decision)
}

/// The facts about an incident that hold for any of its rungs.
fn incident_facts<'a>(
    cell: &'a Cell,
    incident: &Incident,
    response: &Response,
    (signals, bindings): (&[Signal], &Bindings),
    (ledger, guards): (&'a Ledger, &'a Guards),
    now: Time,
) -> Facts<'a> {
    Facts {
        now,
        ever_healthy: component_for(response.about).ever_healthy(cell),
        isolation: cell.last_observation().and_then(|probe| probe.judgement.isolation.as_deref()),
        paused: pause_message(cell, now, None),
        maintenance: cell.maintenance_end(None, now),
        silenced: cell.is_silenced(response, &incident.subject, signals, now),
        inhibited: inhibition_reason(cell, &incident.subject.response, now),
        grace: grace_facts(cell, incident, response, bindings, now),
        has_rung: true,
        rung_due_at: now,
        conflict: None,
        ledger,
        guards,
        playbook_guards: Vec::new(),
        observe_mode_playbook: None,
    }
}

/// The diagnostic rung that an incident should run now, and its index: the first that applies, has not run yet and
/// precedes the next repair. It obeys the guards on the cluster's state and on the evidence, but no limit on attempts.
pub(in crate::cell) fn due_diagnostic<'r>(
    cell: &Cell,
    id: IncidentId,
    response: &'r Response,
    now: Time,
) -> Option<(usize, &'r Rung)> {
    let incident = cell.state.incidents.get(&id)?;
    let confirmed_at = incident.confirmed_at?;
    let is_pending = |rung: &Rung| {
        rung.is_diagnostic
            && confirmed_at.after(rung.after) <= now
            && !incident.has_tried_diagnostic(&rung.playbook)
    };
    if !response.ladder.iter().any(is_pending) {
        return None;
    }
    let signals = subject_signals(cell, &incident.subject, response, now);
    let bindings = response_bindings(cell, &incident.subject, &signals, now);
    let repair = response.first_eligible_rung(incident.next_rung..response.ladder.len(), &bindings);
    let before_repair = repair.map_or(response.ladder.len(), |(index, _)| index);
    let mut rungs = response.ladder.iter().enumerate().take(before_repair);
    let due = rungs.find(|(_, rung)| is_pending(rung) && rung.applies(&bindings))?;
    let (ledger, limits) = (Ledger::default(), decision::no_guards());
    let facts = incident_facts(
        cell,
        incident,
        response,
        (signals.as_slice(), &bindings),
        (&ledger, &limits),
        now,
    );
    (decision::decide(&facts).action == DecisionAction::Run).then_some(due)
}

/// A run that keeps every new repair from starting: another server's, or a parked one during a quorum loss.
pub(in crate::cell) fn cluster_wide_conflict(cell: &Cell) -> Option<Conflict> {
    let probe = cell.last_observation()?;
    if let Some(text) = cell.blocking_run_advice(probe) {
        return Some(Conflict { text, needs_operator: true });
    }
    Some(Conflict { text: cell.foreign_claim(probe)?.to_string(), needs_operator: false })
}

/// The run that keeps a manual run of this plan from starting, whether this server's or another's.
pub(in crate::cell) fn conflicting_run(
    cell: &Cell,
    plan: &Plan,
    run_subject: &RunSubject<'_>,
) -> Option<Conflict> {
    let cluster_wide = cluster_wide_conflict(cell);
    if cluster_wide.as_ref().is_some_and(|conflict| conflict.needs_operator) {
        return cluster_wide;
    }
    // The run's mode is not decided yet. `Propose` is the cautious one: it overtakes the fewest open requests.
    let local = cell.blocking_run(&cell.plan_request(run_subject, plan, Mode::Propose));
    local.map(|(_, text)| Conflict { text, needs_operator: false }).or(cluster_wide)
}

/// The parameters a rung gives its playbook.
pub(in crate::cell) fn rung_params(
    rung: &Rung,
    bindings: &Bindings,
) -> Result<BTreeMap<String, Value>, String> {
    let variables = rung.variables(bindings);
    let filled = rung.with.iter().map(|(name, arg)| {
        let value = variables.evaluate(|known| arg.fill(known));
        let value = value.map_err(|error| format!("`{name}`: {}", no_value_reason(&error)));
        Ok((name.clone(), value?))
    });
    filled.collect()
}

/// The state of an incident's grace period.
fn grace_facts(
    cell: &Cell,
    incident: &Incident,
    response: &Response,
    bindings: &Bindings,
    now: Time,
) -> GraceFacts {
    let first_grace_end = incident.opened_at.after(response.grace.r#for);
    let confirms = response.evaluate_confirm(bindings);
    let streaks = cell.streaks_of(incident.id);
    let awaits_first_probe = streaks.first_sample.is_none() && cell.probes.last_error.is_none();
    GraceFacts {
        complete: streaks.confirming.is_complete(now, &response.grace),
        holds: confirms.as_ref().ok().copied().filter(|_| streaks.first_sample.is_some()),
        until: match streaks.confirming.grace_end(&response.grace) {
            Some(due) if due > now => due,
            None if first_grace_end > now => first_grace_end,
            Some(_) | None => next_sample_time(cell, now),
        },
        is_new_incident: now < first_grace_end || awaits_first_probe,
        verdict: match component_for(response.about).verdict(cell, &incident.subject) {
            (verdict, _) if verdict.is_empty() => verdict_line(None),
            (verdict, why) => format!("{}: {why}", verdict.replace('_', " ")),
        },
        missing: confirms.err().map(|error| missing_reading_or_error(&error)),
    }
}

/// The earliest time at which the next probe can deliver a sample.
fn next_sample_time(cell: &Cell, now: Time) -> Time {
    cell.probes.probe_due.max(now.after(MIN_SAMPLE_WAIT))
}

/// The properties of a playbook and its run that select and configure the guards.
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(in crate::cell) struct GuardInputs {
    /// What the playbook may destroy.
    pub destroys: DestructionLevel,
    /// The members that it destroys, if `destroys` is `member`.
    pub destroyed: Vec<MemberName>,
    /// The harm that it can do.
    pub harm: Harm,
    /// Whether it restores a backup.
    pub needs_no_survivor: bool,
    /// Whether it does so over a running cluster.
    pub is_roll_back: bool,
    /// True if an approver decides on the loss budget, unacknowledged losses and the daily limit, so that these guards
    /// are omitted. False if they are enforced.
    pub approver_decides: bool,
    /// The source of the loss estimate.
    pub loss: LossEstimateSource,
    /// The text of the pause that a manual run has overridden.
    pub despite_pause: Option<String>,
    /// Until when a manual run has overridden maintenance windows.
    pub despite_maintenance: Option<Time>,
    /// Whether the playbook changes nothing, and so may run in `observe` mode.
    pub only_reads: bool,
    /// The guards of the repair component, such as a node, which apply whatever the playbook declares.
    pub component_guards: Vec<Guard>,
}

/// The source of the loss estimate for the guards.
pub(in crate::cell) enum LossEstimateSource {
    /// The estimated data loss if the cluster is rebuilt from the survivor that the run chose. `None` if the run chose
    /// none, or the cluster's state before the outage is not stored.
    Chosen(Option<Box<Loss>>),
    /// No survivor is chosen yet, so the loss is estimated from the probe. If a member must be stopped to read its
    /// revision, the loss budget is not checked until the `approve` step.
    FromProbe,
}

impl GuardInputs {
    /// The guard inputs for a run that has not started yet. The guards on data loss, such as the loss budget, are left
    /// out, so that the run can prepare and then request approval.
    pub(in crate::cell) fn at_dispatch(
        destroys: DestructionLevel,
        destroyed: Vec<MemberName>,
        steps: &[Step],
    ) -> Self {
        Self {
            destroys,
            destroyed,
            harm: Harm::Some,
            needs_no_survivor: destroys == DestructionLevel::Data && needs_no_survivor(steps),
            is_roll_back: destroys == DestructionLevel::Data && is_roll_back(steps),
            approver_decides: true,
            loss: LossEstimateSource::FromProbe,
            despite_pause: None,
            despite_maintenance: None,
            only_reads: false,
            component_guards: Vec::new(),
        }
    }
}

/// The guards that a playbook's declarations require, each evaluated against `probe`.
pub(in crate::cell) fn playbook_guards(
    cell: &Cell,
    guard_inputs: &GuardInputs,
    probe: Option<&Observation>,
) -> Vec<Guard> {
    if guard_inputs.destroys == DestructionLevel::Nothing {
        return Vec::new();
    }
    let destroys_data = guard_inputs.destroys == DestructionLevel::Data;
    // Skip the version check when restoring a cluster that quorate has no record of. No version is stored, and the
    // restore opens no member's existing data.
    let probe_for_versions = probe.filter(|_| !restores_total_loss(cell, guard_inputs, probe));
    let mut guards =
        vec![version_guard(cell, probe_for_versions), tools_capability_guard(cell, guard_inputs)];
    if destroys_data && !guard_inputs.needs_no_survivor {
        let exists = voters(probe).any(|(_, m)| holds_data(m) || may_hold_data(m));
        guards.push(Guard::Survivor { exists });
    }
    let may_replace_damaged =
        guard_inputs.approver_decides && guard_inputs.destroys == DestructionLevel::Member;
    let damaged = if may_replace_damaged { cell.damaged_members() } else { BTreeMap::new() };
    guards.push(permanence_guard(probe, guard_inputs, &damaged));
    guards.extend(cell.unfenceable_voter_guard(probe.filter(|_| destroys_data)));
    if destroys_data && !guard_inputs.approver_decides {
        guards.extend(cell.unverifiable_rebuild_risks(probe).map(Guard::UncheckableRisk));
        guards.extend(loss_budget_guard(cell, guard_inputs, probe));
        guards.push(Guard::LossOpen(cell.state.oldest_unacknowledged_loss().map(|loss| loss.id)));
        guards.push(Guard::DailyLimit(cell.state.last_automatic_destructive_run()));
    }
    let own_store =
        "quorate's journal is in a data directory of this cluster, so a repair could destroy it.";
    guards.push(Guard::OwnStore(cell.setup.store_on_target.then_some(own_store)));
    guards
}

/// Whether the playbook restores a backup of a cluster that quorate has no record of, and whose members are all
/// attested as lost.
fn restores_total_loss(
    cell: &Cell,
    guard_inputs: &GuardInputs,
    probe: Option<&Observation>,
) -> bool {
    guard_inputs.needs_no_survivor
        && !guard_inputs.is_roll_back
        && cell.probes.last_known.is_none()
        && probe.is_some_and(|probe| probe.judgement.is_lost() == Some(true))
}

fn voters(probe: Option<&Observation>) -> impl Iterator<Item = (&MemberName, &MemberState)> {
    probe.into_iter().flat_map(|probe| &probe.judgement.members).filter(|(_, member)| member.voter)
}

fn holds_data(member: &MemberState) -> bool {
    member.alive == Some(true) || member.data == Some(DataState::Present)
}

/// Whether a member may still have its data: the probe could not read it, and the member is not permanently lost.
/// Treating such data as gone would suggest restoring a backup over a cluster that is only unreachable or unmounted.
fn may_hold_data(member: &MemberState) -> bool {
    member.data.is_none() && member.permanence.is_none()
}

fn version_guard(cell: &Cell, probe: Option<&Observation>) -> Guard {
    Guard::Version(probe.map_or(Ok(()), |probe| {
        let tools = cell.probes.tools.as_ref().and_then(|tools| tools.as_ref().ok());
        check_version_compatibility(
            probe,
            &cell.quiesced_members(),
            cell.probes.last_known.as_deref(),
            tools,
        )
    }))
}

fn tools_capability_guard(cell: &Cell, guard_inputs: &GuardInputs) -> Guard {
    Guard::Capability(match (&cell.probes.tools, &guard_inputs.loss) {
        (Some(tools), _) => tools.as_ref().map(drop).map_err(Clone::clone),
        // The tools were checked before the run started. The result is missing only because quorate has restarted
        // since.
        (None, LossEstimateSource::Chosen(_)) => Ok(()),
        (None, LossEstimateSource::FromProbe) => {
            Err("The etcd tools have not been checked yet.".into())
        }
    })
}

/// The guard that requires down voters to be permanently lost.
///
/// Missing data suffices only if the host is reachable, so that the member can be fenced. Otherwise it takes an
/// attestation. If the playbook names members to destroy, exactly those are checked, even if they are alive or not
/// voters. The `damaged` members count as lost if their hosts are reachable. A roll-back fences every member that it
/// can reach, so only the others must be lost.
fn permanence_guard(
    probe: Option<&Observation>,
    guard_inputs: &GuardInputs,
    damaged: &BTreeMap<MemberName, String>,
) -> Guard {
    let is_reachable = |m: &MemberState| {
        probe.and_then(|probe| probe.evidence.hosts.get(&m.host)).is_none_or(|host| host.reachable)
    };
    let is_permanently_lost = |m: &MemberState| match m.permanence {
        Some(Permanence::DiskGone | Permanence::DataGone) => is_reachable(m),
        Some(Permanence::Attested) => true,
        None => false,
    };
    // A member whose data is gone can still fail this guard. If its process state is unknown, say so and why.
    let unknown_process_note = |name: &MemberName, member: &MemberState| {
        let readings = probe?.evidence.members.get(name)?;
        let ReadingValue::Unknown { detail, .. } = &readings.process.answer else { return None };
        member.permanence.map(|_| format!("; its process state is unknown: {detail}"))
    };
    let unstarted = probe.map_or_default(|probe| probe.judgement.unstarted_voters());
    let must_be_lost = |name: &MemberName, member: &MemberState| match guard_inputs.destroys {
        DestructionLevel::Member if !guard_inputs.destroyed.is_empty() => {
            guard_inputs.destroyed.contains(name)
        }
        DestructionLevel::Data if guard_inputs.is_roll_back => {
            member.voter && member.alive != Some(true) && !is_reachable(member)
        }
        DestructionLevel::Nothing | DestructionLevel::Member | DestructionLevel::Data => {
            // A voter that never started has no data to return with, so it need not be permanently lost.
            // `Cell::unverifiable_rebuild_risks` requires an operator's approval for dropping it instead.
            let never_ran = unstarted.contains(&name) && !member.may_run;
            member.voter && member.alive != Some(true) && !member.stranded && !never_ran
        }
    };
    let all = probe.into_iter().flat_map(|probe| &probe.judgement.members);
    let not_proven_lost = all.filter(|(name, member)| {
        must_be_lost(name, member)
            && !is_permanently_lost(member)
            && !(damaged.contains_key(*name) && is_reachable(member))
    });
    let may_return = not_proven_lost.map(|(name, member)| {
        format!("{name}: {}{}", member.why, unknown_process_note(name, member).unwrap_or_default())
    });
    let is_known = |name: &&MemberName| {
        probe.is_none_or(|probe| probe.judgement.members.contains_key(name.as_str()))
    };
    let unknown = guard_inputs.destroyed.iter().filter(|name| !is_known(name));
    let unknown = unknown.map(|name| format!("{name}: not in the cluster or the inventory"));
    let may_return = may_return.chain(unknown).collect();
    Guard::Permanence { may_return }
}

/// The loss budget guard. `None` while no survivor is chosen and a voter with data has an unknown revision, since that
/// voter must be read first.
fn loss_budget_guard(
    cell: &Cell,
    guard_inputs: &GuardInputs,
    probe: Option<&Observation>,
) -> Option<Guard> {
    let loss = match &guard_inputs.loss {
        LossEstimateSource::Chosen(loss) => loss.as_deref(),
        LossEstimateSource::FromProbe => {
            if voters(probe).any(|(_, m)| holds_data(m) && m.revision.is_none()) {
                return None;
            }
            probe.and_then(|probe| probe.loss.as_ref())
        }
    };
    let unknown = || Err("the possible data loss is unknown".to_owned());
    let budget = cell.inventory().loss_budget;
    Some(Guard::LossBudget(loss.map_or_else(unknown, |loss| loss.check_within_budget(budget))))
}

/// Passes the facts of a manual run to `judge`: those of the guards of the response that uses its playbook, except the
/// guards in `overrides`.
pub(in crate::cell) fn with_manual_run_facts<T>(
    cell: &Cell,
    (playbook, plan, run_subject): (&Playbook, &Plan, &RunSubject<'_>),
    overrides: &[Reason],
    now: Time,
    judge: impl FnOnce(&Facts<'_>) -> T,
) -> T {
    let only_reads = playbook.only_reads();
    let (mut guards, mut ledger) = (decision::no_guards(), Ledger::default());
    if !only_reads && !only_backs_up(&plan.steps) {
        // Read-only playbooks and backups have no rate limits.
        guards = run_subject.guard_settings();
        // Playbooks without a response share one attempt history but are unrelated, so that history is ignored.
        let attempts = |response| {
            cell.attempts_for((response, &run_subject.subject), Some(&plan.playbook), now)
        };
        ledger = run_subject.response.map(AsRef::as_ref).map_or_default(attempts);
        ledger.unhealthy_since =
            ledger.unhealthy_since.or_else(|| run_subject.unhealthy_since(cell));
    }
    let is_overridden = |reason| overrides.contains(&reason);
    if is_overridden(Reason::Cooldown) {
        guards.cooldown = Duration::ZERO;
    }
    // Skip the time for which the subject must be unhealthy if the operator overrode it. Also skip it for a playbook
    // that always needs approval, such as a drain, which may be run on a healthy subject.
    if is_overridden(Reason::Tolerance) || run_subject.is_last_resort(plan) {
        guards.tolerance = Duration::ZERO;
    }
    if is_overridden(Reason::Attempts) {
        guards.attempts.max = u32::MAX;
    }
    if is_overridden(Reason::Backoff) {
        ledger.failures = 0;
        if run_subject.response.is_some_and(|response| response.retries(&plan.playbook)) {
            ledger.recent.retain(|attempt| !attempt.is_failure());
        }
    }
    if is_overridden(Reason::Approval) {
        ledger.denials = 0;
    }
    let mut guard_inputs =
        GuardInputs::at_dispatch(plan.destroys, plan.members_at_risk.clone(), &plan.steps);
    // Only `ManualPlan::needed_overrides` overrides this. Tools that were never checked then count as usable, but a
    // failed check still blocks.
    if is_overridden(Reason::Capability) {
        guard_inputs.loss = LossEstimateSource::Chosen(None);
    }
    let despite_pause = pause_text(cell, now).filter(|_| is_overridden(Reason::Paused));
    // Limits on unavailable nodes are checked later, before the run's first change.
    let mut component_guards = if only_reads {
        Vec::new()
    } else {
        run_subject.component_guards(cell, /* approver_decides */ true)
    };
    component_guards.retain(|guard| {
        !(is_overridden(Reason::Maintenance) && matches!(guard, Guard::NotExcluded(_)))
    });
    // Backups and drills do not change the cluster, so `observe` mode allows them, as it does on a schedule.
    let only_reads = only_reads
        || (playbook.may_be_scheduled()
            && playbook.action_calls().iter().any(|call| call.traits.has_measurements));
    let despite_maintenance = is_overridden(Reason::Maintenance).then_some(Time::MAX);
    let harm = cell.harm_of(plan.destroys, &plan.steps);
    let guard_inputs = GuardInputs {
        harm,
        despite_pause,
        despite_maintenance,
        only_reads,
        component_guards,
        ..guard_inputs
    };
    let limits = (&ledger, &guards);
    judge(&facts_without_incident(
        cell,
        run_subject.component(),
        cell.last_observation(),
        &guard_inputs,
        now,
        conflicting_run(cell, plan, run_subject),
        limits,
    ))
}

/// Evaluates the guards for a run in progress, against the run's own probe. Cooldown, backoff and the attempt limit
/// were checked before it started.
pub(in crate::cell) fn active_run_decision(
    cell: &Cell,
    component: &dyn Component,
    probe: &Observation,
    guard_inputs: &GuardInputs,
    now: Time,
) -> Decision {
    let foreign_claim = cell.foreign_claim(probe).map(ToString::to_string);
    let conflict = foreign_claim.map(|text| Conflict { text, needs_operator: false });
    let limits = (&Ledger::default(), &decision::no_guards());
    decision::decide(&facts_without_incident(
        cell,
        component,
        Some(probe),
        guard_inputs,
        now,
        conflict,
        limits,
    ))
}

/// The facts for a decision without an incident.
pub(in crate::cell) fn facts_without_incident<'a>(
    cell: &Cell,
    component: &dyn Component,
    probe: Option<&'a Observation>,
    guard_inputs: &GuardInputs,
    now: Time,
    conflict: Option<Conflict>,
    (ledger, guards): (&'a Ledger, &'a Guards),
) -> Facts<'a> {
    Facts {
        now,
        ever_healthy: component
            .ever_healthy(cell)
            .map(|seen| seen || restores_total_loss(cell, guard_inputs, probe)),
        isolation: guard_inputs.harm.objection(probe, guard_inputs.approver_decides),
        paused: pause_message(cell, now, guard_inputs.despite_pause.as_ref()),
        maintenance: cell.maintenance_end(guard_inputs.despite_maintenance, now),
        silenced: false,
        inhibited: None,
        grace: GraceFacts {
            complete: true,
            // A non-destructive playbook cannot harm a healthy cluster, so the probe need not confirm the fault. It
            // only has to have a result. A roll-back repairs no fault that a probe could show, and the safety check
            // `planned-stop` decides whether the cluster may be stopped.
            holds: if guard_inputs.destroys == DestructionLevel::Nothing
                || guard_inputs.is_roll_back
            {
                probe.map(|_| true)
            } else {
                component.justifies_destruction(probe, guard_inputs.destroys)
            },
            until: now,
            is_new_incident: false,
            verdict: verdict_line(probe),
            missing: None,
        },
        has_rung: true,
        rung_due_at: now,
        conflict,
        ledger,
        guards,
        playbook_guards: {
            let of_playbook = playbook_guards(cell, guard_inputs, probe);
            guard_inputs.component_guards.iter().cloned().chain(of_playbook).collect()
        },
        observe_mode_playbook: (cell.inventory().mode == Mode::Observe && !guard_inputs.only_reads)
            .then(|| "this playbook".to_owned()),
    }
}

pub(in crate::cell) fn pause_text(cell: &Cell, now: Time) -> Option<String> {
    cell.state.pause(now).map(|pause| {
        let until = pause.until.map_or(String::new(), |until| format!(" until {until}"));
        format!("paused by {}{until}: {}", pause.attribution.by, pause.attribution.reason)
    })
}

/// Describes the pause in force, unless it is the one that a manual run has overridden. `overridden` is the
/// [`pause_text`] stored with that run. Pauses are compared by that text, so its wording must not change.
pub(in crate::cell) fn pause_message(
    cell: &Cell,
    now: Time,
    overridden: Option<&String>,
) -> Option<String> {
    let pause = cell.state.pause(now).filter(|_| pause_text(cell, now).as_ref() != overridden)?;
    let until = pause.until.map(|until| format!(" until {}", crate::base::text::time(until)));
    let (by, reason) = (&pause.attribution.by, &pause.attribution.reason);
    Some(format!("Repairs are paused by {by}{}: {reason}", until.unwrap_or_default()))
}

fn verdict_line(probe: Option<&Observation>) -> String {
    probe.map_or("not probed yet".to_owned(), |probe| {
        format!("{}: {}", probe.judgement.quorum.label().replace('_', " "), probe.judgement.reason)
    })
}

#[cfg(test)]
mod tests;
