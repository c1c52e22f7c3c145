//! Renders next steps. A command becomes a button that leads to the page or form that carries it out.

use maud::{Markup, html};

use super::{
    pages::run_form::filled_form_path,
    widgets::{card, percent_encode, text_with_code_spans},
};
use quorate_domain::{
    base::id::ClusterName,
    cell::problems::{Command, ManualStart},
};
use quorate_explain::NextStepView;

/// The button that does what a command does, and the page that has it.
struct StepButton {
    label: String,
    path: String,
    /// Whether that page has a button with the same label. Otherwise, opening it is all that the command does.
    acts: bool,
    /// What is left to enter there.
    hint: Option<String>,
}

impl StepButton {
    /// `None` for a command that the UI cannot carry out.
    fn for_command(command: &Command) -> Option<Self> {
        let act = |label: &str, path| Self { label: label.into(), path, acts: true, hint: None };
        let open = |label: &str, path| Self { acts: false, ..act(label, path) };
        let run = |id| format!("/ui/runs/{id}");
        let name = |cluster: &ClusterName| percent_encode(cluster.as_str());
        let page = |cluster| format!("/ui/clusters/{}", name(cluster));
        Some(match command {
            Command::Run(ManualStart { cluster, playbook, params, .. }) => {
                let settings = params.iter().map(|(name, value)| {
                    format!(
                        "{name}={}",
                        value.to_text().unwrap_or_else(|| value.to_json().to_string())
                    )
                });
                let settings: Vec<_> = settings.collect();
                let settings: Vec<_> = settings.iter().map(String::as_str).collect();
                let path = filled_form_path(cluster.as_str(), playbook.as_str(), &settings);
                open(&format!("Run {playbook}"), path)
            }
            Command::Attest { cluster, member, despite_data } => Self {
                hint: despite_data
                    .then(|| "Tick “Attest even if its data is still readable”.".into()),
                ..act(&format!("Attest {member} lost"), page(cluster))
            },
            Command::AttestOff(cluster, _) => open(
                "Open the requests",
                format!("/ui/runs?cluster={}&state=awaiting_approval", name(cluster)),
            ),
            Command::Approve(id, _) => act("Approve", run(id)),
            Command::Deny(id) => act("Deny", run(id)),
            Command::Snooze(id) => act("Snooze", run(id)),
            Command::Retry(id) => act("Retry", format!("/ui/incidents/{id}")),
            Command::Resume(id) => act("Resume", run(id)),
            Command::Abandon(id) => act("Abandon", run(id)),
            Command::Acknowledge(id) => act("Acknowledge", format!("/ui/losses/{id}")),
            Command::Pause(cluster) => act("Pause repairs", page(cluster)),
            Command::Unpause(cluster) => act("Unpause repairs", page(cluster)),
            Command::ResetBreaker(cluster) => act("Reset circuit breaker", page(cluster)),
            Command::ReviewCluster(cluster) => open("Review", page(cluster)),
            Command::ReviewIncident(id) => open("Review", format!("/ui/incidents/{id}")),
            Command::ReviewRun(id) => open("Review", run(id)),
            Command::ReviewLoss(id) => open("Review", format!("/ui/losses/{id}")),
            Command::Clean(id) => act("Delete kept data", run(id)),
            Command::FollowRun(id) | Command::WatchRun(id) | Command::InspectRun(id) => {
                open("Open the run", run(id))
            }
            Command::ListRuns(cluster) => {
                open("List the runs", format!("/ui/runs?cluster={}", name(cluster)))
            }
            Command::InspectCluster(cluster) => open("Open the cluster", page(cluster)),
            Command::Doctor(cluster) => {
                open("Open Doctor", format!("/ui/doctor?cluster={}", name(cluster)))
            }
            Command::AcceptHistory(_)
            | Command::ApproveAll(_)
            | Command::DenyAll(_)
            | Command::Shell(_) => return None,
        })
    }
}

/// The "Next steps" card of the page at the path `here`, or nothing if there are no steps.
pub(super) fn render_next_steps(steps: &[NextStepView], here: &str) -> Markup {
    let body = html! { @for step in steps { (render_step(step, here)) } };
    html! { @if !steps.is_empty() { (card("Next steps", body)) } }
}

pub(super) fn render_step(step: &NextStepView, here: &str) -> Markup {
    let words = text_with_code_spans(&step.text);
    if let Some(Command::Shell(lines)) = &step.typed {
        return html! { div { (words) } (render_shell_commands(lines)) };
    }
    let Some(button) = step.typed.as_ref().and_then(StepButton::for_command) else {
        return html! { div { (words) } @if let Some(line) = &step.command { pre.command { (line) } } };
    };
    html! {
        div {
            (words)
            @if button.path != here {
                ": " a.button href=(button.path) { strong { (button.label) } }
            } @else if button.acts {
                ": select " strong { (button.label) } " on this page."
            } @else {
                " on this page."
            }
            @if let Some(hint) = &button.hint { " " (hint) }
        }
    }
}

/// Commands to type on a host. A procedure needs its waits and conditions, so it is folded instead of shortened.
fn render_shell_commands(lines: &[String]) -> Markup {
    html! {
        @if lines.iter().any(|line| line.trim_start().starts_with('#')) {
            details { summary { "Commands, with their waits and conditions" } pre { (lines.join("\n")) } }
        } @else {
            pre.command { (lines.join("\n")) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::{incident::reason::Reason, rules::expr::Value};

    #[test]
    fn run_links_filled_form() {
        let command = Command::Run(ManualStart {
            cluster: "c1".into(),
            playbook: "fix".into(),
            params: [("note".to_owned(), Value::str("a&b=c"))].into(),
            overrides: vec![Reason::Backoff],
        });
        let step = render_step(&NextStepView::with("To retry", command), "/ui").0;
        let button = "href=\"/ui/clusters/c1/run?playbook=fix&amp;param.note=a%26b%3Dc\"><strong>Run fix</strong></a>";
        assert!(step.contains(button), "{step}");
    }

    #[test]
    fn button_on_same_page_is_named() {
        let step = NextStepView::with("To allow repairs", Command::Unpause("c1".into()));
        assert!(
            render_step(&step, "/ui/clusters/c1")
                .0
                .contains("select <strong>Unpause repairs</strong> on this page")
        );
        assert!(render_step(&step, "/ui").0.contains("href=\"/ui/clusters/c1\""));
    }
}
