//! Reads a cluster's `schedule` of playbooks.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use super::maintenance::WINDOW;
use quorate_domain::{
    base::id::{ClusterName, PlaybookName},
    inventory::Cluster,
    maintenance::Window,
    rules::{
        Rules,
        action::Role,
        codes,
        diagnostic::Diagnostic,
        form::ValueSchema,
        keys::{
            Keys as _,
            forms::{Either, Form as _, List},
            keys,
        },
        playbook::model::Playbook,
        yaml::{
            Node, YamlValue,
            read::{DiagnosticSink, MapReader, NamingConvention, duration},
        },
    },
};
use quorate_targets::dispatch::catalogue::catalogue;

/// The range of a schedule's interval. The lower bound exists because every run is journaled.
const INTERVAL_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_hours(24 * 366);

/// A cluster's scheduled playbooks.
#[derive(Debug, Default)]
pub(in crate::config) struct Schedule {
    pub(in crate::config) intervals: Vec<(PlaybookName, Duration)>,
    pub(in crate::config) windows: Vec<(PlaybookName, Vec<Window>)>,
}

keys! {
    struct EntryKeys {
        /// The interval between runs.
        every: Option<Duration> = required(INTERVAL_RANGE);
        /// The times at which a run may start, in the format of `maintenance`. Defaults to any time.
        windows: Option<Vec<Window>> = optional(parsed(NonEmpty(WINDOW), read_windows));
    }
}

pub(super) fn schema() -> ValueSchema {
    let entry = Either(INTERVAL_RANGE, EntryKeys::schema);
    ValueSchema::map_with_named_keys(NamingConvention::Kebab, entry.schema())
}

/// Reads `{etcd-backup: 6h, etcd-defragment: {every: 7d, windows: [{weekdays: [sunday]}]}}`.
pub(super) fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Schedule> {
    let mut schedule = Schedule::default();
    for (key, value) in MapReader::of(node, sink)?.take_remaining() {
        NamingConvention::Kebab.check(&key.name, &key.span, sink);
        let name = PlaybookName::from(key.name.as_str());
        let entry = match value.kind {
            YamlValue::Map(_) => EntryKeys::read(value, sink)?,
            _ => EntryKeys { every: duration(value, &INTERVAL_RANGE, sink), windows: None },
        };
        schedule.windows.extend(entry.windows.map(|windows| (name.clone(), windows)));
        schedule.intervals.extend(entry.every.map(|interval| (name, interval)));
    }
    Some(schedule)
}

fn read_windows(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Vec<Window>> {
    if matches!(&node.kind, YamlValue::Seq(items) if items.is_empty()) {
        let help = "add a window, or remove the key to allow any time";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, "the list is empty", help);
    }
    List(WINDOW).read(node, sink)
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
                Some(playbook) if playbook.is_database_maintenance() => {
                    cluster.etcd.why_incapable(&playbook.platform_needs(&catalogue()))
                }
                Some(playbook) if !playbook.may_be_scheduled() => {
                    Some("changes the cluster, needs approval or requires parameters".to_owned())
                }
                Some(playbook) if cluster.hosting_cluster.is_some() && !opens_volumes(playbook) => {
                    Some("cannot access the volumes of a StatefulSet".to_owned())
                }
                Some(playbook) => {
                    cluster.etcd.why_incapable(&playbook.platform_needs(&catalogue()))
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
            "`etcd-backup` and `etcd-defragment` can always be scheduled, and `etcd-drill` if quorate has access to the members' hosts";
        sink.add_help(&codes::NOT_SUPPORTED, &span, message, help);
        sink.finish()
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::files;

    fn parse_schedule(text: &str) -> (Schedule, Vec<&'static str>) {
        let mut sink = DiagnosticSink::new("schedule.yaml", text);
        let root = files::parse_single_document(&mut sink, "schedule").unwrap();
        let schedule = read(&root, &mut sink).unwrap();
        (schedule, sink.finish().iter().map(|found| found.id).collect())
    }

    #[test]
    fn entry_is_interval_or_map() {
        let (schedule, found) =
            parse_schedule("{a: 6h, b: {every: 7d, windows: [{weekdays: [sunday]}]}}");
        assert_eq!((schedule.intervals.len(), schedule.windows.len(), found.len()), (2, 1, 0));
        assert_eq!(schedule.windows[0].0.as_str(), "b");
        assert_eq!(parse_schedule("{a: {every: 7d, windows: []}}").1, ["Q107"]);
        assert_eq!(parse_schedule("{a: {windows: [{weekdays: [sunday]}]}}").1, ["Q102"]);
    }
}
