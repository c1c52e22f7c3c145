//! Checks that need the inventory: the members and hosts that rules name, and the programs of local members.
//!
//! Rules apply to all clusters, so a name is valid if any cluster has it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Range,
    os::unix::fs::PermissionsExt,
    sync::Arc,
    time::Duration,
};

use super::{
    nodes::{items_or_self, list_items, map_pairs},
    places::DuplicateClusterIndex,
};
use quorate_domain::{
    inventory::{Cluster, Transport},
    rules::{
        Rules,
        action::{ArgType, Catalogue},
        codes,
        expr::{NameKind, named_in_expression, named_in_template, nearest_name},
        playbook::params::ParamType,
        yaml::{Node, YamlValue, locate, read::DiagnosticSink},
    },
};

/// The keys whose value is an expression. Any other string may embed expressions in `${…}`.
const EXPRESSION_KEYS: [&str; 6] = ["when", "until", "that", "in", "confirm", "verify"];

/// All clusters of the configurations that are checked.
#[derive(Debug)]
pub(in crate::config) struct InventoryLinter<'i> {
    clusters: BTreeMap<&'i str, &'i Cluster>,
    members: BTreeSet<&'i str>,
    hosts: BTreeSet<&'i str>,
    firsts: DuplicateClusterIndex<'i>,
    rules: &'i Rules,
    catalogue: &'i Catalogue,
    /// The configured `watch.every`.
    pub(super) watch_every: Duration,
}

impl<'i> InventoryLinter<'i> {
    pub(in crate::config) fn new(
        all: &'i [Arc<Cluster>],
        rules: &'i Rules,
        catalogue: &'i Catalogue,
        watch_every: Duration,
    ) -> Self {
        let members = all.iter().flat_map(|cluster| &cluster.etcd.members);
        let hosts = all.iter().flat_map(|cluster| cluster.hosts.iter());
        Self {
            clusters: all.iter().map(|cluster| (cluster.name.as_str(), &**cluster)).collect(),
            members: members.map(|member| member.name.as_str()).collect(),
            hosts: hosts.map(|(name, _)| name.as_str()).collect(),
            firsts: DuplicateClusterIndex::from_clusters(all.iter().map(Arc::as_ref)),
            rules,
            catalogue,
            watch_every,
        }
    }

    /// Reports the members and hosts in a rule's spec that no cluster has, and queries that have no Prometheus.
    pub(super) fn check_rules(&self, spec: &Node, sink: &mut DiagnosticSink<'_>) {
        for (_, param) in map_pairs(spec.get("params")) {
            let ty = param.get("type").and_then(Node::as_str).and_then(ParamType::parse);
            self.check_literal_names(ty.and_then(name_kind_of_param), param.get("default"), sink);
        }
        self.check_names_in_expressions("", spec, sink);
        if let Some((query, _)) = map_pairs(spec.get("queries")).first()
            && self.clusters.values().all(|cluster| cluster.prometheus.is_none())
        {
            let message = "no configured cluster has a Prometheus to run this query";
            let help = "add `prometheus: {url: URL}` to the cluster's entry";
            sink.add_help(&codes::UNKNOWN_NAME, &query.span, message, help);
        }
    }

    fn check_names_in_expressions(&self, key: &str, node: &Node, sink: &mut DiagnosticSink<'_>) {
        match &node.kind {
            YamlValue::Scalar(..) => {
                let find = if EXPRESSION_KEYS.contains(&key) {
                    named_in_expression
                } else {
                    named_in_template
                };
                for (kind, name, span) in node.as_str().map_or_default(find) {
                    self.report_if_unknown(kind, &name, &locate(sink.text(), node, &span), sink);
                }
            }
            YamlValue::Seq(items) => {
                for item in items {
                    self.check_names_in_expressions("", item, sink);
                }
            }
            // Every value in a rung's `let` is an expression, like a `when`.
            YamlValue::Map(pairs) if key == "let" => {
                for (_, value) in pairs {
                    self.check_names_in_expressions("when", value, sink);
                }
            }
            YamlValue::Map(pairs) => {
                for arg in self.catalogue.get(key).iter().flat_map(|row| &row.args) {
                    self.check_literal_names(
                        name_kind_of_argument(&arg.ty),
                        node.get(arg.name),
                        sink,
                    );
                }
                // A ladder rung or a `call` step passes parameters to a playbook.
                let called =
                    node.get("playbook").and_then(|name| self.rules.playbooks.get(name.as_str()?));
                for param in called.iter().flat_map(|playbook| &playbook.params) {
                    let given = node.get("with").and_then(|with| with.get(&param.name));
                    self.check_literal_names(name_kind_of_param(param.ty), given, sink);
                }
                for (key, value) in pairs {
                    self.check_names_in_expressions(&key.name, value, sink);
                }
            }
        }
    }

    /// Checks a literal name or list of names. Skips templates and empty strings.
    fn check_literal_names(
        &self,
        kind: Option<NameKind>,
        node: Option<&Node>,
        sink: &mut DiagnosticSink<'_>,
    ) {
        let (Some(kind), Some(node)) = (kind, node) else { return };
        for item in items_or_self(node) {
            if let Some(name) = item.as_str().filter(|it| !it.is_empty() && !it.contains("${")) {
                self.report_if_unknown(kind, name, &item.span, sink);
            }
        }
    }

    fn report_if_unknown(
        &self,
        kind: NameKind,
        name: &str,
        span: &Range<usize>,
        sink: &mut DiagnosticSink<'_>,
    ) {
        let (noun, known) = match kind {
            NameKind::Member => ("member", &self.members),
            NameKind::Host => ("host", &self.hosts),
        };
        // A voter that is not in the inventory is identified by its peer URL.
        if known.contains(name) || name.contains("://") {
            return;
        }
        // The members behind `etcd.endpoints` are unknown until the server runs.
        if matches!(kind, NameKind::Member)
            && self.clusters.values().any(|cluster| cluster.etcd.discovery.is_some())
        {
            return;
        }
        let help = nearest_name(name, known.iter().copied()).map_or_else(
            || "use a name from the configuration, or pass the name as a parameter".to_owned(),
            |near| format!("did you mean `{near}`?"),
        );
        let message = format!("no configured cluster has a {noun} `{name}`");
        sink.add_help(&codes::UNKNOWN_NAME, span, message, help);
    }

    /// Warns about an override for a cluster that is not configured.
    pub(super) fn check_override(&self, spec: &Node, sink: &mut DiagnosticSink<'_>) {
        for item in list_items(spec.get("clusters")) {
            if let Some(name) = item.as_str().filter(|name| !self.clusters.contains_key(name)) {
                let message =
                    format!("there is no cluster `{name}`, so the override does not apply to it");
                let help = nearest_name(name, self.clusters.keys().copied())
                    .map(|near| format!("did you mean `{near}`?"));
                sink.push(&codes::UNKNOWN_NAME, &item.span, message, help);
            }
        }
    }

    /// Whether an entry's cluster has an Alertmanager, which it may have inherited.
    pub(super) fn has_alertmanager(&self, entry: &Node) -> bool {
        let cluster = entry.get("name").and_then(|name| self.clusters.get(name.as_str()?));
        cluster.is_some_and(|cluster| cluster.alertmanager.is_some())
    }

    /// Checks one cluster entry for duplicates, misplaced backups and missing programs.
    pub(super) fn check_cluster(&self, entry: &Node, sink: &mut DiagnosticSink<'_>) {
        let cluster = entry.get("name").and_then(|name| self.clusters.get(name.as_str()?));
        let (Some(cluster), Some(etcd)) = (cluster, entry.get("etcd")) else { return };
        self.firsts.check_duplicates(cluster, entry, sink);
        check_service_programs(cluster, etcd, sink);
    }
}

/// Reports the service commands of local members whose program cannot be run.
fn check_service_programs(cluster: &Cluster, etcd: &Node, sink: &mut DiagnosticSink<'_>) {
    for (member, node) in cluster.etcd.members.iter().zip(list_items(etcd.get("members"))) {
        let is_here =
            cluster.hosts.get(&member.host).is_some_and(|it| it.transport == Transport::Local);
        let service = node.get("service").or(etcd.get("service")).filter(|_| is_here);
        for (_, words) in map_pairs(service.and_then(|service| service.get("command"))) {
            let Some(first) = list_items(Some(words)).first() else { continue };
            let path =
                first.as_str().unwrap_or_default().replace("${member}", member.name.as_str());
            if let Some(why) = why_not_executable(&path) {
                let help = "the member's host has `transport: local`; install the program on the machine where \
                    quorate runs, or fix the path";
                sink.add_help(
                    &codes::NO_PROGRAM,
                    &first.span,
                    format!("the program {path} {why}"),
                    help,
                );
            }
        }
    }
}

/// Why a program cannot be run. A permission error is ignored, because the server's user may have access.
fn why_not_executable(path: &str) -> Option<&'static str> {
    match fs::metadata(path) {
        Ok(meta) if !meta.is_file() => Some("is not a file"),
        Ok(meta) => (meta.permissions().mode() & 0o111 == 0).then_some("is not executable"),
        Err(error) => {
            (error.kind() != std::io::ErrorKind::PermissionDenied).then_some("does not exist")
        }
    }
}

fn name_kind_of_param(ty: ParamType) -> Option<NameKind> {
    match ty {
        ParamType::Member | ParamType::Voter | ParamType::Voters => Some(NameKind::Member),
        ParamType::Host => Some(NameKind::Host),
        _ => None,
    }
}

fn name_kind_of_argument(ty: &ArgType) -> Option<NameKind> {
    match ty {
        ArgType::Member => Some(NameKind::Member),
        ArgType::Host => Some(NameKind::Host),
        ArgType::List(item) => name_kind_of_argument(item),
        _ => None,
    }
}
