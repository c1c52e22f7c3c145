//! The buttons and dialogs for commands. `assets/commands.js` sends a form's named inputs to its `data-command` path.

use maud::{Markup, Render, html};

use super::widgets::{percent_encode, text_with_code_spans};
use crate::auth::identity::{AuthMethod, CallerIdentity};
use quorate_domain::{
    base::{id::MemberName, text},
    cell::Cell,
    incident::reason::Reason,
    rules::response::Role,
};
use quorate_explain::{ClusterView, IncidentView, LossView, RunView};

/// The playbook that starts members with their own data.
pub(super) const START_PLAYBOOK: &str = "etcd-start-members";

const START_LABEL: &str = "Start stopped members";

/// The controls, or an explanation if the user lacks the role.
pub(super) fn controls_for_role(
    identity: &CallerIdentity,
    role: Role,
    action: &str,
    controls: impl Render,
) -> Markup {
    html! {
        @if identity.caller.role >= role {
            (controls)
        } @else if identity.method == AuthMethod::Anonymous {
            a.button href="/ui/login" data-login { "Log in to " (action) }
        } @else {
            p.muted { "You need the " (role.label()) " role to " (action) "." }
        }
    }
}

pub(super) fn reason_field() -> Markup {
    html! { label { "Reason" input name="reason" required maxlength="2000" autocomplete="off"; } }
}

pub(super) fn snooze_field() -> Markup {
    html! { label { "If denied, snooze for" input name="snooze" data-only="deny" placeholder="Such as 4h" autocomplete="off"; } }
}

/// A button and the dialog that it opens. `label` must be unique on its page.
fn button_with_dialog(label: &str, style: &str, path: &str, body: impl Render) -> Markup {
    html! { (dialog_button(label)) (dialog(label, command_form(label, style, path, body))) }
}

fn dialog_id(label: &str) -> String {
    format!("command-{}", percent_encode(label))
}

pub(super) fn dialog_button(label: &str) -> Markup {
    html! { button type="button" aria-haspopup="dialog" data-opens=(dialog_id(label)) { (label) } }
}

pub(super) fn dialog(label: &str, content: impl Render) -> Markup {
    html! { dialog id=(dialog_id(label)) aria-label=(label) { h2 { (label) } (content) } }
}

fn command_form(label: &str, style: &str, path: &str, body: impl Render) -> Markup {
    command_form_with_toast(label, style, path, None, body)
}

/// `toast` replaces the API's summary, for a command whose summary is worded for the CLI.
fn command_form_with_toast(
    label: &str,
    style: &str,
    path: &str,
    toast: Option<&str>,
    body: impl Render,
) -> Markup {
    html! {
        form method="dialog" data-command={ "/api/v1/" (path) } data-success=[toast] {
            (body)
            (reason_field())
            div.actions { button.(style) { (label) } button type="button" data-closes { "Cancel" } }
        }
    }
}

fn cluster_command_path(cluster: &ClusterView, command: &str) -> String {
    format!("clusters/{}/{command}", percent_encode(cluster.name.as_str()))
}

pub(super) fn pause_controls(
    identity: &CallerIdentity,
    cell: &Cell,
    cluster: &ClusterView,
) -> Markup {
    if cluster.paused.is_some() {
        let body = html! { p { "quorate may start repairs in " (cluster.name) " again." } };
        let unpause = button_with_dialog(
            "Unpause repairs",
            "primary",
            &cluster_command_path(cluster, "unpause"),
            body,
        );
        return controls_for_role(identity, Role::Operator, "unpause repairs", unpause);
    }
    let body = html! {
        p { "quorate keeps probing " (cluster.name) ", but starts no repairs." }
        label { "Duration, such as 30m or 2h" input name="for" placeholder="Until unpaused"; }
    };
    // The notice is outside the form, so that live updates reach it.
    let label = "Pause repairs";
    let content = html! {
        @if let Some(effect) = cell.describe_pause_effect() { p #pause-effect .notice.warn role="status" { (text_with_code_spans(&effect)) } }
        (command_form(label, "primary", &cluster_command_path(cluster, "pause"), body))
    };
    let pause = html! { (dialog_button(label)) (dialog(label, content)) };
    controls_for_role(identity, Role::Operator, "pause repairs", pause)
}

pub(super) fn reset_breaker_control(identity: &CallerIdentity, cluster: &ClusterView) -> Markup {
    let body = html! {
        p { "New repairs in " (cluster.name) " may cordon, drain or delete nodes without approval again. Check first that the alerts are not false." }
    };
    let path = cluster_command_path(cluster, "reset-breaker");
    let reset = button_with_dialog("Reset circuit breaker", "danger", &path, body);
    controls_for_role(identity, Role::Approver, "reset the circuit breaker", reset)
}

/// Opens [`start_dialog`].
pub(super) fn start_button() -> Markup {
    dialog_button(START_LABEL)
}

pub(super) fn start_dialog(cluster: &ClusterView, members: &[&MemberName]) -> Markup {
    let body = html! {
        p { "Run " code { (START_PLAYBOOK) } " to start " (text::list(members)) ". This loses no data. The run may request approval." }
        input type="hidden" name="playbook" value=(START_PLAYBOOK);
        input type="hidden" name="cluster" value=(cluster.name);
    };
    dialog(START_LABEL, command_form(START_LABEL, "primary", "runs", body))
}

pub(super) fn attest_control(cluster: &ClusterView, member: &MemberName, short: &str) -> Markup {
    let body = html! {
        p { "State that " (member) " is permanently lost. quorate may then give up its data." }
        p.notice.warn { "Power its machine off first. A member that is only unreachable could form a second cluster." }
        input type="hidden" name="member" value=(member);
        label { "Valid for" input name="for" placeholder="1h"; }
        label.check {
            input type="checkbox" name="despite_data";
            "Attest even if its data is still readable, or quorate cannot see whether it runs"
        }
        label.check { input type="checkbox" name="new_machine"; "Its machine is permanently off and has been replaced" }
    };
    button_with_dialog(
        &format!("Attest {short} lost"),
        "danger",
        &cluster_command_path(cluster, "attest"),
        body,
    )
}

pub(super) fn attest_off_control(run: &RunView, node: &str) -> Markup {
    let body = html! {
        p { "State that the machine of " (node) " is off. quorate then deletes its pods and detaches their volumes." }
        p.notice.warn { "Switch it off first. A node that is only cut off from the network would keep writing to those volumes." }
        input type="hidden" name="member" value=(node);
        input type="checkbox" name="off" checked hidden;
    };
    let path = format!("clusters/{}/attest", percent_encode(run.cluster.as_str()));
    button_with_dialog(&format!("Attest {node} off"), "danger", &path, body)
}

pub(super) fn revoke_attestation_control(
    cluster: &ClusterView,
    member: &MemberName,
    short: &str,
) -> Markup {
    let body = html! {
        p { "Withdraw the statement that " (member) " is permanently lost." }
        input type="hidden" name="member" value=(member);
        input type="checkbox" name="revoke" checked hidden;
    };
    button_with_dialog(
        &format!("Revoke attestation of {short}"),
        "primary",
        &cluster_command_path(cluster, "attest"),
        body,
    )
}

/// Snoozes the incident of a run whose request is open, or was the incident's last and was refused.
pub(super) fn snooze_control(identity: &CallerIdentity, cell: &Cell, run: &RunView) -> Markup {
    let incident = run.incident.and_then(|id| cell.state.incidents.get(&id));
    let is_current =
        incident.is_some_and(|it| it.closed.is_none() && it.current_run() == Some(run.id));
    let is_refused =
        run.denied.is_some() || run.ask.as_ref().is_some_and(|ask| ask.open || ask.expired);
    let body = html! {
        p { "Deny this repair. quorate then starts no repair for the incident, and requests none, until the snooze ends." }
        label { "Duration, such as 4h or 2d" input name="snooze" required value="4h"; }
    };
    let path = format!("runs/{}/deny", run.id);
    let form = command_form_with_toast("Snooze", "primary", &path, Some("Snoozed."), body);
    html! {
        @if is_current && is_refused && identity.caller.role >= Role::Operator {
            div #snooze .actions { (dialog_button("Snooze")) (dialog("Snooze", form)) }
        }
    }
}

/// Retries an incident that waits after a denial, a snooze or earlier attempts.
pub(super) fn retry_control(identity: &CallerIdentity, incident: &IncidentView) -> Markup {
    let reason = incident.decision.as_ref().and_then(|it| Reason::parse(it.reason.as_deref()?));
    let is_waiting = matches!(
        reason,
        Some(
            Reason::Approval
                | Reason::Backoff
                | Reason::Cooldown
                | Reason::Attempts
                | Reason::Budget
        )
    );
    let body = html! { p { "Try the repair again now, with the incident's alert. It may request approval." } };
    html! {
        @if is_waiting && identity.caller.role >= Role::Operator {
            (button_with_dialog("Retry", "primary", &format!("incidents/{}/retry", incident.id), body))
        }
    }
}

pub(super) fn stop_run_control(identity: &CallerIdentity, run: &RunView) -> Markup {
    let body = html! {
        p { "The run ends after its current step. It is rolled back where a step can be undone, so a started member keeps running. Other repairs in " (run.cluster) " stay allowed." }
        @if run.incident.is_some() { p { "If the problem persists, quorate requests approval before it tries this repair again." } }
    };
    let stop = button_with_dialog("Stop run", "danger", &format!("runs/{}/stop", run.id), body);
    controls_for_role(identity, Role::Operator, "stop the run", stop)
}

pub(super) fn resume_or_abandon_controls(identity: &CallerIdentity, run: &RunView) -> Markup {
    let resume = html! { p { "The run continues where it stopped. Fix the cause first." } };
    let abandon = html! {
        @if run.past_return.is_some() {
            p { "The run is past its point of no return. Its changes stay, and only its cleanup runs." }
        } @else {
            p { "The run ends and is rolled back as far as possible." }
        }
    };
    let controls = html! {
        (button_with_dialog("Resume", "primary", &format!("runs/{}/resume", run.id), resume))
        (button_with_dialog("Abandon", "danger", &format!("runs/{}/abandon", run.id), abandon))
    };
    controls_for_role(identity, Role::Operator, "resume or abandon the run", controls)
}

pub(super) fn delete_retained_data_control(identity: &CallerIdentity, run: &RunView) -> Markup {
    let body =
        html! { p { "Delete the data that this run kept on the hosts. This cannot be undone." } };
    let clean =
        button_with_dialog("Delete kept data", "danger", &format!("runs/{}/clean", run.id), body);
    controls_for_role(identity, Role::Approver, "delete this data", clean)
}

pub(super) fn acknowledge_loss_control(identity: &CallerIdentity, loss: &LossView) -> Markup {
    let body = html! {
        p { "Confirm that you have checked which " (loss.describe_writes_at_risk()) " are missing." }
    };
    let ack =
        button_with_dialog("Acknowledge", "primary", &format!("losses/{}/ack", loss.id), body);
    controls_for_role(identity, Role::Operator, "acknowledge the loss", ack)
}
