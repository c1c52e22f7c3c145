//! Starts scheduled playbooks, such as backups, drills and defragmentations.
//!
//! A scheduled run locks the control plane, and gives way to any repair that needs that lock. The repair guards and
//! the cluster's mode apply only to upkeep, because the other playbooks do not change the cluster. A pause stops
//! everything but backups.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{IncidentHandler, subject::RunSubject};
use crate::{
    base::{
        id::{PlaybookName, RunId},
        time::{Time, format_duration},
    },
    cell::{
        Cell,
        admit::{
            decision::decide,
            guards::{decision_with_conflict, with_manual_run_facts},
            policy::Trigger,
        },
        respond::variables::response_bindings,
    },
    etcd::backups::takes_backups,
    incident::{
        Incident,
        reason::{DecisionAction, Reason},
    },
    inventory::Mode,
    journal::{record::Record, routine::PendingUpload},
    maintenance::current_window_end,
    rules::{action::ChangeScope, expr::Value, playbook::model::Playbook},
    run::{
        event::{Outcome, RunEvent, RunRecord},
        plan::{Plan, RequestedRunSettings},
        state::Run,
    },
};

impl Cell {
    /// Whether a repair needs the control plane now or soon, so that a scheduled run must give way. An incident that
    /// would be blocked even with no run open does not count.
    pub(in crate::cell) fn is_control_plane_needed(&self, now: Time) -> bool {
        let would_ask = |incident: &Incident| {
            let reason = incident.decision.as_ref().and_then(|it| it.reason.as_deref());
            let response = self.setup.rules.responses.get(&incident.subject.response);
            response.filter(|_| reason == Some(Reason::Conflict.label())).is_some_and(|response| {
                let (rung, decision) =
                    decision_with_conflict(None, self, incident.id, response, now);
                let request = || self.rung_request(incident.id, response, &rung?.1);
                decision.action == DecisionAction::Ask
                    && request().is_some_and(|it| it.scope.locks_cluster_or_control_plane())
            })
        };
        self.is_wide_repair_queued()
            || self.state.open_incidents().any(would_ask)
            || self.last_observation().is_none_or(|probe| probe.judgement.lacks_quorum())
    }

    /// Why scheduled upkeep that has not changed anything yet is too late to do so, as after a late approval.
    pub(in crate::cell) fn missed_window_reason(&self, run: &Run, now: Time) -> Option<String> {
        let is_late = run.plan.is_scheduled_upkeep()
            && !run.has_changed(ChangeScope::affects_cluster)
            && !self.is_in_schedule_window(&run.plan.playbook, now);
        is_late.then(|| {
            "The schedule's time window has ended. The playbook runs again in the next one."
                .to_owned()
        })
    }

    fn is_in_schedule_window(&self, playbook: &PlaybookName, now: Time) -> bool {
        let windows = self.inventory().schedule_windows.iter().find(|(name, _)| name == playbook);
        windows.is_none_or(|(_, windows)| current_window_end(windows, now).is_some())
    }

    /// Plans a backup or drill, or the retry of a backup's upload. `None` while another run is in its way.
    fn plan_routine(
        &self,
        playbook: &Playbook,
        upload: Option<&PendingUpload>,
        now: Time,
    ) -> Option<(Plan, Mode)> {
        let mut plan = self.plan(playbook, BTreeMap::new()).ok()?;
        let cluster = self.inventory();
        let is_possible = |upload: &&PendingUpload| {
            cluster.etcd.backups.s3.is_some()
                && upload.members.iter().all(|name| cluster.member(name.as_str()).is_some())
        };
        plan.manual_or_scheduled = Some(RequestedRunSettings {
            is_routine: true,
            pending_upload: upload.filter(is_possible).cloned(),
            ..RequestedRunSettings::default()
        });
        let run_subject = self.subject_from_plan_nodes(&plan);
        plan.scope = self.run_scope(&plan, &run_subject, now);
        let is_free =
            self.blocking_run(&self.plan_request(&run_subject, &plan, Mode::Auto)).is_none();
        is_free.then_some((plan, Mode::Auto))
    }

    /// Plans upkeep, with the guards, parameters and mode of the response that uses the playbook. `None` while a guard
    /// blocks it or a voter is missing.
    fn plan_upkeep(&self, playbook: &Playbook, every: Duration, now: Time) -> Option<(Plan, Mode)> {
        // A denied, unanswered or failed run is not repeated within the interval, since each would ask again.
        let was_tried = self.state.runs.values().any(|run| {
            let has_yielded = matches!(run.finished, Some((Outcome::Cancelled, ..)))
                && run.approval_failure().is_none();
            run.plan.is_routine()
                && run.plan.playbook == playbook.name
                && now.since(run.started_at) < every
                && !has_yielded
        });
        let mut members = self.last_observation()?.judgement.members.values();
        if was_tried || members.any(|member| member.voter && member.follows != Some(true)) {
            return None;
        }
        let params = self.setup.rules.manual_params(&playbook.name, BTreeMap::new());
        let mut plan = self.plan(playbook, params).ok()?;
        let run_subject = self.manual_plan_subject(&plan, now);
        plan.manual_or_scheduled = Some(RequestedRunSettings {
            response: run_subject.response.map(|response| response.name.clone()),
            labels: run_subject.subject.labels.clone(),
            is_routine: true,
            ..RequestedRunSettings::default()
        });
        plan.scope = self.run_scope(&plan, &run_subject, now);
        let trigger = Trigger::Schedule(run_subject.response.map(AsRef::as_ref));
        let mode = self.decide_plan_mode(&run_subject, &plan, trigger).mode;
        if mode == Mode::Propose && self.would_skip_every_member(&run_subject, &plan, now) {
            return None;
        }
        let decision =
            with_manual_run_facts(self, (playbook, &plan, &run_subject), &[], now, decide);
        (mode != Mode::Observe && decision.action == DecisionAction::Run).then_some((plan, mode))
    }

    /// Whether a defragmentation would gain nothing, so that it is not worth a request.
    fn would_skip_every_member(
        &self,
        run_subject: &RunSubject<'_>,
        plan: &Plan,
        now: Time,
    ) -> bool {
        plan.params.get("skip_small") == Some(&Value::Bool(true)) && {
            let variables = response_bindings(self, &run_subject.subject, &[], now).values;
            let list = |name| variables.get("etcd")?.get(name)?.as_list();
            list("unfragmented").is_some_and(|skipped| Some(skipped) == list("voters"))
        }
    }
}

impl IncidentHandler<'_> {
    /// Starts the first scheduled playbook that is due. Called after a probe and the decisions that follow it.
    pub(in crate::cell) fn start_scheduled_playbook(&mut self) {
        let cell = &self.draft.cell;
        let needs_quorum = cell.inventory().has_etcd();
        // Behind a load balancer, no probe ever shows a quorum, but a backup can still work.
        let has_never_seen_quorum = cell.inventory().etcd.discovery.is_some()
            && !cell.inventory().etcd.members.is_empty()
            && cell.probes.last_known.is_none();
        let probe = cell.last_observation().filter(|probe| {
            !needs_quorum
                || probe.judgement.has_quorum()
                || (has_never_seen_quorum
                    && probe.judgement.members.values().all(|one| one.follows.is_none()))
        });
        let Some(probe) = probe else { return };
        if cell.is_stopping
            || cell.is_control_plane_needed(self.draft.now)
            || cell.foreign_claim(probe).is_some()
        {
            return;
        }
        let now = self.draft.now;
        let history_began = cell.state.history_began_at(now);
        let due = cell.inventory().schedule.iter().find_map(|(name, every)| {
            let last = cell.state.routines.get(name);
            let playbook = cell.setup.rules.playbooks.get(name).filter(|_| {
                last.is_none_or(|last| last.next_due_time(*every, history_began) <= now)
                    && cell.is_in_schedule_window(name, now)
                    && (cell.state.pause(now).is_none() || takes_backups(&cell.setup.rules, name))
            })?;
            let planned = if playbook.may_be_scheduled() {
                let upload = last.and_then(|last| last.upload_to_retry(*every, history_began, now));
                cell.plan_routine(playbook, upload, now)
            } else if playbook.is_database_maintenance() {
                cell.plan_upkeep(playbook, *every, now)
            } else {
                None
            };
            Some((planned?, *every))
        });
        let Some(((plan, mode), every)) = due else { return };
        let event = RunEvent::RunStarted {
            incident: None,
            plan: Arc::new(plan),
            mode: mode.into(),
            by: format!("the schedule, every {}", format_duration(every)),
        };
        let run = RunId(self.draft.cell.ids.next_id(self.draft.now));
        self.draft.apply_record(Record::Run(RunRecord { run, event }));
    }
}
