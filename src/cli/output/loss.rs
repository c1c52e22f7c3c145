//! A loss record.

use super::{TextPage, write_next_steps};
use quorate_domain::base::text::time;
use quorate_explain::{LossBounds, LossView, NextStepView, advice};

pub(in crate::cli) fn render_loss_record(view: &LossView) -> String {
    let mut page = TextPage::new();
    write_fields(view, &mut page);
    let idle = NextStepView::say("This record needs no acknowledgement.");
    write_next_steps(&advice::loss_steps(view), &idle, &[], true, &mut page);
    page.text
}

/// Summarises a loss record in a single "Data loss" field.
pub(super) fn write_summary(view: &LossView, page: &mut TextPage) {
    let state = match (&view.acknowledged, view.state.as_str()) {
        (Some(ack), _) => format!(", acknowledged by {}", ack.by),
        (None, "possible") => ", not acknowledged".into(),
        (None, _) => String::new(),
    };
    let LossView { survivor, retained_revision, .. } = view;
    page.field(
        "Data loss",
        format!(
            "{}; kept revision {retained_revision} of {survivor} ({}{state})",
            view.bounds.text,
            view.id.short()
        ),
    );
}

pub(super) fn write_fields(view: &LossView, page: &mut TextPage) {
    page.heading(&format!("Loss record {}", view.id.short()));
    page.field("Cluster", view.cluster.to_string());
    write_bounds(&view.bounds, page);
    let seen = view.bounds.last_seen_revision;
    page.field("Kept", format!("revision {} (highest seen: {seen})", view.retained_revision));
    page.field("Survivor", format!("{} (ID {})", view.survivor, view.survivor_id));
    for (member, why) in &view.excluded {
        page.field("Not chosen", format!("{member}: {why}"));
    }
    page.optional_field("Rebuilt", (!view.rebuilt.is_empty()).then(|| view.rebuilt.join(", ")));
    page.optional_field("Discarded", view.discarded_entries.map(|n| format!("{n} WAL entries")));
    page.field("Raft", format!("term {}, index {}", view.raft_term, view.raft_index));
    page.field("etcd", &view.version);
    page.optional_field("Run", (!view.run.0.is_nil()).then(|| view.run.short()));
    page.field("Recorded", time(view.at));
    page.field("State", &view.state);
    let ack = view.acknowledged.as_ref();
    page.optional_field(
        "Acknowledged",
        ack.map(|ack| format!("{} by {}: {}", time(ack.at), ack.by, ack.reason)),
    );
}

/// The writes that may be missing, and the basis of each bound.
pub(super) fn write_bounds(bounds: &LossBounds, page: &mut TextPage) {
    page.field("Data loss", &bounds.text);
    for line in &bounds.rests_on {
        page.field("", line);
    }
}
