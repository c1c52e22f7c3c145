//! The commands of a plan or an approval request, by phase.

use maud::{Markup, html};

use crate::views::CommandPhaseView;

pub(super) fn render_command_phases(phases: &[CommandPhaseView]) -> Markup {
    html! {
        @for phase in phases {
            @if phase.point_of_no_return { p.no-return { "Point of no return" } }
            div {
                h3 { (phase.title) }
                ul.commands {
                    @for command in &phase.commands {
                        li {
                            code { (command.text) }
                            @if command.conditional { " " span.badge.neutral { "If needed" } }
                            @if !command.details.is_empty() { pre { (command.details.join("\n")) } }
                        }
                    }
                }
            }
        }
        small { (CommandPhaseView::NOTE) }
    }
}
