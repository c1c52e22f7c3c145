//! Documents that could not be read, by as much of their heads as can be told.
//!
//! Their problem was told in their own file. Whoever names one of them has made no mistake, and is told nothing.

use super::{
    document::DocumentKind,
    yaml::{Node, documents, read::Names},
};

/// Kind and name of each; `None` is any.
#[derive(Debug, Default)]
pub struct Unread(Vec<(Option<DocumentKind>, Option<String>)>);

impl Unread {
    /// Notes a document whose head is wrong.
    pub fn add_document(&mut self, root: &Node) {
        self.add(root.get("kind"), root.get("metadata"));
    }

    /// Notes the documents of a text that is not YAML as a whole: their heads are read by themselves.
    pub fn add_text(&mut self, text: &str) {
        let is_content =
            |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with(['#', '-', '.']);
        for document in text.split("\n---").filter(|part| part.lines().any(is_content)) {
            let [kind, metadata] = ["kind", "metadata"].map(|key| value_of(key, document));
            self.add(kind.as_ref(), metadata.as_ref());
        }
    }

    /// Notes a playbook that calls one of these.
    pub fn add_playbook(&mut self, name: &str) {
        self.0.push((Some(DocumentKind::Playbook), Some(name.to_owned())));
    }

    fn add(&mut self, kind: Option<&Node>, metadata: Option<&Node>) {
        let kind = kind.and_then(Node::as_str).and_then(DocumentKind::parse);
        let name = metadata.and_then(|metadata| metadata.get("name")?.as_str());
        self.0.push((kind, name.filter(|name| Names::Kebab.fits(name)).map(str::to_owned)));
    }

    /// Whether one of them is this for sure.
    pub fn has(&self, kind: DocumentKind, name: &str) -> bool {
        self.0.iter().any(|(own, called)| *own == Some(kind) && called.as_deref() == Some(name))
    }

    /// Whether one of them may be this.
    pub fn may_be(&self, kind: DocumentKind, name: &str) -> bool {
        self.0.iter().any(|(own, called)| {
            own.is_none_or(|own| own == kind) && called.as_ref().is_none_or(|called| called == name)
        })
    }
}

/// What stands under a key at the top of a document: its line, and the indented ones behind it.
fn value_of(key: &str, document: &str) -> Option<Node> {
    let mut lines = document.lines().skip_while(|line| !line.starts_with(key));
    let first = lines.next()?;
    let below = lines.take_while(|line| line.is_empty() || line.starts_with([' ', '\t', '#']));
    let own = std::iter::once(first).chain(below).collect::<Vec<_>>().join("\n");
    documents(&own).0.first()?.root.get(key).cloned()
}
