//! The daemon set, deployment or stateful set that a call is about.

use super::subject::word;
use crate::{action::arg, kubernetes::objects::name};
use quorate_domain::rules::action::{ArgSpec, ArgType, Call, Failure};

const KINDS: &[&str] = &["daemonset", "deployment", "statefulset"];

/// The arguments that name it.
pub(super) fn args() -> Vec<ArgSpec> {
    vec![
        arg("kind", ArgType::Word(KINDS), "What it is."),
        arg("namespace", ArgType::Text, "Its namespace."),
        arg("name", ArgType::Text, "Its name."),
    ]
}

/// Where the API has it.
pub(super) fn path(call: &Call) -> Result<String, Failure> {
    let text = |name| call.text(name).unwrap_or_default();
    let (namespace, own) = (name(text("namespace"))?, name(text("name"))?);
    Ok(format!("/apis/apps/v1/namespaces/{namespace}/{}s/{own}", text("kind")))
}

/// As kubectl takes it.
pub(super) fn shown(call: &Call) -> String {
    format!("{}/{}", word(call, "kind", "<kind>"), word(call, "name", "<name>"))
}
