//! Runs one scenario: applies its timeline to the model, then checks its expectations against the journal.
//!
//! Journaled facts are checked after every record, so that momentary states are seen too. Metrics and readings are not
//! journaled, and are sampled every second while an expectation waits for them.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use super::{
    coverage::Coverage,
    judge::{ExpectationTracker, UnmetExpectation},
    stage::{
        IncidentTimelineLine, SCENARIO_START_TIME, TrialError, TrialHarness, inventory,
        inventory_with_settings, merged_timeline, on_virtual_time,
    },
};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    base::{attribution::Attribution, time::Time},
    cell::commands::types::{AttestationOptions, OperatorCommand},
    inventory::Cluster,
    journal::cluster::ClusterState,
    rules::{
        Rules,
        action::ErrorKind,
        response::RepairComponent,
        scenario::{
            Event, Scenario, ScenarioAlertStatus, ScenarioCommand, ScenarioEventKind, ScriptedQuery,
        },
    },
    run::state::Run,
};
use quorate_sim::{Fault, FaultBehavior, FaultedRequestKind};

/// The virtual time allowed for the work that is due at an instant to finish.
const SETTLE_TIME: Duration = Duration::from_millis(1);

/// The sampling interval for expected readings.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a scenario's attestation is valid: the default of `quorate attest`.
const ATTESTATION_TTL: Duration = Duration::from_hours(1);

/// The result of a scenario.
#[derive(Clone, Debug)]
pub struct ScenarioResult {
    /// The unmet expectations and the events that had no effect. Empty if the scenario passed.
    pub misses: Vec<UnmetExpectation>,
    /// The incident timeline, each line with its time since the scenario began.
    pub story: Vec<(Duration, IncidentTimelineLine)>,
}

/// The configured cluster that a scenario names.
pub(crate) fn configured_cluster<'c>(
    scenario: &Scenario,
    clusters: &'c [Arc<Cluster>],
) -> Option<&'c Cluster> {
    let named = clusters.iter().find(|cluster| cluster.name == scenario.cluster.name);
    named.filter(|_| scenario.cluster.is_named).map(Arc::as_ref)
}

/// Runs a scenario against these rules, and adds its coverage to `reached`. The settings of `entry` replace those of
/// the scenario's cluster.
pub fn run_scenario(
    scenario: &Scenario,
    entry: Option<&Cluster>,
    rules: &Arc<Rules>,
    reached: &mut Coverage,
) -> Result<ScenarioResult, TrialError> {
    on_virtual_time(run_scenario_in_harness(scenario, entry, rules, reached))
}

/// Plays a scenario, or returns `None` if the real clock reaches the deadline first.
pub(crate) fn run_scenario_until(
    scenario: &Scenario,
    entry: Option<&Cluster>,
    rules: &Arc<Rules>,
    deadline: Instant,
) -> Result<Option<ScenarioResult>, TrialError> {
    on_virtual_time(async {
        let mut coverage = Coverage::default();
        let mut playing = pin!(run_scenario_in_harness(scenario, entry, rules, &mut coverage));
        // The ticks wake this task during long waits in virtual time.
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        poll_fn(|context| {
            if Instant::now() >= deadline {
                return Poll::Ready(Ok(None));
            }
            while ticks.poll_tick(context).is_ready() {}
            playing.as_mut().poll(context).map_ok(Some)
        })
        .await
    })
}

async fn run_scenario_in_harness(
    scenario: &Scenario,
    entry: Option<&Cluster>,
    rules: &Arc<Rules>,
    reached: &mut Coverage,
) -> Result<ScenarioResult, TrialError> {
    let cluster = &scenario.cluster;
    let modelled =
        entry.map_or_else(|| inventory(cluster), |entry| inventory_with_settings(cluster, entry));
    let response = rules.responses.get(&scenario.response);
    if !modelled.has_etcd()
        && response.is_some_and(|response| response.about == RepairComponent::Etcd)
    {
        let miss = UnmetExpectation {
            line: scenario.line,
            when: "at the start".into(),
            expected: format!("{} applies to {}", scenario.response, cluster.name),
            got: format!("{} has no `etcd` section", cluster.name),
        };
        return Ok(ScenarioResult { misses: vec![miss], story: Vec::new() });
    }
    let mut stage = TrialHarness::new(modelled, &cluster.nodes, &cluster.control_planes, rules);
    for (node, zone) in &cluster.zones {
        stage.model.set_node_zone(node, zone);
    }
    for (node, labels) in &cluster.node_labels {
        stage.model.set_node_labels(node, labels.iter().map(|(key, value)| (&**key, &**value)));
    }
    for name in &cluster.power {
        stage.add_power_controller(name);
    }
    let mut judged: Vec<_> = scenario.expect.iter().map(ExpectationTracker::new).collect();
    let mut misses = run_timeline(scenario, &mut stage, &mut judged).await?;
    let fold = stage.replay_journal(|record, at, state| {
        reached.mark_reached(record, state);
        for one in &mut judged {
            one.evaluate_after_record(record, at, state);
        }
    });
    let known = fold.await?;
    misses.extend(judged.into_iter().filter_map(ExpectationTracker::into_unmet));
    misses.extend(stage.model.violations().into_iter().map(|got| UnmetExpectation {
        line: scenario.line,
        when: "at all times".into(),
        expected: "no action is unsafe".into(),
        got,
    }));
    misses.sort_by_key(|miss| miss.line);
    let story =
        merged_timeline(&known).into_iter().map(|line| (line.at.since(SCENARIO_START_TIME), line));
    Ok(ScenarioResult { misses, story: story.collect() })
}

/// Applies the timeline and samples the readings. Returns a miss for each event that had no effect.
async fn run_timeline(
    scenario: &Scenario,
    stage: &mut TrialHarness,
    judged: &mut [ExpectationTracker<'_>],
) -> Result<Vec<UnmetExpectation>, TrialError> {
    let (mut events, mut misses) = (scenario.timeline.iter().peekable(), Vec::new());
    // With `healthy_for: 0`, the engine must never see the cluster healthy. Apply the state changes of time 0 before
    // the engine starts and probes it.
    let is_first =
        |event: &&Event| event.at.is_zero() && matches!(event.kind, ScenarioEventKind::State(_));
    while let Some(event) = events.next_if(|one| scenario.healthy_for.is_zero() && is_first(one)) {
        apply_timeline_event(event, stage).await?;
    }
    stage.restart_engine(SCENARIO_START_TIME.before(scenario.healthy_for)).await?;
    stage.advance_clock_to(SCENARIO_START_TIME).await?;
    for one in judged.iter_mut() {
        one.sample_initial_readings(stage)?;
    }
    let (mut next, mut faults) = (Some(Duration::ZERO), Vec::new());
    while let Some(now) = next {
        stage.advance_clock_to(SCENARIO_START_TIME.after(now)).await?;
        while let Some(event) = events.next_if(|event| event.at <= now) {
            if let ScenarioEventKind::Fail { action, .. } = &event.kind {
                faults.push((event, action, count_action_calls(stage, action)));
            }
            misses.extend(
                apply_timeline_event(event, stage)
                    .await?
                    .map(|why| UnmetExpectation::for_refused_event(event, why)),
            );
        }
        stage.advance_clock_to(SCENARIO_START_TIME.after(now + SETTLE_TIME)).await?;
        for one in judged.iter_mut() {
            one.sample_readings(stage, now)?;
        }
        let due = judged.iter().filter_map(|one| one.next_sample_time(now, SAMPLE_INTERVAL));
        next = due.chain(events.peek().map(|event| event.at)).min();
    }
    stage.cell()?;
    let unmet = faults
        .into_iter()
        .filter(|(_, action, before)| count_action_calls(stage, action) == *before);
    let unmet = unmet.map(|(event, action, _)| {
        UnmetExpectation::for_refused_event(
            event,
            format!("{action} is never called after this event"),
        )
    });
    Ok(misses.into_iter().chain(unmet).chain(unused_scripts(scenario, stage)).collect())
}

/// A miss for each script of replies that answered no call.
fn unused_scripts(scenario: &Scenario, stage: &TrialHarness) -> Vec<UnmetExpectation> {
    let events = scenario.timeline.iter();
    let scripts = events.filter(|event| matches!(event.kind, ScenarioEventKind::Replies(_)));
    let reasons = scripts.zip(stage.model.unused_script_reasons());
    reasons
        .filter_map(|(event, why)| Some(UnmetExpectation::for_refused_event(event, why?)))
        .collect()
}

/// Returns the reason if a script names a query that does not exist.
fn check_query_name(
    script: &ScriptedQuery,
    stage: &TrialHarness,
) -> Result<Option<String>, TrialError> {
    let (cell, name) = (stage.cell()?, &script.name);
    let exists = name.is_empty()
        || cell.setup.rules.responses.values().any(|one| one.queries.contains_key(name));
    Ok((!exists).then(|| format!("no response has a query `{name}`")))
}

fn incoming_alerts(
    all: &[Labels],
    status: ScenarioAlertStatus,
    annotations: Option<&Labels>,
    now: Time,
) -> Vec<Incoming> {
    let is_firing = status != ScenarioAlertStatus::Resolved;
    let incoming = |labels: &Labels| Incoming {
        silenced: (status == ScenarioAlertStatus::Silenced).then_some(true),
        annotations: annotations.cloned(),
        ..Incoming::new(labels.clone(), Some(is_firing), now, None, now)
    };
    all.iter().map(incoming).collect()
}

fn count_action_calls(stage: &TrialHarness, action: &str) -> usize {
    stage.model.calls().iter().filter(|(name, _)| name == action).count()
}

fn fail_next_calls(stage: &TrialHarness, action: &str, error: ErrorKind, times: Option<u32>) {
    let before = u32::try_from(count_action_calls(stage, action)).unwrap_or(u32::MAX - 1);
    let calls = before + 1..=before.saturating_add(times.unwrap_or(u32::MAX));
    let fault = Fault::new(FaultedRequestKind::Act, action, FaultBehavior::Fails(error));
    stage.model.add_fault(Fault { calls, ..fault });
}

/// Applies one timeline event. Returns the reason if it could not take effect.
async fn apply_timeline_event(
    event: &Event,
    stage: &mut TrialHarness,
) -> Result<Option<String>, TrialError> {
    let now = SCENARIO_START_TIME.after(event.at);
    let said = Attribution { by: "the scenario".into(), reason: format!("line {}", event.line) };
    let order = match &event.kind {
        ScenarioEventKind::State(changes) => {
            for change in changes {
                stage.model.change(change);
            }
            return Ok(None);
        }
        ScenarioEventKind::Alerts(all, status, annotations) => {
            let alerts = incoming_alerts(all, *status, annotations.as_ref(), now);
            return stage.deliver(alerts).await.map(|()| None);
        }
        ScenarioEventKind::Write(count) => {
            return Ok((!stage.model.write_as_client(*count))
                .then(|| "the cluster does not accept writes".into()));
        }
        ScenarioEventKind::Fail { action, error, times } => {
            fail_next_calls(stage, action, *error, *times);
            return Ok(None);
        }
        ScenarioEventKind::Query(script) => {
            stage.model.script_query(script.clone());
            return check_query_name(script, stage);
        }
        ScenarioEventKind::Series(script, series) => {
            stage.model.script_series(script.clone(), series.clone());
            return check_query_name(script, stage);
        }
        ScenarioEventKind::Replies(script) => {
            stage.model.script_replies(script.clone());
            return Ok(None);
        }
        ScenarioEventKind::Object(script) => {
            stage.model.script_object(script.clone(), now);
            return Ok(None);
        }
        ScenarioEventKind::Restart => return stage.restart_engine(now).await.map(|()| None),
        ScenarioEventKind::Attest(member) => {
            let terms = AttestationOptions {
                despite_data: true,
                ..AttestationOptions::valid_for(ATTESTATION_TTL)
            };
            Ok(OperatorCommand::Attest {
                cluster: stage.cluster_name().clone(),
                member: member.as_str().into(),
                attribution: said,
                terms,
            })
        }
        ScenarioEventKind::AttestOff(node) => {
            Ok(OperatorCommand::AttestOff(stage.cluster_name().clone(), node.as_str().into(), said))
        }
        ScenarioEventKind::Command(verb) => build_operator_command(*verb, None, said, stage)?,
        ScenarioEventKind::CommandForNode(verb, node) => {
            build_operator_command(*verb, Some(node.as_str()), said, stage)?
        }
        ScenarioEventKind::ResetBreaker => {
            Ok(OperatorCommand::ResetBreaker(stage.cluster_name().clone(), said))
        }
    };
    Ok(match order {
        Ok(order) => stage.engine_handle()?.command(order).await.err().map(|why| why.to_string()),
        Err(why) => Some(why.to_owned()),
    })
}

/// The oldest open run that waits for this command. If none does, the oldest open run, so that the engine explains its
/// refusal.
fn select_run<'s>(
    state: &'s ClusterState,
    verb: ScenarioCommand,
    node: Option<&str>,
) -> Option<&'s Run> {
    let is_answer = matches!(verb, ScenarioCommand::Approve | ScenarioCommand::Deny);
    let runs =
        state.open_runs().filter(|run| node.is_none_or(|node| run.plan.nodes.contains_key(node)));
    runs.min_by_key(
        |run| if is_answer { !run.is_awaiting_approval() } else { run.parked.is_none() },
    )
}

fn build_operator_command(
    verb: ScenarioCommand,
    node: Option<&str>,
    said: Attribution,
    stage: &TrialHarness,
) -> Result<Result<OperatorCommand, &'static str>, TrialError> {
    let (cell, cluster) = (stage.cell()?, stage.cluster_name().clone());
    let missing = if node.is_some() {
        "no run is in progress for this node"
    } else {
        "no run is in progress"
    };
    let run = select_run(&cell.state, verb, node).map(|run| run.id).ok_or(missing);
    let loss =
        cell.state.oldest_unacknowledged_loss().map(|loss| loss.id).ok_or("no loss record is open");
    Ok(match verb {
        ScenarioCommand::Approve => run.map(|run| OperatorCommand::Approve {
            run,
            attribution: said,
            digest: None,
            max_loss: None,
        }),
        ScenarioCommand::Deny => run.map(|run| OperatorCommand::Deny(run, said)),
        ScenarioCommand::Resume => run.map(|run| OperatorCommand::Resume(run, said)),
        ScenarioCommand::Abandon => run.map(|run| OperatorCommand::Abandon(run, said)),
        ScenarioCommand::Ack => loss.map(|loss| OperatorCommand::Ack(loss, said)),
        ScenarioCommand::Pause => {
            Ok(OperatorCommand::Pause { cluster, attribution: said, duration: None })
        }
        ScenarioCommand::Unpause => Ok(OperatorCommand::Unpause(cluster, said)),
    })
}
