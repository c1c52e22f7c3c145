//! The events that script what a user's own systems answer: HTTP replies, command output, pod logs and Jobs.

use super::names::json_value;
use crate::rules::{
    codes,
    yaml::{
        Node,
        read::{Bounds, DiagnosticSink, MapReader, count, list, text},
    },
};

const HTTP_STATUS_MIN: u32 = 100;

/// The kind of call that a script answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplySource {
    /// An HTTP request.
    Http,
    /// A program on a host.
    Command,
    /// A read of a pod's log.
    Log,
    /// A Job.
    Job,
}

impl ReplySource {
    /// Each source with its key in a timeline entry.
    pub(super) const WORDS: [(&str, Self); 4] =
        [("http", Self::Http), ("command", Self::Command), ("logs", Self::Log), ("job", Self::Job)];

    /// The key of a reply's text, which is named after the action's output.
    pub(super) fn text_key(self) -> &'static str {
        match self {
            Self::Http => "body",
            Self::Command => "stdout",
            Self::Log | Self::Job => "log",
        }
    }

    /// The range of a reply's `code`, if it has one.
    pub(super) fn code_range(self) -> Option<Bounds<u32>> {
        match self {
            Self::Http => Some(0..=599),
            Self::Command | Self::Job => Some(0..=255),
            Self::Log => None,
        }
    }

    /// Whether a reply can have `json` instead of its text.
    pub(super) fn has_json(self) -> bool {
        matches!(self, Self::Http | Self::Command)
    }
}

/// The replies to matching calls, until a later script takes precedence.
#[derive(Clone, Debug)]
pub struct ScriptedReplies {
    /// The kind of call.
    pub source: ReplySource,
    /// The script applies only to calls whose description contains this text.
    pub containing: String,
    /// One reply for each call. The last one repeats.
    pub replies: Vec<ScriptedReply>,
}

/// The reply to one call.
#[derive(Clone, Debug, Default)]
pub struct ScriptedReply {
    /// The HTTP status or the exit code. `None` means 200 or 0.
    pub code: Option<u16>,
    /// The body, the standard output or the log.
    pub text: String,
    /// A program's standard error.
    pub stderr: String,
}

pub(super) fn read(
    node: &Node,
    source: ReplySource,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ScriptedReplies> {
    let mut fields = MapReader::of(node, sink)?;
    let containing = fields.get("containing").and_then(|node| text(node, sink));
    let replies_node = fields.require("replies", sink);
    fields.finish(sink);
    let replies_node = replies_node?;
    let items = list(replies_node, sink)?;
    if items.is_empty() {
        let help = format!("for example, write `[{{{}: ok}}]`", source.text_key());
        sink.add_help(
            &codes::OUT_OF_RANGE,
            &replies_node.span,
            "at least one reply was expected here",
            help,
        );
    }
    let replies = items.iter().filter_map(|item| read_reply(item, source, sink)).collect();
    Some(ScriptedReplies { source, containing: containing.unwrap_or_default().into(), replies })
}

fn read_reply(
    node: &Node,
    source: ReplySource,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ScriptedReply> {
    let mut fields = MapReader::of(node, sink)?;
    let code = source.code_range().and_then(|range| {
        let code_node = fields.get("code")?;
        let code = count(code_node, &range, sink)?;
        if source == ReplySource::Http && code < HTTP_STATUS_MIN {
            sink.add(
                &codes::OUT_OF_RANGE,
                &code_node.span,
                format!("{code} is not an HTTP status"),
            );
        }
        u16::try_from(code).ok()
    });
    let plain = fields.get(source.text_key()).and_then(|node| text(node, sink));
    let mut reply =
        ScriptedReply { code, text: plain.unwrap_or_default().into(), stderr: String::new() };
    if source.has_json()
        && let Some((key, json)) = fields.entry("json")
    {
        if plain.is_some() {
            let message = format!("`json` cannot be combined with `{}`", source.text_key());
            sink.add_help(&codes::NOT_HERE, &key.span, message, "remove one of them");
        }
        reply.text = json_value(json).to_string();
    }
    if source == ReplySource::Command {
        let stderr = fields.get("stderr").and_then(|node| text(node, sink));
        reply.stderr = stderr.unwrap_or_default().into();
    }
    fields.finish(sink);
    Some(reply)
}
