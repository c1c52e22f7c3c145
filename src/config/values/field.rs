//! Reads paths, URLs and sizes.

use std::{
    net::SocketAddr,
    ops::RangeInclusive,
    path::{Component, Path, PathBuf},
};

use quorate_domain::{
    base::id::is_name,
    rules::{
        codes,
        form::format_size,
        secrets::may_be_inline_secret,
        yaml::{
            Node,
            read::{DiagnosticSink, text},
        },
    },
};

/// Reads a path on this machine. A relative path starts at the file's folder.
pub(in crate::config) fn read_path(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<PathBuf> {
    let got = text(node, sink)?;
    if got.is_empty() || got.contains('\0') || got.contains("${") {
        let help = "environment variables and `${…}` are not expanded here";
        sink.add_help(&codes::BAD_PATH, &node.span, format!("{got:?} is not a path"), help);
        return None;
    }
    Some(normalize_path(&sink.folder().join(got)))
}

/// Reads the path of a file, and reports it if missing. Does not read the contents.
pub(in crate::config) fn read_file_path(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<PathBuf> {
    let path = read_path(node, sink)?;
    if !path.exists() && may_be_inline_secret(sink.text(), &node.span) {
        let help = "this key names a file that contains the secret; relative paths start at the folder of this file";
        sink.add_help(&codes::FILE_MISSING, &node.span, "this file does not exist", help);
    } else if !path.is_file() {
        let what = if path.exists() { "is not a regular file" } else { "does not exist" };
        let message = format!("{} {what}", path.display());
        let relative = node.as_str().is_some_and(|text| !text.starts_with('/'));
        let help = "relative paths start at the folder of this file".to_owned();
        sink.push(&codes::FILE_MISSING, &node.span, message, relative.then_some(help));
    }
    Some(path)
}

/// Resolves `.` and `..` without following links, so that paths can be compared. A leading `..` stays.
pub(in crate::config) fn normalize_path(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if plain.is_relative() && plain.file_name().is_none() => {
                plain.push(part);
            }
            Component::ParentDir => {
                plain.pop();
            }
            Component::Prefix(_) | Component::RootDir | Component::Normal(_) => plain.push(part),
        }
    }
    plain
}

/// Makes a path absolute, and resolves the symlinks in the part that exists.
pub(in crate::config) fn canonicalize_existing(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
    let there = path.ancestors().find(|known| known.exists());
    let found = there
        .and_then(|known| Some(known.canonicalize().ok()?.join(path.strip_prefix(known).ok()?)));
    found.unwrap_or(path)
}

/// Reads an absolute path on a member's host, replacing `${member}` with the member's name.
pub(in crate::config) fn read_host_path(
    node: &Node,
    member: &str,
    sink: &mut DiagnosticSink<'_>,
) -> Option<PathBuf> {
    let path = PathBuf::from(read_with_member_name(node, member, sink)?);
    if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
        // Quote the unexpanded value, so that a setting shared by all members is reported once.
        let written = node.as_str().unwrap_or_default();
        let message = format!("{written:?} is not an absolute path without `..`");
        sink.add(&codes::BAD_PATH, &node.span, message);
        return None;
    }
    Some(normalize_path(&path))
}

/// Reads a string and replaces `${member}`. Any other placeholder is an error.
pub(in crate::config) fn read_with_member_name(
    node: &Node,
    member: &str,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let written = text(node, sink)?;
    let got = written.replace("${member}", member);
    if got.contains("${") || got.contains('\0') {
        let message = format!("{written:?} contains an unsupported placeholder or a NUL character");
        sink.add_help(&codes::BAD_PATH, &node.span, message, "only `${member}` is replaced");
        return None;
    }
    Some(got)
}

/// Reads an `http` or `https` URL without credentials or a query, and trims trailing slashes. `bare` requires a port
/// and forbids a path.
pub(in crate::config) fn read_url(
    node: &Node,
    bare: bool,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let got = text(node, sink)?.trim_end_matches('/');
    let parsed = reqwest::Url::parse(got).ok().filter(|url| {
        let web = matches!(url.scheme(), "http" | "https") && url.has_host();
        let plain = url.username().is_empty() && url.password().is_none() && url.query().is_none();
        let port = !bare || (url.path() == "/" && explicit_port(got).is_some());
        web && plain && port
    });
    if parsed.is_none() {
        // Do not quote the URL: it may contain a password, and this message is logged.
        let message = if got.contains(['@', '?']) {
            "a URL cannot have a user, a password or a query here".to_owned()
        } else {
            format!("{got:?} is not a valid URL for this key")
        };
        let help = if bare {
            "write scheme, host and port only, such as https://10.0.0.1:2379"
        } else {
            "write scheme, host and path only, such as https://prometheus.example.net"
        };
        sink.add_help(&codes::BAD_URL, &node.span, message, help);
        return None;
    }
    Some(lowercase_scheme_and_host(got))
}

/// Lowercases the scheme and host. They are case-insensitive, and later code compares URLs as strings.
fn lowercase_scheme_and_host(url: &str) -> String {
    let host = url.find("://").map_or(0, |at| at + 3);
    let path = url[host..].find('/').map_or(url.len(), |at| host + at);
    format!("{}{}", url[..path].to_ascii_lowercase(), &url[path..])
}

/// The port written in the URL, even if it is the scheme's default.
fn explicit_port(url: &str) -> Option<u16> {
    url.rsplit_once(':').and_then(|(_, port)| port.parse().ok())
}

/// The host of a URL or of `host:port`.
pub(in crate::config) fn host_of(target: &str) -> Option<String> {
    if let Ok(url) = reqwest::Url::parse(target)
        && let Some(host) = url.host_str()
    {
        return Some(host.trim_matches(['[', ']']).to_owned());
    }
    target.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']).to_owned())
}

/// Reads a control target: a URL or `host:port`.
pub(in crate::config) fn read_control_target(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<String> {
    let got = text(node, sink)?;
    if got.contains("://") {
        return read_url(node, false, sink);
    }
    let parts = got.rsplit_once(':');
    if parts.is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err()) {
        let message = format!("{got:?} is neither a URL nor host:port");
        sink.add(&codes::BAD_URL, &node.span, message);
        return None;
    }
    Some(got.to_owned())
}

/// Reads a size such as `10MiB` as bytes, and checks its bounds.
pub(in crate::config) fn read_byte_size(
    node: &Node,
    bounds: &RangeInclusive<u64>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<u64> {
    let got = text(node, sink)?;
    let units = [("KiB", 10), ("MiB", 20), ("GiB", 30)];
    let read = units.iter().find_map(|(unit, shift)| {
        let whole = got.strip_suffix(unit)?.parse::<u64>().ok()?;
        whole.checked_mul(1 << shift)
    });
    match read {
        None => {
            let message = format!("`{got}` is not a size");
            sink.add_help(
                &codes::BAD_UNIT,
                &node.span,
                message,
                "use KiB, MiB or GiB, such as 10MiB",
            );
            None
        }
        Some(bytes) if !bounds.contains(&bytes) => {
            let (low, high) = (format_size(*bounds.start()), format_size(*bounds.end()));
            let message = format!("{got} is not between {low} and {high}");
            sink.add(&codes::OUT_OF_RANGE, &node.span, message);
            None
        }
        Some(bytes) => Some(bytes),
    }
}

/// Reads a factor such as `2x`, from 1 to 100.
pub(in crate::config) fn read_factor(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<f64> {
    let got = text(node, sink)?;
    let read = got.strip_suffix('x').and_then(|number| number.parse::<f64>().ok());
    let read = read.filter(|factor| (1.0..=100.0).contains(factor));
    if read.is_none() {
        let message = format!("`{got}` is not a factor from 1x to 100x");
        sink.add_help(&codes::BAD_UNIT, &node.span, message, "write 2x for twice the data size");
    }
    read
}

/// Validates a name, such as a member's or a host's, that is later used in paths and commands.
pub(in crate::config) fn check_name(
    name: &str,
    span: &std::ops::Range<usize>,
    sink: &mut DiagnosticSink<'_>,
) -> bool {
    let fits = is_name(name);
    if !fits {
        let message = format!("{name:?} is not a valid name");
        let help =
            "use at most 63 letters, digits, `.`, `_` and `-`, starting with a letter or digit";
        sink.add_help(&codes::BAD_NAME, span, message, help);
    }
    fits
}

/// Accepts a command only if its program is an absolute path.
pub(in crate::config) fn require_absolute_program(
    argv: Vec<String>,
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Vec<String>> {
    if argv.first().is_none_or(|program| !program.starts_with('/')) {
        let message = "a command must start with the absolute path of a program";
        sink.add(&codes::BAD_PATH, &node.span, message);
        return None;
    }
    Some(argv)
}

/// Reads `ip:port`. The IP address may be `localhost`, or empty for all IPv4 addresses.
pub(super) fn read_listen_address(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<SocketAddr> {
    let got = text(node, sink)?;
    let address = match got.rsplit_once(':') {
        Some(("", port)) => format!("0.0.0.0:{port}").parse().ok(),
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => {
            format!("127.0.0.1:{port}").parse().ok()
        }
        _ => got.parse::<SocketAddr>().ok(),
    };
    if address.is_none() {
        let message = format!("{got:?} is not a valid listen address");
        sink.add_help(
            &codes::BAD_URL,
            &node.span,
            message,
            "write ip:port, such as 127.0.0.1:9912, localhost:9912, or :9912 for all IPv4 addresses",
        );
    }
    address
}

#[cfg(test)]
mod tests {
    use super::lowercase_scheme_and_host;

    #[test]
    fn url_scheme_and_host_are_lowercased() {
        for (written, kept) in [
            ("HTTPS://10.0.0.1:2379", "https://10.0.0.1:2379"),
            ("Http://ETCD-1.Example:2379", "http://etcd-1.example:2379"),
            ("https://PROM.example/Base", "https://prom.example/Base"),
        ] {
            assert_eq!(lowercase_scheme_and_host(written), kept);
        }
    }
}
