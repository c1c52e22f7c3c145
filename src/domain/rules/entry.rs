//! Readers for the cluster settings that the inventory and scenarios share.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use super::{
    codes,
    form::{ValueSchema, alternative_key, optional_key, required_key},
    response::parse::guards::{NODE_COUNT_RANGE, parse_node_limit},
    yaml::{
        Node,
        read::{
            DiagnosticSink, MapReader, NamingConvention, duration, first_line_span, int, list,
            read_keyword, text,
        },
    },
};
use crate::{
    base::id::PlaybookName,
    inventory::{DisruptionBudget, LossBudget, Mode, PolicyEntry, Triggers},
    node::labels::LabelSelector,
};

/// The allowed range of `loss_budget.window`: from one second to one day.
const LOSS_WINDOW_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_hours(24);

/// Reads a map of label names to string values.
pub fn labels(node: &Node, sink: &mut DiagnosticSink<'_>) -> BTreeMap<String, String> {
    let Some(mut fields) = MapReader::of(node, sink) else { return BTreeMap::new() };
    let pairs = fields.take_remaining().into_iter();
    pairs
        .filter_map(|(key, value)| Some((key.name.clone(), text(value, sink)?.to_owned())))
        .collect()
}

/// Reads a loss budget: either `{revisions: 100}` or `{window: 30s}`.
pub fn loss_budget(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<LossBudget> {
    let mut fields = MapReader::of(node, sink)?;
    let [revisions, window] = ["revisions", "window"].map(|key| fields.get(key));
    let span = fields.span.clone();
    fields.finish(sink);
    match (revisions, window) {
        (Some(revisions), None) => {
            int(revisions, &(0..=i64::MAX), sink).map(i64::unsigned_abs).map(LossBudget::Revisions)
        }
        (None, Some(window)) => duration(window, &LOSS_WINDOW_RANGE, sink).map(LossBudget::Window),
        (Some(_), Some(_)) | (None, None) => {
            let message = "one of `revisions` and `window` was expected here";
            let help = "for example, `{window: 30s}` accepts the loss of up to 30s of writes";
            sink.add_help(&codes::MISSING_KEY, &first_line_span(sink.text(), &span), message, help);
            None
        }
    }
}

/// The schema of the value that [`loss_budget`] reads.
#[rustfmt::skip]
pub fn loss_budget_schema() -> ValueSchema {
    ValueSchema::Keys(vec![
        alternative_key("window", ValueSchema::Duration(LOSS_WINDOW_RANGE), "The longest period of writes that may be lost."),
        alternative_key("revisions", ValueSchema::Int(0..=i64::MAX), "The most revisions that may be lost, compared with the upper \
            bound of the loss. Requires `etcd.write_rate_max`."),
    ])
}

/// Reads a disruption budget. Omitted keys keep their defaults.
pub fn disruption_budget(node: &Node, sink: &mut DiagnosticSink<'_>) -> DisruptionBudget {
    let usual = DisruptionBudget::default();
    let Some(mut fields) = MapReader::of(node, sink) else { return usual };
    let [nodes, per_zone, per_hour] = ["nodes", "per_zone", "per_hour"]
        .map(|key| parse_node_limit(fields.get(key)?, &NODE_COUNT_RANGE, sink));
    fields.finish(sink);
    DisruptionBudget {
        nodes: nodes.unwrap_or(usual.nodes),
        per_zone,
        per_hour: per_hour.unwrap_or(usual.per_hour),
    }
}

/// The schema of the value that [`disruption_budget`] reads.
#[rustfmt::skip]
pub fn disruption_budget_schema() -> ValueSchema {
    let limit = || ValueSchema::Either(vec![ValueSchema::unsigned_int(NODE_COUNT_RANGE), ValueSchema::Text("a percentage, such as 10%", Some("^[0-9]+%$"))]);
    ValueSchema::Keys(vec![
        optional_key("nodes", limit(), "How many nodes may be out of service at once. A percentage above 0 allows at least one.").with_default("10%"),
        optional_key("per_zone", limit(), "How many nodes of one zone may be out of service at once. Whatever its value, ready \
            nodes are disrupted in one zone at a time."),
        optional_key("per_hour", limit(), "How many nodes may be disrupted in an hour before the circuit breaker trips. A percentage \
            above 0 allows at least two.").with_default("10%"),
    ])
}

/// Reads `triggers`, such as `[alerts, probes]`.
pub fn triggers(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Triggers> {
    let items = list(node, sink)?;
    if items.is_empty() {
        let help = "use `[alerts, probes]`; to start no repairs, set `mode: observe`";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, "`triggers` is empty", help);
    }
    let words: Vec<_> =
        items.iter().filter_map(|item| read_keyword(item, Triggers::WORDS, sink)).collect();
    match (words.contains(&"alerts"), words.contains(&"probes")) {
        (true, true) => Some(Triggers::Both),
        (true, false) => Some(Triggers::Alerts),
        (false, true) => Some(Triggers::Probes),
        (false, false) => None,
    }
}

/// The schema of the value that [`triggers`] reads.
pub fn triggers_schema() -> ValueSchema {
    ValueSchema::non_empty_list(ValueSchema::one_of_strings(Triggers::WORDS))
}

/// Reads `policy`. Its playbooks are checked once the rules are loaded.
pub fn policy(node: &Node, sink: &mut DiagnosticSink<'_>) -> Vec<PolicyEntry> {
    let items = list(node, sink).unwrap_or_default();
    items.iter().filter_map(|item| policy_entry(item, sink)).collect()
}

fn policy_entry(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<PolicyEntry> {
    let mut fields = MapReader::of(node, sink)?;
    let (named, nodes) = (fields.get("playbooks"), fields.get("nodes"));
    let mode_at = fields.require("mode", sink);
    fields.finish(sink);
    let items = named.and_then(|node| list(node, sink));
    if let Some(node) = named.filter(|_| items.is_some_and(<[Node]>::is_empty)) {
        let help = "name a playbook, or remove `playbooks` to match all";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, "`playbooks` is empty", help);
    }
    let each = items.unwrap_or_default().iter();
    let each = each.filter_map(|item| NamingConvention::Kebab.read(item, sink));
    let playbooks = each.map(PlaybookName::from).collect();
    let nodes = nodes.and_then(|node| {
        let parsed = LabelSelector::parse(text(node, sink)?);
        let help = "write it as for `kubectl get nodes -l`, such as \"role=database\" or \"pool in (web, batch), !gpu\"";
        let report = |error| sink.add_help(&codes::BAD_SELECTOR, &node.span, format!("invalid selector: {error}"), help);
        parsed.map_err(report).ok()
    });
    let mode = Mode::parse(read_keyword(mode_at?, &Mode::ALL.map(Mode::label), sink)?)?;
    if mode == Mode::Auto && named.is_none() {
        let help = "add `playbooks: [NAME, …]`; `quorate policy` lists the names";
        let message = "`mode: auto` must name its playbooks";
        sink.add_help(&codes::MISSING_KEY, &mode_at?.span, message, help);
    }
    Some(PolicyEntry { playbooks, nodes, mode })
}

/// The schema of the value that [`policy`] reads.
#[rustfmt::skip]
pub fn policy_schema() -> ValueSchema {
    ValueSchema::list(ValueSchema::Keys(vec![
        optional_key("playbooks", ValueSchema::non_empty_list(ValueSchema::name(NamingConvention::Kebab)), "The playbooks that the entry \
            applies to. By default, all. Required with `mode: auto`."),
        optional_key("nodes", ValueSchema::TEXT, "A Kubernetes label selector. The entry then applies only to runs about such a node."),
        required_key("mode", ValueSchema::one_of_strings(&Mode::ALL.map(Mode::label)), "`auto` runs unattended, `propose` requests \
            approval, and `observe` turns the repair off."),
    ]))
}
