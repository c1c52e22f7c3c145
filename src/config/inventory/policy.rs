//! Checks each cluster's `policy` against the loaded rules, and finds the lines that the problems are on.

use std::{ops::Range, sync::Arc};

use crate::config::defaults::DEFAULTS_KEY;
use quorate_domain::{
    base::id::PlaybookName,
    cell::admit::policy::lints::{PolicyWarning, policy_warnings},
    inventory::Cluster,
    rules::{
        Rules,
        action::Catalogue,
        codes::{self, Code},
        diagnostic::Diagnostic,
        expr::nearest_name,
        yaml::{Node, YamlValue, documents, read::DiagnosticSink},
    },
};

/// A problem with an entry of a policy, or with one of the entry's playbooks.
struct Finding {
    code: &'static Code,
    entry: usize,
    playbook: Option<usize>,
    message: String,
    help: String,
}

/// Reports unknown playbooks, and entries that have no effect on any cluster that has them. `files` are the
/// configuration's files, the main one first.
pub(in crate::config) fn check_policies(
    clusters: &[Arc<Cluster>],
    (rules, catalogue): (&Rules, &Catalogue),
    files: &[(&str, &str)],
) -> Vec<Diagnostic> {
    // Clusters that inherit a policy have equal ones.
    let mut distinct: Vec<(&Cluster, Vec<PolicyWarning>)> = Vec::new();
    for cluster in clusters.iter().filter(|cluster| !cluster.policy.is_empty()) {
        let warnings = || policy_warnings(cluster, rules.for_cluster_ref(&cluster.name), catalogue);
        match distinct.iter_mut().find(|(first, _)| first.policy == cluster.policy) {
            Some((_, common)) if common.is_empty() => {}
            Some((_, common)) => {
                let own = warnings();
                common.retain(|warning| own.contains(warning));
            }
            None => distinct.push((cluster, warnings())),
        }
    }
    let each = distinct.into_iter().flat_map(|(cluster, warnings)| {
        let warnings = warnings.into_iter().map(|warning| Finding {
            code: &codes::POLICY_EFFECT,
            entry: warning.entry,
            playbook: warning.playbook,
            message: warning.message,
            help: warning.help.into(),
        });
        report(cluster, unknown_playbooks(cluster, rules).chain(warnings).collect(), files)
    });
    each.collect()
}

fn unknown_playbooks(cluster: &Cluster, rules: &Rules) -> impl Iterator<Item = Finding> {
    cluster.policy.iter().enumerate().flat_map(move |(index, entry)| {
        let names = entry.playbooks.iter().enumerate();
        names.filter(|(_, name)| !rules.playbooks.contains_key(*name)).map(
            move |(position, name)| {
                let near =
                    nearest_name(name.as_str(), rules.playbooks.keys().map(PlaybookName::as_str));
                Finding {
                    code: &codes::UNKNOWN_PLAYBOOK,
                    entry: index,
                    playbook: Some(position),
                    message: format!("there is no playbook `{name}`"),
                    help: near.map_or("`quorate policy` lists the repairs".into(), |near| {
                        format!("did you mean `{near}`?")
                    }),
                }
            },
        )
    })
}

fn report(cluster: &Cluster, findings: Vec<Finding>, files: &[(&str, &str)]) -> Vec<Diagnostic> {
    if findings.is_empty() {
        return Vec::new();
    }
    let name = cluster.name.as_str();
    let find = |needle: &str, pick: &dyn Fn(&Node) -> Option<Node>| {
        let mut files =
            files.iter().filter(|(_, text)| text.contains("policy") && text.contains(needle));
        files.find_map(|&(file, text)| {
            Some((file, text, Some(pick(&documents(text).0.first()?.root)?)))
        })
    };
    let own = |root: &Node| {
        let mut entries = items(root.get("clusters")).iter().chain([root]);
        entries
            .find(|entry| entry.get("name").and_then(Node::as_str) == Some(name))?
            .get("policy")
            .cloned()
    };
    let (file, text, policy) = find(name, &own)
        .or_else(|| find(DEFAULTS_KEY, &|root| root.get(DEFAULTS_KEY)?.get("policy").cloned()))
        .or_else(|| files.first().map(|&(file, text)| (file, text, None)))
        .unwrap_or_default();
    let mut sink = DiagnosticSink::new(file, text);
    for finding in findings {
        let span = finding.span_in(policy.as_ref()).unwrap_or_default();
        sink.add_help(finding.code, &span, finding.message, finding.help);
    }
    sink.finish()
}

impl Finding {
    fn span_in(&self, policy: Option<&Node>) -> Option<Range<usize>> {
        let entry = items(policy).get(self.entry)?;
        let playbook = self.playbook.and_then(|index| items(entry.get("playbooks")).get(index));
        Some(playbook.unwrap_or(entry).span.clone())
    }
}

fn items(node: Option<&Node>) -> &[Node] {
    if let Some(YamlValue::Seq(items)) = node.map(|node| &node.kind) { items } else { &[] }
}
