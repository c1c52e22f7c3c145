//! Checks an edited rule file against a copy of the loaded ones.
//!
//! A draft is untrusted. Unlike `check_text`, this module never treats it as a configuration, so the draft cannot
//! cause a file to be opened or a name to be resolved.

use std::path::Path;

use super::{Config, builtin, lints, rules_files};
use quorate_domain::rules::{self, Rules, action::Catalogue, diagnostic::Diagnostic};
use quorate_explain::draft::{DRAFT_NAME, Draft};

/// The name and text of each rule file, as of the last start or reload.
#[derive(Debug)]
pub(crate) struct RuleFiles {
    own: Vec<(String, String)>,
    uses_builtin: bool,
    /// Scenarios that the server does not load.
    scenarios: Vec<(String, String)>,
}

impl RuleFiles {
    /// Reads the configured rule files, and the `scenarios` folders beside them. The built-in rules come with their
    /// scenarios.
    pub(crate) fn read(config: &Config) -> Self {
        let (own, _) = rules_files(&config.rules);
        let beside = config.rules.iter().map(|path| path.with_file_name("scenarios"));
        let (mut scenarios, _) =
            rules_files(&beside.filter(|path| Path::is_dir(path)).collect::<Vec<_>>());
        scenarios.retain(|file| !own.contains(file));
        if config.builtin_rules {
            scenarios.extend(builtin::scenarios_beside(&[own.as_slice(), &scenarios].concat()));
        }
        Self { own, uses_builtin: config.builtin_rules, scenarios }
    }

    pub(crate) fn all_files(&self) -> Vec<(String, String)> {
        [self.with_builtin(self.own.clone()), self.scenarios.clone()].concat()
    }

    fn with_builtin(&self, mut files: Vec<(String, String)>) -> Vec<(String, String)> {
        if self.uses_builtin {
            builtin::add_rules(&mut files);
        }
        files
    }

    /// The built-in rules in use that documents with these kinds and names would replace.
    pub(crate) fn replaced_builtins(&self, own: &[(String, String)]) -> Vec<(String, String)> {
        let files = self.with_builtin(Vec::new());
        files
            .iter()
            .flat_map(|(_, text)| builtin::document_kinds_and_names(text))
            .filter(|rule| own.contains(rule))
            .collect()
    }

    /// Loads the rules with the draft in the place of its file. A draft of a built-in file counts as the user's own.
    pub(crate) fn load_with_draft(
        &self,
        draft: &Draft,
        catalogue: &Catalogue,
    ) -> (Rules, Vec<Diagnostic>) {
        let is_edited = |(name, _): &(String, String)| Some(name) == draft.file.as_ref();
        let edited = (DRAFT_NAME.to_owned(), draft.text.clone());
        let mut files = self.own.clone();
        match files.iter_mut().find(|file| is_edited(file)) {
            Some(file) => *file = edited,
            None => files.push(edited),
        }
        let mut files = self.with_builtin(files);
        files.extend(self.scenarios.iter().filter(|file| !is_edited(file)).cloned());
        let (rules, mut found) = rules::load(&files, catalogue);
        found.extend(lints::check_rules_only(DRAFT_NAME, &draft.text, &rules));
        (rules, found)
    }
}
