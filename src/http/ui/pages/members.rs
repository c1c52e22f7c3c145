//! The etcd members of a cluster, as a quorum diagram and as a list.

use std::f64::consts::TAU;

use maud::{Markup, html};

use super::{condition::Condition, non_empty};
use crate::{
    auth::identity::Identity,
    ui::{
        commands,
        widgets::{badge, card, fact, timestamp, tone},
    },
    views::{ClusterView, MemberView},
};
use quorate_domain::{cell::Cell, rules::response::Role};

/// The characters of a name that fit into the diagram.
const NAME_MAX: usize = 16;
const RADIUS: f64 = 76.0;

/// Renders nothing for a cluster without members.
pub(super) fn quorum(cell: &Cell, cluster: &ClusterView) -> Markup {
    if cluster.members.is_empty() {
        return html! {};
    }
    let (alive, voters, condition) = (cluster.alive, cluster.voters, Condition::of_etcd(cell));
    let count = f64::from(u32::try_from(cluster.members.len()).unwrap_or(u32::MAX));
    let body = html! {
        figure.quorum {
            svg.(condition.0.tone()) viewBox="-150 -120 300 240" role="img" aria-label={ (alive) " of " (voters) " voters up" } {
                circle.ring r=(RADIUS) {}
                text.count y="0" { (alive) " of " (voters) }
                text y="18" { "voters up" }
                @for (index, member) in (0_u32..).zip(&cluster.members) {
                    (marker(member, TAU * f64::from(index) / count))
                }
            }
            figcaption {
                (condition) " Quorum needs " (voters / 2 + 1) "."
                @if let Some(leader) = &cluster.leader { " " (leader) " is the leader." }
                @if cluster.members.iter().any(|member| member.quiesced) {
                    p { "Members under repair are shown as last probed." }
                }
            }
        }
    };
    card("Current quorum", body)
}

fn marker(member: &MemberView, angle: f64) -> Markup {
    let (x, y) = (RADIUS * angle.sin(), -RADIUS * angle.cos());
    let symbol = match member.state.as_str() {
        "alive" if member.leader == Some(true) => "★",
        "alive" => "✓",
        "unknown" => "?",
        _ => "✕",
    };
    // Members' names usually differ at the end.
    let name = member.name.as_str();
    let cut = name.char_indices().nth_back(NAME_MAX - 1).map_or(0, |(index, _)| index);
    html! {
        g.(tone(&member.state)).nonvoter[member.role != "voter"] transform=(format!("translate({x:.1} {y:.1})")) {
            title { (name) ": " (member.state) }
            circle r="20" {}
            text.symbol y="6" { (symbol) }
            text x=(format!("{:.1}", x / 5.0)) y=(if y < 0.0 { -28 } else { 37 }) { @if cut > 0 { "…" } (&name[cut..]) }
        }
    }
}

/// Renders nothing for a cluster without members.
pub(super) fn list(identity: &Identity, cluster: &ClusterView) -> Markup {
    if cluster.members.is_empty() {
        return html! {};
    }
    card(
        "Members",
        html! { ul.rows { @for member in &cluster.members { (row(identity, cluster, member)) } } },
    )
}

fn row(identity: &Identity, cluster: &ClusterView, member: &MemberView) -> Markup {
    let attested = cluster.attested.iter().find(|one| one.member == member.name);
    let role = match member.role.as_str() {
        _ if member.leader == Some(true) => "Leader",
        "voter" => "Voter",
        "learner" => "Learner",
        _ => "Not a voter",
    };
    html! {
        li id={ "member-" (member.name) } {
            div.title {
                strong { (member.name) } (badge(&member.state))
                span.muted {
                    (role)
                    @if let Some(host) = non_empty(member.host.as_str()) { " on " (host) }
                    @if let Some(revision) = member.revision { ", revision " (revision) }
                }
                @if identity.caller.role >= Role::Approver {
                    div.actions {
                        @if attested.is_some() {
                            (commands::revoke(cluster, &member.name))
                        } @else if member.state != "alive" {
                            (commands::attest(cluster, &member.name))
                        }
                    }
                }
            }
            p { (member.why) }
            @if let Some(attested) = attested {
                p.notice.warn { "Attested lost by " (attested.by) " until " (timestamp(attested.until)) ": " (attested.reason) }
            }
            details id={ "probes-" (member.name) } {
                summary { "Probes" }
                dl.facts {
                    @for reading in &member.readings {
                        (fact(&reading.probe, Some(html! {
                            (reading.value.as_deref().or(reading.cause.as_deref()).unwrap_or_default())
                            @if let Some(detail) = &reading.detail { small { (detail) } }
                        })))
                    }
                }
            }
        }
    }
}
