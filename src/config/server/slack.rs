//! Reads `notify.slack`.

use std::path::PathBuf;

use crate::config::values::forms::{FILE, URL};
use quorate_domain::rules::{
    codes,
    form::ValueSchema,
    keys::{
        Keys as _,
        forms::{Parsed, parsed},
        keys,
    },
    response::Role,
    yaml::{
        Node,
        read::{DiagnosticSink, text},
    },
};
use quorate_targets::monitoring::slack::{SLACK_API_URL, SlackSettings};

const USER_ID: Parsed<String> =
    parsed(ValueSchema::TEXT, |node, sink| read_id(node, ("user", "UW"), sink));

keys! {
    pub(super) struct SlackKeys {
        /// The file that contains the app-level token, which begins with `xapp-`.
        app_token_file: Option<PathBuf> = required(FILE);
        /// The file that contains the bot token, which begins with `xoxb-`.
        bot_token_file: Option<PathBuf> = required(FILE);
        /// The workspace's ID. Users of other workspaces have no role.
        workspace: Option<String> = required(parsed(TEXT, |node, sink| read_id(node, ("workspace", "T"), sink)));
        /// The ID of the channel that gets the messages.
        channel: Option<String> = required(parsed(TEXT, |node, sink| read_id(node, ("channel", "CG"), sink)));
        /// Who may use the buttons.
        users: SlackUserKeys = section();
        /// The base URL of Slack's Web API.
        url: String = or(URL, SLACK_API_URL);
    }

    pub(super) struct SlackUserKeys {
        /// The IDs of the users with the role `operator`.
        operator: Option<Vec<String>> = optional(List(USER_ID));
        /// The IDs of the users with the role `approver`.
        approver: Option<Vec<String>> = optional(List(USER_ID));
    }
}

pub(super) fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<SlackSettings> {
    let keys = SlackKeys::read(node, sink)?;
    let with_role =
        |ids: Option<Vec<String>>, role| ids.into_iter().flatten().map(move |id| (id, role));
    // A user who is listed twice has the higher role.
    let users = with_role(keys.users.operator, Role::Operator)
        .chain(with_role(keys.users.approver, Role::Approver));
    Some(SlackSettings {
        url: keys.url,
        app_token_file: keys.app_token_file?,
        bot_token_file: keys.bot_token_file?,
        workspace: keys.workspace?,
        channel: keys.channel?,
        users: users.collect(),
    })
}

/// Reads an ID that begins with one of `initials`. Names are refused, because users can change them.
fn read_id(
    node: &Node,
    (noun, initials): (&str, &str),
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let id = text(node, sink)?;
    let is_valid = id.len() > 1
        && id.starts_with(|c| initials.contains(c))
        && id.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit());
    if !is_valid {
        let help = format!("use the ID instead of the name, such as {}0123ABCDEF", &initials[..1]);
        sink.add_help(
            &codes::BAD_NAME,
            &node.span,
            format!("`{id}` is not a Slack {noun} ID"),
            help,
        );
    }
    is_valid.then(|| id.to_owned())
}
