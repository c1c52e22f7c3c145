//! Invariants hold over random hours of member failures, alerts, kills and operator commands.

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, sample_attribution, three_member_cluster,
};
use quorate_domain::{base::id::RunId, incident::backoff::Ledger, inventory::Mode};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{FakeTarget, SimulatedMemberState};

/// A small random number generator. The same seed gives the same simulation.
struct SimulationRng(u64);

impl SimulationRng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n
    }
}

const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

/// The values that the invariants compare from one step to the next.
#[derive(Default)]
struct InvariantBaseline {
    /// The number of repair attempts recorded so far, which must never decrease.
    attempts: u64,
    /// The runs that have passed their point of no return.
    past_return: Vec<RunId>,
    /// The highest revision on any member, if no run is open.
    best: Option<i64>,
    /// Whether the cluster had a leader, in which case it must not be rebuilt.
    led: bool,
}

async fn check_invariants(
    bed: &EngineHarness,
    before: &InvariantBaseline,
    what: &str,
) -> InvariantBaseline {
    let (open, attempts, past_return, mute) = bed
        .read_cluster_state(|state| {
            let open = state.runs.values().filter(|run| run.finished.is_none()).count();
            let attempts = state.ledgers.values().map(Ledger::total_attempts).sum();
            let past = state.runs.values().filter(|run| run.point_of_no_return.is_some());
            let mute = state.incidents.values().filter_map(|incident| incident.decision.as_ref());
            let mute = mute.filter(|s| s.reason.is_none() && s.action != "run").count();
            (open, attempts, past.map(|run| run.id).collect::<Vec<_>>(), mute)
        })
        .await;
    assert!(open <= 1, "{what}: {open} runs at once");
    assert_eq!(mute, 0, "{what}: a decision without a reason");
    assert!(attempts >= before.attempts, "{what}: attempts were forgotten");
    let news = past_return.iter().any(|run| !before.past_return.contains(run));
    assert!(!(before.led && news), "{what}: a cluster with a leader was rebuilt");
    let best = (open == 0)
        .then(|| {
            MEMBERS
                .iter()
                .filter_map(|m| bed.target.cluster_id_and_revision(m))
                .map(|(_, r)| r)
                .max()
        })
        .flatten();
    if let (Some(then), Some(now)) = (before.best, best) {
        assert!(now >= then, "{what}: revision {then} became {now}");
    }
    let led = !bed.target.voters().is_empty();
    InvariantBaseline { attempts, past_return, best, led }
}

/// Applies one random event. Returns the harness, which is a new one after a kill, and a description.
async fn apply_random_event(
    bed: EngineHarness,
    dice: &mut SimulationRng,
    lost: &mut bool,
) -> (EngineHarness, String) {
    let member = MEMBERS[usize::try_from(dice.below(3)).unwrap_or(0)];
    let what = match dice.below(12) {
        0 => set_member_state(&bed.target, member, SimulatedMemberState::Stopped),
        1 | 2 => set_member_state(&bed.target, member, SimulatedMemberState::Up),
        3 if dice.below(3) == 0 => {
            *lost = true;
            set_member_state(&bed.target, member, SimulatedMemberState::Gone)
        }
        3 | 4 => {
            bed.send_alert(QUORUM_ALERT, &[], true).await;
            "alert".into()
        }
        5 => {
            bed.send_alert(QUORUM_ALERT, &[], false).await;
            "resolve".into()
        }
        6 => return (bed.crash_with_downtime(dice.below(90)).await, "kill".into()),
        7 => {
            bed.target.set_network_isolated(dice.below(3) == 0);
            "blind, or not".into()
        }
        8 => format!("writes: {}", bed.target.write_as_client(5)),
        9 => {
            drop(bed.attest(member, 1200).await);
            format!("attest {member}")
        }
        10 => {
            let losses = bed
                .read_cluster_state(|state| state.losses.keys().copied().collect::<Vec<_>>())
                .await;
            for loss in losses {
                bed.command(OperatorCommand::Ack(loss, sample_attribution())).await.unwrap();
            }
            "ack".into()
        }
        _ => send_random_operator_command(&bed, dice).await,
    };
    (bed, what)
}

fn set_member_state(target: &FakeTarget, member: &str, state: SimulatedMemberState) -> String {
    target.set_member_state(member, state);
    format!("{member} {state:?}")
}

/// Gives a random operator response to a run that is parked or awaiting approval.
async fn send_random_operator_command(bed: &EngineHarness, dice: &mut SimulationRng) -> String {
    let Some(run) = bed.runs().await.into_iter().find(|run| run.finished.is_none()) else {
        return "nothing asks".into();
    };
    let yes = dice.below(3) > 0;
    let command = match (run.parked.is_some(), run.is_awaiting_approval(), yes) {
        (true, _, true) => OperatorCommand::Resume(run.id, sample_attribution()),
        (true, _, false) => OperatorCommand::Abandon(run.id, sample_attribution()),
        (false, true, true) => {
            drop(bed.approve(&run, None).await);
            return "yes".into();
        }
        (false, true, false) => OperatorCommand::Deny(run.id, sample_attribution()),
        (false, false, _) => return "it works".into(),
    };
    let what = format!("{command:?}");
    drop(bed.command(command).await);
    what
}

async fn run_simulation(seed: u64, mode: Mode, steps: u32) {
    let mut dice = SimulationRng(seed);
    let mut bed = EngineHarness::start_with(three_member_cluster(), HarnessConfig::new(mode)).await;
    bed.advance_secs(60).await;
    let mut before = InvariantBaseline::default();
    for step in 0..steps {
        let mut lost = false;
        let (next, what) = apply_random_event(bed, &mut dice, &mut lost).await;
        bed = next;
        let what = format!("seed {seed} {mode:?}, step {step}: {what}");
        // The event itself may destroy data or the leader, so take the baseline after it.
        before.led = !bed.target.voters().is_empty();
        before.best = before.best.filter(|_| !lost);
        bed.advance_secs(5 + dice.below(60)).await;
        before = check_invariants(&bed, &before, &what).await;
    }
}

/// Covers requirements B12, B18, E5, E21, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn random_events_keep_invariants() {
    for seed in 1..=4 {
        let mode = if seed % 2 == 0 { Mode::Auto } else { Mode::Propose };
        run_simulation(seed, mode, 100).await;
    }
    let fresh = crate::test_seed::seed();
    println!("fresh seed: {fresh}");
    run_simulation(fresh, Mode::Auto, 100).await;
}
