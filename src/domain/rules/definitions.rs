//! Reads `let`: named expressions that other expressions can use.
//!
//! In a playbook and at the top of a response, a name stands for its expression, and is replaced by it when the file
//! loads. `name[m]` defines a name for any `m`, for use inside `filter` and the like. A rung's own `let` is evaluated once for each decision instead; see `response::definitions`.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::{
    codes,
    expr::{CompileProblem, Expr, Schema, Substitutions, Template, Type, reply::dotted_names},
    form::ValueSchema,
    playbook::{parse::compile_expression, reads::ExpressionMut},
    yaml::{
        Key, Node, locate,
        read::{DiagnosticSink, MapReader, NamingConvention},
    },
};

/// The maximum number of names in one `let`. In a rung, each has its own evaluation cost limit, so this bounds the cost
/// of the rung.
const DEFINITIONS_MAX: usize = 16;

/// The pattern of a name with an optional parameter.
const KEY_PATTERN: &str = r"^[a-z][a-z0-9_]{0,62}(\[[a-z][a-z0-9_]{0,62}\])?$";

/// The schema of a `let` whose names can have a parameter.
pub(super) fn schema() -> ValueSchema {
    schema_with_names(KEY_PATTERN)
}

/// The schema of a `let` whose keys match `pattern`.
pub(super) fn schema_with_names(pattern: &'static str) -> ValueSchema {
    let expression =
        ValueSchema::Either(vec![ValueSchema::Text("an expression", None), ValueSchema::Bool]);
    ValueSchema::Map(Some(pattern), Box::new(expression))
}

/// Splits `name[parameter]` into the name and the optional parameter.
fn split_key(key: &str) -> (&str, Option<&str>) {
    let parts = key.strip_suffix(']').and_then(|rest| rest.split_once('['));
    parts.map_or((key, None), |(name, parameter)| (name, Some(parameter)))
}

/// `schema` with the parameter of a key, if it has one.
fn with_parameter(schema: &Schema, key: &str) -> Schema {
    let (_, parameter) = split_key(key);
    parameter.map_or_else(|| schema.clone(), |parameter| schema.with(parameter, Type::Any))
}

/// The entries of a `let`, in order.
pub(super) fn entries<'n>(
    node: &'n Node,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<(&'n Key, &'n Node)> {
    let Some(mut fields) = MapReader::of(node, sink) else { return Vec::new() };
    let entries = fields.take_remaining();
    if let Some((key, _)) = entries.get(DEFINITIONS_MAX) {
        let message = format!("`let` has more than {DEFINITIONS_MAX} definitions");
        sink.add(&codes::OUT_OF_RANGE, &key.span, message);
    }
    entries
}

/// The `let` names that are in scope.
#[derive(Clone, Debug, Default)]
pub(super) struct Definitions {
    /// The type of each name. That of an invalid one is `Any`, so that its uses cause no further errors.
    types: BTreeMap<Arc<str>, Type>,
    /// The expression that replaces each name.
    substitutions: Substitutions,
    /// The definitions that read the output of a step which is still to come, in order.
    waiting: Vec<WaitingDefinition>,
}

#[derive(Clone, Debug)]
struct WaitingDefinition {
    key: String,
    node: Node,
    /// The variables where it is written.
    schema: Schema,
}

impl Definitions {
    pub(super) fn has(&self, name: &str) -> bool {
        self.types.contains_key(name)
            || self.waiting.iter().any(|definition| split_key(&definition.key).0 == name)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.types.is_empty() && self.waiting.is_empty()
    }

    /// `schema` with the names added.
    pub(super) fn added_to(&self, mut schema: Schema) -> Schema {
        schema.bindings.extend(self.types.clone());
        schema
    }

    /// Reads a `let`. Its names hide earlier ones, but not those in `reserved`. `schema` has the other variables. A
    /// definition waits for [`Self::resolve`] if it reads one of `later_steps`, which are step names and names
    /// that steps give to their output with the key `register`.
    pub(super) fn read(
        &mut self,
        node: &Node,
        (schema, reserved): (&Schema, &Schema),
        later_steps: &[&str],
        sink: &mut DiagnosticSink<'_>,
    ) {
        let entries = entries(node, sink);
        for (index, (key, value)) in entries.iter().enumerate() {
            let (name, parameter) = split_key(&key.name);
            let known = self.added_to(reserved.clone());
            if !check_name(name, &key.span, reserved, sink)
                || parameter.is_some_and(|it| !check_name(it, &key.span, &known, sink))
            {
                continue;
            }
            let visible = self.added_to(with_parameter(schema, &key.name));
            if !check_order(value, &entries[index..], &visible, sink) {
                self.types.insert(name.into(), Type::Any);
            } else if self.must_wait(value, schema, later_steps) {
                self.types.remove(name);
                self.substitutions.remove(name);
                let (key, node) = (key.name.clone(), (*value).clone());
                self.waiting.push(WaitingDefinition { key, node, schema: schema.clone() });
            } else {
                self.define(&key.name, value, schema, sink);
            }
        }
    }

    /// Defines the waiting names that no longer read a step in `later_steps` which `schema` lacks.
    pub(super) fn resolve(
        &mut self,
        schema: &Schema,
        later_steps: &[&str],
        sink: &mut DiagnosticSink<'_>,
    ) {
        for mut definition in std::mem::take(&mut self.waiting) {
            // The variables of a loop that has begun since are not in the definition's scope.
            let outputs = schema
                .bindings
                .iter()
                .filter(|(name, _)| &***name == "steps" || later_steps.contains(&&***name));
            definition.schema.bindings.extend(outputs.map(|(name, ty)| (name.clone(), ty.clone())));
            if self.must_wait(&definition.node, &definition.schema, later_steps) {
                self.waiting.push(definition);
            } else {
                self.define(&definition.key, &definition.node, &definition.schema, sink);
            }
        }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether the expression reads one of `later_steps` that `schema` lacks, or a definition that is itself waiting.
    fn must_wait(&self, node: &Node, schema: &Schema, later_steps: &[&str]) -> bool {
        let steps = schema.bindings.get("steps");
        dotted_names(node.as_str().unwrap_or_default()).iter().any(|names| match names.as_slice() {
            ["steps", step, ..] => {
                later_steps.contains(step) && steps.and_then(|it| it.field(step)).is_none()
            }
            [root, ..] if self.types.contains_key(*root) || schema.bindings.contains_key(*root) => {
                false
            }
            [root, ..] => later_steps.contains(root) || self.has(root),
            [] => false,
        })
    }

    fn define(&mut self, key: &str, node: &Node, schema: &Schema, sink: &mut DiagnosticSink<'_>) {
        let (name, parameter) = split_key(key);
        let schema = self.added_to(with_parameter(schema, key));
        let mut expr = compile_expression(node, &schema, sink);
        self.substitute(expr.iter_mut().map(ExpressionMut::Expr), &schema, &node.span, sink);
        let typed = expr.as_ref().filter(|_| parameter.is_none());
        self.types.insert(name.into(), typed.map_or(Type::Any, |expr| expr.ty().clone()));
        match &expr {
            Some(expr) => self.substitutions.define(name, parameter, expr),
            None => self.substitutions.remove(name),
        }
    }

    /// Replaces the names in expressions that were compiled with `schema`, and are written within `span`.
    pub(super) fn substitute<'e>(
        &self,
        expressions: impl IntoIterator<Item = ExpressionMut<'e>>,
        schema: &Schema,
        span: &Range<usize>,
        sink: &mut DiagnosticSink<'_>,
    ) {
        for mut expression in expressions {
            for expr in expression.parts() {
                warn_of_untyped_operand(expr, schema, span, sink);
            }
            if self.substitutions.is_empty() {
                continue;
            }
            let substituted_bytes = &mut sink.substituted_bytes;
            let result: Result<(), CompileProblem> = match &mut expression {
                ExpressionMut::Expr(expr) => {
                    self.substitutions.apply(expr, substituted_bytes).map(|new| **expr = new)
                }
                ExpressionMut::Template(template) => self
                    .substitutions
                    .apply_to_template(template, substituted_bytes)
                    .map(|new: Template| **template = new),
            };
            if let Err(problem) = result {
                sink.push(&codes::BAD_EXPRESSION, span, problem.message, problem.help);
            }
        }
    }

    /// A condition's source with the names replaced, or as it is if it has errors.
    pub(super) fn substituted_source(&self, source: &str, schema: &Schema) -> String {
        let expr = Expr::compile(source, schema)
            .ok()
            .and_then(|expr| self.substitutions.apply(&expr, &mut 0).ok());
        expr.map_or_else(|| source.to_owned(), |expr| expr.source().to_owned())
    }
}

fn warn_of_untyped_operand(
    expr: &Expr,
    schema: &Schema,
    span: &Range<usize>,
    sink: &mut DiagnosticSink<'_>,
) {
    // Checking again takes time, and most expressions have no arithmetic.
    if !expr.source().contains(['*', '/', '+', '-']) {
        return;
    }
    let Some(operand) = expr.untyped_operand_of_double(schema) else { return };
    let span_text = sink.text().get(span.clone()).unwrap_or_default();
    let expr_offset = span_text.find(expr.source().trim()).unwrap_or(0);
    let start = span_text[expr_offset..].find(operand).map(|at| span.start + expr_offset + at);
    let span = start.map_or_else(|| span.clone(), |start| start..start + operand.len());
    let message = "the step fails if this value is an int, because the other operand is a double";
    sink.add_help(&codes::UNTYPED_OPERAND, &span, message, format!("write double({operand})"));
}

/// Reports a name that is malformed, or that already means something in an expression.
pub(super) fn check_name(
    name: &str,
    span: &Range<usize>,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> bool {
    if !NamingConvention::Snake.check(name, span, sink) {
        return false;
    }
    let is_variable_or_literal = Expr::compile(name, schema).is_ok();
    let is_keyword = Expr::compile(name, &schema.with(name, Type::Any)).is_err();
    if is_variable_or_literal || is_keyword {
        let message = format!("the name `{name}` is already in use");
        sink.add_help(&codes::NAME_TAKEN, span, message, "choose another name");
        return false;
    }
    true
}

/// Reports an expression in a `let` that refers to itself or to a later one. `pending` holds those not yet defined.
pub(super) fn check_order(
    node: &Node,
    pending: &[(&Key, &Node)],
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> bool {
    let Some(source) = node.as_str() else { return true };
    let problems = Expr::compile(source, schema).err().unwrap_or_default();
    let early_use = problems.iter().find_map(|problem| {
        let name = source.get(problem.span.clone())?;
        let is_pending = pending.iter().any(|(key, _)| split_key(&key.name).0 == name);
        (is_pending && !schema.bindings.contains_key(name)).then_some((name, &problem.span))
    });
    let Some((name, span)) = early_use else { return true };
    let span = locate(sink.text(), node, span);
    let message = format!("`{name}` is used before it is defined");
    let help = "a definition can use only those above it";
    sink.add_help(&codes::BAD_EXPRESSION, &span, message, help);
    false
}
