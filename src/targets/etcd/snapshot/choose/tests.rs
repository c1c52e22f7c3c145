//! Tests the ranking and exclusion of survivors.

use super::*;
use quorate_domain::rules::output::SurvivorChoice;

fn mk_candidate(member: &str, revision: i64) -> SurvivorCandidate {
    SurvivorCandidate {
        member: member.into(),
        id: EtcdId(1),
        cluster_id: EtcdId(7),
        revision,
        index: revision + 7,
        term: 2,
        committed: None,
        version: "3.5.16".into(),
        snapshot: format!("/b/{member}/snapshot.db"),
        scratch: false,
        in_company: false,
        bytes: 0,
        discarded: 0,
        hash_kv: Some(5),
        compact_revision: -1,
        backup_of: None,
        backup_at: None,
        backup_name: None,
        file_members: None,
        has_v2_keys: false,
        named: false,
        why_not: None,
    }
}

fn inventory_order() -> Vec<MemberName> {
    ["m1", "m2", "m3"].map(MemberName::from).to_vec()
}

fn comparison_of(candidates: &[SurvivorCandidate]) -> SurvivorComparison<'_> {
    SurvivorComparison { candidates, unread: &[], checked: true, backups: None }
}

fn chosen_member(candidates: &[SurvivorCandidate]) -> String {
    let output = choose_survivor_output(
        &comparison_of(candidates),
        &inventory_order(),
        &PreOutageState::default(),
    )
    .unwrap();
    output.get("member").and_then(Value::as_str).unwrap().to_owned()
}

/// Covers requirement E1 (tests/README.md).
#[test]
fn highest_revision_wins() {
    assert_eq!(chosen_member(&[mk_candidate("m1", 10), mk_candidate("m3", 12)]), "m3");
    assert_eq!(chosen_member(&[mk_candidate("m1", 12), mk_candidate("m3", 10)]), "m1");
}

#[test]
fn only_comparable_indexes_break_ties() {
    let ahead = SurvivorCandidate { index: 99, ..mk_candidate("m2", 10) };
    assert_eq!(chosen_member(&[mk_candidate("m1", 10), ahead.clone()]), "m2");
    let copied = SurvivorCandidate { scratch: true, ..ahead };
    assert_eq!(chosen_member(&[mk_candidate("m1", 10), copied]), "m1");
}

/// Covers requirements E12, E13 (tests/README.md).
#[test]
fn excluded_candidates_are_not_chosen() {
    let corrupt = SurvivorCandidate { why_not: Some("corrupt".into()), ..mk_candidate("m1", 99) };
    assert_eq!(chosen_member(&[corrupt.clone(), mk_candidate("m2", 5)]), "m2");
    let none = choose_survivor_output(
        &comparison_of(&[corrupt]),
        &inventory_order(),
        &PreOutageState::default(),
    )
    .unwrap_err();
    assert_eq!(none.kind, ErrorKind::RefusedByGuard);
    let mut all = [mk_candidate("m1", 5), mk_candidate("m2", 9)];
    let seen = PreOutageState { voters: Some(vec!["m1".into()]), ..PreOutageState::default() };
    exclude_ineligible(&mut all, &seen).unwrap();
    assert_eq!(chosen_member(&all), "m1");
    let foreign = SurvivorCandidate { cluster_id: EtcdId(8), ..mk_candidate("m2", 9) };
    assert!(
        exclude_ineligible(
            &mut [mk_candidate("m1", 5), foreign.clone()],
            &PreOutageState::default()
        )
        .is_err()
    );
    let mut all = [mk_candidate("m1", 5), foreign];
    exclude_ineligible(
        &mut all,
        &PreOutageState { cluster_id: Some(EtcdId(7)), ..PreOutageState::default() },
    )
    .unwrap();
    assert_eq!(chosen_member(&all), "m1");
}

/// Covers requirement E13 (tests/README.md).
#[test]
fn differing_hashes_are_refused() {
    let hashes = |a, b| BTreeMap::from([("m1".into(), a), ("m2".into(), b)]);
    let ground = ComparisonPoint { at: 5, compacted: -1 };
    assert!(ensure_hashes_match(ground, &hashes(1, 1)).is_ok());
    let refused = ensure_hashes_match(ground, &hashes(1, 2)).unwrap_err();
    assert!(refused.message.contains("m1 and m2"), "{refused}");
}

/// Covers requirements E1, E13 (tests/README.md).
#[test]
fn compares_at_lowest_uncompacted_revision() {
    let compacted = |to| SurvivorCandidate { compact_revision: to, ..mk_candidate("m2", 9) };
    assert_eq!(choose_comparison_point(&mut [mk_candidate("m1", 5)]), None);
    let mut all = [mk_candidate("m1", 5), compacted(5), mk_candidate("m3", 7)];
    assert_eq!(choose_comparison_point(&mut all), Some(ComparisonPoint { at: 5, compacted: 5 }));
    let mut all = [mk_candidate("m1", 5), compacted(6), mk_candidate("m3", 7)];
    assert_eq!(choose_comparison_point(&mut all), Some(ComparisonPoint { at: 7, compacted: 6 }));
    assert!(all[0].why_not.as_ref().is_some_and(|why| why.contains("m2 has compacted")));
    let mut all = [mk_candidate("m1", 5), compacted(6)];
    assert_eq!(choose_comparison_point(&mut all), None);
    assert_eq!(chosen_member(&all), "m2");
}

/// Covers requirement E13 (tests/README.md).
#[test]
fn only_bad_data_excludes_best_candidate() {
    let mut all = [mk_candidate("m1", 5), mk_candidate("m2", 9)];
    let failed = |kind| Failure::new(kind, "no room");
    let (m1, m2) = (MemberName::from("m1"), MemberName::from("m2"));
    assert!(exclude_after_failure(&mut all, &m2, failed(ErrorKind::DiskFull)).is_err());
    exclude_after_failure(&mut all, &m1, failed(ErrorKind::DiskFull)).unwrap();
    assert_eq!(chosen_member(&all), "m2");
    let mut all = [mk_candidate("m1", 5), mk_candidate("m2", 9)];
    exclude_after_failure(&mut all, &m2, failed(ErrorKind::Tool)).unwrap();
    assert_eq!(chosen_member(&all), "m1");
}

/// Covers requirement E13 (tests/README.md).
#[test]
fn notes_list_skipped_and_unchecked_members() {
    let unread = [(MemberName::from("m3"), "it hangs".to_owned())];
    let candidates = [SurvivorCandidate { in_company: true, ..mk_candidate("m1", 5) }];
    let found = SurvivorComparison {
        candidates: &candidates,
        unread: &unread,
        checked: false,
        backups: None,
    };
    let output =
        choose_survivor_output(&found, &inventory_order(), &PreOutageState::default()).unwrap();
    let notes: Vec<&str> = output
        .get("notes")
        .and_then(Value::as_list)
        .unwrap()
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let told = ["m3 was skipped: it hangs", "integrity of its data", "network namespace"];
    assert_eq!(notes.len(), told.len());
    for (note, told) in notes.iter().zip(told) {
        assert!(note.contains(told), "{note}");
    }
    let nobody = SurvivorComparison { candidates: &[], ..found };
    let refused = choose_survivor_output(&nobody, &inventory_order(), &PreOutageState::default())
        .unwrap_err();
    assert!(refused.message.contains("m3: it hangs"), "{refused}");
}

/// `log_revision`, the highest revision that a member's WAL can hold, must be reported only if the member was read from
/// a copy of its data. A serving member's unapplied WAL entries cannot be read.
#[test]
fn only_copies_report_log_revision() {
    let log = |one: &SurvivorCandidate| {
        candidate_to_value(one, &PreOutageState::default())
            .get("log_revision")
            .and_then(Value::as_int)
    };
    assert_eq!(log(&mk_candidate("m1", 10)), None);
    assert_eq!(log(&SurvivorCandidate { scratch: true, ..mk_candidate("m1", 10) }), Some(10));
    let tail = SurvivorCandidate { scratch: true, discarded: 3, ..mk_candidate("m1", 10) };
    assert_eq!(log(&tail), Some(13));
}

#[test]
fn other_voters_follow_inventory_order() {
    let seen = PreOutageState {
        voters: Some(vec!["m3".into(), "m1".into(), "m2".into()]),
        ..PreOutageState::default()
    };
    let output =
        choose_survivor_output(&comparison_of(&[mk_candidate("m2", 5)]), &inventory_order(), &seen)
            .unwrap();
    let others: Vec<&str> =
        output.get("others").unwrap().as_list().unwrap().iter().filter_map(Value::as_str).collect();
    assert_eq!(others, ["m1", "m3"]);
}

/// Covers requirements E1, E4, E7 (tests/README.md).
#[test]
fn replaced_data_cannot_displace_incomparable_original() {
    let choose = |compact_revision, why_not: Option<&str>| {
        let old = SurvivorCandidate { why_not: why_not.map(Into::into), ..mk_candidate("m3", 21) };
        let mut all = [SurvivorCandidate { compact_revision, ..mk_candidate("m1", 61) }, old];
        choose_comparison_point(&mut all);
        let seen = PreOutageState { replaced: vec!["m1".into()], ..PreOutageState::default() };
        choose_survivor_output(&comparison_of(&all), &inventory_order(), &seen)
            .map(|chosen| SurvivorChoice::from_output(&chosen).unwrap().may_have_other_history)
    };
    assert_eq!(choose(-1, None), Ok(false), "their hashes tell");
    assert!(choose(56, None).unwrap_err().message.contains("cannot be compared with that of m3"));
    assert_eq!(choose(-1, Some("corrupt")), Ok(true), "its loss is not known");
}

/// Covers requirements E1, E4 (tests/README.md).
#[test]
fn lagging_member_cannot_verify_replaced_data() {
    let all = [mk_candidate("m1", 82), mk_candidate("m3", 21)];
    for (highest, may_be_foreign) in [(21, false), (71, true)] {
        let seen =
            PreOutageState { replaced: vec!["m1".into()], highest, ..PreOutageState::default() };
        let chosen =
            choose_survivor_output(&comparison_of(&all), &inventory_order(), &seen).unwrap();
        assert_eq!(
            SurvivorChoice::from_output(&chosen).unwrap().may_have_other_history,
            may_be_foreign
        );
    }
}

/// Covers requirements E1, E4 (tests/README.md).
#[test]
fn fork_cannot_displace_complete_member() {
    let all = [mk_candidate("m1", 82), mk_candidate("m2", 71), mk_candidate("m3", 21)];
    let seen =
        PreOutageState { replaced: vec!["m1".into()], highest: 71, ..PreOutageState::default() };
    let refused =
        choose_survivor_output(&comparison_of(&all), &inventory_order(), &seen).unwrap_err();
    assert!(refused.message.contains("stop m3"), "{refused:?}");
    choose_survivor_output(&comparison_of(&all[..2]), &inventory_order(), &seen).unwrap();
}

/// At equal revisions, the higher commit index must win, because changes to users and leases do not raise the revision.
/// Covers requirement E1 (tests/README.md).
#[test]
fn higher_commit_index_beats_serving_member() {
    for (committed, best) in [(17, "m1"), (18, "m2")] {
        let committed = Some(committed);
        let copy =
            SurvivorCandidate { scratch: true, index: 99, committed, ..mk_candidate("m2", 10) };
        assert_eq!(chosen_member(&[mk_candidate("m1", 10), copy.clone()]), best);
        assert_eq!(chosen_member(&[copy, mk_candidate("m1", 10)]), best);
    }
}

#[test]
fn backup_of_another_history_must_be_selected() {
    let times = [("began_ms", Value::Int(10)), ("doubted_ms", Value::Int(20))];
    let seen = PreOutageState::from_argument(Some(&Value::map(times)));
    for (taken, is_known) in [(9, false), (10, true), (20, false)] {
        let (backup_of, backup_at) = (Some("then".into()), Some(Time(taken)));
        let mut all = [SurvivorCandidate { backup_of, backup_at, ..mk_candidate("m1", 10) }];
        exclude_ineligible(&mut all, &seen).unwrap();
        assert_eq!(all[0].why_not.is_none(), is_known, "{taken}");
    }
}
