//! A loss record.

use super::{Page, next_steps};
use quorate_domain::base::text::time;
use quorate_http::views::{LossBounds, LossView, advice};

pub(in crate::cli) fn text(view: &LossView) -> String {
    let mut page = Page::new();
    facts(view, &mut page);
    let next = advice::for_loss(view);
    let next: Vec<&str> = next.iter().map(String::as_str).collect();
    next_steps(&next, "No action is needed.", &[], true, &mut page);
    page.text
}

/// The record in one field.
pub(super) fn summary(view: &LossView, page: &mut Page) {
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

pub(super) fn facts(view: &LossView, page: &mut Page) {
    page.head(&format!("Loss record {}", view.id.short()));
    page.field("Cluster", view.cluster.to_string());
    bounds(&view.bounds, page);
    let seen = view.bounds.last_seen_revision;
    page.field("Kept", format!("revision {} (highest seen: {seen})", view.retained_revision));
    page.field("Survivor", format!("{} (ID {})", view.survivor, view.survivor_id));
    for (member, why) in &view.excluded {
        page.field("Not chosen", format!("{member}: {why}"));
    }
    page.maybe("Rebuilt", (!view.rebuilt.is_empty()).then(|| view.rebuilt.join(", ")));
    page.maybe("Discarded", view.discarded_entries.map(|n| format!("{n} WAL entries")));
    page.field("Raft", format!("term {}, index {}", view.raft_term, view.raft_index));
    page.field("etcd", &view.version);
    page.maybe("Run", (!view.run.0.is_nil()).then(|| view.run.short()));
    page.field("Recorded", time(view.at));
    page.field("State", &view.state);
    let ack = view.acknowledged.as_ref();
    page.maybe(
        "Acknowledged",
        ack.map(|ack| format!("{} by {}: {}", time(ack.at), ack.by, ack.reason)),
    );
}

/// The writes that may be missing, and the basis of each bound.
pub(super) fn bounds(bounds: &LossBounds, page: &mut Page) {
    page.field("Data loss", &bounds.text);
    for line in &bounds.rests_on {
        page.field("", line);
    }
}
