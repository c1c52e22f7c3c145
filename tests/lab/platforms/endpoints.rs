//! Clusters that quorate reaches only through `etcd.endpoints`.

use std::{fs, net::Ipv4Addr, process::Command};

use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

use crate::{
    harness::{
        BackgroundEtcdWriter, GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, LabTools,
        LabWebhookBody, QuorateSetup, block_on_shared_runtime, eventually, free_port,
    },
    init::run_init_on_etcd,
    rebuild::{etcd_auth::PASSWORD, server_backups::endpoints_setup},
    steps::{
        CLUSTER, SHORT_GRACE, await_run, await_verdict, cli_stdout, cluster_view, member_pids,
    },
    verdicts::doctor::{await_failing_check, await_passing_check, await_warning},
};

fn start_quorate(etcd: &LabEtcd, entry: Value) -> LabQuorate {
    let setup = QuorateSetup::for_cluster(etcd, CLUSTER).with_grace_period(SHORT_GRACE);
    let quorate = setup.set("/clusters/0", entry).start();
    await_verdict(&quorate, "healthy");
    quorate
}

fn client_urls(etcd: &LabEtcd) -> Vec<String> {
    etcd.members().iter().map(|member| member.client.clone()).collect()
}

/// Starts a proxy that sends each connection to the next member, and returns its URL.
pub(crate) fn start_load_balancer(etcd: &LabEtcd) -> String {
    let members = client_urls(etcd);
    block_on_shared_runtime(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for member in members.iter().cycle() {
                let Ok((mut near, _)) = listener.accept().await else { return };
                let address = member.trim_start_matches("http://").to_owned();
                tokio::spawn(async move {
                    let Ok(mut far) = TcpStream::connect(address).await else { return };
                    drop(tokio::io::copy_bidirectional(&mut near, &mut far).await);
                });
            }
        });
        url
    })
}

#[track_caller]
fn await_members(quorate: &LabQuorate, expected: &[&str]) {
    eventually(GENEROUS_TIMEOUT, &format!("the members are {expected:?}"), || {
        let view = cluster_view(quorate);
        let members = view["members"].as_array().into_iter().flatten();
        members.filter_map(|member| member["name"].as_str()).eq(expected.iter().copied())
    });
}

#[track_caller]
fn approve_and_await_success(quorate: &LabQuorate) {
    let run = await_run(quorate, &["awaiting_approval"]);
    cli_stdout(quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "reviewed"]);
    await_run(quorate, &["succeeded"]);
}

/// Follows the README.
#[test]
#[ignore = "tier: full, versions"]
fn quick_start_defragments_and_backs_up() {
    let etcd = LabEtcdBuilder::with_members(3).with_tls().start();
    etcd.fragment_database("m1", 40);
    let output =
        run_init_on_etcd(&etcd, &["--name", CLUSTER, "--endpoints-only", "--mode", "propose"]);
    assert_eq!(output.guessed_keys(), [""; 0]);
    let entry = output.checked_clusters_in_mode("propose").remove(0);
    assert_eq!(entry["etcd"]["endpoints"], json!(client_urls(&etcd)));
    let quorate = start_quorate(&etcd, entry);
    assert_eq!(await_run(&quorate, &["succeeded"])["playbook"], "etcd-backup");
    let config = quorate.path("quorate.yaml");
    let report =
        cli_stdout(&quorate, &["doctor", "-o", "json", "--config", config.to_str().unwrap()]);
    assert!(report.contains("etcd lists m1, m2 and m3"), "{report}");

    let pids = member_pids(&etcd);
    BackgroundEtcdWriter::write_during(&etcd, |writer| {
        cli_stdout(
            &quorate,
            &["run", "etcd-defragment", "--cluster", CLUSTER, "--reason", "first"],
        );
        approve_and_await_success(&quorate);
        assert!(!writer.acks().is_empty());
    });
    assert_eq!(member_pids(&etcd), pids);
    let kept = fs::read_dir(quorate.path("backups/lab/kept/lab")).unwrap().flatten();
    let snapshots = kept.filter(|file| file.path().extension().is_some_and(|kind| kind == "db"));
    assert_eq!(snapshots.count(), 1);
}

#[test]
#[ignore = "tier: full, versions"]
fn policy_defragments_a_single_member_on_schedule() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    etcd.fragment_database("m1", 100);
    let (size, _) = etcd.database_bytes("m1");
    let entry = json!({
        "name": CLUSTER, "etcd": {"endpoints": client_urls(&etcd)}, "mode": "propose",
        "policy": [{"playbooks": ["etcd-defragment"], "mode": "auto"}], "schedule": {"etcd-defragment": "1d"},
    });
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).set("/clusters/0", entry);
    let quorate = setup.start();
    let run = await_run(&quorate, &["succeeded"]);
    assert!(run["approval"].is_null() && etcd.database_bytes("m1").0 < size / 10 * 7, "{run:#}");
    let page = cli_stdout(&quorate, &["runs", run["id"].as_str().unwrap()]);
    assert!(page.contains("Defragmenting m1 freed"), "{page}");
}

#[test]
#[ignore = "tier: ci"]
fn members_behind_load_balancer_are_followed() {
    let etcd = LabEtcdBuilder::with_members(4).start();
    let section = json!({"endpoints": [start_load_balancer(&etcd)], "distribution": "talos"});
    let mut quorate = start_quorate(&etcd, json!({"name": CLUSTER, "etcd": section}));
    await_members(&quorate, &["m1", "m2", "m3", "m4"]);

    let id = format!("{:x}", etcd.status("m4").unwrap().id);
    let mut remove = Command::new(&LabTools::find().etcdctl);
    remove.args(["--endpoints", &etcd.member("m1").client, "member", "remove", &id]);
    // etcd refuses to remove a member until the others have been connected for some seconds.
    eventually(GENEROUS_TIMEOUT, "m4 is removed", || remove.output().unwrap().status.success());
    await_members(&quorate, &["m1", "m2", "m3"]);
    await_verdict(&quorate, "healthy");

    quorate.kill9();
    etcd.destroy("m1");
    etcd.destroy("m3");
    etcd.wait_leaderless("m2");
    quorate.start();
    await_members(&quorate, &["m1", "m2", "m3"]);
    let view = cluster_view(&quorate);
    assert_eq!(view["manual_recovery"]["survivor"], "m2", "{view:#}");
    assert!(view["members"][0]["data"].is_null() && view["members"][0]["permanence"].is_null());
    let page = quorate.cli(&["why", CLUSTER]).stdout;
    assert!(page.contains("docs/platforms/endpoints.md#talos"), "{page}");
}

#[test]
#[ignore = "tier: full, versions"]
fn unreachable_advertised_urls_are_bypassed() {
    let advertised = format!("http://127.0.0.1:{}", free_port());
    let etcd = LabEtcdBuilder::with_members(3)
        .arg(&format!("--advertise-client-urls={advertised}"))
        .arg("--quota-backend-bytes=20000000")
        .start();
    let mut list = Command::new(&LabTools::find().etcdctl);
    list.args(["--endpoints", &etcd.member("m1").client, "member", "list"]);
    assert!(String::from_utf8(list.output().unwrap().stdout).unwrap().contains(&advertised));
    let entry = json!({"name": CLUSTER, "etcd": {"endpoints": client_urls(&etcd)}});
    let quorate = start_quorate(&etcd, entry);

    etcd.fill_to_quota("m1", 5);
    let alert = LabWebhookBody::firing("etcdDatabaseQuotaLowSpace", "2026-11-21T03:33:52.24Z");
    assert_eq!(quorate.post_webhook(&alert.label("cluster", CLUSTER)).code, 200);
    approve_and_await_success(&quorate);
    for name in etcd.member_names() {
        assert_eq!(etcd.alarm_count(name), 0, "alarms on {name}");
        etcd.put(name, "after", "v").unwrap();
    }
}

#[test]
#[ignore = "tier: full"]
fn replaced_endpoint_is_only_a_warning() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let gone = format!("http://127.0.0.1:{}", free_port());
    let section = json!({"endpoints": [gone, etcd.member("m1").client]});
    let entry = json!({"name": CLUSTER, "triggers": ["probes"], "etcd": section});
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).set("/clusters/0", entry).start();
    await_passing_check(&quorate, "inventory");
    await_warning(&quorate, &["No member answers at", &gone]);
}

#[test]
#[ignore = "tier: full"]
fn backup_goes_through_a_load_balancer() {
    let advertised = format!("--advertise-client-urls=http://127.0.0.1:{}", free_port());
    let etcd = LabEtcdBuilder::with_members(3).arg(&advertised).start();
    let section = json!({"endpoints": [start_load_balancer(&etcd)]});
    let entry = json!({"name": CLUSTER, "etcd": section, "schedule": {"etcd-backup": "24h"}});
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).set("/clusters/0", entry).start();
    let run = await_run(&quorate, &["succeeded"]);
    assert!(
        quorate.path(&format!("backups/lab/kept/lab/{}.db", run["id"].as_str().unwrap())).exists()
    );
}

#[test]
#[ignore = "tier: full"]
fn missing_root_role_is_named() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let mut add = Command::new(&LabTools::find().etcdctl);
    add.args(["--endpoints", &etcd.member("m1").client, "user", "add", "app:secret"]);
    assert!(add.status().unwrap().success());
    etcd.enable_auth(PASSWORD, "client");
    run_init_on_etcd(&etcd, &["--user=app:secret"]).assert_error(4, "needs the root role");
    let file = etcd.dir().join("password");
    fs::write(&file, "secret").unwrap();
    let auth = json!({"username": "app", "password_file": file});
    let quorate = endpoints_setup(&etcd).set("/clusters/0/etcd/auth", auth).start();
    await_failing_check(&quorate, &["root role"]);
}

#[test]
#[ignore = "tier: full"]
fn outage_of_the_only_member_is_logged() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let quorate = endpoints_setup(&etcd).start();
    await_verdict(&quorate, "single");
    etcd.kill9("m1");
    eventually(GENEROUS_TIMEOUT, "the log has it", || {
        quorate.log().contains("only member does not serve")
    });
}
