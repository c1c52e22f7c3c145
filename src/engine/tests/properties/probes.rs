//! If any one probe reaches no member, a change of membership still finishes or rolls back.

use super::{PlaybookCase, cases};
use crate::harness::three_member_cluster;
use quorate_domain::rules::action::ErrorKind;
use quorate_sim::{Fault, FaultBehavior};

const MISSED: FaultBehavior = FaultBehavior::Fails(ErrorKind::Timeout);

/// Simulates `case` once for each probe between its alert and the end of its run. Returns the number of those probes.
async fn simulate_each_probe_missed(case: PlaybookCase) -> usize {
    let mut missed = 0;
    for nth in 1.. {
        let fault = Fault::on_first_probe(MISSED).on_nth_call(nth);
        let life = case.start_simulation(three_member_cluster().fault(fault)).await;
        if life.bed.target.was_fault_triggered(&MISSED) {
            life.bed.stop().await; // The probe belonged to the setup.
            continue;
        }
        life.trigger_repair().await;
        let (life, run) = life.run_to_end().await;
        life.assert_repaired_or_rolled_back(&run, &format!("{case:?}, probe {nth}")).await;
        let was_missed = life.bed.target.was_fault_triggered(&MISSED);
        life.bed.stop().await;
        if !was_missed {
            break;
        }
        missed += 1;
    }
    missed
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn membership_changes_survive_a_missed_probe() {
    for case in [
        cases::REPLACE_MEMBER,
        cases::REPLACE_CORRUPT_MEMBER,
        cases::REJOIN_MEMBER,
        cases::PROMOTE_MEMBER,
        cases::MOVE_MEMBER,
        cases::NODE_JOIN,
        cases::NODE_JOIN_REVERT,
        cases::GROW_STATEFULSET,
        cases::REPLACE_POD,
        cases::REJOIN_POD,
    ] {
        assert!(simulate_each_probe_missed(case).await > 0, "{case:?}");
    }
}
