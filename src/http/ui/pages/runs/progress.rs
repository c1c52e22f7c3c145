//! The phases and steps of a run.

use maud::{Markup, html};

use crate::ui::widgets::{badge, card, format_seconds, state_css_class, text_with_code_spans};
use quorate_domain::{
    base::{text, time::Time},
    cell::Cell,
    run::{parking, state::Run},
};
use quorate_explain::{FailureView, PhaseView, RunView, StepView, TransferView};

/// Says what a run's steps do, so that their names need not be known.
#[derive(Clone, Copy)]
pub(crate) struct StepDescriptions<'a> {
    pub(crate) cell: &'a Cell,
    pub(crate) run: &'a Run,
}

impl StepDescriptions<'_> {
    fn of_step(self, path: &str) -> Option<Markup> {
        let what = self.cell.describe_step(self.run, &path.parse().ok()?)?;
        Some(text_with_code_spans(&what))
    }

    fn of_action(self, action: &str, member: Option<&str>) -> Markup {
        text_with_code_spans(&self.cell.describe_action(action, member))
    }

    /// The rollback and cleanup that a parked run has yet to do. Renders nothing if there is none.
    pub(crate) fn render_pending_cleanup(self) -> Markup {
        let entries = parking::pending_cleanup_entries(self.run);
        html! {
            @if !entries.is_empty() {
                div {
                    strong { "Rollback and cleanup that have not run" }
                    ul { @for (key, entry) in &entries { li { (text_with_code_spans(&self.cell.describe_cleanup(self.run, key, entry))) } } }
                }
            }
        }
    }
}

pub(crate) fn render_phases(run: &RunView, words: StepDescriptions<'_>, now: Time) -> Markup {
    let done = run.phases.iter().filter(|phase| phase.state.starts_with("done")).count();
    let is_active = matches!(run.status_label(), "running" | "undoing" | "finalizing");
    let body = html! {
        progress.(state_css_class(run.status_label())) aria-label="Phases done" data-active[is_active] value=(done) max=(run.phases.len().max(1)) {}
        small {
            (done) " of " (text::count(run.phases.len(), "phase")) " done"
            @if let Some(left) = run.remaining_seconds { ", about " (format_seconds(left)) " left" }
        }
        @for one in &run.transfers { (render_transfer(one, words)) }
        ol #phases .timeline {
            @for one in &run.phases {
                @if one.point_of_no_return {
                    li.no-return { "Point of no return" @if run.past_return.is_some() { " (passed)" } }
                }
                (render_phase(run, one, words, now))
            }
        }
    };
    card("Progress", body)
}

fn render_phase(
    run: &RunView,
    phase: &PhaseView,
    words: StepDescriptions<'_>,
    now: Time,
) -> Markup {
    let step = run.steps.iter().find(|step| Some(&step.path) == phase.step.as_ref());
    let end = if matches!(&*phase.state, "running" | "awaiting_approval") {
        Some(now)
    } else {
        phase.updated_at
    };
    // An approval step is recorded only when it is answered, so its own times omit the wait.
    let is_request = |one: &PhaseView| one.title == PhaseView::APPROVAL_TITLE;
    let is_only_request =
        is_request(phase) && run.phases.iter().filter(|one| is_request(one)).count() == 1;
    let took = if is_only_request && phase.state != "pending" {
        Some(words.run.approval_time(run.finished_at.unwrap_or(now)))
    } else {
        phase.started_at.zip(end).map(|(start, end)| end.since(start))
    };
    let current = phase.step.as_deref().filter(|path| {
        let is_titled = step.is_some_and(|step| step.title.as_ref() == Some(&phase.title));
        !is_titled && phase.named_step.as_deref() != Some(*path)
    });
    html! {
        li.row.(state_css_class(&phase.state)) {
            div.muted[phase.state == "pending"] {
                @if let Some(what) = phase.named_step.as_deref().and_then(|path| words.of_step(path)) {
                    (what) small { (phase.title) }
                } @else {
                    (phase.title)
                }
                @if let Some(what) = current.and_then(|path| words.of_step(path)) { small { (what) } }
                (render_failure(step.and_then(|step| step.failure.as_ref())))
            }
            @if let Some(took) = took { small { (text::duration(took)) } }
            @if phase.state != "pending" { (badge(&phase.state)) }
        }
    }
}

fn render_transfer(transfer: &TransferView, words: StepDescriptions<'_>) -> Markup {
    html! {
        div.notice.info {
            (words.of_action(&transfer.action, None)) @if let Some(member) = &transfer.member { " (" (member) ")" }
            ": " (text::bytes(transfer.bytes))
            @if let Some(total) = transfer.total_bytes {
                " of about " (text::bytes(total))
                @if let Some(left) = transfer.remaining_seconds { ", " (format_seconds(left)) " left" }
                progress aria-label="Bytes copied" value=(transfer.bytes) max=(total) {}
            }
        }
    }
}

/// The undo actions that have run, in order. Renders nothing if there are none.
pub(crate) fn render_rollback(run: &RunView, words: StepDescriptions<'_>) -> Markup {
    let entries =
        run.steps.iter().flat_map(|step| step.entries.iter().map(move |entry| (step, entry)));
    let mut undo: Vec<_> =
        entries.filter(|(_, entry)| entry.list == "undo" && entry.state != "skipped").collect();
    if undo.is_empty() {
        return html! {};
    }
    undo.sort_by_key(|(_, entry)| entry.at);
    let body = html! {
        ol.timeline {
            @for (step, entry) in undo {
                li.row.(state_css_class(&entry.state)) {
                    div {
                        (words.of_action(&entry.does, step.args["member"].as_str()))
                        small { "Undoes step " code { (step.path) } }
                        (render_failure(entry.failure.as_ref()))
                    }
                    (badge(&entry.state))
                }
            }
        }
    };
    card("Rollback", body)
}

pub(crate) fn render_steps(run: &RunView, words: StepDescriptions<'_>) -> Markup {
    let started =
        run.steps.iter().filter(|step| !matches!(step.state.as_str(), "pending" | "skipped"));
    let body = html! {
        details {
            summary { "Arguments and output of " (text::count(started.clone().count(), "step")) }
            div.steps { @for one in started { (render_step(one, words)) } }
        }
    };
    card("Steps", body)
}

fn render_step(step: &StepView, words: StepDescriptions<'_>) -> Markup {
    html! {
        details.nested[step.depth > 0] id={ "step-" (step.path) } {
            summary { code { (step.path) } " " (badge(&step.state)) }
            @if let Some(what) = words.of_step(&step.path) { p { (what) } }
            p { code { (step.does) } @if step.attempts > 1 { ", " (step.attempts) " attempts" } }
            (render_failure(step.failure.as_ref()))
            @for (name, value) in [("Arguments", &step.args), ("Output", &step.output)] {
                @if !value.is_null() { small { (name) } pre { (format!("{value:#}")) } }
            }
            @for entry in &step.entries {
                p { (entry.list) ": " code { (entry.does) } " " (badge(&entry.state)) }
                (render_failure(entry.failure.as_ref()))
            }
        }
    }
}

fn render_failure(failure: Option<&FailureView>) -> Markup {
    html! {
        @if let Some(failure) = failure {
            p.notice.bad { (text_with_code_spans(&failure.message)) }
            @if !failure.output.is_empty() { pre { (failure.output) } }
        }
    }
}
