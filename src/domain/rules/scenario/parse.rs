//! Parses a YAML document into a [`Scenario`]. Sibling modules parse its timeline and expectations.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Scenario, ScenarioCluster, expect,
    names::{
        SCENARIO_TIME_RANGE, ScenarioNames, read_keyword_value, read_known_name, read_response_name,
    },
    timeline,
};
use crate::{
    inventory::Mode,
    rules::{
        codes,
        diagnostic::line_and_column,
        document::DocumentHeader,
        entry::{disruption_budget, labels, loss_budget, policy, triggers},
        vocabulary::LAYOUTS,
        yaml::{
            Node,
            read::{
                DiagnosticSink, MapReader, NamingConvention, count, duration, list, read_keyword,
                text,
            },
        },
    },
};

/// The default of `healthy_for`. It is long enough for all initial probes to run, and for quorate to stop treating the
/// simulated nodes as newly created.
pub(super) const DEFAULT_HEALTHY_FOR: Duration = Duration::from_mins(10);

/// Parses a scenario's spec. A scenario may be returned even if errors were reported, and must then not be used.
pub(in crate::rules) fn parse_scenario(
    head: &DocumentHeader<'_>,
    loaded: ScenarioNames<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Scenario> {
    let mut fields = MapReader::of(head.spec, sink)?;
    let response =
        fields.require("response", sink).and_then(|node| read_response_name(node, loaded, sink));
    let cluster = fields.get("cluster").and_then(|node| parse_cluster(node, sink));
    let cluster = cluster.unwrap_or_else(|| ScenarioCluster::named("c1"));
    let healthy_for =
        fields.get("healthy_for").and_then(|node| duration(node, &SCENARIO_TIME_RANGE, sink));
    let events = fields.require("timeline", sink).and_then(|node| list(node, sink));
    let expected = fields.require("expect", sink);
    fields.finish(sink);

    let events = events.unwrap_or_default().iter();
    let mut timeline: Vec<_> = events
        .filter_map(|node| timeline::parse_event(node, &cluster, loaded.catalogue, sink))
        .collect();
    timeline.sort_by_key(|event| event.at);
    // Continue without a valid response, so that all problems are reported at once.
    let meant = response.clone().unwrap_or_else(|| "".into());
    let expect = expect::parse_expectations(expected?, (&meant, &cluster), loaded, sink);
    Some(Scenario {
        name: head.name.clone(),
        file: sink.file().to_owned(),
        line: line_and_column(sink.text(), head.name_span.start).0,
        response: response?,
        cluster,
        healthy_for: healthy_for.unwrap_or(DEFAULT_HEALTHY_FOR),
        timeline,
        expect,
    })
}

fn parse_cluster(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<ScenarioCluster> {
    let mut fields = MapReader::of(node, sink)?;
    let name = fields.get("name").and_then(|node| NamingConvention::Kebab.read(node, sink));
    let mut cluster = ScenarioCluster::named(name.unwrap_or("c1"));
    cluster.is_named = name.is_some();
    let modes = Mode::ALL.map(|mode| (mode.label(), mode));
    let mode = fields.get("mode").and_then(|node| read_keyword_value(node, &modes, sink));
    cluster.mode = mode.unwrap_or(cluster.mode);
    cluster.policy = fields.get("policy").map_or_default(|node| policy(node, sink));
    cluster.triggers =
        fields.get("triggers").and_then(|node| triggers(node, sink)).unwrap_or_default();
    cluster.labels = fields.get("labels").map_or_default(|node| labels(node, sink));
    cluster.loss_budget = fields.get("loss_budget").and_then(|node| loss_budget(node, sink));
    if let Some(node) = fields.get("disruption_budget") {
        cluster.disruption_budget = disruption_budget(node, sink);
    }
    if let Some(mut etcd) = fields.get("etcd").and_then(|node| MapReader::of(node, sink)) {
        let layout = etcd.get("layout").and_then(|node| read_keyword(node, LAYOUTS, sink));
        cluster.layout = layout.unwrap_or(cluster.layout);
        if let Some(members) = etcd.get("members").and_then(|node| parse_unique_names(node, sink)) {
            cluster.members = members;
        }
        let rate = etcd.get("write_rate_max").and_then(|node| count(node, &(0..=u32::MAX), sink));
        cluster.write_rate_max = rate.map(u64::from);
        etcd.finish(sink);
    }
    cluster.nodes =
        fields.get("nodes").and_then(|node| parse_unique_names(node, sink)).unwrap_or_default();
    if let Some(node) = fields.get("zones") {
        cluster.zones = parse_zones(node, &cluster.nodes, sink);
    }
    if let Some(node) = fields.get("node_labels") {
        cluster.node_labels = parse_node_labels(node, &cluster.nodes, sink);
    }
    if let Some(mut hosts) = fields.get("hosts").and_then(|node| MapReader::of(node, sink)) {
        for (key, address) in hosts.take_remaining() {
            cluster
                .hosts
                .extend(text(address, sink).map(|address| (key.name.clone(), address.into())));
        }
    }
    let planes = fields.get("control_planes").and_then(|node| list(node, sink)).unwrap_or_default();
    let planes =
        planes.iter().filter_map(|node| read_known_name(node, "member", &cluster.members, sink));
    cluster.control_planes = planes.map(str::to_owned).collect();
    let machines = cluster.machine_names();
    let power = fields.get("power").and_then(|node| list(node, sink)).unwrap_or_default();
    let power =
        power.iter().filter_map(|node| read_known_name(node, "member or node", &machines, sink));
    cluster.power = power.map(str::to_owned).collect();
    fields.finish(sink);
    Some(cluster)
}

/// Reads the nodes of each zone, and returns the zone of each node.
fn parse_zones(
    node: &Node,
    nodes: &[String],
    sink: &mut DiagnosticSink<'_>,
) -> BTreeMap<String, String> {
    let mut zones = BTreeMap::new();
    let Some(mut fields) = MapReader::of(node, sink) else { return zones };
    for (zone, names) in fields.take_remaining() {
        for item in list(names, sink).unwrap_or_default() {
            let Some(name) = read_known_name(item, "node", nodes, sink) else { continue };
            if zones.insert(name.to_owned(), zone.name.clone()).is_some() {
                sink.add(&codes::NOT_UNIQUE, &item.span, format!("`{name}` is listed twice"));
            }
        }
    }
    zones
}

fn parse_node_labels(
    node: &Node,
    nodes: &[String],
    sink: &mut DiagnosticSink<'_>,
) -> BTreeMap<String, BTreeMap<String, String>> {
    let Some(mut fields) = MapReader::of(node, sink) else { return BTreeMap::new() };
    let each = fields.take_remaining().into_iter().map(|(key, value)| {
        if !nodes.contains(&key.name) {
            sink.add(
                &codes::NOT_IN_SCENARIO,
                &key.span,
                format!("there is no node `{}`", key.name),
            );
        }
        (key.name.clone(), labels(value, sink))
    });
    each.collect()
}

/// Reads a non-empty list of unique names.
fn parse_unique_names(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Vec<String>> {
    let (items, mut seen) = (list(node, sink)?, BTreeSet::new());
    if items.is_empty() {
        sink.add(&codes::OUT_OF_RANGE, &node.span, "at least one name was expected here");
    }
    let mut names = Vec::new();
    for item in items {
        let Some(name) = NamingConvention::Kebab.read(item, sink) else { continue };
        if !seen.insert(name) {
            sink.add(&codes::NOT_UNIQUE, &item.span, format!("`{name}` is listed twice"));
        }
        names.push(name.to_owned());
    }
    Some(names)
}
