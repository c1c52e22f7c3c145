//! What a chain comes down to, and what a person can do next. Pure: it reads views only.

use super::{ClusterView, DecisionView, MemberView, RunView, StepView, WhyView};

/// The chain in one sentence.
pub fn summary(view: &WhyView) -> String {
    let loss = view.losses.iter().find(|loss| loss.state == "possible");
    let missing = loss.map(|loss| loss.bounds.text.clone());
    let unfinished = view.runs.iter().rev().find(|run| run.finished_at.is_none());
    if let Some(run) = unfinished.or(view.runs.last()) {
        return match missing {
            Some(missing) if run.state == "succeeded" => format!("recovered, and {missing}"),
            Some(missing) => format!("{}; {missing}", of_run(run)),
            None => of_run(run),
        };
    }
    if let Some(missing) = missing {
        return format!("recovered, and {missing}");
    }
    if let Some(incident) = &view.incident {
        if let Some(outcome) = &incident.outcome {
            return format!("the incident is closed: {outcome}; nothing was done");
        }
        return match &incident.decision {
            Some(decision) => of_decision(decision),
            None => "the incident is open and nothing is decided yet".into(),
        };
    }
    let Some(alert) = view.alerts.first() else { return "nothing is known of it".into() };
    if !alert.ambiguous.is_empty() {
        let names: Vec<_> = alert.ambiguous.iter().map(ToString::to_string).collect();
        return format!(
            "the alert matches several clusters ({}): it is kept out",
            names.join(", ")
        );
    }
    if alert.cluster.is_none() {
        return "no cluster's `match` fits the alert's labels".into();
    }
    if view.matched.is_empty() {
        return "no response has a signal for this alert".into();
    }
    if alert.state == "resolved" {
        return "the alert is resolved and no incident is open".into();
    }
    if alert.silenced {
        return "the alert is suppressed (silenced, inhibited or muted): it opens no incident"
            .into();
    }
    if alert.undelivered {
        return "Alertmanager lists the alert but has not sent it to quorate's webhook (another \
                receiver, or muted): it opens no incident"
            .into();
    }
    "a response's signal takes the alert, but its `when` does not hold: no incident".into()
}

fn of_decision(decision: &DecisionView) -> String {
    let DecisionView { action, reason, text, .. } = decision;
    match reason {
        Some(reason) => format!("{action} ({reason}): {text}"),
        None => format!("{action}: {text}"),
    }
}

fn of_run(run: &RunView) -> String {
    let end = match (run.word(), &run.failure) {
        ("awaiting_approval", _) => "waits for a person's answer".into(),
        ("parked", _) => "is parked: a person must look".into(),
        ("succeeded", _) => {
            found(run).map_or("succeeded".into(), |found| format!("found: {found}"))
        }
        (state, Some(failure)) => format!("is {state}: {}", failure.message),
        (state, None) => format!("is {state}"),
    };
    format!("{} ({}) {end}", run.id, run.playbook)
}

/// What a run came to that changed nothing and only found something out.
fn found(run: &RunView) -> Option<&str> {
    let is_reading = run.steps.iter().all(|step| step.changed.is_none());
    let note = run.steps.iter().rev().find_map(StepView::note).filter(|_| is_reading);
    note?.lines().next()
}

/// What a person can do next, most urgent first. Empty: nothing needs anybody.
pub fn next(view: &WhyView) -> Vec<String> {
    let mut next = Vec::from_iter(view.evidence.as_ref().and_then(|cluster| cluster.split.clone()));
    if view.evidence.as_ref().is_some_and(|cluster| cluster.stopped.is_some()) {
        next.push("restart quorate: this cluster is not worked on until then".into());
    }
    next.extend(of_rebuilt_member(view));
    for run in &view.runs {
        of_run_left(run, &mut next);
    }
    for loss in view.losses.iter().filter(|loss| loss.state == "possible") {
        next.extend(loss.restart.clone());
        next.push(format!(
            "find out what is missing (revisions after {} of {}), then: quorate ack {} --reason '…'",
            loss.retained_revision, loss.cluster, loss.id
        ));
    }
    let open = view.incident.as_ref().filter(|incident| incident.outcome.is_none());
    if let Some(decision) = open.and_then(|incident| incident.decision.as_ref()) {
        next.extend(of_reason(view, decision));
    }
    if let Some(cluster) = &view.evidence {
        let told = next.join("\n");
        next.extend(cluster.warnings.iter().filter(|warning| !told.contains(*warning)).cloned());
    }
    if view.incident.is_none()
        && let Some(alert) = view.alerts.first()
    {
        if !alert.ambiguous.is_empty() {
            next.push("make the clusters' `match` disjoint in quorate.yaml".into());
        } else if alert.cluster.is_none() {
            next.push("if it should: see `match` of the clusters in quorate.yaml".into());
        } else if view.matched.is_empty() {
            next.push("if it should: see `signals` of the responses in rules/responses".into());
        }
    }
    next
}

/// Where the member is down that a rebuild at work has built. Until a look has read its cluster it is judged by the
/// old one, and its data is called another's.
fn of_rebuilt_member(view: &WhyView) -> Option<String> {
    let run = view.runs.iter().find(|run| run.finished_at.is_none())?;
    let name = &view.losses.iter().find(|loss| loss.run == run.id)?.survivor;
    let member = view.evidence.as_ref()?.members.iter().find(|member| member.name == *name)?;
    if member.permanence.as_deref() == Some("attested") {
        return Some(format!(
            "{name}, on which the cluster was rebuilt, is given up: abandon {} once it has parked. The next repair \
             starts from the best of those that had joined",
            run.id
        ));
    }
    ["gone", "down"].contains(&member.state.as_str()).then(|| {
        format!(
            "start {name} on {}: its data is the rebuilt cluster's, even where a reading above takes it for another \
             cluster's. Attest it only if that machine is gone for good; then the run waits for it no longer",
            member.host
        )
    })
}

/// What a run asks, what it is parked for, and what it noted for people.
fn of_run_left(run: &RunView, next: &mut Vec<String>) {
    if let Some(ask) = run.ask.as_ref().filter(|ask| ask.open) {
        next.push(format!("read what it asks: quorate runs {}", run.id));
        let digest = &ask.digest;
        next.push(format!("yes: quorate approve {} --digest {digest} --reason '…'", run.id));
        next.push(format!("no, and take back what was done: quorate deny {} --reason '…'", run.id));
        next.push(format!("without an answer it is taken back at {}", ask.until));
    }
    if run.state == "undoing" {
        next.extend(run.waits.clone());
    }
    if run.parked.is_some() {
        next.push(format!("see what is armed or uncertain, and check it: quorate runs {}", run.id));
        next.push(format!("let it go on: quorate resume {} --reason '…'", run.id));
        let back = if run.past_return.is_none() {
            "what it did is taken back, as far as that can be done"
        } else {
            "its finalizers run"
        };
        next.push(format!("give it up ({back}): quorate abandon {} --reason '…'", run.id));
    }
    if run.outcome.as_deref() == Some("failed") && run.past_return.is_none() {
        next.push(format!("see what it may have left changed: quorate runs {}", run.id));
    }
    for left in &run.leftovers {
        next.push(format!("by hand: {}", left.what));
        next.extend(left.commands.iter().map(|command| format!("  {command}")));
    }
    let notes = run.steps.iter().filter_map(StepView::note);
    next.extend(notes.flat_map(str::lines).map(str::to_owned));
}

fn of_reason(view: &WhyView, decision: &DecisionView) -> Option<String> {
    let cluster = view.evidence.as_ref()?;
    let name = &cluster.name;
    let text = match decision.reason.as_deref()? {
        "observe" => format!(
            "to have it done, set `mode: propose` (it asks) or `mode: auto` in the entry of {name} in \
             `clusters`; a changed file is in force within seconds"
        ),
        "approval" => format!(
            "to be asked now: quorate run {} --cluster {name} --override approval --reason '…'; to have nothing \
             repaired, and be asked no more: quorate pause {name} --reason '…'",
            again(view)
        ),
        "budget" => format!(
            "nothing is done by itself: {}. To be asked all the same: quorate run PLAYBOOK --cluster {name} \
             --set node=NODE --reason '…'",
            decision.text
        ),
        "silenced" => format!(
            "nothing is repaired while its alerts are silenced: expire the silence in Alertmanager, or: quorate run \
             PLAYBOOK --cluster {name} --reason '…'"
        ),
        "paused" => format!("end the pause: quorate unpause {name} --reason '…'"),
        "maintenance" => format!(
            "wait until {}; or, where it cannot wait: quorate run {} --cluster {name} --override \
             maintenance --reason '…'",
            cluster.maintenance_until?,
            again(view)
        ),
        "permanence" => {
            let dead = cluster.members.iter().filter(|member| {
                let is_given_up = member.permanence.as_deref() == Some("attested");
                member.role == "voter" && member.state != "alive" && !is_given_up
            });
            let (gone, open): (Vec<_>, Vec<_>) = dead.partition(|one| one.permanence.is_some());
            // data that is gone settles a member only where its host tells whether it runs
            let dead = if open.is_empty() { gone } else { open }.into_iter();
            let attest = |member: &MemberView| {
                let is_there = member.data.as_deref() == Some("present");
                let is_unasked = member.host.as_str().is_empty();
                let despite = if is_there || is_unasked { " --despite-data" } else { "" };
                format!("quorate attest {name} {} --gone{despite} --reason '…'", member.name)
            };
            let dead: Vec<_> = dead.map(attest).collect();
            format!(
                "bring the members back; or, for each that never will: {}",
                if dead.is_empty() { "quorate attest".into() } else { dead.join(" ; ") }
            )
        }
        "loss_open" => match &cluster.open_loss {
            Some(loss) => format!("acknowledge the earlier loss: quorate ack {loss} --reason '…'"),
            None => "acknowledge the earlier loss: quorate losses".into(),
        },
        "blind" => "make a control target reachable again from quorate's host".into(),
        "forming" => format!("let quorate read the cluster: {}", cluster.reason),
        "not_confirmed" if cluster.verdict == "healthy" => return None,
        "not_confirmed" if cluster.verdict == "leaderless_alive" => format!(
            "find out what keeps the members apart: quorate run etcd-leaderless --cluster {name} --reason '…'"
        ),
        "not_confirmed" => format!("verdict {}: {}", cluster.verdict, cluster.reason),
        // the cluster's own reason is that of its etcd
        "unknown" if cluster.verdict != "unknown" => {
            format!("{}; every reading: quorate clusters {name}", decision.text)
        }
        "unknown" => format!("{}; every reading: quorate clusters {name}", cluster.reason),
        "no_survivor" => {
            "look for data that a repair put aside (`.quorate/*/old` in the data directories, \
                          and the backups); else restore from a snapshot by hand"
                .into()
        }
        "no_playbook" => of_silent_host(cluster).unwrap_or_else(|| {
            format!("no playbook is for this, so it is for a person; every reading: quorate clusters {name}")
        }),
        "capability" | "version" => "put right what is missing; it is looked at again".into(),
        "own_store" => "move quorate's store off this cluster's hosts".into(),
        "conflict" => match cluster.run {
            Some(run) => format!(
                "wait for the run under way, or answer it where it asks: quorate runs {run}"
            ),
            None => "see what became of that run with the quorate that it belongs to".into(),
        },
        "attempts" => {
            let response = view.response.as_ref().map_or("the response", |r| r.name.as_str());
            of_attempts(response)
        }
        _ => return None,
    };
    Some(text)
}

/// What the incident has run last, as `quorate run` takes it.
fn again(view: &WhyView) -> &str {
    let last = view.incident.as_ref().and_then(|incident| incident.runs.last());
    last.map_or("PLAYBOOK", |run| &run.again)
}

/// What replaces a member that was given up together with its machine.
fn of_silent_host(cluster: &ClusterView) -> Option<String> {
    let mut members = cluster.members.iter();
    let is_given_up = |member: &&MemberView| {
        let is_word = member.permanence.as_deref() == Some("attested");
        member.role == "voter" && is_word && !member.host.as_str().is_empty()
    };
    let MemberView { name, host, .. } = members.find(is_given_up)?;
    Some(format!(
        "{name} is given up, and {host} does not answer: to have it on another machine, name that one in the \
         entry of {name} in `etcd.members` (`host`, `client`, `peer`, `metrics`); a changed file is in force \
         within seconds"
    ))
}

/// Which key moves the limit that holds a repair back.
fn of_attempts(response: &str) -> String {
    format!(
        "see why the earlier runs failed (quorate runs) and put that right; then wait until the oldest \
         is out of the window, or raise `guards.attempts` of {response} in its rules file; a changed \
         file is in force within seconds"
    )
}

#[cfg(test)]
mod tests {
    use super::of_attempts;

    #[test]
    fn the_limit_names_the_key_that_moves_it_and_what_takes_it_in() {
        let text = of_attempts("etcd-quorum-lost");
        for word in ["`guards.attempts` of etcd-quorum-lost", "a changed file is in force"] {
            assert!(text.contains(word), "no {word} in: {text}");
        }
    }
}
