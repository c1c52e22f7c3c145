//! A cluster with every member's readings.

use super::{TextPage, Tone, health, nodes, problems, repairs};
use crate::cli::lists::or_empty_cell;
use quorate_domain::base::{id::LossId, text::time};
use quorate_explain::{AttestationView, ClusterView, LastLeaderObservation, MemberView, PowerView};

pub(in crate::cli) fn render_cluster(view: &ClusterView) -> String {
    let mut page = TextPage::new();
    let breaker = view.disruption.breaker.as_ref();
    page.status_line(Tone::Bad, breaker.map_or("", |breaker| &breaker.text));
    page.heading(&format!("Cluster {}", view.name));
    write_fields(view, &mut page);
    let backups = if view.last_backup_at.is_some() { "Backups" } else { "Warning" };
    page.optional_field(backups, view.backups.as_ref());
    problems::write_problems(view, &mut page);
    repairs::write_open_runs(view, "Open runs", |_| true, &mut page);
    repairs::write_queue(view, &mut page);
    write_members(view, &mut page);
    nodes::write_unready_nodes(view, &mut page);
    nodes::write_problem_nodes(view, &mut page);
    health::write_health_table(view, &mut page);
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
    let id = member.id.as_ref().map_or_default(|id| format!(", ID {id}"));
    format!("{}{leader}{id}", member.role)
}
