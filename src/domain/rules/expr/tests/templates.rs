//! Tests the splitting, evaluation and errors of templates.

use super::{bindings, format_outcome, json_round_trip, schema};
use crate::rules::expr::{
    EvalError, Template, Type, Value,
    template::{MAX_RESULT, TemplateSegment, split_segments},
};

/// Splits a template, and formats literal text as `T:…` and expressions as `E:…`.
fn formatted_segments(source: &str) -> Vec<String> {
    let parts = split_segments(source).unwrap_or_else(|problem| panic!("{source}: {problem}"));
    let show = |part| match part {
        TemplateSegment::Text(text) => format!("T:{text}"),
        TemplateSegment::Expr(span) => format!("E:{}", &source[span]),
    };
    parts.into_iter().map(show).collect()
}

fn fill_template(source: &str) -> String {
    match Template::compile(source, &schema()) {
        Ok(template) => format_outcome(json_round_trip(&template).fill(&bindings())),
        Err(problems) => {
            let shown = problems.iter().map(|found| format!("{:?} {found}", found.span));
            shown.collect::<Vec<_>>().join("; ")
        }
    }
}

#[test]
fn split_respects_brackets_and_strings() {
    for (source, wanted) in [
        ("", vec!["T:"]),
        ("${a}", vec!["E:a"]),
        ("x${a}y", vec!["T:x", "E:a", "T:y"]),
        ("${a}${b}", vec!["E:a", "E:b"]),
        ("$${a}", vec!["T:${a}"]),
        ("$$${a}", vec!["T:$${a}"]),
        ("$a $", vec!["T:$a $"]),
        ("$${${a}", vec!["T:${", "E:a"]),
        ("${{'k': {'v': 1}}['k']}", vec!["E:{'k': {'v': 1}}['k']"]),
        ("${'}'}${\"}\\\"}\"}", vec!["E:'}'", "E:\"}\\\"}\""]),
        ("${r'\\'}!", vec!["E:r'\\'", "T:!"]),
        ("${'''a}'b'''}", vec!["E:'''a}'b'''"]),
        ("${'$${x}'}", vec!["E:'$${x}'"]),
        ("${a // }\n}", vec!["E:a // }\n"]),
        ("é${'🦀}'}é", vec!["T:é", "E:'🦀}'", "T:é"]),
    ] {
        assert_eq!(formatted_segments(source), wanted, "{source}");
    }
}

#[test]
fn unclosed_template_error_points_to_opening() {
    for (source, span, message) in [
        ("${a", 0..3, "${ is not closed"),
        ("x ${a", 2..5, "${ is not closed"),
        ("${{a}", 0..5, "${ is not closed"),
        ("x ${'a}", 4..7, "string not closed"),
        ("${'a\n'}", 2..4, "string not closed"),
        ("${\"\\", 3..4, "invalid escape sequence"),
        ("x${}", 1..4, "${} is empty"),
        ("${ }", 0..4, "${} is empty"),
    ] {
        let problem = split_segments(source).unwrap_err();
        assert_eq!((problem.span, problem.message.as_str()), (span, message), "{source}");
    }
}

#[test]
fn lone_expression_keeps_its_type() {
    for (source, wanted) in [
        ("${etcd.voters}", "3"),
        ("n=${etcd.voters}", "\"n=3\""),
        ("${nodes.map(n, n)}", "[\"n1\",\"n2\"]"),
        ("${params.node}-x", "\"nX-x\""),
        (
            "${duration('90s')} since ${nodes['n1'].since}",
            "\"1m30s since 1970-01-01T00:06:40.000Z\"",
        ),
        ("plain $${text}", "\"plain ${text}\""),
        ("v=${params}", r#""v={\"n\":3,\"node\":\"nX\",\"ok\":\"n1\"}""#),
        ("v=${etcd.verdict}", "? etcd.verdict"),
        ("é ${nodes.map(n, n)}", r#""é [\"n1\",\"n2\"]""#),
        ("é ${etcd.verdct}", "5..16 no field \"verdct\", did you mean \"verdict\"?"),
        ("${t +} ${1 +}", "5..5 a value was expected here; 12..12 a value was expected here"),
    ] {
        assert_eq!(fill_template(source), wanted, "{source}");
    }
    let ty = |source| Template::compile(source, &schema()).unwrap().ty();
    assert_eq!(ty("${etcd.voters}"), Type::Int);
    assert_eq!(ty("${etcd.voters} "), Type::Str);
    assert_eq!(ty("3"), Type::Str);
}

#[test]
fn template_exposes_source_and_is_literal() {
    let literal = Template::compile("a $${b}", &schema()).unwrap();
    assert_eq!((literal.is_literal(), literal.source()), (true, "a $${b}"));
    assert!(!Template::compile("a ${t}", &schema()).unwrap().is_literal());
}

#[test]
fn error_spans_are_template_relative() {
    let template = Template::compile("é v=${etcd.verdict}", &schema()).unwrap();
    let stop = template.fill(&bindings()).unwrap_err();
    assert_eq!(stop, EvalError::Unknown { path: "etcd.verdict".into(), span: 7..19 });
}

#[test]
fn oversized_result_is_rejected() {
    let mut bindings = bindings();
    let long = Value::str("x".repeat(MAX_RESULT));
    bindings.0.insert("params".into(), Value::map([("long", long)]));
    for (source, fits) in [
        ("${params.long}", true),
        ("x${params.long}", false),
        ("${[params.long, params.long]}", false),
        ("${{'a': params.long}}", false),
    ] {
        let result = Template::compile(source, &schema()).unwrap().fill(&bindings);
        assert_eq!(result.is_ok(), fits, "{source}");
    }
}

/// All expressions of a template share one evaluation cost limit.
#[test]
fn template_expressions_share_fuel() {
    let bindings = super::large_cluster_bindings();
    let one = "${size(nodes.filter(n, nodes[n].ready))} ";
    let filled = |times| Template::compile(&one.repeat(times), &schema()).unwrap().fill(&bindings);
    assert!(filled(1).is_ok());
    assert_eq!(filled(200), Err(EvalError::CostLimitExceeded));
}
