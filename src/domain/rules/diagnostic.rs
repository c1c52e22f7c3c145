//! Diagnostics: structured errors and warnings about configuration and rule files.
//!
//! Loading collects all problems of all files, and `cli` renders them.

use std::{fmt, ops::Range};

use serde::Serialize;

/// The severity of a diagnostic. Only errors prevent a file from loading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The file cannot be used.
    Error,
    /// The file can be used, but should be reviewed.
    Warning,
}

/// One problem in one file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Diagnostic {
    /// The stable diagnostic code, such as `Q101`.
    pub id: &'static str,
    /// Whether the problem is an error or a warning.
    pub severity: Severity,
    /// A description of the problem.
    pub message: String,
    /// The file's name, as it was given to quorate.
    pub file: String,
    /// Byte range in the file's text.
    pub span: Range<usize>,
    /// First line of the span, from 1.
    pub line: usize,
    /// Column of the span's start in characters, from 1.
    pub column: usize,
    /// A suggested fix.
    pub help: Option<String>,
    /// For an unknown key, the known one that it resembles. For a required key that is missing, its name.
    #[serde(skip)]
    pub meant_key: Option<String>,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
        })
    }
}

/// One line: `file:line:column: error[Q101]: message (help)`.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, severity, message, file, line, column, help, .. } = self;
        write!(f, "{file}:{line}:{column}: {severity}[{id}]: {message}")?;
        help.iter().try_for_each(|help| write!(f, " ({help})"))
    }
}

/// An index of line starts, so that a large file is not scanned again for each diagnostic.
#[derive(Debug)]
pub struct LineIndex<'t> {
    text: &'t str,
    starts: Vec<usize>,
}

impl<'t> LineIndex<'t> {
    /// Indexes the lines of `text`.
    pub fn from_text(text: &'t str) -> Self {
        let starts = text.match_indices('\n').map(|(at, _)| at + 1);
        Self { text, starts: std::iter::once(0).chain(starts).collect() }
    }

    /// Line and column (in characters), both from 1, of a byte offset.
    pub fn position(&self, offset: usize) -> (usize, usize) {
        let end = self.text.floor_char_boundary(offset);
        let line = self.starts.partition_point(|start| *start <= end);
        (line, self.text[self.starts[line - 1]..end].chars().count() + 1)
    }
}

/// Line and column (in characters), both from 1, of a byte offset.
pub fn line_and_column(text: &str, offset: usize) -> (usize, usize) {
    let end = text.floor_char_boundary(offset);
    let start = text[..end].rfind('\n').map_or(0, |at| at + 1);
    (text[..end].matches('\n').count() + 1, text[start..end].chars().count() + 1)
}
