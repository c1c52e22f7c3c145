//! A cluster with every member's readings.

use super::{TextPage, Tone, health, nodes, repairs, write_next_steps};
use crate::cli::lists::or_empty_cell;
use quorate_domain::base::{id::LossId, text::time};
use quorate_http::views::{
    AttestationView, ClusterView, LastLeaderObservation, MemberView, NodeView, PowerView, advice,
};

pub(in crate::cli) fn render_cluster(view: &ClusterView) -> String {
    let mut page = TextPage::new();
    page.status_line(Tone::Bad, &advice::for_breaker(view).unwrap_or_default());
    page.heading(&format!("Cluster {}", view.name));
    write_fields(view, &mut page);
    repairs::write_open_runs(view, "Open runs", |_| true, &mut page);
    repairs::write_queue(view, &mut page);
    write_members(view, &mut page);
    nodes::write_unready_nodes(view, &mut page);
    nodes::write_problem_nodes(view, &mut page);
    health::write_health_table(view, &mut page);
    page.text
}

/// `why` for a cluster that has no incident.
pub(in crate::cli) fn render_why_without_incident(view: &ClusterView, full: bool) -> String {
    let mut page = TextPage::new();
    let name = &view.name;
    let are_nodes_healthy = view.api.as_ref().is_none_or(|api| api.verdict == "up")
        && !view.nodes.values().any(NodeView::has_problems)
        && view.node_counts.keys().all(|verdict| ["ready", "excluded"].contains(&verdict.as_str()));
    let is_healthy = if view.has_etcd() { view.verdict == "healthy" } else { are_nodes_healthy };
    let (tone, status) = match view.verdict.as_str() {
        _ if !view.has_etcd() => (
            if is_healthy { Tone::Good } else { Tone::Attention },
            format!("{} There is no incident.", view.reason),
        ),
        "healthy" => (Tone::Good, format!("etcd in {name} is healthy, and there is no incident.")),
        "lost" => (
            Tone::Bad,
            format!("etcd in {name} has lost quorum, but no alert has opened an incident."),
        ),
        verdict => (
            Tone::Attention,
            format!("etcd in {name} has the verdict `{verdict}`, and there is no incident."),
        ),
    };
    page.status_line(tone, &status);
    let is_idle = view.run.is_none() && is_healthy && view.warnings.is_empty();
    let manual = advice::for_manual_recovery(view);
    let next = (!is_idle && (manual.is_empty() || view.run.is_some())).then(|| match view.run {
        Some(run) => format!("A run is open. See its status: quorate why {}", run.short()),
        None if is_healthy => "Deal with the warnings below.".into(),
        None if view.verdict == "lost" && view.last_seen.is_none() => format!(
            "Restore a backup (for pods, with etcd-restore-statefulset): quorate run etcd-restore-backup --cluster \
             {name} --reason '…'"
        ),
        None if view.verdict == "forming" => format!(
            "Check that quorate can read the cluster with `quorate doctor {name}`. If all its data is lost, prepare a \
             restore by attesting every member: quorate attest {name} MEMBER --gone --despite-data --reason '…'"
        ),
        None => "No repair starts without an alert. See which alerts have arrived: quorate alerts"
            .into(),
    });
    let stopped = view.stopped.as_ref().map(|_| advice::RESTART_ADVICE.to_owned());
    let blockers: Vec<_> = stopped
        .into_iter()
        .chain(advice::for_pause(view))
        .chain(advice::for_breaker(view))
        .chain(manual)
        .collect();
    let steps = blockers.iter().map(String::as_str).chain(next.as_deref());
    write_next_steps(&steps.collect::<Vec<_>>(), "No action is needed.", &[], full, &mut page);
    page.heading("Evidence");
    write_fields(view, &mut page);
    nodes::write_problem_nodes(view, &mut page);
    if full {
        write_members(view, &mut page);
        nodes::write_unready_nodes(view, &mut page);
        health::write_health_table(view, &mut page);
    }
    page.text
}

pub(super) fn write_fields(view: &ClusterView, page: &mut TextPage) {
    page.optional_field(
        "Verdict",
        view.has_etcd().then(|| format!("{}: {}", view.verdict, view.reason)),
    );
    nodes::write_summary_fields(view, page);
    page.optional_field("Stopped", view.stopped.as_ref());
    page.field("Probed", view.looked_at.map_or("not yet".into(), time));
    page.optional_field("Leader", view.has_etcd().then(|| or_empty_cell(view.leader.as_ref())));
    page.field("Mode", &view.mode);
    page.optional_field("Isolated", view.blind.as_ref());
    let seen = view.last_seen.as_ref();
    let seen = seen.map(|seen| format!("{}, at revision {}", time(seen.at), seen.revision));
    let never = "never seen, so quorate does not repair this cluster";
    page.optional_field("Last quorum", view.has_etcd().then(|| seen.as_deref().unwrap_or(never)));
    page.optional_field("Write rate", view.last_seen.as_ref().map(format_peak_write_rate));
    page.optional_field(
        "Paused",
        view.paused.as_ref().map(|pause| {
            let until = pause.until.map_or("unpaused".into(), time);
            format!("until {until} by {}: {}", pause.by, pause.reason)
        }),
    );
    page.optional_field(
        "Maintenance",
        view.maintenance_until.map(|end| format!("until {}", time(end))),
    );
    for incident in &view.incidents {
        page.field("Incident", incident.short());
    }
    let caution = view.repairing.filter(|run| Some(*run) == view.run);
    let caution = caution.map(|_| ", in progress. Change nothing by hand until it ends.");
    page.optional_field("Run", view.run.map(|run| run.short() + caution.unwrap_or_default()));
    page.optional_field("Disruption", view.disruption.describe_use());
    page.optional_field("Open loss", view.open_loss.map(LossId::short));
    for AttestationView { member, by, reason, until, .. } in &view.attested {
        let until = time(*until);
        page.field("Attested", format!("{member} is lost, by {by} until {until}: {reason}"));
    }
    for finding in &view.findings {
        page.field("Finding", format!("after {}: {}", finding.run.short(), finding.text));
    }
    for run in &view.kept_by {
        page.field("Old data", format!("kept by {}", run.short()));
    }
    for warning in &view.warnings {
        page.field("Warning", warning);
    }
    for target in &view.silent_controls {
        page.field("Unreachable", format!("control target {target}"));
    }
}

/// The measured peak, which helps to choose `etcd.write_rate_max`.
fn format_peak_write_rate(seen: &LastLeaderObservation) -> String {
    let LastLeaderObservation { busiest_least: least, busiest_most: most, write_rate_max, .. } =
        seen;
    let set = match write_rate_max {
        Some(max) if max < least => format!("`etcd.write_rate_max` is {max}, which is too low"),
        Some(max) => format!("`etcd.write_rate_max` is {max}"),
        None => {
            "`etcd.write_rate_max` is not set, so a loss has no upper bound in revisions".into()
        }
    };
    format!("peak of {least} to {most} revisions per second; {set}")
}

/// Every member with its readings.
pub(super) fn write_members(view: &ClusterView, page: &mut TextPage) {
    for member in &view.members {
        page.heading(&format!("Member {}: {}", member.name, member.state));
        page.field("Reason", &member.why);
        page.optional_field("Host", Some(member.host.to_string()).filter(|host| !host.is_empty()));
        page.optional_field("Power", member.power.as_ref().map(PowerView::describe));
        page.field("Role", format_member_role(member));
        page.optional_field("Revision", member.revision.map(|revision| revision.to_string()));
        page.optional_field("Database", member.describe_database());
        page.optional_field("Data", member.data.as_ref());
        page.optional_field(
            "Lost",
            member.permanence.as_ref().map(|class| format!("permanently ({class})")),
        );
        if member.quiesced {
            page.field(
                "Held",
                "a run stopped this member or moved its data; the readings are from before that",
            );
        }
        let rows = member.readings.iter().map(|reading| {
            let answer = match (&reading.value, &reading.cause) {
                (Some(value), _) => value.clone(),
                (None, cause) => {
                    let detail = reading.detail.as_ref().map(|detail| format!(": {detail}"));
                    let cause = cause.as_deref().unwrap_or("unknown");
                    format!("unknown ({cause}){}", detail.unwrap_or_default())
                }
            };
            vec![reading.probe.clone(), reading.vantage.clone(), answer]
        });
        let rows: Vec<_> = rows.collect();
        if !rows.is_empty() {
            page.table(&["PROBE", "SOURCE", "RESULT"], &rows, |_| Tone::Plain);
        }
    }
}

fn format_member_role(member: &MemberView) -> String {
    let leader = if member.leader == Some(true) { ", leader" } else { "" };
    let id = member.id.as_ref().map(|id| format!(", ID {id}")).unwrap_or_default();
    format!("{}{leader}{id}", member.role)
}
