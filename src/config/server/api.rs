//! Reads `api` and `external_url`.

use std::path::PathBuf;

use crate::config::{
    Config, Token,
    values::{
        field::read_url,
        forms::{FILE, NAME},
    },
};
use quorate_domain::rules::{
    codes,
    form::ValueSchema,
    keys::{Keys as _, keys, require},
    response::Role,
    yaml::{
        Node,
        read::{DiagnosticSink, read_keyword, text},
    },
};
use quorate_http::auth::proxy::ProxyConfig;

const MTLS: &[&str] = &["mtls"];

keys! {
    pub(super) struct ApiKeys<'n> {
        /// The API tokens. Use a separate token for each person or program. Required unless `proxy` is set.
        tokens: Option<Vec<&'n Node>> = optional(List(TokenKeys::schema));
        /// Single sign-on through an authenticating proxy, such as oauth2-proxy.
        proxy: Option<ProxyConfig> = optional(parsed(ProxyKeys::schema, read_proxy));
    }

    struct TokenKeys {
        /// The token's owner, as recorded in the journal.
        name: Option<String> = required(NAME);
        /// A viewer can read. An operator can also start runs, pause repairs and acknowledge losses. An approver can
        /// also approve repairs.
        role: Option<Role> = required(one_of(Role::ALL, Role::label));
        /// The file that contains the token. During rotation, put the old and new tokens on separate lines.
        file: Option<PathBuf> = required(FILE);
    }

    struct ProxyKeys<'n> {
        /// How the proxy authenticates to quorate.
        auth: Option<&'n Node> = required(Either(MTLS, ProxySecretKeys::schema));
        /// The header that names the user, as recorded in the journal.
        user_header: String = or(parsed(ValueSchema::TEXT, read_header_name), "X-Forwarded-Email");
        /// The header that lists the user's groups.
        groups_header: String = or(parsed(ValueSchema::TEXT, read_header_name), "X-Forwarded-Groups");
        /// The character between two groups. Defaults to a pipe for authentik's headers, and otherwise to a comma.
        groups_separator: Option<&'static str> = optional([",", "|", ";"].as_slice());
        /// The groups for each role. The highest matching role applies. Other users have no access. Required unless
        /// `users` is set.
        roles: GroupKeys<'n> = section();
        /// The user names for each role, for a proxy that sends no groups.
        users: UserKeys<'n> = section();
    }

    struct ProxySecretKeys {
        /// The file that contains the proxy's secret.
        secret_file: Option<PathBuf> = required(FILE);
        /// The header in which the proxy sends the secret. If omitted, the secret is its HTTP basic authentication
        /// password.
        header: Option<String> = optional(parsed(ValueSchema::TEXT, read_header_name));
    }

    struct GroupKeys<'n> {
        /// The groups whose members have this role.
        viewer: Option<Vec<&'n Node>> = optional(List(Unread(TEXT)));
        /// The groups whose members have this role.
        operator: Option<Vec<&'n Node>> = optional(List(Unread(TEXT)));
        /// The groups whose members have this role.
        approver: Option<Vec<&'n Node>> = optional(List(Unread(TEXT)));
    }

    struct UserKeys<'n> {
        /// The users who have this role.
        viewer: Option<Vec<&'n Node>> = optional(List(Unread(TEXT)));
        /// The users who have this role.
        operator: Option<Vec<&'n Node>> = optional(List(Unread(TEXT)));
        /// The users who have this role.
        approver: Option<Vec<&'n Node>> = optional(List(Unread(TEXT)));
    }
}

pub(super) fn read(node: &Node, config: &mut Config, sink: &mut DiagnosticSink<'_>) {
    let Some(keys) = ApiKeys::read(node, sink) else { return };
    if node.get("proxy").is_none() {
        require(node, "tokens", sink);
    }
    config.tokens = read_tokens(&keys.tokens.unwrap_or_default(), sink);
    config.proxy = keys.proxy;
}

/// Returns the URL as browsers write it in the `Origin` header.
pub(super) fn read_external_url(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let parsed = reqwest::Url::parse(&read_url(node, false, sink)?).ok()?;
    if parsed.path() != "/" || parsed.fragment().is_some() {
        let help = "give quorate its own host name or port, such as https://quorate.example.net";
        sink.add_help(&codes::BAD_URL, &node.span, "`external_url` cannot have a path", help);
        return None;
    }
    Some(parsed.origin().ascii_serialization())
}

fn read_proxy(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<ProxyConfig> {
    let ProxyKeys { auth, user_header, groups_header, groups_separator, roles, users } =
        ProxyKeys::read(node, sink)?;
    if node.get("users").is_none() {
        require(node, "roles", sink);
    }
    let is_authentik = groups_header.to_ascii_lowercase().starts_with("x-authentik-");
    let usual = if is_authentik { '|' } else { ',' };
    let groups_separator = groups_separator.and_then(|word| word.chars().next()).unwrap_or(usual);
    let roles = read_role_grants(
        [roles.viewer, roles.operator, roles.approver],
        Some(groups_separator),
        sink,
    );
    let users = read_role_grants([users.viewer, users.operator, users.approver], None, sink);
    let (secret_file, secret_header) =
        read_proxy_auth(auth?, [&user_header, &groups_header], sink)?;
    Some(ProxyConfig {
        secret_file,
        secret_header,
        user_header,
        groups_header,
        groups_separator,
        roles,
        users,
    })
}

/// Reads `api.proxy.auth`: the secret's file and header, or neither for `mtls`.
fn read_proxy_auth(
    auth: &Node,
    identity_headers: [&String; 2],
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Option<PathBuf>, Option<String>)> {
    if auth.as_str().is_some() {
        return read_keyword(auth, MTLS, sink).map(|_| (None, None));
    }
    let ProxySecretKeys { secret_file, header } = ProxySecretKeys::read(auth, sink)?;
    if let Some((node, name)) = auth.get("header").zip(header.as_ref())
        && identity_headers.iter().any(|other| other.eq_ignore_ascii_case(name))
    {
        let message =
            "the secret needs a header of its own, because users can see their name and groups";
        sink.add(&codes::NOT_UNIQUE, &node.span, message);
    }
    Some((Some(secret_file?), header))
}

fn read_header_name(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let name = text(node, sink)?;
    if name.parse::<reqwest::header::HeaderName>().is_err() {
        sink.add(&codes::BAD_NAME, &node.span, format!("{name:?} is not an HTTP header name"));
    }
    Some(name.to_owned())
}

/// Reads the names of each role, and returns (name, role) pairs. The names are groups if `separator`, the proxy's
/// delimiter between groups, is given, and users otherwise.
fn read_role_grants(
    names: [Option<Vec<&Node>>; Role::ALL.len()],
    separator: Option<char>,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<(String, Role)> {
    let mut grants = Vec::new();
    for (role, items) in Role::ALL.into_iter().zip(names) {
        for item in items.unwrap_or_default() {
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
    grants
}

fn read_tokens(items: &[&Node], sink: &mut DiagnosticSink<'_>) -> Vec<Token> {
    let mut tokens: Vec<Token> = Vec::new();
    for item in items {
        let Some(TokenKeys { name, role, file }) = TokenKeys::read(item, sink) else {
            continue;
        };
        let Some((name, node)) = name.zip(item.get("name")) else { continue };
        if tokens.iter().any(|token| token.name == name) {
            sink.add(&codes::NOT_UNIQUE, &node.span, format!("token `{name}` is already defined"));
        }
        tokens.extend(role.zip(file).map(|(role, file)| Token { name, role, file }));
    }
    tokens
}
