//! Overrides: changes to the settings of a response, for all clusters or for some.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Rules, codes,
    document::DocumentHeader,
    expr::Value,
    form::{FileSchema, KeySchema, ValueSchema, optional_key, required_key},
    keys::{Keys as _, forms::Form as _, keys},
    playbook::{
        model::{Arg, DestructionLevel, Playbook},
        parse::{TIMEOUT_RANGE, call::check_callee_param, literal_value, sha256_hex},
    },
    response::{
        ModeOverride, Rung,
        parse::{
            self, ApprovalKeys, GraceKeys,
            concurrency::CONCURRENCY,
            grammar as response_keys,
            guards::{self, GuardKeys},
        },
    },
    yaml::{
        Node,
        read::{
            DiagnosticSink, MapReader, NamingConvention, boolean, count, duration, list,
            read_keyword, suggest,
        },
    },
};
use crate::{
    base::id::{ClusterName, PlaybookName},
    inventory::Mode,
};

/// The results of applying overrides that are not stored in the changed responses themselves.
#[derive(Clone, Debug, Default)]
pub struct AppliedOverrides {
    /// The rules of each cluster that an override names.
    clusters: BTreeMap<ClusterName, Arc<Rules>>,
    /// Parameter values, by playbook. They also apply to `quorate plan` and `quorate run`.
    params: BTreeMap<PlaybookName, BTreeMap<String, Value>>,
}

impl Rules {
    /// The rules of one cluster, with the overrides that name it.
    #[must_use]
    pub fn for_cluster(self: &Arc<Self>, cluster: &ClusterName) -> Arc<Self> {
        self.overridden.clusters.get(cluster).unwrap_or(self).clone()
    }

    /// Like [`Rules::for_cluster`], by reference.
    pub fn for_cluster_ref(&self, cluster: &ClusterName) -> &Self {
        self.overridden.clusters.get(cluster).map_or(self, Arc::as_ref)
    }

    /// The clusters that have overrides of their own, and their rules.
    pub fn overridden_clusters(&self) -> impl Iterator<Item = (&ClusterName, &Arc<Self>)> {
        self.overridden.clusters.iter()
    }

    /// The parameters of a manual run: those that overrides set, merged with `given`, which takes precedence.
    pub fn manual_params(
        &self,
        playbook: &PlaybookName,
        given: BTreeMap<String, Value>,
    ) -> BTreeMap<String, Value> {
        let mut params = self.overridden.params.get(playbook).cloned().unwrap_or_default();
        params.extend(given);
        params
    }
}

/// An override. Most of its YAML is parsed only when it is applied, because omitted settings come from the response.
#[derive(Debug)]
pub(super) struct Override<'d> {
    /// The index of the override's file.
    file: usize,
    name: String,
    source: &'d str,
    response: &'d Node,
    /// The clusters that the override applies to. Empty means all.
    clusters: Vec<ClusterName>,
    is_disabled: bool,
    /// The changes to the response's rungs. The first comes from the override's top-level keys, and the others from the
    /// entries of its `ladder`.
    changes: Vec<RungChange<'d>>,
    watch: Option<&'d Node>,
    grace: Option<&'d Node>,
    guards: Option<&'d Node>,
    concurrency: Option<&'d Node>,
    approval: Option<&'d Node>,
    return_to_service: Option<&'d Node>,
    impact: Option<&'d Node>,
}

keys! {
    /// A change to the rungs that `playbook` and `rung` select. Without either, it applies to all rungs.
    #[derive(Debug)]
    struct RungChange<'n> {
        /// Limits `after`, `mode`, `params` and `timeout` to the rungs with this playbook. By default, they apply to
        /// all rungs.
        playbook: Option<&'n Node> = optional(Unread(KEBAB_NAME));
        /// Limits them to the rung at this position, counted from 1 without optional and diagnostic rungs.
        rung: Option<&'n Node> = optional(Unread(1..=u32::MAX));
        /// The minimum time between confirming the failure and running the rung.
        after: Option<&'n Node> = optional(Unread(parse::DURATION_RANGE));
        /// Replaces the cluster's mode, unless that is `observe`. `auto` is only for playbooks that destroy nothing,
        /// and applies to an `optional` rung only with `playbook`.
        mode: Option<&'n Node> = optional(Unread(one_of(Mode::ALL, Mode::label)));
        /// Parameter values. They also apply to `quorate plan` and `quorate run`.
        params: Option<&'n Node> = optional(ANY_MAP);
        /// The time limit for every run of the rung's playbook, also one that is started by hand.
        timeout: Option<&'n Node> = optional(Unread(TIMEOUT_RANGE));
    }
}

impl<'d> Override<'d> {
    pub(super) fn parse(
        header: &DocumentHeader<'d>,
        source: &'d str,
        file: usize,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<Self> {
        let mut fields = MapReader::of(header.spec, sink)?;
        let response = fields.require("response", sink);
        let clusters = fields.get("clusters").map(|node| read_cluster_names(node, sink));
        let is_disabled = fields.get("disabled").and_then(|node| boolean(node, sink));
        let mut changes = vec![RungChange::take(&mut fields, sink)];
        let [ladder, watch, grace, guards, concurrency, approval] =
            ["ladder", "watch", "grace", "guards", "concurrency", "approval"]
                .map(|key| fields.get(key));
        let [return_to_service, impact] =
            ["return_to_service", "impact"].map(|key| fields.get(key));
        fields.finish(sink);
        let entries = ladder.and_then(|node| list(node, sink)).unwrap_or_default();
        changes
            .extend(entries.iter().filter_map(|node| RungChange::parse_ladder_entry(node, sink)));
        NamingConvention::Kebab.read(response?, sink)?;
        Some(Self {
            file,
            name: header.name.clone(),
            source,
            response: response?,
            clusters: clusters.unwrap_or_default(),
            is_disabled: is_disabled.unwrap_or(false),
            changes,
            watch,
            grace,
            guards,
            concurrency,
            approval,
            return_to_service,
            impact,
        })
    }

    fn response_name(&self) -> &'d str {
        self.response.as_str().unwrap_or_default()
    }

    fn apply(&self, rules: &mut Rules, sink: &mut DiagnosticSink<'_>) {
        // The response is missing if it has errors, or if another override has disabled it.
        let Some(response) = rules.responses.remove(self.response_name()) else { return };
        let mut response = Arc::unwrap_or_clone(response);
        if let Some(node) = self.watch {
            parse::watch::apply(node, &mut response, sink);
        }
        let grace =
            self.grace.and_then(|node| parse::parse_grace(node, Some(response.grace), sink));
        response.grace = grace.unwrap_or(response.grace);
        if let Some(new) = self.guards.and_then(|node| guards::read(node, &response.guards, sink)) {
            response.guards = new;
        }
        let concurrency = self.concurrency.and_then(|node| CONCURRENCY.read(node, sink));
        response.concurrency = concurrency.or(response.concurrency);
        let approval =
            self.approval.and_then(|node| parse::parse_approval(node, response.approval, sink));
        response.approval = approval.unwrap_or(response.approval);
        if let Some(node) = self.return_to_service {
            response.return_to_service = parse::parse_return_to_service(node, sink);
        }
        if let Some(node) = self.impact {
            parse::apply_impact(node, &mut response, sink);
        }
        for change in &self.changes {
            change.apply(&self.name, &mut response.ladder, rules, sink);
        }
        response.text = format!("{}\n---\n{}", response.text, self.source);
        response.digest = sha256_hex(&response.text);
        if !self.is_disabled {
            rules.responses.insert(response.name.clone(), Arc::new(response));
        }
    }
}

impl<'d> RungChange<'d> {
    /// Reads an entry of `ladder`, which must select its rungs.
    fn parse_ladder_entry(node: &'d Node, sink: &mut DiagnosticSink<'_>) -> Option<Self> {
        let change = Self::read(node, sink)?;
        if change.playbook.or(change.rung).is_none() {
            let message = "`playbook` or `rung` is missing here";
            sink.add_help(&codes::MISSING_KEY, &node.span, message, "name the rung to change");
            return None;
        }
        Some(change)
    }

    fn apply(
        &self,
        override_name: &str,
        ladder: &mut [Rung],
        rules: &mut Rules,
        sink: &mut DiagnosticSink<'_>,
    ) {
        let mut rungs = self.select_rungs(ladder, sink).unwrap_or_default();
        let playbooks = rungs.iter().filter_map(|rung| rules.playbooks.get(&rung.playbook));
        let playbooks: Vec<_> = playbooks.cloned().collect();
        if let Some(after) =
            self.after.and_then(|node| duration(node, &parse::DURATION_RANGE, sink))
        {
            for rung in &mut rungs {
                rung.after = after;
            }
        }
        self.set_mode(override_name, &mut rungs, &playbooks, sink);
        self.set_params(&mut rungs, &playbooks, &mut rules.overridden, sink);
        if let Some(timeout) = self.timeout.and_then(|node| duration(node, &TIMEOUT_RANGE, sink)) {
            for playbook in playbooks {
                let playbook = Playbook { timeout, ..Arc::unwrap_or_clone(playbook) };
                rules.playbooks.insert(playbook.name.clone(), Arc::new(playbook));
            }
        }
    }

    fn select_rungs<'r>(
        &self,
        ladder: &'r mut [Rung],
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<Vec<&'r mut Rung>> {
        let mut rungs: Vec<_> = ladder.iter_mut().collect();
        if let Some(node) = self.rung {
            rungs.retain(|rung| !rung.is_optional && !rung.is_diagnostic);
            let number = count(node, &(1..=u32::try_from(rungs.len()).ok()?), sink)?;
            rungs = vec![rungs.swap_remove(number as usize - 1)];
        }
        if let Some(node) = self.playbook {
            let names: Vec<_> = rungs.iter().map(|rung| rung.playbook.as_str()).collect();
            let name = PlaybookName::from(read_keyword(node, &names, sink)?);
            rungs.retain(|rung| rung.playbook == name);
        }
        Some(rungs)
    }

    fn set_mode(
        &self,
        override_name: &str,
        rungs: &mut [&mut Rung],
        playbooks: &[Arc<Playbook>],
        sink: &mut DiagnosticSink<'_>,
    ) {
        let Some(node) = self.mode else { return };
        let mode = read_keyword(node, &Mode::ALL.map(Mode::label), sink).and_then(Mode::parse);
        let is_destructive = |rung: &Rung| {
            let playbook = playbooks.iter().find(|playbook| playbook.name == rung.playbook);
            playbook.is_some_and(|playbook| playbook.destroys != DestructionLevel::Nothing)
        };
        let is_auto = mode == Some(Mode::Auto);
        if let Some(rung) =
            rungs.iter().find(|rung| is_auto && !rung.is_optional && is_destructive(rung))
        {
            let message = format!("an override cannot remove the approval of {}", rung.playbook);
            let help = "name a destructive playbook in the cluster's `policy`, \
                        or use `playbook` to select one that destroys nothing";
            return sink.add_help(&codes::UNASKED_DESTROYS, &node.span, message, help);
        }
        let names_playbook = self.playbook.is_some();
        if names_playbook
            && mode == Some(Mode::Propose)
            && rungs.iter().all(|rung| rung.is_diagnostic)
            && !rungs.is_empty()
        {
            let message = "a diagnostic rung never requests approval";
            let help = "use `mode: observe` to turn it off";
            return sink.add_help(&codes::BAD_DIAGNOSTIC, &node.span, message, help);
        }
        for rung in rungs {
            if rung.is_diagnostic {
                if names_playbook && mode == Some(Mode::Observe) {
                    rung.mode = mode;
                }
            } else if names_playbook || !rung.is_optional || !is_auto {
                let is_implicit = is_auto
                    && !names_playbook
                    && self.rung.is_none()
                    && rung.mode == Some(Mode::Propose);
                rung.mode_override = Some(ModeOverride {
                    name: override_name.into(),
                    is_auto,
                    removes_approval_implicitly: is_implicit,
                });
                // A destructive optional rung falls back to the cluster's mode, which may still request approval.
                rung.mode = if is_auto && is_destructive(rung) { None } else { mode };
            }
        }
    }

    fn set_params(
        &self,
        rungs: &mut [&mut Rung],
        playbooks: &[Arc<Playbook>],
        overridden: &mut AppliedOverrides,
        sink: &mut DiagnosticSink<'_>,
    ) {
        let Some(mut fields) = self.params.and_then(|node| MapReader::of(node, sink)) else {
            return;
        };
        let declared = playbooks.iter().flat_map(|playbook| &playbook.params);
        let mut names: Vec<_> = declared.map(|param| param.name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        for (key, node) in fields.take_remaining() {
            if !names.contains(&key.name.as_str()) && !playbooks.is_empty() {
                let message = format!("no selected playbook has a parameter `{}`", key.name);
                sink.push(&codes::BAD_WITH, &key.span, message, suggest(&key.name, &names));
            }
            let Some(value) = literal_value(node) else {
                sink.report_wrong_type(node, "a parameter value");
                continue;
            };
            let arg = Arg::Literal(value.clone());
            let has_param = |playbook: &&Arc<Playbook>| {
                playbook.params.iter().any(|param| param.name == key.name)
            };
            for playbook in playbooks.iter().filter(has_param) {
                if let Err((message, help)) = check_callee_param(playbook, &key.name, &arg) {
                    sink.push(&codes::BAD_WITH, &node.span, message, help);
                }
                for rung in rungs.iter_mut().filter(|rung| rung.playbook == playbook.name) {
                    rung.with.insert(key.name.clone(), arg.clone());
                }
                let params = overridden.params.entry(playbook.name.clone()).or_default();
                params.insert(key.name.clone(), value.clone());
            }
        }
    }
}

fn read_cluster_names(node: &Node, sink: &mut DiagnosticSink<'_>) -> Vec<ClusterName> {
    let Some(items) = list(node, sink) else { return Vec::new() };
    if items.is_empty() {
        let help = "name a cluster, or remove `clusters` to apply the override to all";
        sink.add_help(&codes::OUT_OF_RANGE, &node.span, "`clusters` is empty", help);
    }
    items
        .iter()
        .filter_map(|item| NamingConvention::Kebab.read(item, sink))
        .map(ClusterName::from)
        .collect()
}

/// Applies the overrides for all clusters in file order, then those for named clusters. `response_names` has the
/// name of every response, including those with errors.
pub(super) fn apply_overrides(
    overrides: &[Override<'_>],
    response_names: &[&str],
    rules: &mut Rules,
    sinks: &mut [DiagnosticSink<'_>],
) {
    let mut by_cluster: BTreeMap<&ClusterName, Vec<usize>> = BTreeMap::new();
    for (index, one) in overrides.iter().enumerate() {
        let (name, sink) = (one.response_name(), &mut sinks[one.file]);
        if !response_names.contains(&name) {
            let message = format!("there is no response `{name}` to override");
            sink.push(
                &codes::UNKNOWN_OVERRIDE,
                &one.response.span,
                message,
                suggest(name, response_names),
            );
        } else if one.clusters.is_empty() {
            one.apply(rules, sink);
        }
        for cluster in &one.clusters {
            by_cluster.entry(cluster).or_default().push(index);
        }
    }
    // Clusters with the same overrides share one copy of the rules.
    let mut shared: BTreeMap<Vec<usize>, Arc<Rules>> = BTreeMap::new();
    let mut clusters = BTreeMap::new();
    for (cluster, indexes) in by_cluster {
        let cluster_rules = shared.entry(indexes).or_insert_with_key(|indexes| {
            let mut cluster_rules = rules.clone();
            for one in indexes.iter().map(|index| &overrides[*index]) {
                one.apply(&mut cluster_rules, &mut sinks[one.file]);
            }
            Arc::new(cluster_rules)
        });
        clusters.insert(cluster.clone(), cluster_rules.clone());
    }
    rules.overridden.clusters = clusters;
}

/// The keys of an override.
#[rustfmt::skip]
pub fn override_schema() -> FileSchema {
    let name = || ValueSchema::name(NamingConvention::Kebab);
    let optional = |keys: Vec<KeySchema>| ValueSchema::Keys(keys.into_iter().map(|one| optional_key(one.name, one.form, one.about)).collect());
    let mut spec = vec![
        required_key("response", name(), "The response to change. Settings that the override omits keep their values."),
        optional_key("clusters", ValueSchema::non_empty_list(name()), "The clusters that it applies to. By default, all of them."),
        optional_key("disabled", ValueSchema::Bool, "Whether the response is turned off.").with_default(false),
    ];
    spec.extend(RungChange::describe());
    spec.extend([
        optional_key("ladder", ValueSchema::list(RungChange::schema()), "Changes to several rungs. Each entry needs `playbook` or `rung`."),
        optional_key("watch", parse::watch::schema(), "As in a response. `true` and `false` take precedence over the cluster's `triggers`."),
        optional_key("grace", optional(GraceKeys::describe()), "As in a response. An inherited `samples` or `max_gap` is lowered to fit a shorter `for`."),
        optional_key("guards", optional(GuardKeys::describe()), "As in a response."),
        optional_key("concurrency", CONCURRENCY.schema(), "As in a response. It replaces the whole setting."),
        response_keys::return_to_service_key(),
        response_keys::impact_key(),
        optional_key("approval", optional(ApprovalKeys::describe()), "As in a response."),
    ]);
    FileSchema::for_rule_document("Override", spec, Vec::new())
}
