//! Properties of every playbook on a simulated cluster. Without faults, a run succeeds. After a failure, it rolls back,
//! or parks so that an operator can finish it. A kill or a commit with an unknown outcome changes neither result.
//!
//! Each property is checked over simulations ([`PlaybookCase`], [`EngineFault`]) of one run, with operators who
//! approve, fix faults and resume.

mod cases;
mod commits;
mod failures;
mod kills;
mod probes;
mod several;
mod simulation;

use std::{collections::BTreeMap, env, ops::RangeInclusive, time::Duration};

use self::cases::{CALLEE_PLAYBOOKS, CASES, PlaybookCase};
use super::harness::{
    EngineHarness, advance_paused_clock, crash_points, inlined_shipped_rules, sample_attribution,
    three_member_cluster,
};
use quorate_domain::{
    cell::commands::types::ManualRunRequest,
    rules::playbook::model::DestructionLevel,
    run::{
        event::{CleanupList, Outcome},
        state::Run,
    },
};
use quorate_engine::commands::{CommandError, OperatorCommand};
use quorate_sim::FakeTarget;
use quorate_store::{Store, StreamName};

/// Actions that may take effect again when they are repeated, because they clean up after themselves.
const REPEATABLE_ACTIONS: [&str; 25] = [
    "host.certificates.renew",
    "host.run", // Repeated only when an operator resumes the run.
    "etcd.keep_backup",
    "etcd.keep_state",
    "etcd.take_backup",
    "statefulset.hold",
    "statefulset.open",
    "statefulset.start",
    "etcd.claim",
    "etcd.unclaim",
    "etcd.snapshot",
    "etcd.restore",
    "etcd.data_copy",
    "etcd.scratch_start",
    "etcd.scratch_stop",
    "etcd.compact",
    "etcd.defragment",
    "etcd.disarm_alarm",
    "etcd.move_leader",
    "kubernetes.apply",
    "kubernetes.cordon",
    "kubernetes.drain",
    "kubernetes.pause_healers",
    "kubernetes.rollout_restart",
    "kubernetes.taint",
];

/// The most times that a run may park in one simulation. Each fault and each kill may park it once.
const PARKS_MAX: usize = 6;

/// How often the simulated operator checks the run.
const OPERATOR_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// By default, kills and commit faults are injected at only one point in this many, because the simulations take
/// minutes. The number is odd because `KillTiming::InTurns` alternates between two variants, and both must be covered.
const FAULT_POINT_STRIDE: usize = 3;

/// The fault points to try: every `FAULT_POINT_STRIDE`th, from an offset that the seed selects. A failing test prints
/// the point at which it failed. `tests/run all` tries every point.
fn sampled_fault_points(all: RangeInclusive<usize>) -> impl Iterator<Item = usize> {
    let is_each = env::var_os("QUORATE_TEST_ALL").is_some();
    let drawn = usize::try_from(crate::test_seed::seed() % FAULT_POINT_STRIDE as u64).unwrap_or(0);
    let (first, step) = if is_each { (0, 1) } else { (drawn, FAULT_POINT_STRIDE) };
    all.skip(first).step_by(step)
}

/// A fault in quorate itself, as opposed to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EngineFault {
    /// No fault.
    None,
    /// quorate is killed this many commits after the alert. With `effects_too`, the actions whose start the last commit
    /// recorded do not start.
    Kill { commits: usize, effects_too: bool },
    /// The commit with this number after the alert gets the given outcome.
    Commit(usize, crash_points::InjectedCommitOutcome),
}

/// A member's state: whether it runs, the cluster ID and revision of its data, and whether a run left a mask or
/// arguments on it.
type MemberFootprint = (bool, Option<(String, i64)>, bool);

/// The state of all members, which a rollback must restore.
fn member_states(target: &FakeTarget) -> Vec<MemberFootprint> {
    ["m1", "m2", "m3"]
        .map(|m| {
            (
                target.is_member_running(m),
                target.cluster_id_and_revision(m),
                target.has_leftover_changes(m),
            )
        })
        .into()
}

/// One simulated repair in progress.
struct RepairSimulation {
    bed: EngineHarness,
    case: PlaybookCase,
    /// The members' state right after the failure.
    before: Vec<MemberFootprint>,
    /// Commits before the alert.
    commits: usize,
    /// How often the run has parked.
    parks: usize,
    /// The actions whose faults the operator fixes before resuming a parked run.
    mends: Vec<String>,
}

impl PlaybookCase {
    /// Simulates the case from the failure to the end of its run.
    async fn simulate(
        self,
        target: FakeTarget,
        mends: &[String],
        hurt: EngineFault,
    ) -> (RepairSimulation, Run) {
        let mut life = self.start_simulation(target).await;
        life.mends = mends.to_vec();
        match hurt {
            EngineFault::None => {}
            EngineFault::Kill { commits, effects_too } => {
                life.bed.gate.shut_after_commits(commits, effects_too);
            }
            EngineFault::Commit(nth, outcome) => {
                life.bed.gate.schedule_commit_outcome(nth, outcome);
            }
        }
        life.trigger_repair().await;
        let (life, run) = life.run_until_end_or_crash().await;
        match run {
            Some(run) => (life, run),
            None => life.run_to_end().await,
        }
    }
}

impl RepairSimulation {
    /// Fires the case's alert, or starts its manual run. Everything that takes no virtual time happens right away, so
    /// faults must be armed first.
    async fn trigger_repair(&self) {
        if !self.case.is_manual() {
            let alert = self.case.failures_and_alert().1;
            let node = [("node", "n3")];
            let about = if alert.starts_with("KubeNode") { &node[..] } else { &[] };
            return self.bed.send_alert(alert, about, true).await;
        }
        let by_hand = ManualRunRequest {
            cluster: "c1".into(),
            playbook: self.case.playbook.into(),
            params: self.case.manual_run_params(),
            attribution: sample_attribution(),
            overrides: Vec::new(),
        };
        tokio::select! {
            answer = self.bed.command(OperatorCommand::Run(Box::new(by_hand))) => {
                assert!(!matches!(answer, Err(CommandError::Refused(_))), "{answer:?}");
            }
            // The command gets no reply once the crash point is reached.
            () = self.bed.gate.wait_until_shut() => {}
        }
    }

    /// Waits until the run ends or the crash point is reached. In the second case, lets the last record take effect,
    /// then kills and restarts quorate.
    async fn run_until_end_or_crash(mut self) -> (Self, Option<Run>) {
        let ended = tokio::select! {
            biased;
            () = self.bed.gate.wait_until_shut() => None,
            run = drive_run_to_end(&self.bed, &mut self.parks, &self.mends) => Some(run),
        };
        if ended.is_none() {
            advance_paused_clock(Duration::from_secs(1)).await;
            self.bed = self.bed.crash_and_restart().await;
        }
        (self, ended)
    }

    async fn run_to_end(mut self) -> (Self, Run) {
        if self.case.is_manual() && self.bed.runs().await.is_empty() {
            probe_cluster_now(&self.bed).await;
            self.trigger_repair().await; // The command was lost in the kill, so repeat it.
        }
        let run = drive_run_to_end(&self.bed, &mut self.parks, &self.mends).await;
        (self, run)
    }

    /// Asserts that the run left either a repaired cluster or the state from before. The exceptions are a failed
    /// rollback and pods that may have been evicted or changed. In those cases the outcome must not be `Undone`.
    async fn assert_repaired_or_rolled_back(&self, run: &Run, what: &str) {
        assert_eq!(self.bed.target.violations(), [""; 0], "{what}");
        let ends_well = match outcome(run) {
            Some(end @ (Outcome::Undone | Outcome::Failed))
                if has_called_irreversible_action(run) =>
            {
                end == Outcome::Failed
            }
            Some(Outcome::Succeeded) => is_repaired(run, &self.bed.target),
            // A rollback that starts a member again may leave the cluster better than before.
            Some(Outcome::Undone | Outcome::Cancelled)
                if run.plan.destroys == DestructionLevel::Nothing
                    && is_fully_healthy(&self.bed.target) =>
            {
                true
            }
            // A hung member that was killed is started again by the rollback, while another may still hang.
            Some(Outcome::Undone) if self.case.playbook == "etcd-restart-majority" => {
                let now = member_states(&self.bed.target);
                run.point_of_no_return.is_none()
                    && now.iter().zip(&self.before).all(|(now, before)| {
                        (now.0 || !before.0) && (&now.1, now.2) == (&before.1, before.2)
                    })
            }
            // This playbook states that its rollback leaves the member masked.
            Some(Outcome::Undone) if self.case.playbook == "node-join" => {
                let target = &self.bed.target;
                member_states(target)[..2] == self.before[..2]
                    && (target.is_member_running("m3"), target.cluster_id_and_revision("m3"))
                        == (false, None)
                    && target.voters().len() == 2
            }
            Some(Outcome::Undone) => {
                run.point_of_no_return.is_none() && member_states(&self.bed.target) == self.before
            }
            Some(Outcome::Failed) => run.point_of_no_return.is_none() && undo_is_broken(run),
            _ => false,
        };
        let mut left = self.bed.target.node_restrictions();
        match (outcome(run), self.case.playbook) {
            (Some(Outcome::Succeeded), "node-drain") => left.retain(|one| one != "n3 is cordoned"),
            (Some(Outcome::Failed), _) if undo_is_broken(run) => left.clear(),
            _ => {}
        }
        if !ends_well || !left.is_empty() {
            self.bed.print_history().await;
            let (now, before) = (member_states(&self.bed.target), &self.before);
            panic!("{what}: {:?}\nnow {now:?}\nbefore {before:?}\nleft {left:?}", run.finished);
        }
    }

    /// The kinds of the records of each commit after the alert, in order.
    async fn record_kinds_by_commit(&self) -> Vec<Vec<String>> {
        let stream = StreamName::Cluster("c1".into());
        let entries = self.bed.store.read(&stream, 0).await.unwrap();
        let mut kinds = entries.into_iter().map(|entry| entry.kind);
        let sizes = self.bed.gate.commit_sizes();
        let commits: Vec<Vec<String>> =
            sizes.into_iter().map(|size| kinds.by_ref().take(size).collect()).collect();
        commits[self.commits..].to_vec()
    }

    /// The number of the first commit with a record of this kind, counted from 1, and the total number of commits.
    async fn commit_range_from_kind(&self, kind: &str) -> (usize, usize) {
        let kinds = self.record_kinds_by_commit().await;
        let first = kinds.iter().position(|commit| commit.iter().any(|found| found == kind));
        (first.unwrap_or_else(|| panic!("no {kind} in {kinds:?}")) + 1, kinds.len())
    }
}

/// Makes quorate probe the broken cluster, as an operator would before starting a repair.
pub(super) async fn probe_cluster_now(bed: &EngineHarness) {
    bed.advance_secs(30).await;
    for _ in 0..2 {
        // Probe twice. The first reply may come from a periodic probe that started at the same moment, and those do not
        // check the tools on the hosts.
        bed.command(OperatorCommand::Probe("c1".into())).await.unwrap();
    }
}

/// Drives the first run to its end. Approves its requests. Whenever it parks, clears the faults of the actions in
/// `mends` and resumes it.
async fn drive_run_to_end(bed: &EngineHarness, parks: &mut usize, mends: &[String]) -> Run {
    for _ in 0..12_000 {
        let Some(run) = bed.runs().await.into_iter().next() else {
            tokio::time::sleep(OPERATOR_POLL_INTERVAL).await;
            continue;
        };
        assert!(CASES.iter().any(|case| run.plan.playbook.as_str() == case.playbook));
        if run.finished.is_some() {
            return run;
        }
        if let Some(parked) = &run.parked {
            let advice = bed.advice_for(&run);
            assert!(advice.contains("quorate resume"), "{advice}");
            *parks += 1;
            if *parks > PARKS_MAX {
                bed.print_history().await;
                panic!("it parks again and again: {}", parked.why);
            }
            for action in mends {
                bed.target.clear_action_faults(action);
            }
            // A command that fails is repeated at the next poll.
            bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.ok();
        } else if run.is_awaiting_approval() {
            bed.approve(&run, None).await.ok();
        }
        tokio::time::sleep(OPERATOR_POLL_INTERVAL).await;
    }
    bed.print_history().await;
    panic!("the run neither ends nor parks");
}

/// Whether the run called an action that cannot be rolled back. Even a failed call may have changed some objects.
fn has_called_irreversible_action(run: &Run) -> bool {
    run.has_called(|action, _| {
        [
            "host.certificates.renew",
            "kubernetes.apply",
            "kubernetes.drain",
            "kubernetes.rollout_restart",
            "power.off",
        ]
        .contains(&action)
    })
}

fn undo_is_broken(run: &Run) -> bool {
    let mut entries = run.cleanup_entries.iter();
    entries.any(|(key, row)| {
        key.list == CleanupList::Undo && row.status.is_doubted_or_permanently_failed()
    })
}

fn outcome(run: &Run) -> Option<Outcome> {
    run.finished.as_ref().map(|(outcome, ..)| *outcome)
}

/// Effects by action and subject, without those that may be repeated.
fn non_repeatable_effects(target: &FakeTarget) -> BTreeMap<(String, String), usize> {
    let mut counts = BTreeMap::new();
    for (action, subject) in target.effects() {
        if !REPEATABLE_ACTIONS.contains(&action.as_str()) {
            // Member IDs differ from run to run.
            let subject = if subject.len() == 16 { "id".into() } else { subject };
            *counts.entry((action, subject)).or_default() += 1;
        }
    }
    counts
}

fn is_fully_healthy(target: &FakeTarget) -> bool {
    let residue = ["m1", "m2", "m3"].iter().any(|m| target.has_leftover_changes(m));
    let runs = ["m1", "m2", "m3"].iter().all(|m| target.is_member_running(m));
    runs && !residue
        && target.voters().len() == 3
        && target.cluster_id_and_revision("m1").unwrap().1 >= 100
}

/// Whether a successful run left a healthy cluster. For a playbook that destroys nothing, a running majority is enough.
fn is_repaired(run: &Run, target: &FakeTarget) -> bool {
    let runs = ["m1", "m2", "m3"].iter().filter(|m| target.is_member_running(m)).count();
    if run.plan.playbook.as_str() == "node-join-revert" {
        let mut notes = run.steps.values().filter_map(|row| row.output()?["note"].as_str());
        let is_told = notes.any(|note| note.contains("stop m3"));
        return target.voters().len() == 2 && (is_told || !target.is_member_running("m3"));
    }
    is_fully_healthy(target) || (run.plan.destroys == DestructionLevel::Nothing && runs == 2)
}

/// The calls of a run without faults, each with its number among the calls of its action.
async fn fault_free_calls(case: PlaybookCase) -> Vec<(String, u32)> {
    let (life, run) = case.simulate(three_member_cluster(), &[], EngineFault::None).await;
    life.assert_repaired_or_rolled_back(&run, "undisturbed").await;
    let mut nth = BTreeMap::<String, u32>::new();
    let mut count = |action: String| {
        let n = nth.entry(action.clone()).or_default();
        *n += 1;
        (action, *n)
    };
    let calls = life.bed.target.calls().into_iter().map(|(action, _)| count(action)).collect();
    life.bed.stop().await;
    calls
}

/// Every shipped playbook must be covered by these properties.
#[test]
fn every_playbook_has_its_cases() {
    for (name, _) in inlined_shipped_rules() {
        let Some(name) = name.strip_prefix("playbooks/") else { continue };
        let is_of = |playbook: &str| name == format!("{playbook}.yaml");
        let has_case = CASES.iter().any(|case| is_of(case.playbook));
        // These properties expect a repaired cluster. `playbooks::survivor_backup` tests the playbook that repairs nothing.
        // `etcd-compare-disks` only reports what the probes have read, so it makes no call that could fail.
        // `node-release` leaves its machine off, and `progress::nodes` interrupts each of its calls.
        let is_exempt =
            ["etcd-save-survivor", "etcd-compare-disks", "node-release"].into_iter().any(is_of);
        assert!(
            has_case || is_exempt || CALLEE_PLAYBOOKS.into_iter().any(is_of),
            "no case of {name}"
        );
    }
}

/// Covers requirements B5, B8, B15 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn every_playbook_succeeds_without_leftovers() {
    for case in CASES {
        let (life, run) = case.simulate(three_member_cluster(), &[], EngineFault::None).await;
        life.bed.print_history().await;
        assert_eq!((outcome(&run), life.parks), (Some(Outcome::Succeeded), 0), "{case:?}");
        assert!(
            is_fully_healthy(&life.bed.target) != (case.playbook == "node-join-revert"),
            "{case:?}"
        );
        life.bed.stop().await;
    }
}
