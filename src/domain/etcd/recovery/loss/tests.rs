//! Tests the bounds and the window of a loss, and that they contain the true loss for any write pattern.

use proptest::prelude::*;

use super::*;
use crate::{
    base::small::SmallMap,
    etcd::{
        probe::evidence::{QuorumRead, RetainedReadings},
        recovery::write_cutoff::WriteCutoff,
        verdict::fixtures::{NOW, member_id_of, quorum_read_of},
    },
};

const THREE_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

fn at_ms(ms: i64) -> Time {
    Time(NOW.0 + ms)
}

fn at_second(seconds: i64) -> Time {
    at_ms(seconds * 1000)
}

/// The last known state after these quorum reads, each `(start ms, end ms, revision)`.
fn state_after_reads(seen: &[(i64, i64, i64)]) -> LastKnownState {
    let fold = |row, (began, answered, revision): &(i64, i64, i64)| {
        let set = QuorumRead { began: at_ms(*began), ..quorum_read_of(&THREE_MEMBERS, *revision) };
        Some(LastKnownState::from_quorum_read(
            row,
            set,
            RetainedReadings::default(),
            at_ms(*answered),
            0,
        ))
    };
    seen.iter().fold(None, fold).expect("there is at least one")
}

fn with_write_cutoff(row: LastKnownState, at: Time) -> LastKnownState {
    let closed = vec!["m2".into(), "m3".into()];
    let (revision, elections) = (row.highest_revision, SmallMap::default());
    let ended = WriteCutoff {
        at,
        non_writing_voters: closed,
        is_final: true,
        revision,
        leader_changes: elections,
        last_election_seen_at: None,
    };
    LastKnownState { write_cutoff: Some(ended), ..row }
}

/// Reads at 0 s, 10 s and 20 s; no majority from 24 s on.
fn state_after_outage() -> LastKnownState {
    with_write_cutoff(
        state_after_reads(&[(0, 100, 100), (10_000, 10_100, 150), (20_000, 20_100, 160)]),
        at_second(24),
    )
}

fn with_rate_limit(per_s: u64) -> WriteHints {
    WriteHints { per_s_max: Some(per_s), ..WriteHints::default() }
}

fn survivor_at(revision: i64) -> SurvivingData {
    SurvivingData { revision, read: BTreeMap::from([("m1".into(), None)]) }
}

/// A survivor at `revision`, with the highest revision in each of these WALs.
fn survivor_with_wals(revision: i64, logs: &[(&str, i64)]) -> SurvivingData {
    SurvivingData {
        revision,
        read: logs.iter().map(|(name, log)| ((*name).into(), Some(*log))).collect(),
    }
}

fn estimate_loss(writes: WriteHints, kept: &SurvivingData) -> Loss {
    Loss::estimate(&state_after_outage(), writes, kept)
}

#[test]
fn window_spans_kept_read_to_cutoff() {
    let window = |revision| {
        let window = estimate_loss(WriteHints::default(), &survivor_at(revision)).window;
        (window.from, window.until)
    };
    assert_eq!(window(160), (Some(at_second(20)), Some(at_second(24))));
    assert_eq!(window(999), (Some(at_second(20)), Some(at_second(24))));
    assert_eq!(
        window(159),
        (Some(at_second(10)), Some(at_second(24))),
        "the others went on without it"
    );
    assert_eq!(
        window(99),
        (None, Some(at_second(24))),
        "it lacks what was there from the beginning"
    );
    let row = LastKnownState { write_cutoff: None, ..state_after_outage() };
    let unended = Loss::estimate(&row, with_rate_limit(10), &survivor_at(160));
    assert_eq!((unended.window.until, unended.upper.max_revisions()), (None, None));
    assert_eq!(unended.upper, LossUpperBound::Unknown(UnboundedReason::NoEnd));
}

#[test]
fn upper_bound_uses_configured_rate() {
    assert_eq!(
        estimate_loss(WriteHints::default(), &survivor_at(155)).upper,
        LossUpperBound::Unknown(UnboundedReason::NoRate)
    );
    let loss = estimate_loss(with_rate_limit(50), &survivor_at(155));
    assert_eq!((loss.lower, loss.upper), (5, LossUpperBound::Capped { most: 255, per_s: 50 }));
    assert_eq!(estimate_loss(with_rate_limit(50), &survivor_at(300)).lower, 0);
    assert_eq!(
        estimate_loss(with_rate_limit(50), &survivor_at(300)).upper.max_revisions(),
        Some(110)
    );
    let refuted = LossUpperBound::Unknown(UnboundedReason::RateRefuted);
    assert_eq!(
        estimate_loss(with_rate_limit(4), &survivor_at(155)).upper,
        refuted,
        "50 came within 10 s"
    );
    assert_eq!(
        estimate_loss(with_rate_limit(50), &survivor_at(411)).upper,
        refuted,
        "the survivor holds more"
    );
    let seen = WriteHints { prometheus: Some(411), ..with_rate_limit(50) };
    assert_eq!(estimate_loss(seen, &survivor_at(155)).upper, refuted);
}

/// Covers requirement E17 (tests/README.md).
#[test]
fn loss_names_connected_clients() {
    let reported = |name: &str, who: &str| {
        let clients = [(name.into(), vec![who.to_owned(), "a proxy".into()])].into_iter().collect();
        RetainedReadings { clients, ..RetainedReadings::default() }
    };
    let row = LastKnownState::from_quorum_read(
        None,
        quorum_read_of(&THREE_MEMBERS, 100),
        reported("m1", "an API server"),
        at_second(0),
        0,
    );
    let row = LastKnownState::from_quorum_read(
        Some(row),
        quorum_read_of(&THREE_MEMBERS, 101),
        reported("m2", "a script"),
        at_second(9),
        0,
    );
    let row = LastKnownState::from_quorum_read(
        Some(row),
        quorum_read_of(&THREE_MEMBERS, 102),
        RetainedReadings::default(),
        at_second(10),
        0,
    );
    let loss = Loss::estimate(&row, WriteHints::default(), &survivor_at(101));
    assert_eq!(loss.clients, ["a proxy", "a script", "an API server"]);
    assert!(
        loss.client_restart_advice()
            .unwrap()
            .ends_with("the outage: a proxy, a script, an API server.")
    );
    let all = Loss::estimate(
        &row,
        WriteHints::default(),
        &survivor_with_wals(102, &[("m1", 102), ("m2", 102)]),
    );
    assert_eq!(all.client_restart_advice(), None);
}

#[test]
fn prometheus_raises_lower_bound() {
    let loss = estimate_loss(
        WriteHints { prometheus: Some(180), ..with_rate_limit(50) },
        &survivor_at(160),
    );
    assert_eq!((loss.lower, loss.last_seen, loss.upper.max_revisions()), (20, 180, Some(250)));
    let fewer = WriteHints { prometheus: Some(9), ..with_rate_limit(50) };
    assert_eq!(
        estimate_loss(fewer, &survivor_at(160)),
        estimate_loss(with_rate_limit(50), &survivor_at(160))
    );
}

/// Two WALs out of three hold every acknowledged write.
#[test]
fn enough_wals_prove_no_loss() {
    let nothing =
        estimate_loss(WriteHints::default(), &survivor_with_wals(200, &[("m1", 180), ("m3", 200)]));
    assert!(nothing.is_proven_zero(), "{nothing:?}");
    assert_eq!((nothing.lower, nothing.check_within_budget(None)), (0, Ok(())));
    let tail =
        estimate_loss(WriteHints::default(), &survivor_with_wals(200, &[("m1", 180), ("m3", 203)]));
    assert_eq!((tail.upper.max_revisions(), tail.is_proven_zero()), (Some(3), false));
    for too_few in [
        survivor_with_wals(200, &[("m3", 200)]),
        survivor_with_wals(200, &[("m3", 200), ("m9", 200)]),
    ] {
        let unknown = estimate_loss(WriteHints::default(), &too_few);
        assert_eq!(unknown.upper, LossUpperBound::Unknown(UnboundedReason::NoRate));
        assert!(!unknown.is_proven_zero());
    }
    let lying = WriteHints { prometheus: Some(230), ..WriteHints::default() };
    let lying = estimate_loss(lying, &survivor_with_wals(200, &[("m1", 180), ("m3", 200)]));
    assert_eq!(
        (lying.lower, lying.upper.max_revisions()),
        (30, None),
        "more was seen than the logs hold"
    );
    let five = LastKnownState {
        quorum_read: quorum_read_of(&["m1", "m2", "m3", "m4", "m5"], 160),
        ..state_after_outage()
    };
    let two = survivor_with_wals(200, &[("m1", 180), ("m3", 200)]);
    assert_eq!(Loss::estimate(&five, WriteHints::default(), &two).upper.max_revisions(), None);
}

#[test]
fn budget_limits_revisions_or_window() {
    let loss = estimate_loss(with_rate_limit(50), &survivor_at(155));
    let is_within = |loss: &Loss, budget| loss.check_within_budget(Some(budget)).is_ok();
    assert!(is_within(&loss, LossBudget::Revisions(255)));
    assert!(!is_within(&loss, LossBudget::Revisions(254)));
    assert!(is_within(&loss, LossBudget::Window(Duration::from_secs(14))));
    assert!(!is_within(&loss, LossBudget::Window(Duration::from_secs(13))));
    let unbound = estimate_loss(WriteHints::default(), &survivor_at(160));
    assert!(!is_within(&unbound, LossBudget::Revisions(u64::MAX)));
    assert!(is_within(&unbound, LossBudget::Window(Duration::from_secs(4))));
    let why = unbound.check_within_budget(None).unwrap_err();
    assert!(why.contains("has no `loss_budget`") && why.contains("may be lost (4s, "), "{why}");
    let unended = LastKnownState { write_cutoff: None, ..state_after_outage() };
    let unended = Loss::estimate(&unended, with_rate_limit(50), &survivor_at(160));
    assert!(!is_within(&unended, LossBudget::Window(Duration::MAX)));
    assert!(!is_within(
        &Loss::with_unknown_bounds(&survivor_at(1)),
        LossBudget::Window(Duration::MAX)
    ));
}

/// Covers requirements E1, E12 (tests/README.md).
#[test]
fn newer_learner_exceeds_any_budget() {
    let all = Some(LossBudget::Window(Duration::MAX));
    let with = |revision| LastKnownState {
        learner_revisions: [("m4".into(), revision)].into(),
        ..state_after_outage()
    };
    let behind = Loss::estimate(&with(160), with_rate_limit(50), &survivor_at(160));
    assert_eq!((behind.check_within_budget(all), behind.lower), (Ok(()), 0));
    let ahead = Loss::estimate(&with(170), with_rate_limit(50), &survivor_at(160));
    let why = ahead.check_within_budget(all).unwrap_err();
    assert!(why.contains("learner m4 holds revision 170"), "{why}");
    assert_eq!(ahead.lower, 10);
}

#[test]
fn describes_loss_and_its_basis() {
    #[track_caller]
    fn check_loss_text(loss: &Loss, expected: &[&str]) {
        let reported: Vec<String> =
            std::iter::once(loss.describe()).chain(loss.explain_bounds()).collect();
        assert_eq!(reported, expected);
    }
    let until = "No write was possible after 1970-01-12T13:47:04Z, because m2 and m3 had stopped \
                 or had no leader.";
    let unread =
        "m2 and m3 could not be read. Writes that were not replicated to the survivor are lost.";
    check_loss_text(
        &estimate_loss(with_rate_limit(50), &survivor_at(155)),
        &[
            "writes between 1970-01-12T13:46:50Z and 1970-01-12T13:47:04Z may be lost \
             (14s, 5 to 255 revisions)",
            "At least 5: revision 160 was seen, and revision 155 is kept.",
            "At most 255, assuming that clients never exceeded `etcd.write_rate_max` \
             (50 revisions per second).",
            "All writes before the quorum read at 1970-01-12T13:46:50Z are kept.",
            until,
            unread,
        ],
    );
    check_loss_text(
        &estimate_loss(WriteHints::default(), &survivor_at(160)),
        &[
            "writes between 1970-01-12T13:47:00Z and 1970-01-12T13:47:04Z may be lost \
             (4s, number of revisions unknown)",
            "No write is known to be lost.",
            "There is no upper bound, because `etcd.write_rate_max` is not set.",
            "All writes before the quorum read at 1970-01-12T13:47:00Z are kept.",
            until,
            unread,
        ],
    );
    check_loss_text(
        &estimate_loss(
            WriteHints::default(),
            &survivor_with_wals(200, &[("m1", 180), ("m3", 200)]),
        ),
        &[
            "no acknowledged write is lost",
            "At most 0: the WALs of m1 and m3 were read in full, and together hold every \
             acknowledged write.",
        ],
    );
}

/// A simulated cluster history: client writes, quorate's reads, the survivor's progress and the detection of the
/// outage.
#[derive(Clone, Debug)]
struct OutageSimulation {
    /// Milliseconds from one write to the next. All writes precede the outage.
    gaps: Vec<i64>,
    /// Per read: milliseconds since the last one was answered, and how long it took.
    reads: Vec<(i64, i64)>,
    /// How many of the writes the survivor has, in thousandths.
    holds: usize,
    /// Milliseconds from the last write to the probe that shows that no majority can accept writes.
    seen_after: i64,
}

fn arbitrary_simulations() -> impl Strategy<Value = OutageSimulation> {
    let gaps =
        proptest::collection::vec(prop_oneof![0..3_i64, 5..200_i64, 1000..20_000_i64], 1..300);
    let reads = proptest::collection::vec((0..15_000_i64, 0..900_i64), 1..40);
    (gaps, reads, 0..=1000_usize, 0..9000_i64).prop_map(|(gaps, reads, holds, seen_after)| {
        OutageSimulation { gaps, reads, holds, seen_after }
    })
}

impl OutageSimulation {
    /// When each write was acknowledged.
    fn write_times(&self) -> Vec<i64> {
        let sum = |time: &mut i64, gap: &i64| {
            *time += gap;
            Some(*time)
        };
        self.gaps.iter().scan(0, sum).collect()
    }

    /// The most writes acknowledged within one second.
    fn peak_writes_per_second(&self) -> u64 {
        let writes = self.write_times();
        let within = |at: &i64| writes.iter().filter(|one| (*at..at + 1000).contains(*one)).count();
        writes.iter().map(within).max().unwrap_or(0).try_into().unwrap()
    }
}

fn count_as_i64(count: usize) -> i64 {
    count.try_into().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// The bounds and the window always contain the writes that were really lost.
    #[test]
    fn bounds_contain_true_loss(life in arbitrary_simulations()) {
        let writes = life.write_times();
        let died = writes.last().unwrap() + life.seen_after;
        let written_by = |ms: i64| writes.iter().filter(|at| **at <= ms).count();
        // A read sees every write acknowledged before it began, and perhaps later ones.
        let (mut now, mut seen) = (0, Vec::new());
        for (pause, took) in &life.reads {
            let (began, answered) = (now + pause, now + pause + took);
            if answered > *writes.last().unwrap() {
                break;
            }
            let found = if took % 2 == 0 { began - 1 } else { answered };
            seen.push((began, answered, 1 + count_as_i64(written_by(found))));
            now = answered;
        }
        prop_assume!(!seen.is_empty());
        let held = writes.len() * life.holds / 1000;
        let row = with_write_cutoff(state_after_reads(&seen), at_ms(died));
        let per_s_max = Some(life.peak_writes_per_second());
        let loss = Loss::estimate(&row, WriteHints { per_s_max, ..WriteHints::default() }, &survivor_at(1 + count_as_i64(held)));

        let lost = &writes[held..];
        let count = u64::try_from(lost.len()).unwrap();
        prop_assert!(loss.lower <= count, "{count} lost: {loss:?}");
        let upper = loss.upper.max_revisions();
        prop_assert!(upper.is_some_and(|upper| count <= upper), "{count} lost: {loss:?}");
        let from = loss.window.from.map_or(i64::MIN, |from| from.0 - NOW.0);
        let until = loss.window.until.unwrap().0 - NOW.0;
        prop_assert!(lost.iter().all(|at| (from..=until).contains(at)), "{lost:?}: {loss:?}");
        prop_assert!(!loss.is_proven_zero());
    }
}

/// Covers requirements B14, B15, B16 (tests/README.md).
#[test]
fn loss_record_round_trips() {
    let record = LossRecord {
        retained_term: None,
        id: LossId(uuid::Uuid::nil()),
        cluster: "c1".into(),
        run: RunId(uuid::Uuid::nil()),
        survivor: "m1".into(),
        survivor_id: member_id_of("m1"),
        retained_revision: 4242,
        restored_revision: Some(5000),
        raft_term: 8,
        raft_index: 9000,
        loss: Box::new(estimate_loss(with_rate_limit(50), &survivor_at(155))),
        excluded: BTreeMap::from([("m3".into(), "corrupt".to_owned())]),
        discarded_entries: Some(1),
        rebuilt: vec![member_id_of("m2"), member_id_of("m3")],
        at: NOW,
        version: "3.5.16".into(),
        state: LossState::Possible,
    };
    assert!(record.needs_acknowledgement());
    let state =
        LossState::Acknowledged { by: "ann".into(), reason: "seen".into(), at: at_second(9) };
    let record = LossRecord { state, ..record };
    let text = serde_json::to_string(&record).unwrap();
    assert!(text.contains(r#""state":{"acknowledged":{"by":"ann","#), "{text}");
    assert_eq!(serde_json::from_str::<LossRecord>(&text).unwrap(), record);
    assert!(!record.needs_acknowledgement());
    let nothing = serde_json::to_string(&LossState::Nothing).unwrap();
    assert_eq!((nothing.as_str(), LossState::Nothing.label()), (r#""none""#, "none"));
}

/// If the clock was set back after the last read, writes appear to have stopped before that read. The length of the
/// loss window must then be unknown, and the loss must exceed every budget.
#[test]
fn negative_window_exceeds_any_budget() {
    let row = with_write_cutoff(state_after_reads(&[(3_600_000, 3_600_100, 100)]), at_second(24));
    let loss = Loss::estimate(&row, with_rate_limit(10), &survivor_at(100));
    assert_eq!(loss.window.span(), None);
    assert_eq!(loss.upper, LossUpperBound::Unknown(UnboundedReason::NoEnd));
    assert!(loss.check_within_budget(Some(LossBudget::Window(Duration::MAX))).is_err());
}
