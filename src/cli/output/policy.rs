//! `policy`: one line for each repair.

use super::{TextPage, Tone};
use quorate_explain::PolicyView;

pub(in crate::cli) fn render_policy(view: &PolicyView) -> String {
    let mut page = TextPage::new();
    page.heading(&format!("Repairs of {} (mode {})", view.cluster, view.mode));
    let rows = view.repairs.iter().map(|row| {
        vec![
            row.playbook.clone(),
            view.scope_of(row),
            row.runs.clone(),
            row.decided_by.replace('`', ""),
        ]
    });
    let tone = |row: &[String]| if row[2] == "automatic" { Tone::Good } else { Tone::Plain };
    page.table(&["PLAYBOOK", "FOR", "RUNS", "DECIDED BY"], &rows.collect::<Vec<_>>(), tone);
    page.heading("Exceptions");
    let cases = view
        .repairs
        .iter()
        .filter_map(|row| Some(format!("{} asks if {}.", row.playbook, row.asks_if.as_ref()?)));
    let mut cases: Vec<_> = cases.collect();
    cases.dedup();
    for line in cases.iter().map(String::as_str).chain([PolicyView::NOTE]) {
        page.line(line);
    }
    page.text
}
