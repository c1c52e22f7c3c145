//! Reads `tls` and `webhook.auth`.

use std::path::PathBuf;

use rustls::pki_types::ServerName;

use crate::config::{
    Config, WebhookAuth,
    values::field::{BaseDir, read_sole_key},
};
use quorate_domain::rules::{
    codes,
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, first_line_span, list, read_keyword, text},
    },
};
use quorate_http::server::{self_signed::SelfSigned, tls::Files};

pub(in crate::config) fn read_tls(
    node: &Node,
    folder: &BaseDir<'_>,
    config: &mut Config,
    sink: &mut DiagnosticSink<'_>,
) {
    if node.get("self_signed").is_some() {
        let section = read_sole_key(node, "self_signed", sink);
        config.self_signed = section.and_then(|node| read_self_signed(node, folder, sink));
        config.tls = config.self_signed.as_ref().map(SelfSigned::files);
    } else {
        config.tls = read_tls_files(node, folder, sink);
    }
}

fn read_self_signed(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<SelfSigned> {
    let mut fields = MapReader::of(node, sink)?;
    let dir = fields.require("dir", sink).and_then(|node| folder.read_path(node, sink));
    let items = fields.get("names").and_then(|node| list(node, sink)).unwrap_or_default();
    fields.finish(sink);
    let mut names = Vec::new();
    for item in items {
        let Some(name) = text(item, sink) else { continue };
        if ServerName::try_from(name).is_err() {
            let message = format!("{name:?} is neither a DNS name nor an IP address");
            sink.add_help(&codes::BAD_NAME, &item.span, message, "omit the scheme and the port");
        }
        names.push(name.to_owned());
    }
    Some(SelfSigned { dir: dir?, names })
}

fn read_tls_files(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Files> {
    let mut fields = MapReader::of(node, sink)?;
    let [cert, key] = ["cert_file", "key_file"]
        .map(|name| fields.require(name, sink).and_then(|node| folder.read_file_path(node, sink)));
    let client_ca = fields.get("client_ca_file").and_then(|node| folder.read_file_path(node, sink));
    fields.finish(sink);
    Some(Files { cert: cert?, key: key?, client_ca })
}

/// Reads `webhook.auth`. Returns `None` if it is invalid.
pub(in crate::config) fn read_webhook_auth(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<WebhookAuth> {
    if node.as_str().is_some() {
        let is_none = read_keyword(node, &["none", "mtls"], sink)? == "none";
        return Some(if is_none { WebhookAuth::None } else { WebhookAuth::Mtls });
    }
    let (mut fields, errors) = (MapReader::of(node, sink)?, sink.error_count());
    let ways = ["bearer_file", "basic", "hmac"].map(|name| fields.get(name));
    fields.finish(sink);
    match ways {
        [Some(file), None, None] => folder.read_file_path(file, sink).map(WebhookAuth::Bearer),
        [None, Some(node), None] => {
            read_basic_auth(node, folder, sink).map(|(user, file)| WebhookAuth::Basic(user, file))
        }
        [None, None, Some(node)] => folder
            .read_file_path(read_sole_key(node, "secret_file", sink)?, sink)
            .map(WebhookAuth::Hmac),
        _ if sink.error_count() > errors => None,
        _ => {
            let message = "expected exactly one of `bearer_file`, `basic` and `hmac`";
            let help = "or write `auth: mtls`, or `auth: none`";
            sink.add_help(
                &codes::MISSING_KEY,
                &first_line_span(sink.text(), &node.span),
                message,
                help,
            );
            None
        }
    }
}

/// Reads a `basic` section: the username and the password file.
pub(in crate::config) fn read_basic_auth(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(String, PathBuf)> {
    let mut fields = MapReader::of(node, sink)?;
    let user = fields.require("username", sink).and_then(|node| text(node, sink));
    let file =
        fields.require("password_file", sink).and_then(|node| folder.read_file_path(node, sink));
    fields.finish(sink);
    Some((user?.to_owned(), file?))
}

/// Checks that `auth: mtls` and `tls.client_ca_file` are set together, and that the webhook and the proxy do not both
/// use `mtls`.
pub(in crate::config) fn check_mtls(root: &Node, sink: &mut DiagnosticSink<'_>) {
    let authority = root.get("tls").and_then(|tls| tls.get("client_ca_file"));
    let auth = root.get("webhook").and_then(|webhook| webhook.get("auth"));
    let proxy = root.get("api").and_then(|api| api.get("proxy")?.get("auth"));
    let [auth, proxy] = [auth, proxy].map(|auth| auth.filter(|auth| auth.as_str() == Some("mtls")));
    if let (Some(_), Some(proxy)) = (auth, proxy) {
        let message = "the webhook also uses `mtls`, so any alert sender could act as the proxy";
        sink.add_help(
            &codes::NOT_UNIQUE,
            &proxy.span,
            message,
            "use `auth: {secret_file: …}` for the proxy",
        );
    }
    let section = if auth.is_some() { "webhook" } else { "api.proxy" };
    match (authority, auth.or(proxy)) {
        (None, Some(auth)) => {
            let message = format!("`{section}.auth: mtls` requires `tls.client_ca_file`");
            let help = "add `tls: {cert_file: …, key_file: …, client_ca_file: …}`";
            sink.add_help(&codes::MISSING_KEY, &auth.span, message, help);
        }
        (Some(authority), None) => {
            let message = "`tls.client_ca_file` has no effect without `webhook.auth: mtls`";
            let help =
                "set `webhook: {auth: mtls}` to require client certificates from alert senders";
            sink.add_help(&codes::NO_EFFECT_YET, &authority.span, message, help);
        }
        (None, None) | (Some(_), Some(_)) => {}
    }
}
