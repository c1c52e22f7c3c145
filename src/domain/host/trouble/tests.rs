//! Tests the diagnosis of host services.

use super::*;
use crate::{
    api_server::evidence::Readiness,
    etcd::health::certificate::CertificateValidity,
    host::evidence::{DiskSpace, MainProcess, ServiceCertificate},
};

const NOW: Time = Time(1_800_000_000_000);

fn service_running_for(minutes: u64) -> ServiceObservation {
    let process = MainProcess { pid: 7, began: Some(NOW.before(Duration::from_mins(minutes))) };
    ServiceObservation { process: Some(process), ..ServiceObservation::default() }
}

fn readiness_with_failures(failing: &[&str]) -> Readiness {
    Readiness { failing: failing.iter().map(|check| (*check).to_owned()).collect() }
}

/// A healthy control plane host whose API server is a static pod.
fn healthy_control_plane() -> HostObservation {
    let server = ServiceObservation {
        is_pod: true,
        readiness: Some(readiness_with_failures(&[])),
        ..service_running_for(60)
    };
    let services = [
        (KUBELET, service_running_for(60)),
        (RUNTIME, service_running_for(60)),
        (API_SERVER, server),
    ];
    HostObservation {
        now: NOW,
        services: services.map(|(name, seen)| (name.to_owned(), seen)).into(),
        disks: vec![DiskSpace { path: "/".into(), free_bytes: 1 << 40 }],
        certificates: Vec::new(),
        reaches_etcd: Some(true),
    }
}

#[track_caller]
fn check_diagnosis(
    service: &str,
    expected: ServiceFailureCause,
    change: impl FnOnce(&mut HostObservation),
) {
    let mut host = healthy_control_plane();
    change(&mut host);
    let (found, why) = diagnose_service(service, &host).unwrap();
    assert_eq!(found, expected, "{why}");
    assert!(!why.is_empty());
}

fn service_mut<'h>(host: &'h mut HostObservation, name: &str) -> &'h mut ServiceObservation {
    host.services.get_mut(name).unwrap()
}

fn kill_service(host: &mut HostObservation, name: &str) {
    let seen = service_mut(host, name);
    (seen.process, seen.readiness) = (None, None);
}

fn add_expired_certificate(host: &mut HostObservation, service: &str) {
    let (from, until) = (NOW.before(Duration::from_hours(9)), NOW);
    let holder = crate::etcd::health::certificate::CertificateHolder::Other;
    let certificate = CertificateValidity { owner: "/pki/a.crt".into(), from, until, holder };
    host.certificates.push(ServiceCertificate { service: service.into(), certificate });
}

#[test]
fn hung_runtime_explains_dead_pod() {
    check_diagnosis(API_SERVER, ServiceFailureCause::Runtime, |host| {
        kill_service(host, API_SERVER);
        service_mut(host, RUNTIME).hangs = true;
    });
}

/// Covers requirements C13, C(i), C(j) (tests/README.md).
#[test]
fn root_cause_takes_precedence() {
    check_diagnosis(API_SERVER, ServiceFailureCause::None, |_| {});
    check_diagnosis(API_SERVER, ServiceFailureCause::Stopped, |host| {
        kill_service(host, API_SERVER);
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Crashes, |host| {
        kill_service(host, API_SERVER);
        service_mut(host, API_SERVER).restarts = 9;
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Kubelet, |host| {
        kill_service(host, API_SERVER);
        kill_service(host, KUBELET);
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Runtime, |host| {
        for name in [API_SERVER, KUBELET, RUNTIME] {
            kill_service(host, name);
        }
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Etcd, |host| {
        kill_service(host, API_SERVER);
        kill_service(host, KUBELET);
        host.reaches_etcd = Some(false);
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Etcd, |host| {
        service_mut(host, API_SERVER).readiness =
            Some(readiness_with_failures(&["etcd", "poststarthook/x"]));
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Certificate, |host| {
        kill_service(host, API_SERVER);
        host.reaches_etcd = Some(false);
        add_expired_certificate(host, API_SERVER);
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Certificate, |host| {
        add_expired_certificate(host, API_SERVER);
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::DiskFull, |host| {
        kill_service(host, API_SERVER);
        add_expired_certificate(host, API_SERVER);
        host.disks[0].free_bytes = 4096;
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Off, |host| {
        kill_service(host, API_SERVER);
        service_mut(host, API_SERVER).off = Some(ServiceOffReason::NoManifest);
        host.disks[0].free_bytes = 4096;
    });
}

/// Covers requirement C(i) (tests/README.md).
#[test]
fn starting_api_server_is_not_hung() {
    let begun = |answer: Option<Readiness>| ServiceObservation {
        readiness: answer,
        is_pod: true,
        ..service_running_for(1)
    };
    let put = |host: &mut HostObservation, seen| *service_mut(host, API_SERVER) = seen;
    check_diagnosis(API_SERVER, ServiceFailureCause::Starts, |host| put(host, begun(None)));
    check_diagnosis(API_SERVER, ServiceFailureCause::Starts, |host| {
        put(host, begun(Some(readiness_with_failures(&["poststarthook/x"]))));
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Crashes, |host| {
        put(host, ServiceObservation { restarts: 5, ..begun(None) });
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Starts, |host| {
        let answer = Some(readiness_with_failures(&["poststarthook/x"]));
        put(host, ServiceObservation { restarts: 5, ..begun(answer) });
    });
    // A server that is shutting down keeps serving, and is restarted by whatever stopped it.
    check_diagnosis(API_SERVER, ServiceFailureCause::Starts, |host| {
        service_mut(host, API_SERVER).readiness = Some(readiness_with_failures(&["shutdown"]));
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Hangs, |host| {
        service_mut(host, API_SERVER).readiness = None;
    });
    check_diagnosis(API_SERVER, ServiceFailureCause::Hangs, |host| {
        service_mut(host, API_SERVER).readiness = Some(readiness_with_failures(&["log"]));
    });
}

/// Covers requirement C13 (tests/README.md).
#[test]
fn kms_failure_is_not_a_hang() {
    for failing in [&["kms-providers"][..], &["informer-sync", "kms-provider-0"]] {
        check_diagnosis(API_SERVER, ServiceFailureCause::Kms, |host| {
            service_mut(host, API_SERVER).readiness = Some(readiness_with_failures(failing));
        });
    }
    assert_eq!(ServiceFailureCause::Kms.label(), "kms");
}

/// Covers requirement C14 (tests/README.md).
#[test]
fn kubelet_diagnosis_includes_dependencies() {
    check_diagnosis(KUBELET, ServiceFailureCause::None, |_| {});
    check_diagnosis(KUBELET, ServiceFailureCause::Stopped, |host| kill_service(host, KUBELET));
    check_diagnosis(KUBELET, ServiceFailureCause::Runtime, |host| kill_service(host, RUNTIME));
    check_diagnosis(KUBELET, ServiceFailureCause::Certificate, |host| {
        add_expired_certificate(host, KUBELET);
    });
    check_diagnosis(KUBELET, ServiceFailureCause::None, |host| {
        add_expired_certificate(host, API_SERVER);
    });
    check_diagnosis(KUBELET, ServiceFailureCause::Off, |host| {
        kill_service(host, KUBELET);
        service_mut(host, KUBELET).off = Some(ServiceOffReason::Disabled);
    });
    check_diagnosis(KUBELET, ServiceFailureCause::None, |host| {
        service_mut(host, KUBELET).off = Some(ServiceOffReason::Disabled);
    });
    check_diagnosis(KUBELET, ServiceFailureCause::Off, |host| {
        service_mut(host, KUBELET).off = Some(ServiceOffReason::Masked);
    });
    assert_eq!(diagnose_service("unheard", &healthy_control_plane()), None);
}

#[test]
fn every_trouble_has_a_label() {
    assert_eq!(ServiceFailureCause::None.label(), "none");
    assert_eq!(ServiceFailureCause::Hangs.label(), "hangs");
    assert_eq!(ServiceFailureCause::LABELS.len(), ServiceFailureCause::Hangs as usize + 1);
}
