//! Tests each row of the API server verdict table.

use super::*;
use crate::{
    base::time::Time, etcd::probe::reading::UnknownReadingCause, host::evidence::HostObservation,
};

fn readyz_reading(failing: &[&str]) -> Reading<Readiness> {
    let failing = failing.iter().map(|check| (*check).to_owned()).collect();
    Reading::known(Readiness { failing }, Time(0), 1)
}

fn unknown_reading(cause: UnknownReadingCause) -> Reading<Readiness> {
    Reading::unknown(cause, "nobody there", Time(0), 1)
}

/// An endpoint on the control plane host `name`, or the kubeconfig's endpoint if `name` is empty.
fn probed_server(name: &str, ready: Reading<Readiness>) -> ApiServerProbe {
    let host = (!name.is_empty()).then(|| name.into());
    ApiServerProbe { host, url: "https://api:6443".into(), ready, without_etcd: None }
}

fn timed_out_server(name: &str, rest: Reading<Readiness>) -> ApiServerProbe {
    ApiServerProbe {
        without_etcd: Some(rest),
        ..probed_server(name, unknown_reading(UnknownReadingCause::Timeout))
    }
}

/// Checks the verdict, and that its reason contains `told`. Only the host `cp1` is reachable.
#[track_caller]
fn assert_verdict(servers: impl Into<Vec<ApiServerProbe>>, expected: ApiServerVerdict, told: &str) {
    let evidence = ApiServerEvidence { servers: servers.into(), probe_error: None };
    let judgement = judge(&evidence, None, &BTreeSet::from(["cp1".into()]), &HostReadings::new());
    assert_eq!(judgement.verdict, expected, "{judgement:#?}");
    assert!(judgement.reason.contains(told), "{}", judgement.reason);
}

/// Covers requirements C4, C9, C17 (tests/README.md).
#[test]
fn verdict_follows_readyz_responses() {
    use ApiServerVerdict::{Degraded, Down, Unknown, Up};
    let ready = || readyz_reading(&[]);
    let (refused, late) = (
        || unknown_reading(UnknownReadingCause::Refused),
        || unknown_reading(UnknownReadingCause::Timeout),
    );
    assert_verdict([probed_server("", ready())], Up, "ready");
    assert_verdict([probed_server("", ready()), probed_server("cp1", ready())], Up, "ready");
    assert_verdict(
        [
            probed_server("", ready()),
            probed_server("cp1", ready()),
            probed_server("cp2", refused()),
        ],
        Degraded,
        "cp2",
    );
    assert_verdict(
        [probed_server("", readyz_reading(&["etcd", "etcd-readiness"]))],
        Down,
        "no response from etcd",
    );
    assert_verdict([timed_out_server("", ready())], Down, "no response from etcd");
    assert_verdict(
        [timed_out_server("", unknown_reading(UnknownReadingCause::Timeout))],
        Unknown,
        "no other source",
    );
    assert_verdict(
        [probed_server("", readyz_reading(&["poststarthook/rbac/bootstrap-roles"]))],
        Down,
        "not started yet",
    );
    assert_verdict(
        [probed_server("", readyz_reading(&["shutdown", "etcd"]))],
        Down,
        "shutting down",
    );
    assert_verdict([probed_server("", readyz_reading(&["log"]))], Down, "checks fail: log");
    assert_verdict([probed_server("", refused())], Unknown, "control_plane: true");
    assert_verdict([probed_server("", late())], Unknown, "control_plane: true");
    assert_verdict(
        [probed_server("", refused()), probed_server("cp1", refused())],
        Down,
        "the host responds",
    );
    assert_verdict(
        [probed_server("", refused()), probed_server("cp2", refused())],
        Unknown,
        "no other source",
    );
    assert_verdict(
        [probed_server("", refused()), probed_server("cp1", late()), probed_server("cp2", late())],
        Down,
        "cp1",
    );
}

/// Each API server is also probed directly, so a failed load balancer must not be mistaken for an outage of the
/// servers.
/// Covers requirement C(h) (tests/README.md).
#[test]
fn failed_load_balancer_is_only_degraded() {
    let direct =
        [probed_server("cp1", readyz_reading(&[])), probed_server("cp2", readyz_reading(&[]))];
    let balancer = probed_server("", readyz_reading(&["HTTP 503 Service Unavailable"]));
    let all: Vec<ApiServerProbe> = direct.into_iter().chain([balancer]).collect();
    assert_verdict(all, ApiServerVerdict::Degraded, "instead of restarting API servers");
}

/// Covers requirement E16 (tests/README.md). A TLS or authentication failure does not show that the server is down.
#[test]
fn rejected_credentials_give_unknown_verdict() {
    for cause in [UnknownReadingCause::Tls, UnknownReadingCause::Auth] {
        assert_verdict(
            [probed_server("", unknown_reading(cause))],
            ApiServerVerdict::Unknown,
            "quorate's credentials",
        );
        let other = probed_server("cp1", readyz_reading(&["etcd"]));
        assert_verdict(
            [probed_server("", unknown_reading(cause)), other],
            ApiServerVerdict::Unknown,
            "cannot be queried",
        );
    }
}

/// Covers requirement E9 (tests/README.md).
#[test]
fn isolation_or_bad_kubeconfig_gives_unknown() {
    let evidence = ApiServerEvidence {
        servers: vec![probed_server("", readyz_reading(&["etcd"]))],
        probe_error: None,
    };
    let judgement =
        judge(&evidence, Some("no control target answers"), &BTreeSet::new(), &HostReadings::new());
    assert_eq!(judgement, Judgement::unknown("no control target answers"));
    let unasked =
        ApiServerEvidence { servers: Vec::new(), probe_error: Some("no context `a`".into()) };
    assert_eq!(
        judge(&unasked, None, &BTreeSet::new(), &HostReadings::new()),
        Judgement::unknown("no context `a`")
    );
}

/// Covers requirement C(h) (tests/README.md).
#[test]
fn locally_ready_server_is_not_down() {
    let mut seen = HostObservation::default();
    seen.services.entry(API_SERVER.into()).or_default().readiness =
        readyz_reading(&[]).value().cloned();
    let hosts = HostReadings::from([("cp1".into(), Reading::known(seen, Time(0), 1))]);
    let evidence = ApiServerEvidence {
        servers: vec![probed_server("cp1", unknown_reading(UnknownReadingCause::Refused))],
        probe_error: None,
    };
    let judgement = judge(&evidence, None, &BTreeSet::from(["cp1".into()]), &hosts);
    assert_eq!(judgement.verdict, ApiServerVerdict::Unknown);
    assert!(judgement.reason.contains("balancer"), "{}", judgement.reason);
}
