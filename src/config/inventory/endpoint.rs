//! Reads a cluster's `prometheus` and `alertmanager` sections.

use super::{
    etcd::{self, ClientTlsKeys},
    shared::ClusterReadContext,
};
use crate::config::{
    server::listener::BasicAuthKeys,
    values::forms::{FILE, URL},
};
use quorate_domain::{
    alert::labels::Matchers,
    inventory::{Credentials, Endpoint},
    rules::{
        codes,
        keys::{
            Keys as _,
            forms::{Form as _, List},
            keys,
        },
        response::parse::matchers,
        yaml::{
            Node, YamlValue,
            read::{DiagnosticSink, first_line_span, text},
        },
    },
};

keys! {
    pub(in crate::config) struct PrometheusKeys<'n> {
        /// The base URL of its API.
        url: Option<String> = required(URL);
        /// Label matchers that select this cluster's series when several clusters share a Prometheus. A query result
        /// with another value for one of these labels is unknown. Without `match`, such an alert is ignored.
        selector: Option<Matchers> = optional(parsed(MATCHERS, read_selector));
        common: EndpointKeys<'n> = flatten();
    }

    pub(in crate::config) struct AlertmanagerKeys<'n> {
        /// The base URL of its API.
        url: Option<&'n Node> = alternative(Unread(URL));
        /// The base URL of each instance of an HA set.
        urls: Option<&'n Node> = alternative(NonEmpty(URL));
        /// Declares that no route leads to quorate's webhook. The alerts that quorate reads every minute then count as
        /// delivered, and no heartbeat is expected.
        poll_only: bool = or(BOOL, false);
        common: EndpointKeys<'n> = flatten();
    }

    pub(in crate::config) struct EndpointKeys<'n> {
        /// A private CA, and a client certificate for mutual TLS. Without it, the system's CAs are trusted.
        tls: Option<&'n Node> = optional(ClientTlsKeys::schema);
        /// The credentials that quorate sends to this server.
        auth: Option<Credentials> = optional(parsed(CredentialKeys::schema, read_credentials));
        /// The tenant in Mimir or Cortex; sent as `X-Scope-OrgID`.
        tenant_id: Option<String> = optional(parsed(TEXT, read_tenant_id));
    }

    struct CredentialKeys<'n> {
        /// The file that contains the bearer token.
        bearer_file: Option<&'n Node> = alternative(Unread(FILE));
        /// HTTP basic authentication.
        basic: Option<&'n Node> = alternative(BasicAuthKeys::schema);
    }
}

pub(super) fn read_prometheus(
    node: &Node,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Endpoint> {
    let PrometheusKeys { url, selector, common } = PrometheusKeys::read(node, sink)?;
    let endpoint = common.into_endpoint(shared, sink);
    Some(Endpoint { url: url?, selector, ..endpoint })
}

/// Returns the endpoint and the value of `poll_only`.
pub(super) fn read_alertmanager(
    node: &Node,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Endpoint, bool)> {
    let keys = AlertmanagerKeys::read(node, sink)?;
    let is_empty = |list: &Node| matches!(&list.kind, YamlValue::Seq(items) if items.is_empty());
    let urls = match (keys.url, keys.urls) {
        (Some(one), None) => URL.read(one, sink).map(|url| vec![url]),
        (None, Some(several)) if !is_empty(several) => List(URL).read(several, sink),
        _ => {
            let message = "set either `url`, or `urls` with at least one URL";
            sink.add(&codes::MISSING_KEY, &first_line_span(sink.text(), &node.span), message);
            None
        }
    };
    let (endpoint, mut urls) = (keys.common.into_endpoint(shared, sink), urls?.into_iter());
    Some((Endpoint { url: urls.next()?, replicas: urls.collect(), ..endpoint }, keys.poll_only))
}

impl EndpointKeys<'_> {
    /// An endpoint without a URL.
    fn into_endpoint(
        self,
        shared: &ClusterReadContext<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Endpoint {
        let tls = self.tls.and_then(|node| etcd::read_tls(node, shared, sink));
        Endpoint {
            auth: self.auth,
            tenant_id: self.tenant_id,
            tls,
            ..Endpoint::unauthenticated("")
        }
    }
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

fn read_credentials(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Credentials> {
    let errors = sink.error_count();
    let keys = CredentialKeys::read(node, sink)?;
    match (keys.bearer_file, keys.basic) {
        (Some(file), None) => FILE.read(file, sink).map(Credentials::Bearer),
        (None, Some(node)) => {
            let keys = BasicAuthKeys::read(node, sink)?;
            Some(Credentials::Basic(keys.username?, keys.password_file?))
        }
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
