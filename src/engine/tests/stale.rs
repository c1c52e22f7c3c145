//! A journal that is behind its cluster: a disk's snapshot was put back, or a backup.

use super::bed::{Bed, Setup, three};
use crate::{
    domain::{inventory::Mode, journal::record::Record},
    store::{Append, Batch, Fence, NewEntry, Store as _, StreamName, memory},
};

/// Once such a run emptied one healthy voter after the other.
#[tokio::test(start_paused = true)]
async fn a_rebuild_that_is_taken_up_from_an_old_journal_leaves_the_healthy_cluster_its_quorum() {
    let stream = StreamName::Cluster("c1".into());
    for step in [
        "fence[m2].fence_stop",
        "swap_out",
        "single",
        "rejoin[m2].still_out",
        "rejoin[m2].empty_stop",
        "rejoin[m2].join.promote",
    ] {
        let bed = Bed::seen(three(), Setup::new(Mode::Auto)).await;
        let observed = bed.store.observed().await.unwrap();
        bed.lose_majority().await;
        assert_eq!(bed.until_rest(900).await.state(), "succeeded");
        let all = bed.store.read(&stream, 0).await.unwrap();
        let begun =
            all.iter().rposition(|entry| entry.body.contains(&format!("\"step\":\"{step}\"")));
        let entries = all[..=begun.unwrap_or_else(|| panic!("no {step}"))].iter().map(|entry| {
            NewEntry::of(&Record::decode(&entry.kind, entry.ver, &entry.body).unwrap(), entry.at)
                .unwrap()
        });
        let append = Append {
            stream: stream.clone(),
            expected_n: 0,
            fence: Fence(1),
            entries: entries.collect(),
        };
        let old = memory();
        old.commit(Batch { appends: vec![append], observed, ..Batch::default() }).await.unwrap();
        let (patient, setup, now) = (bed.patient.clone(), bed.setup.clone(), bed.now());
        let moved = patient.effects_of("etcd.data_out");
        bed.stop().await;

        let bed = Bed::on(patient, old, setup, now).await;
        bed.until_rest(3600).await;
        bed.show().await;
        assert!(bed.patient.write(1), "from {step} on: {:?}", bed.patient.effects());
        assert_eq!(bed.patient.effects_of("etcd.data_out"), moved, "from {step} on");
    }
}
