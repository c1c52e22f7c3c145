//! Tests which probes cause warnings, and their texts.

use std::{sync::Arc, time::Duration};

use super::*;
use crate::{
    etcd::{
        health::certificate::CertificateValidity,
        probe::{
            evidence::{MemberStatus, RetainedReadings},
            reading::Reading,
        },
        verdict::fixtures::{
            NOW, VerdictCase, empty_case, member_id_of, quorum_read_of, running_member,
        },
    },
    inventory::{Member, sample},
};

const ALL_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

fn healthy_case() -> VerdictCase {
    empty_case()
        .with_members(&ALL_MEMBERS, &running_member(100).with_leader("m1"))
        .with_quorum_read(quorum_read_of(&ALL_MEMBERS, 100))
}

/// An inventory that spells every peer URL as etcd does.
fn inventory() -> Etcd {
    let members = ALL_MEMBERS.map(|name| {
        let peer = format!("https://{name}:2380");
        Member { peer, ..sample::member(name) }
    });
    sample::cluster_with_members("c1", members.into()).etcd
}

fn observation(case: &VerdictCase) -> Observation {
    Observation {
        evidence: case.evidence.clone(),
        retained_readings: RetainedReadings::default(),
        judgement: case.assess(),
        survivor: None,
        loss: None,
        quarantined: Vec::new(),
    }
}

fn warning_texts(inventory: &Etcd, case: &VerdictCase) -> Vec<String> {
    let (probe, row) = (observation(case), case.observed.as_ref());
    warnings(inventory, &probe, row, NOW).into_iter().map(|warning| warning.text).collect()
}

#[test]
fn matching_inventory_gives_no_warning() {
    assert_eq!(warning_texts(&inventory(), &healthy_case()), Vec::<String>::new());
}

/// Covers requirements E7, E22 (tests/README.md).
#[test]
fn warns_of_divergence_not_lag() {
    let of_m1 = |revision, applied, read, previous: &[Warning]| {
        let mut case = healthy_case()
            .with_last_known_voters(&ALL_MEMBERS, 90)
            .with_member("m1", running_member(revision).with_leader("m1"));
        let client = &mut case.evidence.members.get_mut("m1").unwrap().client;
        let status = MemberStatus { applied_index: applied, ..client.value().unwrap().clone() };
        *client = Reading::known(status, NOW, 1);
        divergence_warnings(&observation(&case), Some(read), previous)
    };
    let previous = of_m1(82, 500, 90, &[]);
    assert!(previous[0].text.starts_with("m1 (member 0000000000000001) has applied the same log"));
    assert_eq!(of_m1(99, 500, 100, &[]), previous, "nothing was written since the last look");
    assert_eq!(of_m1(82, 499, 90, &[]), [], "it lags");
    assert_eq!(of_m1(99, 500, 90, &[]), [], "a write came between its two numbers");
    assert_eq!(of_m1(99, 500, 90, &previous), previous, "that does not show that it is mended");
    assert_eq!(of_m1(100, 500, 90, &previous), []);
    let beyond = of_m1(140, 540, 90, &[]);
    assert!(beyond[0].text.contains("a voter reported a revision higher"));
    assert_eq!(of_m1(100, 540, 90, &beyond), beyond, "the others have only passed it");
}

#[test]
fn warns_of_different_peer_url() {
    let mut inventory = inventory();
    inventory.members[0].peer = "http://localhost:2380".into();
    let all = warning_texts(&inventory, &healthy_case());
    let [one] = all.as_slice() else { panic!("{all:?}") };
    assert!(one.contains("m1 (member 0000000000000001)"), "{one}");
    assert!(one.ends_with("Set `peer: https://m1:2380`."), "{one}");
}

#[test]
fn warns_of_unknown_unstarted_voter() {
    let url = "https://10.9.9.9:2380";
    let mut set = quorum_read_of(&["m1", "m2", "m3", url], 100);
    let listed = Arc::make_mut(&mut set.members).get_mut(url).unwrap();
    (listed.name, listed.client_urls, listed.id) = (String::new(), Vec::new(), member_id_of("m9"));
    let all = warning_texts(&inventory(), &healthy_case().with_quorum_read(set)).join("\n");
    assert!(all.contains("add it to `etcd.members`"), "{all}");
    assert!(all.contains("etcdctl member remove 0000000000000009"), "{all}");
}

/// Covers requirement E16 (tests/README.md).
#[test]
fn rejections_share_one_warning() {
    let refused = healthy_case()
        .with_members(&["m2", "m3"], &running_member(100).with_tls_rejection("renew it"));
    let all = warning_texts(&inventory(), &refused);
    assert_eq!(all, ["m2 (client port) and m3 (client port) cannot be queried: renew it."]);
    let never = empty_case()
        .without_last_known_state()
        .with_members(&ALL_MEMBERS, &running_member(1).with_tls_rejection("write https://"));
    let all = warning_texts(&inventory(), &never);
    assert!(all.len() == 1 && all[0].contains("write https://"), "{all:?}");
}

/// Status requests succeed but the linearizable read is rejected, as after authentication is enabled. This must give a
/// warning, whereas a read that times out must not.
/// Covers requirement E16 (tests/README.md).
#[test]
fn rejected_read_warns_unlike_timeout() {
    let led = empty_case().with_members(&ALL_MEMBERS, &running_member(100).with_leader("m1"));
    let refused = led.clone().with_rejected_read("see `etcd.auth`");
    assert_eq!(warning_texts(&inventory(), &refused), ["see `etcd.auth`"]);
    let reason = refused.assess().reason;
    assert!(reason.ends_with("see `etcd.auth`"), "{reason}");
    assert_eq!(warning_texts(&inventory(), &refused.without_last_known_state()).len(), 1);
    assert_eq!(
        warning_texts(&inventory(), &led.with_failed_read("no answer within 8 s")),
        Vec::<String>::new()
    );
}

/// Renewal is due two weeks before expiry, or in the last tenth of a short lifetime.
/// Covers requirement E16 (tests/README.md).
#[test]
fn certificate_is_due_near_expiry() {
    let day = Duration::from_hours(24);
    let due = |life: u32, left: u32| {
        let until = Time(0).after(day * life);
        let holder = crate::etcd::health::certificate::CertificateHolder::Other;
        let one = CertificateValidity { owner: String::new(), from: Time(0), until, holder };
        one.is_renewal_overdue(until.before(day * left))
    };
    assert!(due(365, 13) && !due(365, 15));
    assert!(due(30, 2) && !due(30, 4));
    assert!(due(365, 0));
}

#[test]
fn name_warning_exempts_custom_commands() {
    let (mut inventory, mut case) = (inventory(), healthy_case());
    let listed = Arc::make_mut(&mut case.evidence.quorum_read.as_mut().unwrap().members);
    listed.get_mut("m3").unwrap().name = "etcd3".into();
    assert_eq!(warning_texts(&inventory, &case), Vec::<String>::new());
    inventory.members[2].service = crate::inventory::Service::StaticPod("/etcd.yaml".into());
    assert!(warning_texts(&inventory, &case)[0].contains("Set `name: etcd3`"));
}

/// Covers requirements E11, E25 (tests/README.md).
#[test]
fn never_advises_attesting_the_leader() {
    let previous = |missing: &str| {
        let mut inventory = inventory();
        inventory.members.retain(|member| member.name.as_str() != missing);
        format!("{:?}", warnings(&inventory, &observation(&healthy_case()), None, NOW))
    };
    assert!(previous("m1").contains("is the current leader") && !previous("m1").contains("attest"));
    assert!(previous("m2").contains("quorate attest"));
}
