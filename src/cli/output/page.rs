//! Lays out headings, fields and tables, in colour on a terminal.
//!
//! All text is passed through [`escape_control_chars`], because labels and script output come from outside.

use std::{fmt::Write, io};

use clap::builder::styling::{AnsiColor, Style};

use crate::cli::out::{escape_control_chars, format_table, has_colour};

const BOLD: Style = Style::new().bold();
const COMMAND_STYLE: Style = AnsiColor::Cyan.on_default();

/// How good or bad a piece of text is. The text must convey the same without colour.
#[derive(Clone, Copy)]
pub(super) enum Tone {
    Plain,
    Good,
    Attention,
    Bad,
    Faint,
}

impl Tone {
    fn style(self) -> Style {
        match self {
            Self::Plain => Style::new(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Attention => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default(),
            Self::Faint => Style::new().dimmed(),
        }
    }
}

/// Text that grows line by line.
pub(super) struct TextPage {
    pub(super) text: String,
    has_colour: bool,
}

impl TextPage {
    /// A page for standard output.
    pub(super) fn new() -> Self {
        Self { text: String::new(), has_colour: has_colour(&io::stdout()) }
    }

    fn paint(&self, style: Style, text: &str) -> String {
        let text = escape_control_chars(text);
        if self.has_colour { format!("{style}{text}{style:#}") } else { text }
    }

    fn push_line(&mut self, line: &str) {
        writeln!(self.text, "{}", line.trim_end()).expect("writing to a string cannot fail");
    }

    /// An unindented line at the top of the page. Empty text is omitted.
    pub(super) fn status_line(&mut self, tone: Tone, text: &str) {
        if !text.is_empty() {
            self.push_line(&self.paint(tone.style().bold(), text));
        }
    }

    /// A heading, with an empty line before it unless it is the first.
    pub(super) fn heading(&mut self, title: &str) {
        if !self.text.is_empty() {
            self.push_line("");
        }
        self.push_line(&self.paint(BOLD, title));
    }

    /// A line under the heading.
    pub(super) fn line(&mut self, text: impl AsRef<str>) {
        self.toned_line(Tone::Plain, text);
    }

    pub(super) fn toned_line(&mut self, tone: Tone, text: impl AsRef<str>) {
        self.push_line(&format!("  {}", self.paint(tone.style(), text.as_ref())));
    }

    /// A line of advice. A command at its end is highlighted.
    pub(super) fn advice_line(&mut self, text: &str) {
        self.indented_advice_line("  ", text);
    }

    pub(super) fn indented_advice_line(&mut self, indent: &str, text: &str) {
        let start = text.find(": quorate ").map(|colon| colon + 2);
        let start = start.or(text.starts_with("  ").then_some(0)).unwrap_or(text.len());
        let (words, command) = text.split_at(start);
        self.push_line(&format!(
            "{indent}{}{}",
            escape_control_chars(words),
            self.paint(COMMAND_STYLE, command)
        ));
    }

    /// A name and a value, with the values of all fields aligned.
    pub(super) fn field(&mut self, name: &str, value: impl AsRef<str>) {
        self.line(format!("{name:<12} {}", value.as_ref()));
    }

    /// A field that is omitted if it has no value.
    pub(super) fn optional_field(&mut self, name: &str, value: Option<impl AsRef<str>>) {
        if let Some(value) = value {
            self.field(name, value);
        }
    }

    /// A table under the heading, with a tone for each row.
    pub(super) fn table(
        &mut self,
        head: &[&str],
        rows: &[Vec<String>],
        tone: fn(&[String]) -> Tone,
    ) {
        let tones = [Tone::Plain].into_iter().chain(rows.iter().map(|row| tone(row)));
        for (line, tone) in format_table(head, rows).lines().zip(tones) {
            self.toned_line(tone, line);
        }
    }

    /// Counts the items of a list that were left out.
    pub(super) fn note_omitted_items(&mut self, total: usize, shown: usize, flag: &str) {
        if total > shown {
            self.toned_line(Tone::Faint, format!("… and {} more (use {flag})", total - shown));
        }
    }
}
