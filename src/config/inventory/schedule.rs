//! Reads a cluster's `schedule` of playbooks.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use quorate_domain::{
    base::id::{ClusterName, PlaybookName},
    inventory::Cluster,
    rules::{
        Rules, codes,
        diagnostic::Diagnostic,
        playbook::model::Playbook,
        yaml::{
            Node,
            read::{DiagnosticSink, MapReader, NamingConvention, duration},
        },
    },
    safety::Role,
};
use quorate_targets::dispatch::catalogue::catalogue;

/// The range of a schedule's interval. The lower bound exists because every run is journaled.
pub(in crate::config) const INTERVAL_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_hours(24 * 366);

/// Reads `{etcd-backup: 6h, etcd-drill: 7d}`.
pub(in crate::config) fn read(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<(PlaybookName, Duration)> {
    let Some(mut fields) = MapReader::of(node, sink) else { return Vec::new() };
    let each = fields.take_remaining().into_iter().filter_map(|(key, value)| {
        NamingConvention::Kebab.check(&key.name, &key.span, sink);
        Some((key.name.as_str().into(), duration(value, &INTERVAL_RANGE, sink)?))
    });
    each.collect()
}

fn opens_volumes(playbook: &Playbook) -> bool {
    let catalogue = catalogue();
    let mut specs =
        playbook.action_calls().into_iter().filter_map(|call| catalogue.get(call.action.as_str()));
    specs.any(|spec| spec.role == Some(Role::OpenVolume))
}

/// Checks that each scheduled playbook is loaded and can be scheduled. `files` are the configuration's files, the main
/// one first.
pub(in crate::config) fn check_scheduled_playbooks(
    clusters: &[Arc<Cluster>],
    rules: &Rules,
    files: &[(&str, &str)],
) -> Vec<Diagnostic> {
    let mut wrong: Vec<(&PlaybookName, &ClusterName, String)> = Vec::new();
    for cluster in clusters {
        for (name, _) in &cluster.schedule {
            let why = match rules.playbooks.get(name) {
                None => Some("is not loaded".to_owned()),
                Some(playbook) if !playbook.may_be_scheduled() => {
                    Some("changes the cluster, needs approval or requires parameters".to_owned())
                }
                Some(playbook) if cluster.hosting.is_some() && !opens_volumes(playbook) => {
                    Some("cannot access the volumes of a StatefulSet".to_owned())
                }
                Some(playbook) => {
                    cluster.etcd.why_incapable(&playbook.needed_capabilities(&catalogue()))
                }
            };
            let Some(why) = why else { continue };
            if wrong.iter().all(|(known, ..)| *known != name) {
                wrong.push((name, &cluster.name, why));
            }
        }
    }
    let told = wrong.into_iter().flat_map(|(name, cluster, why)| {
        let key = format!("{name}:");
        let named = files.iter().find_map(|&(file, text)| Some((file, text, text.find(&key)?)));
        let place = named.map(|(file, text, at)| (file, text, at..at + key.len() - 1));
        let first = || files.first().map(|&(file, text)| (file, text, 0..0));
        let (file, text, span) = place.or_else(first).unwrap_or_default();
        let mut sink = DiagnosticSink::new(file, text);
        let message = format!("the schedule of {cluster} names the playbook {name}, which {why}");
        let help =
            "`etcd-backup` can always be scheduled, and `etcd-drill` if the members run on hosts";
        sink.add_help(&codes::NOT_SUPPORTED, &span, message, help);
        sink.finish()
    });
    told.collect()
}
