//! `doctor`: one line for each prerequisite of a repair.

use super::{TextPage, Tone};
use quorate_domain::base::text::count;
use quorate_explain::{DoctorReport, DoctorWarningView, PreflightCheckView};

pub(in crate::cli) fn render_doctor_report(report: &DoctorReport) -> String {
    let (mut page, view) = (TextPage::new(), &report.checks);
    let failed = view.findings.iter().filter(|finding| !finding.ok).count();
    let problems = report.warnings.iter().filter(|warning| warning.is_problem()).count();
    let state = match (view.ok, report.warnings.len() - problems) {
        (true, 0) => "ready for repairs".into(),
        (true, warnings) => format!("ready for some repairs ({})", count(warnings, "warning")),
        // A host or member that is down fails its checks too.
        (false, _) if problems > 0 => format!("{} failed", count(failed, "check")),
        (false, _) => format!("not ready for repairs ({} failed)", count(failed, "check")),
    };
    let current = if problems == 0 { "" } else { ", with current problems" };
    page.heading(&format!("Cluster {}: {state}{current}", view.cluster));
    write_findings(&mut page, &view.findings, &report.warnings);
    page.text
}

pub(super) fn write_findings(
    page: &mut TextPage,
    findings: &[PreflightCheckView],
    warnings: &[DoctorWarningView],
) {
    let checks =
        findings.iter().map(|it| [if it.ok { "ok" } else { "FAIL" }, &it.what, &it.of, &it.text]);
    let warnings = warnings.iter().map(|it| ["WARN", &it.what, &it.of, &it.text]);
    let rows: Vec<_> = checks.chain(warnings).map(|row| row.map(str::to_owned).to_vec()).collect();
    let tone = |row: &[String]| match row[0].as_str() {
        "ok" => Tone::Plain,
        "WARN" => Tone::Attention,
        _ => Tone::Bad,
    };
    page.table(&["", "CHECK", "TARGET", "RESULT"], &rows, tone);
}
