//! Deleting any key of a shipped file is either harmless or reported at the right line.
//!
//! The key and its value are replaced by spaces, so line numbers do not change. Only that file is loaded again.

use std::{fs, ops::Range, path::Path, thread};

use quorate::{
    config,
    domain::rules::{
        self,
        diagnostic::{Diagnostic, LineIndex},
        document::{self, DocumentKind},
        playbook::{self, parse::call::Callees},
        response,
        yaml::{Key, Node, YamlValue, documents, read::DiagnosticSink},
    },
    targets::dispatch::catalogue::catalogue,
};

use crate::{
    config::schemas::{EXAMPLE_CONFIG_FILES, files_in},
    harness::repo_path,
};

/// One key of a YAML file, with its value and surroundings.
struct YamlKeySite<'n> {
    key: &'n Key,
    value: &'n Node,
    /// The map that contains the key.
    map: &'n Node,
    /// The key whose value is `map`, or is the list that contains `map`.
    owner: Option<&'n Key>,
}

fn collect_key_sites<'n>(node: &'n Node, owner: Option<&'n Key>, found: &mut Vec<YamlKeySite<'n>>) {
    match &node.kind {
        YamlValue::Scalar(..) => {}
        YamlValue::Seq(items) => {
            for item in items {
                collect_key_sites(item, owner, found);
            }
        }
        YamlValue::Map(pairs) => {
            for (key, value) in pairs {
                found.push(YamlKeySite { key, value, map: node, owner });
                collect_key_sites(value, Some(key), found);
            }
        }
    }
}

/// The offset at which a value ends. A block map's own span would also include the comments after it.
fn value_end_offset(node: &Node, text: &str) -> usize {
    let is_flow = text[node.span.clone()].starts_with(['{', '[']);
    let last = match &node.kind {
        YamlValue::Seq(items) if !is_flow => items.last(),
        YamlValue::Map(pairs) if !is_flow => pairs.last().map(|(_, value)| value),
        _ => None,
    };
    last.map_or(node.span.end, |last| value_end_offset(last, text))
}

impl YamlKeySite<'_> {
    fn siblings(&self) -> impl Iterator<Item = &Key> {
        let YamlValue::Map(pairs) = &self.map.kind else { panic!("a key stands in a map") };
        pairs.iter().map(|(key, _)| key)
    }

    fn text_without_key(&self, text: &str) -> String {
        let end = value_end_offset(self.value, text);
        let comma = usize::from(text[end..].starts_with(','));
        let Range { start, end } = self.key.span.start..end + comma;
        let blank = |byte| if byte == b'\n' { '\n' } else { ' ' };
        let spaces: String = text[start..end].bytes().map(blank).collect();
        [&text[..start], &spaces, &text[end..]].concat()
    }

    /// The names by which other parts of the file may refer to this entry: its key, its string values and its nested
    /// keys.
    fn referable_names(&self) -> Vec<&str> {
        let mut below = Vec::new();
        collect_key_sites(self.value, None, &mut below);
        let below = below.into_iter().map(|place| place.key.name.as_str());
        let texts = match &self.value.kind {
            YamlValue::Seq(items) => items,
            _ => std::slice::from_ref(self.value),
        };
        let texts = texts.iter().filter_map(Node::as_str);
        let names = [self.key.name.as_str()].into_iter().chain(texts).chain(below);
        // The key `name[m]` of a `let` defines `name`.
        names.map(|name| name.split_once('[').map_or(name, |(name, _)| name)).collect()
    }

    /// Whether deleting this key explains the diagnostic, and it is reported where a user would expect.
    fn deletion_explains(&self, found: &Diagnostic, text: &str, lines: &LineIndex<'_>) -> bool {
        let line = |key: &Key| lines.position(key.span.start).0;
        let first = self.siblings().find(|key| *key != self.key).map(line);
        let head = [first, Some(lines.position(self.map.span.start).0), self.owner.map(line)];
        let is_at_head = head.contains(&Some(found.line));
        let is_named = |name: &&str| {
            let mut words = found.message.split(|c: char| !c.is_alphanumeric() && c != '_');
            words.any(|word| word == *name)
        };
        let is_at_last = |key: &str| {
            let before = text[..self.key.span.start].rfind(key);
            before.is_some_and(|at| lines.position(at).0 == found.line)
        };
        let line_of = |key: &str| text.find(key).map(|at| lines.position(at + 1).0);
        let own_let = line_of("\n  let:").zip(line_of("\n  steps:"));
        let is_in_playbook_let = own_let.is_some_and(|(from, to)| (from..to).contains(&found.line));
        match found.id {
            // A missing key is reported at the start of its map. A key missing from `etcd` may be reported at a member
            // instead.
            "Q102" if found.message.contains(", and `etcd.") => {
                self.referable_names().iter().any(is_named)
            }
            // `silenced_by` names an alert of the deleted signal.
            "Q105" if found.message.starts_with("no signal matches") => {
                self.owner.is_some_and(|owner| owner.name == "signals")
            }
            "Q102" | "Q103" | "Q107" | "Q202" | "Q204" | "Q502" => is_at_head,
            "Q101" => self.key.name == "metric" && is_at_head,
            // The playbook's own `let`, which precedes its steps, reads an output of a deleted one.
            "Q111" if is_in_playbook_let => {
                ["use", "steps"].contains(&self.key.name.as_str())
                    || self.referable_names().iter().any(is_named)
            }
            // A later step reads an output of the deleted phase.
            "Q111" if self.key.name == "use" => found.line > line(self.key),
            // These are reported where the deleted entry is referred to, so the message must name that entry.
            "Q111" | "Q401" => self.referable_names().iter().any(is_named),
            "Q501" => ["cluster", "etcd", "members", "nodes", "control_planes"]
                .contains(&self.key.name.as_str()),
            // Reported at the name of the playbook that now lacks a parameter.
            "Q304" => is_at_last("playbook:"),
            // Reported at the `undo` that lacks the key, or whose step no longer names a member.
            "Q224" => is_at_last("undo:") || self.key.name == "member",
            // Checks of the whole file are reported at the step or setting that they concern.
            _ => WHOLE_FILE_CHECKS
                .iter()
                .any(|(id, keys)| *id == found.id && keys.contains(&self.key.name.as_str())),
        }
    }
}

/// The diagnostic code of each whole-file check, and the keys whose deletion can trigger it.
const WHOLE_FILE_CHECKS: &[(&str, &[&str])] = &[
    ("Q207", &["irreversible"]),
    ("Q208", &["destroys"]),
    ("Q209", &["when"]),
    ("Q213", &["use"]),
    ("Q214", &["params", "member", "old", "voters", "use", "type"]),
    ("Q216", &["destroys"]),
    ("Q217", &["undo", "irreversible"]),
    ("Q218", &["irreversible", "use"]),
    ("Q219", &["verify"]),
    ("Q228", &["in", "member", "to"]),
    ("Q230", &["use", "approve"]),
    ("Q405", &["webhook", "auth"]),
    ("Q410", &["api"]),
];

/// Deletes each key in turn. Returns the misplaced diagnostics, and the number of deletions that caused any diagnostic.
fn check_key_deletions(
    name: &str,
    text: &str,
    read: &dyn Fn(&str) -> Vec<Diagnostic>,
) -> (Vec<String>, usize) {
    assert_eq!(read(text), [], "{name}");
    let (documents, lines) = (documents(text).0, LineIndex::from_text(text));
    let mut all = Vec::new();
    for document in &documents {
        collect_key_sites(&document.root, None, &mut all);
    }
    let (mut wrong, mut told) = (Vec::new(), 0);
    for place in all {
        let found = read(&place.text_without_key(text));
        told += usize::from(!found.is_empty());
        if let Some(stray) =
            found.iter().find(|found| !place.deletion_explains(found, text, &lines))
        {
            let (line, _) = lines.position(place.key.span.start);
            wrong.push(format!("{name}:{line} without `{}`: {stray}", place.key.name));
        }
    }
    (wrong, told)
}

/// Parses one rules file as the loader does, with `callees` as the other playbooks.
fn read_rules(text: &str, callees: &Callees) -> Vec<Diagnostic> {
    let mut sink = DiagnosticSink::new("", text);
    let (documents, found) = documents(text);
    assert!(found.is_empty(), "{found:?}\n{text}");
    for head in documents
        .iter()
        .filter_map(|it| document::read_header(&it.root, &mut sink))
        .collect::<Vec<_>>()
    {
        if head.kind == DocumentKind::Response {
            response::parse::response(&head, "", &mut sink);
        } else {
            playbook::parse::playbook(&head, "", &catalogue(), callees, &mut sink);
        }
    }
    sink.finish()
}

#[test]
#[ignore = "tier: full"]
fn missing_rule_key_is_located() {
    let folders = ["rules/responses", "rules/playbooks"].map(repo_path);
    let (mut files, _) = config::rules_files(&folders);
    assert_eq!(files.len(), folders.iter().map(|folder| files_in(folder).len()).sum::<usize>());
    let read = rules::load(&files, &catalogue()).0.playbooks;
    let callees = Callees { parsed: read, ..Callees::default() };
    // Also test the rebuild playbook with its phases pasted in, as a user may do to edit them. Most steps are in
    // phases, and would otherwise not be tested.
    let (_, rebuild) =
        files.iter().find(|(name, _)| name.ends_with("etcd-rebuild-hosts.yaml")).unwrap();
    files.push(("inlined.yaml".into(), playbook::phases::inline_phases(rebuild)));
    let each: Vec<_> = thread::scope(|scope| {
        let one = |(name, text): &(String, String)| {
            check_key_deletions(name, text, &|text| read_rules(text, &callees))
        };
        let all: Vec<_> = files.iter().map(|file| scope.spawn(move || one(file))).collect();
        all.into_iter().map(|one| one.join().unwrap()).collect()
    });
    let told: usize = each.iter().map(|(_, told)| told).sum();
    let wrong: Vec<String> = each.into_iter().flat_map(|(wrong, _)| wrong).collect();
    assert!(wrong.is_empty() && told > 1000, "{told}\n{}", wrong.join("\n"));
}

#[test]
fn missing_scenario_key_is_located() {
    // Each scenario is loaded alone, so ignore errors about the missing rules.
    let read = |text: &str| {
        let mut found = rules::load(&[(String::new(), text.to_owned())], &catalogue()).1;
        found.retain(|one| {
            !["there is no response", "there is no playbook"]
                .iter()
                .any(|it| one.message.starts_with(it))
        });
        found
    };
    for (name, text) in config::rules_files(&[repo_path("rules/scenarios")]).0 {
        for scenario in text.split("\n---\n") {
            let (wrong, told) = check_key_deletions(&name, scenario, &read);
            assert!(wrong.is_empty() && told > 8, "{told}\n{}\n{scenario}", wrong.join("\n"));
        }
    }
}

#[test]
fn missing_config_key_is_located() {
    // Ignore Q404: the files that the configuration names do not exist on this machine.
    let read = |text: &str| {
        let mut found = config::load("", text, Path::new("/nowhere")).found;
        found.retain(|one| one.id != "Q404");
        found
    };
    for name in EXAMPLE_CONFIG_FILES {
        let (wrong, told) =
            check_key_deletions(name, &fs::read_to_string(repo_path(name)).unwrap(), &read);
        assert!(wrong.is_empty() && told > 20, "{told}\n{}", wrong.join("\n"));
    }
}
