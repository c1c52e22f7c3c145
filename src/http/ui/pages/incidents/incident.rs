//! One incident: its alerts, grace period, decision and timeline.

use std::sync::Arc;

use axum::extract::{Path, State};
use maud::{Markup, html};

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    routes::{ids, incident_report::load_report},
    ui::{
        commands,
        layout::{NavSection, live_page},
        pages::{
            PageResult, alerts, attention,
            diagnostics::render_diagnostics,
            load_explanation, members, nodes, not_found, outages, run, runbooks,
            timeline::{duration_card, timeline_card},
        },
        widgets::{
            badge, breadcrumbs, card, definition_entry, format_seconds, render_labels,
            render_next_steps, text_with_code_spans,
        },
    },
};
use quorate_domain::{base::text, cell::Cell, rules::response::RepairComponent};
use quorate_explain::{IncidentView, WhySubject, WhyView, status};

pub(crate) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(id): Path<String>,
) -> PageResult {
    let missing = || not_found("incident", &id);
    let question = WhySubject::Incident(ids::incident(&api, &id).await?.ok_or_else(missing)?);
    let access = identity.output_access();
    let (why, cell) = load_explanation(&api, question, access).await?.ok_or_else(missing)?;
    let (incident, cluster) =
        why.incident.as_ref().zip(why.evidence.as_ref()).ok_or_else(missing)?;
    let report = load_report(&api, &incident.id.to_string(), access).await?;
    let is_own_alert = why.is_own_alert();
    let state = api.handle.state();
    let (now, is_open) = (state.now(), incident.outcome.is_none());
    let body = html! {
        header.title {
            (breadcrumbs(&incident.cluster, incident.id.short()))
            h1 { (incident.response) } (badge(incident.status_label()))
            div.actions {
                (report_link(incident))
                @if is_open { (commands::retry_control(&identity, incident)) (commands::pause_controls(&identity, &cell, cluster)) }
            }
            p { @if !is_open { "Now: " } (why.problem) }
        }
        @if let Some(report) = &report { (duration_card(report)) }
        @if let Some(outage) = why.outage() { (outages::cause_notice(outage, incident.id)) }
        (attention::incident_card(state, &cell, incident.id, is_own_alert))
        @if is_open && !is_own_alert { (crate::ui::pages::requests::request_groups_card(&identity, &cluster.request_groups)) }
        p.notice.info { (text_with_code_spans(&status::summary(&why).without_code())) }
        // After an earlier run, the summary is about that run.
        @if let Some(entry) = incident.queue.as_ref().filter(|entry| entry.run.is_none() && !why.runs.is_empty()) {
            p.notice.info { (text_with_code_spans(&entry.describe())) }
        }
        div #overview .columns {
            div.stack {
                (render_grace_period(&cell, incident))
                @if let Some(outage) = why.outage() { (outages::outage_card(outage)) }
                @if !incident.diagnostics.is_empty() { (card("Diagnostics", render_diagnostics(&incident.diagnostics))) }
                @if let Some(report) = &report { (timeline_card(report)) }
                (run::runs_card(&why.runs, now))
                (render_next_steps(&why.steps, &format!("/ui/incidents/{}", incident.id)))
                @if is_open && is_about_etcd(&cell, incident) { (members::members_card(&identity, &cell, cluster)) }
            }
            div.stack {
                @if is_about_etcd(&cell, incident) { (members::quorum_diagram(&cell, cluster)) }
                @if is_open { (nodes::node_card(&why, now)) }
                (alerts::incident_alerts_card(&why, now))
                (response_card(&why, incident))
            }
        }
    };
    let title = format!("{} in {}", incident.response, incident.cluster);
    Ok(live_page(&identity, NavSection::Fleet, &title, Some(incident.cluster.as_str()), body))
}

fn report_link(incident: &IncidentView) -> Markup {
    let path = format!("/api/v1/incidents/{}/report?format=markdown", incident.id);
    html! { a.button href=(path) download=(format!("{}.md", incident.id.short())) { "Download report" } }
}

pub(crate) fn is_about_etcd(cell: &Cell, incident: &IncidentView) -> bool {
    cell.response(incident.response.as_str())
        .is_some_and(|response| response.about == RepairComponent::Etcd)
}

fn render_grace_period(cell: &Cell, incident: &IncidentView) -> Markup {
    let response =
        cell.response(incident.response.as_str()).filter(|_| incident.phase == "pending");
    let Some(response) = response else { return html! {} };
    let (rule, progress) = (&response.grace, cell.streaks_of(incident.id).confirming.progress());
    let body = html! {
        progress.info aria-label="Grace period" data-active[progress.samples > 0]
            value=(progress.span.as_millis()) max=(rule.r#for.as_millis().max(1)) {}
        @if progress.samples == 0 {
            p { "Probes do not confirm the alert at present." }
        } @else {
            p { "The failure has held for " (format_seconds(progress.span.as_secs())) " over " (text::count(progress.samples, "probe")) "." }
        }
        small {
            "It must hold for " (text::duration(rule.r#for)) " over at least " (text::count(rule.samples, "probe"))
            ", at most " (text::duration(rule.max_gap)) " apart."
        }
    };
    card("Grace period", body)
}

fn response_card(why: &WhyView, incident: &IncidentView) -> Markup {
    let Some(response) = &why.response else { return html! {} };
    let body = html! {
        p { (response.description) " " (runbooks::runbook_link(response.name.as_str())) }
        dl.facts {
            (definition_entry("Subject", (!incident.subject.is_empty()).then(|| render_labels(&incident.subject))))
            (definition_entry("Decision", status::current_decision_status(incident).filter(|_| incident.outcome.is_none()).map(|it| text_with_code_spans(&it.without_code()))))
            (definition_entry("Playbooks", Some(text::list(&response.ladder))))
        }
        details { summary { "Condition that confirms the alert" } pre { (response.confirm) } }
    };
    card("Response", body)
}
