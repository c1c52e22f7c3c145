//! The commands of a plan or an approval request.

use super::{TextPage, Tone};
use quorate_explain::CommandPhaseView;

/// The most commands that a default page lists.
const COMMANDS_MAX: usize = 10;
/// The most lines if the commands include a diff.
const DIFF_MAX: usize = 20;

const POINT_OF_NO_RETURN_BANNER: &str =
    "======== point of no return: the following steps are not rolled back ========";

/// With `full`, lists every command by phase under `title`.
pub(super) fn write_commands(
    title: &str,
    phases: &[CommandPhaseView],
    full: bool,
    page: &mut TextPage,
) {
    if phases.is_empty() {
        return;
    }
    if !full {
        return write_commands_if_few(phases, page);
    }
    page.heading(title);
    for phase in phases {
        if phase.point_of_no_return {
            page.line(POINT_OF_NO_RETURN_BANNER);
        }
        page.toned_line(Tone::Faint, format!("## {}", phase.title));
        phase.lines().iter().for_each(|line| page.line(line));
    }
    page.toned_line(Tone::Faint, CommandPhaseView::NOTE);
}

/// Lists the commands if they are few. If they include a diff, at least the beginning is always shown, because the diff
/// is what the operator approves.
fn write_commands_if_few(phases: &[CommandPhaseView], page: &mut TextPage) {
    let lines: Vec<String> = phases.iter().flat_map(CommandPhaseView::lines).collect();
    let has_diff = phases.iter().flat_map(|one| &one.commands).any(|one| !one.details.is_empty());
    if has_diff || lines.len() <= COMMANDS_MAX {
        page.heading("Commands");
        lines.iter().take(DIFF_MAX).for_each(|line| page.line(line));
        page.note_omitted_items(lines.len(), DIFF_MAX, "--full");
    } else {
        page.toned_line(Tone::Faint, "Use --full to see the commands.");
    }
}
