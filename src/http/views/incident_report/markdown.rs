//! Renders an incident's report as Markdown. Labels, reasons and output are escaped, so that they stay text.

use std::collections::BTreeMap;

use super::{
    IncidentReportView,
    summary::{capitalize, describe_loss, format_seconds},
};
use quorate_domain::base::text::time;
use quorate_telemetry::log::needs_escaping_in_log;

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

/// A Markdown document. Only `push_block` takes markup; the other methods escape their arguments.
#[derive(Default)]
struct MarkdownPage {
    text: String,
}

impl MarkdownPage {
    fn push_block(&mut self, lines: impl IntoIterator<Item = String>) {
        let mut lines = lines.into_iter().peekable();
        if !self.text.is_empty() && lines.peek().is_some() {
            self.text.push('\n');
        }
        for line in lines {
            self.text.push_str(line.trim_end());
            self.text.push('\n');
        }
    }

    fn heading(&mut self, title: &str) {
        self.push_block([format!("## {}", escape(title))]);
    }

    fn paragraph(&mut self, text: &str) {
        self.push_block([escape(text)]);
    }

    fn list(&mut self, items: &[String]) {
        self.push_block(items.iter().map(|item| format!("- {}", escape(item))));
    }

    /// An indented code block, which its content cannot close. It must not follow a list.
    fn code(&mut self, text: &str) {
        self.push_block(text.lines().map(|line| format!("    {}", without_controls(line))));
    }

    /// A section with a table, unless there are no rows.
    fn table<const N: usize>(
        &mut self,
        title: &str,
        head: [&str; N],
        rows: impl Iterator<Item = [String; N]>,
    ) {
        let mut rows = rows.peekable();
        if rows.peek().is_none() {
            return;
        }
        self.heading(title);
        let head = [format!("| {} |", head.join(" | ")), format!("|{}", "---|".repeat(N))];
        let rows = rows.map(|row| format!("| {} |", row.map(|cell| escape(&cell)).join(" | ")));
        self.push_block(head.into_iter().chain(rows));
    }
}

/// Replaces line breaks, and characters that could control a terminal, with spaces.
fn without_controls(text: &str) -> String {
    text.replace(needs_escaping_in_log, " ")
}

/// Escapes text for one line of Markdown. Punctuation that cannot start markup is left alone, so that the source stays
/// readable.
fn escape(text: &str) -> String {
    let text = without_controls(text);
    let text = text.trim();
    let mut escaped = String::with_capacity(text.len());
    for (index, c) in text.char_indices() {
        let (before, after) = (&text[..index], &text[index + c.len_utf8()..]);
        let is_markup = match c {
            '\\' | '`' | '*' | '[' | ']' | '<' | '>' | '&' | '|' | '#' | '~' | '$' => true,
            '_' => {
                !before.ends_with(char::is_alphanumeric)
                    || !after.starts_with(char::is_alphanumeric)
            }
            '-' | '+' => before.is_empty(),
            // GitHub turns bare addresses into links.
            ':' => after.starts_with("//"),
            '.' if before.ends_with("www") => true,
            // The marker of a numbered list.
            '.' | ')' => before.bytes().all(|byte| byte.is_ascii_digit()),
            _ => false,
        };
        if is_markup {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use pulldown_cmark::{Event, Options, Parser, Tag};

    use super::*;

    const MARKUP_SAMPLES: [&str; 12] = [
        "<b>bold</b> &amp; <!-- comment -->",
        "[link](page) ![image](file) [^note]",
        "*a* _b_ __c__ ~~d~~ `e` $f$",
        "a | b \\| c \\",
        "# heading #",
        "- item",
        "+ item",
        "1. item",
        "2) item",
        "> quote",
        "---",
        "```",
    ];

    /// The text of a document, and the number of elements in it.
    fn parse(page: &MarkdownPage) -> (String, usize) {
        let options = Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH | Options::ENABLE_MATH;
        let (mut text, mut elements) = (String::new(), 0);
        for event in Parser::new_ext(&page.text, options) {
            match event {
                Event::Text(part) => text.push_str(&part),
                Event::End(_) => {}
                _ => elements += 1,
            }
        }
        (text, elements)
    }

    fn page_with(text: &str) -> MarkdownPage {
        let mut page = MarkdownPage::default();
        page.paragraph(text);
        page.list(&[text.to_owned()]);
        page.table(text, ["A"], [[text.to_owned()]].into_iter());
        page
    }

    #[test]
    fn markup_stays_text() {
        let (_, plain) = parse(&page_with("plain"));
        for sample in MARKUP_SAMPLES {
            let expected = format!("{}A{sample}", sample.repeat(3));
            assert_eq!(parse(&page_with(sample)), (expected, plain), "{sample}");
        }
    }

    #[test]
    fn output_cannot_leave_its_block() {
        let mut page = MarkdownPage::default();
        page.code("```\n# heading\r<b>\u{1b}[2J");
        let mut events = Parser::new(&page.text);
        assert!(matches!(events.next(), Some(Event::Start(Tag::CodeBlock(_)))));
        assert_eq!(parse(&page), ("```\n# heading <b> [2J\n".to_owned(), 1));
    }

    #[test]
    fn escaping_spares_ids_and_times() {
        let plain = "run_3f9a1c2e (etcd-rebuild-hosts) ended at 2026-11-21T03:33:52Z.";
        assert_eq!(escape(plain), plain);
        assert_eq!(escape("a\nhttp://www.example.com"), "a http\\://www\\.example.com");
    }
}
