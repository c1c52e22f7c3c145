//! Tells an operator what to do next. It reads only views.
//!
//! A command stands at the end of its line, so that it can be pasted. While a repair is working on the subject or on the
//! control plane, advice that would have the operator change the cluster is withheld.

pub use super::status::summary;
use super::{ClusterView, DecisionView, LossView, MemberView, RunView, StepView, WhyView};
use quorate_domain::{
    base::{
        id::{LossId, PlaybookName},
        text::{self, sentence},
    },
    host::machines::OUT_OF_SERVICE_TAINT,
};

const REASON_FLAG: &str = "--reason '…'";

/// The step for a cluster whose cell has stopped.
#[doc(hidden)]
pub const RESTART_ADVICE: &str = "Restart quorate. It has stopped managing this cluster.";

/// The operator's next steps, most urgent first. Empty if there are none.
pub fn next_steps(view: &WhyView) -> Vec<String> {
    let split = view.evidence.as_ref().and_then(|cluster| cluster.split.as_deref());
    let mut next = Vec::from_iter(split.map(|split| format!("Urgent: {}", sentence(split))));
    if view.evidence.as_ref().is_some_and(|cluster| cluster.stopped.is_some()) {
        next.push(RESTART_ADVICE.into());
    }
    next.extend(for_rebuilt_member(view));
    // An earlier run's advice is outdated, except for what that run left behind.
    if let Some((last, earlier)) = view.runs.split_last() {
        next.extend(for_run(last));
        next.extend(earlier.iter().rev().flat_map(leftover_steps));
    }
    next.extend(view.losses.iter().flat_map(for_loss));
    let open = view.incident.as_ref().filter(|incident| incident.outcome.is_none());
    let decision = open.and_then(|incident| incident.decision.as_ref());
    if let Some(cluster) = &view.evidence {
        if let Some(run) = cluster.cluster_wide_repair() {
            if view.runs.iter().all(|own| own.id != run) {
                next.push(format!(
                    "A repair is in progress. Follow it: quorate runs {}",
                    run.short()
                ));
            }
        } else if !view.runs.iter().any(is_repair_in_progress) {
            next.extend(
                decision.map(|it| for_decision_reason(view, cluster, it)).unwrap_or_default(),
            );
            next.extend(for_manual_recovery(cluster));
            next.extend(for_missing_members(cluster));
            let given = next.join("\n");
            next.extend(cluster.warnings.iter().filter(|one| !given.contains(*one)).cloned());
        }
    }
    if !next.iter().any(|line| line.contains("quorate unpause")) {
        next.extend(view.evidence.as_ref().and_then(for_pause));
    }
    // The breaker concerns only nodes, so it must not displace the advice for a lost quorum.
    next.extend(view.evidence.as_ref().filter(|it| !lacks_quorum(it)).and_then(for_breaker));
    let open_loss = view.evidence.as_ref().and_then(|cluster| cluster.open_loss).map(LossId::short);
    if let Some(loss) = open_loss.filter(|loss| !next.iter().any(|line| line.contains(loss))) {
        next.push(format!(
            "A possible data loss has not been acknowledged. Review it: quorate why {loss}"
        ));
    }
    next.extend(view.runs.iter().flat_map(operator_notes).map(str::to_owned));
    next.extend(for_unmatched_alert(view).map(str::to_owned));
    next
}

fn is_repair_in_progress(run: &RunView) -> bool {
    !run.routine && ["planned", "running", "undoing", "finalizing"].contains(&run.state.as_str())
}

/// Says why the cluster's circuit breaker is open, and how to reset it.
#[doc(hidden)]
pub fn for_breaker(cluster: &ClusterView) -> Option<String> {
    cluster.disruption.breaker.as_ref().map(|breaker| breaker.text.clone())
}

/// Says who has paused the cluster's repairs, and how to end the pause.
#[doc(hidden)]
pub fn for_pause(cluster: &ClusterView) -> Option<String> {
    let pause = cluster.paused.as_ref()?;
    Some(format!(
        "Repairs are paused by {}. Reason: {} To allow them again: quorate unpause {} {REASON_FLAG}",
        pause.by,
        sentence(&pause.reason),
        cluster.name
    ))
}

/// What to say when [`next_steps`] has no step for the operator.
#[doc(hidden)]
pub fn idle_message(view: &WhyView) -> String {
    let open = view.incident.as_ref().filter(|incident| incident.outcome.is_none());
    let reason = open.and_then(|incident| incident.decision.as_ref()?.reason.as_deref());
    match view.runs.last() {
        Some(run) if run.finished_at.is_none() => idle_run_message(run),
        Some(run) if (open.is_some() || view.incident.is_none()) && run.state == "failed" => {
            fix_cause_advice(run)
        }
        _ if view.evidence.as_ref().is_some_and(lacks_quorum) => {
            "etcd has no quorum and accepts no writes. Bring its members back if you can. quorate keeps probing.".into()
        }
        _ if open.is_some() && reason != Some("not_confirmed") => {
            "No action is needed yet. quorate keeps probing and continues by itself.".into()
        }
        _ => "No action is needed.".into(),
    }
}

fn lacks_quorum(cluster: &ClusterView) -> bool {
    let is_down = |member: &MemberView| {
        member.role == "voter" && ["gone", "down"].contains(&member.state.as_str())
    };
    match cluster.verdict.as_str() {
        "single" => cluster.members.iter().any(is_down),
        verdict => ["lost", "leaderless_alive"].contains(&verdict),
    }
}

fn fix_cause_advice(failed: &RunView) -> String {
    format!(
        "Fix the cause above, or the next attempt may fail too. See every step: quorate runs {} --full",
        failed.id.short()
    )
}

/// What to say when [`for_run`] has no step for the operator.
#[doc(hidden)]
pub fn idle_run_message(run: &RunView) -> String {
    match run.outcome.as_deref() {
        None if run.queue.is_some() => format!(
            "The run continues by itself when its turn comes. Follow it: quorate runs {} --watch",
            run.id.short()
        ),
        None => format!(
            "Wait, and do not change the cluster by hand. Follow the run: quorate runs {} --watch",
            run.id.short()
        ),
        Some("succeeded") => {
            format!(
                "The run needs nothing more. See the cluster's state: quorate why {}",
                run.cluster
            )
        }
        Some(_) => {
            format!("See the cluster's state and the next attempt: quorate why {}", run.cluster)
        }
    }
}

/// The steps for a run that needs approval, is parked, or has left changes behind.
#[doc(hidden)]
pub fn for_run(run: &RunView) -> Vec<String> {
    let (id, mut next) = (run.id.short(), Vec::new());
    if let Some(ask) = run.ask.as_ref().filter(|ask| ask.open) {
        next.push(format!("To approve: {}", ask.approve_command(run.id)));
        next.push(format!("To deny and roll back: quorate deny {id} {REASON_FLAG}"));
        next.push(format!(
            "The request expires at {}. The run is then rolled back.",
            text::time(ask.until)
        ));
    }
    next.extend(run.waits.as_deref().map(sentence));
    next.extend(for_fenced_node(run));
    if run.parked.is_some() {
        next.push(format!(
            "Fix the cause, then continue the run: quorate resume {id} {REASON_FLAG}"
        ));
        let effect = if run.past_return.is_none() {
            "it is rolled back as far as possible"
        } else {
            "its changes stay, and only its cleanup runs"
        };
        next.push(format!("Or abandon the run ({effect}): quorate abandon {id} {REASON_FLAG}"));
    }
    if run.outcome.as_deref() == Some("failed") && run.past_return.is_none() {
        next.push(format!("Check which changes were not rolled back: quorate runs {id} --full"));
    }
    next.extend(leftover_steps(run));
    next
}

/// The warning for a run that stopped after switching its node's machine off. It relies on the step names of the phases
/// `fence-node` and `power-on-node`.
fn for_fenced_node(run: &RunView) -> Option<String> {
    let state = |name: &str| Some(run.steps.iter().find(|step| step.path == name)?.state.as_str());
    let has_stopped =
        run.parked.is_some() || matches!(run.outcome.as_deref(), Some("parked" | "failed"));
    if !has_stopped || run.past_return.is_none() || state("uncordon")? == "done" {
        return None;
    }
    let warning = match (state("out_of_service")?, state("power_on")?) {
        (_, "done") => String::new(),
        ("done", _) => format!(
            "The node's machine is off. Do not switch it on while the node has the taint `{OUT_OF_SERVICE_TAINT}`, \
             because its volumes may be in use elsewhere. "
        ),
        _ => format!(
            "A machine may be off. If the node still answers, its controller switched off another machine: switch \
             that one on, and correct the host's `power`. Do not switch the node's machine on while the node has the \
             taint `{OUT_OF_SERVICE_TAINT}`. "
        ),
    };
    Some(format!("{warning}The node stays cordoned until the run finishes or you uncordon it."))
}

fn leftover_steps(run: &RunView) -> impl Iterator<Item = String> {
    run.leftovers.iter().flat_map(|left| {
        let commands = left.commands.iter().map(|command| format!("  {command}"));
        [format!("Finish manually: {}", left.what)].into_iter().chain(commands)
    })
}

/// The lines that the playbook recorded for the operator.
#[doc(hidden)]
pub fn operator_notes(run: &RunView) -> impl Iterator<Item = &str> {
    run.steps.iter().filter_map(StepView::note).flat_map(str::lines)
}

/// The steps for a loss that has not been acknowledged.
#[doc(hidden)]
pub fn for_loss(loss: &LossView) -> Vec<String> {
    if loss.state != "possible" {
        return Vec::new();
    }
    let which = if loss.bounds.lower == 0 { "whether any" } else { "which" };
    let acknowledge = format!(
        "Check with the applications' owners {which} writes after revision {} are missing. Then acknowledge the \
         loss: quorate ack {} {REASON_FLAG}",
        loss.retained_revision,
        loss.id.short()
    );
    loss.restart.iter().cloned().chain([acknowledge]).collect()
}

/// Advice for when the member that a cluster was rebuilt on goes down before the run ends. Until a probe has read the
/// new cluster, the member is compared with the old cluster ID, so its data is reported as another cluster's.
fn for_rebuilt_member(view: &WhyView) -> Option<String> {
    let run = view.runs.iter().find(|run| run.finished_at.is_none())?;
    let name = &view.losses.iter().find(|loss| loss.run == run.id)?.survivor;
    let member = view.evidence.as_ref()?.members.iter().find(|member| member.name == *name)?;
    if is_attested(member) {
        return Some(format!(
            "The cluster was rebuilt on {name}, which is now attested lost. Abandon {} once it has parked. The \
             next repair starts from the best member that had joined.",
            run.id.short()
        ));
    }
    ["gone", "down"].contains(&member.state.as_str()).then(|| {
        format!(
            "Start {name} on {}. It holds the rebuilt cluster's data, even if a probe reports another cluster \
             ID. If that machine is permanently lost, attest it, and the run stops waiting for it.",
            member.host
        )
    })
}

fn is_attested(member: &MemberView) -> bool {
    member.permanence.as_deref() == Some("attested")
}

/// Advice for a cluster without a quorum that quorate cannot rebuild, because it has only `etcd.endpoints`.
#[doc(hidden)]
pub fn for_manual_recovery(cluster: &ClusterView) -> Vec<String> {
    let Some(recovery) = &cluster.manual_recovery else { return Vec::new() };
    let survivor = match recovery.survivor.as_ref().zip(recovery.revision) {
        Some((name, revision)) => format!(
            "The best reachable survivor is {name}, at revision {revision}. A member that does not answer may have newer \
             data. Save the survivor's data: quorate run etcd-save-survivor --cluster {} --set member={name} {REASON_FLAG}",
            cluster.name
        ),
        None => "No voter with data answers, so quorate cannot name a survivor.".into(),
    };
    vec![
        "Bring the members back if you can. That loses no data. quorate cannot inspect their hosts, so their data may \
         be intact."
            .into(),
        survivor,
        format!("If a majority is permanently lost, follow the manual procedure: {}", recovery.procedure),
    ]
}

/// Advice for a cluster that is left with one voter, when no run that could change its members is open.
fn for_missing_members(cluster: &ClusterView) -> Vec<String> {
    let applies = cluster.verdict == "single"
        && cluster.alive == 1
        && cluster.run.is_none_or(|run| cluster.is_local_run(run));
    let missing = cluster
        .members
        .iter()
        .filter(|member| applies && member.role == "none" && !member.host.as_str().is_empty());
    // Skip a member that has a warning about its removal. The warning gives the same command, and also the cause.
    let missing = missing.filter(|member| {
        let argument = format!("--set member={} ", member.name);
        !cluster.warnings.iter().any(|warning| warning.contains(&argument))
    });
    let rejoin = |MemberView { name, .. }: &MemberView| {
        format!(
            "Add {name} back to the cluster (its old data is moved aside and kept): quorate run etcd-rejoin-member --cluster {} --set member={name} {REASON_FLAG}",
            cluster.name
        )
    };
    missing.map(rejoin).collect()
}

fn for_unmatched_alert(view: &WhyView) -> Option<&'static str> {
    let alert = view.alerts.first().filter(|_| view.incident.is_none())?;
    if !alert.ambiguous.is_empty() {
        Some("Change the clusters' `match` in quorate.yaml so that only one matches this alert.")
    } else if alert.cluster.is_none() {
        Some("If quorate should handle this alert, check the clusters' `match` in quorate.yaml.")
    } else if view.matched.is_empty() {
        Some("If quorate should handle this alert, add it to the `signals` of a response.")
    } else {
        None
    }
}

fn for_decision_reason(
    view: &WhyView,
    cluster: &ClusterView,
    decision: &DecisionView,
) -> Vec<String> {
    let name = &cluster.name;
    let run = format!("quorate run {} --cluster {name}", playbook_to_run(view));
    let line = match decision.reason.as_deref().unwrap_or_default() {
        "unknown" if view.is_own_alert() => {
            "Check the alert's labels, and try the response's queries in Prometheus.".into()
        }
        "not_confirmed" | "no_playbook" if view.is_own_alert() => return Vec::new(),
        "observe" => format!(
            "To allow repairs, set `mode: propose` (with approval) or `mode: auto` for {name} in the \
             configuration. quorate reloads it within seconds."
        ),
        "approval" => {
            return vec![
                format!("To skip the wait and get a new approval request now: {run} --override approval {REASON_FLAG}"),
                format!("To stop repairs and requests: quorate pause {name} {REASON_FLAG}"),
            ];
        }
        "backoff" => {
            let retry = format!("To retry without waiting: {run} --override backoff {REASON_FLAG}");
            return view.runs.last().map(fix_cause_advice).into_iter().chain([retry]).collect();
        }
        "budget" => return for_budget(view, cluster, decision),
        "silenced" => {
            format!("Expire the silence in Alertmanager, or start the repair manually: {run} {REASON_FLAG}")
        }
        "paused" => format!("To allow repairs again: quorate unpause {name} {REASON_FLAG}"),
        "maintenance" => {
            let Some(until) = cluster.maintenance_until.map(text::time) else { return Vec::new() };
            format!("Wait until {until}, or repair now: {run} --override maintenance {REASON_FLAG}")
        }
        "permanence" => return for_unconfirmed_permanence(cluster),
        "loss_open" => match cluster.open_loss {
            Some(loss) => {
                format!("Acknowledge the earlier data loss: quorate ack {} {REASON_FLAG}", loss.short())
            }
            None => "Find and acknowledge the earlier data loss: quorate losses".into(),
        },
        "blind" => "Check quorate's own network. It cannot reach any of its `control_targets`.".into(),
        "forming" => format!("Check that quorate can read the cluster: quorate doctor {name}"),
        "not_confirmed" => return for_unconfirmed_problem(cluster),
        "unknown" => format!("Find out which probes fail, and why: quorate clusters {name}"),
        "no_survivor" => format!(
            "Look for data that an earlier repair moved aside (`.quorate/*/old` in the data directories). \
             Otherwise, restore a backup: quorate run etcd-restore-backup --cluster {name} {REASON_FLAG}"
        ),
        "no_playbook" => for_lost_host(cluster).unwrap_or_else(|| {
            format!("No playbook covers this, so repair it manually. See every probe: quorate clusters {name}")
        }),
        "capability" | "version" => {
            format!("Fix the missing prerequisite, and quorate continues. Check it: quorate doctor {name}")
        }
        "own_store" => "Move quorate's store off this cluster's hosts.".into(),
        "conflict" => return for_conflicting_run(view, cluster, decision),
        "attempts" => format!(
            "Fix the cause of the failed runs. Then wait until the oldest leaves the window, or raise \
             `guards.attempts` of {} with an override. List the runs: quorate runs --cluster {name}",
            view.response.as_ref().map_or("the response", |response| response.name.as_str())
        ),
        _ => return Vec::new(),
    };
    vec![line]
}

fn for_unconfirmed_problem(cluster: &ClusterView) -> Vec<String> {
    let name = &cluster.name;
    match cluster.verdict.as_str() {
        "leaderless_alive" => vec![format!(
            "Find out why there is no leader: quorate run etcd-leaderless --cluster {name} {REASON_FLAG}"
        )],
        "single" if !lacks_quorum(cluster) => Vec::new(),
        "healthy" => Vec::new(),
        _ => vec![format!(
            "This response does not cover the problem. See every probe: quorate clusters {name}"
        )],
    }
}

fn is_queued(view: &WhyView) -> bool {
    view.incident.as_ref().is_some_and(|incident| incident.queue.is_some())
}

/// A queued incident waits for the disruption budget. Any other is held back by a guard, such as `max_unhealthy_nodes`.
fn for_budget(view: &WhyView, cluster: &ClusterView, decision: &DecisionView) -> Vec<String> {
    let name = &cluster.name;
    let first = match (is_queued(view), decision.action.as_str()) {
        (false, _) => "Look for a common cause of the failures.",
        (true, "ask") => {
            "Uncordon or delete the nodes that use the disruption budget, or raise `disruption_budget`."
        }
        // Runs in progress may free the budget.
        (true, _) => return Vec::new(),
    };
    let playbook = playbook_for_node(view);
    let node = view.incident.as_ref().and_then(|incident| incident.subject.get("node"));
    let Some((playbook, node)) = playbook.zip(node) else { return vec![first.to_owned()] };
    vec![format!(
        "{first} To repair this node anyway: quorate run {playbook} --cluster {name} --set node={node} {REASON_FLAG}"
    )]
}

/// The first playbook of the ladder, unless the node is ready and has a problem that needs more than a diagnosis.
fn playbook_for_node(view: &WhyView) -> Option<&PlaybookName> {
    let ladder = &view.response.as_ref()?.ladder;
    let ready = view.node().filter(|node| node.verdict == "ready");
    let remedy = ready.and_then(|node| node.problems.first()).map(|one| one.remedy.as_str());
    let wanted = match remedy {
        Some("reboot") => "node-reboot",
        Some("replace") => "node-drain",
        _ => return ladder.first(),
    };
    ladder.iter().find(|playbook| playbook.as_str() == wanted).or(ladder.first())
}

fn for_conflicting_run(
    view: &WhyView,
    cluster: &ClusterView,
    decision: &DecisionView,
) -> Vec<String> {
    // The decision names the run that is in the way.
    let blocking = cluster.run_details.iter().find(|run| decision.text.contains(&run.id.short()));
    let line = match blocking {
        Some(run) if view.runs.iter().any(|own| own.id == run.id) => return Vec::new(),
        Some(run) if run.waits_for_operator() => {
            format!("Deal with the open run first: quorate runs {}", run.id.short())
        }
        Some(run) => format!("A repair is in progress. Follow it: quorate runs {}", run.id.short()),
        None if is_queued(view) || cluster.run.is_some() => return Vec::new(),
        None => "Check that run on the quorate server that started it.".into(),
    };
    vec![line]
}

fn for_unconfirmed_permanence(cluster: &ClusterView) -> Vec<String> {
    let down = cluster.members.iter();
    let down = down.filter(|one| one.role == "voter" && one.state != "alive" && !is_attested(one));
    let (without_data, others): (Vec<_>, Vec<_>) = down.partition(|one| one.permanence.is_some());
    // List the members whose permanent loss is not established. If there are none, list those whose data is missing:
    // missing data proves the loss only if the host also reports whether the member runs.
    let unsettled = if others.is_empty() { without_data } else { others };
    let attest = |member: &MemberView| {
        // Without `--despite-data`, an attestation is refused unless the host shows that the member and its data are
        // gone.
        let is_proven = member.state == "gone" && member.data.as_deref() != Some("present");
        let despite =
            if !is_proven || member.host.as_str().is_empty() { " --despite-data" } else { "" };
        format!("  quorate attest {} {} --gone{despite} {REASON_FLAG}", cluster.name, member.name)
    };
    let advice = [
        "Bring the members back if you can. That loses no data.",
        "Otherwise, power their machines off first: members that are only unreachable could form a second cluster.",
        "Then attest each member that is permanently lost. This gives up its data:",
    ];
    let off = unsettled.iter().filter(|member| {
        member.power.as_ref().is_some_and(|power| power.state.as_deref() == Some("off"))
    });
    let mut next: Vec<String> = off
        .map(|one| {
            format!("The host of {} is off. That does not mean that its data is lost.", one.name)
        })
        .collect();
    next.extend(advice.into_iter().map(str::to_owned).chain(unsettled.into_iter().map(attest)));
    next
}

/// The incident's last playbook with its parameters, or else the first of the ladder.
fn playbook_to_run(view: &WhyView) -> &str {
    let last = view.incident.as_ref().and_then(|incident| incident.runs.last());
    let has_no_subject = view.incident.as_ref().is_some_and(|one| one.subject.is_empty());
    let first = || view.response.as_ref()?.ladder.first().filter(|_| has_no_subject);
    last.map_or_else(|| first().map_or("PLAYBOOK", |name| name.as_str()), |run| &run.again)
}

/// Advice for a member that was attested lost together with its machine.
fn for_lost_host(cluster: &ClusterView) -> Option<String> {
    let MemberView { name, host, .. } = cluster.members.iter().find(|member| {
        member.role == "voter" && is_attested(member) && !member.host.as_str().is_empty()
    })?;
    Some(format!(
        "{name} is attested lost, and {host} is unreachable. To move {name} to another machine, change its `host`, \
         `client`, `peer` and `metrics` in `etcd.members`. quorate reloads the configuration within seconds."
    ))
}
