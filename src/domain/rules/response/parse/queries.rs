//! Reads the `queries` of a response.

use std::collections::BTreeMap;

use crate::rules::{
    codes,
    expr::{Schema, Syntax, Template},
    vocabulary::with_variables,
    yaml::{
        Node,
        read::{DiagnosticSink, MapReader, NamingConvention, text},
    },
};

/// The maximum number of Prometheus queries in one response. All of them run each time an incident is probed.
const QUERIES_MAX: usize = 8;

/// Reads `queries`, and adds them to the schema of the response's expressions.
pub(super) fn read(
    node: &Node,
    schema: &mut Schema,
    sink: &mut DiagnosticSink<'_>,
) -> BTreeMap<String, Template> {
    let pairs = MapReader::of(node, sink).map_or_default(|mut fields| fields.take_remaining());
    if pairs.len() > QUERIES_MAX {
        let message = format!("a response can have at most {QUERIES_MAX} queries");
        sink.add(&codes::OUT_OF_RANGE, &node.span, message);
    }
    // A query must stay the same throughout the grace period, so it may use only variables that do not change.
    let mut constants = schema.clone();
    constants.bindings.retain(|name, _| ["cluster", "subject", "host"].contains(&&**name));
    let names: Vec<_> = pairs.iter().map(|(key, _)| key.name.as_str()).collect();
    *schema = with_variables(std::mem::take(schema), &["queries"], &names);
    let queries = pairs.into_iter().filter_map(|(key, value)| {
        NamingConvention::Snake.check(&key.name, &key.span, sink);
        Some((key.name.clone(), parse_query(value, &constants, sink)?))
    });
    queries.collect()
}

/// Compiles a query, and checks that each `${…}` in it can be escaped.
pub(in crate::rules) fn parse_query(
    node: &Node,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Template> {
    let source = text(node, sink)?;
    if source.trim().is_empty() {
        sink.add(&codes::BAD_EXPRESSION, &node.span, "the query is empty");
    }
    let compiled = Template::compile(source, schema)
        .and_then(|template| template.check_syntax(Syntax::Promql).map(|()| template));
    compiled.map_err(|problems| sink.add_expression_errors(node, problems)).ok()
}
