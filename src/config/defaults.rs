//! `cluster_defaults`: settings that every cluster entry inherits.
//!
//! The defaults are merged into an entry's YAML before it is read, so the readers do not know about them. The grammar
//! determines which keys exist, which exclude each other, and which hold a path on this machine.

use std::{borrow::Cow, path::Path};

use super::grammar::{grammar, values::is_local_path};
use quorate_domain::rules::{
    codes,
    diagnostic::{Diagnostic, position},
    form::{self, Form, Grammar, Need},
    yaml::{
        Kind, Node, ScalarValue,
        read::{Fields, Sink, unknown_key},
    },
};

/// The top-level key.
pub(crate) const KEY: &str = "cluster_defaults";
/// The key of the settings for each of a cluster's `hosts`.
const HOST: &str = "host";
/// Keys that identify one cluster or host, and so cannot be shared.
const UNIQUE: [&str; 6] =
    ["name", "match", "hosts", "etcd.members", "host.address", "host.provider_id"];
/// Sections whose presence says what a cluster consists of. Only an entry that has one inherits its settings.
const OPT_IN: [&str; 2] = ["etcd", "kubernetes"];

const CLUSTER_FORM: &Form = &Form::Part("cluster");
const HOST_FORM: &Form = &Form::Part("host");

/// The shared settings, with the main configuration file that contains them.
pub(super) struct Defaults<'t> {
    node: Node,
    grammar: Grammar,
    file: &'t str,
    text: &'t str,
}

impl<'t> Defaults<'t> {
    /// Checks the keys. Values are checked as part of each cluster that inherits them.
    pub(super) fn read(node: &Node, folder: &Path, sink: &mut Sink<'t>) -> Option<Self> {
        Fields::of(node, sink)?;
        let (grammar, mut node) = (grammar(), node.clone());
        let Form::Keys(keys) = resolve(&grammar, CLUSTER_FORM) else { return None };
        let keys = keys.iter().cloned().chain([form::key(HOST, HOST_FORM.clone(), "")]);
        prepare(&mut node, &Form::Keys(keys.collect()), "", (&grammar, folder), sink);
        Some(Self { node, grammar, file: sink.file(), text: sink.text() })
    }

    /// Completes an entry of the main file.
    pub(super) fn apply<'n>(defaults: Option<&Self>, entry: &'n Node) -> Cow<'n, Node> {
        let mut entry = Cow::Borrowed(entry);
        if let Some(defaults) = defaults {
            defaults.complete(entry.to_mut(), &defaults.node);
        }
        entry
    }

    /// Completes the entries of a cluster file and passes them to `read`. Each problem is reported in the file that
    /// contains the value.
    pub(super) fn read_file<T>(
        &self,
        (name, text): (&str, &str),
        mut root: Node,
        read: impl FnOnce(&Node, &mut Sink<'_>) -> T,
    ) -> (T, Vec<Diagnostic>) {
        // A sink covers one text, so the readers see the main file appended to the cluster file.
        let (both, offset) = (format!("{text}\n{}", self.text), text.len() + 1);
        let mut shared = self.node.clone();
        shift(&mut shared, offset);
        match child(&mut root, "clusters") {
            Some(list) => children(list).for_each(|entry| self.complete(entry, &shared)),
            None => self.complete(&mut root, &shared),
        }
        let mut sink = Sink::new(name, &both);
        let value = read(&root, &mut sink);
        let mut found = sink.finish();
        for one in found.iter_mut().filter(|one| one.span.start >= offset) {
            one.span = one.span.start - offset..one.span.end - offset;
            (one.line, one.column) = position(self.text, one.span.start);
            self.file.clone_into(&mut one.file);
        }
        (value, found)
    }

    fn complete(&self, entry: &mut Node, shared: &Node) {
        let mut inherited = shared.clone();
        if let Kind::Map(pairs) = &mut inherited.kind {
            let applies = |key: &str| !OPT_IN.contains(&key) || entry.get(key).is_some();
            pairs.retain(|(key, _)| key.name != HOST && applies(&key.name));
        }
        self.merge(entry, &inherited, CLUSTER_FORM);
        if let Some((hosts, shared)) = child(entry, "hosts").zip(shared.get(HOST)) {
            children(hosts).for_each(|host| self.merge(host, shared, HOST_FORM));
        }
    }

    /// Adds the keys of `shared` that `own` lacks. `null` in `own` drops an inherited key.
    fn merge(&self, own: &mut Node, shared: &Node, form: &Form) {
        let (Kind::Map(own), Kind::Map(shared)) = (&mut own.kind, &shared.kind) else { return };
        let keys = match resolve(&self.grammar, form) {
            Form::Keys(keys) => &keys[..],
            Form::Map(..) => &[],
            _ => return,
        };
        let spec = |name: &str| keys.iter().find(|key| key.name == name);
        let is_alternative = |name: &str| spec(name).is_some_and(|key| key.need == Need::OneOf);
        let has_chosen = own.iter().any(|(key, _)| is_alternative(&key.name));
        for (key, value) in shared {
            match own.iter().position(|(own, _)| own.name == key.name) {
                Some(at) if own[at].1.is_null() => drop(own.remove(at)),
                Some(at) => {
                    let form = spec(&key.name).map_or(&Form::Anything, |key| &key.form);
                    self.merge(&mut own[at].1, value, form);
                }
                None if has_chosen && is_alternative(&key.name) => {}
                None => own.push((key.clone(), value.clone())),
            }
        }
    }
}

/// Keeps one copy of a problem that several clusters inherited.
pub(super) fn deduplicate(found: &mut Vec<Diagnostic>) {
    let mut seen = std::collections::BTreeSet::new();
    found.retain(|one| seen.insert((one.file.clone(), one.span.start, one.message.clone())));
}

/// Reports and removes keys that cannot be inherited. Makes paths absolute, because a cluster file has its own folder.
fn prepare(
    node: &mut Node,
    form: &Form,
    prefix: &str,
    (grammar, folder): (&Grammar, &Path),
    sink: &mut Sink<'_>,
) {
    match (resolve(grammar, form), &mut node.kind) {
        (Form::Keys(keys), Kind::Map(pairs)) => pairs.retain_mut(|(key, value)| {
            let path = format!("{prefix}{}", key.name);
            if UNIQUE.contains(&path.as_str()) {
                let help = match path.as_str() {
                    "hosts" => "list the hosts in each cluster, and put their shared settings under `host` here",
                    _ => "set it in each cluster's entry",
                };
                let message = format!("`{path}` cannot be set in `{KEY}`");
                sink.add_help(&codes::UNKNOWN_KEY, &key.span, message, help);
                return false;
            }
            let Some(spec) = keys.iter().find(|spec| spec.name == key.name) else {
                unknown_key(key, &keys.iter().map(|spec| spec.name).collect::<Vec<_>>(), sink);
                return false;
            };
            prepare(value, &spec.form, &format!("{path}."), (grammar, folder), sink);
            true
        }),
        (Form::Either(forms), Kind::Map(_)) => {
            let is_meant = |form: &&Form| {
                matches!(form, Form::Keys(keys) if keys.iter().any(|key| node.get(key.name).is_some()))
            };
            if let Some(form) = forms.iter().find(is_meant) {
                prepare(node, form, prefix, (grammar, folder), sink);
            }
        }
        (Form::Keys(_), _) => sink.wanted(node, "a map"),
        (form, Kind::Scalar(ScalarValue::Str(path), _))
            if is_local_path(form) && !path.is_empty() =>
        {
            if let Ok(absolute) = std::path::absolute(folder.join(&*path)) {
                *path = absolute.display().to_string();
            }
        }
        _ => {}
    }
}

fn resolve<'g>(grammar: &'g Grammar, form: &'g Form) -> &'g Form {
    let Form::Part(name) = form else { return form };
    grammar.parts.iter().find(|(part, _)| part == name).map_or(form, |(_, form)| form)
}

fn child<'n>(node: &'n mut Node, name: &str) -> Option<&'n mut Node> {
    let Kind::Map(pairs) = &mut node.kind else { return None };
    pairs.iter_mut().find(|(key, _)| key.name == name).map(|(_, value)| value)
}

fn children(node: &mut Node) -> impl Iterator<Item = &mut Node> {
    let (items, pairs): (&mut [_], &mut [_]) = match &mut node.kind {
        Kind::Seq(items) => (items, &mut []),
        Kind::Map(pairs) => (&mut [], pairs),
        Kind::Scalar(..) => (&mut [], &mut []),
    };
    items.iter_mut().chain(pairs.iter_mut().map(|(_, value)| value))
}

fn shift(node: &mut Node, offset: usize) {
    node.span = node.span.start + offset..node.span.end + offset;
    if let Kind::Map(pairs) = &mut node.kind {
        for (key, _) in pairs {
            key.span = key.span.start + offset..key.span.end + offset;
        }
    }
    children(node).for_each(|child| shift(child, offset));
}
