//! What a run, or an incident that is ready for one, needs before it may work, and what stands in its way.

use std::sync::Arc;

use super::wait::Wait;
use crate::{
    api_server::verdict::ApiServerVerdict,
    base::id::IncidentId,
    cell::{Cell, respond::subject::RunSubject},
    incident::backoff::Subject,
    inventory::Mode,
    rules::{
        playbook::model::DestructionLevel,
        response::{Impact, RepairComponent, Response, Rung},
    },
    run::{
        plan::Plan,
        scope::{Lock, RunScope},
        state::Run,
    },
};

/// The priority of a repair, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cell) enum RepairPriority {
    /// A repair of etcd's quorum while there is none. It does not wait for runs that cannot touch etcd.
    Quorum,
    /// A repair of the API servers while none answers.
    Outage,
    /// etcd and the API servers.
    ControlPlane,
    /// A node or network repair.
    Nodes,
    /// A repair for a user-defined alert (a `host` or `custom` response).
    UserDefined,
}

/// A run's request for locks and budget. It is unrelated to an approval request.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(in crate::cell) struct RunRequest {
    pub(in crate::cell) subject: Subject,
    about: RepairComponent,
    pub(in crate::cell) scope: RunScope,
    pub(in crate::cell) priority: RepairPriority,
    /// Whether the response requires approval for the playbook in every mode.
    pub(in crate::cell) always_asks: bool,
    /// Whether the run works without an approval.
    pub(super) is_unattended: bool,
    /// The impact of the fault that it repairs. A lower value is more severe.
    pub(in crate::cell) impact: Impact,
    is_backup: bool,
    /// Whether it is a manual or scheduled run whose approval request only an attestation can answer.
    needs_attestation: bool,
}

impl RunRequest {
    /// The lock of `holder` that keeps this request waiting.
    pub(super) fn blocking_lock<'s>(&self, holder: &'s RunScope) -> Option<&'s Lock> {
        if self.priority == RepairPriority::Quorum && !holder.includes_control_plane() {
            return None;
        }
        holder.conflicting_lock(&self.scope)
    }

    /// Whether this request may pass an open run that has only requested approval. A more urgent repair of etcd may,
    /// and so may what needs no approval itself: an equally urgent repair, or a retry in the same incident.
    /// An operator's release of a node's pods passes the other repairs of that node.
    fn overtakes(&self, open: &OpenRun<'_>) -> bool {
        let other = &open.request;
        if self.needs_attestation {
            return !open.run.plan.needs_attestation();
        }
        if self.subject == other.subject {
            return self.is_unattended && open.run.incident.is_some();
        }
        let is_urgent =
            self.impact < other.impact || (self.is_unattended && self.impact == other.impact);
        self.about == RepairComponent::Etcd && self.about == other.about && is_urgent
    }

    /// Whether two requests are about the same thing, even if their responses differ. An open run keeps its subject
    /// even while it holds no lock, so that operators never get two competing approval requests.
    fn shares_subject_with(&self, other: &Self) -> bool {
        let are_repairs = !self.scope.locks.is_empty() && !other.scope.locks.is_empty();
        let is_whole_component = matches!(
            self.about,
            RepairComponent::Etcd | RepairComponent::Api | RepairComponent::Network
        );
        let mut shared = self.scope.locks.intersection(&other.scope.locks);
        self.subject == other.subject
            || (are_repairs && is_whole_component && self.about == other.about)
            || (self.priority != RepairPriority::Quorum
                && shared
                    .any(|lock| !matches!(lock, Lock::Cluster | Lock::ControlPlane | Lock::Serial)))
    }
}

/// An open run, with its request and whether it holds its locks now.
pub(super) struct OpenRun<'c> {
    pub(super) run: &'c Run,
    pub(super) request: RunRequest,
    pub(super) holds_locks: bool,
    /// Whether it waits for a worker to boot.
    pub(super) awaits_boot: bool,
}

impl OpenRun<'_> {
    /// Why a request that has no run yet must wait for this run.
    pub(super) fn blocks(&self, request: &RunRequest) -> Option<Wait> {
        let is_overtaken =
            || !self.holds_locks && self.run.is_awaiting_approval() && request.overtakes(self);
        let subject_wait = || {
            (request.shares_subject_with(&self.request) && !is_overtaken())
                .then_some(Wait::Subject(self.run.id))
        };
        self.blocks_by_lock(request)
            .or_else(subject_wait)
            .filter(|_| !self.lets_backup_pass(request))
    }

    /// A backup only reads the cluster, so it passes a request that has changed nothing, even one that holds locks.
    fn lets_backup_pass(&self, request: &RunRequest) -> bool {
        request.is_backup && self.run.awaits_approval_before_changes()
    }

    pub(super) fn blocks_by_lock(&self, request: &RunRequest) -> Option<Wait> {
        let is_held = self.holds_locks && !self.lets_backup_pass(request);
        let lock = request.blocking_lock(&self.run.plan.scope).filter(|_| is_held)?;
        Some(Wait::Lock { lock: lock.clone(), run: self.run.id })
    }
}

impl Cell {
    /// Whether an open run holds its locks. A rebuild holds them even while it only waits for approval.
    pub fn holds_locks(&self, run: &Run) -> bool {
        run.finished.is_none()
            && (self.queue.is_admitted(run.id)
                || run.plan.destroys == DestructionLevel::Data
                || run.has_used_locks())
    }

    /// The request of a playbook for this subject. `destroys` is the playbook's declaration.
    fn run_request(
        &self,
        run_subject: &RunSubject<'_>,
        destroys: DestructionLevel,
        scope: RunScope,
    ) -> RunRequest {
        RunRequest {
            subject: run_subject.subject.clone(),
            about: run_subject.about,
            scope,
            priority: self.repair_priority(run_subject, destroys),
            always_asks: false,
            is_unattended: false,
            impact: Impact::of_response(&run_subject.subject.response),
            is_backup: false,
            needs_attestation: false,
        }
    }

    /// The part of a rung's request that is known without planning it. `None` if its playbook is not loaded.
    pub(in crate::cell) fn rung_request(
        &self,
        incident: IncidentId,
        response: &Arc<Response>,
        rung: &Rung,
    ) -> Option<RunRequest> {
        let playbook = self.setup.rules.playbooks.get(&rung.playbook)?;
        let run_subject = RunSubject::for_response(
            response,
            self.state.incidents.get(&incident)?.subject.clone(),
        );
        Some(self.run_request(
            &run_subject,
            playbook.destroys,
            self.subject_scope(&run_subject, &playbook.steps),
        ))
    }

    /// The request of a planned run that will work in `mode`.
    pub(in crate::cell) fn plan_request(
        &self,
        run_subject: &RunSubject<'_>,
        plan: &Plan,
        mode: Mode,
    ) -> RunRequest {
        RunRequest {
            always_asks: run_subject.is_last_resort(plan),
            is_unattended: mode == Mode::Auto,
            needs_attestation: plan.manual_or_scheduled.is_some() && plan.needs_attestation(),
            is_backup: plan.is_routine() && !plan.is_scheduled_upkeep(),
            ..self.run_request(run_subject, plan.destroys, plan.scope.clone())
        }
    }

    fn repair_priority(
        &self,
        run_subject: &RunSubject<'_>,
        destroys: DestructionLevel,
    ) -> RepairPriority {
        let repairs_quorum = || {
            (destroys == DestructionLevel::Data
                || run_subject.response.is_some_and(|one| self.repairs_quorum(one)))
                && self.last_observation().is_none_or(|probe| !probe.judgement.has_quorum())
        };
        let is_api_down = || {
            self.last_kubernetes_observation()
                .is_some_and(|seen| seen.servers.verdict == ApiServerVerdict::Down)
        };
        match run_subject.about {
            RepairComponent::Etcd if repairs_quorum() => RepairPriority::Quorum,
            RepairComponent::Api if is_api_down() => RepairPriority::Outage,
            RepairComponent::Etcd | RepairComponent::Api => RepairPriority::ControlPlane,
            RepairComponent::Node | RepairComponent::Network => RepairPriority::Nodes,
            RepairComponent::Host | RepairComponent::Custom => RepairPriority::UserDefined,
        }
    }

    pub(in crate::cell) fn request_of_run(&self, run: &Run) -> RunRequest {
        // An approved run is not unattended, whichever mode it started in.
        let mode = if run.approval.is_some() { Mode::Propose } else { run.mode.into() };
        self.plan_request(&self.subject_of_run(run), &run.plan, mode)
    }

    pub(super) fn open_run_state<'c>(&self, run: &'c Run) -> OpenRun<'c> {
        OpenRun {
            run,
            request: self.request_of_run(run),
            holds_locks: self.holds_locks(run),
            awaits_boot: self.awaits_worker_boot(run),
        }
    }

    /// The open run that keeps a new run with this request from starting, and a sentence that says so.
    pub(in crate::cell) fn blocking_run(&self, request: &RunRequest) -> Option<(&Run, String)> {
        self.state.open_runs().find_map(|run| {
            let wait = self.open_run_state(run).blocks(request)?;
            Some((run, wait.to_string()))
        })
    }

    /// Whether this open run keeps a new run with `request` from starting.
    pub(in crate::cell) fn is_blocked_by(&self, request: &RunRequest, run: &Run) -> bool {
        self.open_run_state(run).blocks(request).is_some()
    }

    /// Whether a repair of a lost quorum would have to wait for this open run.
    pub(in crate::cell) fn blocks_quorum_repair(&self, run: &Run) -> bool {
        run.plan.scope.includes_control_plane()
            && (self.holds_locks(run) || self.subject_of_run(run).about == RepairComponent::Etcd)
    }
}
