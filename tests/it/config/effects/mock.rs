//! Servers on loopback that record their requests.

use std::{
    future::ready,
    sync::{Arc, Mutex},
};

use axum::{
    Json, Router,
    body::{Body, Bytes},
    http::{HeaderMap, Uri},
    response::{IntoResponse as _, Response},
};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// An HTTP server whose response depends only on the path and query.
pub(super) struct MockServer {
    pub(super) url: String,
    requests: Arc<Mutex<Vec<(String, HeaderMap)>>>,
}

impl MockServer {
    pub(super) async fn start(respond: fn(&str) -> Response) -> Self {
        let requests: Arc<Mutex<Vec<(String, HeaderMap)>>> = Arc::default();
        let recorded = requests.clone();
        let handle = move |uri: Uri, headers: HeaderMap, _: Bytes| {
            recorded.lock().unwrap().push((uri.to_string(), headers));
            ready(respond(&uri.to_string()))
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, Router::new().fallback(handle)).into_future());
        Self { url, requests }
    }

    /// The headers of each request whose path and query contain `part`.
    fn requests_to(&self, part: &str) -> Vec<HeaderMap> {
        let requests = self.requests.lock().unwrap();
        requests.iter().filter(|one| one.0.contains(part)).map(|one| one.1.clone()).collect()
    }

    pub(super) fn has_request_to(&self, part: &str) -> bool {
        !self.requests_to(part).is_empty()
    }

    /// The value of a header, which all requests to `part` must share. It is empty if they lack the header.
    #[track_caller]
    pub(super) fn header(&self, part: &str, name: &str) -> String {
        let mut values = Vec::new();
        for headers in self.requests_to(part) {
            values.push(headers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned());
        }
        values.dedup();
        assert_eq!(values.len(), 1, "{name} of {part}: {:#?}", self.requests.lock().unwrap());
        values.remove(0)
    }
}

pub(super) fn empty_list(_: &str) -> Response {
    Json(json!([])).into_response()
}

/// A response whose body never arrives.
fn endless(_: &str) -> Response {
    Response::new(Body::from_stream(futures::stream::pending::<std::io::Result<Bytes>>()))
}

/// An API server with the ready nodes `n1` and `n2`, and the `StatefulSet` `db/etcd`. Its other lists are empty.
pub(super) fn api_server(target: &str) -> Response {
    api_server_with_nodes(target, &[ready_node("n1"), ready_node("n2")])
}

/// Like `api_server`, with these nodes.
pub(super) fn api_server_with_nodes(target: &str, nodes: &[Value]) -> Response {
    if target.contains("watch=true") {
        return endless(target);
    }
    let path = target.split('?').next().unwrap();
    if path.ends_with("/namespaces/db/statefulsets/etcd") {
        let pod = json!({"spec": {"containers": [{"name": "proxy"}, {"name": "server"}]}});
        let set = json!({"metadata": {"name": "etcd"}, "spec": {"template": pod}});
        return Json(set).into_response();
    }
    let items = if path.ends_with("/nodes") { nodes } else { &[] };
    let metadata = json!({"resourceVersion": "1"});
    Json(json!({"kind": "List", "apiVersion": "v1", "metadata": metadata, "items": items}))
        .into_response()
}

pub(super) fn ready_node(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "uid": name},
        "spec": {"providerID": format!("lab:///rack7/i-{name}")},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    })
}
