//! Renders an incident's report as Markdown. Labels, reasons and output are escaped, so that they stay text.

use std::collections::BTreeMap;

use super::{
    IncidentReportView,
    summary::{describe_loss, format_seconds},
};
use crate::views::markdown::{MarkdownPage, escape};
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
        page.list(&self.next);
        let linked = self.linked.iter().map(|one| {
            let about = format!("{} {}", one.response, format_labels(&one.subject));
            let outcome = one.outcome.as_deref().unwrap_or("open").replace('_', " ");
            [one.id.short(), one.relation.clone(), about, outcome]
        });
        page.table("Linked incidents", ["Incident", "Relation", "Response", "Outcome"], linked);
        let events = self.timeline.iter().map(|entry| [time(entry.at), entry.text.clone()]);
        page.table("Timeline", ["Time", "Event"], events);
        self.write_evidence(&mut page);
        page.text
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
        page.push_block(facts.map(|(name, text)| format!("- **{name}:** {}", escape(text))));
    }

    fn write_durations(&self, page: &mut MarkdownPage) {
        let periods = self.impact.periods.iter().map(|period| {
            let until = period.until.map_or_else(|| "not seen".into(), time);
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
            page.paragraph(&describe_loss(loss));
            let mut facts = Vec::new();
            // A loss without a run was not caused by a recovery, and has no survivor.
            if !loss.run.0.is_nil() {
                let (member, revision) = (&loss.survivor, loss.retained_revision);
                facts.push(format!("The cluster was recovered on {member}, with the data up to revision {revision}."));
            }
            facts.extend(loss.bounds.rests_on.iter().cloned());
            if loss.state == "possible" {
                facts.push("No operator has acknowledged this loss yet.".into());
            }
            page.list(&facts);
        }
    }

    fn write_evidence(&self, page: &mut MarkdownPage) {
        let alert =
            (!self.alert.is_empty()).then(|| format!("Alert: {}", format_labels(&self.alert)));
        let lines: Vec<String> = alert.into_iter().chain(self.evidence.iter().cloned()).collect();
        if !lines.is_empty() {
            page.heading("Evidence");
            page.list(&lines);
        }
        for diagnostic in self.diagnostics.iter().filter(|one| !one.output.is_empty()) {
            page.heading(&format!("Output of {}", diagnostic.playbook));
            page.code(&diagnostic.output);
        }
    }
}

fn format_labels(labels: &BTreeMap<String, String>) -> String {
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    pairs.join(", ")
}
