//! Serves the style sheets and scripts, which are compiled into the binary.

use axum::{
    extract::Path,
    http::header::CONTENT_TYPE,
    response::{IntoResponse as _, Response},
};

use crate::error::{Refusal, shown};

const CSS: &str = "text/css; charset=utf-8";
const JS: &str = "text/javascript; charset=utf-8";

/// The name, media type and content of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("api.js", JS, include_str!("assets/api.js")),
    ("commands.js", JS, include_str!("assets/commands.js")),
    ("editor.css", CSS, include_str!("assets/editor.css")),
    ("editor.js", JS, include_str!("assets/editor.js")),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    ("live.js", JS, include_str!("assets/live.js")),
    ("login.js", JS, include_str!("assets/login.js")),
    ("patch.js", JS, include_str!("assets/patch.js")),
    ("style.css", CSS, include_str!("assets/style.css")),
];

pub(super) async fn file(Path(name): Path<String>) -> Response {
    match FILES.iter().find(|(known, ..)| *known == name) {
        Some((_, kind, content)) => ([(CONTENT_TYPE, *kind)], *content).into_response(),
        None => Refusal::NotFound(format!("there is no asset {}", shown(&name))).into_response(),
    }
}
