//! Reads typed values from YAML nodes. A map is consumed key by key, and leftover keys are reported as unknown.
//!
//! Every reader reports problems to a [`DiagnosticSink`] and continues, so that one pass finds all problems of a file.
//! A reader's `None` means *absent or already reported*.

use std::{cell::OnceCell, collections::BTreeMap, ops::Range, path::Path, time::Duration};

use super::{Key, Node, ScalarValue, YamlValue, locate};
use crate::{
    base::time::{DurationError, format_duration, parse_duration},
    rules::{
        codes::{self, Code},
        diagnostic::{Diagnostic, LineIndex, Severity},
        expr::{CompileProblem, nearest_name},
        secrets::mask,
    },
};

/// Collects the problems of one file.
#[derive(Debug)]
pub struct DiagnosticSink<'t> {
    file: &'t str,
    text: &'t str,
    folder: &'t Path,
    lines: OnceCell<LineIndex<'t>>,
    found: Vec<Diagnostic>,
    /// The offset of each unknown key, and that of its map.
    unknown_keys: Vec<(usize, usize)>,
    /// The bytes that replacing `let` names has produced for this file.
    pub(crate) substituted_bytes: usize,
}

impl<'t> DiagnosticSink<'t> {
    /// Creates a sink for a file, given its display name and contents.
    pub fn new(file: &'t str, text: &'t str) -> Self {
        let folder = Path::new(file).parent().unwrap_or(Path::new(""));
        Self {
            file,
            text,
            folder,
            lines: OnceCell::new(),
            found: Vec::new(),
            unknown_keys: Vec::new(),
            substituted_bytes: 0,
        }
    }

    /// Sets the folder at which the file's relative paths start. By default, it is the one in the file's name.
    #[must_use]
    pub fn in_folder(self, folder: &'t Path) -> Self {
        Self { folder, ..self }
    }

    /// The folder at which the file's relative paths start.
    pub fn folder(&self) -> &'t Path {
        self.folder
    }

    /// The file's text.
    pub fn text(&self) -> &'t str {
        self.text
    }

    /// The file's name.
    pub fn file(&self) -> &'t str {
        self.file
    }

    /// Line and column of a byte offset.
    fn position(&self, offset: usize) -> (usize, usize) {
        self.lines.get_or_init(|| LineIndex::from_text(self.text)).position(offset)
    }

    /// Reports a problem.
    pub fn add(&mut self, code: &'static Code, span: &Range<usize>, message: impl Into<String>) {
        self.push(code, span, message.into(), None);
    }

    /// Reports a problem with a suggested fix.
    pub fn add_help(
        &mut self,
        code: &'static Code,
        span: &Range<usize>,
        message: impl Into<String>,
        help: impl Into<String>,
    ) {
        self.push(code, span, message.into(), Some(help.into()));
    }

    /// Reports a problem with an optional suggested fix.
    #[expect(clippy::needless_pass_by_value, reason = "the signature is released")]
    pub fn push(
        &mut self,
        code: &'static Code,
        span: &Range<usize>,
        message: String,
        help: Option<String>,
    ) {
        let (line, column) = self.position(span.start);
        self.found.push(Diagnostic {
            id: code.id,
            severity: code.severity,
            message: mask(&message),
            file: self.file.to_owned(),
            span: span.clone(),
            line,
            column,
            help: help.as_deref().map(mask),
            meant_key: None,
        });
    }

    /// Reports the compile errors of the expression or template in `node`.
    pub fn add_expression_errors(&mut self, node: &Node, problems: Vec<CompileProblem>) {
        for problem in problems {
            let span = locate(self.text, node, &problem.span);
            self.push(&codes::BAD_EXPRESSION, &span, problem.message, problem.help);
        }
    }

    /// Adds the problems that another sink has collected for the same file.
    pub(crate) fn append(&mut self, other: DiagnosticSink<'_>) {
        self.found.extend(other.found);
        self.unknown_keys.extend(other.unknown_keys);
    }

    /// The number of problems so far, including warnings.
    pub fn count(&self) -> usize {
        self.found.len()
    }

    /// The number of errors so far, excluding warnings.
    pub fn error_count(&self) -> usize {
        self.found.iter().filter(|found| found.severity == Severity::Error).count()
    }

    /// Turns the errors with these codes into warnings, among the problems after the first `count`. Returns whether
    /// there were any.
    pub fn downgrade_since(&mut self, count: usize, codes: &[&Code]) -> bool {
        let recent = self.found.iter_mut().skip(count);
        let matching = recent.filter(|found| codes.iter().any(|code| code.id == found.id));
        matching.fold(false, |_, found| {
            found.severity = Severity::Warning;
            true
        })
    }

    /// Returns all problems, sorted by position and without duplicates.
    pub fn finish(mut self) -> Vec<Diagnostic> {
        self.found.sort_by_key(|found| (found.span.start, found.id));
        self.found.dedup();
        self.drop_keys_missing_by_typo();
        // Drop the warning that a value such as `$HOME` is not expanded, if the same value also has an error.
        let errors = self.found.iter().filter(|found| found.severity == Severity::Error);
        let error_offsets: Vec<usize> = errors.map(|found| found.span.start).collect();
        self.found.retain(|found| {
            found.id != codes::NOT_EXPANDED.id || !error_offsets.contains(&found.span.start)
        });
        self.found
    }

    /// Drops the errors about a map's missing keys that a misspelt key in that map can explain.
    fn drop_keys_missing_by_typo(&mut self) {
        let maps: BTreeMap<usize, usize> = self.unknown_keys.iter().copied().collect();
        let mut meant_by_map: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for found in self.found.iter().filter(|found| found.severity == Severity::Error) {
            if found.id == codes::UNKNOWN_KEY.id
                && let Some((map, meant)) = maps.get(&found.span.start).zip(found.meant_key.clone())
            {
                meant_by_map.entry(*map).or_default().push(meant);
            }
        }
        self.found.retain(|found| {
            let is_explained = meant_by_map.get(&found.span.start).is_some_and(|meant| {
                found.meant_key.as_ref().is_none_or(|missing| meant.contains(missing))
            });
            found.id != codes::MISSING_KEY.id || !is_explained
        });
    }

    /// Reports that `node` has the wrong type, unless it is empty because of a tag or alias error that was already
    /// reported.
    pub fn report_wrong_type(&mut self, node: &Node, what: &str) {
        let (line, _) = self.position(node.span.start);
        let tag_or_alias_codes = [codes::TAG.id, codes::ALIAS.id];
        if node.is_null()
            && self
                .found
                .iter()
                .any(|found| found.line == line && tag_or_alias_codes.contains(&found.id))
        {
            return;
        }
        let message = format!("{what} was expected here, not {}", node.type_description());
        self.add(&codes::WRONG_TYPE, &first_line_span(self.text, &node.span), message);
    }
}

/// The first line of a span. Highlighting a whole multi-line map would not help the reader.
pub fn first_line_span(text: &str, span: &Range<usize>) -> Range<usize> {
    let shown = text.get(span.clone()).unwrap_or("");
    let end = shown.find('\n').unwrap_or(shown.len());
    span.start..span.start + shown[..end].trim_end().len()
}

/// The allowed range of a number or duration.
pub type Bounds<T> = std::ops::RangeInclusive<T>;

/// A reader that consumes the keys of a map one by one.
#[derive(Debug)]
pub struct MapReader<'n> {
    /// The span of the whole map.
    pub span: Range<usize>,
    pairs: Vec<Option<(&'n Key, &'n Node)>>,
    requested_keys: Vec<&'static str>,
}

impl<'n> MapReader<'n> {
    /// Starts reading a map. Reports an error if `node` is not one.
    pub fn of(node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<Self> {
        match &node.kind {
            YamlValue::Map(pairs) => Some(Self {
                span: node.span.clone(),
                pairs: pairs.iter().map(|(key, node)| Some((key, node))).collect(),
                requested_keys: Vec::new(),
            }),
            YamlValue::Scalar(..) | YamlValue::Seq(_) => {
                sink.report_wrong_type(node, "a map");
                None
            }
        }
    }

    /// Takes the key and value of the entry `name`.
    pub fn entry(&mut self, name: &'static str) -> Option<(&'n Key, &'n Node)> {
        self.requested_keys.push(name);
        let at =
            self.pairs.iter().position(|pair| pair.is_some_and(|(key, _)| key.name == name))?;
        self.pairs[at].take()
    }

    /// Takes the value of an optional key.
    pub fn get(&mut self, name: &'static str) -> Option<&'n Node> {
        self.entry(name).map(|(_, node)| node)
    }

    /// Takes the value of a required key, and reports an error if it is missing.
    pub fn require(
        &mut self,
        name: &'static str,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<&'n Node> {
        let found = self.get(name);
        if found.is_none() {
            let at = first_line_span(sink.text, &self.span);
            sink.add(&codes::MISSING_KEY, &at, format!("`{name}` is missing here"));
            if let Some(reported) = sink.found.last_mut() {
                reported.meant_key = Some(name.into());
            }
        }
        found
    }

    /// Takes all remaining entries.
    pub fn take_remaining(&mut self) -> Vec<(&'n Key, &'n Node)> {
        self.pairs.iter_mut().filter_map(Option::take).collect()
    }

    /// The key names requested so far.
    pub fn requested_keys(&self) -> &[&'static str] {
        &self.requested_keys
    }

    /// Reports any of these reserved keys as not supported yet.
    pub fn reject_unsupported(&mut self, names: &[&'static str], sink: &mut DiagnosticSink<'_>) {
        for name in names {
            if let Some((key, _)) = self.entry(name) {
                sink.add(
                    &codes::NOT_SUPPORTED,
                    &key.span,
                    format!("`{name}` is not supported yet"),
                );
            }
        }
    }

    /// Reports each remaining key as unknown.
    pub fn finish(mut self, sink: &mut DiagnosticSink<'_>) {
        for (key, _) in self.take_remaining() {
            report_unknown_key(key, &self.requested_keys, sink);
            sink.unknown_keys.push((key.span.start, self.span.start));
        }
    }
}

/// Reports an unknown key, and suggests the nearest known one.
pub fn report_unknown_key(key: &Key, known: &[&str], sink: &mut DiagnosticSink<'_>) {
    let message = format!("unknown key `{}`", key.name);
    let quote_on_hint = (key.name == "true" && known.contains(&"on"))
        .then(|| "YAML 1.1 tools convert the key `on` to `true`: quote it as \"on\"".to_owned());
    sink.push(&codes::UNKNOWN_KEY, &key.span, message, quote_on_hint.or(suggest(&key.name, known)));
    if let Some(reported) = sink.found.last_mut().filter(|it| it.span == key.span) {
        reported.meant_key = nearest_name(&key.name, known.iter().copied()).map(Into::into);
    }
}

/// A "did you mean" hint if a name is close to `got`, or else a list of the valid names.
pub fn suggest(got: &str, known: &[&str]) -> Option<String> {
    if let Some(name) = nearest_name(got, known.iter().copied()) {
        return Some(format!("did you mean `{name}`?"));
    }
    (!known.is_empty()).then(|| format!("expected one of: {}", known.join(", ")))
}

/// Reads a string. Any other type, including a number or boolean, is reported.
pub fn text<'n>(node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<&'n str> {
    let found = node.as_str();
    if found.is_none() {
        sink.report_wrong_type(node, "a string");
    }
    found
}

/// Reads a string that must be one of `words`.
pub fn read_keyword<'w>(
    node: &Node,
    words: &[&'w str],
    sink: &mut DiagnosticSink<'_>,
) -> Option<&'w str> {
    let got = text(node, sink)?;
    let found = words.iter().find(|word| **word == got).copied();
    if found.is_none() {
        let message = format!("`{got}` is not a valid value here");
        sink.push(&codes::NOT_A_WORD, &node.span, message, suggest(got, words));
    }
    found
}

/// Reads an integer within `bounds`.
pub fn int(node: &Node, bounds: &Bounds<i64>, sink: &mut DiagnosticSink<'_>) -> Option<i64> {
    let YamlValue::Scalar(ScalarValue::Int(got), _) = node.kind else {
        sink.report_wrong_type(node, "an integer");
        return None;
    };
    if !bounds.contains(&got) {
        let message = format!("{got} is not between {} and {}", bounds.start(), bounds.end());
        sink.add(&codes::OUT_OF_RANGE, &node.span, message);
        return None;
    }
    Some(got)
}

/// Reads a `u32` within `bounds`.
pub fn count(node: &Node, bounds: &Bounds<u32>, sink: &mut DiagnosticSink<'_>) -> Option<u32> {
    let wide = i64::from(*bounds.start())..=i64::from(*bounds.end());
    int(node, &wide, sink).and_then(|got| u32::try_from(got).ok())
}

/// Reads an integer or decimal number within `bounds`.
pub fn number(node: &Node, bounds: &Bounds<f64>, sink: &mut DiagnosticSink<'_>) -> Option<f64> {
    let got = match node.kind {
        #[expect(clippy::cast_precision_loss, reason = "numbers beyond 2^53 are out of all bounds")]
        YamlValue::Scalar(ScalarValue::Int(got), _) => got as f64,
        YamlValue::Scalar(ScalarValue::Float(got), _) => got,
        YamlValue::Scalar(..) | YamlValue::Seq(_) | YamlValue::Map(_) => {
            sink.report_wrong_type(node, "a number");
            return None;
        }
    };
    if !bounds.contains(&got) {
        let message = format!("{got} is not between {} and {}", bounds.start(), bounds.end());
        sink.add(&codes::OUT_OF_RANGE, &node.span, message);
        return None;
    }
    Some(got)
}

/// Reads a boolean.
pub fn boolean(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<bool> {
    if let YamlValue::Scalar(ScalarValue::Bool(got), _) = node.kind {
        return Some(got);
    }
    sink.report_wrong_type(node, "`true` or `false`");
    None
}

/// Reads a duration within `bounds`.
pub fn duration(
    node: &Node,
    bounds: &Bounds<Duration>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Duration> {
    let Some(got) = node.as_str() else {
        sink.report_wrong_type(node, "a duration such as 90s or 1h30m");
        return None;
    };
    let span = match parse_duration(got) {
        Ok(span) => Some(span),
        Err(DurationError::TooLong(_)) => None,
        Err(DurationError::Syntax(_)) => {
            let message = format!("`{got}` is not a duration");
            let help = "use integers with units, such as 1d2h3m4s5ms";
            sink.add_help(&codes::BAD_UNIT, &node.span, message, help);
            return None;
        }
    };
    let within = span.filter(|span| bounds.contains(span));
    if within.is_none() {
        let (low, high) = (format_duration(*bounds.start()), format_duration(*bounds.end()));
        let message = format!("{got} is not between {low} and {high}");
        sink.add(&codes::OUT_OF_RANGE, &node.span, message);
    }
    within
}

/// Reads a list. Any other type is reported.
pub fn list<'n>(node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<&'n [Node]> {
    match &node.kind {
        YamlValue::Seq(items) => Some(items),
        YamlValue::Scalar(..) | YamlValue::Map(_) => {
            sink.report_wrong_type(node, "a list");
            None
        }
    }
}

/// Reads a list of strings.
pub fn read_string_list(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Vec<String>> {
    let items = list(node, sink)?;
    let read: Vec<_> = items.iter().map(|item| text(item, sink).map(str::to_owned)).collect();
    read.into_iter().collect()
}

/// A naming convention for identifiers in rule files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamingConvention {
    /// `[a-z][a-z0-9_]*`: steps, signals, parameters.
    Snake,
    /// `[a-z][a-z0-9-]*`: playbooks, responses, clusters.
    Kebab,
}

impl NamingConvention {
    /// Whether `name` follows the convention and has at most 63 characters, like a DNS label.
    pub fn fits(self, name: &str) -> bool {
        let separator = match self {
            Self::Snake => '_',
            Self::Kebab => '-',
        };
        name.len() <= 63
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == separator)
    }

    /// The regular expression equivalent to `fits`, for JSON Schemas.
    pub fn pattern(self) -> &'static str {
        match self {
            Self::Snake => "^[a-z][a-z0-9_]{0,62}$",
            Self::Kebab => "^[a-z][a-z0-9-]{0,62}$",
        }
    }

    /// Whether `name` is valid. Reports an error if it is not.
    pub fn check(self, name: &str, span: &Range<usize>, sink: &mut DiagnosticSink<'_>) -> bool {
        let fits = self.fits(name);
        if !fits {
            let separator = match self {
                Self::Snake => "_",
                Self::Kebab => "-",
            };
            let message = format!("`{name}` is not a valid name");
            let help = format!(
                "use up to 63 characters from a-z, 0-9 and `{separator}`, starting with a letter"
            );
            sink.add_help(&codes::BAD_NAME, span, message, help);
        }
        fits
    }

    /// Reads a string that must be a valid name.
    pub fn read<'n>(self, node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<&'n str> {
        let name = text(node, sink)?;
        self.check(name, &node.span, sink).then_some(name)
    }
}
