//! Serves the style sheets and scripts, which are compiled into the binary.

use axum::{
    extract::Path,
    http::header::CONTENT_TYPE,
    response::{IntoResponse as _, Response},
};

use crate::error::{Refusal, truncate_value};

const CSS_CONTENT_TYPE: &str = "text/css; charset=utf-8";
const JS_CONTENT_TYPE: &str = "text/javascript; charset=utf-8";

/// The name, media type and content of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("api.js", JS_CONTENT_TYPE, include_str!("assets/api.js")),
    ("commands.js", JS_CONTENT_TYPE, include_str!("assets/commands.js")),
    ("editor.css", CSS_CONTENT_TYPE, include_str!("assets/editor.css")),
    ("editor.js", JS_CONTENT_TYPE, include_str!("assets/editor.js")),
    ("highlight.js", JS_CONTENT_TYPE, include_str!("assets/highlight.js")),
    ("history.css", CSS_CONTENT_TYPE, include_str!("assets/history.css")),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    ("indent.js", JS_CONTENT_TYPE, include_str!("assets/indent.js")),
    ("live.js", JS_CONTENT_TYPE, include_str!("assets/live.js")),
    ("login.js", JS_CONTENT_TYPE, include_str!("assets/login.js")),
    ("patch.js", JS_CONTENT_TYPE, include_str!("assets/patch.js")),
    ("run-form.js", JS_CONTENT_TYPE, include_str!("assets/run-form.js")),
    ("style.css", CSS_CONTENT_TYPE, include_str!("assets/style.css")),
    ("times.js", JS_CONTENT_TYPE, include_str!("assets/times.js")),
    ("title.js", JS_CONTENT_TYPE, include_str!("assets/title.js")),
];

pub(super) async fn serve_asset(Path(name): Path<String>) -> Response {
    match FILES.iter().find(|(known, ..)| *known == name) {
        Some((_, kind, content)) => ([(CONTENT_TYPE, *kind)], *content).into_response(),
        None => Refusal::NotFound(format!("there is no asset {}", truncate_value(&name)))
            .into_response(),
    }
}
