//! Orders the repairs that wait, and works out which of them may start.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    budget::BudgetUsage,
    request::{OpenRun, RepairPriority, RunRequest},
    wait::{QueueEntry, Wait, Waiter},
};
use crate::{
    base::{
        id::{IncidentId, ResponseName, RunId},
        shared::{SharedMap, SharedSet},
        time::Time,
    },
    cell::Cell,
    run::state::Run,
};

/// How long node repairs may overtake a less urgent repair that needs the whole cluster. The time restarts whenever
/// such a repair ends, so that a backlog of them cannot shut out the node repairs either.
const OVERTAKING_MAX: Duration = Duration::from_mins(5);

/// An incident that only other runs or the budgets keep from starting a run.
#[derive(Clone, Debug)]
pub(super) struct QueuedIncident {
    /// The index of the rung that would run.
    pub(super) rung: usize,
    pub(super) request: Arc<RunRequest>,
    pub(super) since: Time,
    /// Whether a run that locked the control plane or the whole cluster has ended since the incident was last
    /// evaluated. That run may have changed any verdict.
    pub(super) is_outdated: bool,
}

/// A cluster's queue. It is kept in memory only: after a restart, probes confirm the incidents again.
#[derive(Clone, Debug, Default)]
pub(in crate::cell) struct RunQueue {
    pub(super) incidents: SharedMap<IncidentId, QueuedIncident>,
    /// The working runs that were given their locks.
    pub(super) admitted: SharedSet<RunId>,
    /// The entries that had to wait at the last review, in order.
    pub(super) waiting: Arc<Vec<QueueEntry>>,
    /// When a run last released the whole cluster.
    cluster_released_at: Time,
    /// When a run last ended that locked the whole cluster or the control plane.
    pub(super) wide_run_ended_at: Option<Time>,
}

impl RunQueue {
    pub(super) fn is_admitted(&self, run: RunId) -> bool {
        self.admitted.contains(&run)
    }

    pub(in crate::cell) fn is_empty(&self) -> bool {
        self.incidents.is_empty() && self.waiting.is_empty()
    }

    pub(in crate::cell) fn remove_incident(&mut self, id: IncidentId) {
        self.incidents.remove_mut(&id);
    }

    /// Drops the queued incidents, so that they are planned again under new rules.
    pub(in crate::cell) fn clear_incidents(&mut self) {
        self.incidents = SharedMap::new_sync();
    }

    /// Withdraws the admission of a run that has stopped working: it has ended, parked or requested approval.
    pub(in crate::cell) fn release(&mut self, run: &Run, now: Time) {
        self.admitted.remove_mut(&run.id);
        let scope = &run.plan.scope;
        if scope.is_exclusive() {
            self.cluster_released_at = now;
        }
        if run.finished.is_some() && scope.locks_cluster_or_control_plane() {
            self.wide_run_ended_at = Some(now);
            let queued = self.incidents.iter();
            self.incidents = queued
                .map(|(id, one)| (*id, QueuedIncident { is_outdated: true, ..one.clone() }))
                .collect();
        }
    }
}

/// An incident or run that wants to work.
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
struct Candidate<'c> {
    waiter: Waiter,
    request: &'c RunRequest,
    since: Time,
    /// The number of runs that its incident has had, and when the incident was confirmed.
    seniority: (usize, Time),
    /// Whether it reserves budget when it starts. A run that will only request approval does not.
    will_act: bool,
    /// Whether it waits for room in the budget. A manual run requests approval instead.
    obeys_budget: bool,
    /// Whether it counts towards its response's `concurrency`.
    counts_towards_concurrency: bool,
    is_outdated: bool,
}

/// The result of reviewing the queue.
#[derive(Default)]
pub(super) struct QueueReview {
    /// What may start now, in order.
    pub(super) starting: Vec<Waiter>,
    pub(super) waiting: Vec<QueueEntry>,
}

/// What the open runs, and the candidates that were reviewed so far, have taken.
struct Allocation<'c> {
    cell: &'c Cell,
    open: &'c [OpenRun<'c>],
    /// The candidates that start now, or that later ones may not overtake.
    ahead: Vec<(Waiter, &'c RunRequest)>,
    /// The number of working runs of each response.
    working: BTreeMap<&'c ResponseName, usize>,
    /// The number of runs of each response that would count as working if they did not wait for a worker to boot.
    booting: BTreeMap<&'c ResponseName, usize>,
    budget: BudgetUsage<'c>,
}

impl Cell {
    /// The repairs that wait for a lock or a budget, in the order in which they are served.
    pub fn queue(&self) -> &[QueueEntry] {
        &self.queue.waiting
    }

    /// The place in the queue of an incident or a run.
    pub fn queue_entry(&self, waiter: Waiter) -> Option<&QueueEntry> {
        self.queue.waiting.iter().find(|entry| entry.waiter == waiter)
    }

    /// Whether a run wants to continue, but has yet to be given its locks.
    pub fn needs_admission(&self, run: &Run) -> bool {
        run.is_active()
            && !run.is_awaiting_approval()
            && run.unwind.is_none()
            && run.approval_failure().is_none()
            && !self.holds_locks(run)
    }

    /// The requests of the queued incidents and runs.
    pub(in crate::cell) fn queued_requests(
        &self,
    ) -> impl Iterator<Item = (Waiter, Arc<RunRequest>)> {
        let incidents = self
            .queue
            .incidents
            .iter()
            .map(|(id, queued)| (Waiter::Incident(*id), queued.request.clone()));
        let runs = self.queue.waiting.iter().filter_map(|entry| match entry.waiter {
            Waiter::Run(id) => self.state.runs.get(&id),
            Waiter::Incident(_) => None,
        });
        incidents.chain(runs.map(|run| (Waiter::Run(run.id), Arc::new(self.request_of_run(run)))))
    }

    /// Whether a queued repair needs the control plane or the whole cluster, and waits only for working runs.
    pub(in crate::cell) fn is_wide_repair_queued(&self) -> bool {
        let overtakable = self.queue.waiting.iter().filter(|entry| entry.may_be_overtaken);
        let overtakable: BTreeSet<Waiter> = overtakable.map(|entry| entry.waiter).collect();
        self.queued_requests().any(|(waiter, request)| {
            request.scope.locks_cluster_or_control_plane() && !overtakable.contains(&waiter)
        })
    }

    /// Works out which queued incidents and runs may start now, and why the others wait.
    pub(super) fn review_queue(&self, now: Time) -> QueueReview {
        let mut review = QueueReview::default();
        if self.queue.incidents.is_empty()
            && !self.state.open_runs().any(|run| self.needs_admission(run))
        {
            return review;
        }
        let open: Vec<_> = self.state.open_runs().map(|run| self.open_run_state(run)).collect();
        let mut allocation = Allocation::new(self, &open, now);
        for candidate in self.ordered_candidates(&open, now) {
            let Some((wait, may_be_overtaken)) = allocation.allocate(&candidate) else {
                review.starting.push(candidate.waiter);
                continue;
            };
            review.waiting.push(QueueEntry {
                position: review.waiting.len() + 1,
                waiter: candidate.waiter,
                response: candidate.request.subject.response.clone(),
                since: candidate.since,
                wait,
                may_be_overtaken,
            });
        }
        review
    }

    /// The candidates by priority, then by fewest earlier runs, then by the oldest confirmation. Within a priority,
    /// runs precede incidents, because an operator may be watching them.
    fn ordered_candidates<'c>(&'c self, open: &'c [OpenRun<'c>], now: Time) -> Vec<Candidate<'c>> {
        let runs = open.iter().filter(|one| self.needs_admission(one.run)).map(|one| {
            let since = one.run.queued_since();
            Candidate {
                waiter: Waiter::Run(one.run.id),
                request: &one.request,
                since,
                seniority: (0, since),
                will_act: one.will_act(),
                obeys_budget: one.request.is_unattended && one.run.incident.is_some(),
                counts_towards_concurrency: self.counts_towards_concurrency(one.run),
                is_outdated: false,
            }
        });
        let incidents = self.queue.incidents.iter().filter_map(|(id, queued)| {
            let incident = self.state.incidents.get(id)?;
            Some(Candidate {
                waiter: Waiter::Incident(*id),
                request: &queued.request,
                since: queued.since,
                seniority: (incident.runs.len(), incident.confirmed_at.unwrap_or(queued.since)),
                will_act: queued.request.is_unattended,
                obeys_budget: queued.request.is_unattended,
                counts_towards_concurrency: true,
                is_outdated: queued.is_outdated,
            })
        });
        let mut all: Vec<_> = runs.chain(incidents).collect();
        all.sort_by_key(|one| {
            let waited = now.since(one.since.max(self.queue.cluster_released_at));
            let is_overdue = one.request.scope.is_exclusive() && waited >= OVERTAKING_MAX;
            let priority = one.request.priority;
            let priority = if is_overdue { priority.min(RepairPriority::Nodes) } else { priority };
            (
                priority,
                !is_overdue,
                one.request.impact,
                matches!(one.waiter, Waiter::Incident(_)),
                one.seniority,
                one.waiter,
            )
        });
        all
    }

    /// How many runs of a response may work at once. `None` for manual runs without a response.
    fn concurrency_limit(&self, response: &ResponseName) -> Option<usize> {
        let total = self.node_count().unwrap_or(self.inventory().hosts.len());
        Some(
            self.response(response.as_str())?.concurrency.map_or(1, |it| it.limit_for_total(total)),
        )
    }
}

impl OpenRun<'_> {
    fn will_act(&self) -> bool {
        self.request.is_unattended || self.run.approval.is_some()
    }
}

impl<'c> Allocation<'c> {
    /// A run that waits for an operator keeps its locks, but takes no slot and reserves no budget. One that waits for
    /// a worker to boot keeps its locks and its budget.
    fn new(cell: &'c Cell, open: &'c [OpenRun<'c>], now: Time) -> Self {
        let budget = BudgetUsage::new(cell, now);
        let mut allocation = Self {
            cell,
            open,
            ahead: Vec::new(),
            working: BTreeMap::new(),
            booting: BTreeMap::new(),
            budget,
        };
        for one in open.iter().filter(|one| one.holds_locks && !one.run.waits_for_operator()) {
            let counts = cell.counts_towards_concurrency(one.run);
            allocation.count_as_working(&one.request, one.will_act(), counts && !one.awaits_boot);
            *allocation.booting.entry(&one.request.subject.response).or_default() +=
                usize::from(counts && one.awaits_boot);
        }
        allocation
    }

    fn count_as_working(
        &mut self,
        request: &'c RunRequest,
        will_act: bool,
        counts_towards_concurrency: bool,
    ) {
        *self.working.entry(&request.subject.response).or_default() +=
            usize::from(counts_towards_concurrency);
        if will_act {
            self.budget.reserve(&request.scope.disrupts, request.is_unattended);
        }
    }

    /// Gives a candidate all that it needs. Otherwise says why it must wait, and whether later ones may overtake it.
    fn allocate(&mut self, candidate: &Candidate<'c>) -> Option<(Wait, bool)> {
        let Candidate { waiter, request, .. } = *candidate;
        let budget =
            candidate.obeys_budget.then(|| self.budget.wait_for(&request.scope.disrupts)).flatten();
        // Getting its locks would not help a candidate whose budget only an operator can free.
        if let Some(wait @ Wait::Budget { needs_operator: true, .. }) = budget {
            return Some((wait, true));
        }
        if let Some((wait, may_be_overtaken)) = self.lock_wait(candidate) {
            if !may_be_overtaken {
                self.ahead.push((waiter, request));
            }
            return Some((wait, may_be_overtaken));
        }
        let response = &request.subject.response;
        // An approved run may exceed the budget, so only `concurrency` keeps it from joining the nodes that boot.
        let exceeds_budget =
            candidate.will_act && self.budget.shortage(&request.scope.disrupts).is_some();
        let booting = self.booting.get(response).filter(|_| exceeds_budget);
        let working: usize = self.working.get(response).into_iter().chain(booting).sum();
        let limit = self
            .cell
            .concurrency_limit(response)
            .filter(|limit| candidate.counts_towards_concurrency && working >= *limit);
        if let Some(wait) = limit.map(|limit| Wait::Concurrency { limit }).or(budget) {
            return Some((wait, true));
        }
        self.ahead.push((waiter, request));
        self.count_as_working(request, candidate.will_act, candidate.counts_towards_concurrency);
        candidate.is_outdated.then_some((Wait::Probe, false))
    }

    /// The lock that a candidate waits for, and whether later candidates may overtake it. They may if it waits for a
    /// run that needs an operator or a worker's boot. Otherwise that run would hold up repairs beyond its own locks.
    fn lock_wait(&self, candidate: &Candidate<'c>) -> Option<(Wait, bool)> {
        let blocking = self.open.iter().filter_map(|one| {
            let wait = match candidate.waiter {
                Waiter::Run(_) => one.blocks_by_lock(candidate.request),
                Waiter::Incident(_) => one.blocks(candidate.request),
            };
            Some((wait?, one.run.waits_for_operator() || one.awaits_boot))
        });
        // A candidate that waits for a run of its own subject reserves nothing, because that run may itself be queued.
        let blocking = blocking.map(|(wait, may_take_long)| {
            let may_be_overtaken = may_take_long || matches!(wait, Wait::Subject(_));
            (wait, may_be_overtaken)
        });
        blocking.min_by_key(|(_, may_be_overtaken)| !may_be_overtaken).or_else(|| {
            self.ahead.iter().find_map(|(waiter, earlier)| {
                let lock = candidate.request.blocking_lock(&earlier.scope)?.clone();
                Some((Wait::Behind { lock, waiter: *waiter }, false))
            })
        })
    }
}
