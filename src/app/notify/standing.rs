//! The conditions that currently need an operator. Each message names the cluster, the problem and the next step.

use std::{collections::BTreeMap, time::Duration};

use super::{memory::NotificationTracker, outages::consolidate};
use quorate_domain::{
    alert::Alert,
    base::{
        id::ClusterName,
        text::{self, sentence},
        time::Time,
    },
    cell::Cell,
    etcd::health::preflight::Capability,
    incident::{Incident, backoff::Subject, reason::Reason},
    inventory::Mode,
    rules::{
        playbook::model::{ActionCall, DestructionLevel, StepKind},
        response::RepairComponent,
    },
    run::{
        event::{CleanupList, RunMode},
        state::{Run, StepRun, StepStatus},
    },
};
use quorate_engine::state::EngineState;
use quorate_http::views::{ApprovalRequestView, RunView, WhySubject, WhyView, problem, status};
use quorate_targets::monitoring::notify::{Channel, NOTE, Notification};

/// How long a condition that may be transient must last before it is reported.
const TRANSIENT_NOTIFY_DELAY: Duration = Duration::from_mins(2);
/// How long a cluster must lack quorum before a `down` notification is sent. This is twice the duration of a rebuild,
/// including its grace period.
const DOWN_NOTIFY_DELAY: Duration = Duration::from_mins(5);
/// Replaces `DOWN_NOTIFY_DELAY` while a rebuild is progressing without failures. It allows for a large database, but
/// still pages if the run hangs.
const REBUILDING_NOTIFY_DELAY: Duration = Duration::from_mins(30);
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

/// Returns each active condition, with how long it must last before it is sent. `known` holds the time since which a
/// heartbeat has been expected from each cluster, and is updated here.
pub(super) fn active_notifications(
    state: &EngineState,
    memory: &NotificationTracker,
    heartbeats: &BTreeMap<ClusterName, Time>,
    known: &mut BTreeMap<ClusterName, Time>,
) -> Vec<(Notification, Duration)> {
    let (now, mut all) = (state.now(), Vec::new());
    let before = std::mem::take(known);
    for cell in state.cells().iter().filter(|cell| !cell.setup.is_retired) {
        let since = before.get(cell.name()).copied().unwrap_or(now);
        known.insert(cell.name().clone(), since);
        // The time of the last heartbeat alert is not kept across a restart. If none has arrived since then, measure
        // the gap from `since`, so that an alert route that was already broken is still reported.
        let silent = Some(heartbeats.get(cell.name()).unwrap_or(&since));
        let silent = silent.filter(|at| now.since(**at) > HEARTBEAT_TIMEOUT);
        // Identify these notifications by cluster, not by incident, because several incidents may open, close or be
        // silenced during a single outage.
        let id = format!("{}/{}", cell.name(), memory.epoch.0);
        all.extend(
            self_check_notifications(cell, silent, &id)
                .into_iter()
                .map(|one| (one, TRANSIENT_NOTIFY_DELAY)),
        );
        let repairs = cell
            .state
            .open_runs()
            .filter_map(|run| open_run_notification(cell, run, now))
            .chain(breaker_notification(cell, now))
            .chain(loss_and_incident_notifications(cell))
            .chain(playbook_message_notifications(cell, now))
            .chain(super::outcome::recent_outcome_notifications(cell, now))
            .map(|one| (one, Duration::ZERO))
            .chain(quorum_lost_notification(state, cell, &id, memory));
        all.extend(consolidate(cell, memory, repairs.collect()));
        all.extend(split_cluster_notification(cell, &id).map(|one| (one, Duration::ZERO)));
        all.extend(new_history_notification(cell, &id).map(|one| (one, NEW_HISTORY_NOTIFY_DELAY)));
    }
    all.extend(
        super::replica::rollback_notification(state, memory.epoch).map(|one| (one, Duration::ZERO)),
    );
    all
}

/// For each cluster whose heartbeat alert was reported missing before a restart, returns a time `HEARTBEAT_TIMEOUT`
/// ago. As the initial `known` of [`active_notifications`], this keeps the report open until a heartbeat arrives.
pub(super) fn inherited_missing_heartbeats(
    inherited: &[(String, Notification)],
    now: Time,
) -> impl Iterator<Item = (ClusterName, Time)> {
    let deaf = inherited.iter().map(|(_, told)| told).filter(|told| told.kind == "deaf");
    deaf.map(move |told| (told.cluster.clone(), now.before(HEARTBEAT_TIMEOUT)))
}

fn notification_key(kind: &str, id: &str) -> String {
    format!("quorate/{kind}/{id}")
}

fn cluster_notification(
    cell: &Cell,
    kind: &'static str,
    id: &str,
    text: String,
    command: String,
) -> Notification {
    Notification {
        key: notification_key(kind, id),
        kind,
        is_critical: !["loss", "capability", "history"].contains(&kind),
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
    let key = format!("{id}/{}", ask.until.0);
    Some(cluster_notification(
        cell,
        "ask",
        &key,
        approval_request_text(&view, ask),
        ask.approve_command(id),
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
    let waiting = cell.state.open_runs().filter(|run| is_waiting_on_breaker(cell, run)).count();
    let text = format!(
        "Circuit breaker open in {name}: {why} It has caused {}. Such requests are not notified separately, so list \
         them with `quorate runs --state awaiting_approval`.",
        text::count(waiting, "open approval request")
    );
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
    lines.extend(ask.survivor.as_ref().map(|member| format!("Survivor: {member}.")));
    lines.extend(ask.loss.as_ref().map(|loss| format!("Data loss: {}.", loss.text)));
    lines.extend(ask.earlier_denials.iter().map(|one| format!("Past denial: {}", one.describe())));
    lines.push(format!("The request expires at {}.", text::time(ask.until)));
    lines.extend(ask.why.as_deref().map(|why| format!("Reason for asking: {}", sentence(why))));
    if let Some(gist) = &ask.gist {
        lines.extend(gist.instead.as_deref().map(sentence));
        // Only a request to rebuild from a survivor names one. For any other request, the operator decides by the run's
        // subject, such as a node, and by its warnings, so include them.
        let subject = gist.subject.iter().filter(|subject| !run.problem.contains(subject.as_str()));
        let details = subject.chain(&gist.warnings).filter(|_| ask.survivor.is_none());
        lines.extend(details.map(|line| format!("Note: {}", sentence(line))));
    }
    lines.push(format!("Review it with `quorate why {id}`, then approve or deny it."));
    lines.join(" ")
}

/// The `down` notification for a lost quorum, and the delay before it is sent. It stays active until quorum returns,
/// whatever quorate decides meanwhile. No other notification lasts for the whole outage: an approval request expires,
/// and an `unknown` verdict notifies nobody. A pause, a silence or `observe` mode prevents this page, but does not
/// resolve one that is already open.
fn quorum_lost_notification(
    state: &EngineState,
    cell: &Cell,
    id: &str,
    memory: &NotificationTracker,
) -> Option<(Notification, Duration)> {
    let judgement = &cell.last_observation().filter(|look| look.judgement.may_be_down())?.judgement;
    let is_ours = |incident: &&Incident| match decision_reason(incident) {
        // A maintenance window suppresses the page only if the outage began during maintenance.
        Some(Reason::Maintenance) => !outage_began_in_maintenance(cell),
        reason => !matches!(reason, Some(Reason::Paused | Reason::Silenced)),
    };
    let incidents =
        || cell.state.open_incidents().filter(|one| is_about_etcd(cell, one)).filter(is_ours);
    let rank = |one: &&Incident| {
        (Reason::incident_sort_key(decision_reason(one), one.is_repairing()), one.id)
    };
    let next = if cell.inventory().mode == Mode::Observe {
        None
    } else if let Some(telling) = incidents().min_by_key(rank) {
        let question = WhySubject::Incident(telling.id);
        let why = WhyView::new(state, "", &question, &question.resolve(state));
        Some(why.map_or_else(String::new, |why| match why.next.first() {
            Some(step) => format!("{} {step}", why.summary),
            None => why.summary,
        }))
    } else {
        unalerted_outage_advice(cell, state.now())
    };
    let is_paged = || memory.is_open(&notification_key("down", id));
    let next = next.or_else(|| is_paged().then(|| "quorate is not repairing it.".to_owned()))?;
    let evidence = if next.contains(&judgement.reason) {
        String::new()
    } else {
        format!(" Evidence: {}", sentence(&judgement.reason))
    };
    let text = format!("Not repaired yet: {}{evidence} {next}", problem::describe_etcd(cell));
    let run = cell.state.control_plane_run().filter(|run| !run.plan.is_routine());
    let subject = run.map_or_else(|| cell.name().to_string(), |run| run.id.short());
    let command = format!("quorate why {subject}");
    let wait = if run.is_some_and(|run| is_rebuild_progressing(cell, run)) {
        REBUILDING_NOTIFY_DELAY
    } else {
        DOWN_NOTIFY_DELAY
    };
    Some((cluster_notification(cell, "down", id, text, command), wait))
}

/// The next step for a lost quorum that no alert has reported. `None` if an incident, a pause, a silence or maintenance
/// covers it.
fn unalerted_outage_advice(cell: &Cell, now: Time) -> Option<String> {
    let is_lost = cell.last_observation()?.judgement.is_lost() == Some(true);
    let responses = || cell.setup.rules.responses.values();
    // An alert about a node can match an etcd response too. Treat an alert as being about etcd only if it matches no
    // response for another component.
    let is_of_etcd = |alert: &Alert| {
        responses().all(|it| {
            it.about == RepairComponent::Etcd || it.matching_signals(&alert.labels).next().is_none()
        })
    };
    // An incident or a silence covers this outage only if it belongs to an etcd response whose fault the probes
    // confirm. Otherwise an unrelated alert, such as one for a filling database that has been silenced for days, would
    // suppress the page.
    let is_about_this = |subject: &Subject| {
        let response =
            cell.response(subject.response.as_str()).filter(|it| it.about == RepairComponent::Etcd);
        response.is_some_and(|response| cell.is_fault_confirmed(response, subject, None, now))
    };
    let is_silenced = |subject: &Subject| {
        let alerts = cell.signals.alerts_of(subject);
        alerts.iter().any(|alert| alert.firing && alert.silenced && is_of_etcd(alert))
    };
    let is_kept_out = || {
        cell.state.pause(now).is_some()
            || (cell.maintenance_end(None, now).is_some() && outage_began_in_maintenance(cell))
            || cell.state.open_incidents().any(|one| is_about_this(&one.subject))
            || cell.signals.subjects().any(|one| is_silenced(one) && is_about_this(one))
    };
    (is_lost && !is_kept_out()).then(|| {
        if let Some(run) = cell.state.control_plane_run().filter(|run| !run.plan.is_routine()) {
            return status::run_status(&RunView::with_locks_and_queue(cell, run));
        }
        format!(
            "No alert has arrived, so quorate will not start a repair. Check Prometheus and the Alertmanager route, \
             or start with `quorate run etcd-start-members --cluster {} --reason '…'`.",
            cell.name()
        )
    })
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
    let command = format!("quorate accept-history {} --reason '…'", cell.name());
    Some(cluster_notification(cell, "history", id, text, command))
}

/// Whether the last quorum was seen in a maintenance window.
fn outage_began_in_maintenance(cell: &Cell) -> bool {
    cell.sight.observed.as_ref().is_none_or(|row| cell.maintenance_end(None, row.at).is_some())
}

pub(super) fn is_about_etcd(cell: &Cell, incident: &Incident) -> bool {
    cell.response(incident.subject.response.as_str())
        .is_some_and(|it| it.about == RepairComponent::Etcd)
}

fn decision_reason(incident: &Incident) -> Option<Reason> {
    Reason::parse(incident.standing.as_ref()?.reason.as_ref()?)
}

/// Whether the run is a rebuild that is making progress: it is not waiting for an operator, a host or a retry.
fn is_rebuild_progressing(cell: &Cell, run: &Run) -> bool {
    let is_tried_again =
        |row: &StepRun| matches!(row.stage, StepStatus::Failed { last: false, .. });
    run.plan.destroys == DestructionLevel::Data
        && run.state() == "running"
        && cell.describe_host_wait(run).is_none()
        && !run.steps.values().any(is_tried_again)
}

/// The messages that playbook steps have sent recently.
fn playbook_message_notifications(cell: &Cell, now: Time) -> impl Iterator<Item = Notification> {
    let lately =
        cell.state.runs.values().filter(move |run| now.since(run.at) < MESSAGE_DELIVERY_WINDOW);
    lately.flat_map(move |run| {
        started_action_calls(run).filter_map(move |(place, call, row)| {
            let tells = cell.setup.catalogue.get(call.action.as_str())?.tells;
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
pub(super) fn is_for_channel(notification: &Notification, channel: &Channel) -> bool {
    // The mark can also occur in a loop item of the step's path, where more than a word follows it.
    let chosen = notification.key.rsplit_once(CHANNEL_MARK).map(|(_, name)| name);
    let chosen = chosen.filter(|name| name.chars().all(|c| c.is_ascii_lowercase()));
    notification.kind != NOTE || chosen.is_none_or(|name| name == channel.label())
}

/// The action calls that a run has started, including `undo` and `finally` entries, each with its path.
fn started_action_calls(run: &Run) -> impl Iterator<Item = (String, &ActionCall, &StepRun)> {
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
        let text = format!("{label}: {problem} {effect}. {}", sentence(&standing.text));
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

/// Notifications about problems that would keep quorate from repairing a cluster: isolation, a missing heartbeat or
/// failed preflight checks.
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
    let blind =
        cell.last_observation().and_then(|look| look.judgement.blind.as_deref()).map(|cause| {
            format!(
                "Repairs of {name} are suspended, because quorate may be network-isolated: {}",
                sentence(cause)
            )
        });
    let deaf = silent_since.map(|at| {
        format!(
            "Heartbeat missing: no QuorateHeartbeat has arrived from {name} since {}. Either its alerts do not \
             reach quorate, or the heartbeat is not routed to it.",
            text::time(*at)
        )
    });
    let all = [("blind", blind, "clusters"), ("deaf", deaf, "doctor")];
    all.into_iter()
        .filter_map(|(kind, text, verb)| {
            Some(cluster_notification(cell, kind, id, text?, format!("quorate {verb} {name}")))
        })
        .chain(lacks)
        .collect()
}
