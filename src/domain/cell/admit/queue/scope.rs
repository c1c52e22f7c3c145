//! Derives a run's locks from its plan. No declaration in a playbook can shrink them.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::{id::HostName, time::Time},
    cell::{
        Cell,
        respond::{subject::RunSubject, variables::add_node_variables},
    },
    host::voters::Place,
    rules::{
        action::{Call, ChangeScope, Role},
        bindings::{self, Bindings},
        expr::Value,
        playbook::{
            model::{ActionCall, DestructionLevel, Step, StepKind, collect_action_calls},
            traits::StoredArgType,
        },
        response::RepairComponent,
    },
    run::{
        plan::Plan,
        scope::{Lock, RunScope},
        state::Run,
    },
    safety::ActionHistory,
};

/// Whether a call changes a service or data without naming a host, as an HTTP request does.
fn has_unknown_target(call: &ActionCall) -> bool {
    matches!(call.traits.changes, ChangeScope::Service | ChangeScope::Data)
        && !call.args.contains_key("host")
}

impl Cell {
    /// The scope of a run with this plan and subject.
    pub(in crate::cell) fn run_scope(
        &self,
        plan: &Plan,
        run_subject: &RunSubject<'_>,
        now: Time,
    ) -> RunScope {
        let mut scope = self.subject_scope(run_subject, &plan.steps);
        if scope.locks.is_empty() {
            return scope;
        }
        if plan.is_routine() {
            // A backup or drill writes only quorate's own files, so it only has to exclude control plane repairs.
            return RunScope { locks: [Lock::ControlPlane].into(), ..scope };
        }
        if plan.destroys == DestructionLevel::Data || plan.is_rebuild() {
            scope.locks.extend(RunScope::default().locks);
        }
        for node in plan.nodes.keys() {
            self.lock_node(node.as_str(), &mut scope.locks);
        }
        // A repair of the API servers picks its hosts from probes. They are control plane hosts, which its lock covers,
        // and `uncovered_host` refuses any other.
        let are_hosts_known =
            self.lock_step_targets(&plan.steps, &plan.params, now, &mut scope.locks);
        if !are_hosts_known && run_subject.about != RepairComponent::Api {
            scope.locks.extend(RunScope::default().locks);
        }
        let calls = collect_action_calls(&plan.steps);
        // Without `concurrency`, the response does not promise that its HTTP requests affect only the subject, so they
        // may affect etcd.
        if (scope.is_exclusive() || scope.locks.contains(&Lock::Serial))
            && run_subject.about.uses_custom_evidence()
            && calls.iter().any(|call| has_unknown_target(call))
        {
            scope.locks.insert(Lock::ControlPlane);
        }
        if calls.iter().any(|call| self.is_disruptive(call)) {
            let of_hosts = scope.locks.iter().filter_map(|lock| match lock {
                Lock::Host(host) => Some(self.machines().node_of(host.as_str())?.0),
                Lock::Cluster
                | Lock::ControlPlane
                | Lock::Node(_)
                | Lock::Subject(_)
                | Lock::Serial => None,
            });
            scope.disrupts = plan.nodes.keys().chain(of_hosts).cloned().collect();
        }
        scope
    }

    /// The part of a run's scope that is known before its playbook is planned.
    pub(super) fn subject_scope(&self, run_subject: &RunSubject<'_>, steps: &[Step]) -> RunScope {
        let mut locks = BTreeSet::new();
        if collect_action_calls(steps).into_iter().any(ActionCall::needs_lock) {
            self.lock_subject(run_subject, &mut locks);
        }
        let returns_node =
            run_subject.response.is_some_and(|response| response.return_to_service.is_some());
        RunScope { locks, disrupts: BTreeSet::new(), returns_node_to_service: returns_node }
    }

    /// The part that a call plays in a repair.
    pub(in crate::cell) fn role_of(&self, call: &ActionCall) -> Option<Role> {
        self.setup.catalogue.get(call.action.as_str())?.role
    }

    /// Whether any step of a plan has this role.
    pub(in crate::cell) fn plan_has_role(&self, plan: &Plan, role: Role) -> bool {
        collect_action_calls(&plan.steps).iter().any(|call| self.role_of(call) == Some(role))
    }

    /// Whether a run counts towards its response's `concurrency`. Releasing the pods of a dead node takes no capacity
    /// away, so it does not once it is approved. Nor does the wait for such a node to return.
    pub(super) fn counts_towards_concurrency(&self, run: &Run) -> bool {
        !self.plan_has_role(&run.plan, Role::AwaitPodsGone)
            || (run.approval.is_none()
                && !ActionHistory::of(run, &self.setup.catalogue)
                    .has_completed(Role::AwaitPodsGone))
    }

    /// Whether a run has rebooted a worker or switched it on, and has changed nothing since.
    pub(super) fn awaits_worker_boot(&self, run: &Run) -> bool {
        !run.plan.nodes.is_empty()
            && !run.plan.scope.locks_cluster_or_control_plane()
            && ActionHistory::of(run, &self.setup.catalogue).is_last_change_a_boot()
    }

    /// Whether a call takes capacity away from a node.
    pub(in crate::cell) fn is_disruptive(&self, call: &ActionCall) -> bool {
        self.setup.catalogue.get(call.action.as_str()).is_some_and(|spec| spec.disrupts)
    }

    fn lock_subject(&self, run_subject: &RunSubject<'_>, locks: &mut BTreeSet<Lock>) {
        // The queue makes the runs of a node response take turns, so it needs no lock for that.
        let is_node_response =
            run_subject.response.is_some() && run_subject.about == RepairComponent::Node;
        if !is_node_response
            && run_subject.response.is_none_or(|response| response.concurrency.is_none())
        {
            locks.insert(if run_subject.about.uses_custom_evidence() {
                Lock::Serial
            } else {
                Lock::Cluster
            });
        }
        let lock = match run_subject.about {
            RepairComponent::Etcd | RepairComponent::Api => Lock::ControlPlane,
            RepairComponent::Network => Lock::Cluster,
            RepairComponent::Node => match run_subject.subject.node() {
                Some(node) => return self.lock_node(node, locks),
                None => Lock::Cluster,
            },
            RepairComponent::Host => match self.host_of_subject(&run_subject.subject) {
                Ok(host) => return self.lock_host(host, locks),
                Err(_) => Lock::Cluster,
            },
            RepairComponent::Custom => Lock::Subject(run_subject.subject.labels.clone()),
        };
        locks.insert(lock);
    }

    /// Whether a node is known, and runs neither etcd nor the control plane.
    pub(in crate::cell) fn is_worker(&self, node: &str) -> bool {
        let mut locks = BTreeSet::new();
        self.lock_node(node, &mut locks);
        self.node(node).is_some() && !locks.contains(&Lock::ControlPlane)
    }

    fn lock_node(&self, name: &str, locks: &mut BTreeSet<Lock>) {
        locks.insert(Lock::Node(name.into()));
        let Some(state) = self.node(name) else { return };
        let runs_etcd = self.machines().runs_etcd(Place::of_node(state));
        locks.extend((state.node.control_plane || runs_etcd).then_some(Lock::ControlPlane));
        if let Some(host) = &state.host {
            self.lock_host(host, locks);
        }
    }

    fn lock_host(&self, host: &HostName, locks: &mut BTreeSet<Lock>) {
        locks.insert(Lock::Host(host.clone()));
        let (inventory, machines) = (self.inventory(), self.machines());
        let is_control_plane = inventory.hosts.get(host).is_some_and(|host| host.control_plane)
            || machines.runs_etcd(machines.place_of(host.as_str()))
            || self.node(host.as_str()).is_some_and(|state| state.node.control_plane);
        locks.extend(is_control_plane.then_some(Lock::ControlPlane));
    }

    /// Adds the locks for every call in `steps` that changes something. `params` are the parameters in their scope.
    /// Returns false if the plan does not show the host of some call.
    fn lock_step_targets(
        &self,
        steps: &[Step],
        params: &BTreeMap<String, Value>,
        now: Time,
        locks: &mut BTreeSet<Lock>,
    ) -> bool {
        let (known, mut are_hosts_known) = (self.planning_bindings(params, now), true);
        for step in steps {
            for entry in step.undo.iter().chain(&step.finally) {
                are_hosts_known &= self.lock_call_targets(&entry.call, &known, locks);
            }
            are_hosts_known &= match &step.kind {
                StepKind::Action(call) => self.lock_call_targets(call, &known, locks),
                StepKind::Foreach { steps, .. } => {
                    self.lock_step_targets(steps, params, now, locks)
                }
                StepKind::Call { with, params, steps, .. } => {
                    let inner = params.iter().filter_map(|param| {
                        let value = match with.get(&param.name) {
                            Some(arg) => arg.fill(&known).ok(),
                            None => param.default.clone(),
                        };
                        Some((param.name.clone(), value?))
                    });
                    self.lock_step_targets(steps, &inner.collect(), now, locks)
                }
                StepKind::Wait { .. }
                | StepKind::Expect { .. }
                | StepKind::Require { .. }
                | StepKind::RecordLoss { .. }
                | StepKind::RecordNote(_)
                | StepKind::Approve(_) => true,
            };
        }
        are_hosts_known
    }

    /// Adds the locks for one call. A call that names no host or member, such as an HTTP request, is taken to concern
    /// the run's subject. A `node` argument can only name one of the plan's nodes, which are all locked.
    /// Returns false if the plan does not show the call's host.
    fn lock_call_targets(
        &self,
        call: &ActionCall,
        known: &Bindings,
        locks: &mut BTreeSet<Lock>,
    ) -> bool {
        if !call.needs_lock() {
            return true;
        }
        let is_on_etcd = call.args.contains_key("member")
            || matches!(call.traits.changes, ChangeScope::Membership | ChangeScope::Store)
            || ["etcd.", "statefulset."].iter().any(|prefix| call.action.starts_with(prefix));
        locks.extend(is_on_etcd.then_some(Lock::ControlPlane));
        let is_host = |name: &str| {
            call.traits.declared_args.get(name).is_some_and(|takes| takes.ty == StoredArgType::Host)
        };
        call.args.iter().filter(|(name, _)| is_host(name)).all(|(_, arg)| {
            let Ok(Value::Str(host)) = arg.fill(known) else { return false };
            self.lock_host(&HostName::from(&*host), locks);
            true
        })
    }

    /// The variables that are settled when a run is planned. Step outputs, loop items and etcd's state are not.
    fn planning_bindings(&self, params: &BTreeMap<String, Value>, now: Time) -> Bindings {
        let params = params.iter().map(|(name, value)| (name.as_str(), value.clone()));
        let mut values = BTreeMap::from([
            ("params".to_owned(), Value::map(params)),
            ("cluster".to_owned(), bindings::cluster_value(self.inventory())),
        ]);
        add_node_variables(&mut values, self);
        Bindings { values, cluster: self.inventory().clone(), now }
    }

    /// The host that a call would change although the run's locks do not cover it, as when a node has moved to another
    /// host since the run was planned.
    pub(in crate::cell) fn uncovered_host<'c>(
        &self,
        scope: &RunScope,
        action: &ActionCall,
        call: &'c Call,
    ) -> Option<&'c str> {
        let host = call.text("host").filter(|_| action.needs_lock() && !scope.is_exclusive())?;
        let mut needed = BTreeSet::new();
        self.lock_host(&host.into(), &mut needed);
        let is_covered = if needed.contains(&Lock::ControlPlane) {
            scope.includes_control_plane()
        } else {
            needed.is_subset(&scope.locks)
        };
        (!is_covered).then_some(host)
    }
}
