//! The phases of a run or a plan.

use std::time::Duration;

use super::{TextPage, Tone};
use quorate_domain::base::text;
use quorate_explain::{PhaseView, RunView, StepView, TransferView};

/// The longest list that is shown whole. A playbook without phases can have dozens of top-level steps.
const PHASES_MAX: usize = 14;

/// Lists the phases. In a long list, those far from the current one are only counted.
pub(super) fn write_phases(phases: &[PhaseView], run: Option<&RunView>, page: &mut TextPage) {
    let current = phases.iter().rposition(|phase| phase.state != "pending").unwrap_or(0);
    let first = current.saturating_sub(PHASES_MAX / 2).min(phases.len().saturating_sub(PHASES_MAX));
    let is_shown = |(index, phase): &(usize, &PhaseView)| {
        (first..first + PHASES_MAX).contains(index)
            || phase.point_of_no_return
            || phase.state == "failed"
    };
    let mut next = 0;
    for (index, phase) in phases.iter().enumerate().filter(is_shown) {
        page.note_omitted_items(index, next, "--full");
        write_phase(phase, run, page);
        next = index + 1;
    }
    page.note_omitted_items(phases.len(), next, "--full");
}

fn write_phase(phase: &PhaseView, run: Option<&RunView>, page: &mut TextPage) {
    let mark = if phase.point_of_no_return { "  <-- point of no return" } else { "" };
    let Some(run) = run else { return page.line(format!("- {}{mark}", phase.title)) };

    let (state, tone) = match phase.state.as_str() {
        "done" => ("done", Tone::Good),
        "done_with_errors" => ("partly done", Tone::Attention),
        "awaiting_approval" => ("waiting", Tone::Attention),
        "not_approved" if run.denied.is_some() => ("denied", Tone::Bad),
        "not_approved" if run.ask.as_ref().is_some_and(|ask| ask.expired) => ("expired", Tone::Bad),
        "not_approved" => ("not approved", Tone::Attention),
        "running" => ("running", Tone::Attention),

        "failed" if phase.step.is_none() || run.state == "cancelled" => ("stopped", Tone::Bad),
        "failed" => ("failed", Tone::Bad),
        "rolled_back" => ("rolled back", Tone::Plain),
        "pending" if run.finished_at.is_some() => ("not run", Tone::Faint),
        other => (other, Tone::Plain),
    };
    let took = phase.started_at.zip(phase.updated_at).map(|(from, until)| until.since(from));
    let took = took.filter(|took| state == "done" && took.as_secs() > 0);
    let took = took.map_or_default(|took| format!(" ({})", text::duration(took)));
    page.toned_line(tone, format!("{state:<12} {}{took}{mark}", phase.title));
    let step = run.steps.iter().find(|step| Some(&step.path) == phase.step.as_ref());
    // Show the phase's current step, unless it is a `foreach` or `call` without an error of its own. That would tell no
    // more than the phase's title.
    let is_informative = |step: &&StepView| {
        step.failure.is_some() || !["foreach", "call"].contains(&step.does.as_str())
    };
    let Some(step) = step
        .filter(|_| !["awaiting_approval", "not_approved"].contains(&phase.state.as_str()))
        .filter(is_informative)
    else {
        return;
    };
    let since = step.started_at.filter(|_| step.state == "running").map(text::time);
    let detail = match (&step.failure, since) {
        // Do not repeat an error that the status line at the top of the page already shows.
        (Some(failure), _) if !super::run::status_line_mentions(run, &failure.message) => {
            format!(": {}", failure.message)
        }
        (_, Some(since)) => format!(", since {since}"),
        (_, None) => String::new(),
    };
    page.field("", format!("  step {} ({}){detail}", step.path, step.does));
    if let Some(failure) = &step.failure {
        super::steps::write_script_output(&" ".repeat(15), &failure.output, page);
    }
    for transfer in run.transfers.iter().filter(|_| phase.state == "running") {
        page.field("", format!("  {}", transfer_line(transfer)));
    }
}

fn transfer_line(transfer: &TransferView) -> String {
    let member = transfer.member.as_ref().map_or_default(|member| format!("{member}: "));
    let total = transfer.total_bytes.map(|total| format!(" of about {}", text::bytes(total)));
    let left =
        transfer.remaining_seconds.map(|seconds| format!(", {}", format_time_remaining(seconds)));
    let (total, left) = (total.unwrap_or_default(), left.unwrap_or_default());
    format!("{member}{}{total}{left}", text::bytes(transfer.bytes))
}

pub(super) fn format_time_remaining(seconds: u64) -> String {
    format!("about {} remaining", text::duration(Duration::from_secs(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_shows_bytes_and_remaining_time() {
        let transfer = TransferView {
            action: String::new(),
            member: Some("m1".into()),
            bytes: 512 << 20,
            total_bytes: Some(3 << 29),
            remaining_seconds: Some(75),
        };
        assert_eq!(transfer_line(&transfer), "m1: 512 MiB of about 1.5 GiB, about 1m15s remaining");
    }

    #[test]
    fn long_list_keeps_the_point_of_no_return() {
        let phase = |index: usize| PhaseView {
            title: format!("Step {index}"),
            state: "pending".into(),
            point_of_no_return: index == 40,
            started_at: None,
            updated_at: None,
            step: None,
            named_step: None,
        };
        let mut page = TextPage::new();
        write_phases(&(0..60).map(phase).collect::<Vec<_>>(), None, &mut page);
        assert_eq!(page.text.lines().count(), PHASES_MAX + 3, "{}", page.text);
        assert!(page.text.contains("Step 40  <-- point of no return"), "{}", page.text);
    }
}
