//! Reads the header that all rule documents share: version, kind, name, description and `spec`.
//!
//! Other modules, such as `response::parse` and `playbook::parse`, read the contents of `spec`.

use std::ops::Range;

use strum::VariantNames;

use super::{
    codes,
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, NamingConvention, suggest, text},
    },
};

/// The `apiVersion` that every document must have.
pub const API_VERSION: &str = "quorate/v1";

/// Kinds of documents.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::EnumString, strum::VariantNames,
)]
pub enum DocumentKind {
    /// A response.
    Response,
    /// A playbook.
    Playbook,
    /// A scenario.
    Scenario,
    /// Steps that are added to a playbook.
    Hook,
    /// Changes to the settings of a response.
    Override,
}

impl DocumentKind {
    pub(super) fn parse(name: &str) -> Option<Self> {
        name.parse().ok()
    }

    /// The lowercase name used in messages.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Response => "response",
            Self::Playbook => "playbook",
            Self::Scenario => "scenario",
            Self::Hook => "hook",
            Self::Override => "override",
        }
    }
}

/// The header of a rule document.
#[derive(Clone, Debug)]
pub struct DocumentHeader<'n> {
    /// The document's `kind`.
    pub kind: DocumentKind,
    /// The value of `metadata.name`.
    pub name: String,
    /// The span of the name.
    pub name_span: Range<usize>,
    /// A one-line description, which may be empty.
    pub description: String,
    /// The unparsed `spec`.
    pub spec: &'n Node,
}

/// Reads the header. Reports an error and returns `None` if the kind, name or spec is missing or invalid.
pub fn read_header<'n>(
    root: &'n Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<DocumentHeader<'n>> {
    let mut fields = MapReader::of(root, sink)?;
    if let Some(node) = fields.require("apiVersion", sink)
        && let Some(version) = text(node, sink)
        && version != API_VERSION
    {
        let help = format!("this version of quorate reads `{API_VERSION}`");
        let message = format!("`{version}` is not a known version");
        sink.add_help(&codes::UNKNOWN_KIND, &node.span, message, help);
    }
    let kind = fields.require("kind", sink).and_then(|node| read_kind(node, sink));
    let metadata = fields.require("metadata", sink).and_then(|node| MapReader::of(node, sink));
    let spec = fields.require("spec", sink);
    fields.finish(sink);
    let mut metadata = metadata?;
    let name = metadata.require("name", sink);
    let description = metadata.get("description").and_then(|node| text(node, sink));
    metadata.finish(sink);
    let name = name?;
    Some(DocumentHeader {
        kind: kind?,
        name: NamingConvention::Kebab.read(name, sink)?.to_owned(),
        name_span: name.span.clone(),
        description: description.unwrap_or_default().to_owned(),
        spec: spec?,
    })
}

fn read_kind(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<DocumentKind> {
    let name = text(node, sink)?;
    let kind = DocumentKind::parse(name);
    if kind.is_none() {
        let message = format!("`{name}` is not a known kind");
        let help = suggest(name, DocumentKind::VARIANTS);
        sink.push(&codes::UNKNOWN_KIND, &node.span, message, help);
    }
    kind
}
