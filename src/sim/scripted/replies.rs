//! Scripted replies to HTTP requests, commands, reads of pod logs and Jobs.
//!
//! The real actions' code decides whether a reply is a success, and truncates it.

use std::collections::BTreeSet;

use crate::{FakeTarget, world::SimClusterModel};
use quorate_domain::{
    base::text,
    rules::{
        action::{Call, CallSuccess, Failure},
        expr::Value,
        scenario::{ReplySource, ScriptedReplies, ScriptedReply},
    },
};
use quorate_targets::{describe_request, interpret_exit, interpret_response};

/// The most calls that are listed for an unused script.
const LISTED_CALLS_MAX: usize = 5;

/// A script, and how it has been used.
#[derive(Debug)]
pub(crate) struct ActiveScript {
    script: ScriptedReplies,
    /// The number of calls that it has answered.
    answered: usize,
    /// The descriptions of all calls of its kind since it was added.
    calls: BTreeSet<String>,
}

impl ActiveScript {
    fn why_unused(&self) -> Option<String> {
        if self.answered > 0 {
            return None;
        }
        let wanted = &self.script.containing;
        Some(if self.calls.is_empty() {
            "no step makes such a call after this event".to_owned()
        } else if self.calls.iter().any(|call| call.contains(wanted)) {
            "a later event answers every matching call".to_owned()
        } else {
            let calls = self.calls.iter().take(LISTED_CALLS_MAX).map(|call| format!("`{call}`"));
            format!("no call contains `{wanted}`. The calls include {}", text::list(calls))
        })
    }
}

impl FakeTarget {
    /// Sets the replies to the matching calls from now on.
    pub fn script_replies(&self, script: ScriptedReplies) {
        let active = ActiveScript { script, answered: 0, calls: BTreeSet::new() };
        self.lock_model().replies.push(active);
    }

    /// For each script in the order of addition, the reason why it has answered no call, or `None` if it has.
    pub fn unused_script_reasons(&self) -> Vec<Option<String>> {
        self.lock_model().replies.iter().map(ActiveScript::why_unused).collect()
    }
}

impl SimClusterModel {
    /// Takes the next reply from the latest script that matches a call's description.
    pub(crate) fn next_reply(
        &mut self,
        source: ReplySource,
        description: &str,
    ) -> Option<ScriptedReply> {
        let mut latest = None;
        for active in self.replies.iter_mut().filter(|active| active.script.source == source) {
            active.calls.insert(description.to_owned());
            if description.contains(&active.script.containing) {
                latest = Some(active);
            }
        }
        let active = latest?;
        let replies = &active.script.replies;
        let reply = replies.get(active.answered).or(replies.last()).cloned();
        active.answered += 1;
        reply
    }
}

/// Describes a call by its argument `first`, followed by its `argv`.
pub(crate) fn describe_command(call: &Call, first: &str) -> String {
    let argv = call.args.get("argv").and_then(Value::as_list).unwrap_or_default();
    let words = call.text(first).into_iter().chain(argv.iter().filter_map(Value::as_str));
    words.collect::<Vec<_>>().join(" ")
}

/// Whether a call's `changes` says that it may change something.
pub(crate) fn declares_change(call: &Call) -> bool {
    call.text("changes") != Some("nothing")
}

/// Answers an HTTP request. Without a script, it succeeds with an empty body.
pub(crate) fn send_request(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let Some(reply) = world.next_reply(ReplySource::Http, &describe_request(call)) else {
        return Ok(CallSuccess::new([("code", Value::Int(200)), ("body", Value::str(""))], true));
    };
    let code = reply.code.unwrap_or(200);
    interpret_response(call, code, reply.text.as_bytes(), declares_change(call))
}

/// Answers a program on a host. Without a script, it succeeds without output.
pub(crate) fn run_command(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let Some(reply) = world.next_reply(ReplySource::Command, &describe_command(call, "host"))
    else {
        return Ok(CallSuccess::new(
            [("stdout", Value::str("")), ("stderr", Value::str(""))],
            true,
        ));
    };
    let code = i64::from(reply.code.unwrap_or(0));
    interpret_exit(call, Some(code), [&reply.text, &reply.stderr], declares_change(call))
}
