//! Replaces the names of a `let` with their definitions.
//!
//! The result is an ordinary expression whose source has no such name left. Everything that inspects a source, such as
//! escaping and the choice of probes, therefore needs no knowledge of `let`, and nor does a stored plan.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range, sync::Arc};

use super::{
    CompileProblem, CompiledExpr, Expr, MAX_SOURCE, Template,
    ast::AstKind,
    check,
    lex::{ExprToken, Lexer},
    parse::parse,
    reply::dotted_names,
    template::TemplatePiece,
};
use crate::rules::vocabulary::ALERT_VARIABLE;

/// The most bytes that the expressions of one file may have once their names are replaced.
const SUBSTITUTED_BYTES_MAX: usize = 1 << 20;

/// The definition of each name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Substitutions(BTreeMap<Arc<str>, Definition>);

#[derive(Clone, Debug)]
struct Definition {
    expr: Expr,
    /// The `m` of `name[m]`.
    parameter: Option<Arc<str>>,
}

impl Definition {
    /// The range of `source` that the name at `name_span` covers, and the text that replaces it.
    fn replacement(
        &self,
        source: &str,
        name_span: Range<usize>,
    ) -> Result<(Range<usize>, String), String> {
        let Some(parameter) = &self.parameter else {
            return Ok((name_span, as_operand(self.expr.source())));
        };
        let name = &source[name_span.clone()];
        let index = index_after(source, name_span.end)
            .ok_or_else(|| format!("`{name}` needs an index, as in `{name}[{parameter}]`"))?;
        let argument = &source[index.clone()];
        let names = dotted_names(argument);
        let mut roots = names.iter().filter_map(|path| path.first());
        if let Some(hidden) = roots.find(|root| self.expr.has_loop_variable(root)) {
            return Err(format!("`{name}` has a loop variable named `{hidden}` too; rename one"));
        }
        let mut uses = self.expr.variable_uses();
        uses.retain(|(used, _)| used == parameter);
        uses.sort_by_key(|(_, span)| Reverse(span.start));
        let (mut text, argument) = (self.expr.source().to_owned(), as_operand(argument));
        for (_, span) in uses {
            text.replace_range(span, &argument);
            if text.len() > MAX_SOURCE {
                break; // The parser refuses it.
            }
        }
        Ok((name_span.start..index.end + 1, as_operand(&text)))
    }
}

/// The range between the `[` that follows `at` and its `]`.
fn index_after(source: &str, at: usize) -> Option<Range<usize>> {
    let mut lexer = Lexer::new(source, at);
    let (ExprToken::Sign("["), open) = lexer.next_token().ok()? else { return None };
    let mut depth = 0;
    loop {
        match lexer.next_token().ok()? {
            (ExprToken::Sign("]"), close) if depth == 0 => return Some(open.end..close.start),
            (ExprToken::Sign("]"), _) => depth -= 1,
            (ExprToken::Sign("["), _) => depth += 1,
            (ExprToken::End, _) => return None,
            _ => {}
        }
    }
}

impl Substitutions {
    /// Defines `name` as `expr`, whose own names must have been replaced already.
    pub(crate) fn define(&mut self, name: &str, parameter: Option<&str>, expr: &Expr) {
        let definition = Definition { expr: expr.clone(), parameter: parameter.map(Into::into) };
        self.0.insert(name.into(), definition);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Replaces the names in an expression that was checked with their types. Adds the length of the result to
    /// `substituted_bytes`, which counts towards [`SUBSTITUTED_BYTES_MAX`].
    pub(crate) fn apply(
        &self,
        expr: &Expr,
        substituted_bytes: &mut usize,
    ) -> Result<Expr, CompileProblem> {
        let uses = expr.variable_uses().into_iter();
        let mut uses: Vec<_> =
            uses.filter_map(|(name, span)| Some((span, self.0.get(&name)?))).collect();
        if uses.is_empty() {
            return Ok(expr.clone());
        }
        let whole = 0..expr.source().len();
        if expr.has_loop_variable(ALERT_VARIABLE) {
            let message = "a loop variable named `alert` would hide the alert from a `let` name";
            return Err(CompileProblem::new(whole, message).with_help("rename the loop variable"));
        }
        if *substituted_bytes > SUBSTITUTED_BYTES_MAX {
            let message =
                "with their `let` names replaced, this file's expressions have more than 1 MiB";
            return Err(CompileProblem::new(whole, message).with_help("split the file"));
        }
        uses.sort_by_key(|(span, _)| Reverse(span.start));
        let mut source = expr.source().to_owned();
        for (span, definition) in uses {
            let (span, text) = definition
                .replacement(&source, span)
                .map_err(|message| CompileProblem::new(whole.clone(), message))?;
            let start = span.start;
            source.replace_range(span, &text);
            if source.len() - start > MAX_SOURCE {
                break; // The parser refuses it.
            }
        }
        *substituted_bytes += source.len();
        let checked = parse(&source).and_then(|ast| check::check_substituted(&ast));
        let checked = checked.map_err(|problem| {
            let message = format!("with its `let` names replaced, {}", problem.message);
            CompileProblem::new(whole, message).with_help("split it into several steps")
        })?;
        let (root, slots) = (checked.root, checked.slots);
        let ty = expr.ty().clone();
        Ok(Expr(Arc::new(CompiledExpr { source: source.into(), ty, root, slots })))
    }

    /// Replaces the names in each `${…}` of a template.
    pub(crate) fn apply_to_template(
        &self,
        template: &Template,
        substituted_bytes: &mut usize,
    ) -> Result<Template, CompileProblem> {
        let (mut source, mut copied_until, mut pieces) = (String::new(), 0, Vec::new());
        for piece in template.pieces() {
            let TemplatePiece::Expr(at, written) = piece else {
                pieces.push(piece.clone());
                continue;
            };
            let expr = self.apply(written, substituted_bytes)?;
            source.push_str(&template.source()[copied_until..*at]);
            let start = source.len();
            source.push_str(expr.source());
            copied_until = at + written.source().len();
            pieces.push(TemplatePiece::Expr(start, expr));
        }
        source.push_str(&template.source()[copied_until..]);
        Ok(Template::from_pieces(source.into(), pieces))
    }
}

/// A definition's text without a trailing comment, and in parentheses unless it binds as tightly as a name. A path must
/// stay bare, so that `member.id` reads `etcd.members[m].id` in the source too.
fn as_operand(source: &str) -> String {
    let (mut lexer, mut end) = (Lexer::new(source, 0), 0);
    while let Ok((token, span)) = lexer.next_token()
        && token != ExprToken::End
    {
        end = span.end;
    }
    let text = source[..end].trim_start();
    let binds_tightly = parse(text).is_ok_and(|ast| {
        matches!(
            ast.kind,
            AstKind::Name(_)
                | AstKind::Select(..)
                | AstKind::Index(..)
                | AstKind::Call { .. }
                | AstKind::List(_)
        )
    });
    if binds_tightly { text.to_owned() } else { format!("({text})") }
}
