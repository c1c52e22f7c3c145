//! The renewal of kubeadm's certificates, with real kubeadm and real kubelets.

use std::fs;

use jiff::{Span, Timestamp, tz::TimeZone};
use serde_json::{Value, json};

use crate::{
    harness::{
        BackgroundEtcdWriter, Certs, EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd,
        LabEtcdBuilder, LabQuorate, LabSshClient, LabWebhookBody, Machines, eventually,
    },
    steps::{
        CLUSTER, REPAIR_TIMEOUT, auto_mode_setup, await_healthy_at_revision, await_run,
        await_verdict, cli_stdout, member_pids, runs, step_state_at,
    },
};

const PKI: &str = "/etc/kubernetes/pki";
const MANIFESTS: &str = "/etc/kubernetes/manifests";
/// The control plane pods on the first machine, each with its service name.
const PODS: [(&str, &str); 2] = [("kube-apiserver", "api_server"), ("kube-scheduler", "scheduler")];

/// Three static pod members whose certificates expire in a week.
fn start_expiring_members(machines: &Machines<'_>) -> LabEtcd {
    let today = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date();
    let etcd = LabEtcdBuilder::with_members(3)
        .with_tls_until(today.saturating_add(Span::new().days(7)))
        .by_systemd(EtcdInstallKind::Kubeadm, machines)
        .start();
    // kubeadm cannot backdate a certificate, so replace its new ones.
    for n in 1..=3 {
        for file in ["server.key", "server.crt", "peer.key", "peer.crt"] {
            let kind = file.split_once('.').unwrap().1;
            let content = fs::read(etcd.certs().unwrap().file("server", kind)).unwrap();
            machines.shell().write_file(n, &format!("{PKI}/etcd/{file}"), content);
        }
    }
    etcd
}

/// Runs an API server and a scheduler on the first machine, with certificates and kubeconfigs from kubeadm.
fn start_control_plane(etcd: &LabEtcd, shell: &LabSshClient) {
    let certs = ["ca", "apiserver", "apiserver-etcd-client"].map(|name| format!("certs {name}"));
    for phase in
        certs.iter().map(String::as_str).chain(["kubeconfig admin", "kubeconfig scheduler"])
    {
        shell.run(1, &format!("kubeadm init phase {phase} --config /opt/kubeadm.yaml"));
    }
    shell.run(1, &format!("cp {PKI}/apiserver.key {PKI}/sa.key"));
    let member = etcd.member("m1");
    let api_server = format!(
        "--etcd-servers={} --advertise-address={} --etcd-cafile={PKI}/etcd/ca.crt \
         --etcd-certfile={PKI}/apiserver-etcd-client.crt --etcd-keyfile={PKI}/apiserver-etcd-client.key \
         --tls-cert-file={PKI}/apiserver.crt --tls-private-key-file={PKI}/apiserver.key \
         --client-ca-file={PKI}/ca.crt --service-account-issuer=https://lab \
         --service-account-key-file={PKI}/sa.key --service-account-signing-key-file={PKI}/sa.key \
         --authorization-mode=Node,RBAC --service-cluster-ip-range=10.96.0.0/16 --endpoint-reconciler-type=none",
        member.client, member.address
    );
    let scheduler =
        "--kubeconfig=/etc/kubernetes/scheduler.conf --leader-elect=false --secure-port=0";
    for ((program, _), flags) in PODS.into_iter().zip([api_server.as_str(), scheduler]) {
        shell.write_file(1, &format!("{MANIFESTS}/{program}.yaml"), pod_manifest(program, flags));
    }
    eventually(GENEROUS_TIMEOUT, "the control plane runs", || {
        control_plane_pids(shell).iter().all(|pid| !pid.is_empty())
    });
}

/// A static pod that takes its program from the machine.
fn pod_manifest(program: &str, flags: &str) -> String {
    let shared = [("programs", "/usr/bin"), ("libraries", "/lib"), ("files", "/etc/kubernetes")];
    let container = json!({
        "name": program, "image": "lab.example/base:1", "imagePullPolicy": "Never",
        "command": [format!("/usr/bin/{program}")], "args": flags.split_whitespace().collect::<Vec<_>>(),
        "volumeMounts": shared.map(|(name, path)| json!({"name": name, "mountPath": path})),
    });
    let spec = json!({
        "hostNetwork": true, "terminationGracePeriodSeconds": 2, "containers": [container],
        "volumes": shared.map(|(name, path)| json!({"name": name, "hostPath": {"path": path}})),
    });
    let metadata = json!({"name": program, "namespace": "kube-system"});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string()
}

fn control_plane_pids(shell: &LabSshClient) -> [String; 2] {
    PODS.map(|(program, _)| shell.try_run(1, &format!("pgrep -x {program}")).unwrap_or_default())
}

/// Gives quorate a copy of the client certificate `name`, so that the test's own client is not affected.
fn install_own_certificate(certs: &Certs, name: &str) {
    for kind in ["key", "crt"] {
        fs::copy(certs.file(name, kind), certs.file("quorate", kind)).unwrap();
    }
}

fn start_quorate(etcd: &LabEtcd, machines: &Machines<'_>) -> LabQuorate {
    let certs = etcd.certs().unwrap();
    install_own_certificate(certs, "client");
    let services =
        PODS.map(|(program, name)| (name.to_owned(), json!(format!("{MANIFESTS}/{program}.yaml"))));
    let quorate = auto_mode_setup(etcd)
        .on_machines(etcd, machines)
        .set("/clusters/0/etcd/layout", json!("static_pods"))
        .set("/clusters/0/etcd/service", json!({"static_pod": format!("{MANIFESTS}/etcd.yaml")}))
        .set("/clusters/0/etcd/tls/cert_file", json!(certs.file("quorate", "crt")))
        .set("/clusters/0/etcd/tls/key_file", json!(certs.file("quorate", "key")))
        .set(
            &format!("/clusters/0/hosts/{}/services", etcd.member("m1").host),
            Value::Object(services.into_iter().collect()),
        )
        .set("/watch/timeout", json!("4s"))
        .with_grace_period("{for: 8s, samples: 2, max_gap: 8s}")
        .edit_rules("responses", |text| text.replace("initial: 5m", "initial: 5s"))
        .start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 20));
    eventually(GENEROUS_TIMEOUT, "three members are due", || members_due(&quorate) == Some(3.0));
    quorate
}

fn members_due(quorate: &LabQuorate) -> Option<f64> {
    quorate.metric("quorate_certificates_due", &[("cluster", CLUSTER)])
}

fn send_renewal_alert(quorate: &LabQuorate) {
    let webhook = LabWebhookBody::firing("etcdCertificateRenewalDue", "2026-11-21T03:33:52.24Z");
    assert_eq!(quorate.post_webhook(&webhook.label("cluster", CLUSTER)).code, 200);
}

/// Approves the run that follows `earlier` others.
#[track_caller]
fn approve_run(quorate: &LabQuorate, earlier: usize) {
    eventually(REPAIR_TIMEOUT, "a run begins", || runs(quorate).len() > earlier);
    let run = await_run(quorate, &["awaiting_approval"]);
    cli_stdout(quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "they expire"]);
}

fn checksum(shell: &LabSshClient, n: u8, file: &str) -> String {
    let output = shell.run(n, &format!("sha256sum /etc/kubernetes/{file}"));
    output.split_whitespace().next().unwrap().to_owned()
}

/// Asserts that every member accepts a new connection, and has every write that was acknowledged.
#[track_caller]
fn assert_no_write_lost(etcd: &LabEtcd, writer: &BackgroundEtcdWriter) {
    let acks = writer.acks();
    assert!(!acks.is_empty());
    for name in etcd.member_names() {
        eventually(GENEROUS_TIMEOUT, &format!("{name} has every write"), || {
            etcd.keys(name, "w").is_some_and(|keys| acks.iter().all(|ack| keys.contains(&ack.key)))
        });
    }
}

/// A member fails after the first host was renewed. The run stops, and the next one finishes once the member is back.
/// Covers requirement E16 (tests/README.md).
#[test]
#[ignore = "tier: full, versions"]
fn renewal_stops_for_failed_member() {
    let test = "platforms::certificates::renewal_stops_for_failed_member";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, etcd) = (machines.shell(), start_expiring_members(&machines));
        start_control_plane(&etcd, shell);
        let quorate = start_quorate(&etcd, &machines);
        let peer = |n| checksum(shell, n, "pki/etcd/peer.crt");
        let authority = checksum(shell, 1, "pki/etcd/ca.crt");
        let (old, kubeconfig) = (peer(1), checksum(shell, 1, "scheduler.conf"));
        let (members, pods) = (member_pids(&etcd), control_plane_pids(shell));
        BackgroundEtcdWriter::write_during(&etcd, |writer| {
            send_renewal_alert(&quorate);
            approve_run(&quorate, 0);
            eventually(GENEROUS_TIMEOUT, "the first host is renewed", || peer(1) != old);
            etcd.stop("m3");
            etcd.kill9("m3");
            let failure = await_run(&quorate, &["failed"])["failure"].to_string();
            assert!(failure.contains("before the host of m2"), "{failure}");
            assert_eq!([peer(2), peer(3)], [old.as_str(); 2]);
            etcd.put("m2", "quorum", "intact").unwrap();

            etcd.start("m3");
            approve_run(&quorate, 1);
            await_run(&quorate, &["succeeded"]);
            assert_no_write_lost(&etcd, writer);
        });
        eventually(GENEROUS_TIMEOUT, "no member is due", || members_due(&quorate).is_none());
        assert!((1..=3).all(|n| peer(n) != old));
        assert_eq!(checksum(shell, 2, ".quorate/certificates-*/pki/etcd/peer.crt"), old);
        assert_eq!(checksum(shell, 1, "pki/etcd/ca.crt"), authority);
        assert_ne!(checksum(shell, 1, "scheduler.conf"), kubeconfig);
        assert!(control_plane_pids(shell).iter().all(|pid| !pid.is_empty() && !pods.contains(pid)));
        assert_eq!([etcd.pid("m1"), etcd.pid("m2")], [members["m1"], members["m2"]]);

        let copies = |n| shell.run(n, "find /etc/kubernetes/.quorate -name 'certificates-*'");
        shell.run(2, "touch -d '8 days ago' /etc/kubernetes/.quorate/certificates-*");
        eventually(GENEROUS_TIMEOUT, "the old keys are removed", || {
            quorate.cli(&["doctor", CLUSTER]);
            copies(2).trim().is_empty()
        });
        assert!(copies(1).contains("certificates-"), "a recent copy stays");
    });
}

/// Every certificate has expired, including quorate's own. One member has restarted and cannot rejoin, so the quorum
/// depends on the open connection between the other two.
/// Covers requirement E16 (tests/README.md).
#[test]
#[ignore = "tier: full, versions"]
fn expired_certificates_are_renewed_without_verdict() {
    let test = "platforms::certificates::expired_certificates_are_renewed_without_verdict";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, etcd) = (machines.shell(), start_expiring_members(&machines));
        start_control_plane(&etcd, shell);
        let quorate = start_quorate(&etcd, &machines);
        let (members, pods) = (member_pids(&etcd), control_plane_pids(shell));
        BackgroundEtcdWriter::write_during(&etcd, |writer| {
            eventually(GENEROUS_TIMEOUT, "a write succeeds", || !writer.acks().is_empty());
            for n in 1..=3 {
                let shorten = "{ cat /opt/kubeadm.yaml; echo 'certificateValidityPeriod: 1s'; } >/opt/short.yaml";
                shell.run(
                    n,
                    &format!("{shorten} && kubeadm certs renew all --config /opt/short.yaml"),
                );
            }
            install_own_certificate(etcd.certs().unwrap(), "expired");
            eventually(GENEROUS_TIMEOUT, "clients reject every member", || {
                etcd.member_names().all(|name| etcd.status(name).is_none())
            });
            shell.run(3, "pkill -KILL -x etcd");
            await_verdict(&quorate, "unknown");

            send_renewal_alert(&quorate);
            approve_run(&quorate, 0);
            let run = await_run(&quorate, &["succeeded"]);
            for step in [
                "all_hosts[m3].renew_expired",
                "each_host[m1].pods[api_server].ready",
                "own_certificate",
            ] {
                assert_eq!(step_state_at(&run, step), "done", "{step}");
            }
            assert_no_write_lost(&etcd, writer);
        });
        assert!(control_plane_pids(shell).iter().all(|pid| !pid.is_empty() && !pods.contains(pid)));
        assert_eq!([etcd.pid("m1"), etcd.pid("m2")], [members["m1"], members["m2"]]);
        install_own_certificate(etcd.certs().unwrap(), "client");
        await_healthy_at_revision(&quorate, etcd.put_many("m3", "more", 1));
    });
}
