//! Parses the `guards` of a response.

use std::time::Duration;

use super::DURATION_RANGE;
use crate::rules::{
    codes,
    form::ValueSchema,
    keys::{Keys as _, forms::Form, keys},
    response::{AttemptLimit, Backoff, Guards, MaxUnhealthy, NodeLimit},
    yaml::{
        Node, ScalarValue, YamlValue,
        read::{Bounds, DiagnosticSink},
    },
};

/// The allowed range of `backoff.initial` and `backoff.max`. Less than a second is effectively no delay.
const BACKOFF_DELAY_RANGE: Bounds<Duration> = Duration::from_secs(1)..=Duration::from_hours(24);
/// A factor below 1 would shorten the wait after each failure.
const BACKOFF_FACTOR_RANGE: Bounds<f64> = 1.0..=10.0;
/// The allowed range of a node count. The maximum exceeds the size of any cluster.
pub(in crate::rules) const NODE_COUNT_RANGE: Bounds<u32> = 0..=100_000;
const UNHEALTHY_NODES: CountOrPercentage =
    CountOrPercentage(NODE_COUNT_RANGE, "a percentage, such as 40%");

keys! {
    pub(in crate::rules) struct GuardKeys<'n> {
        /// How long the subject must be unhealthy before a repair starts.
        tolerance: Option<Duration> = optional(DURATION_RANGE).documented_duration(Guards::default().tolerance);
        /// The minimum time between a successful repair and the next repair.
        cooldown: Option<Duration> = optional(DURATION_RANGE).documented_duration(Guards::default().cooldown);
        /// The delay after a failed attempt.
        backoff: Option<&'n Node> = optional(BackoffKeys::schema);
        /// How many repairs are attempted before the incident is escalated.
        attempts: AttemptKeys = section();
        /// For node responses: no node is repaired while more than this many are unhealthy. A single value applies to
        /// both the cluster and each zone.
        max_unhealthy_nodes: Option<&'n Node> = optional(Either(UNHEALTHY_NODES, UnhealthyKeys::schema));
    }

    struct BackoffKeys {
        /// The delay after the first failure.
        initial: Option<Duration> =
            optional(BACKOFF_DELAY_RANGE).documented_duration(Guards::default().backoff.initial);
        /// The factor by which each further failure multiplies the delay.
        factor: Option<f64> = optional(BACKOFF_FACTOR_RANGE).documented_default(Guards::default().backoff.factor);
        /// The maximum delay.
        max: Option<Duration> = optional(BACKOFF_DELAY_RANGE).documented_duration(Guards::default().backoff.max);
        /// The random variation of the delay, as a fraction.
        jitter: Option<f64> = optional(0.0..=1.0).documented_default(Guards::default().backoff.jitter);
    }

    pub(in crate::rules) struct AttemptKeys {
        /// The maximum number of attempts. All rungs of one incident count as one attempt.
        max: Option<u32> = optional(1..=100).documented_default(Guards::default().attempts.max);
        /// The period over which attempts are counted.
        per: Option<Duration> = optional(Duration::from_mins(1)..=Duration::from_hours(30 * 24))
            .documented_duration(Guards::default().attempts.per);
        /// What happens at the limit. `escalate` hands the incident to an operator.
        _then: () = or([("escalate", ())], "escalate");
    }

    struct UnhealthyKeys {
        /// The limit for the whole cluster.
        cluster: Option<NodeLimit> = optional(UNHEALTHY_NODES);
        /// The limit for each zone.
        zone: Option<NodeLimit> = optional(UNHEALTHY_NODES);
    }
}

/// Reads `guards`. Omitted keys keep their values from `base`.
pub(in crate::rules) fn read(
    node: &Node,
    base: &Guards,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Guards> {
    let keys = GuardKeys::read(node, sink)?;
    let backoff = keys.backoff.and_then(|node| parse_backoff(node, base.backoff, sink));
    let limits = base.max_unhealthy_nodes;
    let unhealthy =
        keys.max_unhealthy_nodes.and_then(|node| parse_max_unhealthy(node, limits, sink));
    Some(Guards {
        tolerance: keys.tolerance.unwrap_or(base.tolerance),
        cooldown: keys.cooldown.unwrap_or(base.cooldown),
        backoff: backoff.unwrap_or(base.backoff),
        attempts: AttemptLimit {
            max: keys.attempts.max.unwrap_or(base.attempts.max),
            per: keys.attempts.per.unwrap_or(base.attempts.per),
        },
        max_unhealthy_nodes: unhealthy.unwrap_or(limits),
    })
}

fn parse_backoff(node: &Node, base: Backoff, sink: &mut DiagnosticSink<'_>) -> Option<Backoff> {
    let keys = BackoffKeys::read(node, sink)?;
    let backoff = Backoff {
        initial: keys.initial.unwrap_or(base.initial),
        factor: keys.factor.unwrap_or(base.factor),
        max: keys.max.unwrap_or(base.max),
        jitter: keys.jitter.unwrap_or(base.jitter),
    };
    if let Some(max) = node.get("max").filter(|_| backoff.max < backoff.initial) {
        sink.add(&codes::OUT_OF_RANGE, &max.span, "`max` is shorter than `initial`");
    }
    Some(backoff)
}

/// Reads `max_unhealthy_nodes`: one limit for both the cluster and each zone, or `{cluster, zone}`.
fn parse_max_unhealthy(
    node: &Node,
    base: MaxUnhealthy,
    sink: &mut DiagnosticSink<'_>,
) -> Option<MaxUnhealthy> {
    if !matches!(node.kind, YamlValue::Map(_)) {
        let limit = UNHEALTHY_NODES.read(node, sink);
        return Some(MaxUnhealthy { cluster: limit, zone: limit });
    }
    let UnhealthyKeys { cluster, zone } = UnhealthyKeys::read(node, sink)?;
    Some(MaxUnhealthy { cluster: cluster.or(base.cluster), zone: zone.or(base.zone) })
}

/// The form of a node limit, such as `3` or `40%`. It has the range of a count, whose start is also the lowest
/// percentage, and the reference's words for a percentage.
pub(in crate::rules) struct CountOrPercentage(pub Bounds<u32>, pub &'static str);

impl Form<'_> for CountOrPercentage {
    type Value = NodeLimit;

    fn schema(&self) -> ValueSchema {
        let Self(count_range, description) = self;
        ValueSchema::Either(vec![
            count_range.schema(),
            ValueSchema::Text(description, Some("^[0-9]+%$")),
        ])
    }

    fn read(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<NodeLimit> {
        let Self(count_range, _) = self;
        if matches!(node.kind, YamlValue::Scalar(ScalarValue::Int(_), _)) {
            return Some(NodeLimit::Nodes(count_range.read(node, sink)? as usize));
        }
        let (got, least) = (node.as_str().unwrap_or_default(), *count_range.start() as usize);
        let message = match got.strip_suffix('%').and_then(|digits| digits.parse().ok()) {
            Some(percent) if (least..=100).contains(&percent) => {
                return Some(NodeLimit::Percent(percent));
            }
            Some(_) => format!("`{got}` is out of range"),
            None => "a whole number without quotes, or a percentage, was expected here".to_owned(),
        };
        let help = format!("use a number such as 3, or {least}% to 100%");
        sink.add_help(&codes::BAD_UNIT, &node.span, message, help);
        None
    }
}
