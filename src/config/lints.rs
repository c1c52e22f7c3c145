//! What only `quorate check` says: all of it works, and is hardly what was meant.

use std::{ops::Range, time::Duration};

use crate::domain::{
    alert::labels::Matchers,
    base::time::{format_duration, parse_duration},
    rules::{
        Rules, codes,
        diagnostic::Diagnostic,
        playbook::model::Playbook,
        response::Response,
        yaml::{Key, Kind, Node, documents, read::Sink},
    },
};

#[cfg(test)]
mod tests;

fn items(node: Option<&Node>) -> &[Node] {
    match node.map(|node| &node.kind) {
        Some(Kind::Seq(items)) => items,
        Some(Kind::Scalar(..) | Kind::Map(_)) | None => &[],
    }
}

fn pairs(node: Option<&Node>) -> &[(Key, Node)] {
    match node.map(|node| &node.kind) {
        Some(Kind::Map(pairs)) => pairs,
        Some(Kind::Scalar(..) | Kind::Seq(_)) | None => &[],
    }
}

/// An alerting rule of Prometheus, as far as it is written out. Which further labels its expression gives is not known.
#[derive(Debug)]
pub(super) struct Rule {
    name: String,
    labels: Vec<(String, String)>,
    waits: Duration,
}

impl Rule {
    /// Those of a rule file, or of a `PrometheusRule`.
    pub(super) fn all_of(text: &str) -> Vec<Self> {
        let (documents, _) = documents(text);
        let roots = documents.iter().map(|one| one.root.get("spec").unwrap_or(&one.root));
        let groups = roots.flat_map(|root| items(root.get("groups")));
        groups.flat_map(|group| items(group.get("rules"))).filter_map(Self::of).collect()
    }

    fn of(rule: &Node) -> Option<Self> {
        let labels = pairs(rule.get("labels")).iter().filter_map(|(key, value)| {
            let value = value.as_str().filter(|value| !value.contains("{{"))?;
            Some((key.name.clone(), value.to_owned()))
        });
        let waits = rule.get("for").and_then(|node| parse_duration(node.as_str()?).ok());
        let name = rule.get("alert")?.as_str()?.to_owned();
        Some(Self { name, labels: labels.collect(), waits: waits.unwrap_or_default() })
    }

    fn may_give(&self, matchers: &Matchers) -> bool {
        matchers.allows("alertname", &self.name)
            && self.labels.iter().all(|(name, value)| matchers.allows(name, value))
    }
}

/// Of one file. `alerts` are the rules of Prometheus, where any file of those was named.
pub(super) fn check(
    file: &str,
    text: &str,
    rules: &Rules,
    alerts: Option<&[Rule]>,
) -> Vec<Diagnostic> {
    let mut sink = Sink::new(file, text);
    for document in documents(text).0 {
        let root = &document.root;
        let name =
            root.get("metadata").and_then(|head| head.get("name")?.as_str()).unwrap_or_default();
        match (root.get("kind").and_then(Node::as_str), root.get("spec")) {
            (Some("Playbook"), Some(spec)) => {
                let written = &text[document.span.clone()];
                rules.playbooks.get(name).inspect(|it| params(it, spec, written, &mut sink));
            }
            (Some("Response"), Some(spec)) => {
                rules.responses.get(name).inspect(|it| response(it, spec, alerts, &mut sink));
            }
            _ => items(root.get("clusters"))
                .iter()
                .chain([root])
                .for_each(|one| cluster(one, &mut sink)),
        }
    }
    sink.finish()
}

/// Those that name what is destroyed are read by the guards.
fn params(playbook: &Playbook, spec: &Node, written: &str, sink: &mut Sink<'_>) {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let read: Vec<_> = written
        .split("params.")
        .skip(1)
        .filter_map(|rest| rest.split(|c| !is_word(c)).next())
        .collect();
    for ((key, _), param) in pairs(spec.get("params")).iter().zip(&playbook.params) {
        if !read.contains(&key.name.as_str())
            && !param.ty.may_be_destroyed()
            && !written.contains("params[")
        {
            let help = format!("read it as `params.{}`, or take it out", key.name);
            sink.add_help(
                &codes::UNUSED_PARAM,
                &key.span,
                "whoever sets this changes nothing",
                help,
            );
        }
    }
}

fn response(response: &Response, spec: &Node, alerts: Option<&[Rule]>, sink: &mut Sink<'_>) {
    for (node, rung) in items(spec.get("ladder")).iter().zip(&response.ladder) {
        if let Some(when) =
            node.get("when").filter(|_| rung.when.as_ref().is_some_and(|it| it.source() == "false"))
        {
            sink.add(
                &codes::DEAD_RUNG,
                &when.span,
                format!("{} is never run by this rung", rung.playbook),
            );
        }
    }
    let Some(alerts) = alerts else { return };
    for (key, _) in pairs(spec.get("signals")) {
        let Some(all) = response.signals.get(&key.name) else { continue };
        let givers: Vec<&Rule> =
            alerts.iter().filter(|rule| all.iter().any(|one| rule.may_give(one))).collect();
        signal(response, &key.span, &givers, sink);
    }
}

fn signal(response: &Response, at: &Range<usize>, givers: &[&Rule], sink: &mut Sink<'_>) {
    let Some(first) = givers.iter().min_by_key(|rule| rule.waits) else {
        let help = "add such a rule, or the name that yours has to these matchers";
        return sink.add_help(
            &codes::DEAD_SIGNAL,
            at,
            "no rule has a name and labels that match this",
            help,
        );
    };
    if response.signals.len() > 1 && first.waits > response.memory {
        let [waits, memory] = [first.waits, response.memory].map(format_duration);
        let message = format!(
            "{} waits for {waits}, and what was resolved is forgotten after {memory}",
            first.name
        );
        sink.add_help(&codes::LATE_SIGNAL, at, message, "shorten its `for`, or lengthen `memory`");
    }
}

fn cluster(entry: &Node, sink: &mut Sink<'_>) {
    let lacks = entry.get("etcd").is_some() && entry.get("alertmanager").is_none();
    if let Some(name) = entry.get("name").filter(|_| lacks) {
        let message = "no Alertmanager is asked about this cluster: a silence does not hold a repair back, a delivery \
                       that is missed is made up for only by the next repeat, and `notify.alertmanager` calls nobody";
        sink.add_help(&codes::NO_ALERTMANAGER, &name.span, message, "add `alertmanager: {url: …}`");
    }
}
