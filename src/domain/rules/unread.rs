//! Tracks the documents that could not be read, by whatever is known of their kind and name.
//!
//! Their errors are reported in their own files. A reference to one of them is not reported as another error.

use super::{
    document::DocumentKind,
    yaml::{Node, documents, read::NamingConvention},
};

/// The kind and name of each unreadable document. `None` means unknown, and matches anything.
#[derive(Debug, Default)]
pub struct UnreadableDocuments(Vec<(Option<DocumentKind>, Option<String>)>);

impl UnreadableDocuments {
    /// Records a document whose header is invalid.
    pub fn add_document(&mut self, root: &Node) {
        self.add(root.get("kind"), root.get("metadata"));
    }

    /// Records the documents in text that is not valid YAML, by parsing each header on its own.
    pub fn add_text(&mut self, text: &str) {
        let is_content =
            |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with(['#', '-', '.']);
        for document in text.split("\n---").filter(|part| part.lines().any(is_content)) {
            let [kind, metadata] =
                ["kind", "metadata"].map(|key| parse_top_level_value(key, document));
            self.add(kind.as_ref(), metadata.as_ref());
        }
    }

    /// Records a playbook that cannot be loaded because it calls an unreadable one.
    pub fn add_playbook(&mut self, name: &str) {
        self.0.push((Some(DocumentKind::Playbook), Some(name.to_owned())));
    }

    fn add(&mut self, kind: Option<&Node>, metadata: Option<&Node>) {
        let kind = kind.and_then(Node::as_str).and_then(DocumentKind::parse);
        let name = metadata.and_then(|metadata| metadata.get("name")?.as_str());
        self.0.push((
            kind,
            name.filter(|name| NamingConvention::Kebab.fits(name)).map(str::to_owned),
        ));
    }

    /// Whether an unreadable document is known to have this kind and name.
    pub fn has(&self, kind: DocumentKind, name: &str) -> bool {
        self.0.iter().any(|(recorded_kind, recorded_name)| {
            *recorded_kind == Some(kind) && recorded_name.as_deref() == Some(name)
        })
    }

    /// Whether an unreadable document could have this kind and name.
    pub fn may_contain(&self, kind: DocumentKind, name: &str) -> bool {
        self.0.iter().any(|(recorded_kind, recorded_name)| {
            recorded_kind.is_none_or(|it| it == kind)
                && recorded_name.as_ref().is_none_or(|it| it == name)
        })
    }
}

/// Parses the value of one top-level key in isolation, from its line and the indented lines after it.
fn parse_top_level_value(key: &str, document: &str) -> Option<Node> {
    let mut lines = document.lines().skip_while(|line| !line.starts_with(key));
    let first = lines.next()?;
    let below = lines.take_while(|line| line.is_empty() || line.starts_with([' ', '\t', '#']));
    let section = std::iter::once(first).chain(below).collect::<Vec<_>>().join("\n");
    documents(&section).0.first()?.root.get(key).cloned()
}
