//! Parses a YAML document into a [`Scenario`]. Sibling modules parse its timeline and expectations.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Scenario, ScenarioCluster, expect, grammar,
    names::{SCENARIO_TIME_RANGE, ScenarioNames, read_known_name, read_response_name},
    timeline,
};
use crate::{
    base::time::format_duration,
    inventory::Mode,
    rules::{
        codes,
        diagnostic::line_and_column,
        document::DocumentHeader,
        entry,
        keys::{
            Keys as _,
            forms::{Form as _, Map, TEXT, one_of},
            keys,
        },
        vocabulary::LAYOUTS,
        yaml::{
            Node,
            read::{DiagnosticSink, MapReader, NamingConvention, list},
        },
    },
};

/// The default of `healthy_for`. It is long enough for all initial probes to run, and for quorate to stop treating the
/// simulated nodes as newly created.
const DEFAULT_HEALTHY_FOR: Duration = Duration::from_mins(10);

keys! {
    pub(super) struct ScenarioKeys<'n> {
        /// The response whose incidents the expectations refer to. All loaded responses are active.
        response: Option<&'n Node> = required(Unread(KEBAB_NAME));
        /// The simulated cluster.
        cluster: Option<ScenarioCluster> = optional(parsed(grammar::cluster_schema, parse_cluster));
        /// How long the cluster was probed and healthy before the timeline starts. With `0s`, it is first probed when
        /// the timeline starts.
        healthy_for: Duration = or(SCENARIO_TIME_RANGE, format_duration(DEFAULT_HEALTHY_FOR));
        /// The events, one per entry.
        timeline: Option<Vec<&'n Node>> = required(List(grammar::event_schema));
        /// The expectations to check.
        expect: Option<&'n Node> = required(NonEmpty(grammar::expectation_schema));
    }

    pub(super) struct EtcdKeys {
        /// How the members are deployed.
        layout: &'static str = or(LAYOUTS, ScenarioCluster::named("c1").layout);
        /// The names of the members.
        members: Option<Vec<String>> = optional(parsed(NonEmpty(KEBAB_NAME), parse_unique_names))
            .documented_default(ScenarioCluster::named("c1").members);
        /// The most revisions per second that clients can write.
        write_rate_max: Option<u32> = optional(0..=u32::MAX);
    }
}

/// Parses a scenario's spec. A scenario may be returned even if errors were reported, and must then not be used.
pub(in crate::rules) fn parse_scenario(
    header: &DocumentHeader<'_>,
    loaded: ScenarioNames<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Scenario> {
    let keys = ScenarioKeys::read(header.spec, sink)?;
    let response = keys.response.and_then(|node| read_response_name(node, loaded, sink));
    let cluster = keys.cluster.unwrap_or_else(|| ScenarioCluster::named("c1"));
    let events = keys.timeline.into_iter().flatten();
    let mut timeline: Vec<_> = events
        .filter_map(|node| timeline::parse_event(node, &cluster, loaded.catalogue, sink))
        .collect();
    timeline.sort_by_key(|event| event.at);
    // Continue without a valid response, so that all problems are reported at once.
    let default_response = response.clone().unwrap_or_else(|| "".into());
    let expect =
        expect::parse_expectations(keys.expect?, (&default_response, &cluster), loaded, sink);
    Some(Scenario {
        name: header.name.clone(),
        file: sink.file().to_owned(),
        line: line_and_column(sink.text(), header.name_span.start).0,
        response: response?,
        cluster,
        healthy_for: keys.healthy_for,
        timeline,
        expect,
    })
}

fn parse_cluster(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<ScenarioCluster> {
    let mut fields = MapReader::of(node, sink)?;
    let name = fields.get("name").and_then(|node| NamingConvention::Kebab.read(node, sink));
    let mut cluster = ScenarioCluster::named(name.unwrap_or("c1"));
    cluster.is_named = name.is_some();
    let mode = fields.get("mode").and_then(|node| one_of(Mode::ALL, Mode::label).read(node, sink));
    cluster.mode = mode.unwrap_or(cluster.mode);
    cluster.policy =
        fields.get("policy").and_then(|node| entry::POLICY.read(node, sink)).unwrap_or_default();
    cluster.triggers = fields
        .get("triggers")
        .and_then(|node| entry::TRIGGERS.read(node, sink))
        .unwrap_or_default();
    cluster.labels =
        fields.get("labels").and_then(|node| Map(TEXT).read(node, sink)).unwrap_or_default();
    cluster.loss_budget =
        fields.get("loss_budget").and_then(|node| entry::LOSS_BUDGET.read(node, sink));
    let budget =
        fields.get("disruption_budget").and_then(|node| entry::DISRUPTION_BUDGET.read(node, sink));
    cluster.disruption_budget = budget.unwrap_or_default();
    if let Some(etcd) = fields.get("etcd").and_then(|node| EtcdKeys::read(node, sink)) {
        cluster.layout = etcd.layout;
        cluster.members = etcd.members.unwrap_or(cluster.members);
        cluster.write_rate_max = etcd.write_rate_max.map(u64::from);
    }
    cluster.nodes =
        fields.get("nodes").and_then(|node| parse_unique_names(node, sink)).unwrap_or_default();
    if let Some(node) = fields.get("zones") {
        cluster.zones = parse_zones(node, &cluster.nodes, sink);
    }
    if let Some(node) = fields.get("node_labels") {
        cluster.node_labels = parse_node_labels(node, &cluster.nodes, sink);
    }
    cluster.hosts =
        fields.get("hosts").and_then(|node| Map(TEXT).read(node, sink)).unwrap_or_default();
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
        (key.name.clone(), Map(TEXT).read(value, sink).unwrap_or_default())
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
