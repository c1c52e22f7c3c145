//! A cluster's `policy`: which repairs run unattended, ask or are off.

use std::fmt;

use super::Mode;
use crate::{base::id::PlaybookName, node::labels::LabelSelector};

/// One entry of a policy. The first entry that matches a run decides its mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyEntry {
    /// The playbooks that it applies to. Empty means all.
    pub playbooks: Vec<PlaybookName>,
    /// If set, the entry applies only to runs about a node with such labels.
    pub nodes: Option<LabelSelector>,
    /// The mode of the runs that match.
    pub mode: Mode,
}

impl PolicyEntry {
    pub(crate) fn has_playbook(&self, name: &PlaybookName) -> bool {
        self.playbooks.is_empty() || self.playbooks.contains(name)
    }
}

/// Writes the entry as one line of YAML.
impl fmt::Display for PolicyEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        if !self.playbooks.is_empty() {
            let names: Vec<_> = self.playbooks.iter().map(PlaybookName::as_str).collect();
            write!(f, "playbooks: [{}], ", names.join(", "))?;
        }
        if let Some(nodes) = &self.nodes {
            write!(f, "nodes: \"{nodes}\", ")?;
        }
        write!(f, "mode: {}}}", self.mode.label())
    }
}
