//! The forms of the values that only the configuration has, for its `keys!` declarations.

use std::{net::SocketAddr, path::PathBuf};

use super::field;
use quorate_domain::rules::{
    form::ValueSchema,
    keys::forms::{Form, Parsed, parsed},
    yaml::{
        Node,
        read::{self, Bounds, DiagnosticSink},
    },
};

/// The pattern for the names of members, hosts and tokens.
pub(in crate::config) const NAME_PATTERN: &str = "^[a-zA-Z0-9][a-zA-Z0-9._-]{0,62}$";

pub(in crate::config) const NAME: Parsed<String> =
    parsed(ValueSchema::Text("a name", Some(NAME_PATTERN)), |node, sink| {
        let name = read::text(node, sink)?;
        field::check_name(name, &node.span, sink).then(|| name.to_owned())
    });
pub(in crate::config) const LISTEN_ADDRESS: Parsed<SocketAddr> =
    parsed(ValueSchema::Text("ip:port", Some(":[0-9]+$")), field::read_listen_address);
pub(in crate::config) const PATH: Parsed<PathBuf> =
    parsed(ValueSchema::Text("a path", Some(".")), field::read_path);
pub(in crate::config) const FILE: Parsed<PathBuf> =
    parsed(ValueSchema::Text("a file path", Some(".")), field::read_file_path);
pub(in crate::config) const HOST_PATH: Parsed<PathBuf> =
    parsed(ValueSchema::Text("an absolute path on the host", Some("^/")), |node, sink| {
        field::read_host_path(node, "", sink)
    });
pub(in crate::config) const URL: Parsed<String> =
    parsed(ValueSchema::Text("a URL", Some("^[hH][tT][tT][pP][sS]?://")), |node, sink| {
        field::read_url(node, false, sink)
    });
pub(in crate::config) const ADDRESS: Parsed<String> = parsed(
    ValueSchema::Text(
        "a URL with scheme, host and port",
        Some("^[hH][tT][tT][pP][sS]?://.*:[0-9]+/*$"),
    ),
    |node, sink| field::read_url(node, true, sink),
);
pub(in crate::config) const PORT: Bounds<u32> = 1..=65_535;

/// Whether a value of this form names a file or folder on quorate's own machine.
pub(in crate::config) fn is_local_path(form: &ValueSchema) -> bool {
    [PATH.schema(), FILE.schema()].iter().any(
        |path| matches!((path, form), (ValueSchema::Text(a, _), ValueSchema::Text(b, _)) if a == b),
    )
}

/// A size such as `10MiB`, in bytes.
pub(in crate::config) struct Size(pub(in crate::config) Bounds<u64>);

impl Form<'_> for Size {
    type Value = u64;

    fn schema(&self) -> ValueSchema {
        ValueSchema::Size(self.0.clone())
    }

    fn read(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<u64> {
        field::read_byte_size(node, &self.0, sink)
    }
}
