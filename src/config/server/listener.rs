//! Reads `tls` and `webhook`.

use std::path::PathBuf;

use rustls::pki_types::ServerName;

use crate::config::{
    Config, Webhook, WebhookAuth,
    values::forms::{FILE, PATH, Size},
};
use quorate_domain::rules::{
    codes,
    form::{ValueSchema, format_size},
    keys::{Keys as _, forms::Form as _, keys},
    yaml::{
        Node,
        read::{DiagnosticSink, first_line_span, read_keyword, text},
    },
};
use quorate_http::server::{self_signed::SelfSigned, tls::Files};

const AUTH_KEYWORDS: &[&str] = &["none", "mtls"];

/// The default of `webhook.bodies_max`. It fits six bodies of the default maximum size, or thousands of typical ones.
const TOTAL_BODY_BYTES: u64 = 64 << 20;

keys! {
    pub(super) struct TlsKeys {
        /// The server's certificate, with its chain.
        cert_file: Option<PathBuf> = required(FILE);
        /// The private key of the server's certificate.
        key_file: Option<PathBuf> = required(FILE);
        /// The CA certificates that verify client certificates for `webhook.auth: mtls` or `api.proxy.auth: mtls`.
        client_ca_file: Option<PathBuf> = optional(FILE);
    }

    pub(super) struct SelfSignedChoice {
        /// The server issues and renews its own certificate. The port also serves plain HTTP, in which operators are
        /// admitted only from loopback or through the proxy at `external_url`.
        self_signed: Option<SelfSignedKeys> = alternative(nested());
    }

    pub(super) struct SelfSignedKeys {
        /// The folder for the certificate and its CA. Clients trust `ca.crt` in it.
        dir: Option<PathBuf> = required(PATH);
        /// The server's DNS names and IP addresses, besides those of loopback. `QUORATE_TLS_NAME` adds one.
        names: Option<Vec<String>> = optional(List(parsed(ValueSchema::TEXT, read_server_name)));
    }

    pub(in crate::config) struct WebhookKeys<'n> {
        /// How alert senders authenticate. Required on a non-loopback address.
        auth: Option<&'n Node> = optional(Either(AUTH_KEYWORDS, WebhookSecretKeys::schema));
        /// The maximum size of a request body.
        max_body: u64 = or(Size((1 << 10)..=(256 << 20)), "10MiB");
        /// The maximum total size of all request bodies in flight. Above it, the webhook returns 503. Must be at least
        /// `max_body`; the default is raised to `max_body` if necessary.
        bodies_max: Option<u64> =
            optional(Size((1 << 10)..=(4 << 30))).documented_default(format_size(TOTAL_BODY_BYTES));
    }

    struct WebhookSecretKeys<'n> {
        /// The file that contains the bearer token. During rotation, put the old and new tokens on separate lines.
        bearer_file: Option<&'n Node> = alternative(Unread(FILE));
        /// HTTP basic authentication.
        basic: Option<&'n Node> = alternative(BasicAuthKeys::schema);
        /// An HMAC signature of the timestamp and request body, in Grafana's format.
        hmac: Option<&'n Node> = alternative(HmacKeys::schema);
    }

    pub(in crate::config) struct BasicAuthKeys {
        /// The username.
        username: Option<String> = required(TEXT);
        /// The file that contains the password.
        password_file: Option<PathBuf> = required(FILE);
    }

    struct HmacKeys {
        /// The file that contains the shared secret.
        secret_file: Option<PathBuf> = required(FILE);
    }
}

pub(super) fn read_tls(node: &Node, config: &mut Config, sink: &mut DiagnosticSink<'_>) {
    if node.get("self_signed").is_some() {
        let keys = SelfSignedChoice::read(node, sink).and_then(|it| it.self_signed);
        config.self_signed = keys
            .and_then(|it| Some(SelfSigned { dir: it.dir?, names: it.names.unwrap_or_default() }));
        config.tls = config.self_signed.as_ref().map(SelfSigned::files);
    } else {
        config.tls = TlsKeys::read(node, sink).and_then(|it| {
            Some(Files { cert: it.cert_file?, key: it.key_file?, client_ca: it.client_ca_file })
        });
    }
}

fn read_server_name(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let name = text(node, sink)?;
    if ServerName::try_from(name).is_err() {
        let message = format!("{name:?} is neither a DNS name nor an IP address");
        sink.add_help(&codes::BAD_NAME, &node.span, message, "omit the scheme and the port");
    }
    Some(name.to_owned())
}

impl WebhookKeys<'_> {
    /// The limits for one body and for all bodies in flight.
    pub(super) fn body_limits(&self) -> (u64, u64) {
        (self.max_body, self.bodies_max.unwrap_or(TOTAL_BODY_BYTES.max(self.max_body)))
    }
}

/// Checks the limits, and reads `auth` into `webhook`. Returns whether `auth` is set, even to `none`.
pub(super) fn read_webhook(
    keys: &WebhookKeys<'_>,
    root: &Node,
    webhook: &mut Webhook,
    sink: &mut DiagnosticSink<'_>,
) -> bool {
    if let Some(node) = root.get("webhook").and_then(|section| section.get("bodies_max"))
        && webhook.bodies_max < webhook.max_body
    {
        let message = "`bodies_max` is less than `max_body`: the largest body would never fit";
        sink.add(&codes::OUT_OF_RANGE, &node.span, message);
    }
    let auth = keys.auth.and_then(|node| read_webhook_auth(node, sink));
    // An `auth` map counts as set even if it is invalid, so that it is not also reported as missing. An unknown keyword
    // does not count as set.
    let is_set = auth.is_some() || keys.auth.is_some_and(|node| node.as_str().is_none());
    webhook.auth = auth.unwrap_or(WebhookAuth::None);
    is_set
}

fn read_webhook_auth(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<WebhookAuth> {
    if node.as_str().is_some() {
        let is_none = read_keyword(node, AUTH_KEYWORDS, sink)? == "none";
        return Some(if is_none { WebhookAuth::None } else { WebhookAuth::Mtls });
    }
    let errors = sink.error_count();
    let keys = WebhookSecretKeys::read(node, sink)?;
    match (keys.bearer_file, keys.basic, keys.hmac) {
        (Some(file), None, None) => FILE.read(file, sink).map(WebhookAuth::Bearer),
        (None, Some(node), None) => {
            let keys = BasicAuthKeys::read(node, sink)?;
            Some(WebhookAuth::Basic(keys.username?, keys.password_file?))
        }
        (None, None, Some(node)) => HmacKeys::read(node, sink)?.secret_file.map(WebhookAuth::Hmac),
        _ if sink.error_count() > errors => None,
        _ => {
            let message = "expected exactly one of `bearer_file`, `basic` and `hmac`";
            let span = first_line_span(sink.text(), &node.span);
            sink.add_help(
                &codes::MISSING_KEY,
                &span,
                message,
                "or write `auth: mtls`, or `auth: none`",
            );
            None
        }
    }
}

/// Checks that `auth: mtls` and `tls.client_ca_file` are set together, and that the webhook and the proxy do not both
/// use `mtls`.
pub(super) fn check_mtls(root: &Node, sink: &mut DiagnosticSink<'_>) {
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
