//! Validates real requests and responses against the served `OpenAPI` document.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};

use super::{login::start_with_users, start_awaiting_approval};
use crate::harness::{TestApp, quorum_alert, repo_path, send, webhook_payload};

const DOCUMENT_PATH: &str = "/api/v1/openapi.json";
const SCHEMA_BASE_URI: &str = "urn:quorate:openapi";

/// The method, path and description of every operation.
fn operations(document: &Value) -> impl Iterator<Item = (&str, &str, &Value)> {
    document["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
        item.as_object()
            .unwrap()
            .iter()
            .map(move |(method, operation)| (method.as_str(), path.as_str(), operation))
    })
}

/// Makes undocumented fields an error. The published schemas allow them, because later versions add fields.
fn forbid_unknown_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(forbid_unknown_fields),
        Value::Object(map) => {
            for (key, inner) in map {
                forbid_unknown_fields(inner);
                // Forbid unknown fields where a schema is used, not where it is defined, so that `allOf` can still
                // combine definitions.
                let uses: Vec<_> = match (key.as_str(), inner) {
                    ("properties", Value::Object(fields)) => fields.values_mut().collect(),
                    ("schema" | "items" | "additionalProperties", inner) => vec![inner],
                    _ => continue,
                };
                for schema in uses {
                    if ["$ref", "oneOf", "allOf", "properties"]
                        .iter()
                        .any(|key| schema.get(key).is_some())
                    {
                        schema["unevaluatedProperties"] = json!(false);
                    }
                }
            }
        }
        _ => {}
    }
}

struct OpenApiValidator<'a> {
    app: &'a TestApp,
    document: Value,
    compiler: boon::Compiler,
    schemas: boon::Schemas,
    called: BTreeSet<String>,
}

impl<'a> OpenApiValidator<'a> {
    async fn new(app: &'a TestApp) -> Self {
        let mut document = app.get(DOCUMENT_PATH).await.json;
        forbid_unknown_fields(&mut document);
        let mut compiler = boon::Compiler::new();
        compiler.enable_format_assertions();
        compiler.add_resource(SCHEMA_BASE_URI, document.clone()).unwrap();
        Self { app, document, compiler, schemas: boon::Schemas::new(), called: BTreeSet::new() }
    }

    fn validate(&mut self, pointer: &str, value: &Value) -> Result<(), String> {
        let location =
            format!("{SCHEMA_BASE_URI}#{}", pointer.replace('{', "%7B").replace('}', "%7D"));
        let schema = self.compiler.compile(&location, &mut self.schemas).unwrap();
        self.schemas.validate(value, schema).map_err(|error| format!("{error:#}"))
    }

    /// Calls an operation by its id, and checks the status and both bodies.
    async fn call_and_validate(
        &mut self,
        id: &str,
        parameter: &str,
        body: Option<&Value>,
        status: u16,
    ) -> Value {
        let (method, path, _) =
            operations(&self.document).find(|(.., one)| one["operationId"] == id).unwrap();
        let pointer = format!("/paths/{}/{method}", path.replace('/', "~1"));
        let parts: Vec<_> = path
            .split('/')
            .map(|part| if part.starts_with('{') { parameter } else { part })
            .collect();
        let mut request =
            self.app.request(method.to_uppercase().parse().unwrap(), &parts.join("/"));
        if let Some(body) = body {
            self.validate(&format!("{pointer}/requestBody/content/application~1json/schema"), body)
                .unwrap();
            request = request.json(body);
        }
        let response = request.bearer_auth(self.app.token.as_ref().unwrap()).send().await.unwrap();
        assert_eq!(response.status(), status, "{id}: {:?}", response.text().await);
        let media = response.headers()["content-type"]
            .to_str()
            .unwrap()
            .split(';')
            .next()
            .unwrap()
            .replace('/', "~1");
        // Read only JSON bodies, because an event stream never ends. For other bodies, only the media type is checked.
        let value =
            if media.ends_with("json") { response.json().await.unwrap() } else { json!("") };
        let key = if status == 200 { "200" } else { "default" };
        let result =
            self.validate(&format!("{pointer}/responses/{key}/content/{media}/schema"), &value);
        result.unwrap_or_else(|error| panic!("{id}: {error}"));
        self.called.insert(id.to_owned());
        value
    }

    async fn call_read_operations(&mut self) {
        for (list, single, key) in [
            ("clusters", "cluster", "name"),
            ("alerts", "alert", "fingerprint"),
            ("incidents", "incident", "id"),
            ("runs", "run", "id"),
            ("losses", "loss", "id"),
        ] {
            for item in
                self.call_and_validate(list, "", None, 200).await["items"].as_array().unwrap()
            {
                let id = item[key].as_str().unwrap();
                self.call_and_validate(single, id, None, 200).await;
                if single == "incident" {
                    self.call_and_validate("incident_report", id, None, 200).await;
                }
                let related = if single == "cluster" { "backups" } else { "why" };
                self.call_and_validate(related, id, None, 200).await;
            }
        }
    }
}

#[tokio::test]
async fn every_operation_matches_its_schema() {
    let (app, run) = start_awaiting_approval().await;
    let mut api = OpenApiValidator::new(&app).await;
    let reason = json!({"reason": "a test"});
    let plan = json!({"playbook": "etcd-rebuild-hosts", "cluster": "c1", "explain": true});
    api.call_and_validate("plan", "", Some(&plan), 200).await;
    api.call_read_operations().await;
    // The simulated cluster has no preflight checks, so only the 404 is validated here. `tests/lab/web/openapi.rs`
    // validates real findings.
    api.call_and_validate("doctor", "c9", None, 404).await;
    for id in ["resume", "abandon", "clean", "deny", "stop"] {
        api.call_and_validate(id, "run_unknown", Some(&reason), 404).await;
    }
    api.call_and_validate("retry", "inc_unknown", Some(&reason), 404).await;
    api.call_and_validate("policy", "c1", None, 200).await;
    api.call_and_validate("approve", &run, Some(&reason), 200).await;
    let finished =
        app.eventually(&format!("/api/v1/runs/{run}"), |run| run["state"] == "succeeded").await;
    api.call_and_validate("ack", finished["losses"][0]["id"].as_str().unwrap(), Some(&reason), 200)
        .await;
    api.call_and_validate("pause", "c1", Some(&json!({"reason": "a test", "for": "1h"})), 200)
        .await;
    api.call_read_operations().await;
    api.call_and_validate("unpause", "c1", Some(&reason), 200).await;
    api.call_and_validate("accept_history", "c1", Some(&reason), 409).await;
    api.call_and_validate("reset_breaker", "c1", Some(&reason), 409).await;
    api.call_and_validate("attest", "c9", Some(&json!({"reason": "a test", "member": "m1"})), 404)
        .await;
    api.call_and_validate(
        "start_run",
        "",
        Some(&json!({"reason": "a test", "playbook": "x", "cluster": "c9"})),
        404,
    )
    .await;
    for id in ["receive", "receive_put"] {
        api.call_and_validate(id, "", Some(&webhook_payload(&json!([quorum_alert()]))), 200).await;
    }
    api.call_and_validate("receive_posted", "", Some(&json!([quorum_alert()])), 200).await;
    for id in [
        "reload",
        "reload_put",
        "me",
        "period_report",
        "audit",
        "replicas",
        "rules",
        "stream",
        "metrics",
        "healthy",
        "ready",
        "openapi",
    ] {
        api.call_and_validate(id, "", None, 200).await;
    }
    let text = std::fs::read_to_string(repo_path("rules/playbooks/etcd-free-space.yaml")).unwrap();
    for id in ["check", "scenarios", "backtest"] {
        api.call_and_validate(id, "", Some(&json!({"text": text})), 200).await;
    }
    api.call_and_validate("check", "", Some(&json!({"text": "["})), 200).await;

    let mut all: Vec<_> =
        operations(&api.document).map(|(.., one)| one["operationId"].as_str().unwrap()).collect();
    all.sort_unstable();
    assert_eq!(api.called.iter().collect::<Vec<_>>(), all);
    for (field, value) in
        [("undocumented", json!(1)), ("at", json!("yesterday")), ("lower", json!("1"))]
    {
        let mut wrong = finished.clone();
        wrong["losses"][0][field] = value;
        assert!(api.validate("/components/schemas/RunView", &wrong).is_err(), "{field}");
    }
    drop(api);
    app.stop().await;
}

#[tokio::test]
async fn documented_roles_are_enforced() {
    const ROLES: [&str; 4] = ["nobody", "viewer", "operator", "approver"];
    let app = start_with_users().await;
    let document = send(app.request(Method::GET, DOCUMENT_PATH)).await.json;
    for (method, path, operation) in operations(&document) {
        let least = ROLES
            .iter()
            .position(|role| operation["security"][0]["token"][0] == *role)
            .unwrap_or(0);
        let schema =
            operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].as_str();
        let required = schema.and_then(|name| document.pointer(&name[1..])?["required"].as_array());
        let body: Value =
            required.into_iter().flatten().map(|name| (name.as_str().unwrap(), "x")).collect();
        let path = path.replace("{id}", "run_018f6b7e-7c1a-7000-8000-000000000001");
        for (rank, role) in ROLES.iter().enumerate().take(least + 1) {
            let request =
                app.request(method.to_uppercase().parse().unwrap(), &path).bearer_auth(role);
            let status = request.json(&body).send().await.unwrap().status().as_u16();
            assert_eq!(
                [401, 403].contains(&status),
                rank < least,
                "{role}: {method} {path}: {status}"
            );
        }
    }
    app.stop().await;
}
