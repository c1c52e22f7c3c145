//! Reads the settings that a cluster's entry in the inventory shares with a scenario's `cluster`.

use std::{ops::RangeInclusive, time::Duration};

use super::{
    codes,
    form::{ValueSchema, alternative_key},
    keys::{
        Keys as _,
        forms::{AtLeastOne, Form as _, List, NonEmpty, Parsed, parsed},
        keys,
    },
    response::{
        NodeLimit,
        parse::guards::{CountOrPercentage, NODE_COUNT_RANGE},
    },
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, duration, first_line_span, int, text},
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

const NODE_LIMIT: CountOrPercentage =
    CountOrPercentage(NODE_COUNT_RANGE, "a percentage, such as 10%");

/// A loss budget: either `{revisions: 100}` or `{window: 30s}`.
pub const LOSS_BUDGET: Parsed<LossBudget, fn() -> ValueSchema> =
    parsed(loss_budget_schema, loss_budget);
/// A disruption budget. Omitted keys keep their defaults.
pub const DISRUPTION_BUDGET: Parsed<DisruptionBudget, fn() -> ValueSchema> =
    parsed(DisruptionKeys::schema, disruption_budget);
/// A list such as `[alerts, probes]`.
pub const TRIGGERS: Parsed<Triggers, NonEmpty<&[&str]>> =
    parsed(NonEmpty(Triggers::WORDS), triggers);
/// The entries of `policy`. Their playbooks are checked once the rules are loaded.
pub const POLICY: List<Parsed<PolicyEntry, fn() -> ValueSchema>> =
    List(parsed(PolicyKeys::schema, policy_entry));

keys! {
    struct DisruptionKeys {
        /// How many nodes may be out of service at once. A percentage above 0 allows at least one.
        nodes: Option<NodeLimit> = optional(NODE_LIMIT).documented_default("10%");
        /// How many nodes of one zone may be out of service at once. Whatever its value, ready nodes are disrupted in
        /// one zone at a time.
        per_zone: Option<NodeLimit> = optional(NODE_LIMIT);
        /// How many nodes may be disrupted in an hour before the circuit breaker trips. A percentage above 0 allows at
        /// least two.
        per_hour: Option<NodeLimit> = optional(NODE_LIMIT).documented_default("10%");
    }

    struct PolicyKeys<'n> {
        /// The playbooks that the entry applies to. By default, all. Required with `mode: auto`.
        playbooks: Option<Vec<&'n str>> = optional(AtLeastOne(
            List(KEBAB_NAME),
            "`playbooks` is empty",
            "name a playbook, or remove `playbooks` to match all",
        ));
        /// A Kubernetes label selector. The entry then applies only to runs about such a node.
        nodes: Option<LabelSelector> = optional(parsed(TEXT, label_selector));
        /// `auto` runs unattended, `propose` requests approval, and `observe` turns the repair off.
        mode: Option<Mode> = required(one_of(Mode::ALL, Mode::label));
    }
}

fn loss_budget(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<LossBudget> {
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

#[rustfmt::skip]
fn loss_budget_schema() -> ValueSchema {
    ValueSchema::Keys(vec![
        alternative_key("window", ValueSchema::Duration(LOSS_WINDOW_RANGE), "The longest period of writes that may be lost."),
        alternative_key("revisions", ValueSchema::Int(0..=i64::MAX), "The most revisions that may be lost, compared with the upper \
            bound of the loss. Requires `etcd.write_rate_max`."),
    ])
}

fn disruption_budget(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<DisruptionBudget> {
    let (keys, defaults) = (DisruptionKeys::read(node, sink)?, DisruptionBudget::default());
    Some(DisruptionBudget {
        nodes: keys.nodes.unwrap_or(defaults.nodes),
        per_zone: keys.per_zone,
        per_hour: keys.per_hour.unwrap_or(defaults.per_hour),
    })
}

fn triggers(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Triggers> {
    let help = "use `[alerts, probes]`; to start no repairs, set `mode: observe`";
    let words = AtLeastOne(List(Triggers::WORDS), "`triggers` is empty", help).read(node, sink)?;
    match (words.contains(&"alerts"), words.contains(&"probes")) {
        (true, true) => Some(Triggers::Both),
        (true, false) => Some(Triggers::Alerts),
        (false, true) => Some(Triggers::Probes),
        (false, false) => None,
    }
}

fn policy_entry(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<PolicyEntry> {
    let PolicyKeys { playbooks, nodes, mode } = PolicyKeys::read(node, sink)?;
    if mode? == Mode::Auto && node.get("playbooks").is_none() {
        let help = "add `playbooks: [NAME, …]`; `quorate policy` lists the names";
        let message = "`mode: auto` must name its playbooks";
        sink.add_help(&codes::MISSING_KEY, &node.get("mode")?.span, message, help);
    }
    let playbooks = playbooks.into_iter().flatten().map(PlaybookName::from).collect();
    Some(PolicyEntry { playbooks, nodes, mode: mode? })
}

fn label_selector(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<LabelSelector> {
    let parsed = LabelSelector::parse(text(node, sink)?);
    let help = "write it as for `kubectl get nodes -l`, such as \"role=database\" or \"pool in (web, batch), !gpu\"";
    let report = |error| {
        sink.add_help(&codes::BAD_SELECTOR, &node.span, format!("invalid selector: {error}"), help);
    };
    parsed.map_err(report).ok()
}
