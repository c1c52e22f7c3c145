//! Tests which faults a diagnosis finds, and how it words them.

use std::collections::BTreeMap;

use super::*;
use crate::{etcd::health::certificate::CertificateValidity, inventory::sample};

const DAY_MS: i64 = 86_400_000;
const NOW: Time = Time(20_000 * DAY_MS);

fn days_from_now(days: i64) -> Time {
    Time(NOW.0 + days * DAY_MS)
}

/// The reports from the hosts of three members.
struct HostReportsFixture(BTreeMap<MemberName, Result<TimedHostReport, String>>);

fn healthy_reports() -> HostReportsFixture {
    let names = ["m1", "m2", "m3"];
    let of = |name: &str| {
        let others = names.into_iter().filter(|other| *other != name);
        let certificate = |whose: &str| CertificateValidity {
            owner: whose.into(),
            from: days_from_now(-9),
            until: days_from_now(9),
            holder: crate::etcd::health::certificate::CertificateHolder::Other,
        };
        let seen = HostReport {
            is_running: Some(true),
            has_no_data: false,
            hang_cause: None,
            write_ms: Some(3),
            certificate: Some(certificate("/tls/peer.crt")),
            peer_ca: Some(certificate("/tls/ca.crt")),
            peers: BTreeMap::new(),
            peer_connections: others
                .map(|other| (other.into(), PeerConnectResult::Open { ms: 1 }))
                .collect(),
        };
        (MemberName::from(name), Ok(TimedHostReport { ahead_ms: 0, report: seen }))
    };
    HostReportsFixture(names.map(of).into())
}

impl HostReportsFixture {
    fn edit_report(mut self, name: &str, change: impl FnOnce(&mut TimedHostReport)) -> Self {
        change(self.0.get_mut(name).unwrap().as_mut().unwrap());
        self
    }

    /// Sets the result of the connections in `pairs`, each written as `m1>m2`.
    fn set_connections(self, pairs: &[&str], connection: &PeerConnectResult) -> Self {
        pairs.iter().fold(self, |fixture, pair| {
            let (from, to) = pair.split_once('>').unwrap();
            fixture.edit_report(from, |host| {
                host.report.peer_connections.insert(to.into(), connection.clone());
            })
        })
    }

    fn diagnosis_text(&self) -> String {
        diagnose(&sample::cluster(["m1", "m2", "m3"]), &self.0, NOW).full_report
    }

    /// Checks that the first line of the diagnosis contains all `words`. It must start with "No leader can be elected"
    /// if `is_why` is true, and must not otherwise.
    #[track_caller]
    fn check_first_line(&self, is_why: bool, describe: &[&str]) {
        let page = self.diagnosis_text();
        let first = page.lines().next().unwrap();
        assert_eq!(first.starts_with("No leader can be elected. "), is_why, "{page}");
        for word in describe {
            assert!(first.contains(word), "no {word:?} in: {page}");
        }
    }
}

const ALL_PAIRS: [&str; 6] = ["m1>m2", "m2>m1", "m1>m3", "m3>m1", "m2>m3", "m3>m2"];

/// Covers requirement E10 (tests/README.md).
#[test]
fn clean_diagnosis_lists_its_checks() {
    let page = healthy_reports().diagnosis_text();
    assert!(page.starts_with("No cause was found. Processes, "), "{page}");
    assert!(page.contains("were checked on m1, m2 and m3."), "{page}");
    assert!(page.contains("writes take at most 3ms") && page.contains("Next, check"), "{page}");
    let nobody = HostReportsFixture(
        healthy_reports().0.into_keys().map(|name| (name, Err("no route".into()))).collect(),
    );
    let page = nobody.diagnosis_text();
    assert!(page.starts_with("No cause was found. No host could be queried."), "{page}");
    assert!(page.contains("Could not check the connections from m2: no route"), "{page}");
}

/// Covers requirement E10 (tests/README.md).
#[test]
fn reports_connection_direction_and_failure() {
    let closed = |how| PeerConnectResult::Closed(how);
    healthy_reports()
        .set_connections(&ALL_PAIRS, &closed(PeerConnectFailure::Dropped))
        .check_first_line(true, &["No member can reach", "timed out"]);
    let alone = ["m1>m3", "m3>m1", "m2>m3", "m3>m2"];
    let one = healthy_reports().set_connections(&alone, &closed(PeerConnectFailure::Refused));
    one.check_first_line(false, &["between the peer ports of m3 (", ") and m1 (", "is refused"]);
    // m1 is stopped, and the other two can connect in one direction only.
    let half = healthy_reports()
        .edit_report("m1", |host| host.report.is_running = Some(false))
        .set_connections(&["m2>m3"], &closed(PeerConnectFailure::Dropped));
    half.check_first_line(false, &["m1 is not running", "etcd-start-members"]);
    let line = "Also: m2 does not reach the peer port of m3 (";
    let page = half.diagnosis_text();
    assert!(page.contains(line) && page.contains("the reverse direction works"), "{page}");
    let names = healthy_reports()
        .set_connections(&["m1>m2", "m3>m2"], &closed(PeerConnectFailure::Unresolved));
    names.check_first_line(false, &["peer URL of m2 (", "does not resolve on h-m1 and h-m3"]);
}

/// Covers requirements E10, E16 (tests/README.md).
#[test]
fn reports_each_certificate_fault_once() {
    let expired = |name: &str, fixture: HostReportsFixture| {
        fixture.edit_report(name, |host| {
            host.report.certificate.as_mut().unwrap().until = days_from_now(-1);
        })
    };
    let fixture = expired("m2", expired("m3", healthy_reports()))
        .set_connections(
            &["m1>m2", "m1>m3", "m2>m3", "m3>m2"],
            &PeerConnectResult::Distrusts(CertificateRejection::Expired(Some(days_from_now(-1)))),
        )
        // m1 rejects the expired certificates of m2 and m3. It gives m2 a reason, and m3 none.
        .set_connections(
            &["m2>m1"],
            &PeerConnectResult::Refused(CertificateRejection::Expired(None)),
        )
        .set_connections(
            &["m3>m1"],
            &PeerConnectResult::Refused(CertificateRejection::Unspecified),
        );
    let when = text::time(days_from_now(-1));
    fixture.check_first_line(true, &["of m2 and m3 expired", &when, "/tls/peer.crt on h-m2"]);
    assert!(!fixture.diagnosis_text().contains("Also"), "{}", fixture.diagnosis_text());

    let unknown_members = ["m1>m3", "m3>m1", "m2>m3", "m3>m2"];
    let fixture = healthy_reports().set_connections(
        &unknown_members,
        &PeerConnectResult::Distrusts(CertificateRejection::Issuer),
    );
    fixture.check_first_line(
        false,
        &["m3 does not trust the peer certificate of m1 and m2, and vice versa"],
    );
    fixture.check_first_line(false, &["--peer-trusted-ca-file"]);
    let fixture = healthy_reports().set_connections(
        &["m1>m2", "m3>m2"],
        &PeerConnectResult::Distrusts(CertificateRejection::Address),
    );
    fixture.check_first_line(false, &["peer certificate of m2 (", "does not include that address"]);
    let fixture = healthy_reports().set_connections(
        &["m1>m2"],
        &PeerConnectResult::Refused(CertificateRejection::Unspecified),
    );
    fixture.check_first_line(false, &["of m1 is rejected by m2", "rejected connection"]);

    // Go also checks the validity period of the CA certificate.
    let over = |host: &mut TimedHostReport| {
        host.report.peer_ca.as_mut().unwrap().until = days_from_now(-2);
    };
    let fixture =
        healthy_reports().edit_report("m1", over).edit_report("m2", over).edit_report("m3", over);
    fixture.check_first_line(true, &["The peer CA certificate expired", "/tls/ca.crt on h-m1"]);
}

/// Covers requirement E10 (tests/README.md).
#[test]
fn skew_matters_only_for_certificates() {
    let ahead =
        |fixture: HostReportsFixture| fixture.edit_report("m3", |host| host.ahead_ms = 10 * DAY_MS);
    let page = ahead(healthy_reports()).diagnosis_text();
    assert!(page.starts_with("No cause was found"), "{page}");
    assert!(page.contains("The clock of h-m3 is 10d ahead. This does not prevent"), "{page}");
    let fixture = ahead(healthy_reports())
        .set_connections(
            &["m3>m1", "m3>m2"],
            &PeerConnectResult::Distrusts(CertificateRejection::Expired(Some(days_from_now(9)))),
        )
        .set_connections(
            &["m1>m3", "m2>m3"],
            &PeerConnectResult::Refused(CertificateRejection::Expired(None)),
        );
    fixture.check_first_line(
        false,
        &["clock of h-m3 is 10d ahead, so", "valid peer certificate of m1 and m2"],
    );
    assert!(!fixture.diagnosis_text().contains("does not prevent"), "{}", fixture.diagnosis_text());
    // If all hosts differ from quorate's clock by the same amount, quorate's clock is the wrong one, and certificate
    // expiry is judged by the hosts' time.
    let behind = |fixture: HostReportsFixture, name| {
        fixture.edit_report(name, |host| {
            (host.ahead_ms, host.report.peer_ca) = (10 * DAY_MS, None);
        })
    };
    let fixture = behind(behind(behind(healthy_reports(), "m1"), "m2"), "m3");
    let fixture = fixture.set_connections(
        &["m1>m3", "m2>m3"],
        &PeerConnectResult::Distrusts(CertificateRejection::Expired(Some(days_from_now(9)))),
    );
    fixture.check_first_line(false, &["The peer certificate of m3 expired"]);
    let page = fixture.diagnosis_text();
    assert!(
        page.contains("of quorate's own machine is 10d behind. This does not prevent"),
        "{page}"
    );
}

/// Covers requirement E10 (tests/README.md).
#[test]
fn reports_hung_and_slow_members() {
    let stopped =
        |host: &mut TimedHostReport| host.report.hang_cause = Some("it is stopped".into());
    let slow = |host: &mut TimedHostReport| host.report.write_ms = Some(1900);
    let silent = PeerConnectResult::Closed(PeerConnectFailure::Unresponsive);
    let fixture = healthy_reports()
        .edit_report("m1", stopped)
        .edit_report("m2", slow)
        .set_connections(&["m2>m1", "m3>m1"], &silent);
    fixture.check_first_line(true, &["m1 hangs: it is stopped"]);
    let page = fixture.diagnosis_text();
    assert!(page.contains("Also: The disk of m2 takes 2s"), "{page}");
    assert!(!page.contains("peer port"), "that m1 is silent is explained: {page}");
    let once = |host: &mut TimedHostReport| host.report.write_ms = Some(600);
    healthy_reports()
        .edit_report("m1", once)
        .edit_report("m2", once)
        .check_first_line(false, &["The disk of m1 takes 600ms"]);
    healthy_reports()
        .set_connections(&["m1>m2"], &PeerConnectResult::Open { ms: 1010 })
        .check_first_line(false, &["Connections from m1 to m2"]);
}

#[test]
fn never_advises_starting_empty_member() {
    let fixture = healthy_reports()
        .edit_report("m1", |host| {
            (host.report.is_running, host.report.has_no_data) = (Some(false), true);
        })
        .edit_report("m2", |host| host.report.hang_cause = Some("it is stopped".into()));
    let page = fixture.diagnosis_text();
    assert!(page.starts_with("No leader can be elected. m2 hangs"), "{page}");
    assert!(
        page.contains("m1 is not running and has no data") && !page.contains("Start it"),
        "{page}"
    );
}
