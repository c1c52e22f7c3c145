//! Builds [`Node`]s from the YAML parser's events, and collects problems.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use granit_parser::{Event, Parser, ScalarStyle, Span};

use super::{
    DEPTH_MAX, Document, FILE_BYTES_MAX, Key, NODES_MAX, Node, ScalarValue, Style, YamlValue,
    hints::{self, SyntaxMistake},
    scalar,
};
use crate::rules::{
    codes::{self, Code},
    diagnostic::LineIndex,
};

/// A YAML problem that has no file name yet: its code, span, message and help.
pub type YamlProblem = (&'static Code, Range<usize>, String, Option<String>);

/// The maximum number of likely causes that are reported for a syntax error.
const MISTAKES_MAX: usize = 100;

/// Parses all documents in `text`. Returns those that could be read and are not empty, and the problems found.
pub fn documents(text: &str) -> (Vec<Document>, Vec<YamlProblem>) {
    documents_with_scaled_limits(text, 1)
}

/// Like [`documents`], with size limits that are `scale` times the usual ones.
pub fn documents_with_scaled_limits(text: &str, scale: usize) -> (Vec<Document>, Vec<YamlProblem>) {
    let limit = FILE_BYTES_MAX * scale;
    if text.len() > limit {
        let message = format!("the file is too large: {} bytes, the limit is {limit}", text.len());
        return (Vec::new(), vec![(&codes::TOO_LARGE, 0..0, message, None)]);
    }
    let mut builder = YamlTreeBuilder { text, scale, ..YamlTreeBuilder::default() };
    for event in Parser::new_from_str(text) {
        let may_continue = match event {
            Ok((event, span)) => builder.handle_event(event, &span),
            Err(error) => {
                let at = error.marker().byte_offset().unwrap_or(0).min(text.len());
                builder.report_syntax_error(at, &error.info());
                false
            }
        };
        if !may_continue {
            break;
        }
    }
    (builder.documents, builder.problems)
}

#[derive(Default)]
struct YamlTreeBuilder<'t> {
    text: &'t str,
    documents: Vec<Document>,
    problems: Vec<YamlProblem>,
    open_collections: Vec<OpenCollection>,
    root: Option<Node>,
    document_start: usize,
    /// The multiplier of the size limits.
    scale: usize,
    /// The number of values so far. An alias counts as all the values that it expands to.
    value_count: usize,
    /// Bytes of text that aliases have copied.
    alias_bytes: usize,
    /// The anchor of each open list or map; 0 for none.
    open_anchors: Vec<usize>,
    anchors: BTreeMap<usize, Node>,
    /// Built when the first duplicate key is reported.
    lines: Option<LineIndex<'t>>,
}

// A key that only holds an anchor, such as `x-host`, gets no special treatment and is rejected as unknown.
/// The internal name of YAML's merge key, `<<`. It cannot collide with another key, because NUL is not valid in YAML
/// text.
const MERGE_KEY: &str = "\0<<";

/// The size of a value, for limiting alias expansion.
#[derive(Default)]
struct NodeSize {
    values: usize,
    bytes: usize,
    depth: usize,
}

impl NodeSize {
    fn of(node: &Node) -> Self {
        let mut size = Self { values: 1, ..Self::default() };
        let mut add = |key: usize, child: &Node| {
            let child = Self::of(child);
            size.values += child.values;
            size.bytes += key + child.bytes;
            size.depth = size.depth.max(child.depth + 1);
        };
        match &node.kind {
            YamlValue::Scalar(..) => size.bytes = node.as_str().map_or(0, str::len),
            YamlValue::Seq(items) => items.iter().for_each(|item| add(0, item)),
            YamlValue::Map(pairs) => {
                for (key, value) in pairs {
                    add(key.name.len(), value);
                }
            }
        }
        size
    }
}

/// A list or map that is not closed yet.
enum OpenCollection {
    Seq(usize, Vec<Node>),
    Map { start: usize, pairs: Vec<(Key, Node)>, next: NextMapNode },
}

/// The role of the next node in an open map. `Value(None)` follows an invalid key.
enum NextMapNode {
    Key,
    Value(Option<Key>),
}

fn null_node(span: Range<usize>) -> Node {
    Node { span, kind: YamlValue::Scalar(ScalarValue::Null, Style::Plain) }
}

impl YamlTreeBuilder<'_> {
    /// Processes one event. Returns false if a size limit is exceeded and parsing must stop.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the parser's events are non-exhaustive")]
    fn handle_event(&mut self, event: Event<'_>, span: &Span) -> bool {
        let range = span.byte_range().unwrap_or(0..0);
        if let Some(tag) = span.tag_span().and_then(|tag| tag.byte_range()) {
            self.report_tag(tag);
        }
        let mut alias_depth = 0;
        match event {
            Event::Scalar { value, style, anchor_id: anchor, .. } => {
                let node = self.scalar_node(&value, style, range.clone());
                self.record_anchor(anchor, &node);
                self.attach_node(node);
            }
            Event::Alias { anchor_id, .. } => {
                alias_depth = self.expand_alias(anchor_id, range.clone());
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                self.open_anchors.push(anchor);
                self.open_collections.push(OpenCollection::Seq(range.start, Vec::new()));
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                self.open_anchors.push(anchor);
                self.open_collections.push(OpenCollection::Map {
                    start: range.start,
                    pairs: Vec::new(),
                    next: NextMapNode::Key,
                });
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                self.close_collection(range.end);
            }
            Event::DocumentEnd { .. } => {
                let end = range.end.max(self.document_start);
                if let Some(root) = self.root.take().filter(|root| !root.is_null()) {
                    self.documents.push(Document { span: self.document_start..end, root });
                }
                self.document_start = end;
                self.anchors.clear();
            }
            // Stream markers and comments are ignored.
            _ => {}
        }
        self.value_count += 1;
        let (values_max, bytes_max) = (NODES_MAX * self.scale, FILE_BYTES_MAX * self.scale);
        let message = if self.open_collections.len() + alias_depth > DEPTH_MAX {
            format!("nested deeper than {DEPTH_MAX} levels")
        } else if self.value_count > values_max {
            format!("the file has more than {values_max} values")
        } else if self.alias_bytes > bytes_max {
            format!("aliases expand to more than {bytes_max} bytes")
        } else {
            return true;
        };
        let at =
            range.start..range.start + usize::from(self.text.is_char_boundary(range.start + 1));
        self.problems.push((&codes::TOO_LARGE, at, message, None));
        false
    }

    fn record_anchor(&mut self, anchor: usize, node: &Node) {
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
    }

    /// Inserts a copy of an anchored value, and returns its depth. Problems in it are reported at the anchor.
    fn expand_alias(&mut self, anchor: usize, span: Range<usize>) -> usize {
        let Some(node) = self.anchors.get(&anchor).cloned() else {
            let message = "an alias must refer to a complete value earlier in the same document";
            self.problems.push((&codes::ALIAS, span.clone(), message.to_owned(), None));
            self.attach_node(null_node(span));
            return 0;
        };
        let size = NodeSize::of(&node);
        self.value_count += size.values;
        self.alias_bytes += size.bytes;
        self.attach_node(node);
        size.depth
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the parser's styles are non-exhaustive")]
    fn scalar_node(&self, value: &str, style: ScalarStyle, span: Range<usize>) -> Node {
        let style = match style {
            ScalarStyle::Plain { .. } => Style::Plain,
            ScalarStyle::SingleQuoted { .. } => Style::Single,
            ScalarStyle::DoubleQuoted { .. } => Style::Double,
            // Literal and folded.
            _ => Style::Block,
        };
        let source = self.text.get(span.clone()).unwrap_or("");
        // A block scalar is always a string, and its span excludes its header.
        let is_text =
            style == Style::Block || (style == Style::Plain && !scalar::may_be_non_string(value));
        let parsed = if is_text { None } else { scalar::parse_scalar(source) };
        let value = parsed.unwrap_or_else(|| ScalarValue::Str(value.into()));
        let end = span.start + source.trim_end().len();
        Node { kind: YamlValue::Scalar(value, style), span: span.start..end }
    }

    /// Adds a finished node to its parent as a key, value or item, or makes it the root.
    fn attach_node(&mut self, node: Node) {
        match self.open_collections.last_mut() {
            None => self.root = Some(node),
            Some(OpenCollection::Seq(_, items)) => items.push(node),
            Some(OpenCollection::Map { pairs, next, .. }) => {
                match std::mem::replace(next, NextMapNode::Key) {
                    NextMapNode::Key => {
                        *next =
                            NextMapNode::Value(node_to_key(self.text, node, &mut self.problems));
                    }
                    NextMapNode::Value(None) => {}
                    NextMapNode::Value(Some(key)) => pairs.push((key, node)),
                }
            }
        }
    }
}

/// Converts a scalar node to a map key, and reports any other node. A non-string key keeps its source text.
fn node_to_key(text: &str, node: Node, problems: &mut Vec<YamlProblem>) -> Option<Key> {
    let name = match &node.kind {
        YamlValue::Scalar(ScalarValue::Str(name), Style::Plain) if name == "<<" => {
            MERGE_KEY.to_owned()
        }
        YamlValue::Scalar(ScalarValue::Str(name), _) => name.clone(),
        YamlValue::Scalar(..) => text.get(node.span.clone()).unwrap_or("").to_owned(),
        YamlValue::Seq(_) | YamlValue::Map(_) => {
            let help = "write a plain name before the colon".to_owned();
            let message = format!("{} cannot be a key", node.type_description());
            problems.push((&codes::BAD_KEY, node.span, message, Some(help)));
            return None;
        }
    };
    Some(Key { name, span: node.span })
}

impl YamlTreeBuilder<'_> {
    fn close_collection(&mut self, end: usize) {
        let node = match self.open_collections.pop() {
            Some(OpenCollection::Seq(start, items)) => {
                Node { span: start..end, kind: YamlValue::Seq(items) }
            }
            Some(OpenCollection::Map { start, pairs, .. }) => {
                Node { span: start..end, kind: YamlValue::Map(self.resolve_merge_keys(pairs)) }
            }
            None => return,
        };
        let trimmed_len = self.text.get(node.span.clone()).map_or(0, |text| text.trim_end().len());
        let node = Node { span: node.span.start..node.span.start + trimmed_len, ..node };
        let anchor = self.open_anchors.pop().unwrap_or_default();
        self.record_anchor(anchor, &node);
        self.attach_node(node);
    }

    /// Resolves merge keys. The map's own keys win, then those of the earlier merged map.
    fn resolve_merge_keys(&mut self, pairs: Vec<(Key, Node)>) -> Vec<(Key, Node)> {
        let (merges, own): (Vec<_>, Vec<_>) =
            pairs.into_iter().partition(|(key, _)| key.name == MERGE_KEY);
        let mut pairs = self.drop_duplicate_keys(own);
        if merges.is_empty() {
            return pairs;
        }
        let mut seen: BTreeSet<String> = pairs.iter().map(|(key, _)| key.name.clone()).collect();
        for (key, value) in merges {
            let sources = if let YamlValue::Seq(items) = value.kind { items } else { vec![value] };
            for source in sources {
                if let YamlValue::Map(more) = source.kind {
                    pairs.extend(more.into_iter().filter(|(key, _)| seen.insert(key.name.clone())));
                } else {
                    let message = format!(
                        "`<<` merges a map or a list of maps, not {}",
                        source.type_description()
                    );
                    self.problems.push((&codes::ALIAS, key.span.clone(), message, None));
                }
            }
        }
        pairs
    }

    /// Reports duplicate keys, and keeps the first occurrence of each.
    fn drop_duplicate_keys(&mut self, pairs: Vec<(Key, Node)>) -> Vec<(Key, Node)> {
        let mut kept: Vec<(Key, Node)> = Vec::with_capacity(pairs.len());
        let mut seen = BTreeMap::new();
        for (key, node) in pairs {
            if let Some(first) = seen.get(&key.name) {
                let lines = self.lines.get_or_insert_with(|| LineIndex::from_text(self.text));
                let (line, _) = lines.position(*first);
                let message = format!("`{}` is given twice, first on line {line}", key.name);
                let help = "keep one of the two".to_owned();
                self.problems.push((&codes::DUPLICATE_KEY, key.span, message, Some(help)));
            } else {
                seen.insert(key.name.clone(), key.span.start);
                kept.push((key, node));
            }
        }
        kept
    }

    fn report_tag(&mut self, span: Range<usize>) {
        let message = "an unquoted `!` begins a YAML tag".to_owned();
        let help = "put the whole value in quotes: '!…'".to_owned();
        self.problems.push((&codes::TAG, span, message, Some(help)));
    }

    /// Reports a syntax error at byte `at`, or its likely cause if a known mistake is found.
    fn report_syntax_error(&mut self, at: usize, info: &str) {
        let earlier_problem_count = self.problems.len();
        for hint in hints::explain_syntax_error(self.text, at).into_iter().take(MISTAKES_MAX) {
            match hint {
                SyntaxMistake::Tag(span) => {
                    if !self.problems.iter().any(|(_, seen, ..)| seen.start == span.start) {
                        self.report_tag(span);
                    }
                }
                SyntaxMistake::Unclosed(span) => {
                    let bracket = &self.text[span.clone()];
                    let message = format!("invalid YAML: this `{bracket}` is never closed");
                    self.problems.push((&codes::NOT_YAML, span, message, None));
                }
                SyntaxMistake::Flow(span) => {
                    let message = "`${…}` is not quoted inside `{…}` or `[…]`".to_owned();
                    let help = "put it in quotes: \"${…}\"".to_owned();
                    self.problems.push((&codes::FLOW_TEMPLATE, span, message, Some(help)));
                }
            }
        }
        if self.problems.len() == earlier_problem_count {
            let mut at = at;
            while !self.text.is_char_boundary(at) {
                at -= 1;
            }
            if let Some((span, name)) = hints::find_lookalike_space(self.text, at) {
                let message = format!("invalid YAML: this is {name}");
                let help = "replace it with an ordinary space".to_owned();
                return self.problems.push((&codes::NOT_YAML, span, message, Some(help)));
            }
            let end = self.text[at..].chars().next().map_or(at, |c| at + c.len_utf8());
            self.problems.push((
                &codes::NOT_YAML,
                at..end,
                format!("invalid YAML: {info}"),
                hints::suggest_syntax_fix(self.text, at, info).map(str::to_owned),
            ));
        }
    }
}
