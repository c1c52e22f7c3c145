//! Reads `api` and `external_url`.

use std::path::PathBuf;

use crate::config::{
    Config, Token,
    values::field::{self, Folder, only, url},
};
use quorate_domain::rules::{
    codes,
    response::Role,
    yaml::{
        Node,
        read::{Fields, Sink, list, text, word},
    },
};
use quorate_http::auth::proxy::ProxyConfig;

pub(in crate::config) const USER_HEADER: &str = "X-Forwarded-Email";
pub(in crate::config) const GROUPS_HEADER: &str = "X-Forwarded-Groups";

pub(in crate::config) fn read(
    node: &Node,
    folder: &Folder<'_>,
    config: &mut Config,
    sink: &mut Sink<'_>,
) {
    let Some(mut fields) = Fields::of(node, sink) else { return };
    let section = fields.get("proxy");
    let listed = if section.is_some() { fields.get("tokens") } else { fields.need("tokens", sink) };
    fields.finish(sink);
    config.tokens = listed.map(|node| tokens(node, folder, sink)).unwrap_or_default();
    config.proxy = section.and_then(|node| proxy(node, folder, sink));
}

/// Returns the URL as browsers write it in the `Origin` header.
pub(in crate::config) fn external_url(node: &Node, sink: &mut Sink<'_>) -> Option<String> {
    let parsed = reqwest::Url::parse(&url(node, false, sink)?).ok()?;
    if parsed.path() != "/" || parsed.fragment().is_some() {
        let help = "give quorate its own host name or port, such as https://quorate.example.net";
        sink.add_help(&codes::BAD_URL, &node.span, "`external_url` cannot have a path", help);
        return None;
    }
    Some(parsed.origin().ascii_serialization())
}

fn proxy(node: &Node, folder: &Folder<'_>, sink: &mut Sink<'_>) -> Option<ProxyConfig> {
    let mut fields = Fields::of(node, sink)?;
    let auth = fields.need("auth", sink);
    let [user_header, groups_header] =
        [("user_header", USER_HEADER), ("groups_header", GROUPS_HEADER)].map(|(key, default)| {
            fields.get(key).and_then(|node| header(node, sink)).unwrap_or(default).to_owned()
        });
    let roles = fields.need("roles", sink).and_then(|node| roles(node, sink));
    fields.finish(sink);
    let auth = auth?;
    let secret_file: Option<PathBuf> = if auth.as_str().is_some() {
        word(auth, &["mtls"], sink)?;
        None
    } else {
        Some(folder.file(only(auth, "secret_file", sink)?, sink)?)
    };
    Some(ProxyConfig { secret_file, user_header, groups_header, roles: roles? })
}

fn header<'n>(node: &'n Node, sink: &mut Sink<'_>) -> Option<&'n str> {
    let name = text(node, sink)?;
    if name.parse::<reqwest::header::HeaderName>().is_err() {
        sink.add(&codes::BAD_NAME, &node.span, format!("{name:?} is not an HTTP header name"));
    }
    Some(name)
}

fn roles(node: &Node, sink: &mut Sink<'_>) -> Option<Vec<(String, Role)>> {
    let mut fields = Fields::of(node, sink)?;
    let mut roles = Vec::new();
    for role in Role::ALL {
        for item in fields.get(role.label()).and_then(|node| list(node, sink)).unwrap_or_default() {
            let Some(group) = text(item, sink) else { continue };
            if group.is_empty() || group.contains(',') {
                sink.add(
                    &codes::BAD_NAME,
                    &item.span,
                    "a group name cannot be empty or contain a comma",
                );
            }
            roles.push((group.to_owned(), role));
        }
    }
    fields.finish(sink);
    Some(roles)
}

fn tokens(node: &Node, folder: &Folder<'_>, sink: &mut Sink<'_>) -> Vec<Token> {
    let items = list(node, sink);
    let mut tokens: Vec<Token> = Vec::new();
    for item in items.unwrap_or_default() {
        let Some(mut fields) = Fields::of(item, sink) else { continue };
        let name = fields.need("name", sink);
        let words = Role::ALL.map(Role::label);
        let role = fields.need("role", sink).and_then(|node| word(node, &words, sink));
        let file = fields.need("file", sink).and_then(|node| folder.file(node, sink));
        fields.finish(sink);
        let Some(name) = name.and_then(|node| text(node, sink).map(|name| (name, node))) else {
            continue;
        };
        field::name(name.0, &name.1.span, sink);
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
