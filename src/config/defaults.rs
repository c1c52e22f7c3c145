//! `cluster_defaults`: settings that every cluster entry inherits.
//!
//! The defaults are merged into an entry's YAML before it is read, so the readers do not know about them. The grammar
//! determines which keys exist, which exclude each other, and which hold a path on this machine.

use std::borrow::Cow;

use super::{grammar::grammar, values::forms::is_local_path};
use quorate_domain::rules::{
    codes,
    diagnostic::{Diagnostic, line_and_column},
    form::{self, FileSchema, KeyRequirement, ValueSchema},
    yaml::{
        Node, ScalarValue, YamlValue,
        read::{DiagnosticSink, MapReader, report_unknown_key},
    },
};

/// The top-level key.
pub(crate) const DEFAULTS_KEY: &str = "cluster_defaults";
/// The key of the settings for each of a cluster's `hosts`.
const HOST_KEY: &str = "host";
/// Keys that identify one cluster or host, and so cannot be shared.
const UNSHAREABLE_KEYS: [&str; 7] = [
    "name",
    "match",
    "hosts",
    "etcd.members",
    "etcd.endpoints",
    "host.address",
    "host.provider_id",
];
/// Sections that a cluster may lack altogether. An entry inherits their defaults only if it has the section itself.
const OPT_IN_SECTIONS: [&str; 2] = ["etcd", "kubernetes"];

const CLUSTER_FORM: &ValueSchema = &ValueSchema::Part("cluster");
const HOST_FORM: &ValueSchema = &ValueSchema::Part("host");

/// The shared settings, with the main configuration file that contains them.
pub(super) struct ClusterDefaults<'t> {
    node: Node,
    grammar: FileSchema,
    file: &'t str,
    text: &'t str,
}

impl<'t> ClusterDefaults<'t> {
    /// Reads `cluster_defaults` and checks its keys. The values are checked later, as part of each cluster that
    /// inherits them.
    pub(super) fn read(node: &Node, sink: &mut DiagnosticSink<'t>) -> Option<Self> {
        MapReader::of(node, sink)?;
        let (grammar, mut node) = (grammar(), node.clone());
        let ValueSchema::Keys(keys) = resolve_form(&grammar, CLUSTER_FORM) else { return None };
        let keys =
            keys.iter().cloned().chain([form::optional_key(HOST_KEY, HOST_FORM.clone(), "")]);
        sanitize_defaults(&mut node, &ValueSchema::Keys(keys.collect()), "", &grammar, sink);
        Some(Self { node, grammar, file: sink.file(), text: sink.text() })
    }

    /// Completes an entry of the main file.
    pub(super) fn apply<'n>(defaults: Option<&Self>, entry: &'n Node) -> Cow<'n, Node> {
        let mut entry = Cow::Borrowed(entry);
        if let Some(defaults) = defaults {
            defaults.fill_entry(entry.to_mut(), &defaults.node);
        }
        entry
    }

    /// Adds the inherited settings to the entries of a cluster file and passes them to `read`. Each problem is reported
    /// in the file that contains the value: the cluster file, or the main file if the value is inherited.
    pub(super) fn apply_to_cluster_file<T>(
        &self,
        file: &DiagnosticSink<'_>,
        mut root: Node,
        read: impl FnOnce(&Node, &mut DiagnosticSink<'_>) -> T,
    ) -> (T, Vec<Diagnostic>) {
        // A `DiagnosticSink` can report positions in only one text, but a problem may be in either file. So give it the
        // cluster file followed by the main file, which has the defaults.
        let (both, offset) = (format!("{}\n{}", file.text(), self.text), file.text().len() + 1);
        let mut shared = self.node.clone();
        shift_spans(&mut shared, offset);
        match child_mut(&mut root, "clusters") {
            Some(list) => children_mut(list).for_each(|entry| self.fill_entry(entry, &shared)),
            None => self.fill_entry(&mut root, &shared),
        }
        let mut sink = DiagnosticSink::new(file.file(), &both).in_folder(file.folder());
        let value = read(&root, &mut sink);
        let mut found = sink.finish();
        for one in found.iter_mut().filter(|one| one.span.start >= offset) {
            one.span = one.span.start - offset..one.span.end - offset;
            (one.line, one.column) = line_and_column(self.text, one.span.start);
            self.file.clone_into(&mut one.file);
        }
        (value, found)
    }

    fn fill_entry(&self, entry: &mut Node, shared: &Node) {
        let mut inherited = shared.clone();
        if let YamlValue::Map(pairs) = &mut inherited.kind {
            let applies = |key: &str| !OPT_IN_SECTIONS.contains(&key) || entry.get(key).is_some();
            pairs.retain(|(key, _)| key.name != HOST_KEY && applies(&key.name));
        }
        self.merge(entry, &inherited, CLUSTER_FORM);
        if let Some((hosts, shared)) = child_mut(entry, "hosts").zip(shared.get(HOST_KEY)) {
            children_mut(hosts).for_each(|host| self.merge(host, shared, HOST_FORM));
        }
    }

    /// Adds the keys of `shared` that `own` lacks. `null` in `own` drops an inherited key. A key without a value
    /// is more likely a mistake, so it is left for its reader to report.
    fn merge(&self, own: &mut Node, shared: &Node, form: &ValueSchema) {
        let (YamlValue::Map(own), YamlValue::Map(shared)) = (&mut own.kind, &shared.kind) else {
            return;
        };
        let keys = match resolve_form(&self.grammar, form) {
            ValueSchema::Keys(keys) => &keys[..],
            ValueSchema::Map(..) => &[],
            _ => return,
        };
        let spec = |name: &str| keys.iter().find(|key| key.name == name);
        let is_alternative =
            |name: &str| spec(name).is_some_and(|key| key.requirement == KeyRequirement::OneOf);
        let has_chosen = own.iter().any(|(key, _)| is_alternative(&key.name));
        for (key, value) in shared {
            match own.iter().position(|(own, _)| own.name == key.name) {
                Some(at) if own[at].1.is_null() && !own[at].1.span.is_empty() => {
                    own.remove(at);
                }
                Some(at) => {
                    let form = spec(&key.name).map_or(&ValueSchema::Anything, |key| &key.form);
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
fn sanitize_defaults(
    node: &mut Node,
    form: &ValueSchema,
    prefix: &str,
    grammar: &FileSchema,
    sink: &mut DiagnosticSink<'_>,
) {
    match (resolve_form(grammar, form), &mut node.kind) {
        (ValueSchema::Keys(keys), YamlValue::Map(pairs)) => pairs.retain_mut(|(key, value)| {
            let path = format!("{prefix}{}", key.name);
            if UNSHAREABLE_KEYS.contains(&path.as_str()) {
                let help = match path.as_str() {
                    "hosts" => "list the hosts in each cluster, and put their shared settings under `host` here",
                    _ => "set it in each cluster's entry",
                };
                let message = format!("`{path}` cannot be set in `{DEFAULTS_KEY}`");
                sink.add_help(&codes::UNKNOWN_KEY, &key.span, message, help);
                return false;
            }
            let Some(spec) = keys.iter().find(|spec| spec.name == key.name) else {
                report_unknown_key(key, &keys.iter().map(|spec| spec.name).collect::<Vec<_>>(), sink);
                return false;
            };
            sanitize_defaults(value, &spec.form, &format!("{path}."), grammar, sink);
            true
        }),
        (ValueSchema::Either(forms), YamlValue::Map(_)) => {
            let is_meant = |form: &&ValueSchema| {
                matches!(form, ValueSchema::Keys(keys) if keys.iter().any(|key| node.get(key.name).is_some()))
            };
            if let Some(form) = forms.iter().find(is_meant) {
                sanitize_defaults(node, form, prefix, grammar, sink);
            }
        }
        (ValueSchema::Map(_, form), YamlValue::Map(pairs)) => {
            for (_, value) in pairs {
                sanitize_defaults(value, form, prefix, grammar, sink);
            }
        }
        (ValueSchema::Keys(_), _) => sink.report_wrong_type(node, "a map"),
        (form, YamlValue::Scalar(ScalarValue::Str(path), _))
            if is_local_path(form) && !path.is_empty() =>
        {
            if let Ok(absolute) = std::path::absolute(sink.folder().join(&*path)) {
                *path = absolute.display().to_string();
            }
        }
        _ => {}
    }
}

fn resolve_form<'g>(grammar: &'g FileSchema, form: &'g ValueSchema) -> &'g ValueSchema {
    let ValueSchema::Part(name) = form else { return form };
    grammar.parts.iter().find(|(part, _)| part == name).map_or(form, |(_, form)| form)
}

fn child_mut<'n>(node: &'n mut Node, name: &str) -> Option<&'n mut Node> {
    let YamlValue::Map(pairs) = &mut node.kind else { return None };
    pairs.iter_mut().find(|(key, _)| key.name == name).map(|(_, value)| value)
}

fn children_mut(node: &mut Node) -> impl Iterator<Item = &mut Node> {
    let (items, pairs): (&mut [_], &mut [_]) = match &mut node.kind {
        YamlValue::Seq(items) => (items, &mut []),
        YamlValue::Map(pairs) => (&mut [], pairs),
        YamlValue::Scalar(..) => (&mut [], &mut []),
    };
    items.iter_mut().chain(pairs.iter_mut().map(|(_, value)| value))
}

fn shift_spans(node: &mut Node, offset: usize) {
    node.span = node.span.start + offset..node.span.end + offset;
    if let YamlValue::Map(pairs) = &mut node.kind {
        for (key, _) in pairs {
            key.span = key.span.start + offset..key.span.end + offset;
        }
    }
    children_mut(node).for_each(|child| shift_spans(child, offset));
}
