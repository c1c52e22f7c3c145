//! `backups`: one line for each backup.

use super::{TextPage, Tone};
use quorate_domain::base::text;
use quorate_explain::BackupsView;

pub(in crate::cli) fn render_backups(view: &BackupsView) -> String {
    let mut page = TextPage::new();
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".into());
    let rows = view.backups.iter().map(|backup| {
        vec![
            backup.run.short(),
            text::time(backup.at),
            or_dash(backup.revision.map(|revision| revision.to_string())),
            or_dash(backup.bytes.map(text::bytes)),
            backup.describe_places(),
            or_dash(backup.verified.clone()),
            or_dash(backup.pinned_because.clone()),
        ]
    });
    if view.backups.is_empty() {
        page.line(format!(
            "No backup was found. Take one with `quorate run etcd-backup --cluster {} --reason '…'`.",
            view.cluster
        ));
    } else {
        let headings = ["BACKUP", "TIME", "REVISION", "SIZE", "PLACE", "VERIFIED", "PINNED"];
        page.table(&headings, &rows.collect::<Vec<_>>(), |_| Tone::Plain);
    }
    for line in view.unread.iter().chain(&view.notes) {
        page.line(line);
    }
    if let Some(command) = view.backups.iter().find_map(|backup| backup.restore.as_ref()) {
        page.heading("To restore one, put its name in this command");
        page.line(command);
    }
    page.text
}
