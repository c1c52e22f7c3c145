//! Renders an incident's report as Markdown. Labels, reasons and output are escaped, so that they stay text.

use std::collections::BTreeMap;

use super::{
    IncidentReportView,
    summary::{describe_loss, format_seconds},
};
use crate::{
    LossView, NextStepView,
    markdown::{MarkdownPage, escape, escape_keeping_code},
};
use quorate_domain::base::text::{capitalize, time};

impl IncidentReportView {
    /// The report as a Markdown document. Sections without content are omitted.
    pub fn to_markdown(&self) -> String {
        let mut page = MarkdownPage::default();
        let subject = format_labels(&self.subject);
        let title = format!("Incident report: {} in {} {subject}", self.response, self.cluster);
        page.push_block([format!("# {}", escape(&title))]);
        let made = time(self.generated_at);
        page.paragraph(&format!("Incident {}, as of {made}. Times are in UTC.", self.id));
        self.write_summary(&mut page);
        self.write_durations(&mut page);
        let decisions = self.decisions.iter().map(|one| {
            [
                time(one.at),
                one.by.clone(),
                format!("{} {}", one.action, one.object),
                one.reason.clone(),
            ]
        });
        page.table("Decisions by operators", ["Time", "Who", "Decision", "Reason"], decisions);
        self.write_losses(&mut page);
        page.heading("Left to do");
        if self.next.is_empty() {
            page.paragraph("Nothing.");
        }
        let steps = self.next_steps.iter().flat_map(|step| self.escape_step(step));
        page.push_block(steps.map(|line| format!("- {line}")));
        let linked = self.linked.iter().map(|one| {
            let about = format!("{} {}", one.response, format_labels(&one.subject));
            let outcome = one.outcome.as_deref().unwrap_or("open").replace('_', " ");
            [one.id.short(), one.relation.clone(), about, outcome]
        });
        page.table("Linked incidents", ["Incident", "Relation", "Response", "Outcome"], linked);
        self.write_timeline(&mut page);
        self.write_evidence(&mut page);
        page.text
    }

    fn escape_sentence(&self, text: &str) -> String {
        if self.has_own_backticks(text) { escape_keeping_code(text) } else { escape(text) }
    }

    /// The lines of a step, with its command as code.
    fn escape_step(&self, step: &NextStepView) -> Vec<String> {
        let code = |line: &str| {
            if line.contains('`') {
                escape(line)
            } else {
                escape_keeping_code(&format!("`{}`", line.trim()))
            }
        };
        let text = self.escape_sentence(&step.text);
        match &step.command {
            None => vec![text],
            Some(script) if step.is_shell() => {
                [text].into_iter().chain(script.lines().map(code)).collect()
            }
            Some(command) => vec![format!("{text}: {}", code(command))],
        }
    }

    fn write_summary(&self, page: &mut MarkdownPage) {
        let summary = &self.summary;
        let facts = [
            ("What failed", &summary.failure),
            ("Duration", &summary.duration),
            ("Repair", &summary.repair),
            ("Approval", &summary.approval),
            ("Data loss", &summary.data_loss),
            ("Status", &summary.status),
        ];
        let gaps = self.gaps.iter().map(|gap| ("Incomplete", gap));
        let facts = facts.into_iter().chain(gaps);
        page.heading("Summary");
        page.push_block(facts.map(|(name, text)| {
            // The approval quotes an operator's reason.
            let text = if name == "Approval" { escape(text) } else { self.escape_sentence(text) };
            format!("- **{name}:** {text}")
        }));
    }

    fn write_durations(&self, page: &mut MarkdownPage) {
        let no_end = if self.outcome.is_none() { "ongoing" } else { "not seen" };
        let periods = self.impact.periods.iter().map(|period| {
            let until = period.until.map_or_else(|| no_end.into(), time);
            [time(period.from), until, format_seconds(period.seconds), period.text.clone()]
        });
        page.table("Impact", ["From", "Until", "Duration", "Condition"], periods);
        let stages = self.stages.iter().map(|one| {
            [capitalize(&one.stage), format_seconds(one.seconds), one.description.clone()]
        });
        page.table("Time by stage", ["Stage", "Duration", "Meaning"], stages);
        page.paragraph(
            "A repair can continue after the service is back, so the stages can add up to more than the outage. \
             Durations are rounded up.",
        );
    }

    fn write_losses(&self, page: &mut MarkdownPage) {
        for loss in &self.losses {
            page.heading(&format!("Data loss ({})", loss.id.short()));
            let headline = describe_loss(loss);
            page.push_block([escape_keeping_code(&headline)]);
            let mut facts = Vec::new();
            // A loss without a run was not caused by a recovery, and has no survivor.
            if !loss.run.0.is_nil() {
                let (member, revision) = (&loss.survivor, loss.retained_revision);
                facts.push(format!("The cluster was recovered on {member}, with the data up to revision {revision}."));
            }
            let basis = loss.bounds.rests_on.iter();
            facts.extend(basis.filter(|line| !headline.contains(line.as_str())).cloned());
            facts.extend(explain_rate_bound(loss));
            if loss.state == "possible" {
                facts.push("No operator has acknowledged this loss yet.".into());
            } else {
                // Until the loss is acknowledged, this advice is under "Left to do".
                facts.extend(loss.restart.clone());
            }
            page.list(&facts, escape_keeping_code);
        }
    }

    fn write_timeline(&self, page: &mut MarkdownPage) {
        let rows = self.timeline.iter().map(|entry| {
            let keeps_code = entry.by_quorate && !entry.text.contains('|');
            let text =
                if keeps_code { self.escape_sentence(&entry.text) } else { escape(&entry.text) };
            format!("| {} | {text} |", time(entry.at))
        });
        page.heading("Timeline");
        let head = ["| Time | Event |", "|---|---|"].map(String::from);
        page.push_block(head.into_iter().chain(rows));
    }

    fn write_evidence(&self, page: &mut MarkdownPage) {
        let alert =
            (!self.alert.is_empty()).then(|| format!("Alert: {}", format_labels(&self.alert)));
        let readings = self.evidence.iter().map(|line| self.escape_sentence(line));
        let lines: Vec<String> = alert.as_deref().map(escape).into_iter().chain(readings).collect();
        if !lines.is_empty() {
            page.heading("Evidence");
            page.push_block(lines.iter().map(|line| format!("- {line}")));
        }
        for diagnostic in self.diagnostics.iter().filter(|one| !one.output.is_empty()) {
            page.heading(&format!("Output of {}", diagnostic.playbook));
            page.code(&diagnostic.output);
        }
    }
}

/// How the upper bound follows from `etcd.write_rate_max`, if it does.
fn explain_rate_bound(loss: &LossView) -> Option<String> {
    let most = loss.bounds.upper.filter(|_| loss.bounds.write_rate_per_s > 0)?;
    // A store that was never written to serves revision 1, but its snapshot reports 0.
    let last = loss.retained_revision.max(1).saturating_add_unsigned(most);
    Some(format!(
        "The upper bound is computed, not measured. It takes the revision at the last quorum read, which can be later \
         than the start of the period. It adds the configured rate for each started second until writes stopped. \
         That gives revision {last}, which is {most} beyond the data that is kept."
    ))
}

fn format_labels(labels: &BTreeMap<String, String>) -> String {
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    pairs.join(", ")
}
