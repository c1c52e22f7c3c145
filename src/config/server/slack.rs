//! Reads `notify.slack`.

use std::collections::BTreeMap;

use crate::config::values::field::{BaseDir, read_url};
use quorate_domain::rules::{
    codes,
    response::Role,
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, list, text},
    },
};
use quorate_targets::monitoring::slack::{SLACK_API_URL, SlackSettings};

pub(in crate::config) fn read(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<SlackSettings> {
    let mut fields = MapReader::of(node, sink)?;
    let [app_token_file, bot_token_file] = ["app_token_file", "bot_token_file"]
        .map(|key| folder.read_file_path(fields.require(key, sink)?, sink));
    let workspace =
        fields.require("workspace", sink).and_then(|node| read_id(node, ("workspace", "T"), sink));
    let channel =
        fields.require("channel", sink).and_then(|node| read_id(node, ("channel", "CG"), sink));
    let users = fields.get("users").map_or_default(|node| read_users(node, sink));
    let url = fields.get("url").and_then(|node| read_url(node, false, sink));
    fields.finish(sink);
    Some(SlackSettings {
        url: url.unwrap_or_else(|| SLACK_API_URL.to_owned()),
        app_token_file: app_token_file?,
        bot_token_file: bot_token_file?,
        workspace: workspace?,
        channel: channel?,
        users,
    })
}

/// The role of each user. One who is listed twice has the higher role.
fn read_users(node: &Node, sink: &mut DiagnosticSink<'_>) -> BTreeMap<String, Role> {
    let mut users = BTreeMap::new();
    let Some(mut fields) = MapReader::of(node, sink) else { return users };
    for role in [Role::Operator, Role::Approver] {
        let items = fields.get(role.label()).and_then(|node| list(node, sink)).unwrap_or_default();
        users.extend(
            items.iter().filter_map(|item| Some((read_id(item, ("user", "UW"), sink)?, role))),
        );
    }
    fields.finish(sink);
    users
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
