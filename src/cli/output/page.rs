//! Lays out headings, fields and tables, in colour on a terminal.
//!
//! All text is passed through [`escape_control_chars`], because labels and script output come from outside.

use std::{fmt::Write, io};

use clap::builder::styling::{AnsiColor, Style};

use crate::cli::out::{escape_control_chars, format_table, has_colour};
use quorate_explain::NextStepView;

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

    /// A next step, with its command highlighted.
    pub(super) fn step(&mut self, indent: &str, step: &NextStepView) {
        let command = step.command.as_deref().unwrap_or_default();
        for line in step.lines() {
            let own = command.lines().find(|it| line.ends_with(it)).unwrap_or_default();
            let words = escape_control_chars(&line[..line.len() - own.len()]);
            self.push_line(&format!("{indent}{words}{}", self.paint(COMMAND_STYLE, own)));
        }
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
