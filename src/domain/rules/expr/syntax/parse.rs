//! The parser. It implements CEL's grammar without messages, bytes, unsigned integers and optionals.
//!
//! Recursion is limited to [`MAX_NESTING`] and tree height to [`MAX_HEIGHT`], so no input can overflow the stack here
//! or in later passes.

use std::ops::Range;

use crate::rules::expr::{
    CompileProblem, MAX_CHAIN, MAX_HEIGHT, MAX_NESTING, MAX_SOURCE, Value,
    ast::{Ast, AstKind, Op},
    lex::{ExprToken, Lexer},
};

/// CEL's reserved words.
const RESERVED: [&str; 18] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "in",
    "let",
    "loop",
    "namespace",
    "package",
    "return",
    "var",
    "void",
    "while",
];

/// Parses the whole source as one expression.
pub(crate) fn parse(source: &str) -> Result<Ast, CompileProblem> {
    if source.len() > MAX_SOURCE {
        let message = format!("the expression is longer than {MAX_SOURCE} bytes");
        return Err(CompileProblem::new(0..source.len(), message));
    }
    let mut lexer = Lexer::new(source, 0);
    let mut tokens = vec![];
    while tokens.last().is_none_or(|(token, _)| *token != ExprToken::End) {
        tokens.push(lexer.next_token()?);
    }
    let mut parser = ExprParser { tokens, at: 0, nesting: 0 };
    let ast = parser.parse_expression().map_err(|problem| *problem)?;
    if *parser.token() != ExprToken::End {
        return parser
            .error_here("an operator or the end of the expression was expected here")
            .map_err(|problem| *problem);
    }
    Ok(*ast)
}

/// Both variants are boxed to keep the parser's recursive stack frames small.
type AstResult = Result<Box<Ast>, Box<CompileProblem>>;

struct ExprParser<'s> {
    /// The last token is [`ExprToken::End`], which the parser never moves past.
    tokens: Vec<(ExprToken<'s>, Range<usize>)>,
    at: usize,
    nesting: usize,
}

impl ExprParser<'_> {
    fn token(&self) -> &ExprToken<'_> {
        &self.tokens[self.at].0
    }

    fn span(&self) -> Range<usize> {
        self.tokens[self.at].1.clone()
    }

    fn is_at_symbol(&self, sign: &str) -> bool {
        matches!(self.token(), ExprToken::Sign(here) if *here == sign)
    }

    fn eat(&mut self, sign: &str) -> bool {
        let found = self.is_at_symbol(sign);
        self.at += usize::from(found);
        found
    }

    fn expect_symbol(&mut self, sign: &str) -> Result<(), Box<CompileProblem>> {
        if self.eat(sign) { Ok(()) } else { self.error_here(format!("{sign:?} was expected here")) }
    }

    /// Returns an error at the current token.
    fn error_here<T>(&self, message: impl Into<String>) -> Result<T, Box<CompileProblem>> {
        Err(Box::new(CompileProblem::new(self.span(), message)))
    }

    /// Builds a node that spans from byte `start` to the end of the last consumed token.
    fn finish_node(&self, start: usize, kind: AstKind) -> AstResult {
        height_checked_node(start..self.tokens[self.at - 1].1.end, kind)
    }

    fn parse_expression(&mut self) -> AstResult {
        if self.nesting == MAX_NESTING {
            return self.error_here(format!("nested deeper than {MAX_NESTING}"));
        }
        self.nesting += 1;
        let start = self.span().start;
        let mut ast = self.parse_or()?;
        if self.eat("?") {
            let yes = self.parse_or()?;
            self.expect_symbol(":")?;
            let no = self.parse_expression()?;
            ast = self.finish_node(start, AstKind::Choose(Box::new([*ast, *yes, *no])))?;
        }
        self.nesting -= 1;
        Ok(ast)
    }

    fn parse_or(&mut self) -> AstResult {
        let mut terms = vec![*self.parse_and()?];
        while self.eat("||") {
            terms.push(*self.parse_and()?);
        }
        balanced_tree(terms, AstKind::Or)
    }

    fn parse_and(&mut self) -> AstResult {
        let mut terms = vec![*self.parse_binary(0)?];
        while self.eat("&&") {
            terms.push(*self.parse_binary(0)?);
        }
        balanced_tree(terms, AstKind::And)
    }

    /// Parses a chain of binary operators whose precedence is at least `min_precedence`.
    fn parse_binary(&mut self, min_precedence: usize) -> AstResult {
        let start = self.span().start;
        let mut left = self.parse_unary()?;
        for count in 0.. {
            let Some((op, precedence)) =
                self.peek_operator().filter(|(_, precedence)| *precedence >= min_precedence)
            else {
                break;
            };
            if count == MAX_CHAIN {
                return self.error_here(format!("more than {MAX_CHAIN} operators in a row"));
            }
            self.at += 1;
            let right = self.parse_binary(precedence + 1)?;
            left = self.finish_node(start, AstKind::Binary(op, left, right))?;
        }
        Ok(left)
    }

    /// The binary operator at the current token, and its precedence.
    fn peek_operator(&self) -> Option<(Op, usize)> {
        let sign = match self.token() {
            ExprToken::Sign(sign) | ExprToken::Name(sign @ "in") => *sign,
            ExprToken::Name(_)
            | ExprToken::Int(_)
            | ExprToken::Double(_)
            | ExprToken::Text(_)
            | ExprToken::End => {
                return None;
            }
        };
        let ranked = Op::PRECEDENCE_LEVELS.iter().enumerate();
        ranked
            .flat_map(|(precedence, operators)| operators.iter().map(move |op| (*op, precedence)))
            .find(|(op, _)| op.symbol() == sign)
    }

    fn parse_unary(&mut self) -> AstResult {
        let start = self.span().start;
        let mut is_negated = false;
        if self.is_at_symbol("!") {
            while self.eat("!") {
                is_negated = !is_negated;
            }
            let operand = self.parse_postfix()?;
            return if is_negated {
                self.finish_node(start, AstKind::Not(operand))
            } else {
                Ok(operand)
            };
        }
        // A minus sign directly before a number is part of the literal.
        while self.is_at_symbol("-") && !self.is_signed_number() {
            self.at += 1;
            is_negated = !is_negated;
        }
        let operand = self.parse_postfix()?;
        if is_negated { self.finish_node(start, AstKind::Negate(operand)) } else { Ok(operand) }
    }

    fn is_signed_number(&self) -> bool {
        self.is_at_symbol("-")
            && matches!(
                self.tokens.get(self.at + 1),
                Some((ExprToken::Int(_) | ExprToken::Double(_), _))
            )
    }

    /// Parses a primary expression and the field selections, indexes and calls that follow it.
    fn parse_postfix(&mut self) -> AstResult {
        let start = self.span().start;
        let mut ast = self.parse_primary()?;
        for count in 0.. {
            if count == MAX_CHAIN && (self.is_at_symbol(".") || self.is_at_symbol("[")) {
                return self.error_here(format!("more than {MAX_CHAIN} selections in a row"));
            }
            ast = if self.eat(".") {
                self.parse_selection(start, ast)?
            } else if self.eat("[") {
                let index = self.parse_expression()?;
                self.expect_symbol("]")?;
                self.finish_node(start, AstKind::Index(ast, index))?
            } else {
                break;
            };
        }
        Ok(ast)
    }

    /// Parses the field name or method call after a dot.
    fn parse_selection(&mut self, start: usize, target: Box<Ast>) -> AstResult {
        let name = self.parse_field_name()?;
        if !self.eat("(") {
            return self.finish_node(start, AstKind::Select(target, name));
        }
        let args = self.parse_arguments()?;
        self.finish_node(start, AstKind::Call { target: Some(target), name, args })
    }

    fn parse_field_name(&mut self) -> Result<String, Box<CompileProblem>> {
        let ExprToken::Name(name) = *self.token() else {
            return self.error_here("a field name was expected here");
        };
        if matches!(name, "in" | "true" | "false" | "null") {
            return self.error_here(format!("{name:?} is reserved"));
        }
        let name = name.into();
        self.at += 1;
        Ok(name)
    }

    /// Parses call arguments through the closing `)`. A trailing comma is not allowed.
    fn parse_arguments(&mut self) -> Result<Vec<Ast>, Box<CompileProblem>> {
        if self.eat(")") {
            return Ok(vec![]);
        }
        let mut args = vec![*self.parse_expression()?];
        while self.eat(",") {
            args.push(*self.parse_expression()?);
        }
        self.expect_symbol(")")?;
        Ok(args)
    }

    fn parse_primary(&mut self) -> AstResult {
        let start = self.span().start;
        if self.eat("(") {
            let inner = self.parse_expression()?;
            self.expect_symbol(")")?;
            return Ok(inner);
        }
        let kind = if self.eat("[") {
            AstKind::List(self.parse_list_items()?)
        } else if self.eat("{") {
            AstKind::Map(self.parse_map_entries()?)
        } else if let Some(value) = self.parse_literal()? {
            AstKind::Literal(value)
        } else {
            let name = self.parse_variable_name()?;
            if self.eat("(") {
                AstKind::Call { target: None, name, args: self.parse_arguments()? }
            } else {
                AstKind::Name(name)
            }
        };
        self.finish_node(start, kind)
    }

    fn parse_literal(&mut self) -> Result<Option<Value>, Box<CompileProblem>> {
        let negative = self.is_signed_number();
        self.at += usize::from(negative);
        let value = match self.token() {
            ExprToken::Int(number) => match apply_sign(*number, negative) {
                Some(number) => Value::Int(number),
                None => return self.error_here("number out of range"),
            },
            ExprToken::Double(number) => Value::Double(if negative { -number } else { *number }),
            ExprToken::Text(text) => Value::str(text.as_str()),
            ExprToken::Name("true") => Value::Bool(true),
            ExprToken::Name("false") => Value::Bool(false),
            ExprToken::Name("null") => Value::Null,
            ExprToken::Name(_) | ExprToken::Sign(_) | ExprToken::End => return Ok(None),
        };
        self.at += 1;
        Ok(Some(value))
    }

    fn parse_variable_name(&mut self) -> Result<String, Box<CompileProblem>> {
        let ExprToken::Name(name) = *self.token() else {
            return self.error_here("a value was expected here");
        };
        if RESERVED.contains(&name) {
            return self.error_here(format!("{name:?} is reserved"));
        }
        let name = name.into();
        self.at += 1;
        Ok(name)
    }

    /// Parses list items through the closing `]`. A trailing comma is allowed.
    fn parse_list_items(&mut self) -> Result<Vec<Ast>, Box<CompileProblem>> {
        let mut items = vec![];
        while !self.eat("]") {
            items.push(*self.parse_expression()?);
            if !self.eat(",") {
                self.expect_symbol("]")?;
                break;
            }
        }
        Ok(items)
    }

    /// Parses map entries through the closing `}`. A trailing comma is allowed.
    fn parse_map_entries(&mut self) -> Result<Vec<(Ast, Ast)>, Box<CompileProblem>> {
        let mut entries = vec![];
        while !self.eat("}") {
            let key = self.parse_expression()?;
            self.expect_symbol(":")?;
            entries.push((*key, *self.parse_expression()?));
            if !self.eat(",") {
                self.expect_symbol("}")?;
                break;
            }
        }
        Ok(entries)
    }
}

fn apply_sign(number: u64, negative: bool) -> Option<i64> {
    if negative { 0_i64.checked_sub_unsigned(number) } else { i64::try_from(number).ok() }
}

/// Joins the terms into a balanced tree. `&&` and `||` are associative, so a long chain needs only logarithmic depth.
fn balanced_tree(mut terms: Vec<Ast>, join: fn(Box<Ast>, Box<Ast>) -> AstKind) -> AstResult {
    if terms.len() > 1 {
        let right = balanced_tree(terms.split_off(terms.len().div_ceil(2)), join)?;
        let left = balanced_tree(terms, join)?;
        return height_checked_node(left.span.start..right.span.end, join(left, right));
    }
    Ok(Box::new(terms.pop().expect("a chain has at least one term")))
}

/// Builds a node, or fails if its height would exceed `MAX_HEIGHT`.
fn height_checked_node(span: Range<usize>, kind: AstKind) -> AstResult {
    let height = kind.child_height() + 1;
    if height > MAX_HEIGHT {
        let message = format!("operators nested deeper than {MAX_HEIGHT}");
        return Err(Box::new(CompileProblem::new(span, message)));
    }
    Ok(Box::new(Ast { span, height, kind }))
}
