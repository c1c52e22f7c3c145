//! Which checks an action requires.

use super::{ActionHistory, Check, CheckSubject};
use crate::{
    etcd::health::alarm::CORRUPT,
    host::machines::OUT_OF_SERVICE_TAINT,
    inventory::Cluster,
    rules::{
        action::{Call, ChangeScope, Role},
        playbook::model::{ActionCall, Step, StepKind, nested_steps},
    },
    run::{
        state::{Run, StepStatus},
        todo::LocatedStep,
    },
};

/// The only safety checks that are repeated before an action is retried, if its earlier attempt may have had an effect.
/// The other checks could mistake that effect for a problem.
const CHECKS_ON_RETRY: [Check; 11] = [
    Check::FencedNodeDown,
    Check::RightMachine,
    Check::HostExpendable,
    Check::MachineOff,
    Check::MayPowerOn,
    Check::SingleCluster,
    Check::NotAVoter,
    Check::QuorumPreserved,
    Check::NoForceFlag,
    Check::JoinerEmpty,
    Check::NoCorruptVoter,
];

/// The checks that must pass before a step performs its call, and their subject.
pub(crate) fn checks_before_action(
    (run, history): (&Run, &ActionHistory<'_>),
    cluster: &Cluster,
    located: &LocatedStep<'_>,
    (call, role): (&Call, Option<Role>),
) -> (Vec<Check>, CheckSubject) {
    let mut subject = CheckSubject {
        is_irreversible: located.step.irreversible,
        is_action: true,
        ..CheckSubject::from_args(&call.args)
    };
    let StepKind::Action(action) = &located.step.kind else { return (Vec::new(), subject) };
    let has_host_access = cluster.etcd.reaches_member_hosts();
    let step =
        PendingAction { run, history, step: located.step, action, call, role, has_host_access };
    let mut checks = step.action_checks();
    if step.activates_restored_member() {
        checks.extend(step.activation_checks());
    }
    if step.starts_emptied_survivor() {
        checks.push(Check::DataInPlace);
    }
    if action.traits.builds_cluster {
        subject.database =
            history.survivor_choice_field("bytes").and_then(serde_json::Value::as_i64);
    }
    if run
        .steps
        .get(&located.path)
        .is_some_and(|step_run| step_run.started && step_run.status != StepStatus::Disproved)
    {
        checks.retain(|check| CHECKS_ON_RETRY.contains(check));
    }
    if step.repeats_start_in_new_cluster() {
        checks.push(Check::StillFenced);
    }
    (checks, subject)
}

/// The checks that must pass before a run succeeds.
pub(crate) fn checks_before_success(run: &Run) -> &'static [Check] {
    if run.built_cluster_id.is_some() { &[Check::SingleCluster, Check::MembersAgree] } else { &[] }
}

/// The member whose WAL position the engine must read and journal before this action, if any. That is needed when a
/// rebuild copies a member's data without having read the position, which the `logs-unchanged` check later compares.
pub(crate) fn member_needing_wal_position<'c>(
    run: &Run,
    history: &ActionHistory<'_>,
    (call, role): (&'c Call, Option<Role>),
) -> Option<&'c str> {
    let copies_data = (role == Some(Role::Snapshot) && call.text("of") != Some("scratch"))
        || (role == Some(Role::CopyData) && call.text("to") == Some("scratch"));
    let member = call.text("member").filter(|_| copies_data && run.plan.is_rebuild())?;
    (!history.has_done(Role::ReadWal, member)).then_some(member)
}

/// A step that is about to act.
struct PendingAction<'a> {
    run: &'a Run,
    history: &'a ActionHistory<'a>,
    step: &'a Step,
    action: &'a ActionCall,
    call: &'a Call,
    role: Option<Role>,
    has_host_access: bool,
}

impl PendingAction<'_> {
    fn member(&self) -> &str {
        self.call.text("member").unwrap_or_default()
    }

    /// Whether the run rebuilds the cluster and has not started the restored member yet.
    fn is_rebuilding(&self) -> bool {
        self.run.plan.is_rebuild() && !self.history.may_have_started_restored()
    }

    /// Whether the step starts or unmasks the restored member, or is a point of no return while the restored data is in
    /// place. False once that member may have started.
    fn activates_restored_member(&self) -> bool {
        let starts =
            self.action.traits.returns_member_to_service || self.role == Some(Role::Unmask);
        self.history.restored_member().is_some_and(|restored| {
            !self.history.may_have_started_restored()
                && (self.step.irreversible || (starts && restored == self.member()))
        })
    }

    /// Whether the step starts a member of a rebuilt cluster that this step or an earlier one has tried to start.
    fn repeats_start_in_new_cluster(&self) -> bool {
        let mut earlier = self.history.of_member(self.member());
        self.role == Some(Role::Start)
            && self.history.may_have_started_restored()
            && earlier.any(|attempt| attempt.role == Some(Role::Start) && attempt.step_run.started)
    }

    /// Whether the step starts the survivor after the run has moved its data aside, and has moved nothing in since.
    fn starts_emptied_survivor(&self) -> bool {
        let member = self.member();
        let mut moves =
            self.history.of_member(member).filter(|attempt| attempt.step_run.output().is_some());
        let last =
            moves.rfind(|attempt| matches!(attempt.role, Some(Role::MoveOut | Role::MoveIn)));
        self.action.traits.returns_member_to_service
            && self.is_rebuilding()
            && self.history.survivor() == Some(member)
            && last.is_some_and(|attempt| attempt.role == Some(Role::MoveOut))
    }

    /// Whether the step starts a member that the run restores or adds, and has not started yet.
    fn is_first_start_on_new_data(&self) -> bool {
        let (history, member) = (self.history, self.member());
        (self.run.plan.is_rebuild() || history.has_done(Role::AddLearner, member))
            && history.started_id(member).is_none()
    }

    fn has_copied_data(&self) -> bool {
        let copies = [Role::Snapshot, Role::CopyData];
        copies.into_iter().any(|copy| self.history.has_done(copy, self.member()))
    }

    fn activation_checks(&self) -> Vec<Check> {
        applicable_checks([
            (Check::StartIsFinal, self.action.traits.returns_member_to_service),
            (Check::OthersFenced, true),
            (Check::LogsUnchanged, true),
            (Check::ForceIsSafe, self.history.is_forced_new_cluster()),
            (Check::QuorumStillLost, !self.run.plan.is_roll_back()),
            (Check::StateKept, self.run.plan.is_roll_back()),
        ])
    }

    fn action_checks(&self) -> Vec<Check> {
        let (history, member) = (self.history, self.member());
        let Some(role) = self.role else { return Vec::new() };
        match role {
            Role::Snapshot | Role::CopyData | Role::CheckData | Role::TryBackup => {
                applicable_checks([(Check::EnoughSpace, !self.has_copied_data())])
            }
            Role::Restore => {
                let prepared = history.output(Role::PrepareRestore, member);
                applicable_checks([
                    (Check::ForceIsSafe, self.call.text("by") == Some("force")),
                    (Check::EnoughSpace, prepared.is_none_or(|output| output["started"] != true)),
                ])
            }
            Role::MoveIn => {
                applicable_checks([(Check::LogsUnchanged, self.call.text("from") == Some("new"))])
            }
            Role::MoveOut if self.is_rebuilding() => vec![Check::DataAccountedFor],
            Role::MoveOut => {
                let is_final = self.run.point_of_no_return.is_some() || self.step.undo.is_empty();
                applicable_checks([(Check::NotAVoter, is_final)])
            }
            Role::AddLearner => applicable_checks([
                (Check::SingleCluster, true),
                (Check::JoinerEmpty, self.has_host_access),
                (Check::NoForceFlag, true),
                (Check::JoinerFits, self.has_host_access),
                (Check::NoCorruptVoter, true),
            ]),
            Role::RemoveMember => vec![Check::HashMajority],
            Role::DisarmAlarm if self.call.text("alarm") == Some(CORRUPT) => {
                vec![Check::NoCorruptVoter]
            }
            Role::Promote => vec![Check::SingleCluster, Check::NoForceFlag],
            Role::Start => {
                applicable_checks([(Check::OwnData, !self.is_first_start_on_new_data())])
            }
            Role::Mask => self.takedown_checks(false),
            Role::Stop => self.takedown_checks(true),
            Role::DeleteNode => vec![Check::NodeStillDown],
            Role::PowerOff => applicable_checks([
                (Check::HostExpendable, true),
                (Check::RightMachine, true),
                (Check::FencedNodeDown, self.step.irreversible && !self.run.plan.nodes.is_empty()),
            ]),
            Role::PowerOn => vec![Check::MayPowerOn],
            Role::Reboot => vec![Check::HostExpendable],
            Role::Taint if self.call.text("key") == Some(OUT_OF_SERVICE_TAINT) => {
                vec![Check::MachineOff]
            }
            Role::ReadPower
            | Role::ReadProtection
            | Role::ReadService
            | Role::ReadWal
            | Role::ReadSpace
            | Role::ReadDatabase
            | Role::Defragment
            | Role::Compare
            | Role::FindCorrupt
            | Role::FindDivergent
            | Role::DisarmAlarm
            | Role::TakeBackup
            | Role::KeepState
            | Role::PrepareRestore
            | Role::Unmask
            | Role::Taint
            | Role::Cordon
            | Role::AwaitPodsGone
            | Role::OpenVolume => Vec::new(),
        }
    }

    /// The checks before a member is masked or, if `stops`, stopped.
    fn takedown_checks(&self, stops: bool) -> Vec<Check> {
        // Check the service only before the run first masks or stops the member. Afterwards, the run's own mask would
        // make it seem unable to start.
        let is_first_takedown =
            self.has_host_access && !self.run.quiesced.contains_key(self.member());
        if self.is_rebuilding() {
            let is_survivor = self.history.survivor().map(|survivor| survivor == self.member());
            let may_stop_last_survivor =
                self.has_host_access && is_survivor != Some(true) && !self.history.is_from_backup();
            return applicable_checks([
                (Check::PlannedStop, self.run.plan.is_roll_back() && self.run.quiesced.is_empty()),
                (Check::Restartable, is_first_takedown && is_survivor != Some(false)),
                (Check::NoEmptyBootstrap, stops && may_stop_last_survivor),
            ]);
        }
        let plan = &self.run.plan;
        let restarts = has_action(&plan.steps, &|call| call.traits.returns_member_to_service)
            && !has_action(&plan.steps, &|call| call.traits.changes == ChangeScope::Membership);
        applicable_checks([
            // After a rebuild, the member to stop may belong to an old majority that has returned and accepts writes.
            (Check::SingleCluster, stops && self.has_host_access && plan.is_rebuild()),
            (Check::Restartable, is_first_takedown && restarts),
            (Check::OwnData, is_first_takedown && restarts),
            (Check::QuorumPreserved, stops),
        ])
    }
}

fn applicable_checks<const N: usize>(checks: [(Check, bool); N]) -> Vec<Check> {
    checks.into_iter().filter_map(|(check, applies)| applies.then_some(check)).collect()
}

/// Whether any step performs an action that `matches`. `undo` and `finally` do not count.
fn has_action(steps: &[Step], matches: &dyn Fn(&ActionCall) -> bool) -> bool {
    steps.iter().any(|step| {
        matches!(&step.kind, StepKind::Action(call) if matches(call))
            || nested_steps(step).is_some_and(|steps| has_action(steps, matches))
    })
}
