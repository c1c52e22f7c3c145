//! The actions `notify` and `escalate`, with which a playbook reaches operators.
//!
//! The actions themselves send nothing. The notifier finds the step in the journal, so a run never waits for a
//! receiver.

use async_trait::async_trait;

use crate::dispatch::action::{
    Action, ActionContext, done_without_output, optional_arg, required_arg,
};
use quorate_domain::rules::{
    action::{ActionSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume},
    expr::Value,
};

/// The `notify` action.
#[derive(Debug)]
pub(super) struct NotifyAction;

#[async_trait]
impl Action for NotifyAction {
    fn spec(&self) -> ActionSpec {
        let severity = ArgType::Word(&["warning", "critical"]);
        let channel = ArgType::Word(&["alertmanager", "webhook", "pagerduty", "slack"]);
        ActionSpec::new(
            "notify",
            ChangeScope::Nothing,
            OnResume::Rerun,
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
        .sends_text_to_channels()
    }

    async fn act(&self, _on: ActionContext<'_>, _before: &Value) -> Result<CallSuccess, Failure> {
        Ok(done_without_output(false))
    }
}

/// The `escalate` action.
#[derive(Debug)]
pub(super) struct EscalateAction;

#[async_trait]
impl Action for EscalateAction {
    fn spec(&self) -> ActionSpec {
        ActionSpec::new(
            "escalate",
            ChangeScope::Nothing,
            OnResume::Rerun,
            "Fails the run and hands its incident to an operator, who gets one notification. No further attempt \
             starts until `quorate retry`.",
        )
        .with_args(vec![required_arg("text", ArgType::Text, "What the operator must know. Do not include secrets.")])
        .titled("Hand over to an operator")
    }

    async fn act(&self, on: ActionContext<'_>, _before: &Value) -> Result<CallSuccess, Failure> {
        Err(Failure::escalation(on.call))
    }
}
