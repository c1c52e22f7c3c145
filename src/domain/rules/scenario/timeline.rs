//! Parses the entries of a scenario's timeline.

use std::collections::BTreeMap;

use strum::VariantNames;

use super::{
    Event, ReplySource, ScenarioAlertStatus, ScenarioCluster, ScenarioCommand, ScenarioEventKind,
    names::{SCENARIO_TIME_RANGE, check_known_name, read_known_name},
    object, query, replies,
    state::{
        API_WORDS, CERTIFICATE_WORDS, CONTROLLER_WORDS, FULL_WORDS, MACHINE_WORDS, MEMBER_WORDS,
        NODE_WORDS, PLANE_WORDS, SimulatedChange, SimulatedMemberState,
    },
};
use crate::{
    alert::labels::Labels,
    rules::{
        action::{Catalogue, ErrorKind},
        codes,
        diagnostic::line_and_column,
        keys::{Keys as _, forms::Form as _, keys},
        yaml::{
            Node,
            read::{
                Bounds, DiagnosticSink, MapReader, boolean, count, duration, first_line_span, text,
            },
        },
    },
};

/// The allowed range of `alert.copies`. The maximum is the number of alerts that one webhook request may have.
const ALERT_COPIES_RANGE: Bounds<u32> = 1..=10_000;

/// The allowed range of `fail.times`. The maximum covers the most attempts that a step can have.
const FAIL_TIMES_RANGE: Bounds<u32> = 1..=1000;

/// The most revisions that one event can write, or by which a member can lag. The simulated cluster's initial revision
/// is at least this high.
pub const REVISIONS_MAX: u32 = 1_000_000;

keys! {
    pub(super) struct AlertKeys {
        /// The alert's labels. `cluster` is added if it is missing.
        labels: Option<BTreeMap<String, String>> = required(Map(TEXT));
        /// The alert's annotations.
        annotations: Option<BTreeMap<String, String>> = optional(Map(TEXT));
        /// The alert's status.
        status: ScenarioAlertStatus = or(ScenarioAlertStatus::WORDS, "firing");
        /// The number of alerts to send. They differ in the label `copy`.
        copies: Option<u32> = optional(ALERT_COPIES_RANGE);
    }

    pub(super) struct FailKeys<'n> {
        /// The action that fails.
        action: Option<&'n Node> = required(Unread(TEXT));
        /// The kind of error.
        error: &'static str = or(ErrorKind::VARIANTS, ErrorKind::Other.label());
        /// The number of calls that fail. By default, all of them.
        times: Option<u32> = optional(FAIL_TIMES_RANGE);
    }
}

pub(super) fn parse_event(
    node: &Node,
    cluster: &ScenarioCluster,
    catalogue: &Catalogue,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Event> {
    let errors_before = sink.error_count();
    let mut fields = MapReader::of(node, sink)?;
    let at = fields.require("at", sink).and_then(|node| duration(node, &SCENARIO_TIME_RANGE, sink));
    let mut events = Vec::new();
    events.extend(fields.get("state").and_then(|node| parse_state_event(node, cluster, sink)));
    events.extend(fields.get("alert").and_then(|node| parse_alert_event(node, cluster, sink)));
    events.extend(fields.get("fail").and_then(|node| parse_fail_event(node, catalogue, sink)));
    events.extend(fields.get("query").and_then(|node| query::read(node, sink)));
    for (key, source) in ReplySource::WORDS {
        let script = fields.get(key).and_then(|node| replies::read(node, source, sink));
        events.extend(script.map(ScenarioEventKind::Replies));
    }
    let scripted_object = fields.get("object").and_then(|node| object::read(node, catalogue, sink));
    events.extend(scripted_object.map(ScenarioEventKind::Object));
    let revisions = fields.get("write").and_then(|node| count(node, &(1..=REVISIONS_MAX), sink));
    events.extend(revisions.map(|count| ScenarioEventKind::Write(count.into())));
    let member = fields
        .get("attest")
        .and_then(|node| read_known_name(node, "member", &cluster.members, sink));
    events.extend(member.map(|member| ScenarioEventKind::Attest(member.to_owned())));
    let attested_node = fields
        .get("attest_off")
        .and_then(|node| read_known_name(node, "node", &cluster.nodes, sink));
    events.extend(attested_node.map(|node| ScenarioEventKind::AttestOff(node.to_owned())));
    for (key, command) in ScenarioCommand::WORDS {
        events.extend(
            fields.get(key).and_then(|node| parse_command_event(node, command, cluster, sink)),
        );
    }
    for (key, happens) in [
        ("reset_breaker", ScenarioEventKind::ResetBreaker),
        ("restart", ScenarioEventKind::Restart),
    ] {
        events.extend(
            fields.get(key).filter(|node| boolean(node, sink) == Some(true)).map(|_| happens),
        );
    }
    let help = format!("use one of {}", fields.requested_keys()[1..].join(", "));
    fields.finish(sink);
    if events.len() > 1 || (events.is_empty() && sink.error_count() == errors_before) {
        let message = "a timeline entry must have exactly one event";
        sink.add_help(
            &codes::INVALID_SCENARIO_ENTRY,
            &first_line_span(sink.text(), &node.span),
            message,
            help,
        );
    }
    Some(Event {
        at: at?,
        line: line_and_column(sink.text(), node.span.start).0,
        kind: events.pop()?,
    })
}

/// Reads the value of a command: `true`, or the node whose run is meant.
fn parse_command_event(
    node: &Node,
    command: ScenarioCommand,
    cluster: &ScenarioCluster,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ScenarioEventKind> {
    if command.applies_to_run() && node.as_str().is_some() {
        let name = read_known_name(node, "node", &cluster.nodes, sink)?;
        return Some(ScenarioEventKind::CommandForNode(command, name.to_owned()));
    }
    boolean(node, sink)?.then_some(ScenarioEventKind::Command(command))
}

fn parse_state_event(
    node: &Node,
    cluster: &ScenarioCluster,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ScenarioEventKind> {
    let mut fields = MapReader::of(node, sink)?;
    let mut changes = Vec::new();
    for (name, node) in
        read_component_map(fields.get("etcd.members"), "member", &cluster.members, sink)
    {
        changes.extend(
            parse_member_state(node, sink).map(|state| SimulatedChange::Member(name, state)),
        );
    }
    let partitioned = fields.get("etcd.partitioned").and_then(|node| boolean(node, sink));
    changes.extend(partitioned.map(SimulatedChange::Partitioned));
    let full = fields.get("etcd.full").and_then(|node| FULL_WORDS.read(node, sink));
    changes.extend(full.map(SimulatedChange::Full));
    for (name, node) in
        read_component_map(fields.get("etcd.corrupt"), "member", &cluster.members, sink)
    {
        changes.extend(boolean(node, sink).map(|is_set| SimulatedChange::Corrupt(name, is_set)));
    }
    let nearly_full = fields.get("etcd.nearly_full");
    let nearly_full = nearly_full.and_then(|node| FULL_WORDS.read(node, sink));
    changes.extend(nearly_full.map(SimulatedChange::NearlyFull));
    for (name, node) in
        read_component_map(fields.get("etcd.slow_disks"), "member", &cluster.members, sink)
    {
        changes.extend(boolean(node, sink).map(|is_set| SimulatedChange::SlowDisk(name, is_set)));
    }
    for (name, node) in
        read_component_map(fields.get("etcd.damaged"), "member", &cluster.members, sink)
    {
        changes.extend(boolean(node, sink).map(|is_set| SimulatedChange::DamagedWal(name, is_set)));
    }
    let tools = fields.get("etcd.tools").and_then(|node| text(node, sink));
    changes.extend(tools.map(|version| SimulatedChange::Tools(version.to_owned())));
    for (name, node) in read_component_map(fields.get("nodes"), "node", &cluster.nodes, sink) {
        changes.extend(NODE_WORDS.read(node, sink).map(|state| match state {
            Some(state) => SimulatedChange::Node(name, state),
            None => SimulatedChange::Cordoned(name),
        }));
    }
    let api = fields.get("api").and_then(|node| API_WORDS.read(node, sink));
    changes.extend(api.map(SimulatedChange::Api));
    let planes = &cluster.control_planes;
    for (name, node) in
        read_component_map(fields.get("control_planes"), "control plane", planes, sink)
    {
        changes
            .extend(PLANE_WORDS.read(node, sink).map(|state| SimulatedChange::Plane(name, state)));
    }
    changes.extend(
        fields.get("blind").and_then(|node| boolean(node, sink)).map(SimulatedChange::Isolated),
    );
    changes.extend(parse_machine_changes(&mut fields, cluster, sink));
    changes.extend(parse_certificate_changes(&mut fields, cluster, sink));
    fields.finish(sink);
    Some(ScenarioEventKind::State(changes))
}

/// Reads the changes to machines, their power controllers and the conditions of their nodes.
fn parse_machine_changes(
    fields: &mut MapReader<'_>,
    cluster: &ScenarioCluster,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<SimulatedChange> {
    let (machines, mut changes) = (cluster.machine_names(), Vec::new());
    for (name, node) in
        read_component_map(fields.get("machines"), "member or node", &machines, sink)
    {
        let state = MACHINE_WORDS.read(node, sink);
        changes.extend(state.map(|state| SimulatedChange::Machine(name, state)));
    }
    let controllers = fields.get("power_controllers");
    for (name, node) in read_component_map(controllers, "power controller", &cluster.power, sink) {
        let state = CONTROLLER_WORDS.read(node, sink);
        changes.extend(state.map(|state| SimulatedChange::Controller(name, state)));
    }
    for (name, node) in
        read_component_map(fields.get("stateful_pods"), "node", &cluster.nodes, sink)
    {
        changes.extend(boolean(node, sink).map(|has| SimulatedChange::StatefulPod(name, has)));
    }
    for (name, node) in read_component_map(fields.get("conditions"), "node", &cluster.nodes, sink) {
        let Some(mut conditions) = MapReader::of(node, sink) else { continue };
        for (key, status) in conditions.take_remaining() {
            let change = |holds| SimulatedChange::Condition(name.clone(), key.name.clone(), holds);
            changes.extend(boolean(status, sink).map(change));
        }
    }
    changes
}

/// Reads the changes to the members' certificates and to quorate's own.
fn parse_certificate_changes(
    fields: &mut MapReader<'_>,
    cluster: &ScenarioCluster,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<SimulatedChange> {
    let mut changes = Vec::new();
    for (name, node) in
        read_component_map(fields.get("certificates"), "member", &cluster.members, sink)
    {
        let state = CERTIFICATE_WORDS.read(node, sink);
        changes.extend(state.map(|state| SimulatedChange::Certificates(name, state)));
    }
    let is_own_expired = fields.get("own_certificate_expired").and_then(|node| boolean(node, sink));
    changes.extend(is_own_expired.map(SimulatedChange::OwnCertificateExpired));
    changes
}

/// Reads a map whose keys must be `known` components of the cluster.
fn read_component_map<'n>(
    node: Option<&'n Node>,
    what: &str,
    known: &[String],
    sink: &mut DiagnosticSink<'_>,
) -> Vec<(String, &'n Node)> {
    let Some(mut fields) = node.and_then(|node| MapReader::of(node, sink)) else {
        return Vec::new();
    };
    let pairs = fields.take_remaining().into_iter();
    let pairs = pairs.filter(|(key, _)| check_known_name(&key.name, &key.span, what, known, sink));
    pairs.map(|(key, node)| (key.name.clone(), node)).collect()
}

fn parse_member_state(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<SimulatedMemberState> {
    let lag = node.as_str().and_then(|word| word.strip_prefix("laggard(")?.strip_suffix(')'));
    match lag.and_then(|lag| lag.parse::<u32>().ok()).filter(|lag| *lag < REVISIONS_MAX) {
        Some(lag) => Some(SimulatedMemberState::Laggard(lag.into())),
        None => MEMBER_WORDS.read(node, sink),
    }
}

/// Reads an `alert` event. The `cluster` label defaults to the scenario's cluster.
fn parse_alert_event(
    node: &Node,
    cluster: &ScenarioCluster,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ScenarioEventKind> {
    let AlertKeys { labels, annotations, status, copies } = AlertKeys::read(node, sink)?;
    // An alert with invalid labels still counts as the entry's event.
    let mut given = node.get("labels").map(|_| labels.unwrap_or_default())?;
    given.entry("cluster".into()).or_insert_with(|| cluster.name.to_string());
    let copy = |nth: u32| {
        let mut labels = given.clone();
        labels.insert("copy".into(), nth.to_string());
        Labels::new(labels)
    };
    let all = copies.map_or_else(|| vec![Labels::new(&given)], |all| (1..=all).map(copy).collect());
    Some(ScenarioEventKind::Alerts(all, status, annotations.map(Labels::new)))
}

fn parse_fail_event(
    node: &Node,
    catalogue: &Catalogue,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ScenarioEventKind> {
    let FailKeys { action, error, times } = FailKeys::read(node, sink)?;
    let actions: Vec<&str> = catalogue.keys().copied().collect();
    let action = read_known_name(action?, "action", &actions, sink)?.to_owned();
    Some(ScenarioEventKind::Fail { action, error: ErrorKind::parse(error)?, times })
}
