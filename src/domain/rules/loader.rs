//! Loads rule files: parses every document, then checks the references between them.
//!
//! A called playbook is parsed before its callers. Playbooks in a call cycle are parsed last, and the cycle is reported
//! at each call.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use super::{
    Rules,
    action::Catalogue,
    codes,
    diagnostic::{self, Diagnostic},
    document::{self, DocumentKind},
    hook::Hook,
    overrides::{self, Override},
    playbook::{
        model::{DestructionLevel, Playbook},
        parse::{
            self,
            call::{self, Callees},
        },
    },
    response::{
        Response, Rung,
        diagnostic::unsuitable_reason,
        parse::{ResponseSpans, RungSpans, response},
    },
    scenario::{Scenario, names::ScenarioNames, parse::parse_scenario},
    unread::UnreadableDocuments,
    yaml::{
        Document, documents,
        read::{DiagnosticSink, suggest},
    },
};
use crate::base::id::{PlaybookName, ResponseName};

/// Parses all files, each given as `(name, text)`, and checks them together.
///
/// Diagnostics are ordered by file, then by position. A document with an error is left out.
pub fn load(files: &[(String, String)], catalogue: &Catalogue) -> (Rules, Vec<Diagnostic>) {
    let mut loader = Loader::default();
    let mut sinks: Vec<DiagnosticSink<'_>> =
        files.iter().map(|(name, text)| DiagnosticSink::new(name, text)).collect();
    let unreadable = &mut loader.callees.unreadable;
    let documents_by_file: Vec<_> =
        sinks.iter_mut().map(|sink| parse_yaml_documents(sink, unreadable)).collect();
    for (index, (documents, sink)) in documents_by_file.iter().zip(&mut sinks).enumerate() {
        loader.add_file(index, documents, sink);
    }
    loader.parse_playbooks(catalogue, &mut sinks);
    for (file, response, spans) in &mut loader.responses {
        drop_mismatched_optional_rungs(response, spans, &loader.callees.parsed, &mut sinks[*file]);
        for rung in &mut response.ladder {
            if let Some(playbook) = loader.callees.parsed.get(&rung.playbook) {
                rung.platform_needs = playbook.platform_needs(catalogue);
            }
        }
    }
    for (file, response, spans) in &loader.responses {
        loader.check_response_references(response, spans, &mut sinks[*file]);
    }
    let scenarios = loader.parse_scenarios(catalogue, &mut sinks);
    let responses = loader.responses.drain(..);
    let responses = responses.map(|(_, response, _)| (response.name.clone(), Arc::new(response)));
    let mut rules = Rules { responses: responses.collect(), scenarios, ..Rules::default() };
    rules.playbooks = std::mem::take(&mut loader.callees.parsed);
    let response_names = loader.names_of_kind(DocumentKind::Response);
    overrides::apply_overrides(&loader.overrides, &response_names, &mut rules, &mut sinks);
    for hook in loader.hooks {
        sinks[hook.file].append(hook.sink);
    }
    (rules, sinks.into_iter().flat_map(DiagnosticSink::finish).collect())
}

fn parse_yaml_documents(
    sink: &mut DiagnosticSink<'_>,
    unreadable: &mut UnreadableDocuments,
) -> Vec<Document> {
    let (documents, problems) = documents(sink.text());
    if !problems.is_empty() {
        // Parsing may have stopped early, so record the remaining documents as unread.
        unreadable.add_text(&sink.text()[documents.last().map_or(0, |last| last.span.end)..]);
    }
    for (code, span, message, help) in problems {
        sink.push(code, &span, message, help);
    }
    documents
}

/// A playbook document that waits for the playbooks that it calls to be parsed.
struct PendingPlaybook<'d> {
    file: usize,
    header: document::DocumentHeader<'d>,
    source: &'d str,
    calls: Vec<PlaybookName>,
    /// Whether the document's header had no errors.
    has_valid_header: bool,
}

#[derive(Default)]
struct Loader<'d> {
    responses: Vec<(usize, Response, ResponseSpans)>,
    waiting: Vec<PendingPlaybook<'d>>,
    /// The scenarios with their file indexes. They refer to other documents, so they are parsed last.
    scenarios: Vec<(usize, document::DocumentHeader<'d>)>,
    hooks: Vec<Hook<'d>>,
    overrides: Vec<Override<'d>>,
    callees: Callees,
    /// The location of every document's name, including documents with errors.
    names: BTreeMap<(DocumentKind, String), String>,
}

impl<'d> Loader<'d> {
    fn add_file(&mut self, index: usize, documents: &'d [Document], sink: &mut DiagnosticSink<'d>) {
        let text = sink.text();
        for document in documents {
            let errors_before = sink.error_count();
            // The `---` separator is not part of the document.
            let source = text[document.span.clone()].trim();
            let source = source.strip_prefix("---").unwrap_or(source).trim_start();
            let Some(header) = document::read_header(&document.root, sink) else {
                self.callees.unreadable.add_document(&document.root);
                continue;
            };
            self.register_unique_name(&header, sink);
            match header.kind {
                DocumentKind::Response => {
                    let (parsed, spans) = response(&header, source, sink);
                    if let Some(response) = parsed.filter(|_| sink.error_count() == errors_before) {
                        self.responses.push((index, response, spans));
                    }
                }
                DocumentKind::Playbook => {
                    let calls = call::called_playbooks(header.spec);
                    let has_valid_header = sink.error_count() == errors_before;
                    self.waiting.push(PendingPlaybook {
                        file: index,
                        header,
                        source,
                        calls,
                        has_valid_header,
                    });
                }
                DocumentKind::Scenario => self.scenarios.push((index, header)),
                DocumentKind::Hook => self.hooks.extend(Hook::parse(&header, source, index, sink)),
                DocumentKind::Override => {
                    self.overrides.extend(Override::parse(&header, source, index, sink));
                }
            }
        }
    }

    /// Parses the playbooks, callees first.
    fn parse_playbooks(&mut self, catalogue: &Catalogue, sinks: &mut [DiagnosticSink<'_>]) {
        let mut waiting = std::mem::take(&mut self.waiting);
        for playbook in &mut waiting {
            let hooks = self.hooks.iter().filter(|hook| hook.applies_to(&playbook.header));
            playbook
                .calls
                .extend(hooks.flat_map(|hook| call::playbooks_called_in(Some(hook.steps))));
        }
        let heads: Vec<_> = waiting.iter().map(|playbook| &playbook.header).collect();
        for hook in &mut self.hooks {
            hook.check_anchor(&heads);
        }
        self.callees.names =
            self.names_of_kind(DocumentKind::Playbook).into_iter().map(str::to_owned).collect();
        loop {
            let unparsed: BTreeSet<&str> =
                waiting.iter().map(|pending| pending.header.name.as_str()).collect();
            let is_ready = |pending: &PendingPlaybook<'_>| {
                !pending.calls.iter().any(|name| unparsed.contains(name.as_str()))
            };
            let (ready, rest): (Vec<_>, Vec<_>) = {
                let readiness: Vec<bool> = waiting.iter().map(is_ready).collect();
                let mut readiness = readiness.into_iter();
                waiting.into_iter().partition(|_| readiness.next() == Some(true))
            };
            waiting = rest;
            if ready.is_empty() {
                break;
            }
            self.parse_ready_playbooks(ready, catalogue, sinks);
        }
        self.callees.cycles = find_call_cycles(&waiting);
        self.parse_ready_playbooks(waiting, catalogue, sinks);
    }

    fn parse_ready_playbooks(
        &mut self,
        ready: Vec<PendingPlaybook<'_>>,
        catalogue: &Catalogue,
        sinks: &mut [DiagnosticSink<'_>],
    ) {
        for PendingPlaybook { file, header, source, has_valid_header, .. } in ready {
            let sink = &mut sinks[file];
            let errors_before = sink.error_count();
            let (callees, hooks) = (&self.callees, &mut self.hooks);
            let variables = super::vocabulary::playbook_schema;
            let parsed = parse::parse_with_hooks(
                &header, source, catalogue, callees, hooks, variables, sink,
            );
            if !has_valid_header || sink.error_count() > errors_before {
                continue;
            }
            match parsed {
                Some(playbook) => {
                    self.callees.parsed.insert(playbook.name.clone(), Arc::new(playbook));
                }
                None => self.callees.unreadable.add_playbook(&header.name),
            }
        }
    }

    fn parse_scenarios(
        &self,
        catalogue: &Catalogue,
        sinks: &mut [DiagnosticSink<'_>],
    ) -> Vec<Arc<Scenario>> {
        let [responses, playbooks] =
            [DocumentKind::Response, DocumentKind::Playbook].map(|kind| self.names_of_kind(kind));
        let loaded = ScenarioNames {
            responses: &responses,
            playbooks: &playbooks,
            unreadable: &self.callees.unreadable,
            catalogue,
        };
        let parsed = self.scenarios.iter().filter_map(|(file, header)| {
            let sink = &mut sinks[*file];
            let errors_before = sink.error_count();
            parse_scenario(header, loaded, sink).filter(|_| sink.error_count() == errors_before)
        });
        parsed.map(Arc::new).collect()
    }

    fn register_unique_name(
        &mut self,
        header: &document::DocumentHeader<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) {
        let key = (header.kind, header.name.clone());
        let (line, column) = diagnostic::line_and_column(sink.text(), header.name_span.start);
        let location = format!("{}:{line}:{column}", sink.file());
        if let Some(first) = self.names.get(&key) {
            let what = header.kind.noun();
            let message = format!("the {what} `{}` is already defined at {first}", header.name);
            sink.add(&codes::DUPLICATE_NAME, &header.name_span, message);
        } else {
            self.names.insert(key, location);
        }
    }

    fn names_of_kind(&self, of: DocumentKind) -> Vec<&str> {
        let names = self.names.keys().filter(|(kind, _)| *kind == of);
        names.map(|(_, name)| name.as_str()).collect()
    }

    /// Whether no document has this name, and no unreadable document could have it.
    fn is_missing(&self, kind: DocumentKind, name: &str) -> bool {
        !self.names.contains_key(&(kind, name.to_owned()))
            && !self.callees.unreadable.may_contain(kind, name)
    }

    /// The response `first` and all responses that it inhibits, directly or transitively.
    fn transitively_inhibited<'s>(&'s self, first: &'s ResponseName) -> BTreeSet<&'s ResponseName> {
        let (mut inhibited, mut to_visit) = (BTreeSet::from([first]), vec![first]);
        while let Some(name) = to_visit.pop() {
            let found = self.responses.iter().filter(|(_, response, _)| response.name == *name);
            to_visit.extend(
                found
                    .flat_map(|(_, response, _)| &response.inhibits)
                    .filter(|next| inhibited.insert(next)),
            );
        }
        inhibited
    }

    /// Checks a response's references to playbooks and other responses.
    fn check_response_references(
        &self,
        response: &Response,
        spans: &ResponseSpans,
        sink: &mut DiagnosticSink<'_>,
    ) {
        for (name, span) in response.inhibits.iter().zip(&spans.inhibits) {
            if self.is_missing(DocumentKind::Response, name.as_str()) {
                let message = format!("there is no response `{name}`");
                let help = suggest(name.as_str(), &self.names_of_kind(DocumentKind::Response));
                sink.push(&codes::UNKNOWN_RESPONSE, span, message, help);
            } else if self.transitively_inhibited(name).contains(&response.name) {
                let message =
                    format!("inhibiting `{name}` creates a cycle back to `{}`", response.name);
                sink.add_help(
                    &codes::INHIBITS_CIRCLE,
                    span,
                    message,
                    "let only the higher-priority response inhibit the other",
                );
            }
        }
        if let Some(span) = spans.quarantine.as_ref().filter(|_| response.inhibits.is_empty()) {
            let message = "`quarantine` has no effect because `inhibits` is empty";
            sink.add(&codes::QUARANTINE_ALONE, span, message);
        }
        check_diagnostic_rungs(response, spans, &self.callees.parsed, sink);
        for (rung, rung_spans) in response.ladder.iter().zip(&spans.rungs) {
            if let Some(playbook) = self.callees.parsed.get(&rung.playbook) {
                check_rung_params(rung, rung_spans, playbook, sink);
                if response.about.uses_custom_evidence()
                    && playbook.destroys != DestructionLevel::Nothing
                {
                    let message = format!(
                        "{} destroys etcd data or a member, which only an etcd response can confirm",
                        playbook.name
                    );
                    let help = "use `about: etcd`, or `destroys: nothing` if the playbook leaves etcd alone";
                    sink.add_help(&codes::OUT_OF_RANGE, &rung_spans.playbook, message, help);
                }
                if rung.is_retried && playbook.destroys != DestructionLevel::Nothing {
                    let message =
                        format!("{} is destructive, so its rung cannot set `retry`", playbook.name);
                    sink.add_help(
                        &codes::OUT_OF_RANGE,
                        &rung_spans.playbook,
                        message,
                        "remove `retry`",
                    );
                }
                if let Some(mode) = rung_spans
                    .mode
                    .as_ref()
                    .filter(|_| playbook.destroys != DestructionLevel::Nothing)
                {
                    let message = format!(
                        "{} is destructive, so its rung cannot set `mode: auto`",
                        playbook.name
                    );
                    let help = "remove `mode` to use the cluster's mode";
                    sink.add_help(&codes::UNASKED_DESTROYS, mode, message, help);
                }
            } else if self.is_missing(DocumentKind::Playbook, rung.playbook.as_str()) {
                let message = format!("there is no playbook `{}`", rung.playbook);
                let help =
                    suggest(rung.playbook.as_str(), &self.names_of_kind(DocumentKind::Playbook));
                sink.push(&codes::UNKNOWN_PLAYBOOK, &rung_spans.playbook, message, help);
            }
        }
    }
}

/// The shortest call cycle of each playbook that is part of one.
fn find_call_cycles(waiting: &[PendingPlaybook<'_>]) -> BTreeMap<PlaybookName, Vec<PlaybookName>> {
    let calls: BTreeMap<&str, &[PlaybookName]> = waiting
        .iter()
        .map(|pending| (pending.header.name.as_str(), pending.calls.as_slice()))
        .collect();
    let shortest_cycle = |name: &str| {
        let mut callers: BTreeMap<&str, &str> = BTreeMap::new();
        let mut queue = VecDeque::from([name]);
        while let Some(caller) = queue.pop_front() {
            for next in calls.get(caller).into_iter().copied().flatten() {
                if next.as_str() == name {
                    return Some(reconstruct_cycle(name, caller, &callers));
                }
                if !callers.contains_key(next.as_str()) {
                    callers.insert(next.as_str(), caller);
                    queue.push_back(next.as_str());
                }
            }
        }
        None
    };
    let found =
        calls.keys().filter_map(|name| Some((PlaybookName::from(*name), shortest_cycle(name)?)));
    found.collect()
}

/// Reconstructs the cycle from `name` back to itself. `last` is the playbook that closes it by calling `name`.
fn reconstruct_cycle<'n>(
    name: &'n str,
    last: &'n str,
    callers: &BTreeMap<&'n str, &'n str>,
) -> Vec<PlaybookName> {
    let mut names = vec![PlaybookName::from(name)];
    let mut at = Some(last).filter(|last| *last != name);
    while let Some(here) = at {
        names.push(PlaybookName::from(here));
        at = callers.get(here).copied().filter(|caller| *caller != name);
    }
    names.push(PlaybookName::from(name));
    names.reverse();
    names
}

/// Drops the optional rungs whose `with` or `diagnostic` does not fit their playbook. A user's own playbook may have had
/// that name before a release added the rung, and must keep loading.
fn drop_mismatched_optional_rungs(
    response: &mut Response,
    spans: &mut ResponseSpans,
    playbooks: &BTreeMap<PlaybookName, Arc<Playbook>>,
    sink: &mut DiagnosticSink<'_>,
) {
    for index in (0..response.ladder.len()).rev() {
        let rung = &response.ladder[index];
        let Some(playbook) = playbooks.get(&rung.playbook).filter(|_| rung.is_optional) else {
            continue;
        };
        if let Some(why) = unsuitable_reason(playbook).filter(|_| rung.is_diagnostic) {
            let message = format!(
                "this optional rung is skipped, because {} cannot be a diagnostic: {why}",
                playbook.name
            );
            sink.add(&codes::DEAD_RUNG, &spans.rungs.remove(index).playbook, message);
            response.ladder.remove(index);
            continue;
        }
        let mut arguments = rung.with.iter();
        if call::missing_params(&playbook.params, |name| rung.with.contains_key(name)).count() == 0
            && arguments.all(|(name, arg)| call::check_callee_param(playbook, name, arg).is_ok())
        {
            continue;
        }
        let message = format!(
            "this optional rung is skipped, because {} has other parameters",
            playbook.name
        );
        let help =
            "correct `with`, or rename the playbook if it replaces a built-in one by accident";
        sink.add_help(&codes::DEAD_RUNG, &spans.rungs.remove(index).playbook, message, help);
        response.ladder.remove(index);
    }
}

/// Checks that each diagnostic rung only reads. Its playbook must also be unique among them, because an incident
/// remembers its diagnostics by playbook.
fn check_diagnostic_rungs(
    response: &Response,
    spans: &ResponseSpans,
    playbooks: &BTreeMap<PlaybookName, Arc<Playbook>>,
    sink: &mut DiagnosticSink<'_>,
) {
    let mut seen = BTreeSet::new();
    let rungs = response.ladder.iter().zip(&spans.rungs);
    for (rung, rung_spans) in rungs.filter(|(rung, _)| rung.is_diagnostic) {
        let name = &rung.playbook;
        if !seen.insert(name) {
            let message =
                format!("{name} is already a diagnostic rung, and runs only once per incident");
            let help = "write one playbook that calls it twice";
            sink.add_help(&codes::BAD_DIAGNOSTIC, &rung_spans.playbook, message, help);
        } else if let Some(why) =
            playbooks.get(name).and_then(|playbook| unsuitable_reason(playbook))
        {
            let message = format!("{name} cannot be a diagnostic: {why}");
            let help = "a diagnostic must only read; remove `diagnostic`, or declare `changes: nothing` for a \
                        command or request that changes nothing";
            sink.add_help(&codes::BAD_DIAGNOSTIC, &rung_spans.playbook, message, help);
        }
    }
}

/// Checks a rung's `with` against the playbook's declared parameters.
fn check_rung_params(
    rung: &Rung,
    rung_spans: &RungSpans,
    playbook: &Playbook,
    sink: &mut DiagnosticSink<'_>,
) {
    for (name, arg) in &rung.with {
        let span = rung_spans.with.get(name).unwrap_or(&rung_spans.playbook);
        if let Err((message, help)) = call::check_callee_param(playbook, name, arg) {
            sink.push(&codes::BAD_WITH, span, message, help);
        } else if let Some(text) = arg.literal_text()
            && rung.definitions.iter().any(|definition| definition.name == text)
        {
            let message = format!("`{text}` is plain text here, but `let` defines that name");
            let help = format!("write `\"${{{text}}}\"` to use its value");
            sink.add_help(&codes::BAD_WITH, span, message, help);
        }
    }
    for param in call::missing_params(&playbook.params, |name| rung.with.contains_key(name)) {
        let message = format!("{} needs the parameter `{}`", playbook.name, param.name);
        let help = format!("add `with: {{{}: …}}`", param.name);
        sink.add_help(&codes::BAD_WITH, &rung_spans.playbook, message, help);
    }
}
