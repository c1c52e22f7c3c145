//! A cluster's health over time: one bar each for etcd, the API servers and the nodes.

use std::{cmp::Reverse, time::Duration};

use maud::{Markup, html};

use crate::{
    error::Refusal,
    ui::{
        pages::{PERIODS, invalid_param_error, non_empty},
        widgets::{card, format_seconds, state_label, table, timestamp},
    },
};
use quorate_domain::{
    base::time::{Time, parse_duration},
    cell::Cell,
    journal::{health::ClusterComponent, health_history::UnhealthyPeriod},
};

const DEFAULT_PERIOD: &str = "7d";

/// The most failures that are listed below the chart.
const FAILURES_MAX: usize = 20;

/// The width of a bar, in the units of its `viewBox`.
const BAR_WIDTH: u128 = 1000;

/// The smallest width of a mark, so that a short failure stays visible.
const MARK_WIDTH_MIN: u128 = 8;

/// The time range of the chart.
pub(crate) struct ChartWindow<'a> {
    /// The length as written in the address.
    since: &'a str,
    from: Time,
    until: Time,
}

impl<'a> ChartWindow<'a> {
    pub(crate) fn parse(since: &'a str, now: Time) -> Result<Self, Refusal> {
        let since = non_empty(since).unwrap_or(DEFAULT_PERIOD);
        let length = parse_duration(since).ok().filter(|length| !length.is_zero());
        let length = length.ok_or_else(|| invalid_param_error("since", since))?;
        Ok(Self { since, from: now.before(length), until: now })
    }

    /// The parts of the window that the periods cover, in order and without overlaps.
    fn covered_spans<'p>(
        &self,
        periods: impl Iterator<Item = &'p UnhealthyPeriod>,
    ) -> Vec<(Time, Time)> {
        let mut spans: Vec<_> =
            periods.map(|it| (it.from.max(self.from), it.until.min(self.until))).collect();
        spans.sort_unstable();
        let mut merged: Vec<(Time, Time)> = Vec::new();
        for (from, until) in spans {
            match merged.last_mut() {
                Some(last) if from <= last.1 => last.1 = last.1.max(until),
                _ => merged.push((from, until)),
            }
        }
        merged
    }

    /// The left edge and the width of a span's mark.
    fn mark(&self, (from, until): (Time, Time)) -> (u128, u128) {
        let length = self.until.since(self.from).as_millis();
        let scale = |span: Duration| span.as_millis() * BAR_WIDTH / length;
        let width = scale(until.since(from)).clamp(MARK_WIDTH_MIN, BAR_WIDTH);
        (scale(from.since(self.from)).min(BAR_WIDTH - width), width)
    }
}

/// Renders nothing for a cluster with neither etcd nor Kubernetes.
pub(crate) fn health_card(cell: &Cell, window: &ChartWindow<'_>) -> Markup {
    let mut bars = Vec::new();
    if cell.inventory().has_etcd() {
        bars.push("etcd");
    }
    if cell.inventory().kubernetes.is_some() {
        bars.extend(["API servers", "Nodes"]);
    }
    if bars.is_empty() {
        return html! {};
    }
    let (history, now) = (&cell.state.health_history, window.until);
    let current = cell.state.health.iter().map(|(part, it)| UnhealthyPeriod::new(part, it, now));
    let mut periods: Vec<_> = current.chain(history.periods.iter().cloned()).collect();
    periods.retain(|it| it.until > window.from && bars.contains(&bar_name(&it.component)));
    periods.sort_by_key(|it| Reverse((it.until, it.from)));
    let has_single_voter =
        cell.last_observation().is_some_and(|it| it.judgement.quorum.label() == "single");
    let body = html! {
        nav.periods aria-label="Period" {
            @for (value, name) in PERIODS {
                a href={ "?since=" (value) "#health" } aria-current=[(value == window.since).then_some("true")] { (name) }
            }
        }
        @for name in bars { (render_bar(name, &periods, window)) }
        div.axis {
            span { (window.since) " ago" }
            span { span.badge.warn { "Degraded" } " " span.badge.bad { "Critical" } }
            span { "Now" }
        }
        @if has_single_voter { small { "Failures of a single voter are not recorded." } }
        @if let Some(until) = history.incomplete_until.filter(|until| *until > window.from) {
            small { "Failures that ended by " (timestamp(until)) " may be missing." }
        }
        @if !periods.is_empty() { (failure_list(&periods, now)) }
    };
    card("Health", body)
}

fn bar_name(part: &ClusterComponent) -> &'static str {
    match part {
        ClusterComponent::Etcd => "etcd",
        ClusterComponent::Api => "API servers",
        ClusterComponent::Node(_) => "Nodes",
    }
}

/// The colour of a period. As in a cluster's status, a failed node is not critical.
fn css_class(period: &UnhealthyPeriod) -> &'static str {
    let is_of_node = matches!(period.component, ClusterComponent::Node(_));
    if is_of_node || period.verdict == "degraded" { "warn" } else { "bad" }
}

fn render_bar(name: &str, periods: &[UnhealthyPeriod], window: &ChartWindow<'_>) -> Markup {
    let own: Vec<_> = periods.iter().filter(|it| bar_name(&it.component) == name).collect();
    let spans = window.covered_spans(own.iter().copied());
    let total: Duration = spans.iter().map(|(from, until)| until.since(*from)).sum();
    // Critical marks come last, so that they are drawn on top.
    let mut marks = Vec::new();
    for class in ["warn", "bad"] {
        let coloured =
            window.covered_spans(own.iter().copied().filter(|it| css_class(it) == class));
        marks.extend(coloured.into_iter().map(|span| (class, window.mark(span))));
    }
    html! {
        div.health-bar {
            strong { (name) }
            span.muted {
                @if own.is_empty() {
                    "No failure recorded"
                } @else if own.iter().any(|it| it.until == window.until) {
                    "Unhealthy now, and for " (format_seconds(total.as_secs())) " in total"
                } @else {
                    "Was unhealthy for " (format_seconds(total.as_secs())) " in total"
                }
            }
            svg viewBox={ "0 0 " (BAR_WIDTH) " 1" } preserveAspectRatio="none" aria-hidden="true" {
                @for (class, (left, width)) in marks { rect class=(class) x=(left) width=(width) height="1" {} }
            }
        }
    }
}

fn failure_list(periods: &[UnhealthyPeriod], now: Time) -> Markup {
    let rows = periods.iter().take(FAILURES_MAX).map(|period| {
        let subject = match &period.component {
            ClusterComponent::Node(node) => node.as_str(),
            other => bar_name(other),
        };
        let label = state_label(&period.verdict);
        [
            html! { span.wrap { (subject) } },
            html! { span.badge.(css_class(period)) { (label) } },
            timestamp(period.from),
            html! {
                (format_seconds(period.until.since(period.from).as_secs()))
                @if period.until == now { span.muted { " so far" } }
            },
        ]
    });
    html! {
        details #failures {
            summary { "Failures (" (periods.len()) ")" }
            (table(["Component", "State", "From", "Duration"], rows))
            @if periods.len() > FAILURES_MAX { small { "The latest " (FAILURES_MAX) " are listed." } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window() -> ChartWindow<'static> {
        ChartWindow { since: "10s", from: Time(10_000), until: Time(20_000) }
    }

    #[test]
    fn overlapping_periods_count_once() {
        let periods = [(15_000, 16_000), (0, 12_000), (14_000, 18_000)].map(|(from, until)| {
            UnhealthyPeriod {
                component: ClusterComponent::Node("n1".into()),
                verdict: "not_ready".into(),
                from: Time(from),
                until: Time(until),
            }
        });
        let expected = [(Time(10_000), Time(12_000)), (Time(14_000), Time(18_000))];
        assert_eq!(window().covered_spans(periods.iter()), expected);
    }

    #[test]
    fn marks_stay_visible_inside_bar() {
        assert_eq!(window().mark((Time(10_000), Time(20_000))), (0, BAR_WIDTH));
        assert_eq!(window().mark((Time(15_000), Time(17_500))), (500, 250));
        let at_right_edge = (BAR_WIDTH - MARK_WIDTH_MIN, MARK_WIDTH_MIN);
        assert_eq!(window().mark((Time(19_999), Time(20_000))), at_right_edge);
    }
}
