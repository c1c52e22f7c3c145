//! A node's power state and problems.

use maud::{Markup, html};

use crate::ui::widgets::{badge, card, relative_time};
use quorate_domain::base::time::Time;
use quorate_explain::{NodeView, PowerView, WhyView};

/// The card of an incident's node. Renders nothing for a node without a power state or problems.
pub(crate) fn node_card(why: &WhyView, now: Time) -> Markup {
    let node = why.node().filter(|node| node.has_problems() || node.relevant_power().is_some());
    let Some(node) = node else { return html! {} };
    card("Node", html! { p { (badge(&node.verdict)) " " (node.why) } (render_details(node, now)) })
}

/// One paragraph for the power state, and one for each problem.
pub(crate) fn render_details(node: &NodeView, now: Time) -> Markup {
    html! {
        @if let Some(power) = node.relevant_power() { (render_power(power)) }
        @for problem in &node.problems {
            p {
                strong { (problem.condition) }
                @if let Some(condition) = node.condition_of(problem) {
                    " is " (condition.status)
                    @if !condition.reason.is_empty() { " (" (condition.reason) ")" }
                    @if let Some(since) = condition.since { ", changed " (relative_time(since, now)) }
                }
                ". Remedy: " (problem.remedy) "."
            }
        }
    }
}

pub(crate) fn render_power(power: &PowerView) -> Markup {
    html! { p { strong { "Power: " } (power.describe()) } }
}
