//! Finds the member and host names that appear literally in an expression, such as `etcd.members["m1"]` or `hosts.h1`.
//!
//! The type checker cannot detect a typo in such a name. At run time, the reading would always be unknown.

use std::ops::Range;

use super::{
    HostLookup, Value,
    ast::{Ast, AstKind},
    parse::parse,
    template::{TemplateSegment, split_segments},
};

/// The kind of object that a name refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    /// A member of etcd.
    Member,
    /// A host.
    Host,
}

/// A name's kind, the name, and its byte range in the source.
type NameReference = (NameKind, String, Range<usize>);

/// The literal member and host names in an expression. Empty if it does not parse.
pub fn named_in_expression(source: &str) -> Vec<NameReference> {
    let mut found = Vec::new();
    if let Ok(ast) = parse(source) {
        collect_names(&ast, &mut found);
    }
    found
}

/// The literal member and host names in every `${…}` of a template.
pub fn named_in_template(source: &str) -> Vec<NameReference> {
    let mut found = Vec::new();
    for part in split_segments(source).unwrap_or_default() {
        let TemplateSegment::Expr(inside) = part else { continue };
        let shifted = |(kind, name, span): NameReference| {
            (kind, name, span.start + inside.start..span.end + inside.start)
        };
        found.extend(named_in_expression(&source[inside.clone()]).into_iter().map(shifted));
    }
    found
}

fn collect_names(ast: &Ast, found: &mut Vec<NameReference>) {
    let mut record_name = |kind: Option<NameKind>, name: Option<&str>| {
        found.extend(kind.zip(name).map(|(kind, name)| (kind, name.to_owned(), ast.span.clone())));
    };
    let children: Vec<&Ast> = match &ast.kind {
        AstKind::Literal(_) | AstKind::Name(_) => Vec::new(),
        AstKind::Select(of, name) => {
            record_name(index_name_kind(of), Some(name));
            vec![of]
        }
        AstKind::Index(of, index) => {
            record_name(index_name_kind(of), string_literal(index));
            vec![of, index]
        }
        AstKind::Call { target, name, args } => {
            record_name(
                (name == HostLookup::Member.method_name()).then_some(NameKind::Member),
                args.first().and_then(string_literal),
            );
            target.as_deref().into_iter().chain(args).collect()
        }
        AstKind::Not(x) | AstKind::Negate(x) => vec![x],
        AstKind::And(x, y) | AstKind::Or(x, y) | AstKind::Binary(_, x, y) => vec![x, y],
        AstKind::Choose(parts) => parts.iter().collect(),
        AstKind::List(items) => items.iter().collect(),
        AstKind::Map(entries) => entries.iter().map(|(_, value)| value).collect(),
    };
    for child in children {
        collect_names(child, found);
    }
}

/// The kind of name that indexes `ast`, if it is `etcd.members`, `hosts` or `cluster.hosts`.
fn index_name_kind(ast: &Ast) -> Option<NameKind> {
    let is_root = |ast: &Ast, root: &str| matches!(&ast.kind, AstKind::Name(name) if name == root);
    let is_field = |root, field: &str| matches!(&ast.kind, AstKind::Select(of, name) if name == field && is_root(of, root));
    if is_field("etcd", "members") {
        return Some(NameKind::Member);
    }
    (is_root(ast, "hosts") || is_field("cluster", "hosts")).then_some(NameKind::Host)
}

fn string_literal(ast: &Ast) -> Option<&str> {
    let AstKind::Literal(Value::Str(text)) = &ast.kind else { return None };
    Some(text)
}
