//! The actions `notify` and `escalate`, with which a playbook reaches operators.
//!
//! The actions themselves send nothing. The notifier finds the step in the journal, so a run never waits for a
//! receiver.

use crate::dispatch::action::{
    Action, ActionContext, done_without_output, optional_arg, required_arg,
};
use quorate_domain::rules::action::{ActionSpec, ArgType, CallSuccess, Failure};

pub(super) fn notify_action() -> Action {
    let severity = ArgType::Word(&["warning", "critical"]);
    let channel = ArgType::Word(&["alertmanager", "webhook", "pagerduty", "slack"]);
    let spec = ActionSpec::read_only(
        "notify",
        "Sends a notification to the channels configured under `notify`. The run does not wait for delivery, \
         and continues if delivery fails.",
    )
    .with_args(vec![
        required_arg("text", ArgType::Text, "The notification text. Do not include secrets."),
        optional_arg("severity", severity, "The severity: `warning` (default) or `critical`."),
        optional_arg("channel", channel, "The only channel to send to. By default, all configured channels."),
    ])
    .titled("Send a message")
    .affects_only_notifications()
    .sends_text_to_channels();
    Action::new(spec, notify)
}

async fn notify(_: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    Ok(done_without_output(false))
}

pub(super) fn escalate_action() -> Action {
    let spec = ActionSpec::read_only(
        "escalate",
        "Fails the run and hands its incident to an operator, who gets one notification. No further attempt \
         starts until `quorate retry`.",
    )
    .with_args(vec![required_arg("text", ArgType::Text, "What the operator must know. Do not include secrets.")])
    .titled("Hand over to an operator");
    Action::new(spec, escalate)
}

async fn escalate(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    Err(Failure::escalation(on.call))
}
