//! Reads a cluster's `prometheus` and `alertmanager` sections.

use super::{etcd, shared::ClusterReadContext};
use crate::config::{
    server::listener,
    values::field::{BaseDir, read_url},
};
use quorate_domain::{
    alert::labels::Matchers,
    inventory::{Credentials, Endpoint},
    rules::{
        codes,
        response::parse::matchers,
        yaml::{
            Node,
            read::{DiagnosticSink, MapReader, boolean, first_line_span, list, text},
        },
    },
};

pub(in crate::config) fn read_prometheus(
    node: &Node,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Endpoint> {
    let mut fields = MapReader::of(node, sink)?;
    let url = fields.require("url", sink).and_then(|node| read_url(node, false, sink));
    let selector = fields.get("selector").and_then(|node| read_selector(node, sink));
    let endpoint = read_common_keys(fields, shared, sink);
    Some(Endpoint { url: url?, selector, ..endpoint })
}

/// Returns the endpoint and the value of `poll_only`.
pub(in crate::config) fn read_alertmanager(
    node: &Node,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Endpoint, bool)> {
    let mut fields = MapReader::of(node, sink)?;
    let poll_only =
        fields.get("poll_only").and_then(|node| boolean(node, sink)).unwrap_or_default();
    let nodes = match ["url", "urls"].map(|key| fields.get(key)) {
        [Some(one), None] => Some(std::slice::from_ref(one)),
        [None, Some(several)] => list(several, sink),
        _ => Some(&[][..]),
    };
    if nodes.is_some_and(<[Node]>::is_empty) {
        let message = "set either `url`, or `urls` with at least one URL";
        sink.add(&codes::MISSING_KEY, &first_line_span(sink.text(), &node.span), message);
    }
    let urls = nodes.unwrap_or_default().iter().filter_map(|node| read_url(node, false, sink));
    let mut urls = urls.collect::<Vec<_>>().into_iter();
    let endpoint = read_common_keys(fields, shared, sink);
    Some((Endpoint { url: urls.next()?, replicas: urls.collect(), ..endpoint }, poll_only))
}

/// Reads the keys that the `prometheus` and `alertmanager` sections share, and reports unknown ones.
fn read_common_keys(
    mut fields: MapReader<'_>,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Endpoint {
    let auth = fields.get("auth").and_then(|node| read_credentials(node, shared.folder, sink));
    let tenant_id = fields.get("tenant_id").and_then(|node| read_tenant_id(node, sink));
    let tls = fields.get("tls").and_then(|node| etcd::read_tls(node, shared, sink));
    fields.finish(sink);
    Endpoint { auth, tenant_id, tls, ..Endpoint::unauthenticated("") }
}

/// Label names go into queries unquoted, so they must be plain.
fn read_selector(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Matchers> {
    let selector = matchers(node, sink)?;
    let is_plain = |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if let Some(name) = selector.names().find(|name| !is_plain(name)) {
        let message = format!("the label name {name:?} may contain only letters, digits and `_`");
        sink.add(&codes::BAD_MATCHER, &node.span, message);
    }
    Some(selector)
}

fn read_credentials(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Credentials> {
    let (mut fields, errors) = (MapReader::of(node, sink)?, sink.error_count());
    let ways = ["bearer_file", "basic"].map(|name| fields.get(name));
    fields.finish(sink);
    match ways {
        [Some(file), None] => folder.read_file_path(file, sink).map(Credentials::Bearer),
        [None, Some(node)] => listener::read_basic_auth(node, folder, sink)
            .map(|(user, file)| Credentials::Basic(user, file)),
        _ if sink.error_count() > errors => None,
        _ => {
            let message = "expected exactly one of `bearer_file` and `basic`";
            sink.add(&codes::MISSING_KEY, &first_line_span(sink.text(), &node.span), message);
            None
        }
    }
}

/// Reads a tenant ID, allowing only the characters that Cortex and Mimir accept.
fn read_tenant_id(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let got = text(node, sink)?;
    let is_safe = |it: char| it.is_ascii_alphanumeric() || "!-_.*'()".contains(it);
    if got.is_empty() || !got.chars().all(is_safe) {
        let message = format!("{got:?} is not a valid tenant ID");
        let help = "write letters, digits and !-_.*'() only";
        sink.add_help(&codes::BAD_URL, &node.span, message, help);
        return None;
    }
    Some(got.to_owned())
}
