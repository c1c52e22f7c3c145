//! Generates the `OpenAPI` document from the same route table as the router.

use std::sync::LazyLock;

use axum::{http::header::CONTENT_TYPE, response::IntoResponse};
use serde_json::{Value, json};
use utoipa::OpenApi;

use quorate_explain::ErrorBody;

#[derive(OpenApi)]
#[openapi(info(title = "quorate"), components(schemas(ErrorBody)))]
struct BaseApiDoc;

/// Get the `OpenAPI` 3.1 description of this API.
#[utoipa::path(get, path = "/api/v1/openapi.json", responses((status = OK, body = Object)))]
pub(crate) async fn openapi() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], document())
}

/// The document as JSON.
pub fn document() -> &'static str {
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| generate_document().to_string());
    &DOCUMENT
}

fn generate_document() -> Value {
    let parts = super::all_routes().map(|(_, routes)| routes.into_openapi());
    let mut document =
        json!(parts.fold(BaseApiDoc::openapi(), utoipa::openapi::OpenApi::merge_from));
    document["components"]["securitySchemes"] = json!({
        "token": {
            "type": "http", "scheme": "bearer",
            "description": "A token from `api.tokens`. Each operation lists the minimum role.",
        },
        "sender": {
            "type": "http", "scheme": "bearer",
            "description": "The credentials that `webhook.auth` requires, which need not be a bearer token.",
        },
    });
    let paths = document["paths"].as_object_mut().into_iter().flatten();
    for (method, operation) in paths.filter_map(|(_, item)| item.as_object_mut()).flatten() {
        add_shared_operation_fields(method, operation);
    }
    document
}

/// Adds the parts that all operations share.
fn add_shared_operation_fields(method: &str, operation: &mut Value) {
    operation["responses"]["200"]["description"] = json!("Success.");
    operation["responses"]["default"] = json!({
        "description": "The request was refused or failed.",
        "content": {"application/json": {"schema": {"$ref": "#/components/schemas/ErrorBody"}}},
    });
    // PUT always shares its handler with POST, and ids must be unique.
    if let ("put", Value::String(id)) = (method, &mut operation["operationId"]) {
        id.push_str("_put");
    }
}
