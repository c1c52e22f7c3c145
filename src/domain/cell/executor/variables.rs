//! Evaluates a run's expressions against fresh probe results.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    ConditionWaitState, POLL_INTERVAL, READING_AGE_MAX, RunExecutor, RunObservation, WaitKey,
    step::args_from_json,
};
use crate::{
    base::time::Time,
    cell::{
        CellDraft, KubernetesObservation,
        effect::{Effect, ProbePace},
        input::RunProbeResult,
        respond::variables::{
            add_etcd_variables, add_node_variables, add_power_variables, missing_reading_or_error,
        },
    },
    etcd::probe::observation::Observation,
    rules::{
        action::{ChangeScope, ErrorKind, Failure},
        bindings::{self, Bindings},
        expr::{EvalError, Expr, Template, Value},
        playbook::{
            arguments,
            model::{ActionCall, Arg},
        },
        vocabulary::{ALERT_VARIABLE, BUILTIN_VARIABLES},
    },
    run::{path::Path, state::Run, todo::LocatedStep, values},
    safety::ActionHistory,
};

/// How long a probe result counts as having just arrived: long enough to write a few journal records.
const JUST_PROBED_WINDOW: Duration = Duration::from_millis(100);

/// How long arguments are evaluated again while a reading in them is unknown. One missed probe must not park a run.
const UNKNOWN_ARGS_TIMEOUT: Duration = Duration::from_secs(30);

/// A probe's result. `None` if the probe failed.
pub(super) type MaybeObservation = Option<Arc<Observation>>;

impl CellDraft {
    /// Gives the result of an etcd probe to the runs that wait for it.
    pub(in crate::cell) fn deliver_run_probe(&mut self, result: &RunProbeResult) {
        self.cell.in_flight.probe = None;
        if let Some(evidence) = &result.evidence {
            self.adopt_discovered_members(evidence);
        }
        for id in self.active_run_ids() {
            self.executor(id).apply_run_probe(result);
        }
    }
}

impl RunExecutor<'_> {
    /// A probe for the run that began no earlier than `not_before`. Requests one if needed, and returns `None` while
    /// waiting.
    pub(super) fn probe_since(&mut self, run: &Run, not_before: Time) -> Option<MaybeObservation> {
        let pace = if run.point_of_no_return.is_some() {
            // The run polls members that it has just started.
            ProbePace::FailFast
        } else {
            ProbePace::Full
        };
        self.probe_at_pace(not_before, pace)
    }

    /// The final probe before the point of no return. It uses short timeouts so that its readings are still fresh when
    /// it ends. A slow target therefore counts as unresponsive, but earlier probes have already given it longer to
    /// answer.
    pub(super) fn final_probe(&mut self, not_before: Time) -> Option<MaybeObservation> {
        let not_before = not_before
            .max(self.draft.now.before(READING_AGE_MAX))
            .max(self.work.readings_valid_from);
        self.probe_at_pace(not_before, ProbePace::Brief)
    }

    fn probe_at_pace(&mut self, not_before: Time, pace: ProbePace) -> Option<MaybeObservation> {
        if let Some(seen) = self.work.probe.as_ref().filter(|seen| seen.began >= not_before) {
            return Some(seen.observation.clone());
        }
        // Share the probe in flight if it has this pace. Otherwise the run asks again once that probe has finished.
        let in_flight = &mut self.draft.cell.in_flight.probe;
        if in_flight.is_none() {
            *in_flight = Some(pace);
            self.draft.effects.push(Effect::ProbeForRuns(pace));
        }
        self.work.awaits_probe |= *in_flight == Some(pace);
        None
    }

    fn apply_run_probe(&mut self, result: &RunProbeResult) {
        if !std::mem::take(&mut self.work.awaits_probe) {
            return;
        }
        let Some(run) = self.active_run().cloned() else { return };
        let probe = result.evidence.clone().map(|mut evidence| {
            if let Some((last_known, read)) =
                self.draft.cell.probes.last_known.as_ref().zip(evidence.quorum_read.as_mut())
            {
                last_known.update_overtaken_read(read);
            }
            let mut probe = self.draft.observer().assess_evidence(evidence);
            self.draft.observer().adopt_copied_wals(&run, &probe);
            let has_changed_members = run.has_changed(|changes| changes == ChangeScope::Membership);
            if has_changed_members {
                self.draft.observer().persist_changed_voters(&probe);
            }
            // Measure the probe's age from now, or from the end of the probe timeout if that is earlier. A result that
            // arrives after the timeout was delayed on the way, and its readings are no newer.
            let limit = result.began.after(self.draft.cell.inventory().probe_timeout);
            self.work.probe_age_from = self.draft.now.min(limit);
            // The stored member list would misjudge members that this run has added or promoted since it was read.
            if run.point_of_no_return.is_some() || has_changed_members {
                let members = &probe.judgement.members;
                let is_voter = |id| members.values().any(|one| one.voter && one.id == Some(id));
                let promoted = run.promoted_or_voting(is_voter);
                probe.judgement.clear_stale_membership(&promoted);
            }
            Arc::new(probe)
        });
        self.work.probe =
            Some(RunObservation { began: result.began, at: self.draft.now, observation: probe });
    }

    /// The earliest time at which a probe may have begun for a playbook expression to use it, except in a `wait` step.
    /// A probe takes as long as its slowest request, so one that has just finished is accepted however long ago it
    /// began.
    pub(super) fn freshness_cutoff(&self) -> Time {
        let just_arrived = self.work.probe.as_ref().filter(|seen| seen.at == self.draft.now);
        let oldest = self.draft.now.before(READING_AGE_MAX);
        let oldest = just_arrived.map_or(oldest, |seen| seen.began.min(oldest));
        self.work.readings_valid_from.max(oldest)
    }

    /// The start of the probe that has just arrived, if any. Consecutive conditions share it, because an unresponsive
    /// member makes each probe take a second.
    pub(super) fn just_arrived_probe_start(&self) -> Option<Time> {
        let seen = self.work.probe.as_ref().filter(|seen| seen.observation.is_some())?;
        (self.draft.now.since(seen.at) <= JUST_PROBED_WINDOW).then_some(seen.began)
    }

    /// The variables for the expression `source`. The cluster is probed only if `source` refers to it. `None` while
    /// waiting.
    pub(super) fn expression_bindings(
        &mut self,
        run: &Run,
        at: Option<&LocatedStep<'_>>,
        source: &str,
        not_before: Time,
    ) -> Option<Bindings> {
        if reads_power(source) && self.draft.cell.awaits_member_power_state() {
            return None;
        }
        let mut values = values::variables_for_source(
            run,
            &at.map_or_else(Path::root, LocatedStep::scope),
            source,
        );
        values.insert("cluster".into(), bindings::cluster_value(self.draft.cell.inventory()));
        if reads_etcd_probe(source)
            && let Some(probe) = self.probe_since(run, not_before)?
        {
            add_etcd_variables(&mut values, &probe);
            if let Some(etcd) = values.get_mut("etcd").filter(|_| source.contains("killed")) {
                let history = ActionHistory::of(run, &self.draft.cell.setup.catalogue);
                bindings::set_killed_members(etcd, history.killed_members(&probe));
            }
        }
        // Discovered hosts are probed together with the nodes.
        let has_discovered_hosts = self.draft.cell.inventory().node_template.is_some();
        if reads_nodes(source) || (has_discovered_hosts && source.contains("hosts[")) {
            self.ensure_nodes_probed_since(not_before)?;
            add_node_variables(&mut values, &self.draft.cell);
        }
        add_power_variables(&mut values, &self.draft.cell, self.draft.now);
        Some(Bindings { values, cluster: self.draft.cell.inventory().clone(), now: self.draft.now })
    }

    /// Returns `Some` if the nodes and API servers were probed since `not_before`. Otherwise requests a probe.
    pub(super) fn ensure_nodes_probed_since(&mut self, not_before: Time) -> Option<()> {
        let (now, readings_valid_from) = (self.draft.now, self.work.readings_valid_from);
        // A probe that has just arrived is as fresh as possible.
        let is_fresh = |seen: &KubernetesObservation| {
            seen.began >= not_before || (seen.at == now && seen.began >= readings_valid_from)
        };
        let has_old_host_reading = self.active_run().is_some_and(|run| {
            run.plan.locked_hosts().any(|host| self.draft.cell.is_host_reading_carried_over(host))
        });
        if self.draft.cell.inventory().kubernetes.is_none()
            || (self.draft.cell.last_kubernetes_observation().is_some_and(is_fresh)
                && !has_old_host_reading)
        {
            return Some(());
        }
        self.draft.cell.probes.nodes.due = now;
        None
    }

    /// Evaluates a condition. `None` while waiting for a probe.
    pub(super) fn evaluate_condition(
        &mut self,
        run: &Run,
        at: Option<&LocatedStep<'_>>,
        condition: &Expr,
        not_before: Time,
        extra: &[(&str, Value)],
    ) -> Option<Result<bool, EvalError>> {
        let mut bindings = self.expression_bindings(run, at, condition.source(), not_before)?;
        add_bindings(&mut bindings, extra);
        Some(condition.eval_bool(&bindings))
    }

    /// Applies `evaluate` to the variables of the expression `source`, retrying for up to `timeout` while a reading is
    /// unknown. `None` while waiting.
    pub(super) fn evaluate_until_known<T>(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        (wait, timeout): (WaitKey, Duration),
        source: &str,
        evaluate: impl FnOnce(&mut Bindings) -> Result<T, EvalError>,
    ) -> Option<Result<T, EvalError>> {
        let now = self.draft.now;
        let next = self.work.waits.get(&wait).map(|waiting| waiting.next);
        if next.is_some_and(|next| !self.is_due_else_schedule(next)) {
            return None;
        }
        let not_before =
            next.map_or(self.freshness_cutoff(), |next| next.max(self.freshness_cutoff()));
        let found = evaluate(&mut self.expression_bindings(run, Some(at), source, not_before)?);
        let waiting =
            self.work.waits.remove(&wait).unwrap_or_else(|| ConditionWaitState::starting_at(now));
        let may_change = (reads_etcd_probe(source) || reads_nodes(source))
            && !matches!(found, Err(EvalError::Reply { .. }));
        if found.is_ok() || !may_change || now.since(waiting.timeout_from) >= timeout {
            return Some(found);
        }
        let next = now.after(POLL_INTERVAL);
        self.work.waits.insert(wait, ConditionWaitState { next, ..waiting });
        self.draft.wake_at(next);
        None
    }

    /// Evaluates arguments, with `extra` variables such as `self`. `None` while waiting for a probe.
    pub(super) fn evaluate_args(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        args: &BTreeMap<String, Arg>,
        extra: &[(&str, Value)],
    ) -> Option<Result<BTreeMap<String, Value>, EvalError>> {
        let source: String = args.values().map(arg_source_text).collect();
        let wait = (WaitKey::Args(at.path.clone()), UNKNOWN_ARGS_TIMEOUT.min(at.step.timeout));
        self.evaluate_until_known(run, at, wait, &source, |bindings| {
            add_bindings(bindings, extra);
            args.iter().map(|(name, arg)| Ok((name.clone(), arg.fill(bindings)?))).collect()
        })
    }

    /// Evaluates a step's arguments. `None` while waiting for a probe. An irreversible step is retried with its
    /// journalled arguments, because a removed member has no ID any more, or a new one.
    pub(super) fn evaluate_step_args(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        action: &ActionCall,
    ) -> Option<Result<BTreeMap<String, Value>, Failure>> {
        let is_irreversible = at.step.irreversible || action.traits.has_no_rollback;
        let step_run =
            run.steps.get(&at.path).filter(|step_run| step_run.started && is_irreversible);
        if let Some(step_run) = step_run {
            return Some(Ok(args_from_json(&step_run.args)));
        }
        let filled = self.evaluate_args(run, at, &action.args, &[])?;
        let filled = filled.map_err(|error| self.explain_eval_error(&error));
        let checked = filled.and_then(|mut args| {
            // A message that is only `${…}` has the type of its value, but is meant as text.
            if let Some(text) =
                args.get_mut("text").filter(|_| action.traits.only_affects_notifications)
            {
                *text = text.to_display_text().map_or(Value::Null, Value::str);
            }
            arguments::check_call(&action.action, &action.traits, &args, &run.plan).map(|()| args)
        });
        Some(checked.map_err(|error| Failure::new(ErrorKind::Invalid, error)))
    }

    /// Explains why an expression has no value, and where to look.
    pub(super) fn explain_eval_error(&self, error: &EvalError) -> String {
        let (reading, cluster) = (missing_reading_or_error(error), self.draft.cell.name());
        if matches!(error, EvalError::Reply { .. }) {
            format!("{reading}. {}", self.where_to_see_outputs())
        } else if !matches!(error, EvalError::Unknown { .. }) {
            reading
        } else if reading == ALERT_VARIABLE {
            "`alert` has no value, because no alert started this run".to_owned()
        } else if reading.starts_with("alert.labels.") || reading.starts_with("alert.annotations.")
        {
            format!("the alert has no `{reading}`. Test for it with has(…)")
        } else if reads_etcd_probe(&reading) || reads_nodes(&reading) {
            let cause = self.why_probe_was_inconclusive();
            format!(
                "quorate could not observe `{reading}`{cause}. Run `quorate clusters {cluster}` to see every reading"
            )
        } else if is_within_step_output(&reading) {
            format!(
                "the step's output has no `{reading}`. Check the name, or test for an optional field with `has(…)`. {}",
                self.where_to_see_outputs()
            )
        } else {
            format!(
                "`{reading}` has no value, because an earlier step was skipped or did not provide it"
            )
        }
    }

    /// Says how to see the outputs of the run's steps, without a final full stop.
    pub(super) fn where_to_see_outputs(&self) -> String {
        format!(
            "To see each step's output, run `quorate runs {} -o json` or open the run's page",
            self.run.short()
        )
    }

    /// The message of an `expect` step that is false. `None` while waiting for a probe.
    pub(super) fn expect_failure_message(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        message: &Template,
    ) -> Option<String> {
        Some(match self.evaluate_template(run, at, message)? {
            Ok(text) => text.to_text().unwrap_or_default(),
            Err(error) => {
                format!("the step's condition is false, and {}", self.explain_eval_error(&error))
            }
        })
    }

    /// The reason for a timeout: the playbook's message, or else the condition itself.
    pub(super) fn timeout_reason(
        &self,
        run: &Run,
        at: Option<&LocatedStep<'_>>,
        (condition, message): (&Expr, Option<&Template>),
    ) -> String {
        let Some(message) = message else {
            return format!("`{}` did not become true", condition.source());
        };
        let scope = at.map_or_else(Path::root, LocatedStep::scope);
        let cluster = self.draft.cell.inventory().clone();
        let mut values = values::variables_for_source(run, &scope, message.source());
        values.insert("cluster".into(), bindings::cluster_value(&cluster));
        let text = message.fill(&Bindings { values, cluster, now: self.draft.now });
        let text = text.ok().and_then(|text| text.to_text());
        text.as_deref().unwrap_or(message.source()).trim_end_matches('.').to_owned()
    }

    /// Evaluates a template. `None` while waiting for a probe.
    pub(super) fn evaluate_template(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        template: &Template,
    ) -> Option<Result<Value, EvalError>> {
        let not_before = self.freshness_cutoff();
        let bindings = self.expression_bindings(run, Some(at), template.source(), not_before)?;
        Some(template.fill(&bindings))
    }
}

pub(super) fn reads_etcd_probe(source: &str) -> bool {
    source.contains("etcd.") || source.contains("hosts[")
}

pub(super) fn reads_nodes(source: &str) -> bool {
    ["nodes", "api.", "hosts.of_node(", ".service["].iter().any(|name| source.contains(name))
}

/// Whether the path of a missing value leads into the output of a step, which has therefore run. The path ends at the
/// first name that has no value. A variable that is not built in was defined by a step's `register` key.
fn is_within_step_output(path: &str) -> bool {
    match path.split('.').collect::<Vec<_>>().as_slice() {
        ["steps", _, "output", _, ..] => true,
        [first_name, _, ..] => !BUILTIN_VARIABLES.contains(first_name),
        _ => false,
    }
}

fn reads_power(source: &str) -> bool {
    ["etcd.powered_off", "etcd.silent", "].power"].iter().any(|name| source.contains(name))
}

fn add_bindings(bindings: &mut Bindings, extra: &[(&str, Value)]) {
    let extra = extra.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
    bindings.values.extend(extra);
}

fn arg_source_text(arg: &Arg) -> String {
    match arg {
        Arg::Template(template) | Arg::Escaped(_, template) => format!("{} ", template.source()),
        Arg::Literal(_) => String::new(),
        Arg::List(items) => items.iter().map(arg_source_text).collect(),
        Arg::Map(fields) => fields.values().map(arg_source_text).collect(),
    }
}
