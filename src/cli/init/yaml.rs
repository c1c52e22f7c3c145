//! Writes YAML with comments, which serialisers cannot do.

use std::path::Path;

use crate::cli::out::escape_control_chars;

/// A YAML file that is being written.
#[derive(Default)]
pub(super) struct YamlWriter {
    pub(super) text: String,
    /// The number of lines that need the user's attention.
    pub(super) marks: usize,
}

impl YamlWriter {
    /// Writes exactly one line, whatever control characters `text` contains.
    pub(super) fn line(&mut self, indent: usize, text: impl AsRef<str>) {
        let text = escape_control_chars(text.as_ref()).replace(['\u{2028}', '\u{2029}'], " ");
        self.text.extend([&" ".repeat(indent), &text, "\n"]);
    }

    /// Writes a line, marked if there is a `guess` that explains it.
    pub(super) fn line_with_guess(
        &mut self,
        indent: usize,
        text: impl AsRef<str>,
        guess: Option<&str>,
    ) {
        self.marks += usize::from(guess.is_some());
        let mark = guess.map_or_default(|reason| format!("  # GUESS: {reason}"));
        self.line(indent, format!("{}{mark}", text.as_ref()));
    }

    /// Writes a setting as a comment, for the user to complete.
    pub(super) fn write_todo_setting(&mut self, indent: usize, task: &str, setting: &str) {
        self.marks += 1;
        self.line(indent, format!("# TODO: {task}"));
        self.line(indent, format!("# {setting}"));
    }
}

/// A string, quoted unless YAML reads it back unchanged in any position.
pub(super) fn yaml_scalar(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-@".contains(c))
        && serde_yaml::from_str::<serde_yaml::Value>(text).is_ok_and(|value| value.is_string());
    if is_plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

pub(super) fn path_scalar(path: &Path) -> String {
    yaml_scalar(&path.to_string_lossy())
}
