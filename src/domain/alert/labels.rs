//! Label sets and Alertmanager matchers.
//!
//! A label set is a single allocation, sorted by name, so that a million alerts stay small. Labels are only compared,
//! and are never used as a command, path or pattern.

use std::{borrow::Cow, collections::BTreeMap, fmt, sync::Arc};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
};

pub use super::pattern::LARGE_PATTERNS_MAX;
use super::{packed, pattern::PatternCompiler};

/// The initial capacity for a packed label set, which is enough for most sets.
const PACKED_INITIAL_CAPACITY: usize = 256;

/// The overhead of an `Arc` allocation: two reference counts and the allocator's header.
const ARC_OVERHEAD_BYTES: usize = 24;

/// A set of labels, sorted by name. As in Prometheus, a label with an empty value is omitted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Labels {
    /// The labels in the [`packed`] encoding. Equal sets have equal encodings.
    packed: Arc<str>,
}

impl Default for Labels {
    fn default() -> Self {
        Self { packed: "".into() }
    }
}

impl Labels {
    /// Sorts the labels by name and drops empty values. If a name is repeated, the last value wins.
    pub fn new<N: AsRef<str>, V: AsRef<str>>(pairs: impl IntoIterator<Item = (N, V)>) -> Self {
        let mut builder = Builder::default();
        for (name, value) in pairs {
            builder.push(name, value.as_ref());
        }
        builder.finish()
    }

    /// Decodes the output of [`Self::packed`]. Returns `None` for any other string.
    pub(super) fn unpack(text: &str) -> Option<Self> {
        Some(Self::new(packed::PackedLabelReader::new(text)))
            .filter(|labels| *labels.packed == *text)
    }

    /// The packed encoding, which is used both in memory and on disk.
    pub(super) fn packed(&self) -> &str {
        &self.packed
    }

    /// The name and value pairs, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        packed::PackedLabelReader::new(&self.packed)
    }

    /// The value of a label, or `""` if it is missing, as in Prometheus.
    pub fn get(&self, name: &str) -> &str {
        self.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value)
    }

    /// The number of labels.
    pub fn len(&self) -> usize {
        self.iter().count()
    }

    /// The memory used, including allocator overhead.
    pub fn bytes(&self) -> usize {
        ARC_OVERHEAD_BYTES + self.packed.len()
    }

    pub fn is_empty(&self) -> bool {
        self.packed.is_empty()
    }
}

/// Builds a label set incrementally, with the same result as [`Labels::new`].
#[derive(Debug)]
pub struct Builder<N> {
    text: String,
    last: Option<N>,
    /// Whether the labels so far are sorted, unique and non-empty, as those from senders and the store usually are.
    is_normalized: bool,
}

impl<N> Default for Builder<N> {
    fn default() -> Self {
        Self {
            text: String::with_capacity(PACKED_INITIAL_CAPACITY),
            last: None,
            is_normalized: true,
        }
    }
}

impl<N: AsRef<str>> Builder<N> {
    /// Adds a label.
    pub fn push(&mut self, name: N, value: &str) {
        // serde_json treats keys with this prefix specially, so a journal record with one could not be read back.
        if name.as_ref().starts_with("$serde_json::") {
            return;
        }
        // Names usually differ in the first byte, so a bytewise comparison is cheaper than calling `memcmp`.
        let sorts_after = |last: &N| last.as_ref().bytes().lt(name.as_ref().bytes());
        self.is_normalized &= !value.is_empty() && self.last.as_ref().is_none_or(sorts_after);
        packed::push_label(&mut self.text, name.as_ref(), value);
        self.last = Some(name);
    }

    /// Returns the label set, sorted and deduplicated.
    pub fn finish(self) -> Labels {
        if self.is_normalized {
            return Labels { packed: self.text.into() };
        }
        let mut by_name = BTreeMap::new();
        by_name.extend(packed::PackedLabelReader::new(&self.text));
        let mut text = String::with_capacity(self.text.len());
        for (name, value) in by_name.into_iter().filter(|(_, value)| !value.is_empty()) {
            packed::push_label(&mut text, name, value);
        }
        Labels { packed: text.into() }
    }
}

impl fmt::Display for Labels {
    /// `{alertname="X", node="n1"}`, values quoted and escaped as Prometheus writes them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (index, (name, value)) in self.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{name}={value:?}")?;
        }
        f.write_str("}")
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct LabelPairsVisitor;
        impl<'de> Visitor<'de> for LabelPairsVisitor {
            type Value = Labels;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("label names and values")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Labels, A::Error> {
                let mut builder = Builder::default();
                while let Some((BorrowedString(name), BorrowedString(value))) = map.next_entry()? {
                    builder.push(name, &value);
                }
                Ok(builder.finish())
            }
        }
        from.deserialize_map(LabelPairsVisitor)
    }
}

/// A string that borrows from the input where possible.
#[derive(Deserialize)]
struct BorrowedString<'a>(#[serde(borrow)] Cow<'a, str>);

/// The fingerprint used by Prometheus and Alertmanager: 64-bit FNV-1a over the sorted names and values, each followed
/// by the byte 255. It is not collision-resistant.
pub fn fingerprint(labels: &Labels) -> u64 {
    const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01b3;
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    let part = |hash: u64, part: &str| step(part.bytes().fold(hash, step), 0xff);
    labels.iter().fold(FNV_OFFSET_BASIS, |hash, (name, value)| part(part(hash, name), value))
}

/// A single Alertmanager matcher.
#[derive(Clone, Debug)]
struct Matcher {
    name: String,
    negated: bool,
    test: MatcherValue,
}

impl Matcher {
    fn accepts_value(&self, value: &str) -> bool {
        let hit = match &self.test {
            MatcherValue::Equal(wanted) => wanted == value,
            MatcherValue::Pattern(pattern, _) => pattern.is_match(value),
        };
        hit != self.negated
    }

    fn is_contradicted_by(&self, value: &str) -> bool {
        !value.is_empty() && !self.accepts_value(value)
    }
}

#[derive(Clone, Debug)]
enum MatcherValue {
    Equal(String),
    /// A compiled regular expression and its source.
    Pattern(regex::Regex, Box<str>),
}

/// A list of matchers that must all match, such as `{alertname=~"etcd.*", pod=""}`. Patterns are anchored, and a
/// missing label counts as empty.
#[derive(Clone, Debug)]
pub struct Matchers {
    all: Vec<Matcher>,
    /// Further matchers, which a missing label satisfies. Only [`Self::matches`] and [`Self::allows`] test them.
    if_present: Vec<Matcher>,
    text: String,
}

impl Matchers {
    /// Parses the `{name="value", …}` syntax.
    pub fn parse(text: &str) -> Result<Self, MatcherError> {
        let mut parser = MatcherParser { text, at: 0, patterns: PatternCompiler::default() };
        parser.skip_whitespace();
        parser.expect('{')?;
        let mut all = Vec::new();
        loop {
            parser.skip_whitespace();
            if parser.eat('}') {
                break;
            }
            all.push(parser.parse_matcher()?);
            parser.skip_whitespace();
            if !parser.eat(',') {
                parser.expect('}')?;
                break;
            }
        }
        parser.skip_whitespace();
        if parser.at != text.len() {
            return Err(parser.error_here("unexpected text after `}`"));
        }
        Ok(Self { all, if_present: Vec::new(), text: text.to_owned() })
    }

    /// Whether the list requires no label, like `{}`.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Matchers that every label set satisfies, unless one of its labels contradicts this list.
    #[must_use]
    pub fn unless_contradicted(&self) -> Self {
        Self { all: Vec::new(), if_present: self.all.clone(), text: "{}".into() }
    }

    /// Whether [`Self::equalities`] covers every matcher.
    pub fn has_only_equalities(&self) -> bool {
        self.equalities().count() == self.all.len()
    }

    /// The name and value of each `=` matcher. Empty values are left out, because a missing label satisfies them.
    pub fn equalities(&self) -> impl Iterator<Item = (&str, &str)> {
        self.all.iter().filter_map(|matcher| match &matcher.test {
            MatcherValue::Equal(value) if !matcher.negated && !value.is_empty() => {
                Some((matcher.name.as_str(), value.as_str()))
            }
            MatcherValue::Equal(_) | MatcherValue::Pattern(..) => None,
        })
    }

    /// Each matcher as `(name, value, is_regex, is_negated)`.
    pub fn as_tuples(&self) -> impl Iterator<Item = (&str, &str, bool, bool)> {
        self.all.iter().map(|Matcher { name, negated, test }| match test {
            MatcherValue::Equal(value) => (name.as_str(), value.as_str(), false, *negated),
            MatcherValue::Pattern(_, text) => (name.as_str(), &**text, true, *negated),
        })
    }

    /// The label names that the matchers test.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(|matcher| matcher.name.as_str())
    }

    /// The value that an `=` matcher requires for the label `name`. It may be empty.
    pub fn required_value(&self, name: &str) -> Option<&str> {
        let mut on_label =
            self.all.iter().filter(|matcher| matcher.name == name && !matcher.negated);
        on_label.find_map(|matcher| match &matcher.test {
            MatcherValue::Equal(value) => Some(value.as_str()),
            MatcherValue::Pattern(..) => None,
        })
    }

    /// Matchers that no label set satisfies.
    pub fn none() -> Self {
        let never = "{__name__=\"\", __name__!=\"\"}";
        Self::parse(never).expect("it is well formed")
    }

    /// Whether every matcher matches.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.all.iter().all(|matcher| matcher.accepts_value(labels.get(&matcher.name)))
            && !self.if_present.iter().any(|it| it.is_contradicted_by(labels.get(&it.name)))
    }

    /// Whether the matchers on the label `name` accept `value`. Other labels are ignored.
    pub fn allows(&self, name: &str, value: &str) -> bool {
        self.all.iter().all(|matcher| matcher.name != name || matcher.accepts_value(value))
            && !self.if_present.iter().any(|it| it.name == name && it.is_contradicted_by(value))
    }

    /// Whether a label is present with a value that the list does not accept.
    pub fn is_contradicted_by(&self, name: &str, value: &str) -> bool {
        self.all.iter().any(|matcher| matcher.name == name && matcher.is_contradicted_by(value))
    }
}

impl fmt::Display for Matchers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A syntax error in a matcher list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct MatcherError {
    /// A description of the error.
    pub message: String,
    /// The byte offset of the error.
    pub at: usize,
}

struct MatcherParser<'t> {
    text: &'t str,
    at: usize,
    patterns: PatternCompiler,
}

impl MatcherParser<'_> {
    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    fn error_here(&self, message: impl Into<String>) -> MatcherError {
        MatcherError { message: message.into(), at: self.at }
    }

    fn skip_whitespace(&mut self) {
        self.at += self.rest().len() - self.rest().trim_start().len();
    }

    fn eat(&mut self, wanted: char) -> bool {
        let hit = self.rest().starts_with(wanted);
        if hit {
            self.at += wanted.len_utf8();
        }
        hit
    }

    fn expect(&mut self, wanted: char) -> Result<(), MatcherError> {
        if self.eat(wanted) {
            Ok(())
        } else {
            Err(self.error_here(format!("`{wanted}` was expected here")))
        }
    }

    fn parse_matcher(&mut self) -> Result<Matcher, MatcherError> {
        let name = self.parse_label_name()?;
        self.skip_whitespace();
        let operators =
            [("=~", false, true), ("!~", true, true), ("!=", true, false), ("=", false, false)];
        let operator = operators.iter().find(|(sign, ..)| self.rest().starts_with(sign));
        let Some((sign, negated, is_pattern)) = operator else {
            return Err(self.error_here("one of `=`, `!=`, `=~`, `!~` was expected here"));
        };
        self.at += sign.len();
        self.skip_whitespace();
        let start = self.at;
        let value = self.parse_quoted()?;
        let test = if *is_pattern {
            let compiled = self.patterns.compile(&value);
            MatcherValue::Pattern(
                compiled.map_err(|message| MatcherError { message, at: start })?,
                value.into(),
            )
        } else {
            MatcherValue::Equal(value)
        };
        Ok(Matcher { name, negated: *negated, test })
    }

    /// A plain label name, or a quoted one (UTF-8 names).
    fn parse_label_name(&mut self) -> Result<String, MatcherError> {
        if self.rest().starts_with('"') {
            return self.parse_quoted();
        }
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
        let end = self.rest().find(|c| !plain(c)).unwrap_or(self.rest().len());
        if end == 0 || self.rest().starts_with(|c: char| c.is_ascii_digit()) {
            return Err(self.error_here("a label name was expected here"));
        }
        let name = self.rest()[..end].to_owned();
        self.at += end;
        Ok(name)
    }

    fn parse_quoted(&mut self) -> Result<String, MatcherError> {
        self.expect('"')?;
        let start = self.at;
        let mut value = String::new();
        let mut escaped = false;
        for (index, c) in self.rest().char_indices() {
            match (escaped, c) {
                (true, 'n') => value.push('\n'),
                (true, '"' | '\\') => value.push(c),
                (true, _) => value.extend(['\\', c]),
                (false, '\\') => {}
                (false, '"') => {
                    self.at = start + index + 1;
                    return Ok(value);
                }
                (false, _) => value.push(c),
            }
            escaped = !escaped && c == '\\';
        }
        Err(MatcherError { message: "unterminated string".into(), at: start - 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_labels_and_drops_empty_values() {
        let labels = Labels::new([("b", "2"), ("a", "1"), ("c", ""), ("b", "3")]);
        assert_eq!(labels.to_string(), r#"{a="1", b="3"}"#);
        assert_eq!((labels.get("b"), labels.get("c"), labels.get("x")), ("3", "", ""));
        assert_eq!(labels, Labels::new([("b", "3"), ("a", "1")]));
        let back: Labels = serde_json::from_str(&serde_json::to_string(&labels).unwrap()).unwrap();
        assert_eq!(back, labels);
    }

    #[track_caller]
    fn assert_match_result(matchers: &str, labels: &[(&str, &str)], expected: bool) {
        let labels = Labels::new(labels.iter().copied());
        assert_eq!(
            Matchers::parse(matchers).unwrap().matches(&labels),
            expected,
            "{matchers} {labels}"
        );
    }

    #[test]
    fn matchers_follow_alertmanager_semantics() {
        let alert = [("alertname", "etcdNoLeader"), ("job", "etcd")];
        assert_match_result(r#"{alertname="etcdNoLeader", pod=""}"#, &alert, true);
        assert_match_result(r#"{alertname=~"etcdNo"}"#, &alert, false);
        assert_match_result(r#"{alertname=~"etcdNoLeader|etcdMembersDown",}"#, &alert, true);
        assert_match_result(r#"{alertname!~"etcd.*"}"#, &alert, false);
        assert_match_result(r#"{node!=""}"#, &alert, false);
        assert_match_result(r#"{ "job" != "x" }"#, &alert, true);
        assert_match_result("{}", &alert, true);
        assert_match_result(r#"{a="x\n\"\\"}"#, &[("a", "x\n\"\\")], true);
    }

    #[test]
    fn allows_ignores_other_labels() {
        let allows = |text: &str| Matchers::parse(text).unwrap().allows("alertname", "A");
        assert!(allows(r#"{alertname=~"A|B", node!=""}"#) && allows(r#"{job="etcd"}"#));
        assert!(!allows(r#"{alertname="B"}"#) && !allows(r#"{alertname=~".+", alertname!="A"}"#));
    }

    #[test]
    fn only_present_labels_contradict() {
        let selector = Matchers::parse(r#"{cluster=~"prod.*", env!="test"}"#).unwrap();
        let lenient = selector.unless_contradicted();
        for (name, value, contradicts) in [
            ("cluster", "prod-1", false),
            ("cluster", "", false),
            ("job", "staging", false),
            ("cluster", "staging", true),
            ("env", "test", true),
        ] {
            assert_eq!(selector.is_contradicted_by(name, value), contradicts, "{name}={value}");
            assert_eq!(lenient.allows(name, value), !contradicts, "{name}={value}");
            assert_eq!(lenient.matches(&Labels::new([(name, value)])), !contradicts);
        }
    }

    #[test]
    fn pattern_count_is_limited() {
        let parse = |count| Matchers::parse(&format!("{{{}}}", r#"a=~"x",b="y","#.repeat(count)));
        assert!(parse(1000).is_ok());
        assert!(parse(1001).unwrap_err().message.contains("more than 1000 patterns"));
    }

    #[test]
    fn matcher_errors_report_offset() {
        for (text, at) in [
            ("", 0),
            ("{a}", 2),
            (r#"{a="x""#, 6),
            (r"{a=x}", 3),
            (r#"{a=~"("}"#, 4),
            (r#"{a="x} "#, 3),
            ("{1a=\"\"}", 1),
            ("{} x", 3),
        ] {
            assert_eq!(Matchers::parse(text).unwrap_err().at, at, "{text}");
        }
    }
}
