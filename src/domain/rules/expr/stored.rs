//! Serialisation of expressions, templates and values for stored plans.
//!
//! A plan stores the checked tree, and nothing is parsed or type-checked again. A run therefore continues after an
//! upgrade, even if the checker is stricter or the variables have changed. The tree is stored as a flat list, children
//! before parents, so that reading it needs neither a deep stack nor deeply nested JSON. The static type is not stored,
//! so a deserialised expression has [`Type::Any`].

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{
    CompiledExpr, Expr, MAX_HEIGHT, Template, Type, Value,
    ast::Op,
    template::TemplatePiece,
    tree::{ExprNode, ExprNodeKind, ExprRegex, Function, Loop, LoopKind, PathSelector, PathStep},
};

/// A flattened node: the start and end of its span, and its kind. Children are indexes into the list.
#[derive(Debug, Serialize, Deserialize)]
struct FlatNode(usize, usize, FlatNodeKind);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FlatNodeKind {
    Literal(#[serde(with = "exact")] Value),
    Now,
    Root(Arc<str>),
    Slot(usize, Arc<str>),
    Path(usize, Vec<FlatPathStep>),
    Not(usize),
    Negate(usize),
    And(usize, usize),
    Or(usize, usize),
    Choose(usize, usize, usize),
    Binary(Op, usize, usize),
    Has(usize),
    Fold(LoopKind, usize, usize, usize),
    Call(Function, Vec<usize>),
    Matches(usize, String),
    List(Vec<usize>),
    Map(Vec<(Arc<str>, usize)>),
}

#[derive(Debug, Serialize, Deserialize)]
struct FlatPathStep(usize, usize, FlatSelector);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FlatSelector {
    Field(Arc<str>),
    Index(usize),
}

/// Flattens a tree into a list, with the root last.
fn flatten(root: &ExprNode) -> Vec<FlatNode> {
    let mut out = Vec::new();
    push_flattened(root, &mut out);
    out
}

impl Expr {
    /// Whether the expression mentions this variable. The variable of a loop such as `map` does not count.
    pub(crate) fn reads_variable(&self, name: &str) -> bool {
        self.variable_uses().iter().any(|(used, _)| &**used == name)
    }

    /// Each use of a variable, with its span. The variable of a loop does not count.
    pub(super) fn variable_uses(&self) -> Vec<(Arc<str>, Range<usize>)> {
        let uses = flatten(&self.0.root).into_iter().filter_map(|FlatNode(from, to, kind)| {
            if let FlatNodeKind::Root(name) = kind { Some((name, from..to)) } else { None }
        });
        uses.collect()
    }

    /// Whether a loop such as `map` has a variable of this name, and uses it.
    pub(super) fn has_loop_variable(&self, name: &str) -> bool {
        let nodes = flatten(&self.0.root);
        nodes.iter().any(
            |FlatNode(_, _, kind)| matches!(kind, FlatNodeKind::Slot(_, used) if &**used == name),
        )
    }
}

fn push_flattened(node: &ExprNode, out: &mut Vec<FlatNode>) -> usize {
    let kind = match &node.kind {
        ExprNodeKind::Literal(value) => FlatNodeKind::Literal(value.clone()),
        ExprNodeKind::Now => FlatNodeKind::Now,
        ExprNodeKind::Root(name) => FlatNodeKind::Root(name.clone()),
        ExprNodeKind::Slot(slot, name) => FlatNodeKind::Slot(*slot, name.clone()),
        ExprNodeKind::Path(base, steps) => {
            let base = push_flattened(base, out);
            let steps = steps.iter().map(|step| {
                let selector = match &step.selector {
                    PathSelector::Field(name) => FlatSelector::Field(name.clone()),
                    PathSelector::Index(index) => FlatSelector::Index(push_flattened(index, out)),
                };
                FlatPathStep(step.span.start, step.span.end, selector)
            });
            let steps = steps.collect();
            FlatNodeKind::Path(base, steps)
        }
        ExprNodeKind::Not(x) => FlatNodeKind::Not(push_flattened(x, out)),
        ExprNodeKind::Negate(x) => FlatNodeKind::Negate(push_flattened(x, out)),
        ExprNodeKind::And(x, y) => {
            FlatNodeKind::And(push_flattened(x, out), push_flattened(y, out))
        }
        ExprNodeKind::Or(x, y) => FlatNodeKind::Or(push_flattened(x, out), push_flattened(y, out)),
        ExprNodeKind::Choose(parts) => {
            let [condition, yes, no] = &**parts;
            FlatNodeKind::Choose(
                push_flattened(condition, out),
                push_flattened(yes, out),
                push_flattened(no, out),
            )
        }
        ExprNodeKind::Binary(op, x, y) => {
            FlatNodeKind::Binary(*op, push_flattened(x, out), push_flattened(y, out))
        }
        ExprNodeKind::Has(x) => FlatNodeKind::Has(push_flattened(x, out)),
        ExprNodeKind::Fold(loop_node) => {
            let collection = push_flattened(&loop_node.collection, out);
            FlatNodeKind::Fold(
                loop_node.kind,
                collection,
                loop_node.slot,
                push_flattened(&loop_node.body, out),
            )
        }
        ExprNodeKind::Call(function, args) => {
            FlatNodeKind::Call(*function, args.iter().map(|arg| push_flattened(arg, out)).collect())
        }
        ExprNodeKind::Matches(x, pattern) => {
            FlatNodeKind::Matches(push_flattened(x, out), pattern.as_str().to_owned())
        }
        ExprNodeKind::List(items) => {
            FlatNodeKind::List(items.iter().map(|item| push_flattened(item, out)).collect())
        }
        ExprNodeKind::Map(entries) => {
            let entries =
                entries.iter().map(|(key, value)| (key.clone(), push_flattened(value, out)));
            FlatNodeKind::Map(entries.collect())
        }
    };
    out.push(FlatNode(node.span.start, node.span.end, kind));
    out.len() - 1
}

/// Rebuilds a tree from its flat form. It checks that each node is used once, and that indexes and spans are valid.
struct ExprTreeBuilder<'s> {
    source: &'s str,
    slots: usize,
    /// The built nodes with their heights. An entry is `None` once its parent has taken it.
    built: Vec<Option<(ExprNode, usize)>>,
    /// The height of the tallest child of the node that is being built.
    tallest: usize,
}

type UnflattenResult<T> = Result<T, String>;

fn unflatten(source: &str, slots: usize, flat: Vec<FlatNode>) -> UnflattenResult<ExprNode> {
    let mut builder =
        ExprTreeBuilder { source, slots, built: Vec::with_capacity(flat.len()), tallest: 0 };
    for FlatNode(from, to, kind) in flat {
        builder.tallest = 0;
        let span = builder.checked_span(from, to)?;
        let kind = builder.build_kind(kind)?;
        let height = builder.tallest + 1;
        if height > MAX_HEIGHT {
            return Err(format!("a stored expression is more than {MAX_HEIGHT} nodes deep"));
        }
        builder.built.push(Some((ExprNode { span, kind }, height)));
    }
    let root = builder.built.pop().flatten();
    let (root, _) = root.ok_or("a stored expression has no nodes")?;
    if builder.built.iter().any(Option::is_some) {
        return Err("a stored expression has an unused node".into());
    }
    Ok(root)
}

impl ExprTreeBuilder<'_> {
    fn checked_span(&self, from: usize, to: usize) -> UnflattenResult<Range<usize>> {
        let fits = self.source.get(from..to).is_some();
        fits.then_some(from..to)
            .ok_or_else(|| format!("the span {from}..{to} is outside the expression's source"))
    }

    fn checked_slot(&self, slot: usize) -> UnflattenResult<usize> {
        (slot < self.slots).then_some(slot).ok_or_else(|| format!("there is no slot {slot}"))
    }

    fn take_node(&mut self, index: usize) -> UnflattenResult<ExprNode> {
        let found = self.built.get_mut(index).and_then(Option::take);
        let (node, height) = found.ok_or_else(|| format!("node {index} is missing"))?;
        self.tallest = self.tallest.max(height);
        Ok(node)
    }

    fn take_boxed(&mut self, index: usize) -> UnflattenResult<Box<ExprNode>> {
        self.take_node(index).map(Box::new)
    }

    fn take_nodes(&mut self, indexes: &[usize]) -> UnflattenResult<Vec<ExprNode>> {
        indexes.iter().map(|index| self.take_node(*index)).collect()
    }

    fn build_kind(&mut self, kind: FlatNodeKind) -> UnflattenResult<ExprNodeKind> {
        Ok(match kind {
            FlatNodeKind::Literal(value) => ExprNodeKind::Literal(value),
            FlatNodeKind::Now => ExprNodeKind::Now,
            FlatNodeKind::Root(name) => ExprNodeKind::Root(name),
            FlatNodeKind::Slot(slot, name) => ExprNodeKind::Slot(self.checked_slot(slot)?, name),
            FlatNodeKind::Path(base, steps) => {
                let base = self.take_boxed(base)?;
                let steps = steps.into_iter().map(|step| self.build_path_step(step));
                ExprNodeKind::Path(base, steps.collect::<UnflattenResult<_>>()?)
            }
            FlatNodeKind::Not(x) => ExprNodeKind::Not(self.take_boxed(x)?),
            FlatNodeKind::Negate(x) => ExprNodeKind::Negate(self.take_boxed(x)?),
            FlatNodeKind::And(x, y) => ExprNodeKind::And(self.take_boxed(x)?, self.take_boxed(y)?),
            FlatNodeKind::Or(x, y) => ExprNodeKind::Or(self.take_boxed(x)?, self.take_boxed(y)?),
            FlatNodeKind::Choose(condition, yes, no) => {
                let parts = [self.take_node(condition)?, self.take_node(yes)?, self.take_node(no)?];
                ExprNodeKind::Choose(Box::new(parts))
            }
            FlatNodeKind::Binary(op, x, y) => {
                ExprNodeKind::Binary(op, self.take_boxed(x)?, self.take_boxed(y)?)
            }
            FlatNodeKind::Has(x) => ExprNodeKind::Has(self.take_boxed(x)?),
            FlatNodeKind::Fold(loop_kind, collection, slot, body) => {
                let (collection, body) = (self.take_node(collection)?, self.take_node(body)?);
                ExprNodeKind::Fold(Box::new(Loop {
                    kind: loop_kind,
                    collection,
                    slot: self.checked_slot(slot)?,
                    body,
                }))
            }
            FlatNodeKind::Call(function, args) => {
                ExprNodeKind::Call(function, self.take_nodes(&args)?)
            }
            FlatNodeKind::Matches(x, pattern) => {
                let pattern = ExprRegex::new(&pattern).map_err(|error| error.to_string())?;
                ExprNodeKind::Matches(self.take_boxed(x)?, pattern)
            }
            FlatNodeKind::List(items) => ExprNodeKind::List(self.take_nodes(&items)?),
            FlatNodeKind::Map(entries) => {
                let entries =
                    entries.into_iter().map(|(key, value)| Ok((key, self.take_node(value)?)));
                ExprNodeKind::Map(entries.collect::<UnflattenResult<_>>()?)
            }
        })
    }

    fn build_path_step(
        &mut self,
        FlatPathStep(from, to, selector): FlatPathStep,
    ) -> UnflattenResult<PathStep> {
        let selector = match selector {
            FlatSelector::Field(name) => PathSelector::Field(name),
            FlatSelector::Index(index) => PathSelector::Index(self.take_node(index)?),
        };
        Ok(PathStep { span: self.checked_span(from, to)?, selector })
    }
}

fn restore_expr(source: &str, slots: usize, flat: Vec<FlatNode>) -> UnflattenResult<Expr> {
    if slots > flat.len() {
        return Err(format!("{slots} slots are too many for a stored expression of this size"));
    }
    let root = unflatten(source, slots, flat)?;
    Ok(Expr(Arc::new(CompiledExpr { source: source.into(), ty: Type::Any, root, slots })))
}

#[derive(Serialize, Deserialize)]
struct StoredExpr {
    source: String,
    #[serde(default, skip_serializing_if = "is_zero")]
    slots: usize,
    tree: Vec<FlatNode>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(n: &usize) -> bool {
    *n == 0
}

impl Serialize for Expr {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let source = self.source().to_owned();
        StoredExpr { source, slots: self.0.slots, tree: flatten(&self.0.root) }.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Expr {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let stored = StoredExpr::deserialize(from)?;
        restore_expr(&stored.source, stored.slots, stored.tree).map_err(de::Error::custom)
    }
}

#[derive(Serialize, Deserialize)]
struct StoredTemplate {
    source: String,
    /// Empty if the template is just the literal text of `source`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pieces: Vec<StoredPiece>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredPiece {
    Text(String),
    /// An expression's offset in the template, its length, the number of slots for its loop variables, and its tree.
    Expr(usize, usize, usize, Vec<FlatNode>),
}

impl Serialize for Template {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let source = self.source().to_owned();
        let pieces = match self.pieces() {
            [TemplatePiece::Text(text)] if *text == source => Vec::new(),
            pieces => pieces.iter().map(stored_piece).collect(),
        };
        StoredTemplate { source, pieces }.serialize(to)
    }
}

fn stored_piece(piece: &TemplatePiece) -> StoredPiece {
    match piece {
        TemplatePiece::Text(text) => StoredPiece::Text(text.clone()),
        TemplatePiece::Expr(at, expr) => {
            StoredPiece::Expr(*at, expr.source().len(), expr.0.slots, flatten(&expr.0.root))
        }
    }
}

impl<'de> Deserialize<'de> for Template {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let StoredTemplate { source, pieces } = StoredTemplate::deserialize(from)?;
        if pieces.is_empty() {
            let text = TemplatePiece::Text(source.clone());
            return Ok(Self::from_pieces(source.into(), vec![text]));
        }
        let pieces = pieces.into_iter().map(|piece| match piece {
            StoredPiece::Text(text) => Ok(TemplatePiece::Text(text)),
            StoredPiece::Expr(at, len, slots, tree) => {
                let inside = at.checked_add(len).and_then(|end| source.get(at..end));
                let inside = inside.ok_or("a stored expression is outside its template")?;
                restore_expr(inside, slots, tree).map(|expr| TemplatePiece::Expr(at, expr))
            }
        });
        let pieces = pieces.collect::<UnflattenResult<_>>().map_err(de::Error::custom)?;
        Ok(Self::from_pieces(source.into(), pieces))
    }
}

/// Lossless serde for a [`Value`]. Types that JSON cannot represent exactly are tagged.
pub mod exact {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
    use serde_json::{Value as Json, json};

    use super::Value;

    /// Writes strings, integers, booleans, lists and null as plain JSON, and all other values as `{type: value}`.
    pub fn serialize<S: Serializer>(value: &Value, to: S) -> Result<S::Ok, S::Error> {
        to_tagged_json(value).serialize(to)
    }

    /// Reads a value written by `serialize`.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Value, D::Error> {
        let json = Json::deserialize(from)?;
        from_tagged_json(&json).ok_or_else(|| de::Error::custom(format!("{json} is not a value")))
    }

    pub(super) fn to_tagged_json(value: &Value) -> Json {
        match value {
            Value::Null => Json::Null,
            Value::Bool(flag) => (*flag).into(),
            Value::Int(whole) => (*whole).into(),
            Value::Str(text) => (&**text).into(),
            Value::List(items) => items.iter().map(to_tagged_json).collect(),
            // Stored as a string, because JSON has no infinity and a parser may round.
            Value::Double(number) => json!({ "double": number.to_string() }),
            Value::Duration(millis) => json!({ "duration": millis }),
            Value::Time(millis) => json!({ "time": millis }),
            Value::Map(entries) => {
                let entries =
                    entries.iter().map(|(key, value)| (key.to_string(), to_tagged_json(value)));
                json!({ "map": entries.collect::<serde_json::Map<_, _>>() })
            }
        }
    }

    pub(super) fn from_tagged_json(json: &Json) -> Option<Value> {
        Some(match json {
            Json::Null => Value::Null,
            Json::Bool(flag) => Value::Bool(*flag),
            Json::Number(number) => Value::Int(number.as_i64()?),
            Json::String(text) => Value::str(text.as_str()),
            Json::Array(items) => {
                Value::list(items.iter().map(from_tagged_json).collect::<Option<_>>()?)
            }
            Json::Object(tagged) => {
                let (tag, inner) = tagged.iter().next().filter(|_| tagged.len() == 1)?;
                match tag.as_str() {
                    "double" => Value::Double(inner.as_str()?.parse().ok()?),
                    "duration" => Value::Duration(inner.as_i64()?),
                    "time" => Value::Time(inner.as_i64()?),
                    "map" => {
                        let entries = inner.as_object()?.iter();
                        let entries = entries.map(|(key, value)| {
                            Some((key.as_str().into(), from_tagged_json(value)?))
                        });
                        Value::Map(Arc::new(entries.collect::<Option<_>>()?))
                    }
                    _ => return None,
                }
            }
        })
    }
}

/// Serde for a map of values, each encoded with [`exact`].
pub mod exact_map {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
    use serde_json::Value as Json;

    use super::{Value, exact};

    /// Writes the values as a JSON object.
    pub fn serialize<S: Serializer>(
        values: &BTreeMap<String, Value>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let all: BTreeMap<_, _> =
            values.iter().map(|(name, value)| (name, exact::to_tagged_json(value))).collect();
        all.serialize(to)
    }

    /// Reads a map written by `serialize`.
    pub fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<BTreeMap<String, Value>, D::Error> {
        let all = BTreeMap::<String, Json>::deserialize(from)?;
        let all = all.into_iter().map(|(name, json)| {
            let value = exact::from_tagged_json(&json);
            let value = value.ok_or_else(|| de::Error::custom(format!("{json} is not a value")))?;
            Ok((name, value))
        });
        all.collect()
    }
}
