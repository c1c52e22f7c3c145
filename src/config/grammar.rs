//! Describes the keys of `quorate.yaml`, other than those of cluster entries.

use std::path::Path;

use super::{
    Config, builtin, load,
    server::{
        api,
        notify::{GROUPINGS, PAGER_DUTY_URL},
    },
};
use quorate_domain::rules::{
    form::{
        FileSchema, KeySchema, ValueSchema, alternative_key, format_size, optional_key,
        required_key,
    },
    response::Role,
};
use quorate_store::postgres::Durability;

mod cluster;
mod power;
mod s3;
pub(super) mod values;

use values::{FILE, NAME, PATH, URL};

/// The grammar of a configuration file.
#[rustfmt::skip]
pub fn grammar() -> FileSchema {
    let usual = Config::without_file(Path::new(""));
    let path = required_key("path", PATH, "The store's folder, which must not be inside a member's data directory. Defaults to `data` if `store` is omitted.");
    let store = optional_key("embedded", ValueSchema::Keys(vec![path]), "Stores the journal in local files.");
    let finished = optional_key("finished", ValueSchema::Duration(load::RETENTION_RANGE), "How long finished incidents and runs are kept.");
    let runs = optional_key("concurrent", ValueSchema::unsigned_int(load::CONCURRENT_RUNS_RANGE), "The maximum number of steps that execute at once across all clusters. Backups, and repairs outside the control plane, can use at most half of them. Kubernetes actions on worker nodes do not count.");
    let tokens = optional_key("tokens", ValueSchema::list(ValueSchema::Keys(token_keys())), "The API tokens. Use a separate token for each person or program. Required unless `proxy` is set.");
    let proxy = optional_key("proxy", ValueSchema::Keys(proxy_keys()), "Single sign-on through an authenticating proxy, such as oauth2-proxy.");
    let root = vec![
        optional_key("listen", ValueSchema::Text("ip:port", Some(":[0-9]+$")), "The address on which the server listens. `localhost:PORT` means 127.0.0.1, and `:PORT` means 0.0.0.0. On a non-loopback address, the webhook requires `auth` and the API requires tokens. A change needs a restart.").with_default(usual.listen.to_string()),
        optional_key("tls", ValueSchema::Either(vec![ValueSchema::Keys(tls_keys()), ValueSchema::Keys(vec![self_signed_key()])]), "TLS settings for the listener: your own files, or `self_signed`. The files are reloaded when they change."),
        optional_key("rules", ValueSchema::Either(vec![ValueSchema::one_of_strings(&[builtin::BUILTIN_KEYWORD]), ValueSchema::list(PATH)]), "Files and folders of rules, `builtin`, or `[]` for none. In a list, `builtin` loads the built-in rules below your own. The default is `rules/responses` and `rules/playbooks` if there is a `rules` folder beside this file, and otherwise `builtin`, except with a store that predates the built-in rules."),
        optional_key("store", ValueSchema::Keys(vec![store, postgres_key()]), "Where the journal is kept. A change needs a restart."),
        optional_key("retention", ValueSchema::Keys(vec![finished.with_default_duration(usual.retention_finished)]), "Retention periods for the journal."),
        optional_key("webhook", ValueSchema::Keys(webhook_keys(&usual)), "Settings for the webhook that receives alerts."),
        optional_key("api", ValueSchema::Keys(vec![tokens, proxy]), "API authentication. If omitted on a loopback address, every local user can read the status. Changes, and the output of steps and diagnostics, require the `local.token` file in the store's folder."),
        optional_key("external_url", URL, "The address at which people open the web UI, without a path. Notifications link to it, and browsers can send commands from it."),
        optional_key("notify", ValueSchema::Keys(notify_keys()), "Notification channels. If omitted, no notifications are sent."),
        optional_key("runbook_url", ValueSchema::Text("a URL", Some("^(https?|file)://")), "Where you publish `docs/runbooks.md`. `QuorateNotice` alerts link to it. The default is `/ui/runbooks` at `external_url`, or otherwise the copy that the Debian package installs."),
        optional_key("watch", ValueSchema::Keys(watch_keys(&usual)), "Periodic probes of every cluster, including healthy ones."),
        optional_key("runs", ValueSchema::Keys(vec![runs.with_default(usual.runs_concurrent)]), "Limits shared by all runs."),
        optional_key("shutdown_grace", ValueSchema::Duration(load::SHUTDOWN_GRACE_RANGE), "How long a shutdown waits for runs to reach a point from which they can resume.").with_default_duration(usual.shutdown_grace),
        optional_key("control_targets", ValueSchema::list(ValueSchema::Text("a URL or host:port", Some(":"))), "Endpoints that do not run on any cluster's hosts. quorate probes them to distinguish a cluster outage from its own network isolation."),
        optional_key("cluster_defaults", ValueSchema::map(ValueSchema::Anything), "Settings that every cluster inherits unless its entry overrides them: the keys of `cluster` except `name`, `match`, `hosts` and `etcd.members`, and `host` for the settings of each host."),
        optional_key("clusters", ValueSchema::list(ValueSchema::Either(vec![ValueSchema::Part("cluster"), PATH])), "The inventory: cluster entries, or paths of files and folders that contain them. Such a file contains one entry, or several under `clusters`."),
    ];
    FileSchema { title: "Configuration", root: ValueSchema::Keys(root), parts: cluster::named_forms() }
}

#[rustfmt::skip]
fn postgres_key() -> KeySchema {
    let keys = vec![
        required_key("url", ValueSchema::Text("a PostgreSQL URL", Some("^postgres(ql)?://")), "`postgres://USER@HOST[:PORT][,HOST[:PORT]]/DATABASE`. The writable host is used. The certificate and its host name are verified. `?sslmode=verify-ca` skips the name, and `?sslmode=disable` turns TLS off."),
        optional_key("password_file", FILE, "The file that contains the password."),
        optional_key("ca_file", FILE, "The CA certificates that verify the server, or the server's own certificate. Default: the system's CAs."),
        optional_key("schema", ValueSchema::TEXT, "The SQL schema for quorate's tables.").with_default("quorate"),
        optional_key("durability", ValueSchema::one_of_strings(&Durability::ALL.map(Durability::as_str)), "`synchronous` requires a synchronous standby. Use `single` for one server without failover, and `external` for replicated storage.").with_default(Durability::default().as_str()),
        optional_key("advertise", ValueSchema::TEXT, "`HOST` or `HOST:PORT` at which other replicas reach this one. `QUORATE_ADVERTISE` overrides it. Default: the `listen` address, or the host name if that is a wildcard."),
    ];
    optional_key("postgres", ValueSchema::Keys(keys), "Stores the journal in PostgreSQL, which lets several replicas share it.")
}

#[rustfmt::skip]
fn tls_keys() -> Vec<KeySchema> {
    vec![
        required_key("cert_file", FILE, "The server's certificate, with its chain."),
        required_key("key_file", FILE, "The private key of the server's certificate."),
        optional_key("client_ca_file", FILE, "The CA certificates that verify client certificates for `webhook.auth: mtls` or `api.proxy.auth: mtls`."),
    ]
}

#[rustfmt::skip]
fn self_signed_key() -> KeySchema {
    let keys = vec![
        required_key("dir", PATH, "The folder for the certificate and its CA. Clients trust `ca.crt` in it."),
        optional_key("names", ValueSchema::list(ValueSchema::TEXT), "The server's DNS names and IP addresses, besides those of loopback. `QUORATE_TLS_NAME` adds one."),
    ];
    alternative_key("self_signed", ValueSchema::Keys(keys), "The server issues and renews its own certificate. The port also serves plain HTTP, in which operators are admitted only from loopback or through the proxy at `external_url`.")
}

#[rustfmt::skip]
fn basic_auth_key() -> KeySchema {
    let keys = vec![
        required_key("username", ValueSchema::TEXT, "The username."),
        required_key("password_file", FILE, "The file that contains the password."),
    ];
    alternative_key("basic", ValueSchema::Keys(keys), "HTTP basic authentication.")
}

#[rustfmt::skip]
fn webhook_keys(usual: &Config) -> Vec<KeySchema> {
    let secrets = ValueSchema::Keys(vec![
        alternative_key("bearer_file", FILE, "The file that contains the bearer token. During rotation, put the old and new tokens on separate lines."),
        basic_auth_key(),
        alternative_key("hmac", ValueSchema::Keys(vec![required_key("secret_file", FILE, "The file that contains the shared secret.")]), "An HMAC signature of the timestamp and request body, in Grafana's format."),
    ]);
    vec![
        optional_key("auth", ValueSchema::Either(vec![ValueSchema::one_of_strings(&["none", "mtls"]), secrets]), "How alert senders authenticate. Required on a non-loopback address."),
        optional_key("max_body", ValueSchema::Size(load::BODY_SIZE_RANGE), "The maximum size of a request body.").with_default(format_size(usual.webhook.max_body)),
        optional_key("bodies_max", ValueSchema::Size(load::TOTAL_BODY_SIZE_RANGE), "The maximum total size of all request bodies in flight. Above it, the webhook returns 503. Must be at least `max_body`; the default is raised to `max_body` if necessary.").with_default(format_size(usual.webhook.bodies_max)),
    ]
}

#[rustfmt::skip]
fn token_keys() -> Vec<KeySchema> {
    vec![
        required_key("name", NAME, "The token's owner, as recorded in the journal."),
        required_key("role", ValueSchema::one_of_strings(&Role::ALL.map(Role::label)), "A viewer can read. An operator can also start runs, pause repairs and acknowledge losses. An approver can also approve repairs."),
        required_key("file", FILE, "The file that contains the token. During rotation, put the old and new tokens on separate lines."),
    ]
}

#[rustfmt::skip]
fn proxy_keys() -> Vec<KeySchema> {
    let secret = required_key("secret_file", FILE, "The file that contains the proxy's secret.");
    let header = optional_key("header", ValueSchema::TEXT, "The header in which the proxy sends the secret. If omitted, the secret is its HTTP basic authentication password.");
    let users = Role::ALL.map(|role| optional_key(role.label(), ValueSchema::list(ValueSchema::TEXT), "The users who have this role."));
    let roles = Role::ALL.map(|role| optional_key(role.label(), ValueSchema::list(ValueSchema::TEXT), "The groups whose members have this role."));
    vec![
        required_key("auth", ValueSchema::Either(vec![ValueSchema::one_of_strings(&["mtls"]), ValueSchema::Keys(vec![secret, header])]), "How the proxy authenticates to quorate."),
        optional_key("user_header", ValueSchema::TEXT, "The header that names the user, as recorded in the journal.").with_default(api::USER_HEADER),
        optional_key("groups_header", ValueSchema::TEXT, "The header that lists the user's groups.").with_default(api::GROUPS_HEADER),
        optional_key("groups_separator", ValueSchema::one_of_strings(&api::GROUP_SEPARATORS), "The character between two groups. Defaults to a pipe for authentik's headers, and otherwise to a comma."),
        optional_key("roles", ValueSchema::Keys(roles.into()), "The groups for each role. The highest matching role applies. Other users have no access. Required unless `users` is set."),
        optional_key("users", ValueSchema::Keys(users.into()), "The user names for each role, for a proxy that sends no groups."),
    ]
}

#[rustfmt::skip]
fn notify_keys() -> Vec<KeySchema> {
    let pager = vec![
        required_key("routing_key_file", FILE, "The file that contains the routing key."),
        optional_key("url", URL, "The base URL of the Events API. Set it to use another service region.").with_default(PAGER_DUTY_URL),
    ];
    let users = vec![
        optional_key("operator", ValueSchema::list(ValueSchema::TEXT), "The IDs of the users with the role `operator`."),
        optional_key("approver", ValueSchema::list(ValueSchema::TEXT), "The IDs of the users with the role `approver`."),
    ];
    let slack = vec![
        required_key("app_token_file", FILE, "The file that contains the app-level token, which begins with `xapp-`."),
        required_key("bot_token_file", FILE, "The file that contains the bot token, which begins with `xoxb-`."),
        required_key("workspace", ValueSchema::TEXT, "The workspace's ID. Users of other workspaces have no role."),
        required_key("channel", ValueSchema::TEXT, "The ID of the channel that gets the messages."),
        optional_key("users", ValueSchema::Keys(users), "Who may use the buttons."),
        optional_key("url", URL, "The base URL of Slack's Web API.").with_default(quorate_targets::monitoring::slack::SLACK_API_URL),
    ];
    vec![
        optional_key("group_by", ValueSchema::one_of_strings(&GROUPINGS), "With `outage`, each outage is one page, whose severity follows its impact. With `event`, each request, failure or other event is a notification of its own.").with_default(GROUPINGS[0]),
        optional_key("alertmanager", ValueSchema::Bool, "Sends notifications to each cluster's Alertmanager as the alert `QuorateNotice`.").with_default(false),
        optional_key("webhook", ValueSchema::Keys(vec![required_key("url_file", FILE, "The file that contains the webhook URL, which is a secret.")]), "Sends notifications to a Slack-compatible webhook."),
        optional_key("pagerduty", ValueSchema::Keys(pager), "Sends notifications to the PagerDuty Events API v2."),
        optional_key("slack", ValueSchema::Keys(slack), "Posts each outage to Slack, with buttons to approve or deny its requests."),
    ]
}

#[rustfmt::skip]
fn watch_keys(usual: &Config) -> Vec<KeySchema> {
    vec![
        optional_key("every", ValueSchema::Duration(load::PROBE_INTERVAL_RANGE), "The interval between probes. Data loss estimates are based on the most recent probe.").with_default_duration(usual.poll.every),
        optional_key("timeout", ValueSchema::Duration(load::PROBE_TIMEOUT_RANGE), "The timeout of one probe. Keep it below `grace.max_gap` of every response.").with_default_duration(usual.poll.timeout),
        optional_key("concurrent", ValueSchema::unsigned_int(load::CONCURRENT_PROBES_RANGE), "The maximum number of concurrent routine probes. Clusters with an open incident or run get as many again. Probes that wait for unresponsive systems do not count.").with_default(usual.poll.concurrent),
    ]
}
