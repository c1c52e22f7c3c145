//! `auth-provider: oidc`, with an issuer that hands out a token which the API server accepts.

use std::net::Ipv4Addr;

use axum::{
    Json, Router,
    routing::{get, post},
};
use serde_json::json;

use super::{KubeconfigFixture, await_api_verdict};
use crate::harness::{
    Certs, GENEROUS_TIMEOUT, LabKubernetes, block_on_shared_runtime, eventually_some,
    traffic::https,
};

/// A JWT whose claims are `{"exp":1}`.
const EXPIRED_JWT: &str = "e30.eyJleHAiOjF9.e30";

/// Serves the discovery document and the token endpoint over TLS. Returns the issuer's URL.
async fn serve_oidc_issuer(certs: &Certs, id_token: String) -> String {
    let routes = |url: &str| {
        let (discovery, token) =
            (json!({"token_endpoint": format!("{url}/token")}), json!({"id_token": id_token}));
        Router::new()
            .route("/.well-known/openid-configuration", get(move || async { Json(discovery) }))
            .route("/token", post(move || async { Json(token) }))
    };
    https::serve(certs, routes).await
}

#[test]
#[ignore = "tier: full"]
fn expired_oidc_token_is_refreshed() {
    quorate_targets::net::crypto::install_provider();
    let mut api = KubeconfigFixture::start();
    let accounts = "/api/v1/namespaces/quorate/serviceaccounts";
    api.kubernetes.create_object("/api/v1/namespaces", &json!({"metadata": {"name": "quorate"}}));
    api.kubernetes.create_object(accounts, &json!({"metadata": {"name": "quorate"}}));
    api.kubernetes.set_account_role(&LabKubernetes::role_for(&["node-drain"]));
    let token = eventually_some(GENEROUS_TIMEOUT, "a token is issued", || {
        let reply = api
            .kubernetes
            .post_for_response(&format!("{accounts}/quorate/token"), &json!({"spec": {}}));
        reply["status"]["token"].as_str().map(str::to_owned)
    });
    let certs =
        Certs::write(&api.kubernetes.dir().join("issuer"), &[Ipv4Addr::LOCALHOST.into()], None);
    let config = json!({
        "idp-issuer-url": block_on_shared_runtime(serve_oidc_issuer(&certs, token)), "client-id": "quorate", "client-secret": "secret",
        "id-token": EXPIRED_JWT, "refresh-token": "refresh",
    });
    *api.user_entry_mut() = json!({"auth-provider": {"name": "oidc", "config": config}});
    await_api_verdict(
        &api.start_quorate_with_env(&[("SSL_CERT_FILE", certs.ca().to_str().unwrap())]),
        "up",
    );
}
