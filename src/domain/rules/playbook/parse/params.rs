//! Parses a playbook's parameter declarations.

use std::sync::Arc;

use strum::VariantNames;

use crate::rules::{
    codes,
    expr::{Type, Value},
    playbook::params::{Param, ParamType, Pattern},
    yaml::{
        Key, Node, ScalarValue, YamlValue,
        read::{
            Bounds, DiagnosticSink, MapReader, NamingConvention, boolean, int, number,
            read_keyword, text,
        },
    },
};

/// The allowed range of a float's `min` and `max`.
pub(super) const FLOAT_BOUND_RANGE: Bounds<f64> = -1e18..=1e18;

/// Reads `params`: a map from name to declaration.
pub(super) fn parse_params(node: &Node, sink: &mut DiagnosticSink<'_>) -> Vec<Param> {
    let Some(mut fields) = MapReader::of(node, sink) else { return Vec::new() };
    fields
        .take_remaining()
        .into_iter()
        .filter_map(|(key, node)| parse_param(key, node, sink))
        .collect()
}

/// The type of the variable `params`. A parameter whose declaration is invalid has the type `Any`.
pub(super) fn params_record_type(declarations: Option<&Node>, params: &[Param]) -> Type {
    let Some(YamlValue::Map(declarations)) = declarations.map(|node| &node.kind) else {
        return Type::record([]);
    };
    Type::record_of(declarations.iter().map(|(key, _)| {
        let parsed = params.iter().find(|param| param.name == key.name);
        (Arc::from(key.name.as_str()), parsed.map_or(Type::Any, |param| param.ty.expression_type()))
    }))
}

fn parse_param(key: &Key, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Param> {
    NamingConvention::Snake.check(&key.name, &key.span, sink);
    let mut fields = MapReader::of(node, sink)?;
    let words = ParamType::VARIANTS;
    let ty = fields.require("type", sink).and_then(|node| read_keyword(node, words, sink));
    let ty = ty.and_then(ParamType::parse);
    let required = fields.get("required").and_then(|node| boolean(node, sink)).unwrap_or(false);
    let default = fields.get("default");
    let description = fields.get("description").and_then(|node| super::read_line(node, sink));
    let int_range = i64::MIN..=i64::MAX;
    let bounds = [fields.entry("min"), fields.entry("max")];
    let pattern = fields.entry("pattern");
    fields.finish(sink);
    let ty = ty?;
    let is_numeric = matches!(ty, ParamType::Int | ParamType::Float);
    for (key, _) in bounds.iter().flatten().filter(|_| !is_numeric) {
        let message = "`min` and `max` apply only to the types `int` and `float`";
        sink.add(&codes::BAD_DEFAULT, &key.span, message);
    }
    let ([min, max], [float_min, float_max]) = if ty == ParamType::Int {
        (read_bounds(bounds, &int_range, int, sink), [None; 2])
    } else {
        ([None; 2], read_bounds(bounds, &FLOAT_BOUND_RANGE, number, sink))
    };
    let pattern = pattern.and_then(|(key, node)| {
        if ty != ParamType::String {
            let message = "`pattern` applies only to type `string`";
            sink.add(&codes::BAD_DEFAULT, &key.span, message);
        }
        compile_pattern(node, sink)
    });
    let mut param = Param {
        name: key.name.clone(),
        description,
        ty,
        required,
        default: None,
        min,
        max,
        float_min,
        float_max,
        pattern,
    };
    if let Some(node) = default {
        param.default = parse_default(&param, node, sink);
    }
    Some(param)
}

/// Reads `min` and `max`, and reports them if they are in the wrong order.
fn read_bounds<T: Copy + PartialOrd + std::fmt::Display>(
    entries: [Option<(&Key, &Node)>; 2],
    range: &Bounds<T>,
    read: fn(&Node, &Bounds<T>, &mut DiagnosticSink<'_>) -> Option<T>,
    sink: &mut DiagnosticSink<'_>,
) -> [Option<T>; 2] {
    let bounds = entries.map(|entry| entry.and_then(|(_, node)| read(node, range, sink)));
    if let ([Some(low), Some(high)], Some((_, node))) = (bounds, entries[0])
        && low > high
    {
        let message = format!("`min` ({low}) is greater than `max` ({high})");
        sink.add(&codes::BAD_DEFAULT, &node.span, message);
    }
    bounds
}

fn parse_default(param: &Param, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Value> {
    if param.required {
        let message = "a required parameter's default is never used";
        let help = "drop `required` or `default`";
        sink.add_help(&codes::BAD_DEFAULT, &node.span, message, help);
    }
    let checked = literal_value(node)
        .ok_or_else(|| format!("a value of type {} was expected here", param.ty.label()))
        .and_then(|value| param.coerce_and_validate(value));
    checked.map_err(|message| sink.add(&codes::BAD_DEFAULT, &node.span, message)).ok()
}

/// Converts a YAML node to a value. Returns `None` for null and maps, which no parameter accepts.
pub(crate) fn literal_value(node: &Node) -> Option<Value> {
    match &node.kind {
        YamlValue::Scalar(ScalarValue::Bool(flag), _) => Some(Value::Bool(*flag)),
        YamlValue::Scalar(ScalarValue::Int(whole), _) => Some(Value::Int(*whole)),
        YamlValue::Scalar(ScalarValue::Str(text), _) => Some(Value::Str(text.as_str().into())),
        YamlValue::Scalar(ScalarValue::Float(decimal), _) => Some(Value::Double(*decimal)),
        YamlValue::Scalar(ScalarValue::Null, _) | YamlValue::Map(_) => None,
        YamlValue::Seq(items) => {
            items.iter().map(literal_value).collect::<Option<Vec<_>>>().map(Value::list)
        }
    }
}

fn compile_pattern(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Pattern> {
    let message = |error: regex::Error| {
        error.to_string().lines().last().unwrap_or("bad pattern").trim().to_owned()
    };
    let built = Pattern::new(text(node, sink)?);
    built.map_err(|error| sink.add(&codes::BAD_DEFAULT, &node.span, message(error))).ok()
}
