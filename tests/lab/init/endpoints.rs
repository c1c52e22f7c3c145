//! `init --endpoints` with etcd on loopback.

use std::{
    fs,
    net::{TcpListener, TcpStream},
};

use serde_json::json;

use super::{path_str, run_doctor, run_init, run_init_on_etcd, run_with_config_file};
use crate::{
    harness::{Daemon, GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabTools, eventually, free_port},
    platforms::endpoints::start_load_balancer,
};

#[test]
fn local_members_reach_a_green_doctor() {
    let etcd = LabEtcdBuilder::with_members(3).start().forbid_bootstrap();
    let revision = etcd.put("m1", "key", "value").unwrap();
    let output =
        run_init(&["--endpoints", etcd.member("m2").client.trim_start_matches("http://")], &[]);
    let mut cluster = output.checked_clusters().remove(0);
    assert_eq!(output.guessed_keys(), ["service"], "no service manager runs these members");
    assert_eq!(etcd.status("m1").unwrap().revision, revision);
    let members = etcd.members().iter().map(|it| {
        json!({"name": it.name, "host": "host", "client": it.client, "peer": it.peer, "metrics": it.metrics})
    });
    assert_eq!(cluster["etcd"]["members"], json!(members.collect::<Vec<_>>()));
    assert_eq!(cluster["etcd"]["data_dir"], json!(etcd.dir().join("${member}/data")));
    assert_eq!(cluster["etcd"]["tools"]["etcd"], json!(LabTools::find().etcd));
    assert_eq!(cluster["hosts"]["host"]["transport"], "local");

    let command = |verb| json!([LabEtcd::service_script(), etcd.dir(), verb, "${member}"]);
    cluster["etcd"]["service"] = json!({"command": {"start": command("start"), "stop": command("stop"), "status": command("status")}});
    cluster["etcd"]["backups"]["dir"] = json!(etcd.dir().join("backups"));
    let config = json!({"clusters": [cluster]}).to_string();
    let report = run_with_config_file(&["doctor", "etcd", "-o", "json", "--config"], &config);
    let view: serde_json::Value = serde_json::from_str(&report.stdout).unwrap();
    assert_eq!((report.code, &view["ok"]), (0, &json!(true)));
    run_with_config_file(&["doctor", "etdc", "--config"], &config)
        .assert_error(1, "no cluster etdc");

    cluster["etcd"]["members"].as_array_mut().unwrap().pop();
    cluster["etcd"]["service"]["command"]["status"] = json!(["/bin/true"]);
    let report = run_doctor(&json!({"clusters": [cluster]}).to_string());
    report.assert_failed_check("a voter that is not in the inventory: m3");
    report.assert_failed_check("reports no process for m1");

    etcd.stop("m3");
    let degraded = run_init_on_etcd(&etcd, &[]);
    assert_eq!(degraded.checked_clusters()[0]["etcd"]["members"][2]["name"], "m3");
    assert!(degraded.guessed_keys().contains(&"data_dir"));
    assert!(degraded.stderr.contains(&format!("Cannot read etcd at {}", etcd.member("m3").client)));
}

#[test]
#[ignore = "tier: full, versions"]
fn tls_files_from_flags_or_variables() {
    let etcd = LabEtcdBuilder::with_members(3).with_tls().start();
    let (certs, url) = (etcd.certs().unwrap(), etcd.member("m1").client.as_str());
    let (ca, cert, key) = (certs.ca(), certs.file("client", "crt"), certs.file("client", "key"));
    let by_flags = run_init_on_etcd(&etcd, &[]);
    let tls = json!({"ca_file": ca, "cert_file": cert, "key_file": key});
    assert_eq!(by_flags.checked_clusters()[0]["etcd"]["tls"], tls);
    let env = [
        ("ETCDCTL_ENDPOINTS", url.trim_start_matches("https://")),
        ("ETCDCTL_CACERT", path_str(&ca)),
        ("ETCDCTL_CERT", path_str(&cert)),
        ("ETCDCTL_KEY", path_str(&key)),
    ];
    assert_eq!(run_init(&[], &env).stdout, by_flags.stdout);
    run_init(&[], &env[..1]).assert_error(3, "Use https://");
    run_init(&[], &env[..2]).assert_error(3, "--cert");
    run_init(&["--endpoints", url], &[]).assert_error(3, "--cacert");
}

#[test]
#[ignore = "tier: full, versions"]
fn password_is_used_but_never_printed() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    etcd.enable_auth("s3:cret", "other");
    run_init_on_etcd(&etcd, &[]).assert_error(4, "Pass --user");
    run_init_on_etcd(&etcd, &["--user=root:wrong"]).assert_error(4, "Check --user");
    run_init_on_etcd(&etcd, &["--user=root"]).assert_error(2, "--password-file");
    let env = [("ETCDCTL_USER", "root"), ("ETCDCTL_PASSWORD", "s3:cret")];
    let by_variables = run_init(&["--endpoints", &etcd.member("m1").client], &env);
    for output in [run_init_on_etcd(&etcd, &["--user=root:s3:cret"]), by_variables] {
        assert!(
            output.checked_clusters()[0]["etcd"]["auth"].is_null()
                && output.stdout.contains("# TODO")
        );
        assert!(!format!("{output:?}").contains("s3:cret"));
    }
    assert!(!run_init(&["--help"], &env).stdout.contains("s3:cret"));
    let file = etcd.dir().join("a password: #1");
    fs::write(&file, "s3:cret\n").unwrap();
    let output = run_init_on_etcd(&etcd, &["--user=root", "--password-file", path_str(&file)]);
    assert_eq!(
        output.checked_clusters()[0]["etcd"]["auth"],
        json!({"username": "root", "password_file": file})
    );
}

#[test]
#[ignore = "tier: full"]
fn endpoints_of_two_clusters_are_refused() {
    let (one, other) =
        (LabEtcdBuilder::with_members(1).start(), LabEtcdBuilder::with_members(1).start());
    let output = run_init_on_etcd(&one, &["--endpoints", &other.member("m1").client]);
    output.assert_error(2, "different etcd clusters");
}

#[track_caller]
fn assert_init_and_doctor_refuse(url: &str, cause: &str, remedy: &str) {
    let init = run_init(&["--endpoints", url, "--endpoints-only"], &[]);
    let doctor =
        run_doctor(&json!({"clusters": [{"name": "c", "etcd": {"endpoints": [url]}}]}).to_string());
    for message in [cause, remedy] {
        init.assert_error(3, message);
        doctor.assert_failed_check(message);
    }
}

#[test]
#[ignore = "tier: full, versions"]
fn grpc_proxy_is_named() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let address = format!("127.0.0.1:{}", free_port());
    let argv = [
        path_str(&LabTools::find().etcd),
        "grpc-proxy",
        "start",
        "--endpoints",
        etcd.member("m1").client.trim_start_matches("http://"),
        "--listen-addr",
        &address,
        "--advertise-client-url",
        &address,
    ]
    .map(str::to_owned);
    let mut proxy = Daemon::new(argv.into(), etcd.dir(), &etcd.dir().join("proxy.log"));
    proxy.start();
    eventually(GENEROUS_TIMEOUT, "the proxy listens", || TcpStream::connect(&address).is_ok());
    assert_init_and_doctor_refuse(&format!("http://{address}"), "gRPC proxy", "own client URLs");
}

#[test]
#[ignore = "tier: full"]
fn load_balancer_with_unreachable_members_is_named() {
    let advertised = format!("--advertise-client-urls=http://127.0.0.1:{}", free_port());
    let etcd = LabEtcdBuilder::with_members(3).arg(&advertised).start();
    let url = start_load_balancer(&etcd);
    assert_init_and_doctor_refuse(&url, "load balancer", "an address for each member");
    assert_eq!(run_init_on_etcd(&etcd, &["--endpoints-only"]).checked_clusters().len(), 1);
}

#[test]
fn unusable_endpoints_are_explained() {
    let closed = format!("127.0.0.1:{}", free_port());
    run_init(&["--endpoints", &closed], &[])
        .assert_error(3, &format!("{closed}: connection refused"));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let unresponsive = listener.local_addr().unwrap().to_string();
    run_init(&["--endpoints", &unresponsive, "--dial-timeout=200ms"], &[])
        .assert_error(3, "no answer");
    run_init(&[], &[]).assert_error(2, "--endpoints URLS or --kubeconfig FILE");
    for (endpoint, message) in [
        (format!("ftp://{closed}"), "not an etcd endpoint"),
        (format!("{closed}/v3"), "not an etcd endpoint"),
        (format!("root:secret@{closed}"), "cannot contain credentials"),
    ] {
        run_init(&["--endpoints", &endpoint], &[]).assert_error(2, message);
    }
    run_init(&["--endpoints", &closed, "--cacert=missing.crt"], &[]).assert_error(2, "missing.crt");
    run_init(&["--endpoints", &closed, "--insecure-skip-tls-verify"], &[])
        .assert_error(2, "--cacert");
}

#[test]
fn empty_configuration_is_refused() {
    let checked = run_with_config_file(&["check"], "");
    assert!(checked.code == 1 && checked.stdout.contains("the file is empty"));
    run_doctor("").assert_error(1, "the file is empty");
}
