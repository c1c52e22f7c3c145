//! `why`: the status of an incident, the next step, the evidence and the progress of its repair.

use super::{
    TextPage, Tone, approval, cluster, diagnostics::write_diagnostics, format_labels, incident,
    loss, nodes, repairs, run, write_next_steps,
};
use quorate_domain::base::{
    id::RunId,
    text::{self, sentence},
};
use quorate_explain::{AlertView, ClusterView, GracePeriodView, RunView, WhyView, advice, status};

/// The most alerts, and the most earlier runs, on a default page.
const LISTED_MAX: usize = 3;

/// `is_cluster` is true if the operator asked about the cluster. The page then includes its other repairs.
pub(in crate::cli) fn render_why(view: &WhyView, is_cluster: bool, full: bool) -> String {
    let mut page = TextPage::new();
    let current = view.runs.iter().rfind(|run| run.finished_at.is_none()).or(view.runs.last());
    let request = current.and_then(run::open_approval_request);
    page.status_line(Tone::Attention, &status::cause_status(view).unwrap_or_default());
    page.status_line(Tone::Plain, &view.problem);
    page.status_line(current.map_or(Tone::Attention, run::tone), &view.summary);
    let open = view.incident.as_ref().filter(|incident| incident.outcome.is_none());
    // After a run has ended, show the decision, which says why no other run follows. If there was no run, the status
    // line already shows the decision.
    if let Some(incident) = open
        && current.is_some_and(|run| run.finished_at.is_some())
        && incident.decision.as_ref().is_some_and(|decision| decision.action != "run")
    {
        page.status_line(
            Tone::Attention,
            &status::current_decision_status(incident).map_or_default(|it| it.to_string()),
        );
    }
    let mut notes: Vec<&str> = view.runs.iter().flat_map(advice::operator_notes).collect();
    let next: Vec<_> =
        view.steps.iter().filter(|step| !notes.contains(&step.text.as_str())).cloned().collect();
    notes.retain(|line| !approval::shows_note(request, line));
    write_next_steps(&next, &advice::idle_step(view), &notes, full, &mut page);
    if let Some(cluster) = view.evidence.as_ref().filter(|_| is_cluster) {
        repairs::write_request_groups(cluster, &mut page);
    }
    if let Some((run, ask)) = current.zip(request) {
        approval::write_approval_request(run, ask, full, &mut page);
    } else if let Some(incident) = &view.incident {
        write_diagnostics(&incident.diagnostics, full, &mut page);
    }
    page.heading("Evidence");
    write_evidence(view, request.is_some_and(|ask| ask.gist.is_some()), &mut page);
    write_history(view, current, &mut page);
    if let Some(run) = current {
        run::write_progress(run, full, &mut page);
    }
    write_related(view, is_cluster, full, &mut page);
    if full {
        write_details(view, current, &mut page);
    }
    page.text
}

/// Writes the incident's symptoms. For a cluster, writes every outage, the open runs that are not shown yet, and the queue.
fn write_related(view: &WhyView, is_cluster: bool, full: bool, page: &mut TextPage) {
    let Some(cluster) = view.evidence.as_ref().filter(|_| is_cluster) else {
        let own = view.incident.as_ref().map(|incident| incident.id);
        if let Some(outage) = view.outage().filter(|it| own.is_some() && it.cause == own) {
            repairs::write_outage(outage, full, page);
        }
        return;
    };
    for outage in &cluster.outages {
        repairs::write_outage(outage, full, page);
    }
    let nested = cluster.outages.iter().flat_map(|outage| &outage.incidents);
    let shown: Vec<RunId> =
        nested.filter_map(|one| one.run).chain(view.runs.iter().map(|run| run.id)).collect();
    repairs::write_open_runs(cluster, "Other open runs", |id| !shown.contains(&id), page);
    repairs::write_queue(cluster, page);
}

/// Writes the alerts and probe results. `has_verdict` is true if an approval request higher on the page already shows
/// the verdict and the members.
fn write_evidence(view: &WhyView, has_verdict: bool, page: &mut TextPage) {
    for alert in view.alerts.iter().take(LISTED_MAX) {
        let name = alert.labels.get("alertname").map_or("(no name)", String::as_str);
        let mut others = alert.labels.clone();
        // Show all labels of an alert that has no incident. Otherwise show only those that tell several alerts apart.
        others.retain(|label, _| {
            label != "alertname"
                && (view.incident.is_none() || ["instance", "node"].contains(&label.as_str()))
        });
        let others = if others.is_empty() { String::new() } else { format_labels(&others) };
        page.field("Alert", format!("{name}{others}, {}", alert_state(alert)));
    }
    page.note_omitted_items(view.alerts_total, LISTED_MAX, "--full");
    if let Some(incident) = &view.incident {
        let confirmed = incident.confirmed_at.map(|at| format!(", confirmed {}", text::time(at)));
        let closed = incident.closed_at.map(|at| format!(", closed {}", text::time(at)));
        page.field(
            "Incident",
            format!(
                "{} ({}), opened {}{}",
                incident.id.short(),
                incident.response,
                text::time(incident.opened_at),
                closed.or(confirmed).unwrap_or_default()
            ),
        );
        let window = view.window.as_ref().filter(|_| incident.phase == "pending");
        page.optional_field("Grace period", window.map(format_grace_period));
    }
    if let Some(cluster) = view.evidence.as_ref().filter(|_| !has_verdict && !view.is_own_alert()) {
        write_probe_results(view, cluster, page);
    }
    if let Some(node) = view.node() {
        nodes::write_node_fields(node, page);
    } else if let Some(cluster) = view.evidence.as_ref().filter(|_| !view.is_own_alert()) {
        write_member_power(cluster, page);
    }
}

/// Writes the power state of each member's host that does not answer.
fn write_member_power(cluster: &ClusterView, page: &mut TextPage) {
    for member in &cluster.members {
        if let Some(power) = &member.power {
            page.field(
                "Power",
                format!("{} on {}: {}", member.name, member.host, power.describe()),
            );
        }
    }
}

fn alert_state(alert: &AlertView) -> String {
    let since = if alert.state == "firing" { alert.starts_at } else { alert.changed_at };
    let silenced = if alert.silenced { ", silenced" } else { "" };
    let word = if alert.state == "firing" { "since" } else { "at" };
    format!("{} {word} {}{silenced}", alert.state, text::time(since))
}

fn format_grace_period(window: &GracePeriodView) -> String {
    let GracePeriodView { r#for: length, samples, max_gap, .. } = window;
    let state = match (window.confirmed_at, window.due) {
        (Some(at), _) => format!("Confirmed at {}.", text::time(at)),
        (None, Some(due)) => format!("Confirmed at {} if it lasts.", text::time(due)),
        (None, None) => "It does not hold now.".into(),
    };
    format!(
        "The failure must hold for {length} over at least {}, at most {max_gap} apart. {state}",
        text::count(samples, "probe")
    )
}

fn write_probe_results(view: &WhyView, cluster: &ClusterView, page: &mut TextPage) {
    if cluster.has_etcd() {
        page.field("etcd now", format!("{}: {}", cluster.verdict, cluster.reason));
    }
    page.optional_field("Isolated", cluster.blind.as_ref());
    let api = cluster.api.as_ref().filter(|api| api.verdict != "up");
    page.optional_field("API servers", api.map(|api| format!("{}: {}", api.verdict, api.reason)));
    page.optional_field("Nodes", cluster.nodes_reason.as_ref());
    if cluster.cluster_wide_repair().is_none()
        && let Some((survivor, loss)) = view.survivor.as_ref().zip(view.expected_loss.as_ref())
    {
        page.field("If rebuilt", format!("from {survivor}: {}", loss.text));
    }
}

/// Writes the details of an approval request that is no longer open, the loss records and the earlier runs.
fn write_history(view: &WhyView, current: Option<&RunView>, page: &mut TextPage) {
    let answered = current.and_then(|run| run.ask.as_ref()).filter(|ask| !ask.open);
    let before = answered.and_then(|ask| ask.gist.as_ref()).filter(|_| !view.is_own_alert());
    let before = before.map(|gist| gist.subject.as_ref().unwrap_or(&gist.verdict));
    let now = view.evidence.as_ref().map(|now| format!("{}: {}", now.verdict, now.reason));
    page.optional_field(
        "Before",
        before.filter(|before| !before.is_empty() && Some(*before) != now.as_ref()),
    );
    page.optional_field("Approved", current.and_then(run::format_approval));
    for record in &view.losses {
        loss::write_summary(record, page);
    }
    // An open request lists the earlier denials itself.
    let request = current.and_then(|run| run.ask.as_ref()).filter(|ask| ask.open);
    let denied = request.iter().flat_map(|ask| &ask.earlier_denials).map(|it| it.run);
    let shown: Vec<_> = denied.chain(current.map(|run| run.id)).collect();
    let earlier = view.runs.iter().rev().filter(|run| !shown.contains(&run.id));
    for run in earlier.clone().take(LISTED_MAX) {
        page.field("Earlier run", sentence(&status::run_status(run)));
    }
    page.note_omitted_items(earlier.count(), LISTED_MAX, "--full");
}

fn write_details(view: &WhyView, current: Option<&RunView>, page: &mut TextPage) {
    write_alerts(view, page);
    if let Some(response) = &view.response {
        page.heading(&format!("Response {}", response.name));
        page.optional_field(
            "Description",
            Some(&response.description).filter(|text| !text.is_empty()),
        );
        page.field("Opens when", &response.when);
        page.field("Confirms if", &response.confirm);
        page.optional_field("Grace period", view.window.as_ref().map(format_grace_period));
        let ladder: Vec<_> = response.ladder.iter().map(ToString::to_string).collect();
        let none = "none; the response only reports and blocks other repairs".to_owned();
        page.field("Playbooks", if ladder.is_empty() { none } else { ladder.join(", then ") });
    }
    if let Some(view) = &view.incident {
        page.heading(&format!("Incident {}", view.id));
        incident::write_fields(view, page);
    }
    if let Some(evidence) = &view.evidence {
        page.heading(&format!("Cluster {}", evidence.name));
        cluster::write_fields(evidence, page);
        cluster::write_members(evidence, page);
    }
    for run in &view.runs {
        page.heading(&format!("Run {}", run.id));
        run::write_fields(run, page);
        if current.is_none_or(|one| one.id != run.id) {
            page.field("Status", status::run_status(run));
            run::write_progress(run, true, page);
        }
    }
    for record in &view.losses {
        loss::write_fields(record, page);
    }
}

fn write_alerts(view: &WhyView, page: &mut TextPage) {
    if view.alerts.is_empty() {
        return;
    }
    page.heading("Alerts");
    for alert in &view.alerts {
        let cluster = match (&alert.cluster, alert.ambiguous.is_empty()) {
            (Some(cluster), _) => format!("cluster {cluster}"),
            (None, true) => "no cluster".into(),
            (None, false) => "several clusters".into(),
        };
        page.line(format!("{} {}", alert.fingerprint, format_labels(&alert.labels)));
        page.line(format!("  {}, matches {cluster}", alert_state(alert)));
    }
    page.note_omitted_items(view.alerts_total, view.alerts.len(), "`quorate alerts`");
    for hit in &view.matched {
        page.line(format!("Matched by signal {} of {}: {}", hit.signal, hit.response, hit.matcher));
    }
    if view.matched.is_empty() {
        page.line("No response matches these alerts.");
    }
}
