//! Tests the Kubernetes probes against a fake API server.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    extract::{Query, State},
    http::StatusCode,
    response::{IntoResponse as _, Response},
    routing::get,
};
use futures::{StreamExt as _, stream};
use tokio::{net::TcpListener, time::timeout};

use super::*;
use quorate_domain::{
    base::{id::NodeName, time::Time},
    etcd::probe::reading::UnknownReadingCause,
    inventory::{self, sample},
    node::evidence::Nodes as Map,
};

/// The fake server's state.
#[derive(Debug, Default)]
struct FakeApiServerState {
    /// Whether the server's etcd hangs. If so, readiness checks that include etcd never return.
    hangs: std::sync::atomic::AtomicBool,
    lists: AtomicUsize,
}

type FakeApiQuery = Query<std::collections::BTreeMap<String, String>>;

async fn readyz(
    State(server): State<Arc<FakeApiServerState>>,
    Query(asked): FakeApiQuery,
) -> Response {
    if server.hangs.load(SeqCst) && !asked.contains_key("exclude") {
        futures::future::pending::<()>().await;
    }
    "[+]ping ok\nreadyz check passed\n".into_response()
}

fn node_json(name: &str, version: u32, ready: &str) -> String {
    format!(
        r#"{{"metadata":{{"name":"{name}","uid":"{name}","resourceVersion":"{version}"}},
            "status":{{"conditions":[{{"type":"Ready","status":"{ready}"}}]}}}}"#
    )
    .replace('\n', "")
}

/// Serves a list in two pages, then a watch that changes one node and deletes another. A watch from any other version
/// gets a 410.
async fn serve_nodes(
    State(server): State<Arc<FakeApiServerState>>,
    Query(asked): FakeApiQuery,
) -> Response {
    let of = |key: &str| asked.get(key).map(String::as_str);
    if of("watch").is_none() {
        assert_eq!(of("resourceVersion"), None, "a list is of now");
        server.lists.fetch_add(1, SeqCst);
        let (items, next) = match of("continue") {
            None => {
                (format!("{},{}", node_json("n1", 1, "True"), node_json("n2", 2, "True")), "more")
            }
            Some(_) => (node_json("n3", 3, "True"), ""),
        };
        let meta = format!(r#"{{"resourceVersion":"7","continue":"{next}"}}"#);
        return format!(r#"{{"metadata":{meta},"items":[{items}]}}"#).into_response();
    }
    assert_ne!(of("resourceVersion"), Some("0"));
    if of("resourceVersion") != Some("7") {
        let gone = r#"{"kind":"Status","code":410,"status":"Failure","message":"too old","reason":"Expired"}"#;
        return (StatusCode::GONE, gone).into_response();
    }
    let events =
        [("MODIFIED", node_json("n1", 8, "False")), ("DELETED", node_json("n2", 9, "True"))];
    let lines =
        events.map(|(kind, object)| format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n"));
    let lines = stream::iter(lines.map(Ok::<_, std::io::Error>));
    Body::from_stream(lines.chain(stream::pending())).into_response()
}

/// Starts a fake server, and returns a cluster whose kubeconfig points to it.
async fn start_fake_api_server(
    server: Arc<FakeApiServerState>,
) -> (tempfile::TempDir, KubernetesTarget) {
    let router =
        Router::new().route("/readyz", get(readyz)).route("/api/v1/nodes", get(serve_nodes));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(tokio::spawn(axum::serve(listener, router.with_state(server)).into_future()));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("kubeconfig");
    let text = format!(
        "current-context: a\nclusters: [{{name: a, cluster: {{server: 'http://{address}'}}}}]\n\
         contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n"
    );
    std::fs::write(&file, text).unwrap();
    let way = inventory::Kubernetes::Kubeconfig { file, context: None };
    let cluster = Cluster { kubernetes: Some(way), ..sample::cluster(["m1"]) };
    (folder, KubernetesTarget::for_cluster(&cluster).unwrap())
}

fn now() -> Time {
    Time(1)
}

/// Probes until the nodes satisfy `is_so`.
async fn wait_for_nodes(kubernetes: &KubernetesTarget, is_so: impl Fn(&Map) -> bool) {
    let looks = async {
        while !kubernetes
            .probe_servers_and_nodes(false, &now)
            .await
            .1
            .nodes
            .value()
            .is_some_and(&is_so)
        {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(30), looks).await.unwrap();
}

#[tokio::test]
async fn nodes_are_listed_once_then_watched() {
    let server = Arc::new(FakeApiServerState::default());
    let (_folder, kubernetes) = start_fake_api_server(server.clone()).await;
    let looks = async {
        wait_for_nodes(&kubernetes, |nodes| nodes.size() == 2).await;
        let (servers, nodes) = kubernetes.probe_servers_and_nodes(false, &now).await;
        let nodes = nodes.nodes.value().unwrap().clone();
        assert_eq!(nodes.keys().map(NodeName::as_str).collect::<Vec<_>>(), ["n1", "n3"]);
        let ready = nodes.values().map(|node| node.ready.as_ref().unwrap().is_true);
        assert_eq!(ready.collect::<Vec<_>>(), [Some(false), Some(true)]);
        assert!(servers.servers[0].ready.value().unwrap().failing.is_empty());
        assert_eq!(server.lists.load(SeqCst), 2, "each page once");
    };
    tokio::select! {
        () = kubernetes.watch_nodes() => panic!("it ends by itself"),
        () = looks => {}
    }
}

/// A slow server is also probed without its etcd checks.
/// Covers requirement E9 (tests/README.md).
#[tokio::test]
async fn distinguishes_hung_etcd_from_hung_server() {
    let server = Arc::new(FakeApiServerState::default());
    server.hangs.store(true, SeqCst);
    let (_folder, kubernetes) = start_fake_api_server(server).await;
    let (servers, nodes) = kubernetes.probe_servers_and_nodes(false, &now).await;
    let [server] = &servers.servers[..] else { panic!("{servers:?}") };
    assert_eq!(server.ready.cause(), Some(UnknownReadingCause::Timeout));
    assert!(server.without_etcd.as_ref().unwrap().value().unwrap().failing.is_empty());
    assert_eq!(nodes.nodes.cause(), Some(UnknownReadingCause::Timeout), "nobody follows them");
}

/// A watch that stays open but delivers no new events must be replaced by a new list request.
/// Covers requirement E9 (tests/README.md).
#[tokio::test]
async fn stale_watch_triggers_new_list() {
    let server = Arc::new(FakeApiServerState::default());
    let (_folder, kubernetes) = start_fake_api_server(server.clone()).await;
    let looks = async {
        wait_for_nodes(&kubernetes, |nodes| nodes.size() == 2).await;
        assert_eq!(kubernetes.nodes.force_relist().cause, UnknownReadingCause::Stale);
        wait_for_nodes(&kubernetes, |_| server.lists.load(SeqCst) == 4).await;
    };
    tokio::select! {
        () = kubernetes.watch_nodes() => panic!("it ends by itself"),
        () = looks => {}
    }
}

#[tokio::test]
async fn reports_missing_server_and_kubeconfig() {
    let (folder, kubernetes) = start_fake_api_server(Arc::default()).await;
    let file = folder.path().join("kubeconfig");
    let text = std::fs::read_to_string(&file).unwrap();
    let address = text.split('\'').nth(1).unwrap();
    std::fs::write(&file, text.replace(address, "http://127.0.0.1:1")).unwrap();
    let (servers, _) = kubernetes.probe_servers_and_nodes(false, &now).await;
    assert_eq!(servers.servers[0].ready.cause(), Some(UnknownReadingCause::Refused), "{servers:?}");
    let (_, kubernetes) = start_fake_api_server(Arc::default()).await; // Dropping the folder deletes the kubeconfig.
    let (servers, _) = kubernetes.probe_servers_and_nodes(false, &now).await;
    assert!(servers.probe_error.unwrap().contains("kubeconfig"));
}
