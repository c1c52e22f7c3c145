//! A possible data loss.

use super::{Page, at};
use quorate_http::views::{LossBounds, LossView};

pub(in crate::cli) fn text(view: &LossView) -> String {
    let mut page = Page::default();
    facts(view, &mut page);
    if view.state == "possible" {
        page.head("what to do next");
        if let Some(restart) = &view.restart {
            page.line(restart);
        }
        page.line("find out what is missing, and tell who wrote it");
        page.line(format!("then: quorate ack {} --reason '…'", view.id));
    }
    page.text
}

pub(super) fn facts(view: &LossView, page: &mut Page) {
    page.head(&format!("loss {}", view.id));
    page.field("cluster", view.cluster.to_string());
    bounds("lost", &view.bounds, page);
    let seen = view.bounds.last_seen_revision;
    page.field("kept", format!("revision {} of {seen} last seen", view.retained_revision));
    page.field("survivor", format!("{} (id {})", view.survivor, view.survivor_id));
    for (member, why) in &view.excluded {
        page.field("not chosen", format!("{member}: {why}"));
    }
    page.maybe("rebuilt", (!view.rebuilt.is_empty()).then(|| view.rebuilt.join(", ")));
    page.maybe("discarded", view.discarded_entries.map(|n| format!("{n} log entries")));
    page.field("raft", format!("term {}, index {}", view.raft_term, view.raft_index));
    page.field("etcd", &view.version);
    page.maybe("run", (!view.run.0.is_nil()).then(|| view.run.to_string()));
    page.field("written", at(view.at));
    page.field("state", &view.state);
    page.maybe(
        "by",
        view.acknowledged
            .as_ref()
            .map(|ack| format!("{} at {}: {}", ack.by, at(ack.at), ack.reason)),
    );
}

/// What may be missing, in a sentence, and what each bound rests on.
pub(super) fn bounds(name: &str, bounds: &LossBounds, page: &mut Page) {
    page.field(name, &bounds.text);
    for line in &bounds.rests_on {
        page.field("", line);
    }
}
