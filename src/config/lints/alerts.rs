//! The signals of responses, held against the alerting rules of Prometheus.
//!
//! Prometheus adds its `external_labels` to alerts that lack them. They are known where its configuration is among
//! the files, and `cluster` is always taken for one. Relabelling of alerts is not followed.

use std::time::Duration;

use super::{
    nodes::{items, one_or_all, pairs},
    promql::{self, Label, Series},
};
use crate::domain::{
    alert::labels::Matchers,
    base::time::{format_duration, parse_duration},
    rules::{
        codes,
        diagnostic::Lines,
        response::Response,
        yaml::{Key, Node, documents, read::Sink},
    },
};

/// The alerting rules of some files.
#[derive(Debug)]
pub(in crate::config) struct Alerts {
    rules: Vec<Rule>,
    external: Vec<String>,
    /// What could not be read, and what follows from that.
    pub(in crate::config) skipped: Vec<(String, &'static str)>,
}

#[derive(Debug)]
struct Rule {
    name: String,
    /// As `file:line`.
    place: String,
    /// The kinds of alerts that it gives.
    gives: Vec<Series>,
    waits: Duration,
}

impl Alerts {
    /// Of rule files and objects of kind `PrometheusRule`, by name and text.
    pub(in crate::config) fn read(files: &[(String, String)]) -> Self {
        let external = vec!["cluster".to_owned()];
        let mut alerts = Self { rules: Vec::new(), external, skipped: Vec::new() };
        for (file, text) in files {
            let ((documents, problems), lines) = (documents(text), Lines::of(text));
            if !problems.is_empty() {
                let why = "it has aliases or tags, is too large or is not YAML; only the names of the rules that could be read count";
                alerts.skipped.push((format!("some of {file}"), why));
            }
            let place = |node: &Node| format!("{file}:{}", lines.position(node.span.start).0);
            for root in documents.iter().map(|one| one.root.get("spec").unwrap_or(&one.root)) {
                let external = root.get("global").and_then(|all| all.get("external_labels"));
                alerts.external.extend(pairs(external).iter().map(|(key, _)| key.name.clone()));
                for group in items(root.get("groups")) {
                    for rule in items(group.get("rules")) {
                        alerts.add(group, rule, place(rule), problems.is_empty());
                    }
                }
            }
        }
        alerts
    }

    fn add(&mut self, group: &Node, rule: &Node, place: String, is_whole: bool) {
        let Some(name) = rule.get("alert").and_then(Node::as_str) else { return };
        let read = rule.get("expr").and_then(Node::as_str).filter(|_| is_whole).map(promql::series);
        if matches!(read, Some(None)) {
            let why = "it cannot be read as PromQL, so its alerts may have any label";
            self.skipped.push((format!("the expression of {name} at {place}"), why));
        }
        let mut gives = read.flatten().unwrap_or_else(|| vec![Series::ANY]);
        let written = [group, rule].map(|node| pairs(node.get("labels").filter(|_| is_whole)));
        for series in &mut gives {
            for (key, value) in written.into_iter().flatten() {
                let value = value.as_str().filter(|value| !value.contains("{{"));
                series.set(&key.name, value.map_or(Label::ANY, |it| Label::Is(it.to_owned())));
            }
            series.set("alertname", Label::Is(name.to_owned()));
        }
        let waits = rule.get("for").and_then(|node| parse_duration(node.as_str()?).ok());
        let (name, waits) = (name.to_owned(), waits.unwrap_or_default());
        self.rules.push(Rule { name, place, gives, waits });
    }

    /// The first label that keeps such alerts from matching.
    fn misfit<'m>(&self, series: &Series, matchers: &'m Matchers) -> Option<&'m str> {
        let fits = |name: &str| {
            let label = series.get(name);
            let is_taken = match label {
                Label::Is(value) => matchers.allows(name, value),
                Label::Selected(_) => matchers.wanted(name).is_none_or(|it| label.may_be(it)),
            };
            is_taken || (label.may_be("") && self.external.iter().any(|it| it == name))
        };
        matchers.names().find(|name| !fits(name))
    }

    /// Tells what of a response no rule gives, or gives too late. `spec` is what it was read from.
    pub(super) fn check(&self, response: &Response, spec: &Node, sink: &mut Sink<'_>) {
        for (key, node) in pairs(spec.get("signals")) {
            let Some(all) = response.signals.get(&key.name) else { continue };
            let mut is_named = false;
            for (matchers, node) in all.iter().zip(one_or_all(node)) {
                let named =
                    self.rules.iter().filter(|rule| matchers.allows("alertname", &rule.name));
                let (givers, others): (Vec<&Rule>, Vec<&Rule>) = named.partition(|rule| {
                    rule.gives.iter().any(|series| self.misfit(series, matchers).is_none())
                });
                // a name that no rule has is that of another set of rules, as long as some name is known
                is_named |= !(givers.is_empty() && others.is_empty());
                if let Some(rule) = others.first().filter(|_| givers.is_empty()) {
                    self.report_misfit(rule, matchers, node, sink);
                }
                for rule in givers {
                    report_late(response, rule, key, sink);
                }
            }
            if !is_named {
                let help = "add such a rule, or the name that yours has to these matchers";
                sink.add_help(
                    &codes::DEAD_SIGNAL,
                    &key.span,
                    "no rule has a name that matches this",
                    help,
                );
            }
        }
    }

    fn report_misfit(&self, rule: &Rule, matchers: &Matchers, node: &Node, sink: &mut Sink<'_>) {
        let misfit = |series| Some((series, self.misfit(series, matchers)?));
        let Some((series, name)) = rule.gives.iter().find_map(misfit) else { return };
        let other = "change the matcher, or the rule";
        let (has, help) = match series.get(name) {
            Label::Is(value) if value.is_empty() => (
                format!("has no label `{name}`"),
                "keep the label in the rule's expression; if it is one of `external_labels`, name the configuration of Prometheus after --alerts, too",
            ),
            Label::Is(value) => (format!("has {name}={value:?}"), other),
            Label::Selected(_) => (format!("selects other values of `{name}`"), other),
        };
        let message = format!(
            "no rule gives the `{name}` that is asked for here: {} at {} {has}",
            rule.name, rule.place
        );
        sink.add_help(&codes::DEAD_SIGNAL, &node.span, message, help);
    }
}

/// Only beside other signals: those are what is forgotten meanwhile.
fn report_late(response: &Response, rule: &Rule, signal: &Key, sink: &mut Sink<'_>) {
    if response.signals.len() > 1 && rule.waits > response.memory {
        let [waits, memory] = [rule.waits, response.memory].map(format_duration);
        let message = format!(
            "{} at {} waits for {waits}, and what was resolved is forgotten after {memory}",
            rule.name, rule.place
        );
        let help = "shorten its `for`, or lengthen `memory`";
        sink.add_help(&codes::LATE_SIGNAL, &signal.span, message, help);
    }
}
