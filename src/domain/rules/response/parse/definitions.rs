//! Parses and type-checks a rung's `let`, and applies the response's own.

use std::ops::Range;

use crate::rules::{
    definitions::{Definitions, check_name, check_order, entries},
    expr::{Schema, Type},
    playbook::{
        parse::compile_expression,
        reads::{ExpressionMut, arg_templates_mut},
    },
    response::{Rung, definitions::Definition},
    yaml::{Node, read::DiagnosticSink},
};

/// Reads the named expressions of a rung's `let` in order, and adds each to `schema`. An invalid one is added as `Any`,
/// so that its uses cause no further errors.
pub(super) fn read(
    node: &Node,
    schema: &mut Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<Definition> {
    let entries = entries(node, sink);
    let mut definitions = Vec::new();
    for (index, (key, value)) in entries.iter().enumerate() {
        let is_usable = check_name(&key.name, &key.span, schema, sink);
        let is_in_order = check_order(value, &entries[index..], schema, sink);
        let expr = is_in_order.then(|| compile_expression(value, schema, sink)).flatten();
        if is_usable {
            let ty = expr.as_ref().map_or(Type::Any, |expr| expr.ty().clone());
            schema.bindings.insert(key.name.as_str().into(), ty);
            definitions.extend(expr.map(|expr| Definition { name: key.name.clone(), expr }));
        }
    }
    definitions
}

/// Replaces the names of the response's `let` in a rung.
pub(super) fn substitute_in_rung(
    rung: &mut Rung,
    (shared, schema): (&Definitions, &Schema),
    span: &Range<usize>,
    sink: &mut DiagnosticSink<'_>,
) {
    let definition_exprs = rung.definitions.iter_mut().map(|one| &mut one.expr);
    let conditions = definition_exprs.chain(&mut rung.when).map(ExpressionMut::Expr);
    let with = rung.with.values_mut().flat_map(arg_templates_mut);
    shared.substitute(conditions.chain(with), schema, span, sink);
}
