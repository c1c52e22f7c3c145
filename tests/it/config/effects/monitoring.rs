//! The credentials and time limit of requests to Prometheus and Alertmanager.

use axum::{
    Json,
    body::{Body, Bytes},
    response::{IntoResponse as _, Response},
};
use serde_json::json;

use super::{
    doctor::{ANN_AUTHORIZATION, ConfigDir},
    mock::{MockServer, empty_list},
};

#[tokio::test]
async fn each_server_gets_its_own_credentials_and_tenant() {
    let bearer = (json!({"bearer_file": "secret"}), "Bearer s3cret");
    let basic = json!({"basic": {"username": "ann", "password_file": "secret"}});
    let basic = (basic, ANN_AUTHORIZATION);
    for (of_prometheus, of_alertmanager) in [(&bearer, &basic), (&basic, &bearer)] {
        let server = MockServer::start(empty_list).await;
        let url = |path: &str| format!("{}/{path}", server.url);
        let entry = json!({
            "prometheus": {"url": url("metrics"), "tenant_id": "a", "auth": of_prometheus.0},
            "alertmanager": {"urls": [url("first"), url("second")], "tenant_id": "b", "auth": of_alertmanager.0},
        });
        ConfigDir::new().doctor(&entry).await;
        for (path, tenant, authorization) in [
            ("/metrics/api/v1/", "a", of_prometheus.1),
            ("/first/api/v2/", "b", of_alertmanager.1),
            ("/second/api/v2/", "b", of_alertmanager.1),
        ] {
            assert_eq!(server.header(path, "x-scope-orgid"), tenant);
            assert_eq!(server.header(path, "authorization"), authorization);
        }
    }
}

/// Sends the list of alerts after two seconds, which is well within the default timeout.
fn slow_alerts(target: &str) -> Response {
    if !target.contains("/alerts") {
        return Json(json!([])).into_response();
    }
    let delay = std::time::Duration::from_secs(2);
    Response::new(Body::from_stream(futures::stream::once(async move {
        tokio::time::sleep(delay).await;
        std::io::Result::Ok(Bytes::from_static(b"[]"))
    })))
}

#[tokio::test]
async fn watch_timeout_ends_a_slow_request() {
    let server = MockServer::start(slow_alerts).await;
    let entry = json!({
        "prometheus": {"url": server.url}, "alertmanager": {"url": server.url},
    });
    let (short, long) = (json!({"timeout": "1s"}), json!({"timeout": "1m"}));
    let (first, second) = (ConfigDir::new(), ConfigDir::new());
    let (hasty, patient) = tokio::join!(
        first.doctor_with_watch(&entry, &short),
        second.doctor_with_watch(&entry, &long)
    );
    hasty.assert_has(("alertmanager", server.url.as_str()), false, "no answer within the limit");
    patient.assert_has(("alertmanager", server.url.as_str()), true, "");
}
