//! `doctor`: one line for each prerequisite of a repair.

use super::{Page, Tone};
use quorate_domain::base::text::count;
use quorate_http::views::{DoctorView, Tried};

pub(in crate::cli) fn text(view: &DoctorView) -> String {
    let mut page = Page::new();
    let failed = view.findings.iter().filter(|finding| !finding.ok).count();
    let state = if view.ok {
        "ready for repairs".into()
    } else {
        format!("not ready for repairs ({} failed)", count(failed, "check"))
    };
    page.head(&format!("Cluster {}: {state}", view.cluster));
    findings(&mut page, &view.findings);
    page.text
}

pub(super) fn findings(page: &mut Page, findings: &[Tried]) {
    let row = |found: &Tried| {
        let result = if found.ok { "ok" } else { "FAIL" };
        [result, &found.what, &found.of, &found.text].map(str::to_owned).to_vec()
    };
    let rows: Vec<Vec<String>> = findings.iter().map(row).collect();
    let tone = |row: &[String]| if row[0] == "ok" { Tone::Plain } else { Tone::Bad };
    page.table(&["", "CHECK", "TARGET", "RESULT"], &rows, tone);
}
