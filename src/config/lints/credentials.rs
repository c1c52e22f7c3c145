//! Checks the secrets and certificates for the listener, notifications, etcd and power controllers by opening them as `serve` does.
//!
//! The loader has already reported missing files. Diagnostics never include a file's contents.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use super::nodes::{list_items, map_pairs};
use crate::config::{
    lints::local_checks::{self, CertificateCache},
    values::field::normalize_path,
};
use quorate_domain::{
    base::secret::{InvalidSecret, SecretFormat},
    rules::{
        codes,
        yaml::{Node, read::DiagnosticSink},
    },
};
use quorate_engine::format_error_chain;
use quorate_http::{
    auth::secret::{Secret, is_world_readable, read_regular_bytes},
    server::tls::{Files, Tls},
};
use quorate_targets::net::tls_files;

/// The read limit for a secret file, larger than any URL or key.
const BYTES_MAX: u64 = 64 << 10;

/// Checks the server's own secrets, TLS files and store path. Relative paths start at `folder`.
pub(super) fn check(root: &Node, folder: &Path, sink: &mut DiagnosticSink<'_>) {
    let at = |keys: &[&str]| keys.iter().try_fold(root, |node, key| node.get(key));
    let tokens = list_items(at(&["api", "tokens"])).iter().map(|token| token.get("file"));
    let ways = [&["bearer_file"][..], &["basic", "password_file"], &["hmac", "secret_file"]];
    let ways = ways.map(|way| at(&[&["webhook", "auth"], way].concat()));
    let mut opened: Vec<Secret> = Vec::new();
    for node in tokens.chain(ways).chain([at(&["api", "proxy", "auth", "secret_file"])]).flatten() {
        match check_secret_file(node, folder, sink).map(|path| Secret::open(&path)) {
            Some(Err(error)) => sink.add(&codes::UNUSABLE, &node.span, format_error_chain(&error)),
            Some(Ok(one)) if opened.iter().any(|other| other.shares_secret_with(&one)) => {
                let message =
                    "an API token has the same secret, so either holder can act as the other";
                sink.add_help(&codes::OPEN_SECRET, &node.span, message, "use separate secrets");
            }
            one => opened.extend(one.and_then(Result::ok)),
        }
    }
    for (channel, key) in [
        ("webhook", "url_file"),
        ("pagerduty", "routing_key_file"),
        ("slack", "app_token_file"),
        ("slack", "bot_token_file"),
    ] {
        let Some(node) = at(&["notify", channel, key]) else { continue };
        let Some((path, secret)) = check_secret(node, SecretFormat::Tokens, folder, sink) else {
            continue;
        };
        let is_http = |url: reqwest::Url| matches!(url.scheme(), "http" | "https");
        if channel == "webhook" && !secret.parse().is_ok_and(is_http) {
            report_unusable_file(&path, "the last line is not an http or https URL", node, sink);
        }
        // A custom `url` may be a compatible service with other keys.
        if channel == "pagerduty" && at(&["notify", channel]).is_some_and(is_pager_duty) {
            check_routing_key(&secret, node, sink);
        }
    }
    if let Some(node) = at(&["store", "postgres", "password_file"])
        && let Some(path) = check_readable_file(node, folder, sink)
    {
        read_secret(&path, SecretFormat::Password, node, sink);
    }
    if let Some(node) = at(&["store", "embedded", "path"])
        && let Some(path) = node.as_str().map(|path| folder.join(path))
        && fs::metadata(&path).is_ok_and(|meta| !meta.is_dir())
    {
        let message = format!("{} exists but is not a folder", normalize_path(&path).display());
        sink.add(&codes::BAD_PATH, &node.span, message);
    }
    check_tls_files(
        ["cert_file", "key_file", "client_ca_file"].map(|key| at(&["tls", key])),
        folder,
        sink,
    );
}

/// Checks the TLS files and the password of a cluster's `etcd`, `prometheus` or `alertmanager` section.
pub(super) fn check_tls_and_password(etcd: &Node, folder: &Path, sink: &mut DiagnosticSink<'_>) {
    check_bucket(etcd, folder, sink);
    let read = |key: &str| {
        let node = etcd.get("tls")?.get(key)?;
        let path = if key == "key_file" {
            check_secret_file(node, folder, sink)
        } else {
            check_readable_file(node, folder, sink)
        }?;
        Some((fs::read(&path).ok()?, path, node))
    };
    let [ca, cert, key] = ["ca_file", "cert_file", "key_file"].map(read);
    if let Some(node) = etcd.get("auth").and_then(|auth| auth.get("password_file")) {
        check_secret(node, SecretFormat::Password, folder, sink);
    }
    if let Some((pem, path, node)) = ca
        && CertificateDer::from_pem_slice(&pem).is_err()
    {
        report_unusable_file(&path, "the file contains no certificate", node, sink);
    }
    if let Some(((cert, ..), (key, path, node))) = cert.zip(key)
        && let Err(why) = tls_files::build_client_config(None, Some(&(cert, key)))
    {
        report_unusable_file(&path, &why.to_string(), node, sink);
    }
}

/// Checks the credentials for a cluster's Prometheus and Alertmanager.
pub(super) fn check_endpoints(cluster: &Node, folder: &Path, sink: &mut DiagnosticSink<'_>) {
    for endpoint in ["prometheus", "alertmanager"].into_iter().filter_map(|key| cluster.get(key)) {
        check_tls_and_password(endpoint, folder, sink);
        let Some(auth) = endpoint.get("auth") else { continue };
        if let Some(node) = auth.get("bearer_file") {
            check_secret(node, SecretFormat::Tokens, folder, sink);
        }
        if let Some(node) = auth.get("basic").and_then(|basic| basic.get("password_file")) {
            check_secret(node, SecretFormat::Password, folder, sink);
        }
    }
}

/// Checks the secrets and CAs of the power controllers in a cluster's entry, or in `cluster_defaults`.
pub(super) fn check_power(cluster: &Node, folder: &Path, sink: &mut DiagnosticSink<'_>) {
    let listed = map_pairs(cluster.get("hosts")).iter().map(|(_, host)| host);
    let template = cluster.get("kubernetes").and_then(|section| section.get("nodes"));
    let hosts = listed.chain(template).chain(cluster.get("host"));
    for power in hosts.filter_map(|host| host.get("power")) {
        let at = |driver: &str, key: &str| power.get(driver)?.get(key);
        let secrets = map_pairs(at("fence_agent", "secret_files")).iter().map(|(_, file)| file);
        for node in secrets.chain(at("redfish", "password_file")) {
            check_secret(node, SecretFormat::Password, folder, sink);
        }
        if let Some(node) = at("redfish", "ca_file")
            && let Some(path) = check_readable_file(node, folder, sink)
            && fs::read(&path).is_ok_and(|pem| CertificateDer::from_pem_slice(&pem).is_err())
        {
            report_unusable_file(&path, "the file contains no certificate", node, sink);
        }
    }
}

fn check_bucket(etcd: &Node, folder: &Path, sink: &mut DiagnosticSink<'_>) {
    let keys = ["backups", "s3", "credentials", "secret_access_key_file"];
    if let Some(node) = keys.iter().try_fold(etcd, |node, key| node.get(key)) {
        check_secret(node, SecretFormat::Tokens, folder, sink);
    }
}

fn is_pager_duty(section: &Node) -> bool {
    section.get("url").and_then(Node::as_str).is_none_or(|url| url.contains(".pagerduty.com"))
}

fn check_routing_key(key: &str, node: &Node, sink: &mut DiagnosticSink<'_>) {
    let is_valid = key.len() == 32 && key.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_valid {
        let message = "PagerDuty will reject this routing key: it is not 32 letters and digits";
        let help = "use the integration key of an Events API v2 integration, not a REST API key";
        sink.add_help(&codes::BAD_ROUTING_KEY, &node.span, message, help);
    }
}

fn report_unusable_file(path: &Path, why: &str, node: &Node, sink: &mut DiagnosticSink<'_>) {
    sink.add(&codes::UNUSABLE, &node.span, format!("cannot use {}: {why}", path.display()));
}

/// Like [`check_readable_file`], but also warns if the file is world-readable.
fn check_secret_file(node: &Node, folder: &Path, sink: &mut DiagnosticSink<'_>) -> Option<PathBuf> {
    let path = check_readable_file(node, folder, sink)?;
    warn_if_world_readable(&path, node, sink);
    Some(path)
}

fn warn_if_world_readable(path: &Path, node: &Node, sink: &mut DiagnosticSink<'_>) {
    if is_world_readable(path) {
        let message = format!("{} is readable by all users", path.display());
        sink.add_help(&codes::OPEN_SECRET, &node.span, message, "run `chmod o-r` on the file");
    }
}

/// The path that `node` names, if it is a readable file. Reports a file that exists but cannot be opened.
fn check_readable_file(
    node: &Node,
    folder: &Path,
    sink: &mut DiagnosticSink<'_>,
) -> Option<PathBuf> {
    let path = Some(normalize_path(&folder.join(node.as_str()?))).filter(|path| path.is_file())?;
    let Err(error) = File::open(&path) else { return Some(path) };
    let message = format!("{} was not checked: {error}", path.display());
    sink.add_help(
        &codes::NOT_CHECKED,
        &node.span,
        message,
        "run `quorate check` as the server's user",
    );
    None
}

/// Like [`check_secret_file`], and returns the secret too if it is usable.
fn check_secret(
    node: &Node,
    format: SecretFormat,
    folder: &Path,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(PathBuf, String)> {
    let path = check_secret_file(node, folder, sink)?;
    read_secret(&path, format, node, sink).map(|secret| (path, secret))
}

/// Reads the secret in the file that `node` names. Reports one that is unusable or blank.
fn read_secret(
    path: &Path,
    format: SecretFormat,
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let why = match read_regular_bytes(path, BYTES_MAX).as_deref().map(|bytes| format.parse(bytes))
    {
        Ok(Ok(secret)) if !secret.trim().is_empty() => return Some(secret.to_owned()),
        Ok(Ok(_)) => InvalidSecret::Empty.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    report_unusable_file(path, &why, node, sink);
    None
}

fn check_tls_files(nodes: [Option<&Node>; 3], folder: &Path, sink: &mut DiagnosticSink<'_>) {
    let found = nodes.map(|node| Some((check_readable_file(node?, folder, sink)?, node?)));
    if let Some((path, node)) = &found[0] {
        local_checks::warn_if_certificate_expiring(
            path,
            &CertificateCache::default(),
            "no alerts can be delivered",
            node,
            sink,
        );
    }
    if let Some((path, node)) = &found[1] {
        warn_if_world_readable(path, node, sink);
    }
    let [Some(cert), Some(key), client_ca] = found.clone().map(|one| Some(one?.0)) else { return };
    if let Err(error) = Tls::open(Files { cert, key, client_ca })
        && let Some((_, node)) = found.iter().flatten().find(|(path, _)| *path == error.path)
    {
        sink.add(&codes::UNUSABLE, &node.span, error.to_string());
    }
}
