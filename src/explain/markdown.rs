//! Writes the Markdown of reports. Untrusted text is escaped, so that it cannot become markup, HTML or a link.

use quorate_telemetry::log::needs_escaping_in_log;

/// A Markdown document. Only `push_block` takes markup; the other methods escape their arguments.
#[derive(Default)]
pub(super) struct MarkdownPage {
    pub(super) text: String,
}

impl MarkdownPage {
    pub(super) fn push_block(&mut self, lines: impl IntoIterator<Item = String>) {
        let mut lines = lines.into_iter().peekable();
        if !self.text.is_empty() && lines.peek().is_some() {
            self.text.push('\n');
        }
        for line in lines {
            self.text.push_str(line.trim_end());
            self.text.push('\n');
        }
    }

    pub(super) fn heading(&mut self, title: &str) {
        self.push_block([format!("## {}", escape(title))]);
    }

    pub(super) fn paragraph(&mut self, text: &str) {
        self.push_block([escape(text)]);
    }

    /// A list whose items are escaped by `escape_item`.
    pub(super) fn list(&mut self, items: &[String], escape_item: fn(&str) -> String) {
        self.push_block(items.iter().map(|item| format!("- {}", escape_item(item))));
    }

    /// An indented code block, which its content cannot close. It must not follow a list.
    pub(super) fn code(&mut self, text: &str) {
        self.push_block(text.lines().map(|line| format!("    {}", without_controls(line))));
    }

    /// A section with a table, unless there are no rows.
    pub(super) fn table<const N: usize>(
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
        self.push_block([format_table(&head, rows.map(Vec::from))]);
    }
}

/// Formats a table. The cells are escaped, but the headings are not.
pub fn format_table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut lines =
        vec![format!("| {} |", head.join(" | ")), format!("|{}", "---|".repeat(head.len()))];
    for row in rows {
        // A dash stands for a missing value, and cannot start a list inside a cell.
        let cells = row.into_iter().map(|cell| if cell == "-" { cell } else { escape(&cell) });
        lines.push(format!("| {} |", cells.collect::<Vec<_>>().join(" | ")));
    }
    lines.join("\n")
}

/// Replaces line breaks, and characters that could control a terminal, with spaces.
fn without_controls(text: &str) -> String {
    text.replace(needs_escaping_in_log, " ")
}

/// Escapes text for one line of Markdown. Punctuation that cannot start markup is left alone, so that the source stays
/// readable.
pub fn escape(text: &str) -> String {
    escape_line(text, false)
}

/// Like [`escape`], but keeps code spans, inside which nothing is markup. Backticks that do not form simple pairs
/// are escaped too. In a table, the text must not contain `|`.
pub(super) fn escape_keeping_code(text: &str) -> String {
    let is_paired = text.matches('`').count().is_multiple_of(2) && !text.contains("``");
    escape_line(text, is_paired)
}

fn escape_line(text: &str, keeps_code: bool) -> String {
    let text = without_controls(text);
    let text = text.trim();
    let mut escaped = String::with_capacity(text.len());
    let mut is_in_code = false;
    for (index, c) in text.char_indices() {
        let (before, after) = (&text[..index], &text[index + c.len_utf8()..]);
        let is_markup = match c {
            '`' if keeps_code => {
                is_in_code = !is_in_code;
                false
            }
            _ if is_in_code => false,
            '\\' | '`' | '*' | '[' | ']' | '<' | '>' | '&' | '|' | '#' | '~' | '$' | '@' => true,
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
        page.list(&[text.to_owned()], escape);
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
    fn only_paired_backticks_become_code() {
        assert_eq!(escape_keeping_code("set `a_*` <b>"), r"set `a_*` \<b\>");
        assert_eq!(escape_keeping_code(r"a\`<b>`"), r"a\\`<b>`");
        for sample in ["`<b>", "``<b>``", "`a``<b>`"] {
            assert_eq!(escape_keeping_code(sample), escape(sample));
        }
    }

    #[test]
    fn labels_stay_text() {
        assert_eq!(escape("inc_3f9a1c2e node=ip-10.0.0.1"), "inc_3f9a1c2e node=ip-10.0.0.1");
        assert_eq!(escape("a|b\n<i>_c_ [d](http://e)"), r"a\|b \<i\>\_c\_ \[d\](http\://e)");
    }

    #[test]
    fn table_escapes_cells() {
        let row = vec!["-".to_owned(), "a|b@c".to_owned()];
        let table = format_table(&["A", "B"], [row].into_iter());
        assert_eq!(table, "| A | B |\n|---|---|\n| - | a\\|b\\@c |");
    }

    #[test]
    fn escaping_spares_ids_and_times() {
        let plain = "run_3f9a1c2e (etcd-rebuild-hosts) ended at 2026-11-21T03:33:52Z.";
        assert_eq!(escape(plain), plain);
        assert_eq!(escape("a\nhttp://www.example.com"), "a http\\://www\\.example.com");
    }
}
