//! Parses a YAML document into a [`Response`], and reports all its problems.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use super::{Approval, Grace, Guards, RecoveryQuarantine, RepairComponent, Response, Role, Rung};
use crate::{
    alert::labels::Matchers,
    base::id::{PlaybookName, ResponseName},
    inventory::Mode,
    rules::{
        codes,
        definitions::Definitions,
        document::DocumentHeader,
        expr::{Expr, Schema, Template},
        keys::{Keys as _, forms::Form as _, keys, require},
        playbook::{
            escaping::EscapingPolicy,
            model::Arg,
            parse::{compile_condition, literal_value, sha256_hex},
            reads::ExpressionMut,
        },
        response::Impact,
        vocabulary,
        yaml::{
            Node, YamlValue, locate,
            read::{
                Bounds, DiagnosticSink, MapReader, NamingConvention, boolean, duration,
                first_line_span, list, read_keyword, read_string_list, text,
            },
        },
    },
};

pub(in crate::rules) mod concurrency;
mod definitions;
pub mod grammar;
pub(in crate::rules) mod guards;
pub(in crate::rules) mod queries;
pub(in crate::rules) mod watch;

/// The allowed range of most durations. More than a week is probably a mistyped unit.
pub(in crate::rules) const DURATION_RANGE: Bounds<Duration> =
    Duration::ZERO..=Duration::from_hours(7 * 24);
/// The allowed range of `grace.for` and `grace.max_gap`. Below a second, they would only measure jitter.
const GRACE_RANGE: Bounds<Duration> = Duration::from_secs(1)..=Duration::from_hours(1);
/// The allowed range of `approval.timeout`. It is at most a day, because the evidence becomes stale.
const APPROVAL_TIMEOUT_RANGE: Bounds<Duration> = Duration::from_secs(10)..=Duration::from_hours(24);
/// The default `samples`, if that many fit into the grace period.
const DEFAULT_SAMPLES: u32 = 6;
/// The default of `grace.max_gap` is a quarter of `grace.for`, clamped to this range. The minimum leaves room for the
/// default probe timeout.
const DEFAULT_MAX_GAP_RANGE: Bounds<Duration> = Duration::from_secs(15)..=Duration::from_secs(30);
/// The default of `memory`, the time for which a resolved alert is still visible to expressions. It is several times
/// the longest `group_interval` that is common in Alertmanager.
const DEFAULT_ALERT_MEMORY: Duration = Duration::from_mins(30);
/// The default of `stale_after`: twice Alertmanager's default `repeat_interval` of 4 h, plus 5 minutes.
const DEFAULT_STALE_AFTER: Duration = Duration::from_mins(485);

keys! {
    pub(in crate::rules) struct GraceKeys {
        /// The length of the grace period.
        r#for: Option<Duration> = optional(GRACE_RANGE).documented_as_required();
        /// The minimum number of probes. By default 6, or as many as fit into `for`.
        samples: Option<u32> = optional(2..=1000);
        /// The maximum time between two probes. Probes run at half this interval. Must not exceed `for`. By default a
        /// quarter of `for`, within 15 to 30 seconds.
        max_gap: Option<Duration> = optional(GRACE_RANGE);
    }

    struct QuarantineKeys<'n> {
        /// The condition that ends the quarantine.
        until: Option<&'n Node> = required(CONDITION);
        /// The minimum length of the quarantine.
        at_least: Duration = or(DURATION_RANGE, "0s");
        /// The maximum length of the quarantine.
        at_most: Option<Duration> = required(DURATION_RANGE);
    }

    pub(in crate::rules) struct ApprovalKeys {
        /// The minimum role required to approve.
        role: Option<Role> =
            optional(one_of(Role::ALL, Role::label)).documented_default(Approval::default().role.label());
        /// How long to wait for approval before the run is cancelled.
        timeout: Option<Duration> = optional(APPROVAL_TIMEOUT_RANGE).documented_duration(Approval::default().timeout);
        /// Whether an unanswered request is renewed at its timeout, without a new notification, while the evidence is
        /// unchanged and its repair is still the best one. After a day, a new run asks.
        renew: Option<bool> = optional(BOOL).documented_default(Approval::default().is_renewed);
    }
}

/// The spans of a response's references to other documents, for the cross-file checks.
#[derive(Clone, Debug, Default)]
pub struct ResponseSpans {
    /// The span of the response's own name.
    pub name: Range<usize>,
    /// The span of each entry of `inhibits`.
    pub inhibits: Vec<Range<usize>>,
    /// The span of the `quarantine` key.
    pub quarantine: Option<Range<usize>>,
    /// The spans of each rung.
    pub rungs: Vec<RungSpans>,
}

/// The spans of one rung's values.
#[derive(Clone, Debug, Default)]
pub struct RungSpans {
    /// The span of the playbook's name.
    pub playbook: Range<usize>,
    /// The span of `mode`, if it is `auto`.
    pub mode: Option<Range<usize>>,
    /// The span of each value in `with`, by parameter name.
    pub with: BTreeMap<String, Range<usize>>,
}

/// Parses a response's spec. `document` is its source text.
///
/// A response may be returned even if errors were reported, and must then not be used.
pub fn response(
    header: &DocumentHeader<'_>,
    document: &str,
    sink: &mut DiagnosticSink<'_>,
) -> (Option<Response>, ResponseSpans) {
    let mut spans = ResponseSpans { name: header.name_span.clone(), ..ResponseSpans::default() };
    let mut response = read_response_spec(header, document, sink, &mut spans);
    if let Some(response) = &mut response {
        if let Some(node) = header.spec.get("watch") {
            watch::apply(node, response, sink);
        }
        if let Some(node) = header.spec.get("impact") {
            apply_impact(node, response, sink);
        }
        reject_custom_inhibits(response, &spans, sink);
    }
    (response, spans)
}

pub(in crate::rules) fn apply_impact(
    node: &Node,
    response: &mut Response,
    sink: &mut DiagnosticSink<'_>,
) {
    let word = read_keyword(node, &Impact::ALL.map(Impact::label), sink);
    let impact = Impact::ALL.into_iter().find(|impact| Some(impact.label()) == word);
    response.impact = impact.unwrap_or(response.impact);
}

/// Rejects `inhibits` in a response about `host` or `custom`, whose health quorate does not probe.
fn reject_custom_inhibits(
    response: &Response,
    spans: &ResponseSpans,
    sink: &mut DiagnosticSink<'_>,
) {
    let has_custom_evidence = response.about.uses_custom_evidence();
    if let Some(span) = spans.inhibits.first().filter(|_| has_custom_evidence) {
        let message = "`inhibits` cannot be used with `about: host` or `about: custom`";
        sink.add_help(
            &codes::OUT_OF_RANGE,
            span,
            message,
            "use an inhibition rule in Alertmanager",
        );
    }
}

fn read_response_spec(
    header: &DocumentHeader<'_>,
    document: &str,
    sink: &mut DiagnosticSink<'_>,
    spans: &mut ResponseSpans,
) -> Option<Response> {
    let mut fields = MapReader::of(header.spec, sink)?;
    let about = fields
        .require("about", sink)
        .and_then(|node| {
            read_keyword(node, &RepairComponent::ALL.map(RepairComponent::label), sink)
        })
        .and_then(RepairComponent::parse);
    let subject = read_subject(&mut fields, about, sink);
    let signals = fields.require("signals", sink).map_or_default(|node| parse_signals(node, sink));
    let when = fields.require("when", sink);
    let _applied_by_caller = ["watch", "impact"].map(|key| fields.get(key));
    let mut read_duration = |key| duration(fields.get(key)?, &DURATION_RANGE, sink);
    let (memory, stale_after) = (read_duration("memory"), read_duration("stale_after"));
    let grace = fields.require("grace", sink).and_then(|node| parse_grace(node, None, sink));
    let queries = fields.get("queries");
    let (definitions, confirm) = (fields.get("let"), fields.require("confirm", sink));
    let silenced_by = fields.get("silenced_by");
    let inhibits = fields.get("inhibits").map(|node| parse_inhibits(node, sink, spans));
    let quarantine = fields.entry("quarantine");
    let guards = fields.get("guards").and_then(|node| guards::read(node, &Guards::default(), sink));
    let concurrency =
        fields.get("concurrency").and_then(|node| concurrency::CONCURRENCY.read(node, sink));
    let return_to_service =
        fields.get("return_to_service").and_then(|node| parse_return_to_service(node, sink));
    let ladder = fields.require("ladder", sink);
    let approval =
        fields.get("approval").and_then(|node| parse_approval(node, Approval::default(), sink));
    fields.finish(sink);

    let signal_names = || signals.keys().map(String::as_str);
    let subject_labels = || subject.iter().map(String::as_str);
    let when_schema = vocabulary::trigger_schema(signal_names(), subject_labels());
    let mut schema = vocabulary::response_schema(signal_names(), subject_labels());
    // Without a valid `about`, allow what any component allows, so that the mistake is reported only once.
    if about.is_none_or(|about| about == RepairComponent::Host) {
        schema = vocabulary::with_variables(schema, &["host"], &[]);
    }
    let queries = queries.map_or_default(|node| queries::read(node, &mut schema, sink));
    let has_custom_evidence = about.is_none_or(RepairComponent::uses_custom_evidence);
    let when = when.and_then(|node| compile_condition(node, &when_schema, sink));
    let shared = SharedDefinitions::read(definitions, schema, sink);
    let confirm = confirm.and_then(|node| shared.read_condition(node, sink));
    let silenced_by = silenced_by.map(|node| shared.read_silenced_by(node, &signals, sink));
    spans.quarantine = quarantine.map(|(key, _)| key.span.clone());
    let quarantine = quarantine.and_then(|(_, node)| shared.read_quarantine(node, sink));
    let ladder = ladder.map(|node| shared.read_ladder(node, has_custom_evidence, sink, spans));
    Some(Response {
        name: ResponseName::from(header.name.as_str()),
        description: header.description.clone(),
        about: about?,
        subject,
        signals,
        when: when?,
        is_always_probe_triggered: false,
        follows_triggers: false,
        memory: memory.unwrap_or(DEFAULT_ALERT_MEMORY),
        stale_after: stale_after.unwrap_or(DEFAULT_STALE_AFTER),
        grace: grace?,
        queries,
        confirm: confirm?,
        silenced_by: silenced_by.unwrap_or_default(),
        inhibits: inhibits.unwrap_or_default(),
        quarantine,
        guards: guards.unwrap_or_default(),
        concurrency,
        ladder: ladder?,
        approval: approval.unwrap_or_default(),
        return_to_service,
        impact: Impact::AtRisk,
        text: document.to_owned(),
        digest: sha256_hex(document),
    })
}

fn read_subject(
    fields: &mut MapReader<'_>,
    about: Option<RepairComponent>,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<String> {
    // The default subject is `[cluster]`, which names no node or host, so those responses must give their own.
    let labels = if matches!(about, Some(RepairComponent::Node | RepairComponent::Host)) {
        fields.require("subject", sink)
    } else {
        fields.get("subject")
    };
    let subject = labels.and_then(|node| parse_subject_labels(node, about, sink));
    subject.unwrap_or_else(|| vec!["cluster".to_owned()])
}

/// Reads `return_to_service`, which is a duration or `never`.
pub(in crate::rules) fn parse_return_to_service(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Duration> {
    if node.as_str().is_some_and(|text| text.starts_with(char::is_alphabetic)) {
        read_keyword(node, &["never"], sink);
        return None;
    }
    duration(node, &DURATION_RANGE, sink)
}

fn parse_subject_labels(
    node: &Node,
    about: Option<RepairComponent>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Vec<String>> {
    let labels = read_string_list(node, sink)?;
    let is_label = |name: &String| {
        name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    if let Some(bad) = labels.iter().find(|name| !is_label(name)) {
        sink.add(&codes::BAD_NAME, &node.span, format!("`{bad}` is not a valid label name"));
    }
    if !labels.iter().any(|name| name == "cluster") {
        let message = "`subject` must include the label `cluster`";
        let help = "every incident belongs to one cluster: write [cluster, …]";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, message, help);
    }
    if about == Some(RepairComponent::Node) && labels.iter().all(|name| name == "cluster") {
        let message = "`subject` has no label that identifies the node";
        let help = "write [cluster, node], or use the alert label that holds the node name";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, message, help);
    }
    if about == Some(RepairComponent::Host) && labels.iter().all(|name| name == "cluster") {
        let message = "`subject` has no label that identifies the host";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, message, "write [cluster, instance]");
    }
    Some(labels)
}

fn parse_signals(node: &Node, sink: &mut DiagnosticSink<'_>) -> BTreeMap<String, Vec<Matchers>> {
    let Some(mut fields) = MapReader::of(node, sink) else { return BTreeMap::new() };
    let pairs = fields.take_remaining();
    if pairs.is_empty() {
        sink.add(&codes::OUT_OF_RANGE, &node.span, "at least one signal was expected here");
    }
    let mut signals = BTreeMap::new();
    for (key, value) in pairs {
        NamingConvention::Snake.check(&key.name, &key.span, sink);
        let items = match &value.kind {
            YamlValue::Seq(items) => items.as_slice(),
            YamlValue::Scalar(..) | YamlValue::Map(_) => std::slice::from_ref(value),
        };
        let all: Vec<_> = items.iter().filter_map(|item| matchers(item, sink)).collect();
        signals.insert(key.name.clone(), all);
    }
    signals
}

/// Parses a string of Alertmanager matchers. An error points to the exact position in the string.
pub fn matchers(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Matchers> {
    if matches!(node.kind, YamlValue::Map(_)) {
        let (message, at) =
            ("matchers must be a string, not a map", first_line_span(sink.text(), &node.span));
        let help = "put the matchers in quotes: '{cluster=\"prod\"}'";
        sink.add_help(&codes::WRONG_TYPE, &at, message, help);
        return None;
    }
    let source = text(node, sink)?;
    match Matchers::parse(source) {
        Ok(matchers) => Some(matchers),
        Err(error) => {
            let span = locate(sink.text(), node, &(error.at..error.at + 1));
            let help = "use Alertmanager matchers, such as {alertname=~\"etcd.*\", pod=\"\"}";
            sink.add_help(&codes::BAD_MATCHER, &span, error.message, help);
            None
        }
    }
}

/// Reads `grace`. Omitted keys come from `base` or the defaults. If `for` is given, an omitted `samples` or `max_gap`
/// is lowered as needed to fit into that period.
pub(in crate::rules) fn parse_grace(
    node: &Node,
    base: Option<Grace>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Grace> {
    let GraceKeys { r#for, samples, max_gap } = GraceKeys::read(node, sink)?;
    if base.is_none() {
        require(node, "for", sink);
    }
    let (for_node, max_gap_node) = (node.get("for"), node.get("max_gap"));
    let r#for = if for_node.is_some() { r#for? } else { base?.r#for };
    let default_gap =
        (r#for / 4).clamp(*DEFAULT_MAX_GAP_RANGE.start(), *DEFAULT_MAX_GAP_RANGE.end());
    let max_gap = max_gap.unwrap_or(base.map_or(default_gap, |base| base.max_gap).min(r#for));
    let samples = samples.unwrap_or_else(|| {
        let default_samples = base.map_or(DEFAULT_SAMPLES, |base| base.samples);
        let samples_that_fit = u32::try_from(2 * r#for.as_millis() / max_gap.as_millis() + 1);
        samples_that_fit
            .ok()
            .filter(|_| for_node.is_some())
            .map_or(default_samples, |count| count.min(default_samples))
    });
    if let Some(max_gap_node) = max_gap_node.filter(|_| max_gap > r#for) {
        let message = format!(
            "`max_gap` is longer than `for`, so two probes would cover the whole grace period (`max_gap` is {})",
            crate::base::time::format_duration(max_gap)
        );
        sink.add_help(
            &codes::OUT_OF_RANGE,
            &max_gap_node.span,
            message,
            "set `max_gap` to less than `for`",
        );
    }
    Some(Grace { r#for, samples, max_gap })
}

fn parse_inhibits(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
    spans: &mut ResponseSpans,
) -> Vec<ResponseName> {
    let mut names = Vec::new();
    for item in list(node, sink).unwrap_or_default() {
        if let Some(name) = NamingConvention::Kebab.read(item, sink) {
            spans.inhibits.push(item.span.clone());
            names.push(ResponseName::from(name));
        }
    }
    names
}

/// The `let` of a response's `spec`, with the variables of the keys that can use it.
struct SharedDefinitions {
    names: Definitions,
    schema: Schema,
}

impl SharedDefinitions {
    fn read(node: Option<&Node>, schema: Schema, sink: &mut DiagnosticSink<'_>) -> Self {
        let mut names = Definitions::default();
        if let Some(node) = node {
            names.read(node, (&schema, &schema), &[], sink);
        }
        Self { schema: names.added_to(schema), names }
    }

    fn read_condition(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Expr> {
        let mut expr = compile_condition(node, &self.schema, sink)?;
        self.names.substitute([ExpressionMut::Expr(&mut expr)], &self.schema, &node.span, sink);
        Some(expr)
    }

    fn read_silenced_by(
        &self,
        node: &Node,
        signals: &BTreeMap<String, Vec<Matchers>>,
        sink: &mut DiagnosticSink<'_>,
    ) -> BTreeMap<String, Expr> {
        let pairs = MapReader::of(node, sink).map(|mut fields| fields.take_remaining());
        let conditions = pairs.unwrap_or_default().into_iter().filter_map(|(key, value)| {
            let mut matchers = signals.values().flatten();
            // Missing signals have an error of their own.
            if !signals.is_empty() && !matchers.any(|signal| signal.allows("alertname", &key.name))
            {
                let message = format!("no signal matches the alert `{}`", key.name);
                let help = "use the name of an alert in `signals`";
                sink.add_help(&codes::BAD_NAME, &key.span, message, help);
            }
            Some((key.name.clone(), self.read_condition(value, sink)?))
        });
        conditions.collect()
    }

    fn read_quarantine(
        &self,
        node: &Node,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<RecoveryQuarantine> {
        let QuarantineKeys { until, at_least, at_most } = QuarantineKeys::read(node, sink)?;
        let until = until.and_then(|node| compile_condition(node, &self.schema, sink));
        let (at_most, at_most_node) = at_most.zip(node.get("at_most"))?;
        if at_most < at_least {
            sink.add(
                &codes::OUT_OF_RANGE,
                &at_most_node.span,
                "`at_most` is shorter than `at_least`",
            );
        }
        let mut until = until?;
        self.names.substitute([ExpressionMut::Expr(&mut until)], &self.schema, &node.span, sink);
        Some(RecoveryQuarantine { until, at_least, at_most })
    }

    fn read_ladder(
        &self,
        node: &Node,
        has_custom_evidence: bool,
        sink: &mut DiagnosticSink<'_>,
        spans: &mut ResponseSpans,
    ) -> Vec<Rung> {
        let mut rungs = parse_rungs(node, &self.schema, sink, spans);
        for rung in &mut rungs {
            definitions::substitute_in_rung(rung, (&self.names, &self.schema), &node.span, sink);
            EscapingPolicy::new(has_custom_evidence, BTreeMap::new()).mark_args(&mut rung.with);
        }
        rungs
    }
}

/// Reads `approval`. Omitted keys keep their values from `base`.
pub(in crate::rules) fn parse_approval(
    node: &Node,
    base: Approval,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Approval> {
    let keys = ApprovalKeys::read(node, sink)?;
    Some(Approval {
        role: keys.role.unwrap_or(base.role),
        timeout: keys.timeout.unwrap_or(base.timeout),
        is_renewed: keys.renew.unwrap_or(base.is_renewed),
    })
}

fn parse_rungs(
    node: &Node,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
    spans: &mut ResponseSpans,
) -> Vec<Rung> {
    let items = list(node, sink).unwrap_or_default();
    items.iter().filter_map(|item| parse_rung(item, schema, sink, spans)).collect()
}

fn parse_rung(
    node: &Node,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
    spans: &mut ResponseSpans,
) -> Option<Rung> {
    let mut fields = MapReader::of(node, sink)?;
    let playbook = fields.require("playbook", sink);
    let after = fields.get("after").and_then(|node| duration(node, &DURATION_RANGE, sink));
    let mut schema = schema.clone();
    let definitions = fields.get("let").map(|node| definitions::read(node, &mut schema, sink));
    let when = fields.get("when").map(|node| compile_condition(node, &schema, sink));
    let (mode_node, allowed_modes) =
        (fields.get("mode"), [Mode::Propose, Mode::Auto].map(Mode::label));
    let mode =
        mode_node.and_then(|node| read_keyword(node, &allowed_modes, sink)).and_then(Mode::parse);
    let is_optional = fields.get("optional").and_then(|node| boolean(node, sink)).unwrap_or(false);
    let is_diagnostic =
        fields.get("diagnostic").and_then(|node| boolean(node, sink)).unwrap_or(false);
    if let Some(node) = mode_node.filter(|_| is_diagnostic) {
        let message = "a diagnostic rung never requests approval, so it cannot set `mode`";
        sink.add_help(&codes::BAD_DIAGNOSTIC, &node.span, message, "remove `mode`");
    }
    let is_retried = fields.get("retry").and_then(|node| boolean(node, sink)).unwrap_or(false);
    let runs_once = fields.get("once").and_then(|node| boolean(node, sink)).unwrap_or(false);
    let with = fields.get("with");
    fields.finish(sink);
    let playbook = playbook?;
    let name = NamingConvention::Kebab.read(playbook, sink)?;
    let mut rung_spans = RungSpans { playbook: playbook.span.clone(), ..RungSpans::default() };
    rung_spans.mode = mode_node.filter(|_| mode == Some(Mode::Auto)).map(|node| node.span.clone());
    let mut params = BTreeMap::new();
    if let Some(mut fields) = with.and_then(|node| MapReader::of(node, sink)) {
        for (key, value) in fields.take_remaining() {
            rung_spans.with.insert(key.name.clone(), value.span.clone());
            params
                .extend(parse_rung_param(value, &schema, sink).map(|arg| (key.name.clone(), arg)));
        }
    }
    let when: Option<Expr> = match when {
        Some(read) => Some(read?),
        None => None,
    };
    spans.rungs.push(rung_spans);
    let after = after.unwrap_or(Duration::ZERO);
    let definitions = definitions.unwrap_or_default();
    let playbook = PlaybookName::from(name);
    Some(Rung {
        playbook,
        after,
        when,
        // A diagnostic never requests approval, whatever the cluster's mode.
        mode: if is_diagnostic { Some(Mode::Auto) } else { mode },
        mode_override: None,
        is_optional,
        is_diagnostic,
        is_retried: is_retried && !is_diagnostic,
        runs_once,
        with: params,
        definitions,
        platform_needs: crate::inventory::platform::PlatformNeeds::default(),
    })
}

fn parse_rung_param(node: &Node, schema: &Schema, sink: &mut DiagnosticSink<'_>) -> Option<Arg> {
    if let Some(source) = node.as_str() {
        let compiled = Template::compile(source, schema);
        let template =
            compiled.map_err(|problems| sink.add_expression_errors(node, problems)).ok()?;
        return Some(Arg::Template(template));
    }
    let value = literal_value(node);
    if value.is_none() {
        sink.report_wrong_type(node, "a parameter value");
    }
    value.map(Arg::Literal)
}
