//! What a run has done so far, by action and member. Step names play no part, because playbooks choose them freely.

use serde_json::Value as Json;

use crate::{
    rules::{
        action::{Catalogue, ErrorKind, Role},
        playbook::model::{ActionCall, StepKind, needs_no_survivor},
    },
    run::{
        path::Path,
        state::{Run, StepRun, StepStatus},
    },
};

/// An action step that the run has attempted.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptedAction<'r> {
    pub(super) path: &'r Path,
    pub(super) call: &'r ActionCall,
    pub(super) role: Option<Role>,
    /// The step's state in the run.
    pub(super) step_run: &'r StepRun,
}

impl<'r> AttemptedAction<'r> {
    /// The member that the step acts on. A step that failed before it started has no journalled arguments, so its loop
    /// item is used.
    pub(super) fn member(self) -> Option<&'r str> {
        if self.role.is_some_and(Role::controls_power) {
            return None; // The step talks to a controller, not to the member's host.
        }
        if self.step_run.started {
            self.call.traits.member_argument(&self.step_run.args)
        } else {
            self.item()
        }
    }

    /// The item of the innermost loop around the step.
    fn item(self) -> Option<&'r str> {
        self.path.segs().iter().rev().find_map(|seg| seg.item.as_deref())
    }

    /// Whether it may have had an effect.
    pub(super) fn may_have_acted(self) -> bool {
        self.step_run.started && self.step_run.status != StepStatus::Disproved
    }
}

/// The action steps of a run, oldest first.
#[derive(Debug)]
pub(crate) struct ActionHistory<'r> {
    run: &'r Run,
    attempts: Vec<AttemptedAction<'r>>,
}

impl<'r> ActionHistory<'r> {
    /// The key under which the engine journals a member's WAL position in a step's `before` state. The engine reads
    /// that position itself when a playbook copies the member's data without having read it.
    pub(crate) const WAL_FIELD: &'static str = "wal";

    pub(crate) fn of(run: &'r Run, catalogue: &Catalogue) -> Self {
        let attempts =
            run.steps.iter().filter(|(_, step_run)| step_run.status != StepStatus::Skipped);
        let attempts = attempts.filter_map(|(path, step_run)| {
            let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
            let role = catalogue.get(call.action.as_str()).and_then(|spec| spec.role);
            Some(AttemptedAction { path, call, role, step_run })
        });
        let mut attempts: Vec<_> = attempts.collect();
        attempts.sort_by_key(|attempt| attempt.step_run.order);
        Self { run, attempts }
    }

    pub(super) fn all(&self) -> impl DoubleEndedIterator<Item = AttemptedAction<'r>> {
        self.attempts.iter().copied()
    }

    pub(super) fn of_member(
        &self,
        member: &str,
    ) -> impl DoubleEndedIterator<Item = AttemptedAction<'r>> {
        self.all().filter(move |attempt| attempt.member() == Some(member))
    }

    /// The steps that have completed an action for a member.
    pub(super) fn completed(
        &self,
        role: Role,
        member: &str,
    ) -> impl DoubleEndedIterator<Item = AttemptedAction<'r>> {
        self.of_member(member).filter(move |attempt| {
            attempt.role == Some(role) && attempt.step_run.output().is_some()
        })
    }

    /// The output of the last step that completed an action for a member.
    pub(crate) fn output(&self, role: Role, member: &str) -> Option<&'r Json> {
        self.completed(role, member).next_back()?.step_run.output()
    }

    pub(super) fn has_done(&self, role: Role, member: &str) -> bool {
        self.output(role, member).is_some()
    }

    /// Whether the run has begun an action with this role.
    pub(crate) fn has_attempted(&self, role: Role) -> bool {
        self.all().any(|attempt| attempt.role == Some(role) && attempt.may_have_acted())
    }

    /// Whether the run has completed an action with this role.
    pub(crate) fn has_completed(&self, role: Role) -> bool {
        self.all().any(|attempt| attempt.role == Some(role) && attempt.step_run.output().is_some())
    }

    /// Whether the last action that may have changed the cluster rebooted a host or switched it on.
    pub(crate) fn is_last_change_a_boot(&self) -> bool {
        let last =
            self.all().rfind(|it| it.may_have_acted() && it.call.traits.changes.affects_cluster());
        last.is_some_and(|it| matches!(it.role, Some(Role::Reboot | Role::PowerOn)))
    }

    /// What went wrong with the run's last start of a member: etcd's error if a later reading has it, or else the
    /// failure of the start. Empty if nothing did, and `None` if the run has not tried to start the member.
    pub(crate) fn start_error(&self, member: &str) -> Option<&'r str> {
        let start = self
            .of_member(member)
            .rfind(|attempt| attempt.role == Some(Role::Start) && attempt.step_run.started)?;
        let read = self
            .completed(Role::ReadService, member)
            .rfind(|attempt| attempt.step_run.order > start.step_run.order);
        let error = read.and_then(|attempt| attempt.step_run.output()?["exit_error"].as_str());
        let failure = start.step_run.failure.as_ref().filter(|_| start.step_run.output().is_none());
        Some(error.or(failure.map(|failure| failure.message.as_str())).unwrap_or_default())
    }

    /// Whether the run has begun an action with this role on a host.
    pub(super) fn has_attempted_on_host(&self, role: Role, host: &str) -> bool {
        self.all().any(|attempt| {
            attempt.role == Some(role)
                && attempt.may_have_acted()
                && attempt.step_run.args["host"] == host
        })
    }

    /// Whether the run has tried to switch a member's host off, even if its controller did not answer.
    pub(super) fn has_tried_power_off(&self, member: &str, host: &str) -> bool {
        let targets_host = |attempt: AttemptedAction<'_>| {
            attempt.step_run.args["host"] == host
                || (!attempt.step_run.started && attempt.item() == Some(member))
        };
        self.all().any(|attempt| attempt.role == Some(Role::PowerOff) && targets_host(attempt))
    }

    /// Whether the run may have switched a host off, and has not switched it on since.
    pub(crate) fn may_have_left_host_off(&self) -> bool {
        let is_undone = |off: AttemptedAction<'_>| {
            self.all().any(|on| {
                on.role == Some(Role::PowerOn)
                    && on.step_run.order > off.step_run.order
                    && on.step_run.output().is_some()
                    && on.step_run.args["host"] == off.step_run.args["host"]
            })
        };
        self.all().any(|attempt| {
            attempt.role == Some(Role::PowerOff) && attempt.may_have_acted() && !is_undone(attempt)
        })
    }

    /// Whether the run has masked a member, and has not tried to unmask it since.
    pub(super) fn has_masked(&self, member: &str) -> bool {
        let mut attempts = self.of_member(member).filter(|attempt| attempt.may_have_acted());
        let last =
            attempts.rfind(|attempt| matches!(attempt.role, Some(Role::Mask | Role::Unmask)));
        last.is_some_and(|attempt| {
            attempt.role == Some(Role::Mask) && attempt.step_run.output().is_some()
        })
    }

    /// The members whose data the run has moved aside.
    pub(crate) fn members_with_moved_data(&self) -> impl Iterator<Item = &'r str> {
        let moved = self
            .all()
            .filter(|attempt| attempt.step_run.output().is_some_and(|out| out["had_data"] == true));
        moved.filter_map(AttemptedAction::member)
    }

    /// The step that chose the survivor.
    pub(super) fn survivor_choice_step(&self) -> Option<AttemptedAction<'r>> {
        self.all().find(|attempt| {
            attempt.call.traits.selects_survivor && attempt.step_run.output().is_some()
        })
    }

    /// Whether a step ran before the survivor was chosen.
    pub(crate) fn precedes_survivor_choice(&self, step_run: &StepRun) -> bool {
        self.survivor_choice_step().is_some_and(|choice| step_run.order < choice.step_run.order)
    }

    /// Whether a member may have a WAL: the run tried to read it, and the result was anything but "not found".
    pub(crate) fn may_have_wal(&self, member: &str) -> bool {
        self.of_member(member).any(|attempt| {
            let is_absent = matches!(&attempt.step_run.status, StepStatus::Failed { failure, .. } if failure.kind == ErrorKind::NotFound);
            attempt.role == Some(Role::ReadWal) && !is_absent
        })
    }

    /// A field from the output of the step that chose the survivor.
    pub(super) fn survivor_choice_field(&self, field: &str) -> Option<&'r Json> {
        self.survivor_choice_step()?.step_run.output()?.get(field)
    }

    /// The member that the cluster is rebuilt on.
    pub(super) fn survivor(&self) -> Option<&'r str> {
        self.restored_member().or_else(|| self.survivor_choice_field("member")?.as_str())
    }

    pub(super) fn is_from_backup(&self) -> bool {
        needs_no_survivor(&self.run.plan.steps)
    }

    fn restored_data_swap_step(&self) -> Option<AttemptedAction<'r>> {
        let is_swap = |attempt: &AttemptedAction<'_>| {
            attempt.role == Some(Role::MoveIn) && attempt.step_run.args["from"] == "new"
        };
        self.all().find(|attempt| is_swap(attempt) && attempt.step_run.output().is_some())
    }

    /// The member whose data directory holds restored data.
    pub(crate) fn restored_member(&self) -> Option<&'r str> {
        self.restored_data_swap_step()?.member()
    }

    /// Whether the restored member may have started.
    pub(super) fn may_have_started_restored(&self) -> bool {
        self.restored_data_swap_step().is_some_and(|swap| {
            let mut later =
                self.all().filter(|attempt| attempt.step_run.order > swap.step_run.order);
            later.any(|attempt| {
                attempt.may_have_acted()
                    && attempt.call.traits.returns_member_to_service
                    && attempt.member() == swap.member()
            })
        })
    }

    /// Whether the run rebuilds the cluster while keeping its ID.
    pub(super) fn is_forced_new_cluster(&self) -> bool {
        self.all().any(|attempt| {
            attempt.call.traits.builds_cluster && attempt.step_run.args["by"] == "force"
        })
    }

    /// The step that last captured a member's data: its last snapshot, or, if that was taken from a scratch copy, the
    /// step that made the copy.
    fn last_data_copy(&self, member: &str) -> Option<AttemptedAction<'r>> {
        let snapshot = self.completed(Role::Snapshot, member).next_back()?;
        let mut copies = self.completed(Role::CopyData, member);
        let copy = copies.rfind(|copy| copy.step_run.order < snapshot.step_run.order);
        Some(copy.filter(|_| snapshot.step_run.args["of"] == "scratch").unwrap_or(snapshot))
    }

    /// The end of a member's WAL as recorded just before the run last copied its data. If the run made no copy, this is
    /// the first position that it read.
    pub(crate) fn wal_position(&self, member: &str) -> Option<&'r Json> {
        let mut wal_reads = self.completed(Role::ReadWal, member);
        let Some(copy) = self.last_data_copy(member) else {
            return wal_reads.next()?.step_run.output();
        };
        let earlier = || {
            wal_reads
                .rfind(|attempt| attempt.step_run.order < copy.step_run.order)?
                .step_run
                .output()
        };
        copy.step_run.before.get(Self::WAL_FIELD).or_else(earlier)
    }
}
