//! A run that is behind its cluster: its journal was put back from a copy, or people have done the rest meanwhile.
//!
//! Once such a run stopped and emptied one healthy voter after the other.

use std::time::Duration;

use super::bed::{Bed, Setup, said, three};
use crate::{
    domain::{
        inventory::Mode,
        journal::record::Record,
        rules::action::ErrorKind,
        run::event::{RunEvent, RunRecord},
    },
    engine::commands::Order,
    sim::{FakeTarget, State},
    store::{Append, Batch, Entry, Fence, NewEntry, Store as _, StreamName, memory},
};

/// Has members that are gone repaired; what was journalled.
async fn repaired(patient: FakeTarget, gone: &[&str]) -> (Bed, Batch, Vec<Entry>) {
    let bed = Bed::seen(patient, Setup::new(Mode::Auto)).await;
    let before = Batch { observed: bed.store.observed().await.unwrap(), ..Batch::default() };
    for member in gone {
        bed.patient.set(member, State::Gone);
    }
    bed.alert("etcdMembersDown", &[], true).await;
    bed.until_rest(900).await;
    let journal = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
    (bed, before, journal)
}

/// How often members were stopped, and their data moved.
fn harm(patient: &FakeTarget) -> [usize; 3] {
    ["host.service.stop", "etcd.data_out", "etcd.data_in"].map(|it| patient.effects_of(it))
}

/// Starts on these entries, and one more record, beside a whole cluster.
async fn start_on(whole: Bed, before: Batch, entries: &[Entry], more: Option<Record>) -> Bed {
    let more = more.map(|record| NewEntry::of(&record, entries.last().unwrap().at).unwrap());
    let entries = entries.iter().map(|entry| {
        NewEntry::of(&Record::decode(&entry.kind, entry.ver, &entry.body).unwrap(), entry.at)
            .unwrap()
    });
    let (stream, entries) = (StreamName::Cluster("c1".into()), entries.chain(more).collect());
    let append = Append { stream, expected_n: 0, fence: Fence(1), entries };
    let old = memory();
    old.commit(Batch { appends: vec![append], ..before }).await.unwrap();
    let (patient, setup, now) = (whole.patient.clone(), whole.setup.clone(), whole.now());
    whole.stop().await;
    Bed::on(patient, old, setup, now).await
}

/// Starts on these entries beside a whole cluster, resumes what is parked, and finds all members as they were.
async fn assert_harmless(whole: Bed, before: Batch, entries: &[Entry]) {
    let were = harm(&whole.patient);
    let bed = start_on(whole, before, entries, None).await;
    let run = bed.until_rest(3600).await;
    if run.parked.is_some() {
        bed.command(Order::Resume(run.id, said())).await.unwrap();
        bed.pass(5).await;
        bed.until_rest(3600).await;
    }
    bed.show().await;
    assert!(bed.patient.write(1));
    assert_eq!(harm(&bed.patient), were);
}

/// At `single` a leader of three is not taken for the member that was restored.
/// Rows: B(f).
#[tokio::test(start_paused = true)]
async fn a_repair_that_is_taken_up_from_an_old_journal_leaves_healthy_voters_alone() {
    let of_a_rebuild = [
        "fence[m2].fence_stop",
        "swap_out",
        "single",
        "rejoin[m2].still_out",
        "rejoin[m2].join.promote",
    ];
    let cases = of_a_rebuild.map(|step| (&["m2", "m3"][..], step));
    for (gone, step) in cases.into_iter().chain([(&["m3"][..], "remove")]) {
        println!("from {step} on");
        let (bed, before, journal) = repaired(three(), gone).await;
        assert_eq!(bed.runs().await[0].state(), "succeeded");
        let last =
            journal.iter().rposition(|entry| entry.body.contains(&format!("\"step\":\"{step}\"")));
        assert_harmless(bed, before, &journal[..=last.unwrap()]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_that_is_resumed_after_people_have_finished_it_looks_before_it_goes_on() {
    let stray = "rejoin[m2].stray";
    let (bed, ..) = repaired(three(), &["m2", "m3"]).await;
    // the last four looks are two at each member that joins
    let nth =
        bed.patient.calls().iter().filter(|(action, _)| action == "host.service.look").count() - 3;
    let patient = three().fail("host.service.look", u32::try_from(nth).unwrap(), ErrorKind::Tool);
    let (bed, before, journal) = repaired(patient, &["m2", "m3"]).await;
    let run = bed.runs().await.swap_remove(0);
    assert!(run.step(stray).is_some_and(|step| step.stage.is_broken()), "{:?}", run.parked);
    // what people would do by hand
    bed.command(Order::Resume(run.id, said())).await.unwrap();
    bed.until(900, "it is whole", async |bed| bed.runs().await[0].state() == "succeeded").await;
    let again = crate::domain::run::resume::retry(&run);
    assert!(again.iter().any(|path| path.name() == "one_cluster"), "{again:?}");
    assert_harmless(bed, before, &journal).await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_that_was_begun_is_not_done_again_to_a_member_that_people_have_brought_back() {
    for (gone, steps) in [
        (&["m2", "m3"][..], &["fence[m2].fence_stop", "hold", "stop", "swap_out"][..]),
        (&["m3"], &["away[m3].stop", "away[m3].old_data"]),
    ] {
        for step in steps {
            println!("in {step}");
            let (bed, before, journal) = repaired(three(), gone).await;
            let begun = journal.iter().position(|entry| {
                entry.kind == "step_started" && entry.body.contains(&format!("\"step\":\"{step}\""))
            });
            // a host answers sooner than a look at all of them comes in
            bed.patient.set_slow(Duration::from_secs(3));
            assert_harmless(bed, before, &journal[..=begun.unwrap()]).await;
        }
    }
}

/// `store backup` parks what is at work, and tells who finds the cluster whole to abandon it.
#[tokio::test(start_paused = true)]
async fn a_run_that_is_parked_in_a_backup_is_abandoned_without_harm() {
    for step in
        ["fence[m2].fence_data", "restore", "swap_in", "single", "rejoin[m2].join.start_learner"]
    {
        println!("behind {step}");
        let (whole, before, journal) = repaired(three(), &["m2", "m3"]).await;
        let run = whole.runs().await[0].id;
        let last =
            journal.iter().rposition(|entry| entry.body.contains(&format!("\"step\":\"{step}\"")));
        let event = RunEvent::RunParked { why: "a backup".into(), armed: Vec::new() };
        let were = (harm(&whole.patient), whole.patient.voters());
        let parked = Some(Record::Run(RunRecord { run, event }));
        let bed = start_on(whole, before, &journal[..=last.unwrap()], parked).await;
        bed.pass(30).await;
        bed.command(Order::Abandon(run, said())).await.unwrap();
        bed.until(3600, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
        bed.show().await;
        assert!(bed.patient.write(1) && ["m1", "m2", "m3"].iter().all(|it| bed.patient.runs(it)));
        assert_eq!((harm(&bed.patient), bed.patient.voters()), were);
    }
}
