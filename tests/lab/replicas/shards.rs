//! Two shards and one view of the fleet.

use reqwest::Method;
use serde_json::{Value, json};

use super::{
    TOKEN, await_leading, gauge_value, get_with_token, list_items, post_command,
    postgres::TestPostgres, start_leader, start_replica, with_database,
};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, QuorateSetup,
        block_on_shared_runtime, eventually, traffic::http,
    },
    steps::{auto_mode_setup, cli_stdout},
};

/// `lab` is in shard `main`. `alpha` and `zulu` are in `east`, which the first replica acquires.
fn sharded_setup(etcd: &LabEtcd, database: &TestPostgres) -> QuorateSetup {
    let setup = auto_mode_setup(etcd)
        .with_agents()
        .with_another_cluster("alpha", |cluster| cluster["shard"] = json!("east"));
    let setup = setup.with_another_cluster("zulu", |cluster| {
        (cluster["shard"], cluster["match"]) = (json!("east"), json!(r#"{site="zulu"}"#));
    });
    with_database(setup, database)
}

fn send_quorum_alerts(replica: &LabQuorate, labels: &[Value]) -> http::LabHttpResponse {
    let alerts = labels.iter().cloned().map(|mut labels| {
        labels["alertname"] = json!("etcdInsufficientMembers");
        json!({"labels": labels, "startsAt": "2026-11-21T03:00:00Z"})
    });
    http::post(&format!("{}/api/v2/alerts", replica.url()), &alerts.collect())
}

/// One field of every item, read with the smallest pages.
fn field_across_pages(replica: &LabQuorate, list: &str, field: &str) -> Value {
    let first = replica.get(&format!("{list}?limit=1")).json();
    let pages = std::iter::successors(Some(first), |page| {
        Some(replica.get(&format!("{list}?limit=1&after={}", page["next"].as_str()?)).json())
    });
    pages
        .flat_map(|page| page["items"].as_array().unwrap().clone())
        .map(|item| item[field].clone())
        .collect()
}

/// Reads the event stream until it contains all of `expected`.
fn read_stream_until(replica: &LabQuorate, last_id: &str, expected: &[&str]) -> String {
    let request = http::request(Method::GET, &format!("{}/api/v1/stream", replica.url()));
    block_on_shared_runtime(async {
        let mut response =
            request.bearer_auth(TOKEN).header("last-event-id", last_id).send().await.unwrap();
        let mut text = String::new();
        while !expected.iter().all(|part| text.contains(part)) {
            text += &String::from_utf8_lossy(&response.chunk().await.expect(&text).expect(&text));
        }
        text
    })
}

/// Checks that a replica's API and UI show both shards, and that it rejects bad requests.
fn assert_shows_whole_fleet(replica: &LabQuorate) {
    assert_eq!(field_across_pages(replica, "clusters", "name"), json!(["alpha", "lab", "zulu"]));
    assert_eq!(field_across_pages(replica, "alerts", "cluster"), json!(["alpha", "lab", null]));
    let incidents = field_across_pages(replica, "incidents", "id");
    let listed = get_with_token(replica, "/ui/incidents").text;
    let filtered = get_with_token(replica, "/ui/incidents?response=other").text;
    assert!(filtered.contains("No incidents match") && !filtered.contains("Missing"), "{filtered}");
    for id in incidents.as_array().unwrap() {
        assert!(listed.contains(id.as_str().unwrap()), "{listed}");
        assert_eq!(
            get_with_token(replica, &format!("/ui/incidents/{}", id.as_str().unwrap())).code,
            200
        );
    }
    assert_eq!(get_with_token(replica, "/ui/pending").json()["complete"], true);
    assert_eq!(get_with_token(replica, "/ui/clusters/alpha/run").code, 200);
    for path in ["/ui", "/ui/alerts", "/ui/doctor", "/ui/history"] {
        let html = get_with_token(replica, path).text;
        assert!(
            html.contains(">alpha<") && html.contains(">lab<") && !html.contains("Missing"),
            "{html}"
        );
    }
    for (query, clusters) in [("", 3), ("?cluster=alpha", 1), ("?cluster=lab", 1)] {
        let report = replica.get(&format!("report{query}")).json();
        assert_eq!(report["backup_totals"]["clusters"], clusters, "{report:#}");
        assert!(report["incidents"]["total"].as_u64() > Some(0), "{report:#}");
    }
    assert_eq!(
        ["runs/run_unknown", "runs?limit=0", "alerts?after=x"].map(|path| replica.get(path).code),
        [404, 400, 400]
    );
}

#[test]
#[ignore = "tier: full"]
fn replicas_show_fleet_and_missing_shards() {
    let (etcd, database) = (LabEtcdBuilder::with_members(1).start(), TestPostgres::start());
    let [mut east, main] = [(); 2].map(|()| start_leader(sharded_setup(&etcd, &database)));
    let mut standby = start_replica(sharded_setup(&etcd, &database));
    eventually(GENEROUS_TIMEOUT, "all replicas are known", || east.cli(&["replicas"]).code == 0);

    let ambiguous = json!({"cluster": "lab", "site": "zulu"});
    let receipt = send_quorum_alerts(
        &standby,
        &[json!({"cluster": "alpha"}), json!({"cluster": "lab"}), ambiguous],
    )
    .json();
    assert_eq!([&receipt["accepted"], &receipt["unmatched"]], [3, 1]);
    eventually(GENEROUS_TIMEOUT, "both shards open an incident", || {
        ["alpha", "lab"]
            .iter()
            .all(|name| !list_items(&standby, &format!("incidents?cluster={name}")).is_empty())
    });

    for replica in [&east, &main, &standby] {
        assert_shows_whole_fleet(replica);
    }
    let opening = read_stream_until(&standby, "", &[",main="]);
    let cursor = opening.lines().rev().find_map(|line| line.strip_prefix("id: ")).unwrap();
    post_command(&main, "clusters/zulu/pause");
    post_command(&east, "clusters/lab/pause");
    assert!(!read_stream_until(&main, cursor, &["\"zulu\"", "\"lab\""]).contains("resync"));
    assert_eq!(east.get("clusters/zulu").json()["paused"]["by"], "oncall");

    standby.sigterm();
    east.sigterm();
    assert_eq!(main.get("clusters").json()["missing_shards"], json!(["east"]));
    let list = main.cli(&["clusters"]);
    assert!(
        list.code != 0
            && list.stdout.contains("lab")
            && list.stderr.contains("Missing shards: east"),
        "{list:?}"
    );
    let report = main.cli(&["report", "--since", "1d"]);
    assert!(report.code == 3 && report.stdout.contains("Missing shards: east"), "{report:?}");
    assert!(get_with_token(&main, "/ui").text.contains("Missing shards: east"));
    read_stream_until(&main, "", &[r#"{"shards":["east"]}"#]);
    assert_eq!(main.get("runs/run_unknown").code, 503);
    assert_eq!(
        send_quorum_alerts(&main, &[json!({"site": "zulu"}), json!({"cluster": "lab", "n": "2"})])
            .code,
        503
    );
    assert_eq!(
        list_items(&main, "alerts?cluster=lab").len(),
        2,
        "the available shard keeps its part"
    );
    eventually(GENEROUS_TIMEOUT, "the metric names the shard", || {
        main.metric("quorate_shard_has_leader", &[("shard", "east")]) == Some(0.0)
    });
}

#[test]
#[ignore = "tier: full"]
fn shard_change_requires_store_move() {
    let (etcd, database) = (LabEtcdBuilder::with_members(1).start(), TestPostgres::start());
    let mut replicas = [(); 2].map(|()| start_leader(sharded_setup(&etcd, &database)));
    post_command(&replicas[0], "clusters/alpha/pause");
    assert_eq!(send_quorum_alerts(&replicas[0], &[json!({"cluster": "alpha"})]).code, 200);
    replicas[0].edit_config(|config| config["clusters"][1]["mode"] = json!("observe"));
    replicas[0].sighup_and_await_log("the configuration was reloaded");
    eventually(GENEROUS_TIMEOUT, "the drift is reported", || {
        gauge_value(&replicas[1], "quorate_replicas_drifted") == Some(1.0)
    });
    for replica in &mut replicas {
        replica.edit_config(|config| config["clusters"][1]["shard"] = json!("main"));
        replica.sighup_and_await_log("its history is in shard east");
        replica.sigterm();
    }
    replicas[0].daemon().start();
    assert!(!replicas[0].daemon().wait().success());

    let partial = replicas[0].cli(&["store", "copy", "--to", "copy"]);
    assert!(partial.stderr.contains("--shard"), "{}", partial.stderr);
    assert!(
        cli_stdout(&replicas[0], &["store", "move"]).contains("1 cluster from shard east to main")
    );
    for replica in &mut replicas {
        replica.start();
        await_leading(replica);
    }
    assert!(replicas[1].get("clusters/alpha").json()["paused"].is_object());
    assert_eq!(list_items(&replicas[1], "alerts?cluster=alpha").len(), 1);
}

#[test]
#[ignore = "tier: full"]
fn copy_ignores_emptied_shards() {
    let (etcd, database) = (LabEtcdBuilder::with_members(1).start(), TestPostgres::start());
    let mut replicas = [(); 2].map(|()| start_leader(sharded_setup(&etcd, &database)));
    assert_eq!(send_quorum_alerts(&replicas[0], &[json!({"cluster": "alpha"})]).code, 200);
    for replica in replicas.iter_mut().rev() {
        replica.sigterm();
    }
    let replica = &replicas[0];
    replica.edit_config(|config| {
        for cluster in config["clusters"].as_array_mut().unwrap() {
            cluster["shard"] = json!("main");
        }
    });
    cli_stdout(replica, &["store", "move"]);

    let emptied = replica.cli(&["store", "copy", "--to", "none", "--shard", "east"]);
    assert!(emptied.code == 1 && emptied.stderr.contains("main"), "{emptied:?}");
    assert!(!replica.path("none").exists());
    assert!(
        cli_stdout(replica, &["store", "copy", "--to", "copy"]).contains("1 alert of shard main")
    );
}
