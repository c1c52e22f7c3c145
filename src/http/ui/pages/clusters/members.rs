//! The etcd members of a cluster, as a quorum diagram and as a list.

use std::f64::consts::TAU;

use maud::{Markup, html};

use crate::{
    auth::identity::CallerIdentity,
    ui::{
        commands,
        pages::{nodes::render_power, non_empty, short_names::shorten},
        widgets::{
            badge, card, condition_badge, definition_entry, level_css_class, state_css_class,
            text_with_code_spans, timestamp,
        },
    },
};
use quorate_domain::{cell::Cell, etcd::verdict::MemberState, rules::response::Role};
use quorate_explain::{ClusterView, MemberView, condition::Condition};

const DIAGRAM_RADIUS: f64 = 76.0;

/// The state of a member that has exited and still has its own data.
const STOPPED_INTACT_STATE: &str = "stopped_intact";

/// Renders nothing for a cluster without members.
pub(crate) fn quorum_diagram(cell: &Cell, cluster: &ClusterView) -> Markup {
    if cluster.members.is_empty() {
        return html! {};
    }
    let problems = cell.problems(cluster.looked_at.unwrap_or_default());
    let condition = Condition::new(cell, problems.iter().filter(|it| it.kind.is_about_etcd()));
    let (alive, voters) = (cluster.alive, cluster.voters);
    let count = f64::from(u32::try_from(cluster.members.len()).unwrap_or(u32::MAX));
    let body = html! {
        figure.quorum {
            svg.(level_css_class(condition.level)) viewBox="-150 -120 300 240" role="img" aria-label={ (alive) " of " (voters) " voters up" } {
                circle.ring r=(DIAGRAM_RADIUS) {}
                text.count y="0" { (alive) " of " (voters) }
                text y="18" { "voters up" }
                @for (index, (member, short)) in (0_u32..).zip(with_short_names(cluster)) {
                    (diagram_marker(member, display_state(cell, member), &short, TAU * f64::from(index) / count))
                }
            }
            figcaption {
                (condition_badge(condition)) " Quorum needs " (voters / 2 + 1) "."
                @if let Some(leader) = &cluster.leader { " " (leader) " is the leader." }
                @if cluster.members.iter().any(|member| member.quiesced) {
                    p { "Members under repair are shown as last probed." }
                }
            }
        }
    };
    card("Current quorum", body)
}

fn with_short_names(cluster: &ClusterView) -> impl Iterator<Item = (&MemberView, String)> {
    let names: Vec<_> = cluster.members.iter().map(|member| member.name.as_str()).collect();
    cluster.members.iter().zip(shorten(&names))
}

/// The state to display for a member. A `gone` member that still has its data, and so only needs to be started, is
/// shown as `stopped_intact`.
fn display_state<'a>(cell: &Cell, member: &'a MemberView) -> &'a str {
    let judged = cell.last_observation().and_then(|look| look.judgement.members.get(&member.name));
    let is_intact = judged.is_some_and(MemberState::is_stopped_intact);
    if member.state == "gone" && is_intact { STOPPED_INTACT_STATE } else { &member.state }
}

fn diagram_marker(member: &MemberView, state: &str, short: &str, angle: f64) -> Markup {
    let (x, y) = (DIAGRAM_RADIUS * angle.sin(), -DIAGRAM_RADIUS * angle.cos());
    let symbol = match state {
        "alive" if member.leader == Some(true) => "★",
        "alive" => "✓",
        "unknown" => "?",
        STOPPED_INTACT_STATE => "■",
        _ => "✕",
    };
    html! {
        g.(state_css_class(state)).nonvoter[member.role != "voter"] transform=(format!("translate({x:.1} {y:.1})")) {
            title { (member.name) ": " (member.why) }
            circle r="20" {}
            text.symbol y="6" { (symbol) }
            text x=(format!("{:.1}", x / 4.0)) y=(if y < 0.0 { -28 } else { 37 }) { (short) }
        }
    }
}

/// Renders nothing for a cluster without members.
pub(crate) fn members_card(
    identity: &CallerIdentity,
    cell: &Cell,
    cluster: &ClusterView,
) -> Markup {
    if cluster.members.is_empty() {
        return html! {};
    }
    let stopped = cluster.members.iter().filter(|member| needs_start(cell, member));
    let stopped: Vec<_> = stopped.map(|member| &member.name).collect();
    let body = html! {
        ul.rows { @for (member, short) in with_short_names(cluster) { (member_row(identity, cell, cluster, member, &short)) } }
        @if !stopped.is_empty() && can_start(identity, cell) { (commands::start_dialog(cluster, &stopped)) }
    };
    card("Members", body)
}

fn needs_start(cell: &Cell, member: &MemberView) -> bool {
    display_state(cell, member) == STOPPED_INTACT_STATE && member.role == "voter"
}

/// Whether to offer the start button. It is not offered without access to the hosts, or while a run
/// that may change the control plane is open, because such runs take turns.
fn can_start(identity: &CallerIdentity, cell: &Cell) -> bool {
    identity.caller.role >= Role::Operator
        && cell.setup.rules.playbooks.contains_key(commands::START_PLAYBOOK)
        && cell.inventory().etcd.reaches_member_hosts()
        && cell.state.control_plane_run().is_none()
}

/// The controls for a stopped member. The start button comes first, because starting loses nothing. Attesting that the
/// member is lost gives up its data, so that control comes second and is collapsed.
fn start_or_attest_controls(
    identity: &CallerIdentity,
    cell: &Cell,
    cluster: &ClusterView,
    member: &MemberView,
    short: &str,
) -> Markup {
    html! {
        @if cluster.cluster_wide_repair().is_none() {
            div.notice.info.title {
                span { "Start this member again. That loses no data." }
                @if can_start(identity, cell) { div.actions { (commands::start_button()) } }
            }
        }
        @if identity.caller.role >= Role::Approver {
            details id={ "attest-" (member.name) } {
                summary { "If it cannot be started" }
                div.actions { (commands::attest_control(cluster, &member.name, short)) }
            }
        }
    }
}

fn member_row(
    identity: &CallerIdentity,
    cell: &Cell,
    cluster: &ClusterView,
    member: &MemberView,
    short: &str,
) -> Markup {
    let attested = cluster.attested.iter().find(|one| one.member == member.name);
    let needs_start = needs_start(cell, member) && attested.is_none();
    let role = match member.role.as_str() {
        _ if member.leader == Some(true) => "Leader",
        "voter" => "Voter",
        "learner" => "Learner",
        _ => "Not a voter",
    };
    html! {
        li.member id={ "member-" (member.name) } {
            div.title {
                strong { (member.name) } (badge(display_state(cell, member)))
                span.muted {
                    (role)
                    @if let Some(host) = non_empty(member.host.as_str()) { " on " (host) }
                    @if let Some(revision) = member.revision { ", revision " (revision) }
                }
                @if identity.caller.role >= Role::Approver {
                    div.actions {
                        @if attested.is_some() {
                            (commands::revoke_attestation_control(cluster, &member.name, short))
                        } @else if member.state != "alive" && !needs_start {
                            (commands::attest_control(cluster, &member.name, short))
                        }
                    }
                }
            }
            p { (text_with_code_spans(&member.why)) }
            @if let Some(database) = member.describe_database() { p.muted { "Database: " (database) } }
            @if let Some(power) = &member.power { (render_power(power)) }
            @if needs_start { (start_or_attest_controls(identity, cell, cluster, member, short)) }
            @if let Some(attested) = attested {
                p.notice.warn { "Attested lost by " (attested.by) " until " (timestamp(attested.until)) ": " (attested.reason) }
            }
            details id={ "probes-" (member.name) } {
                summary { "Probes" }
                dl.facts {
                    @for reading in &member.readings {
                        (definition_entry(&reading.probe, Some(html! {
                            (reading.value.clone().or_else(|| Some(reading.cause.as_ref()?.replace('_', " "))).unwrap_or_default())
                            @if let Some(detail) = &reading.detail { small { (detail) } }
                        })))
                    }
                }
            }
        }
    }
}
