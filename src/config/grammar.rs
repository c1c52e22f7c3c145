//! The keys of `quorate.yaml` beside the clusters, and what each means.

use std::path::Path;

use super::{Config, builtin, load, server::notify::PAGER_DUTY};
use quorate_domain::rules::{
    form::{Form, Grammar, Key, format_size, key, need, one_of},
    response::Role,
};

mod cluster;
mod values;

use values::{FILE, NAME, PATH, URL};

/// What a configuration may hold.
#[rustfmt::skip]
pub fn grammar() -> Grammar {
    let usual = Config::without_file(Path::new(""));
    let path = need("path", PATH, "Its folder; never in a data directory of a member. Without `store` it is `data`.");
    let store = key("embedded", Form::Keys(vec![path]), "In files of this machine.");
    let finished = key("finished", Form::Duration(load::RETENTION), "How long finished incidents and runs are kept.");
    let runs = key("concurrent", Form::count(load::RUNS), "Steps that act at once, of all clusters; half of them for backups and the like.");
    let tokens = need("tokens", Form::list(Form::Keys(token())), "One for each person or program.");
    let root = vec![
        key("listen", Form::Text("ip:port", Some(":[0-9]+$")), "Where the server listens. `localhost:PORT` means 127.0.0.1, and `:PORT` means 0.0.0.0. Beyond loopback the webhook needs `auth`, and the API tokens. A change needs a restart.").or(usual.listen.to_string()),
        key("tls", Form::Keys(tls()), "TLS of the listener; its files are read again when they change."),
        key("rules", Form::Either(vec![Form::words(&[builtin::KEYWORD]), Form::list(PATH)]), "Files and folders of rules, `builtin`, or `[]` for none. In a list, `builtin` loads the built-in rules below your own. The default is `rules/responses` and `rules/playbooks` if there is a `rules` folder beside this file, and otherwise `builtin`, except with a store that predates the built-in rules."),
        key("store", Form::Keys(vec![store]), "Where the journal is kept. A change needs a restart."),
        key("retention", Form::Keys(vec![finished.or_span(usual.retention_finished)]), "What the journal forgets."),
        key("webhook", Form::Keys(webhook(&usual)), "How alerts are taken."),
        key("api", Form::Keys(vec![tokens]), "Who may use the API. On loopback and without it everybody on the machine may read, and orders need `local.token` of the store's folder."),
        key("notify", Form::Keys(notify()), "Where people are called; nowhere without it."),
        key("runbook_url", Form::Text("a URL", Some("^(https?|file)://")), "Where you publish `docs/runbooks.md`. `QuorateNotice` alerts link to it. The default is the copy that the Debian package installs."),
        key("watch", Form::Keys(watch(&usual)), "The look at every cluster, healthy ones too."),
        key("runs", Form::Keys(vec![runs.or(usual.runs_concurrent)]), "Limits of all runs."),
        key("shutdown_grace", Form::Duration(load::GRACE), "How long a stop waits for runs to come to where they can go on later.").or_span(usual.shutdown_grace),
        key("control_targets", Form::list(Form::Text("a URL or host:port", Some(":"))), "What runs on no cluster's hosts: whether it answers tells a quorate that is cut off from a cluster that is dead."),
        key("clusters", Form::list(Form::Either(vec![Form::Part("cluster"), PATH])), "The inventory: entries, and files and folders that hold some. Such a file holds one entry, or several under `clusters`."),
    ];
    Grammar { title: "Configuration", root: Form::Keys(root), parts: cluster::parts() }
}

#[rustfmt::skip]
fn tls() -> Vec<Key> {
    vec![
        need("cert_file", FILE, "The server's certificate, with its chain."),
        need("key_file", FILE, "Its key."),
        key("client_ca_file", FILE, "Who signs the certificates that `webhook.auth: mtls` takes."),
    ]
}

#[rustfmt::skip]
fn basic() -> Key {
    let keys = vec![
        need("username", Form::TEXT, "The user's name."),
        need("password_file", FILE, "Holds the password."),
    ];
    one_of("basic", Form::Keys(keys), "A name and a password.")
}

#[rustfmt::skip]
fn webhook(usual: &Config) -> Vec<Key> {
    let secrets = Form::Keys(vec![
        one_of("bearer_file", FILE, "Holds a bearer token; two lines while one takes the other's place."),
        basic(),
        one_of("hmac", Form::Keys(vec![need("secret_file", FILE, "Holds the secret.")]), "The time and the body, signed as Grafana does."),
    ]);
    vec![
        key("auth", Form::Either(vec![Form::words(&["none", "mtls"]), secrets]), "What those who post alerts have to show. Required beyond loopback."),
        key("max_body", Form::Size(load::BODY), "The largest body.").or(format_size(usual.webhook.max_body)),
        key("bodies_max", Form::Size(load::BODIES), "All bodies in flight together; beyond it the answer is 503. Never less than `max_body`, nor is its default.").or(format_size(usual.webhook.bodies_max)),
    ]
}

#[rustfmt::skip]
fn token() -> Vec<Key> {
    vec![
        need("name", NAME, "Whose it is; the journal says so."),
        need("role", Form::words(&Role::ALL.map(Role::label)), "A viewer reads; an operator also starts, pauses and acknowledges; an approver also approves."),
        need("file", FILE, "Holds the token; two lines while one takes the other's place."),
    ]
}

#[rustfmt::skip]
fn notify() -> Vec<Key> {
    let pager = vec![
        need("routing_key_file", FILE, "Holds the routing key."),
        key("url", URL, "That of another region.").or(PAGER_DUTY),
    ];
    vec![
        key("alertmanager", Form::Bool, "As the alert `QuorateNotice`, to the cluster's own Alertmanager.").or(false),
        key("webhook", Form::Keys(vec![need("url_file", FILE, "Holds its URL, which is a secret.")]), "As a text, as Slack takes it."),
        key("pagerduty", Form::Keys(pager), "As events of PagerDuty, version 2."),
    ]
}

#[rustfmt::skip]
fn watch(usual: &Config) -> Vec<Key> {
    vec![
        key("every", Form::Duration(load::EVERY), "Between two looks; the estimate of a loss rests on the last one.").or_span(usual.poll.every),
        key("timeout", Form::Duration(load::PROBE), "Limit of one probe; keep it below `grace.max_gap` of the responses.").or_span(usual.poll.timeout),
        key("concurrent", Form::count(load::LOOKS), "Looks at once.").or(usual.poll.concurrent),
    ]
}
