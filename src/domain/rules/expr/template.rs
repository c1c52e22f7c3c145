//! Strings with `${…}` in them. `$${` is a literal `${`; a string that is exactly one `${…}` keeps
//! the type of the value. Inside other text, a list or a map is written as JSON.
//!
//! The end of an expression is found with the parser's own tokens, so brackets, strings and
//! comments inside it do not end it early.

use std::{collections::BTreeMap, ops::Range};

use super::{
    CompileProblem, EvalError, Expr, FUEL, Schema, Syntax, Type, Value, Variables,
    ast::{Ast, AstKind},
    lex::{ExprToken, Lexer},
    parse::parse,
    tree::{ExprNode, ExprNodeKind},
};

/// The maximum size of a template's result, in bytes.
pub const MAX_RESULT: usize = 64 << 10;

/// The maximum number of problems reported for one template. Locating each of them in its file scans the template.
const MAX_PROBLEMS: usize = 100;

/// A compiled string that may contain `${…}` expressions.
#[derive(Clone, Debug, PartialEq)]
pub struct Template {
    source: Box<str>,
    pieces: Vec<TemplatePiece>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum TemplatePiece {
    Text(String),
    /// An expression and its byte offset in the template.
    Expr(usize, Expr),
}

impl Template {
    /// The template's expressions, in order.
    pub fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.pieces.iter().filter_map(|piece| match piece {
            TemplatePiece::Expr(_, expr) => Some(expr),
            TemplatePiece::Text(_) => None,
        })
    }

    /// Splits and checks a string. Fails with at least one problem.
    pub fn compile(source: &str, schema: &Schema) -> Result<Self, Vec<CompileProblem>> {
        let parts = split_segments(source).map_err(|problem| vec![problem])?;
        let is_single_segment = parts.len() == 1;
        let mut pieces = vec![];
        let mut problems = vec![];
        for part in parts {
            match part {
                TemplateSegment::Text(text) => pieces.push(TemplatePiece::Text(text)),
                TemplateSegment::Expr(span) => match Expr::compile(&source[span.clone()], schema) {
                    Ok(expr) if is_single_segment || *expr.ty() != Type::Null => {
                        pieces.push(TemplatePiece::Expr(span.start, expr));
                    }
                    Ok(expr) => {
                        let message = format!("cannot interpolate {} into a string", expr.ty());
                        problems.push(CompileProblem::new(span, message));
                    }
                    Err(found) => {
                        let found = found.into_iter();
                        problems.extend(found.map(|problem| problem.shifted(span.start)));
                    }
                },
            }
            if problems.len() >= MAX_PROBLEMS {
                problems.truncate(MAX_PROBLEMS);
                break;
            }
        }
        if problems.is_empty() { Ok(Self { source: source.into(), pieces }) } else { Err(problems) }
    }

    /// Rebuilds a template from its stored pieces.
    pub(super) fn from_pieces(source: Box<str>, pieces: Vec<TemplatePiece>) -> Self {
        Self { source, pieces }
    }

    /// The literal text and the expressions, in order.
    pub(super) fn pieces(&self) -> &[TemplatePiece] {
        &self.pieces
    }

    /// The result type: that of the expression if the template is exactly one `${…}`, and otherwise string.
    pub fn ty(&self) -> Type {
        match self.pieces.as_slice() {
            [TemplatePiece::Expr(_, expr)] => expr.ty().clone(),
            _ => Type::Str,
        }
    }

    /// Whether the template contains no expression.
    pub fn is_literal(&self) -> bool {
        self.pieces.iter().all(|piece| matches!(piece, TemplatePiece::Text(_)))
    }

    /// The template's source text.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Evaluates the template. Its expressions share [`FUEL`] steps, and the result is limited to [`MAX_RESULT`] bytes.
    pub fn fill(&self, bindings: &dyn Variables) -> Result<Value, EvalError> {
        let mut fuel = FUEL;
        let value = match self.pieces.as_slice() {
            [TemplatePiece::Expr(at, expr)] => eval_at_offset(expr, *at, bindings, &mut fuel)?,
            _ => self.fill_text(None, bindings, &mut fuel)?,
        };
        if value.is_larger_than(MAX_RESULT) { Err(self.too_large_error()) } else { Ok(value) }
    }

    /// The string with each value escaped for the syntax around it.
    pub(crate) fn fill_escaped(
        &self,
        syntax: Syntax,
        bindings: &dyn Variables,
    ) -> Result<Value, EvalError> {
        let mut fuel = FUEL;
        self.fill_text(Some(syntax), bindings, &mut fuel)
    }

    /// Returns a copy in which each `${params.NAME}` is replaced by literal text, if `params` has a value for `NAME`.
    pub(crate) fn with_params(&self, params: &BTreeMap<String, Value>) -> Self {
        let replace = |piece: &TemplatePiece| {
            let TemplatePiece::Expr(_, expr) = piece else { return None };
            params.get(param_name(expr.source())?)?.to_text().map(TemplatePiece::Text)
        };
        let pieces =
            self.pieces.iter().map(|piece| replace(piece).unwrap_or_else(|| piece.clone()));
        Self::from_pieces(self.source.clone(), pieces.collect())
    }

    /// Checks that each `${…}` is in a position where a value can be escaped.
    pub(crate) fn check_syntax(&self, syntax: Syntax) -> Result<(), Vec<CompileProblem>> {
        let mut filled = String::new();
        for piece in &self.pieces {
            match piece {
                TemplatePiece::Text(text) => filled.push_str(text),
                TemplatePiece::Expr(at, expr) => {
                    let problem =
                        |why| vec![CompileProblem::new(*at..*at + expr.source().len(), why)];
                    filled.push_str(&syntax.escape(&filled, "x").map_err(problem)?);
                }
            }
        }
        Ok(())
    }

    fn fill_text(
        &self,
        syntax: Option<Syntax>,
        bindings: &dyn Variables,
        fuel: &mut u64,
    ) -> Result<Value, EvalError> {
        let mut filled = String::new();
        for piece in &self.pieces {
            match piece {
                TemplatePiece::Text(text) => filled.push_str(text),
                TemplatePiece::Expr(at, expr) => {
                    let value = eval_at_offset(expr, *at, bindings, fuel)?;
                    let error = |why: String| {
                        EvalError::error(&(*at..*at + expr.source().len()), why)
                            .attribute_to_reply(expr.source())
                    };
                    // A command, a URL or a query gets no JSON, which its author is unlikely to have meant.
                    let text = match syntax {
                        None | Some(Syntax::Text) => value.to_display_text(),
                        Some(_) => value.to_text(),
                    };
                    let mut text = text.ok_or_else(|| {
                        error(format!("cannot interpolate {} into a string", value.type_name()))
                    })?;
                    if let Some(syntax) = syntax
                        && !(syntax.trusts_literals() && has_literal_result(&expr.0.root, &value))
                    {
                        text = syntax.escape(&filled, &text).map_err(error)?;
                    }
                    filled.push_str(&text);
                }
            }
            if filled.len() > MAX_RESULT {
                return Err(self.too_large_error());
            }
        }
        Ok(Value::str(filled))
    }

    fn too_large_error(&self) -> EvalError {
        let message = format!("the result is larger than {} KiB", MAX_RESULT >> 10);
        EvalError::error(&(0..self.source.len()), message)
    }
}

/// The parameter's name, if the whole expression is one parameter: `unit` for `params.unit`.
pub(in crate::rules) fn param_name(expression: &str) -> Option<&str> {
    let name = expression.trim().strip_prefix("params.")?;
    name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_').then_some(name)
}

/// Whether `value` is written literally as a result of the expression, like `'-f'` in `force ? '-f' : name`.
fn has_literal_result(node: &ExprNode, value: &Value) -> bool {
    if let ExprNodeKind::Choose(parts) = &node.kind {
        return parts[1..].iter().any(|branch| has_literal_result(branch, value));
    }
    matches!(&node.kind, ExprNodeKind::Literal(literal) if literal == value)
}

/// Finds each `${…}` whose result is not always a literal, and returns the text before it and its span. In that text,
/// each earlier `${…}` is replaced by the letter `x`.
pub(in crate::rules) fn variable_parts(source: &str) -> Vec<(String, Range<usize>)> {
    fn is_literal(ast: &Ast) -> bool {
        if let AstKind::Choose(parts) = &ast.kind {
            return parts[1..].iter().all(is_literal);
        }
        matches!(ast.kind, AstKind::Literal(_))
    }
    let (mut before, mut found) = (String::new(), Vec::new());
    for part in split_segments(source).unwrap_or_default() {
        match part {
            TemplateSegment::Text(text) => before.push_str(&text),
            TemplateSegment::Expr(span) => {
                if parse(&source[span.clone()]).is_ok_and(|ast| !is_literal(&ast)) {
                    found.push((before.clone(), span));
                }
                before.push('x');
            }
        }
    }
    found
}

fn eval_at_offset(
    expr: &Expr,
    at: usize,
    bindings: &dyn Variables,
    fuel: &mut u64,
) -> Result<Value, EvalError> {
    expr.eval_with_fuel(bindings, fuel).map_err(|error| error.shifted(at))
}

/// A segment of a template's source.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TemplateSegment {
    /// Literal text, with `$${` already unescaped.
    Text(String),
    /// The bytes between `${` and `}`.
    Expr(Range<usize>),
}

/// Splits a template at each `${…}`. There is at least one part, and text parts are never adjacent.
pub(super) fn split_segments(source: &str) -> Result<Vec<TemplateSegment>, CompileProblem> {
    let mut parts = vec![];
    let mut text = String::new();
    let mut at = 0;
    while let Some(dollar) = source[at..].find('$').map(|found| found + at) {
        text.push_str(&source[at..dollar]);
        let rest = &source[dollar..];
        if rest.starts_with("$${") {
            text.push_str("${");
            at = dollar + 3;
        } else if rest.starts_with("${") {
            let inside = dollar + 2..find_closing_brace(source, dollar)?;
            at = inside.end + 1;
            if source[inside.clone()].trim().is_empty() {
                let problem = CompileProblem::new(dollar..at, "${} is empty");
                return Err(problem.with_help("write $${ for a literal ${"));
            }
            if !text.is_empty() {
                parts.push(TemplateSegment::Text(std::mem::take(&mut text)));
            }
            parts.push(TemplateSegment::Expr(inside));
        } else {
            text.push('$');
            at = dollar + 1;
        }
    }
    text.push_str(&source[at..]);
    if !text.is_empty() || parts.is_empty() {
        parts.push(TemplateSegment::Text(text));
    }
    Ok(parts)
}

/// The offset of the `}` that closes the `${` at byte `dollar`.
fn find_closing_brace(source: &str, dollar: usize) -> Result<usize, CompileProblem> {
    let mut lexer = Lexer::new(source, dollar + 2);
    let mut depth = 0_usize;
    loop {
        let (token, span) = lexer.next_token()?;
        match token {
            ExprToken::Sign("{") => depth += 1,
            ExprToken::Sign("}") if depth == 0 => return Ok(span.start),
            ExprToken::Sign("}") => depth -= 1,
            ExprToken::End => {
                let problem = CompileProblem::new(dollar..source.len(), "${ is not closed");
                return Err(problem.with_help("write $${ for a literal ${"));
            }
            ExprToken::Name(_)
            | ExprToken::Int(_)
            | ExprToken::Double(_)
            | ExprToken::Text(_)
            | ExprToken::Sign(_) => {}
        }
    }
}
