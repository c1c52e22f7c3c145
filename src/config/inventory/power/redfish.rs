//! Reads `power.redfish`.

use std::{net::IpAddr, path::PathBuf};

use reqwest::Url;

use super::{Placeholders, fill_placeholders, read_value};
use crate::config::values::{
    field::host_of,
    forms::{FILE, URL},
};
use quorate_domain::{
    inventory::power::Redfish,
    rules::{
        codes,
        keys::{Keys as _, keys},
        yaml::{Node, read::DiagnosticSink},
    },
};

keys! {
    pub(super) struct RedfishKeys<'n> {
        /// The controller's scheme, host and port, such as `https://bmc-n1`.
        url: Option<&'n Node> = required(Unread(URL));
        /// The last part of the system's path, such as `1` for `/redfish/v1/Systems/1`. Required if the controller has
        /// several systems.
        system: Option<&'n Node> = optional(Either(TEXT, INTEGER));
        /// The username.
        username: Option<String> = required(parsed(TEXT, |node, sink| read_value(node, Placeholders::Refused, sink)));
        /// The file that contains the password.
        password_file: Option<PathBuf> = required(FILE);
        /// The CA certificates that verify the controller. Defaults to the system's CAs.
        ca_file: Option<PathBuf> = optional(FILE);
        /// Accepts any certificate. Cannot be combined with `ca_file`.
        insecure_skip_verify: bool = or(BOOL, false);
    }
}

pub(super) fn read(
    node: &Node,
    placeholders: Placeholders,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Redfish> {
    let keys = RedfishKeys::read(node, sink)?;
    let RedfishKeys { username, password_file, ca_file, .. } = keys;
    let url = keys.url.and_then(|node| read_url(node, placeholders, sink));
    let system = keys.system.and_then(|node| read_system(node, placeholders, sink));
    let skip = node.get("insecure_skip_verify").filter(|_| keys.insecure_skip_verify);
    if let Some(node) = skip.filter(|_| ca_file.is_some()) {
        let message = "`ca_file` has no effect with `insecure_skip_verify: true`";
        sink.add_help(&codes::BAD_POWER, &node.span, message, "remove one of them");
    }
    Some(Redfish {
        url: url?,
        system,
        username: username?,
        password_file: password_file?,
        ca_file,
        skips_verification: skip.is_some(),
    })
}

fn read_url(
    node: &Node,
    placeholders: Placeholders,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let written = read_value(node, placeholders, sink)?;
    // A placeholder may stand for a part of a name, or of an IP address or port.
    let parsed = ["a", "1"]
        .into_iter()
        .find_map(|sample| parse_origin(&fill_placeholders(&written, sample)));
    let Some(url) = parsed else {
        // Do not quote the URL: it may contain a password.
        let message = "expected an http or https URL without a user, a password, a path or a query";
        let help = "write scheme, host and port only, such as https://bmc-n1; use `system` to select a system";
        sink.add_help(&codes::BAD_URL, &node.span, message, help);
        return None;
    };
    // Normalise the URL, because it is compared as a string to find hosts that share a controller.
    let origin = if written.contains("${") {
        written.trim_end_matches('/').to_ascii_lowercase()
    } else {
        url.origin().ascii_serialization()
    };
    if url.scheme() == "http" && !is_loopback(&url) {
        let message = "the controller's password is sent without encryption";
        let help = "use https, with `ca_file` if the controller has a self-signed certificate";
        sink.add_help(&codes::PLAIN_HTTP, &node.span, message, help);
    }
    Some(origin)
}

/// Parses a URL that has only a scheme, a host and optionally a port.
fn parse_origin(text: &str) -> Option<Url> {
    Url::parse(text.trim_end_matches('/')).ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && url.path() == "/"
            && !text.contains(['@', '?', '#'])
    })
}

fn is_loopback(url: &Url) -> bool {
    host_of(url.as_str()).is_some_and(|host| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    })
}

/// Reads the system's ID, which becomes one segment of a URL's path.
fn read_system(
    node: &Node,
    placeholders: Placeholders,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let system = read_value(node, placeholders, sink)?;
    if system.trim_matches('.').is_empty() || system.contains(['/', '\\', '?', '#', ' ']) {
        let message = format!("{system:?} is not the ID of a system");
        let help = "write the last part of its path, such as `1` for /redfish/v1/Systems/1";
        sink.add_help(&codes::BAD_NAME, &node.span, message, help);
        return None;
    }
    Some(system)
}
