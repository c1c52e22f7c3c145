//! The conditions that currently need an operator. Each message names the cluster, the problem and the next step.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    down::{OUTAGE_DELAY, down_notification},
    memory::NotificationTracker,
};
use quorate_domain::{
    base::{
        id::ClusterName,
        text::{self, sentence},
        time::Time,
    },
    cell::{
        Cell,
        problems::{Command, Impact, ProblemSubject},
    },
    etcd::health::preflight::Capability,
    incident::Incident,
    rules::{
        playbook::model::{ActionCall, StepKind},
        response::RepairComponent,
    },
    run::{
        event::{CleanupList, RunMode},
        state::{Run, StepRun},
    },
};
use quorate_engine::state::EngineState;
use quorate_explain::{
    ApprovalRequestView, ChangeView, RunView, problem,
    status::{self, HEARTBEAT_ALERT},
};
use quorate_targets::monitoring::notify::{NOTE, Notification};

/// How long a condition that may be transient must last before it is reported.
const TRANSIENT_NOTIFY_DELAY: Duration = Duration::from_mins(2);
/// How long a cluster's heartbeat alert may be missing before that is reported. This is three times the recommended
/// repeat interval of five minutes.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(15);

/// How long a cluster must serve with a new history before that is reported. A host that misses a probe can delay the
/// proof that the history is the known one.
const NEW_HISTORY_NOTIFY_DELAY: Duration = Duration::from_secs(30);

/// How long delivery of a playbook's message is attempted.
const MESSAGE_DELIVERY_WINDOW: Duration = Duration::from_mins(10);

/// Precedes the channel's name at the end of the key of a message that chose its channel.
const CHANNEL_MARK: &str = "/to:";

/// A cluster's active conditions, each with how long it must last before it is sent.
pub(super) struct Candidates {
    pub(super) cell: Arc<Cell>,
    pub(super) all: Vec<(Notification, Duration)>,
}

/// The clusters that have an active condition or an outage. `known` holds the time since which a heartbeat has been
/// expected from each cluster, and is updated here.
pub(super) fn cluster_candidates(
    state: &EngineState,
    memory: &NotificationTracker,
    heartbeats: &BTreeMap<ClusterName, Time>,
    known: &mut BTreeMap<ClusterName, Time>,
) -> Vec<Candidates> {
    let (now, mut clusters) = (state.now(), Vec::new());
    let before = std::mem::take(known);
    for cell in state.cells().iter().filter(|cell| !cell.setup.is_retired) {
        let mut since = before.get(cell.name()).copied().unwrap_or(now);
        // With probe triggers, alerts are optional, so a heartbeat is expected only once one has been stored.
        if cell.inventory().polls_alerts
            || (cell.inventory().has_probe_trigger()
                && !heartbeats.contains_key(cell.name())
                && now.since(since) > HEARTBEAT_TIMEOUT
                && !state.alerts.has_delivered(cell.name(), HEARTBEAT_ALERT))
        {
            since = now;
        }
        known.insert(cell.name().clone(), since);
        // The time of the last heartbeat alert is not kept across a restart. If none has arrived since then, measure
        // the gap from `since`, so that an alert route that was already broken is still reported.
        let silent = Some(heartbeats.get(cell.name()).unwrap_or(&since));
        let silent = silent
            .filter(|at| !cell.inventory().polls_alerts && now.since(**at) > HEARTBEAT_TIMEOUT);
        // Identify these notifications by cluster, not by incident, because several incidents may open, close or be
        // silenced during a single outage.
        let id = format!("{}/{}", cell.name(), memory.epoch.0);
        let mut checks = self_check_notifications(cell, silent, &id);
        // A reload discards the results of the checks, which does not mean that they pass.
        if cell.preflight_findings_are_pending() {
            checks.extend(memory.active_of_kind("capability", cell.name()).cloned());
        }
        let all: Vec<_> = cell
            .state
            .open_runs()
            .filter_map(|run| open_run_notification(cell, run, now))
            .chain(breaker_notification(cell, now))
            .chain(loss_and_incident_notifications(cell))
            .chain(playbook_message_notifications(cell, now))
            .chain(super::outcome::recent_outcome_notifications(cell, now))
            .chain(split_cluster_notification(cell, &id))
            .map(|one| (one, Duration::ZERO))
            .chain(down_notification(cell, &id, memory, now))
            .chain(new_history_notification(cell, &id).map(|one| (one, NEW_HISTORY_NOTIFY_DELAY)))
            .chain(backup_notifications(cell, &id, now).map(|one| (one, TRANSIENT_NOTIFY_DELAY)))
            .chain(checks.into_iter().map(|one| (one, TRANSIENT_NOTIFY_DELAY)))
            .collect();
        if !all.is_empty() || memory.saved.outages.has_any(cell.name()) {
            clusters.push(Candidates { cell: cell.clone(), all });
        }
    }
    clusters
}

/// The active conditions of the server itself.
pub(super) fn server_candidates(
    state: &EngineState,
    memory: &NotificationTracker,
) -> Vec<(Notification, Duration)> {
    let isolation = isolation_notification(state, memory).map(|one| (one, OUTAGE_DELAY));
    let rollback = super::replica::rollback_notification(state, memory.epoch);
    isolation.into_iter().chain(rollback.map(|one| (one, Duration::ZERO))).collect()
}

/// For each cluster whose heartbeat alert was reported missing before a restart, returns a time `HEARTBEAT_TIMEOUT`
/// ago. As the initial `known` of [`cluster_candidates`], this keeps the report open until a heartbeat arrives.
pub(super) fn inherited_missing_heartbeats(
    inherited: &[(String, Notification)],
    now: Time,
) -> impl Iterator<Item = (ClusterName, Time)> {
    let deaf = inherited.iter().map(|(_, told)| told).filter(|told| told.kind == "deaf");
    deaf.map(move |told| (told.cluster.clone(), now.before(HEARTBEAT_TIMEOUT)))
}

pub(super) fn notification_key(kind: &str, id: &str) -> String {
    format!("quorate/{kind}/{id}")
}

pub(super) fn cluster_notification(
    cell: &Cell,
    kind: &'static str,
    id: &str,
    text: String,
    command: String,
) -> Notification {
    Notification {
        key: notification_key(kind, id),
        kind,
        is_critical: !["loss", "capability", "history", "backup"].contains(&kind),
        cluster: cell.name().clone(),
        alertmanager: cell.inventory().alertmanager.clone(),
        text,
        command,
    }
}

fn open_run_notification(cell: &Cell, run: &Run, now: Time) -> Option<Notification> {
    let (id, short) = (run.id, run.id.short());
    if let Some(parked) = &run.parked {
        let text = format!(
            "{} {} {}",
            status::run_status(&RunView::summary(run)),
            problem::describe_run_target(cell, run),
            parked_run_effect(cell, run)
        );
        let key = format!("{id}/{}", parked.at.0);
        return Some(cluster_notification(
            cell,
            "park",
            &key,
            text,
            format!("quorate why {short}"),
        ));
    }
    let view = run.is_awaiting_approval().then(|| RunView::detailed(cell, run, now))?;
    let ask = view.ask.as_ref()?;
    let key = format!("{id}/{}", run.first_request_expiry().unwrap_or(ask.until).0);
    Some(cluster_notification(
        cell,
        "ask",
        &key,
        approval_request_text(&view, ask),
        ask.granting_command(&view).line(),
    ))
}

/// Says which repairs a parked run is blocking.
fn parked_run_effect(cell: &Cell, run: &Run) -> String {
    let scope = &run.plan.scope;
    if !cell.holds_locks(run) || scope.locks.is_empty() {
        "Resume or abandon this run.".to_owned()
    } else if scope.is_exclusive() {
        "No other repair starts until you resume or abandon this run.".to_owned()
    } else {
        let locks = text::list(&scope.locks);
        format!("No other repair of {locks} starts until you resume or abandon this run.")
    }
}

/// Whether the run would have disrupted its nodes unattended, but requests approval while the circuit breaker is open.
pub(super) fn is_waiting_on_breaker(cell: &Cell, run: &Run) -> bool {
    cell.state.disruptions.breaker.is_some()
        && run.is_awaiting_approval()
        && matches!(run.mode, RunMode::Auto)
        && !run.plan.scope.disrupts.is_empty()
}

/// The notification for an open circuit breaker. It stands in for the approval requests that the breaker causes.
fn breaker_notification(cell: &Cell, now: Time) -> Option<Notification> {
    cell.state.disruptions.breaker.as_ref()?;
    let (name, (since, why)) = (cell.name(), cell.disruption_status(now).breaker?);
    let waiting = cell.state.open_runs().filter(|run| is_waiting_on_breaker(cell, run));
    let nodes: Vec<_> = waiting.map(|run| text::list(&run.plan.scope.disrupts)).collect();
    let requests = if nodes.is_empty() {
        String::new()
    } else {
        let nodes = super::groups::short_list(nodes.into_iter());
        format!(" Approval is needed for {nodes}. Run `quorate why {name}` to decide together.")
    };
    let text = format!("Circuit breaker open in {name}: {why}{requests}");
    let command = format!("quorate reset-breaker {name} --reason '…'");
    Some(cluster_notification(cell, "breaker", &format!("{name}/{}", since.0), text, command))
}

/// The essentials come first, because a pager truncates long messages.
fn approval_request_text(run: &RunView, ask: &ApprovalRequestView) -> String {
    let id = run.id.short();
    let action = match run.description.trim_end_matches('.') {
        "" => run.playbook.to_string(),
        description => format!("{description} ({})", run.playbook),
    };
    let mut lines =
        vec![format!("Approval needed: {}", run.problem), format!("Proposed action: {action}.")];
    lines.extend(ChangeView::sentences(&ask.changes));
    lines.extend(ask.survivor.as_ref().map(|member| format!("Survivor: {member}.")));
    lines.extend(ask.loss.as_ref().map(|loss| format!("Data loss: {}.", loss.text)));
    lines.extend(ask.earlier_denials.iter().map(|one| format!("Past denial: {}", one.describe())));
    lines.push(ask.describe_expiry());
    lines.extend(ask.why.as_deref().map(|why| format!("Reason for asking: {}", sentence(why))));
    if let Some(gist) = &ask.gist {
        lines.extend(gist.instead.as_deref().map(sentence));
        // Only a request to rebuild from a survivor names one. For any other request, the operator decides by the run's
        // subject, such as a node, and by its warnings, so include them.
        let subject = gist
            .subject
            .iter()
            .filter(|subject| gist.alerts.is_empty() && !run.problem.contains(subject.as_str()));
        let details = subject.chain(&gist.warnings).filter(|_| ask.survivor.is_none());
        lines.extend(details.map(|line| format!("Note: {}", sentence(line))));
    }
    let answer = if ask.attest_off.is_some() {
        "attest that the machine is off, or deny it"
    } else {
        "approve or deny it"
    };
    lines.push(format!("Review it with `quorate why {id}`, then {answer}."));
    lines.join(" ")
}

/// The notification for a split cluster. It is sent at once and cannot be suppressed, because every write to the wrong
/// half will be lost.
fn split_cluster_notification(cell: &Cell, id: &str) -> Option<Notification> {
    let name = cell.name();
    let text = format!("Split cluster in {name}: {}", sentence(cell.split_brain_description()?));
    Some(cluster_notification(cell, "split", id, text, format!("quorate clusters {name}")))
}

/// The notification for a cluster that was restored or recreated. No hold suppresses it, because backups stay off when
/// the hold ends.
fn new_history_notification(cell: &Cell, id: &str) -> Option<Notification> {
    let text = format!("Operator needed: {}", cell.describe_new_history()?);
    let command = Command::AcceptHistory(cell.name().clone()).line();
    Some(cluster_notification(cell, "history", id, text, command))
}

/// The notifications for scheduled backups that fail or are late. The key of each ends with its playbook.
fn backup_notifications(cell: &Cell, id: &str, now: Time) -> impl Iterator<Item = Notification> {
    let overdue = cell.overdue_problems(now).into_iter();
    overdue.filter(|problem| problem.impact == Impact::AtRisk).filter_map(move |problem| {
        let ProblemSubject::Playbook(playbook) = &problem.subject else { return None };
        let (id, command) = (format!("{id}/{playbook}"), format!("quorate why {}", cell.name()));
        Some(cluster_notification(cell, "backup", &id, problem.summary, command))
    })
}

pub(super) fn is_about_etcd(cell: &Cell, incident: &Incident) -> bool {
    cell.response(incident.subject.response.as_str())
        .is_some_and(|it| it.about == RepairComponent::Etcd)
}

/// The messages that playbook steps have sent recently.
fn playbook_message_notifications(cell: &Cell, now: Time) -> impl Iterator<Item = Notification> {
    let lately =
        cell.state.runs.values().filter(move |run| now.since(run.at) < MESSAGE_DELIVERY_WINDOW);
    lately.flat_map(move |run| {
        started_action_calls(run).filter_map(move |(place, call, row)| {
            let tells = cell.sends_message(&call.action);
            let is_told =
                tells && row.output().is_some() && now.since(row.at) < MESSAGE_DELIVERY_WINDOW;
            let text = format!(
                "Message from {} in {}: {}",
                run.plan.playbook,
                cell.name(),
                row.args["text"].as_str().filter(|_| is_told)?
            );
            let channel = row.args["channel"].as_str().map(|it| format!("{CHANNEL_MARK}{it}"));
            let id = format!("{}/{place}{}", run.id, channel.unwrap_or_default());
            let command = format!("quorate runs {}", run.id.short());
            let is_critical = row.args["severity"] == "critical";
            Some(Notification {
                is_critical,
                ..cluster_notification(cell, NOTE, &id, text, command)
            })
        })
    })
}

/// Whether a notification goes to this channel. Only a playbook's message can be limited to one.
pub(super) fn is_for_channel(notification: &Notification, channel: &str) -> bool {
    // The mark can also occur in a loop item of the step's path, where more than a word follows it.
    let chosen = notification.key.rsplit_once(CHANNEL_MARK).map(|(_, name)| name);
    let chosen = chosen.filter(|name| name.chars().all(|c| c.is_ascii_lowercase()));
    notification.kind != NOTE || chosen.is_none_or(|name| name == channel)
}

/// The action calls that a run has started, including `undo` and `finally` entries, each with its path.
pub(super) fn started_action_calls(
    run: &Run,
) -> impl Iterator<Item = (String, &ActionCall, &StepRun)> {
    let steps = run.steps.iter().filter_map(|(path, row)| {
        let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
        Some((path.to_string(), call, row))
    });
    steps.chain(run.entries.iter().filter_map(|(key, row)| {
        let step = run.plan.step(&key.step)?;
        let (word, list) = match key.list {
            CleanupList::Undo => ("undo", &step.undo),
            CleanupList::Finally => ("finally", &step.finally),
        };
        Some((format!("{}/{word}/{}", key.step, key.index), &list.get(key.index)?.call, row))
    }))
}

fn loss_and_incident_notifications(cell: &Cell) -> impl Iterator<Item = Notification> {
    let losses = cell.state.losses.values().filter(|loss| loss.needs_acknowledgement()).map(|loss| {
        let (id, cluster) = (loss.id.short(), cell.name());
        let cause = if loss.is_from_rebuild() {
            format!(" etcd was rebuilt from {}.", loss.survivor)
        } else {
            String::new()
        };
        let text = format!(
            "Possible data loss in {cluster}: {}.{cause} Restart the clients that cache etcd data. Review the loss \
             with `quorate why {id}`, then acknowledge it.",
            loss.loss.describe()
        );
        cluster_notification(cell, "loss", &loss.id.to_string(), text, format!("quorate ack {id} --reason '…'"))
    });
    let calls = cell.state.open_incidents().filter_map(|incident| {
        let (standing, id) = (incident.operator_call.as_ref()?, incident.id);
        let (kind, label, effect) = match standing.action.as_str() {
            "escalate" => ("escalate", "Escalated", "quorate cannot repair this by itself"),
            "ask" => ("ask", "Operator needed", "The repair is waiting for you"),
            _ => return None,
        };
        let problem = problem::describe_subject(cell, &incident.subject);
        // A guard's advice assumes that no cluster serves, and could overwrite one that was restored on purpose.
        let text = match cell.describe_new_history().filter(|_| is_about_etcd(cell, incident)) {
            Some(history) => format!("{label}: {history}"),
            None => format!("{label}: {problem} {effect}. {}", sentence(&standing.text)),
        };
        Some(cluster_notification(
            cell,
            kind,
            &id.to_string(),
            text,
            format!("quorate why {}", id.short()),
        ))
    });
    losses.chain(calls)
}

/// Notifications about problems that would keep quorate from repairing a cluster: a missing heartbeat or failed
/// preflight checks.
///
/// The check that alerts arrive is left out, because a cluster that has always been healthy has never sent one.
fn self_check_notifications(
    cell: &Cell,
    silent_since: Option<&Time>,
    id: &str,
) -> Vec<Notification> {
    let name = cell.name().as_str();
    let mut lacking = cell.failed_findings(|what| what != Capability::Alerts);
    lacking.dedup_by_key(|first| first.what);
    let lacks = lacking.into_iter().map(|first| {
        let (what, command) = (first.what.label(), format!("quorate doctor {name}"));
        cluster_notification(
            cell,
            "capability",
            &format!("{id}/{what}"),
            format!(
                "Repairs of {name} may fail: the `{what}` check failed for {}. {}",
                first.of,
                sentence(&first.text)
            ),
            command,
        )
    });
    let deaf = silent_since.map(|at| {
        let text = format!(
            "Heartbeat missing: no QuorateHeartbeat has arrived from {name} since {}. Either its alerts do not \
             reach quorate, or the heartbeat is not routed to it.",
            text::time(*at)
        );
        cluster_notification(cell, "deaf", id, text, format!("quorate doctor {name}"))
    });
    deaf.into_iter().chain(lacks).collect()
}

/// The server's one notification that it appears network-isolated. It stays with its cluster while that is affected.
fn isolation_notification(
    state: &EngineState,
    memory: &NotificationTracker,
) -> Option<Notification> {
    let cells = state.cells();
    let affected = cells.iter().filter(|cell| !cell.setup.is_retired);
    let affected: Vec<_> = affected
        .filter_map(|cell| {
            // Members that answer without a leader are an outage, which has a page of its own.
            let look =
                cell.last_observation().filter(|look| look.leaderless_voters().is_empty())?;
            Some((cell, look.judgement.blind.as_deref()?))
        })
        .collect();
    let id = |cell: &Cell| format!("{}/{}", cell.name(), memory.epoch.0);
    let open =
        affected.iter().find(|(cell, _)| memory.is_open(&notification_key("blind", &id(cell))));
    let (cell, cause) = open.or(affected.first())?;
    let text = format!(
        "Most repairs of {} are suspended, because quorate may be network-isolated: {} If its network works, the \
         cluster may have failed together with its monitoring.",
        super::groups::short_list(affected.iter().map(|(cell, _)| cell.name().to_string())),
        sentence(cause)
    );
    let command = format!("quorate clusters {}", cell.name());
    Some(cluster_notification(cell, "blind", &id(cell), text, command))
}
