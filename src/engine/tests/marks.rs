//! etcd loses its quorum in the middle of a node's repair, whose way back leads through the API server.

use super::{
    bed::{Bed, Setup, three},
    by_hand::run_with,
};
use crate::{
    domain::{inventory::Mode, journal::record::FollowUpKind, run::event::Outcome},
    sim::Moment,
};

async fn is_told(bed: &Bed) -> bool {
    bed.known(|state| state.findings.keys().any(|(_, kind)| *kind == FollowUpKind::Marks)).await
}

/// Rows: C9, C(d), E26.
#[tokio::test(start_paused = true)]
async fn a_drain_that_cannot_be_taken_back_keeps_no_quorum_waiting_and_is_taken_back_later() {
    let patient = three().nodes(["n1", "n2", "n3", "n4"]);
    let patient = patient.halt("kubernetes.drain", 1, Moment::Before);
    let bed = Bed::seen(patient, Setup::new(Mode::Auto)).await;
    run_with(&bed, "node-drain", &[("node", "n4")], &[]).await.unwrap();
    bed.approve(&bed.until_asked().await, None).await.unwrap();
    bed.patient.halted().await;
    bed.end_majority().await;
    bed.until(120, "the run ends, and what it left is told", is_told).await;
    assert_eq!(bed.patient.restraints(), ["n4 is cordoned", "the healers of n4 are paused"]);
    let bed = bed.crash().await;
    bed.until(300, "nothing is left", async |bed| !is_told(bed).await).await;
    assert_eq!(bed.patient.restraints(), [""; 0]);
    let ends: Vec<_> = bed.runs().await.into_iter().map(|run| run.finished.unwrap().0).collect();
    assert_eq!(ends, [Outcome::Failed, Outcome::Succeeded]);
}
