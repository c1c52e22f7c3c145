//! Tests how a single cell handles probes and commands.

use std::{sync::Arc, time::Duration};

use super::{
    Cell, CellConfig, CommandRenderer,
    commands::types::{AttestationOptions, CommandReply, OperatorCommand, OperatorCommandError},
    effect::{Effect, TelemetryEvent},
    input::{EtcdProbeResult, Input},
};
use crate::{
    base::{
        attribution::Attribution,
        id::{EtcdId, RunId},
        time::Time,
    },
    etcd::{
        probe::evidence::QuorumRead,
        recovery::loss::SurvivingData,
        verdict::{
            Quorum,
            fixtures::{
                MemberReadingsBuilder, NOW, VerdictCase, empty_case, last_known_state,
                quorum_read_of, running_member, stopped_member, unknown_member,
            },
        },
    },
    inventory::{Cluster, sample},
    journal::{
        cluster::ClusterState,
        record::{FollowUp, FollowUpKind},
    },
    rules::{
        Rules,
        action::{Call, Catalogue},
    },
    run::listing::ListedCommand,
};

const ALL_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

#[derive(Debug)]
struct EmptyCommandRenderer;

impl CommandRenderer for EmptyCommandRenderer {
    fn commands(&self, _call: &Call) -> Vec<ListedCommand> {
        Vec::new()
    }
}

/// A cell without rules that has seen nothing yet.
pub(super) fn new_cell(change: impl FnOnce(&mut Cluster)) -> Cell {
    let mut cluster = sample::cluster(ALL_MEMBERS);
    change(&mut cluster);
    let setup = CellConfig {
        cluster: Arc::new(cluster),
        rules: Arc::new(Rules::default()),
        catalogue: Catalogue::default(),
        commands: Arc::new(EmptyCommandRenderer),
        probe_interval: Duration::from_secs(10),
        store_on_target: true,
        is_removed_from_inventory: false,
    };
    Cell::new(Arc::new(setup), ClusterState::default(), None, 0, Time(0))
}

/// A cell whose cluster was last seen at revision 100.
fn probed_cell() -> Cell {
    let mut cell = new_cell(|_| {});
    cell.probes.last_known = Some(Arc::new(last_known_state(&ALL_MEMBERS, 100)));
    cell
}

pub(super) fn apply_probe(
    cell: &Cell,
    case: &VerdictCase,
    now: Time,
) -> (Cell, Vec<TelemetryEvent>) {
    let result = EtcdProbeResult {
        began: now,
        evidence: case.evidence.clone(),
        is_shallow: false,
        prometheus_max: None,
        tools: None,
    };
    let step = cell.step(&[Input::EtcdProbed(Box::new(result))], now);
    (step.next, step.telemetry)
}

/// Attests a member, and returns the next cell and the reply.
fn attest(cell: &Cell, member: &str) -> (Cell, Result<CommandReply, OperatorCommandError>) {
    let order = OperatorCommand::Attest {
        cluster: cell.name().clone(),
        member: member.into(),
        attribution: Attribution { by: "ann".into(), reason: "looked at it".into() },
        terms: AttestationOptions::valid_for(Duration::from_hours(1)),
    };
    let step = cell.step(&[Input::OperatorCommand(7, order)], NOW);
    let answer = step.effects.into_iter().find_map(|effect| {
        if let Effect::Answer(7, answer) = effect { Some(answer) } else { None }
    });
    (step.next, answer.expect("an order is answered"))
}

/// An operator's probe request must not be answered by the probe in flight, even if that began at the same instant: it
/// may cover fewer sources and skip the tool checks.
#[test]
fn probe_request_waits_for_next_probe() {
    let wanted = |effects: &[Effect]| {
        let probe = effects.iter().find_map(|effect| {
            if let Effect::ProbeEtcd(wanted) = effect { Some(wanted.check_tools) } else { None }
        });
        (probe, effects.iter().any(|effect| matches!(effect, Effect::Answer(7, Ok(_)))))
    };
    let result = || {
        let result = EtcdProbeResult {
            began: NOW,
            evidence: empty_case()
                .with_members(&ALL_MEMBERS, &running_member(100).with_leader("m1"))
                .evidence,
            is_shallow: false,
            prometheus_max: None,
            tools: None,
        };
        Input::EtcdProbed(Box::new(result))
    };
    let first = probed_cell().step(&[], NOW);
    assert_eq!(wanted(&first.effects), (Some(false), false));
    let order = OperatorCommand::Probe(first.next.name().clone());
    let asked = first.next.step(&[Input::OperatorCommand(7, order)], NOW);
    assert_eq!(wanted(&asked.effects), (None, false));
    let second = asked.next.step(&[result()], NOW);
    assert_eq!(wanted(&second.effects), (Some(true), false));
    assert_eq!(wanted(&second.next.step(&[result()], NOW).effects), (None, true));
}
/// Attesting a member that rejects quorate's requests must fail: it is running, and the fault is in quorate's
/// configuration.
/// Covers requirement E16 (tests/README.md).
#[test]
fn rejecting_member_cannot_be_attested() {
    let refused = empty_case()
        .with_members(&ALL_MEMBERS, &stopped_member().with_tls_rejection("renew the certificate"));
    let (cell, _) = apply_probe(&probed_cell(), &refused, NOW);
    let (cell, answer) = attest(&cell, "m2");
    let attribution = answer.unwrap_err().to_string();
    assert!(
        attribution.contains("m2 answers") && attribution.contains("renew the certificate"),
        "{attribution}"
    );
    assert!(cell.state.attested.is_empty());
}

/// A cluster that operators restored from a backup has a lower revision than was last seen, but may be all that they
/// have. quorate must distrust it until every old member is attested as lost, and then report it as healthy.
/// Covers requirements E4, E7 (tests/README.md).
#[test]
fn manual_restore_is_trusted_after_attestation() {
    let cluster = EtcdId(0xbeef);
    let mut set = QuorumRead { cluster_id: cluster, ..quorum_read_of(&ALL_MEMBERS, 40) };
    for (listed, id) in Arc::make_mut(&mut set.members).values_mut().zip(11..) {
        listed.id = EtcdId(id);
    }
    let ids = [11, 12, 13].map(EtcdId);
    let restored = ALL_MEMBERS.iter().zip(ids).fold(empty_case(), |case, (name, id)| {
        case.with_member(
            name,
            running_member(40).with_leader("m11").with_id(id).with_cluster_id(cluster),
        )
    });
    check_manual_restore(
        &restored.with_quorum_read(set),
        "another member (000000000000000c) answers",
        true,
    );
}

/// Covers requirements E4, E6 (tests/README.md).
#[test]
fn old_member_is_reported_after_election() {
    let (old, mut cell) = (EtcdId(0xbeef), probed_cell());
    let row = Arc::make_mut(cell.probes.last_known.as_mut().unwrap());
    (row.previous_cluster_id, row.is_rebuilt) = (Some(old), true);
    let with = |cluster| {
        empty_case()
            .with_member("m3", running_member(40).with_id(EtcdId(13)).with_cluster_id(cluster))
    };
    let election = with(old).with_members(&ALL_MEMBERS[..2], &running_member(100));
    let led = |of| {
        with(of)
            .with_members(&ALL_MEMBERS[..2], &running_member(100).with_leader("m1"))
            .with_quorum_read(quorum_read_of(&ALL_MEMBERS, 100))
    };
    let told = [&election, &led(old), &election, &led(old), &led(EtcdId(0xfeed))].map(|case| {
        let notes;
        (cell, notes) = apply_probe(&cell, case, NOW);
        notes.iter().find_map(foreign_note_is_old)
    });
    assert_eq!(told, [Some(false), Some(true), None, None, Some(false)]);
}

/// Covers requirements E4, E6 (tests/README.md).
#[test]
fn never_advises_stopping_unknown_cluster() {
    let (old, mut cell) = (EtcdId(0xbeef), probed_cell());
    let row = Arc::make_mut(cell.probes.last_known.as_mut().unwrap());
    (row.previous_cluster_id, row.is_rebuilt) = (Some(old), true);
    let (run, kind) = (RunId(uuid::Uuid::nil()), FollowUpKind::OldMembers);
    let cluster_id = quorum_read_of(&ALL_MEMBERS, 100).cluster_id;
    cell.state.follow_ups.push(FollowUp { run, kind, from: NOW, until: NOW, cluster_id });
    for (of, attribution) in [
        (old, "Stop them"),
        (EtcdId(0xfeed), "Not all of them belong to the cluster that it replaced"),
    ] {
        let ours = empty_case()
            .with_members(&ALL_MEMBERS[..2], &running_member(100).with_leader("m1"))
            .with_quorum_read(quorum_read_of(&ALL_MEMBERS, 100));
        let case =
            ours.with_member("m3", running_member(40).with_id(EtcdId(13)).with_cluster_id(of));
        let text = &apply_probe(&cell, &case, NOW).0.state.findings[&(run, kind)].text;
        assert!(text.contains(attribution), "{text}");
    }
}

fn foreign_note_is_old(note: &TelemetryEvent) -> Option<bool> {
    if let TelemetryEvent::ForeignMember { is_old, .. } = note { Some(*is_old) } else { None }
}

/// A manual restore with the old cluster token recreates the old cluster and member IDs. Matching IDs must not make
/// quorate trust the restored cluster without an attestation.
/// Covers requirements E4, E7 (tests/README.md).
#[test]
fn restore_with_old_ids_needs_attestation() {
    let restored = empty_case().with_members(
        &ALL_MEMBERS,
        &running_member(40).with_leader("m1").with_wal_mark("restored"),
    );
    check_manual_restore(
        &restored.with_quorum_read(quorum_read_of(&ALL_MEMBERS, 40)),
        "counts as permanently lost",
        false,
    );
}

fn check_manual_restore(restored: &VerdictCase, answered: &str, is_foreign: bool) {
    let (mut cell, notes) = apply_probe(&probed_cell(), restored, NOW);
    let foreign = notes.iter().filter_map(foreign_note_is_old);
    assert_eq!(foreign.collect::<Vec<_>>(), if is_foreign { vec![false; 3] } else { vec![] });
    let judgement = cell.last_observation().unwrap().judgement.clone();
    assert!(!judgement.voters_current);
    for words in ["accepts writes at revision 40", "before stopping it", "quorate accept-history"] {
        assert!(judgement.reason.contains(words), "{}", judgement.reason);
    }
    for member in ALL_MEMBERS {
        let (next, _) = apply_probe(&cell, restored, NOW);
        assert!(
            !next.last_observation().unwrap().judgement.voters_current,
            "{member} is not given up yet"
        );
        let answer;
        (cell, answer) = attest(&next, member);
        let text = answer.unwrap().text;
        assert!(member != "m2" || text.contains(answered), "{text}");
    }
    let (cell, _) = apply_probe(&cell, restored, Time(NOW.0 + 1000));
    assert_eq!(cell.last_observation().unwrap().judgement.quorum, Quorum::Healthy);
    assert_eq!(cell.probes.last_known.as_ref().unwrap().quorum_read.revision, 40);
    assert!(cell.state.attested.is_empty(), "the words are over");
}

/// Covers requirement E22 (tests/README.md).
#[test]
fn shutdown_stores_latest_revision() {
    let healthy = |revision| {
        empty_case()
            .with_members(&ALL_MEMBERS, &running_member(revision).with_leader("m1"))
            .with_quorum_read(quorum_read_of(&ALL_MEMBERS, revision))
    };
    let at = |seconds| NOW.after(Duration::from_secs(seconds));
    let (cell, _) = apply_probe(&probed_cell(), &healthy(120), at(0));
    let (cell, _) = apply_probe(&cell, &healthy(140), at(10));
    let step = cell.step(&[Input::Stopping], at(11));
    assert_eq!(step.last_known.map(|row| row.highest_revision), Some(140));
    assert!(step.next.step(&[Input::Stopping], at(12)).last_known.is_none(), "once is enough");
}

/// Covers requirement E23 (tests/README.md).
#[test]
fn unprobed_leader_cannot_be_attested() {
    let led = empty_case()
        .with_members(&["m2", "m3"], &running_member(100).with_leader("m1"))
        .with_quorum_read(quorum_read_of(&ALL_MEMBERS, 100));
    let (cell, _) = apply_probe(&probed_cell(), &led, NOW);
    let (_, answer) = attest(&cell, "m1");
    assert!(
        matches!(&answer, Err(OperatorCommandError::Invalid(why)) if !why.contains("cannot tell whether")),
        "{answer:?}"
    );
}

/// A forward jump of the wall clock may be the only sign that quorate's virtual machine was paused and missed writes.
/// After one, the period in which writes may have been lost must be reported as unknown.
#[test]
fn clock_jump_makes_loss_window_unknown() {
    let lost = empty_case().with_members(&ALL_MEMBERS, &running_member(100));
    let span = |skew| {
        let cell = apply_probe(&probed_cell(), &lost, NOW).0.step(&[Input::Skew(skew)], NOW).next;
        let kept = SurvivingData { revision: 100, ..SurvivingData::default() };
        cell.verdict_context().expected_loss(&kept).unwrap().window.span()
    };
    assert_eq!([0, -51_000, 51_000].map(|skew| span(skew).is_some()), [true, true, false]);
}

/// Covers requirements E4, E7 (tests/README.md).
#[test]
fn rolled_back_majority_stays_untrusted() {
    let later = NOW.after(Duration::from_secs(1));
    let led = |revision| {
        let on = |mark| running_member(revision).with_leader("m1").with_wal_mark(mark);
        let case = empty_case().with_member("m1", on("wal-m1")).with_member("m2", on("wal-m2"));
        case.with_member("m3", stopped_member())
            .with_quorum_read(QuorumRead { began: later, ..quorum_read_of(&ALL_MEMBERS, revision) })
    };
    for (first, is_believed) in [(100, true), (22, false)] {
        let (cell, _) =
            apply_probe(&apply_probe(&probed_cell(), &led(first), later).0, &led(120), later);
        let found = &cell.last_observation().unwrap().judgement;
        assert_eq!(found.voters_current, is_believed, "{}", found.reason);
        assert_eq!(found.members["m1"].data_replaced_reason.is_none(), is_believed);
    }
}

/// A probe at `seconds` in which `m2` and `m3` have these readings, and Prometheus last scraped them at `scraped`.
fn probe_with_scrape(
    cell: &Cell,
    readings: &MemberReadingsBuilder,
    seconds: i64,
    scraped: i64,
) -> Cell {
    let at = |seconds: i64| Time(NOW.0 + seconds * 1000);
    let mut readings = readings.clone().with_prometheus_up(true);
    (readings.0.client.at, readings.0.process.at) = (at(seconds), at(seconds));
    readings.0.up.at = at(scraped);
    let case =
        empty_case().with_member("m1", running_member(100)).with_members(&["m2", "m3"], &readings);
    apply_probe(cell, &case, at(seconds)).0
}

fn healthy_cell() -> Cell {
    let healthy = empty_case()
        .with_members(&ALL_MEMBERS, &running_member(100).with_leader("m1"))
        .with_quorum_read(quorum_read_of(&ALL_MEMBERS, 100));
    apply_probe(&probed_cell(), &healthy, NOW).0
}

#[test]
fn only_a_scrape_after_the_exit_contradicts_it() {
    let mut cell = healthy_cell();
    for (seconds, scraped, is_lost) in
        [(10, 5, Some(true)), (30, 5, Some(true)), (40, 35, None), (60, 35, None)]
    {
        cell = probe_with_scrape(&cell, &stopped_member(), seconds, scraped);
        let judgement = &cell.last_observation().unwrap().judgement;
        assert_eq!(judgement.is_lost(), is_lost, "after {seconds} s: {}", judgement.reason);
    }
}

#[test]
fn each_exit_outdates_the_scrapes_before_it() {
    let cell = probe_with_scrape(&healthy_cell(), &stopped_member(), 10, 5);
    let cell = probe_with_scrape(&cell, &running_member(100), 40, 35);
    let cell = probe_with_scrape(&cell, &stopped_member(), 50, 35);
    assert_eq!(cell.last_observation().unwrap().judgement.is_lost(), Some(true));
}

#[test]
fn old_scrape_never_makes_a_member_appear_to_run() {
    // A timeout does not show that the member has exited, so the scrape still counts.
    for (readings, may_run) in [(stopped_member(), false), (unknown_member(), true)] {
        let cell = probe_with_scrape(&healthy_cell(), &readings.without_host_readings(), 10, 5);
        let member = &cell.last_observation().unwrap().judgement.members["m3"];
        assert!(!member.why.contains("appears to run"), "{}", member.why);
        assert_eq!((member.alive, member.may_run), (None, may_run), "{}", member.why);
    }
}
