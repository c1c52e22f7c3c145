//! Whether clusters could be repaired, one line for each thing that was tried.

use super::Page;
use quorate_http::views::{DoctorView, Tried};

pub(in crate::cli) fn text(view: &DoctorView) -> String {
    let mut page = Page::default();
    let verdict = if view.ok { "ready to be repaired" } else { "not ready to be repaired" };
    page.head(&format!("cluster {}: {verdict}", view.cluster));
    let row = |found: &Tried| {
        let mark = if found.ok { "ok" } else { "BAD" };
        [mark, &found.what, &found.of, &found.text].map(str::to_owned).to_vec()
    };
    let rows: Vec<Vec<String>> = view.findings.iter().map(row).collect();
    page.table(&["", "WHAT", "OF", "FOUND"], &rows);
    page.text
}
