//! Kills quorate after each commit of a run, including during rollback, cleanup, parking and resuming.

use std::collections::BTreeMap;

use super::{
    CASES, EngineFault, PlaybookCase, cases, fault_free_calls, is_fully_healthy,
    non_repeatable_effects, outcome, sampled_fault_points,
};
use crate::harness::three_member_cluster;
use quorate_domain::{rules::action::ErrorKind, run::event::Outcome};
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultedRequestKind};

/// The number of commits and the effects of a run without faults.
async fn fault_free_baseline(case: PlaybookCase) -> (usize, BTreeMap<(String, String), usize>) {
    let (life, _) = case.simulate(three_member_cluster(), &[], EngineFault::None).await;
    let found =
        (life.record_kinds_by_commit().await.len(), non_repeatable_effects(&life.bed.target));
    life.bed.stop().await;
    found
}

/// Which cases to test when quorate is killed right after journaling an action's start: the action may or may not have
/// run by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KillTiming {
    /// Try each kill both with and without that action.
    Both,
    /// Let the action run at one kill point, and not at the next. Other tests cover the remaining combinations.
    InTurns,
}

impl KillTiming {
    fn effect_variants(self, commits: usize) -> &'static [bool] {
        match self {
            Self::Both => &[false, true],
            Self::InTurns if commits.is_multiple_of(2) => &[false],
            Self::InTurns => &[true],
        }
    }
}

/// Playbooks of a few steps.
const SHORT_CASES: [PlaybookCase; 15] = [
    cases::PROMOTE_MEMBER,
    cases::LEADERLESS,
    cases::NODE_RESTART_KUBELET,
    cases::API_SERVER_RESTART,
    cases::NODE_DRAIN,
    cases::NODE_REPLACE,
    cases::NETWORK_RESTART,
    cases::NETWORK_APPLY,
    cases::BACKUP,
    cases::DRILL,
    cases::CONTROL_PLANE_RESTART,
    cases::NODE_JOIN_REVERT,
    cases::NODE_REBOOT,
    cases::POWER_ON,
    cases::POWER_CYCLE,
];

async fn assert_survives_kills(case: PlaybookCase, last: KillTiming) {
    let (commits, expected) = fault_free_baseline(case).await;
    let rebuilds = ["etcd-rebuild-hosts", "etcd-force-new-cluster"].contains(&case.playbook);
    let is_brief = SHORT_CASES.iter().any(|brief| brief.playbook == case.playbook);
    let few = if rebuilds {
        80
    } else if is_brief {
        4
    } else {
        12
    };
    assert!(commits > few, "only {commits} commits");
    for commits in sampled_fault_points(1..=commits) {
        for &effects_too in last.effect_variants(commits) {
            let kill = EngineFault::Kill { commits, effects_too };
            let (life, run) = case.simulate(three_member_cluster(), &[], kill).await;
            life.assert_repaired_or_rolled_back(&run, &format!("{case:?}: {kill:?}")).await;
            // The outcome of a killed `host.run` hook is unknown, so the run may park once.
            let doubts = usize::from(run.has_called(|action, _| action == "host.run"));
            assert!(life.parks <= doubts, "{case:?}: {kill:?}");
            assert_eq!(outcome(&run), Some(Outcome::Succeeded), "{kill:?}");
            assert_eq!(non_repeatable_effects(&life.bed.target), expected, "{case:?}: {kill:?}");
            life.bed.stop().await;
        }
    }
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn rebuild_survives_any_kill() {
    assert_survives_kills(cases::REBUILD, KillTiming::Both).await;
}

/// Covers requirements B12, E2, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn scratch_read_rebuild_survives_any_kill() {
    assert_survives_kills(cases::REBUILD_FROM_UNRESPONSIVE, KillTiming::InTurns).await;
}

/// Covers requirements B12, E22, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn proposed_rebuild_survives_any_kill() {
    assert_survives_kills(cases::REBUILD_AFTER_APPROVAL, KillTiming::InTurns).await;
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn member_start_survives_any_kill() {
    assert_survives_kills(cases::START_MEMBERS, KillTiming::Both).await;
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn replacement_survives_any_kill() {
    assert_survives_kills(cases::REPLACE_MEMBER, KillTiming::Both).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn corruption_repair_survives_any_kill() {
    assert_survives_kills(cases::REPLACE_CORRUPT_MEMBER, KillTiming::InTurns).await;
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn member_move_survives_any_kill() {
    assert_survives_kills(cases::MOVE_MEMBER, KillTiming::InTurns).await;
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn rejoin_survives_any_kill() {
    assert_survives_kills(cases::REJOIN_MEMBER, KillTiming::Both).await;
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn member_restart_survives_any_kill() {
    assert_survives_kills(cases::RESTART_MEMBER, KillTiming::Both).await;
}

/// Covers requirements B12, E15, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn free_space_survives_any_kill() {
    assert_survives_kills(cases::FREE_SPACE, KillTiming::InTurns).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn defragmentation_survives_any_kill() {
    assert_survives_kills(cases::DEFRAGMENT, KillTiming::InTurns).await;
}

/// Covers requirements B12, E8, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn force_new_cluster_survives_any_kill() {
    assert_survives_kills(cases::FORCE_NEW_CLUSTER, KillTiming::InTurns).await;
}

/// Covers requirements A6, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn node_join_survives_any_kill() {
    assert_survives_kills(cases::NODE_JOIN, KillTiming::InTurns).await;
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn backup_restore_survives_any_kill() {
    assert_survives_kills(cases::RESTORE_BACKUP, KillTiming::InTurns).await;
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn statefulset_restore_survives_any_kill() {
    assert_survives_kills(cases::RESTORE_STATEFULSET, KillTiming::InTurns).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn roll_back_survives_any_kill() {
    assert_survives_kills(cases::ROLL_BACK, KillTiming::Both).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn statefulset_roll_back_survives_any_kill() {
    assert_survives_kills(cases::ROLL_BACK_STATEFULSET, KillTiming::InTurns).await;
}

/// Covers requirements B12, E18, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn statefulset_rebuild_survives_any_kill() {
    assert_survives_kills(cases::REBUILD_STATEFULSET, KillTiming::InTurns).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn pod_replacement_survives_any_kill() {
    assert_survives_kills(cases::REPLACE_POD, KillTiming::InTurns).await;
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn short_playbooks_survive_any_kill() {
    for case in SHORT_CASES {
        assert_survives_kills(case, KillTiming::Both).await;
    }
}

/// Tries every commit, because a wrong order here detaches the volumes of a running machine.
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn fence_survives_any_kill() {
    let (commits, expected) = fault_free_baseline(cases::NODE_FENCE).await;
    assert!(commits > 8, "only {commits} commits");
    for commits in 1..=commits {
        for effects_too in [false, true] {
            let kill = EngineFault::Kill { commits, effects_too };
            let (life, run) = cases::NODE_FENCE.simulate(three_member_cluster(), &[], kill).await;
            life.assert_repaired_or_rolled_back(&run, &format!("{kill:?}")).await;
            assert_eq!((outcome(&run), life.parks), (Some(Outcome::Succeeded), 0), "{kill:?}");
            assert_eq!(non_repeatable_effects(&life.bed.target), expected, "{kill:?}");
            life.bed.stop().await;
        }
    }
}

/// Makes each action of each playbook fail until it is fixed, and kills quorate during the resulting rollback, cleanup,
/// parking and resume. The cluster must end up repaired or rolled back. The rebuild has its own tests below.
/// Covers requirements A6, B12, E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn playbooks_survive_kill_after_failure() {
    let mut lives = 0;
    for case in CASES.iter().filter(|case| case.playbook != cases::REBUILD.playbook) {
        let mut actions = fault_free_calls(*case).await;
        actions.retain(|(_, nth)| *nth == 1);
        for action in sampled_fault_points(0..=actions.len() - 1).map(|place| &actions[place].0) {
            let world = || three_member_cluster().fail_from_nth_call(action, 1, ErrorKind::Tool);
            let mends = std::slice::from_ref(action);
            let (life, _) = case.simulate(world(), mends, EngineFault::None).await;
            let kinds = life.record_kinds_by_commit().await;
            life.bed.stop().await;
            let with =
                |end: &str| kinds.iter().position(|all| all.iter().any(|kind| kind.ends_with(end)));
            // A few commits after the resume, the run is the same as one without failures.
            let until = with("run_resumed").map_or(kinds.len(), |resumed| resumed + 4);
            let Some(failed) = with("_failed") else {
                // No failure was journalled. That happens only for the read of the database size: the safety check
                // `joiner-fits` passes without it, and its readings are not journalled.
                assert_eq!(action, "etcd.space", "{case:?}");
                continue;
            };
            for commits in sampled_fault_points(failed..=until) {
                let kill = EngineFault::Kill {
                    commits,
                    effects_too: KillTiming::InTurns.effect_variants(commits)[0],
                };
                let (life, run) = case.simulate(world(), mends, kill).await;
                life.assert_repaired_or_rolled_back(&run, &format!("{case:?}, {action}: {kill:?}"))
                    .await;
                life.bed.stop().await;
                lives += 1;
            }
        }
    }
    assert!(lives > 20, "only {lives} lives");
}

/// Covers requirements B12, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn playbooks_survive_repeated_kills() {
    for case in CASES {
        let (_, expected) = fault_free_baseline(case).await;
        let mut life = case.start_simulation(three_member_cluster()).await;
        life.trigger_repair().await;
        for kills in 0.. {
            assert!(kills < 400, "no end in sight");
            // Allow three commits between kills, the fewest with which a run advances: it records the interrupted
            // action's outcome, its new start, and its end.
            life.bed.gate.shut_after_commits(3, false);
            let (next, run) = life.run_until_end_or_crash().await;
            life = next;
            if let Some(run) = run {
                assert_eq!(outcome(&run), Some(Outcome::Succeeded), "{case:?}: {:?}", run.finished);
                break;
            }
        }
        assert_eq!(non_repeatable_effects(&life.bed.target), expected, "{case:?}");
        assert!(
            is_fully_healthy(&life.bed.target) != (case.playbook == "node-join-revert"),
            "{case:?}"
        );
    }
}

/// Kills quorate after each commit from the first record of `kind` on. The run must end as it does without a kill, by
/// itself or after an operator fixes the actions in `mends` and resumes it.
async fn assert_survives_kills_from(
    kind: &str,
    case: PlaybookCase,
    world: impl Fn() -> FakeTarget,
    mends: &[&str],
) {
    let mends: Vec<String> = mends.iter().map(|action| (*action).to_owned()).collect();
    let (life, run) = case.simulate(world(), &mends, EngineFault::None).await;
    life.assert_repaired_or_rolled_back(&run, &format!("{case:?}, {mends:?}")).await;
    let (from, until) = life.commit_range_from_kind(kind).await;
    let expected = outcome(&run);
    life.bed.stop().await;
    assert!(until > from + 2, "{mends:?}: only commits {from} to {until}");
    for commits in sampled_fault_points(from - 1..=until) {
        for &effects_too in KillTiming::InTurns.effect_variants(commits) {
            let kill = EngineFault::Kill { commits, effects_too };
            let (life, run) = case.simulate(world(), &mends, kill).await;
            let what = format!("{case:?}, {mends:?}: {kill:?} of {from} to {until}");
            life.assert_repaired_or_rolled_back(&run, &what).await;
            assert_eq!(outcome(&run), expected, "{what}");
            life.bed.stop().await;
        }
    }
}

/// Actions that fail before the point of no return. The later ones leave more to roll back.
const ROLLBACK_CASES: [(PlaybookCase, &str); 4] = [
    (cases::REBUILD, "host.service.mask"),
    (cases::REBUILD, "etcd.restore"),
    (cases::REBUILD_FROM_UNRESPONSIVE, "etcd.restore"),
    (cases::REBUILD, "etcd.data_in"),
];

/// Covers requirements A6, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn rollback_survives_any_kill() {
    for (case, action) in ROLLBACK_CASES {
        let world = || three_member_cluster().fail_from_nth_call(action, 1, ErrorKind::Tool);
        // If the rollback needs the same action, the operator fixes it.
        assert_survives_kills_from("unwind_started", case, world, &[action]).await;
    }
}

/// The rollback actions that are made to fail after the restore has failed.
const FAILING_UNDO_ACTIONS: [&str; 2] = ["host.service.unmask", "host.service.start"];

/// Covers requirements A5, A6, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn failed_rollback_survives_any_kill() {
    for entry in FAILING_UNDO_ACTIONS {
        let world = || {
            let world =
                three_member_cluster().fail_from_nth_call("etcd.restore", 1, ErrorKind::Tool);
            world.fail_from_nth_call(entry, 1, ErrorKind::Tool)
        };
        assert_survives_kills_from("unwind_started", cases::REBUILD, world, &[entry]).await;
    }
}

/// A call, identified by its action and its number among that action's calls.
type NthActionCall = (&'static str, u32);

/// The starts of the first learner, in `start_learner` and `start_learner_again`.
const LEARNER_STARTS: &[NthActionCall] = &[("host.service.start", 2), ("host.service.start", 3)];

/// Cleanup steps that fail until they are fixed: the case, any earlier failures, and the first cleanup call that
/// fails.
const FAILING_FINALIZER_CASES: [(PlaybookCase, &[NthActionCall], NthActionCall); 5] = [
    (cases::REBUILD, &[], ("host.service.reset_args", 1)),
    (cases::REBUILD_FROM_UNRESPONSIVE, &[], ("etcd.scratch_stop", 1)),
    (cases::REBUILD, LEARNER_STARTS, ("etcd.member_remove", 1)),
    (cases::REBUILD, LEARNER_STARTS, ("host.service.mask", 4)),
    (cases::REBUILD, &[("etcd.member_promote", 1)], ("host.service.stop", 4)),
];

/// Covers requirements A6, E8, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn failed_cleanup_survives_any_kill() {
    for (case, steps, (entry, nth)) in FAILING_FINALIZER_CASES {
        let world = || {
            let world = three_member_cluster().fail_from_nth_call(entry, nth, ErrorKind::Tool);
            steps
                .iter()
                .fold(world, |world, &(step, nth)| world.fail_nth_call(step, nth, ErrorKind::Other))
        };
        assert_survives_kills_from("finalizer_failed", case, world, &[entry]).await;
    }
}

/// Actions after the point of no return that fail until they are fixed, each with its first failing call.
const CALLS_THAT_PARK: [NthActionCall; 3] =
    [("etcd.member_add_learner", 1), ("etcd.member_promote", 2), ("etcd.compare", 1)];

/// Covers requirements B12, E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn park_and_resume_survive_any_kill() {
    for (action, nth) in CALLS_THAT_PARK {
        let world = || three_member_cluster().fail_from_nth_call(action, nth, ErrorKind::Tool);
        assert_survives_kills_from("step_failed", cases::REBUILD, world, &[action]).await;
    }
}

/// The first outcome check after the kill fails, so it must be repeated.
/// Covers requirements E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn rebuild_survives_failed_outcome_check() {
    let fails = FaultBehavior::Fails(ErrorKind::Unavailable);
    let unknown = || {
        three_member_cluster().fault(Fault {
            action: None,
            ..Fault::new(FaultedRequestKind::Probe, "", fails.clone())
        })
    };
    let (life, _) = cases::REBUILD.simulate(three_member_cluster(), &[], EngineFault::None).await;
    let (kinds, expected) =
        (life.record_kinds_by_commit().await, non_repeatable_effects(&life.bed.target));
    life.bed.stop().await;
    // Only started steps can have an unknown outcome. Try all of those, since sampling every third commit could miss
    // nearly all.
    let begins = (1..).zip(&kinds).filter(|(_, all)| all.iter().any(|kind| kind == "step_started"));
    let mut met = 0;
    for (commits, _) in begins {
        for &effects_too in KillTiming::InTurns.effect_variants(commits) {
            let kill = EngineFault::Kill { commits, effects_too };
            let (life, run) = cases::REBUILD.simulate(unknown(), &[], kill).await;
            life.assert_repaired_or_rolled_back(&run, &format!("{kill:?}")).await;
            if outcome(&run) == Some(Outcome::Succeeded) {
                assert_eq!(non_repeatable_effects(&life.bed.target), expected, "{kill:?}");
            }
            met += usize::from(life.bed.target.was_fault_triggered(&fails));
            life.bed.stop().await;
        }
    }
    assert!(met > 5, "only {met} lives met a doubt");
}
