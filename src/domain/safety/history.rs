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
    pub(super) row: &'r StepRun,
}

impl<'r> AttemptedAction<'r> {
    /// The member that the step acts on. A step that failed before it started has no journalled arguments, so its loop
    /// item is used.
    pub(super) fn member(self) -> Option<&'r str> {
        if self.role.is_some_and(Role::controls_power) {
            return None; // The step talks to a controller, not to the member's host.
        }
        if self.row.started {
            self.call.traits.member_argument(&self.row.args)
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
        self.row.started && self.row.stage != StepStatus::Disproved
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
        let attempts = run.steps.iter().filter(|(_, row)| row.stage != StepStatus::Skipped);
        let attempts = attempts.filter_map(|(path, row)| {
            let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
            let role = catalogue.get(call.action.as_str()).and_then(|spec| spec.role);
            Some(AttemptedAction { path, call, role, row })
        });
        let mut attempts: Vec<_> = attempts.collect();
        attempts.sort_by_key(|attempt| attempt.row.order);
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
        self.of_member(member)
            .filter(move |one| one.role == Some(role) && one.row.output().is_some())
    }

    /// The output of the last step that completed an action for a member.
    pub(crate) fn output(&self, role: Role, member: &str) -> Option<&'r Json> {
        self.completed(role, member).next_back()?.row.output()
    }

    pub(super) fn has_done(&self, role: Role, member: &str) -> bool {
        self.output(role, member).is_some()
    }

    /// Whether the run has begun such an action.
    pub(crate) fn has_attempted(&self, role: Role) -> bool {
        self.all().any(|one| one.role == Some(role) && one.may_have_acted())
    }

    /// Whether the run has completed such an action.
    pub(crate) fn has_completed(&self, role: Role) -> bool {
        self.all().any(|one| one.role == Some(role) && one.row.output().is_some())
    }

    /// What went wrong with the run's last start of a member: etcd's error if a later reading has it, or else the
    /// failure of the start. Empty if nothing did, and `None` if the run has not tried to start the member.
    pub(crate) fn start_error(&self, member: &str) -> Option<&'r str> {
        let start =
            self.of_member(member).rfind(|one| one.role == Some(Role::Start) && one.row.started)?;
        let read =
            self.completed(Role::ReadService, member).rfind(|one| one.row.order > start.row.order);
        let error = read.and_then(|one| one.row.output()?["exit_error"].as_str());
        let failure = start.row.failure.as_ref().filter(|_| start.row.output().is_none());
        Some(error.or(failure.map(|failure| failure.message.as_str())).unwrap_or_default())
    }

    /// Whether the run has begun such an action on a host.
    pub(super) fn has_attempted_on_host(&self, role: Role, host: &str) -> bool {
        self.all().any(|one| {
            one.role == Some(role) && one.may_have_acted() && one.row.args["host"] == host
        })
    }

    /// Whether the run has tried to switch a member's host off, even if its controller did not answer.
    pub(super) fn has_tried_power_off(&self, member: &str, host: &str) -> bool {
        let is_meant = |one: AttemptedAction<'_>| {
            one.row.args["host"] == host || (!one.row.started && one.item() == Some(member))
        };
        self.all().any(|one| one.role == Some(Role::PowerOff) && is_meant(one))
    }

    /// Whether the run may have switched a host off, and has not switched it on since.
    pub(crate) fn may_have_left_host_off(&self) -> bool {
        let is_undone = |off: AttemptedAction<'_>| {
            self.all().any(|on| {
                on.role == Some(Role::PowerOn)
                    && on.row.order > off.row.order
                    && on.row.output().is_some()
                    && on.row.args["host"] == off.row.args["host"]
            })
        };
        self.all()
            .any(|one| one.role == Some(Role::PowerOff) && one.may_have_acted() && !is_undone(one))
    }

    /// Whether the run has masked a member, and has not tried to unmask it since.
    pub(super) fn has_masked(&self, member: &str) -> bool {
        let mut attempts = self.of_member(member).filter(|one| one.may_have_acted());
        let last = attempts.rfind(|one| matches!(one.role, Some(Role::Mask | Role::Unmask)));
        last.is_some_and(|one| one.role == Some(Role::Mask) && one.row.output().is_some())
    }

    /// The members whose data the run has moved aside.
    pub(crate) fn members_with_moved_data(&self) -> impl Iterator<Item = &'r str> {
        let moved =
            self.all().filter(|one| one.row.output().is_some_and(|out| out["had_data"] == true));
        moved.filter_map(AttemptedAction::member)
    }

    /// The step that chose the survivor.
    pub(super) fn survivor_choice_step(&self) -> Option<AttemptedAction<'r>> {
        self.all().find(|one| one.call.traits.chooses && one.row.output().is_some())
    }

    /// Whether a step ran before the survivor was chosen.
    pub(crate) fn precedes_survivor_choice(&self, row: &StepRun) -> bool {
        self.survivor_choice_step().is_some_and(|choice| row.order < choice.row.order)
    }

    /// Whether a member may have a WAL: the run tried to read it, and the result was anything but "not found".
    pub(crate) fn may_have_wal(&self, member: &str) -> bool {
        self.of_member(member).any(|one| {
            let is_absent = matches!(&one.row.stage, StepStatus::Failed { failure, .. } if failure.kind == ErrorKind::NotFound);
            one.role == Some(Role::ReadWal) && !is_absent
        })
    }

    /// A field from the output of the step that chose the survivor.
    pub(super) fn survivor_choice_field(&self, field: &str) -> Option<&'r Json> {
        self.survivor_choice_step()?.row.output()?.get(field)
    }

    /// The member that the cluster is rebuilt on.
    pub(super) fn survivor(&self) -> Option<&'r str> {
        self.restored_member().or_else(|| self.survivor_choice_field("member")?.as_str())
    }

    pub(super) fn is_from_backup(&self) -> bool {
        needs_no_survivor(&self.run.plan.steps)
    }

    fn restored_data_swap_step(&self) -> Option<AttemptedAction<'r>> {
        let is_swap = |one: &AttemptedAction<'_>| {
            one.role == Some(Role::MoveIn) && one.row.args["from"] == "new"
        };
        self.all().find(|one| is_swap(one) && one.row.output().is_some())
    }

    /// The member whose data directory holds restored data.
    pub(crate) fn restored_member(&self) -> Option<&'r str> {
        self.restored_data_swap_step()?.member()
    }

    /// Whether the restored member may have started.
    pub(super) fn may_have_started_restored(&self) -> bool {
        self.restored_data_swap_step().is_some_and(|swap| {
            let mut later = self.all().filter(|one| one.row.order > swap.row.order);
            later.any(|one| {
                one.may_have_acted() && one.call.traits.releases && one.member() == swap.member()
            })
        })
    }

    /// Whether the run rebuilds the cluster while keeping its ID.
    pub(super) fn is_forced_new_cluster(&self) -> bool {
        self.all().any(|one| one.call.traits.builds && one.row.args["by"] == "force")
    }

    /// The step that last captured a member's data: its last snapshot, or, if that was taken from a scratch copy, the
    /// step that made the copy.
    fn last_data_copy(&self, member: &str) -> Option<AttemptedAction<'r>> {
        let snapshot = self.completed(Role::Snapshot, member).next_back()?;
        let mut copies = self.completed(Role::CopyData, member);
        let copy = copies.rfind(|copy| copy.row.order < snapshot.row.order);
        Some(copy.filter(|_| snapshot.row.args["of"] == "scratch").unwrap_or(snapshot))
    }

    /// The end of a member's WAL as recorded just before the run last copied its data. If the run made no copy, this is
    /// the first position that it read.
    pub(crate) fn wal_position(&self, member: &str) -> Option<&'r Json> {
        let mut read = self.completed(Role::ReadWal, member);
        let Some(capture) = self.last_data_copy(member) else { return read.next()?.row.output() };
        let earlier = || read.rfind(|one| one.row.order < capture.row.order)?.row.output();
        capture.row.before.get(Self::WAL_FIELD).or_else(earlier)
    }
}
