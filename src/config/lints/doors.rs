//! The secrets and certificates of the listener and of notices, opened as `serve` opens them.
//!
//! That one is not there was told when its name was read. Nothing of what they hold is repeated.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use super::nodes::items;
use crate::{
    config::{
        field::plain,
        here::{self, Known},
    },
    domain::rules::{
        codes,
        yaml::{Node, read::Sink},
    },
    engine::chain,
    http::{
        secret::{Secret, read_regular},
        tls::{Files, Tls},
    },
    targets::notify::last_secret,
};

/// More than any URL or key.
const BYTES_MAX: u64 = 64 << 10;

/// Of a configuration whose relative paths begin in `folder`.
pub(super) fn check(root: &Node, folder: &Path, sink: &mut Sink<'_>) {
    let at = |keys: &[&str]| keys.iter().try_fold(root, |node, key| node.get(key));
    let tokens = items(at(&["api", "tokens"])).iter().map(|token| token.get("file"));
    let ways = [&["bearer_file"][..], &["basic", "password_file"], &["hmac", "secret_file"]];
    let ways = ways.map(|way| at(&[&["webhook", "auth"], way].concat()));
    for node in tokens.chain(ways).flatten() {
        if let Some(Err(error)) = readable(node, folder, sink).map(|path| Secret::open(&path)) {
            sink.add(&codes::UNUSABLE, &node.span, chain(&error));
        }
    }
    for (channel, key) in [("webhook", "url_file"), ("pagerduty", "routing_key_file")] {
        if let Some(node) = at(&["notify", channel, key])
            && let Some(path) = readable(node, folder, sink)
            && let Some(why) = unfit(&path, channel == "webhook")
        {
            sink.add(
                &codes::UNUSABLE,
                &node.span,
                format!("{} is of no use: {why}", path.display()),
            );
        }
    }
    tls(["cert_file", "key_file", "client_ca_file"].map(|key| at(&["tls", key])), folder, sink);
}

/// The file that is named there, where it is on this machine and may be read.
fn readable(node: &Node, folder: &Path, sink: &mut Sink<'_>) -> Option<PathBuf> {
    let path = Some(plain(&folder.join(node.as_str()?))).filter(|path| path.is_file())?;
    let Err(error) = File::open(&path) else { return Some(path) };
    let message = format!("{} was not checked: {error}", path.display());
    sink.add_help(&codes::NOT_CHECKED, &node.span, message, "check as the server's user");
    None
}

fn unfit(path: &Path, is_url: bool) -> Option<String> {
    let text = match read_regular(path, BYTES_MAX) {
        Ok(text) => text,
        Err(error) => return Some(error.to_string()),
    };
    let is_http = |url: reqwest::Url| matches!(url.scheme(), "http" | "https");
    match last_secret(&text) {
        "" => Some("it is empty".into()),
        url if is_url && !url.parse().is_ok_and(is_http) => {
            Some("its last line is no http or https URL".into())
        }
        _ => None,
    }
}

fn tls(nodes: [Option<&Node>; 3], folder: &Path, sink: &mut Sink<'_>) {
    let found = nodes.map(|node| Some((readable(node?, folder, sink)?, node?)));
    if let Some((path, node)) = &found[0] {
        here::lives(path, &Known::default(), "no sender delivers an alert", node, sink);
    }
    let [Some(cert), Some(key), client_ca] = found.clone().map(|one| Some(one?.0)) else { return };
    if let Err(error) = Tls::open(Files { cert, key, client_ca })
        && let Some((_, node)) = found.iter().flatten().find(|(path, _)| *path == error.path)
    {
        sink.add(&codes::UNUSABLE, &node.span, error.to_string());
    }
}
