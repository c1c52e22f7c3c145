//! Reloads the configuration atomically and reports what changed.
//!
//! This module only reads, with the same code as startup and `check`. The caller applies the result.

pub(super) mod sources;

use std::{collections::BTreeMap, fmt, path::Path};

use super::{CheckResult, Config, ProbeScheduleConfig, Token, Webhook, WebhookAuth};
use quorate_domain::{
    base::time::format_duration,
    inventory::Cluster,
    rules::{Rules, action::Catalogue, diagnostic::Diagnostic, form::format_size},
};

#[cfg(test)]
mod tests;

/// The most changes that are listed individually. A new inventory can have thousands.
pub(super) const LISTED_CHANGES_MAX: usize = 100;

/// A valid configuration that can replace the active one.
#[derive(Debug)]
pub struct Reloaded {
    /// The new configuration.
    pub config: Config,
    /// The new rules.
    pub rules: Rules,
    /// The changes: settings first, then clusters, responses and playbooks.
    pub changes: Vec<Change>,
    /// The warnings from loading the files.
    pub warnings: Vec<Diagnostic>,
}

/// One difference between the active and the new configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A setting has a new value.
    Setting {
        /// The setting's key, such as `watch.every`.
        key: &'static str,
        /// The active value.
        from: String,
        /// The new value.
        to: String,
        /// Whether the change takes effect only after a restart.
        needs_restart: bool,
    },
    /// A change to the named cluster.
    Cluster(String, ConfigChangeKind),
    /// A change to the named response.
    Response(String, ConfigChangeKind),
    /// A change to the named playbook.
    Playbook(String, ConfigChangeKind),
}

/// How a cluster, response or playbook changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChangeKind {
    /// The item is new.
    Added,
    /// The item no longer exists.
    Removed,
    /// The item was modified. Lists the changed parts that have a name.
    Changed(Vec<&'static str>),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting { key, from, to, needs_restart } => {
                let later = if *needs_restart { "; requires a restart" } else { "" };
                write!(f, "{key}: changed from {from} to {to}{later}")
            }
            Self::Cluster(name, kind) => write!(f, "cluster {name} {kind}"),
            Self::Response(name, kind) => write!(f, "response {name} {kind}"),
            Self::Playbook(name, kind) => write!(f, "playbook {name} {kind}"),
        }
    }
}

impl fmt::Display for ConfigChangeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Added => f.write_str("added"),
            Self::Removed => f.write_str("removed"),
            Self::Changed(parts) if parts.is_empty() => f.write_str("changed"),
            Self::Changed(parts) => write!(f, "changed: {}", parts.join(", ")),
        }
    }
}

/// Formats the changes as lines. Those beyond `LISTED_CHANGES_MAX` are only counted.
pub fn format_changes(changes: &[Change]) -> Vec<String> {
    let mut lines: Vec<String> =
        changes.iter().take(LISTED_CHANGES_MAX).map(Change::to_string).collect();
    if changes.len() > LISTED_CHANGES_MAX {
        lines.push(format!("and {} more", changes.len() - LISTED_CHANGES_MAX));
    }
    lines
}

/// Reads the configuration and rules again, and compares them with the active ones.
///
/// # Errors
///
/// Returns all files and diagnostics if any is an error. The active configuration then stays in use.
pub fn reload(
    file: Option<&Path>,
    folder: &Path,
    catalogue: &Catalogue,
    old: (&Config, &Rules),
) -> Result<Reloaded, Box<CheckResult>> {
    // A cluster whose entry was edited may have a mistyped path, and is better off with its old entry.
    let is_unedited = |new: &Cluster| {
        old.0
            .clusters
            .iter()
            .any(|known| known.name == new.name && cluster_settings(known) == cluster_settings(new))
    };
    let opened = super::open_for_serving(file, folder, catalogue, is_unedited);
    let Some((config, rules)) = opened.valid else { return Err(Box::new(opened.checked)) };
    let mut changes = changed_server_settings(old.0, &config);
    let clusters = |config: &Config| {
        let all = config.clusters.iter();
        all.map(|cluster| (cluster.name.to_string(), cluster_settings(cluster))).collect()
    };
    diff_items(&clusters(old.0), &clusters(&config), |name, kind| {
        changes.push(Change::Cluster(name, kind));
    });
    let responses = |rules: &Rules| {
        let digest = |rules: &Rules, name| rules.responses.get(name).map(|one| one.digest.clone());
        let all = rules.responses.iter().map(|(name, one)| {
            let differing =
                rules.overridden_clusters().map(|(cluster, own)| (cluster, digest(own, name)));
            let differing = differing.filter(|(_, digest)| digest.as_ref() != Some(&one.digest));
            let overrides = format!("{:?}", differing.collect::<Vec<_>>());
            (name.to_string(), vec![("", one.digest.clone()), ("overrides", overrides)])
        });
        all.collect()
    };
    diff_items(&responses(old.1), &responses(&rules), |name, kind| {
        changes.push(Change::Response(name, kind));
    });
    let playbooks = |rules: &Rules| {
        let all = rules.playbooks.iter();
        all.map(|(name, one)| (name.to_string(), vec![("", one.digest.clone())])).collect()
    };
    diff_items(&playbooks(old.1), &playbooks(&rules), |name, kind| {
        changes.push(Change::Playbook(name, kind));
    });
    Ok(Reloaded { config, rules, changes, warnings: opened.checked.found })
}

/// A short digest of the inventory and the rules, by which replicas detect that their files differ.
pub(crate) fn digest(config: &Config, rules: &Rules) -> String {
    use sha2::{Digest as _, Sha256};
    let mut hash = Sha256::new();
    for cluster in &config.clusters {
        hash.update(format!("{} {:?}", cluster.name, cluster_settings(cluster)));
    }
    let overridden =
        rules.overridden_clusters().map(|(cluster, own)| (cluster.to_string(), &own.responses));
    for (cluster, responses) in overridden.chain([(String::new(), &rules.responses)]) {
        hash.update(cluster);
        for response in responses.values() {
            hash.update(&response.digest);
        }
    }
    for playbook in rules.playbooks.values() {
        hash.update(&playbook.digest);
    }
    format!("{:012x}", hash.finalize()[..6].iter().fold(0, |all, byte| all << 8 | u64::from(*byte)))
}

/// Items by name, each as a list of (part name, value) pairs to compare.
type ComparableItems = BTreeMap<String, Vec<(&'static str, String)>>;

fn diff_items(
    old: &ComparableItems,
    new: &ComparableItems,
    mut tell: impl FnMut(String, ConfigChangeKind),
) {
    for (name, parts) in new {
        let Some(before) = old.get(name) else {
            tell(name.clone(), ConfigChangeKind::Added);
            continue;
        };
        let pairs = before.iter().zip(parts).filter(|(before, now)| before != now);
        let changed: Vec<_> = pairs.map(|((part, _), _)| *part).collect();
        if !changed.is_empty() {
            let named = changed.into_iter().filter(|part| !part.is_empty());
            tell(name.clone(), ConfigChangeKind::Changed(named.collect()));
        }
    }
    for name in old.keys().filter(|name| !new.contains_key(*name)) {
        tell(name.clone(), ConfigChangeKind::Removed);
    }
}

/// A cluster's settings by YAML key. The struct is destructured in full so that a new field cannot be missed.
fn cluster_settings(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let Cluster {
        name: _,
        matches,
        labels,
        etcd,
        hosts,
        kubernetes,
        hosting_cluster: hosting,
        etcd_stateful_sets: managed_sets,
        management,
        api_port,
        node_template,
        node_power,
        polls_alerts,
        node_conditions,
        prometheus,
        alertmanager,
        control_targets,
        mode,
        policy,
        triggers,
        loss_budget,
        disruption_budget,
        schedule,
        schedule_windows,
        maintenance,
        probe_timeout,
        config_dir: _,
        shard: _,
    } = cluster;
    vec![
        ("match", format!("{matches:?}")),
        ("labels", format!("{labels:?}")),
        ("etcd", format!("{etcd:?}")),
        ("hosts", format!("{hosts:?}")),
        ("kubernetes", format!("{kubernetes:?} {hosting:?} {management:?} {api_port:?}")),
        ("protected StatefulSets", format!("{managed_sets:?}")),
        ("kubernetes.nodes", format!("{node_template:?} {node_power:?}")),
        ("kubernetes.conditions", format!("{node_conditions:?}")),
        ("prometheus", format!("{prometheus:?}")),
        ("alertmanager", format!("{alertmanager:?} {polls_alerts}")),
        ("control_targets", format!("{control_targets:?}")),
        ("shard", cluster.shard().to_owned()),
        ("mode", format!("{mode:?}")),
        ("policy", format!("{policy:?}")),
        ("triggers", format!("{triggers:?}")),
        ("loss_budget", format!("{loss_budget:?}")),
        ("disruption_budget", format!("{disruption_budget:?}")),
        ("schedule", format!("{schedule:?} {schedule_windows:?}")),
        ("maintenance", format!("{maintenance:?}")),
        ("watch.timeout", format!("{probe_timeout:?}")),
    ]
}

fn changed_server_settings(old: &Config, new: &Config) -> Vec<Change> {
    let pairs = server_settings(old).into_iter().zip(server_settings(new));
    let changed = pairs.filter(|((_, from), (_, to))| from != to);
    let change = |((key, from), (_, to))| {
        let needs_restart = RESTART_ONLY_KEYS.contains(&key);
        Change::Setting { key, from, to, needs_restart }
    };
    changed.map(change).collect()
}

/// The settings whose resources are opened only at startup.
const RESTART_ONLY_KEYS: [&str; 2] = ["listen", "store"];

/// The server-wide settings by YAML key, formatted for display. Destructured in full like [`cluster_settings`].
fn server_settings(config: &Config) -> Vec<(&'static str, String)> {
    let Config {
        listen,
        rules: _,
        builtin_rules: _,
        runbook_url,
        store,
        postgres,
        retention_finished,
        tls,
        self_signed,
        webhook: Webhook { auth, max_body, bodies_max },
        tokens,
        proxy,
        external_url,
        notify,
        pages_by_outage,
        slack,
        poll: ProbeScheduleConfig { every, timeout, concurrent },
        runs_concurrent,
        shutdown_grace,
        cluster_files,
        clusters: _,
    } = config;
    let path = |path: &Path| path.display().to_string();
    let paths = |all: &[std::path::PathBuf]| {
        format!("[{}]", all.iter().map(|one| path(one)).collect::<Vec<_>>().join(", "))
    };
    let token = |Token { name, role, file }: &Token| {
        format!("{name} ({}, {})", role.label(), file.display())
    };
    let auth = match auth {
        WebhookAuth::None => "no token".into(),
        WebhookAuth::Bearer(file) => path(file),
        WebhookAuth::Basic(user, file) => format!("basic ({user}, {})", path(file)),
        WebhookAuth::Mtls => "mtls".into(),
        WebhookAuth::Hmac(file) => format!("hmac ({})", path(file)),
    };
    let tls = tls.iter().flat_map(|tls| [&tls.cert, &tls.key].into_iter().chain(&tls.client_ca));
    vec![
        ("listen", listen.to_string()),
        ("store", postgres.as_ref().map_or_else(|| path(store), ToString::to_string)),
        ("rules", config.rules_source()),
        ("runbook_url", runbook_url.clone()),
        ("retention.finished", format_duration(*retention_finished)),
        ("tls", paths(&tls.cloned().collect::<Vec<_>>())),
        (
            "tls.self_signed.names",
            format!("[{}]", self_signed.as_ref().map_or_default(|own| own.names.join(", "))),
        ),
        ("webhook.auth", auth),
        ("webhook.max_body", format_size(*max_body)),
        ("webhook.bodies_max", format_size(*bodies_max)),
        ("api.tokens", format!("[{}]", tokens.iter().map(token).collect::<Vec<_>>().join(", "))),
        ("api.proxy", proxy.as_ref().map_or("none".into(), |proxy| format!("{proxy:?}"))),
        ("external_url", external_url.clone().unwrap_or("none".into())),
        ("notify", format!("{notify:?}")),
        ("notify.group_by", if *pages_by_outage { "outage" } else { "event" }.into()),
        ("notify.slack", slack.as_ref().map_or("none".into(), |slack| format!("{slack:?}"))),
        ("watch.every", format_duration(*every)),
        ("watch.timeout", format_duration(*timeout)),
        ("watch.concurrent", concurrent.to_string()),
        ("runs.concurrent", runs_concurrent.to_string()),
        ("shutdown_grace", format_duration(*shutdown_grace)),
        ("clusters", paths(cluster_files)),
    ]
}
