//! The commands of a plan or an approval request, by phase.

use maud::{Markup, html};

use quorate_explain::{CommandPhaseView, CommandView};

pub(crate) fn render_command_phases(phases: &[CommandPhaseView]) -> Markup {
    html! {
        @for phase in phases {
            @if phase.point_of_no_return { p.no-return { "Point of no return" } }
            (render_phase(phase))
        }
        small { (CommandPhaseView::NOTE) }
    }
}

fn render_phase(phase: &CommandPhaseView) -> Markup {
    let (on_failure, regular): (Vec<&CommandView>, Vec<&CommandView>) =
        phase.commands.iter().partition(|command| command.only_on_failure);
    html! {
        div {
            h3 { (phase.title) }
            @if !regular.is_empty() { (render_list(&regular)) }
            @if !on_failure.is_empty() {
                details { summary { "Only if a step fails (" (on_failure.len()) ")" } (render_list(&on_failure)) }
            }
        }
    }
}

fn render_list(commands: &[&CommandView]) -> Markup {
    html! {
        ul.commands {
            @for command in commands {
                li {
                    code { (command.text) }
                    @if command.conditional && !command.only_on_failure { " " span.badge.neutral { "If needed" } }
                    @if !command.details.is_empty() { pre { (command.details.join("\n")) } }
                }
            }
        }
    }
}
