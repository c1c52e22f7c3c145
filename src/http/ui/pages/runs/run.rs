//! One run: its status, approval request, progress and results.

use std::sync::Arc;

use axum::extract::{Path, State};
use maud::{Markup, html};

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    routes::{commands::required_approver_role, ids},
    ui::{
        commands,
        layout::{NavSection, live_page},
        pages::{
            PageResult, alerts, approval::ApprovalCard, incident::is_about_etcd, load_explanation,
            members, not_found, progress,
        },
        widgets::{
            badge, breadcrumbs, card, cluster_link, definition_entry, link, relative_time,
            render_next_steps, state_css_class, table, text_with_code_spans, text_with_times,
            timestamp,
        },
    },
};
use quorate_domain::{
    base::time::Time,
    cell::Cell,
    rules::{playbook::model::DestructionLevel, response::Role},
};
use quorate_explain::{ApprovalView, RunView, WhySubject, describe_locks, status};

pub(crate) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(id): Path<String>,
) -> PageResult {
    let missing = || not_found("run", &id);
    let id = ids::run(&api, &id).await?.ok_or_else(missing)?;
    let (why, cell) = load_explanation(&api, WhySubject::Run(id), identity.output_access())
        .await?
        .ok_or_else(missing)?;
    let (run, stored) = why.runs.first().zip(cell.state.runs.get(&id)).ok_or_else(missing)?;
    let state = api.handle.state();
    let destroys_data = stored.plan.destroys == DestructionLevel::Data;
    let role = required_approver_role(state, id).max(Role::Operator);
    let approval = run.ask.as_ref().filter(|ask| ask.open).map(|ask| ApprovalCard {
        run,
        ask,
        role,
        destroys_data,
        now: state.now(),
    });
    let shows_quorum =
        destroys_data || why.incident.as_ref().is_some_and(|one| is_about_etcd(&cell, one));
    let words = progress::StepDescriptions { cell: &cell, run: stored };
    let loaded = cell.setup.rules.playbooks.get(&run.playbook);
    let has_changed = loaded.is_none_or(|playbook| playbook.digest != stored.plan.digest);
    let body = html! {
        header.title {
            (breadcrumbs(&run.cluster, html! {
                @if let Some(incident) = run.incident { (link("incidents", incident, "Incident")) }
                (id.short())
            }))
            h1 { (run.playbook) } (badge(run.badge_label()))
            @if stored.can_stop() && !stored.is_awaiting_approval() { div #stop .actions { (commands::stop_run_control(&identity, run)) } }
        }
        @if let Some(split) = cell.split_brain_description() { p.notice.bad { (text_with_code_spans(split)) } }
        @if approval.is_none() { (outcome_notice(&identity, run, words)) }
        (other_requests_notice(&cell, run))
        @if has_changed { p.notice.info { "The playbook has changed since this run started. The run keeps its original version." } }
        div #overview .columns {
            div.stack {
                @if let Some(approval) = &approval { (approval.render(&identity)) }
                (commands::snooze_control(&identity, &cell, run))
                (progress::render_phases(run, words, state.now()))
                (progress::render_rollback(run, words))
                (progress::render_steps(run, words))
            }
            div.stack {
                @if let Some(cluster) = why.evidence.as_ref().filter(|_| shows_quorum) { (members::quorum_diagram(&cell, cluster)) }
                @if approval.is_none() { (render_next_steps(&why.steps, &format!("/ui/runs/{}", run.id))) }
                @if approval.is_some() { (alerts::incident_alerts_card(&why, state.now())) }
                (details_card(run))
                (retained_data_card(&identity, run))
            }
        }
    };
    let title = if approval.is_some() { "Approval needed" } else { run.playbook.as_str() };
    let title = format!("{title} in {}", run.cluster);
    Ok(live_page(&identity, NavSection::Fleet, &title, Some(run.cluster.as_str()), body))
}

fn other_requests_notice(cell: &Cell, shown: &RunView) -> Markup {
    let others: Vec<_> = cell
        .state
        .open_runs()
        .filter(|run| run.id != shown.id && run.is_awaiting_approval())
        .collect();
    html! {
        @if others.len() > 1 {
            p.notice.warn { (others.len()) " other runs need approval in " (cluster_link(&shown.cluster)) "." }
        } @else if let Some(other) = others.first() {
            p.notice.warn { "Another run needs approval: " (link("runs", other.id, other.plan.playbook.as_str())) }
        }
    }
}

fn outcome_notice(
    identity: &CallerIdentity,
    run: &RunView,
    words: progress::StepDescriptions<'_>,
) -> Markup {
    html! {
        div #outcome .notice.stack.(state_css_class(run.status_label())) {
            p role="status" { (text_with_code_spans(&status::run_status(run))) }
            @if run.parked.is_some() {
                (words.render_pending_cleanup())
                div #parked .actions { (commands::resume_or_abandon_controls(identity, run)) }
            }
        }
        @for loss in run.losses.iter().filter(|loss| loss.state == "possible") {
            div.notice.warn.row {
                div { strong { "Possible data loss: " } (text_with_times(&loss.bounds.text)) }
                a.button href={ "/ui/losses/" (loss.id) } { "Review the loss" }
            }
        }
    }
}

fn details_card(run: &RunView) -> Markup {
    let answer = |answer: &ApprovalView| html! { (answer.by) ": " (answer.reason) };
    let body = html! {
        dl.facts {
            (definition_entry("Started", Some(timestamp(run.started_at))))
            (definition_entry("Finished", run.finished_at.map(timestamp)))
            (definition_entry("Started by", Some(&run.by)))
            (definition_entry("Mode", Some(&run.mode)))
            (definition_entry("Locks", describe_locks(&run.locks)))
            (definition_entry("Approved by", run.approval.as_ref().map(answer)))
            (definition_entry("Denied by", run.denied.as_ref().map(answer)))
            (definition_entry("Stopped by", run.stopped.as_ref().map(answer)))
            @for loss in &run.losses { (definition_entry("Loss record", Some(link("losses", loss.id, loss.id.short())))) }
        }
        @if !run.params.is_empty() {
            details { summary { "Parameters" } pre { @for (name, value) in &run.params { (name) ": " (value) "\n" } } }
        }
    };
    card("Details", body)
}

fn retained_data_card(identity: &CallerIdentity, run: &RunView) -> Markup {
    let Some(kept) = run.kept.as_ref().filter(|kept| kept.state != "removed") else {
        return html! {};
    };
    let body = html! {
        @for aside in kept.aside.iter().filter(|aside| aside.removed_at.is_none()) {
            details {
                summary { (aside.member) " on " (aside.host) }
                pre { @for folder in &aside.folders { (folder.display()) "\n" } }
            }
        }
        @if let Some(error) = &kept.stopped { p.notice.bad { "Deletion stopped: " (error) } }
        @if kept.state == "removing" {
            (badge("removing"))
        } @else if let Some(reason) = &kept.why {
            p.muted { "It cannot be deleted yet: " (text_with_code_spans(reason)) }
        } @else {
            (commands::delete_retained_data_control(identity, run))
        }
    };
    card("Kept data", body)
}

/// A card that links to these runs. Renders nothing if there are none.
pub(crate) fn runs_card(runs: &[RunView], now: Time) -> Markup {
    let row = |run: &RunView| {
        [
            link("runs", run.id, run.playbook.as_str()),
            badge(run.badge_label()),
            relative_time(run.started_at, now),
        ]
    };
    html! { @if !runs.is_empty() { (card("Runs", table(["Playbook", "State", "Started"], runs.iter().map(row)))) } }
}
