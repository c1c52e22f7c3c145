//! Reads `api` and `external_url`.

use std::path::PathBuf;

use crate::config::{
    Config, Token,
    values::field::{self, BaseDir, read_url},
};
use quorate_domain::rules::{
    codes,
    response::Role,
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, list, read_keyword, text},
    },
};
use quorate_http::auth::proxy::ProxyConfig;

pub(in crate::config) const USER_HEADER: &str = "X-Forwarded-Email";
pub(in crate::config) const GROUPS_HEADER: &str = "X-Forwarded-Groups";
pub(in crate::config) const GROUP_SEPARATORS: [&str; 3] = [",", "|", ";"];

pub(in crate::config) fn read(
    node: &Node,
    folder: &BaseDir<'_>,
    config: &mut Config,
    sink: &mut DiagnosticSink<'_>,
) {
    let Some(mut fields) = MapReader::of(node, sink) else { return };
    let section = fields.get("proxy");
    let listed =
        if section.is_some() { fields.get("tokens") } else { fields.require("tokens", sink) };
    fields.finish(sink);
    config.tokens = listed.map_or_default(|node| read_tokens(node, folder, sink));
    config.proxy = section.and_then(|node| read_proxy(node, folder, sink));
}

/// Returns the URL as browsers write it in the `Origin` header.
pub(in crate::config) fn read_external_url(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let parsed = reqwest::Url::parse(&read_url(node, false, sink)?).ok()?;
    if parsed.path() != "/" || parsed.fragment().is_some() {
        let help = "give quorate its own host name or port, such as https://quorate.example.net";
        sink.add_help(&codes::BAD_URL, &node.span, "`external_url` cannot have a path", help);
        return None;
    }
    Some(parsed.origin().ascii_serialization())
}

fn read_proxy(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ProxyConfig> {
    let mut fields = MapReader::of(node, sink)?;
    let auth = fields.require("auth", sink);
    let [user_header, groups_header] =
        [("user_header", USER_HEADER), ("groups_header", GROUPS_HEADER)].map(|(key, default)| {
            fields
                .get(key)
                .and_then(|node| read_header_name(node, sink))
                .unwrap_or(default)
                .to_owned()
        });
    let separator =
        fields.get("groups_separator").and_then(|node| read_keyword(node, &GROUP_SEPARATORS, sink));
    let is_authentik = groups_header.to_ascii_lowercase().starts_with("x-authentik-");
    let usual = if is_authentik { '|' } else { ',' };
    let groups_separator = separator.and_then(|word| word.chars().next()).unwrap_or(usual);
    let users = fields.get("users");
    let groups = if users.is_some() { fields.get("roles") } else { fields.require("roles", sink) };
    fields.finish(sink);
    let roles = groups.and_then(|node| read_role_grants(node, Some(groups_separator), sink));
    let users = users.and_then(|node| read_role_grants(node, None, sink));
    let (secret_file, secret_header) =
        read_proxy_auth(auth?, [&user_header, &groups_header], folder, sink)?;
    Some(ProxyConfig {
        secret_file,
        secret_header,
        user_header,
        groups_header,
        groups_separator,
        roles: roles.unwrap_or_default(),
        users: users.unwrap_or_default(),
    })
}

/// Reads `api.proxy.auth`: the secret's file and header, or neither for `mtls`.
fn read_proxy_auth(
    auth: &Node,
    identity_headers: [&String; 2],
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Option<PathBuf>, Option<String>)> {
    if auth.as_str().is_some() {
        return read_keyword(auth, &["mtls"], sink).map(|_| (None, None));
    }
    let mut fields = MapReader::of(auth, sink)?;
    let (file, node) = (fields.require("secret_file", sink), fields.get("header"));
    fields.finish(sink);
    let name = node.and_then(|node| read_header_name(node, sink));
    if let Some((node, name)) = node.zip(name)
        && identity_headers.iter().any(|other| other.eq_ignore_ascii_case(name))
    {
        let message =
            "the secret needs a header of its own, because users can see their name and groups";
        sink.add(&codes::NOT_UNIQUE, &node.span, message);
    }
    Some((Some(folder.read_file_path(file?, sink)?), name.map(str::to_owned)))
}

fn read_header_name<'n>(node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<&'n str> {
    let name = text(node, sink)?;
    if name.parse::<reqwest::header::HeaderName>().is_err() {
        sink.add(&codes::BAD_NAME, &node.span, format!("{name:?} is not an HTTP header name"));
    }
    Some(name)
}

/// Reads a map from roles to names, and returns (name, role) pairs. The names are groups if `separator`, the proxy's
/// delimiter between groups, is given, and users otherwise.
fn read_role_grants(
    node: &Node,
    separator: Option<char>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Vec<(String, Role)>> {
    let mut fields = MapReader::of(node, sink)?;
    let mut grants = Vec::new();
    for role in Role::ALL {
        for item in fields.get(role.label()).and_then(|node| list(node, sink)).unwrap_or_default() {
            let Some(name) = text(item, sink) else { continue };
            if name.is_empty() {
                sink.add(&codes::BAD_NAME, &item.span, "a name cannot be empty");
            }
            if let Some(separator) = separator.filter(|separator| name.contains(*separator)) {
                let message = format!("a group name cannot contain the separator `{separator}`");
                let help =
                    "set `groups_separator` to the character that the proxy puts between groups";
                sink.add_help(&codes::BAD_NAME, &item.span, message, help);
            }
            grants.push((name.to_owned(), role));
        }
    }
    fields.finish(sink);
    Some(grants)
}

fn read_tokens(node: &Node, folder: &BaseDir<'_>, sink: &mut DiagnosticSink<'_>) -> Vec<Token> {
    let items = list(node, sink);
    let mut tokens: Vec<Token> = Vec::new();
    for item in items.unwrap_or_default() {
        let Some(mut fields) = MapReader::of(item, sink) else { continue };
        let name = fields.require("name", sink);
        let words = Role::ALL.map(Role::label);
        let role = fields.require("role", sink).and_then(|node| read_keyword(node, &words, sink));
        let file = fields.require("file", sink).and_then(|node| folder.read_file_path(node, sink));
        fields.finish(sink);
        let Some(name) = name.and_then(|node| text(node, sink).map(|name| (name, node))) else {
            continue;
        };
        field::check_name(name.0, &name.1.span, sink);
        if tokens.iter().any(|token| token.name == name.0) {
            let message = format!("token `{}` is already defined", name.0);
            sink.add(&codes::NOT_UNIQUE, &name.1.span, message);
        }
        if let (Some(role), Some(file)) = (role.and_then(Role::parse), file) {
            tokens.push(Token { name: name.0.to_owned(), role, file });
        }
    }
    tokens
}
