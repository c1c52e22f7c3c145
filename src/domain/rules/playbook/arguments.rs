//! Parses and type-checks the arguments of actions.
//!
//! [`read`] checks the YAML when a playbook is loaded. [`check_call`] checks the evaluated values just before a call is
//! journalled. Member, host and node names can only be checked then, against the plan.

use std::collections::BTreeMap;

use super::{
    model::Arg,
    params::{Param, ParamType},
    traits::{ActionTraits, StoredArgType},
};
use crate::{
    base::id::EtcdId,
    rules::{
        action::ActionSpec,
        codes,
        expr::{Schema, Syntax, Template, Type, Value},
        response::parse::queries::parse_query,
        vocabulary::DATA_LOCATIONS,
        yaml::{
            Key, Node, ScalarValue, YamlValue,
            read::{DiagnosticSink, MapReader, suggest},
        },
    },
    run::plan::Plan,
};

/// The maximum size of a string argument in bytes, which equals the limit of a template's result.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Reads the arguments of one action. Returns `None` after reporting a problem.
pub fn read(
    node: &Node,
    action: &Key,
    spec: &ActionSpec,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Option<BTreeMap<String, Arg>> {
    let diagnostics_before = sink.count();
    let mut args = BTreeMap::new();
    if !node.is_null() {
        let mut fields = MapReader::of(node, sink)?;
        for declared in &spec.args {
            let Some(value) = fields.get(declared.name) else { continue };
            let arg = if spec.promql_argument == Some(declared.name) {
                read_query(value, schema, sink)
            } else {
                read_argument(value, &StoredArgType::from(&declared.ty), schema, sink)
            };
            if let Some(arg) = arg {
                args.insert(declared.name.to_owned(), arg);
            }
        }
        let names: Vec<&str> = spec.args.iter().map(|arg| arg.name).collect();
        for (key, _) in fields.take_remaining() {
            let message = format!("{} has no argument `{}`", spec.name, key.name);
            let help = suggest(&key.name, &names)
                .or_else(|| Some("this action takes no arguments".to_owned()));
            sink.push(&codes::BAD_ARGUMENT, &key.span, message, help);
        }
    }
    if let Some(name) = spec.changes_argument
        && let Some(value_node) = node
            .get(name)
            .filter(|_| args.get(name).is_some_and(|arg| arg.literal_text().is_none()))
    {
        let message =
            format!("`{name}` must be a literal, because it determines how the run resumes");
        sink.add(&codes::BAD_ARGUMENT, &value_node.span, message);
    }
    if let Some((name, check)) = spec.literal_arg
        && let Some((value_node, arg)) = node.get(name).zip(args.get(name))
    {
        let not_literal_error =
            || format!("`{name}` must be a literal, so that no parameter or label can choose it");
        if let Err(message) = arg.literal_text().ok_or_else(not_literal_error).and_then(check) {
            sink.add(&codes::BAD_ARGUMENT, &value_node.span, message);
        }
    }
    let is_given = |name: &str| node.get(name).is_some();
    if let Err(message) = check_required_args(spec.name, &ActionTraits::from(spec), is_given) {
        let missing = spec.args.iter().find(|arg| arg.required && !is_given(arg.name));
        let help = missing.map_or(String::new(), |arg| format!(": {}", arg.help));
        sink.add(&codes::BAD_ARGUMENT, &action.span, format!("{message}{help}"));
    }
    (sink.count() == diagnostics_before).then_some(args)
}

/// Reads a Prometheus query, whose values are escaped like those in a response's queries.
pub(super) fn read_query(
    node: &Node,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Arg> {
    parse_query(node, schema, sink).map(|template| Arg::Escaped(Syntax::Promql, template))
}

/// Checks that all required arguments are given. An action that accepts a member or a host needs exactly one of them.
fn check_required_args(
    action: &str,
    traits: &ActionTraits,
    is_given: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let missing =
        traits.declared_args.iter().find(|(name, declared)| declared.required && !is_given(name));
    if let Some((name, _)) = missing {
        return Err(format!("{action} needs `{name}`"));
    }
    let is_optional =
        |name: &str| traits.declared_args.get(name).is_some_and(|declared| !declared.required);
    if !(is_optional("member") && is_optional("host")) {
        return Ok(());
    }
    let host_companion_arg = if is_optional("service") { "service" } else { "path" };
    match (is_given("member"), is_given("host"), is_given(host_companion_arg)) {
        (true, false, false) | (false, true, true) => Ok(()),
        (_, _, _) => {
            Err(format!("{action} takes either `member`, or `host` and `{host_companion_arg}`"))
        }
    }
}

fn read_argument(
    node: &Node,
    ty: &StoredArgType,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Arg> {
    match (&node.kind, ty) {
        (YamlValue::Scalar(ScalarValue::Str(text), _), _) => {
            let compiled = Template::compile(text, schema);
            let template =
                compiled.map_err(|problems| sink.add_expression_errors(node, problems)).ok()?;
            let checked = if template.is_literal() {
                check_value(ty, &Value::Str(text.as_str().into()), None)
            } else if accepts_type(ty, &template.ty()) {
                Ok(())
            } else {
                Err(format!("{} was expected here, not {}", describe_type(ty), template.ty()))
            };
            let checked = checked.map_err(|why| sink.add(&codes::BAD_ARGUMENT, &node.span, why));
            checked.ok().map(|()| Arg::Template(template))
        }
        (
            YamlValue::Scalar(ScalarValue::Int(integer), _),
            StoredArgType::Int | StoredArgType::Any,
        ) => Some(Arg::Literal(Value::Int(*integer))),
        (YamlValue::Scalar(ScalarValue::Float(number), _), StoredArgType::Any)
            if number.is_finite() =>
        {
            Some(Arg::Literal(Value::Double(*number)))
        }
        (YamlValue::Scalar(ScalarValue::Bool(flag), _), StoredArgType::Any) => {
            Some(Arg::Literal(Value::Bool(*flag)))
        }
        (
            YamlValue::Seq(items),
            StoredArgType::List(_) | StoredArgType::Argv | StoredArgType::Any,
        ) => {
            let inner = element_type(ty);
            let parsed: Vec<_> =
                items.iter().map(|item| read_argument(item, inner, schema, sink)).collect();
            let parsed = parsed.into_iter().collect::<Option<Vec<_>>>()?;
            // The program must be a literal, so that a run's parameters cannot choose it.
            if *ty == StoredArgType::Argv
                && !parsed.first().and_then(Arg::literal_text).is_some_and(is_absolute_program_path)
            {
                let message = format!("{} was expected here", describe_type(ty));
                sink.add(&codes::BAD_ARGUMENT, &node.span, message);
                return None;
            }
            Some(Arg::List(parsed))
        }
        (YamlValue::Map(pairs), StoredArgType::Map(_) | StoredArgType::Any) => {
            read_map(pairs, element_type(ty), schema, sink)
        }
        (_, _) => {
            let message =
                format!("{} was expected here, not {}", describe_type(ty), node.type_description());
            sink.add(&codes::BAD_ARGUMENT, &node.span, message);
            None
        }
    }
}

/// Reads a map whose values have the type `inner`. A field of any type may be `null`, with which a patch removes it.
fn read_map(
    pairs: &[(Key, Node)],
    inner: &StoredArgType,
    schema: &Schema,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Arg> {
    let parsed = pairs.iter().map(|(key, value)| {
        let arg = if value.is_null() && *inner == StoredArgType::Any {
            Arg::Literal(Value::Null)
        } else {
            read_argument(value, inner, schema, sink)?
        };
        Some((key.name.clone(), arg))
    });
    // Read every field before giving up, so that all problems are reported.
    let parsed: Vec<_> = parsed.collect();
    parsed.into_iter().collect::<Option<_>>().map(Arg::Map)
}

/// Whether `word` is an absolute file path without `..`, so that no `PATH` search can select another program.
fn is_absolute_program_path(word: &str) -> bool {
    word.starts_with('/') && !word.ends_with('/') && !word.split('/').any(|part| part == "..")
}

/// Whether `text` can name a file on the server. A relative path has few characters to choose from, so that a header's
/// value, such as `Bearer …`, does not pass for one.
fn is_server_file_path(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    let is_relative = !text.is_empty() && text.chars().all(is_plain);
    (text.starts_with('/') || is_relative) && !text.split('/').any(|part| part == "..")
}

pub(super) fn element_type(ty: &StoredArgType) -> &StoredArgType {
    match ty {
        StoredArgType::List(inner) | StoredArgType::Map(inner) => inner,
        StoredArgType::Argv => &StoredArgType::Text,
        StoredArgType::Member
        | StoredArgType::Host
        | StoredArgType::Node
        | StoredArgType::Id
        | StoredArgType::Place
        | StoredArgType::Word(_)
        | StoredArgType::Text
        | StoredArgType::Path
        | StoredArgType::ServerFile
        | StoredArgType::Int
        | StoredArgType::Any => &StoredArgType::Any,
    }
}

/// Whether a template of this type can fill an argument.
fn accepts_type(ty: &StoredArgType, given: &Type) -> bool {
    if *given == Type::Any {
        return *ty != StoredArgType::Argv;
    }
    match ty {
        StoredArgType::Argv => false,
        StoredArgType::Any => true,
        StoredArgType::Int => *given == Type::Int,
        StoredArgType::Word(words) => {
            let known = |word: &&str| words.iter().any(|known| known == word);
            let all = |got: &&[&str]| got.iter().all(known);
            *given == Type::Str || matches!(given, Type::Word(got) if all(got))
        }
        StoredArgType::Member
        | StoredArgType::Host
        | StoredArgType::Node
        | StoredArgType::Id
        | StoredArgType::Place
        | StoredArgType::Text
        | StoredArgType::Path
        | StoredArgType::ServerFile => matches!(given, Type::Str | Type::Word(_)),
        StoredArgType::List(inner) => {
            matches!(given, Type::List(item) if accepts_type(inner, item))
        }
        StoredArgType::Map(inner) => {
            matches!(given, Type::Map(value) if accepts_type(inner, value))
                || matches!(given, Type::Record(fields) if fields.values().all(|ty| accepts_type(inner, ty)))
        }
    }
}

/// A description of the type, for error messages.
fn describe_type(ty: &StoredArgType) -> String {
    match ty {
        StoredArgType::Member => "the name of a member".into(),
        StoredArgType::Host => "the name of a host".into(),
        StoredArgType::Node => "the name of a node".into(),
        StoredArgType::Id => "an ID of 16 hex digits".into(),
        StoredArgType::Place => format!("one of {}", DATA_LOCATIONS.join(", ")),
        StoredArgType::Word(words) => format!("one of {}", words.join(", ")),
        StoredArgType::Text => "a string".into(),
        StoredArgType::Argv => {
            "a list of arguments that starts with the literal absolute path of a program".into()
        }
        StoredArgType::Path | StoredArgType::ServerFile => "a path".into(),
        StoredArgType::Int => "an integer".into(),
        StoredArgType::List(_) => "a list".into(),
        StoredArgType::Map(_) => "a map".into(),
        StoredArgType::Any => "any value".into(),
    }
}

/// Checks one value against its type. Member, host and node names are checked only if a plan is given.
fn check_value(ty: &StoredArgType, value: &Value, plan: Option<&Plan>) -> Result<(), String> {
    let type_error = || format!("{} was expected here", describe_type(ty));
    match ty {
        StoredArgType::Any => Ok(()),
        StoredArgType::Int => value.as_int().map(|_| ()).ok_or_else(type_error),
        StoredArgType::List(inner) => {
            let items = value.as_list().ok_or_else(type_error)?;
            items.iter().try_for_each(|item| check_value(inner, item, plan))
        }
        StoredArgType::Argv => {
            let words = value.as_list().ok_or_else(type_error)?;
            let program = words.first().and_then(Value::as_str);
            program.filter(|program| is_absolute_program_path(program)).ok_or_else(type_error)?;
            words.iter().try_for_each(|word| check_value(&StoredArgType::Text, word, plan))
        }
        StoredArgType::Map(inner) => {
            let entries = value.as_map().ok_or_else(type_error)?;
            entries.values().try_for_each(|item| check_value(inner, item, plan))
        }
        StoredArgType::Member
        | StoredArgType::Host
        | StoredArgType::Node
        | StoredArgType::Id
        | StoredArgType::Place
        | StoredArgType::Word(_)
        | StoredArgType::Text
        | StoredArgType::Path
        | StoredArgType::ServerFile => check_text(ty, value.as_str().ok_or_else(type_error)?, plan),
    }
}

fn check_text(ty: &StoredArgType, text: &str, plan: Option<&Plan>) -> Result<(), String> {
    let type_error = || format!("{} was expected here, not {text:?}", describe_type(ty));
    let ok_if = |is_allowed: bool| if is_allowed { Ok(()) } else { Err(type_error()) };
    match ty {
        StoredArgType::Member => match plan {
            Some(plan) if !plan.members.iter().any(|name| name.as_str() == text) => {
                Err(format!("{text:?} is not a member of this run"))
            }
            Some(_) | None => Ok(()),
        },
        StoredArgType::Host => match plan {
            Some(plan) if !plan.hosts.iter().any(|name| name.as_str() == text) => {
                Err(format!("{text:?} is not a host of this run"))
            }
            Some(_) | None => Ok(()),
        },
        StoredArgType::Node => match plan {
            Some(plan) if !plan.nodes.contains_key(text) => {
                Err(format!("{text:?} is not a node named in this run's parameters"))
            }
            Some(_) | None => Ok(()),
        },
        StoredArgType::Id if text.len() != 16 || EtcdId::parse(text).is_none() => Err(type_error()),
        StoredArgType::Place => ok_if(DATA_LOCATIONS.contains(&text)),
        StoredArgType::Word(words) => ok_if(words.iter().any(|word| word == text)),
        StoredArgType::Path
            if !text.starts_with('/') || text.split('/').any(|part| part == "..") =>
        {
            Err(format!("{text:?} is not an absolute path without `..`"))
        }
        StoredArgType::ServerFile if !is_server_file_path(text) => Err(
            "the path of a file was expected here: absolute, or relative with only letters, digits and `-_./`, and \
             without `..`".to_owned(),
        ),
        StoredArgType::Text if text.len() > TEXT_BYTES_MAX || text.contains('\0') => {
            Err(format!("a string of at most {TEXT_BYTES_MAX} bytes without NUL was expected here"))
        }
        StoredArgType::Id
        | StoredArgType::Text
        | StoredArgType::Path
        | StoredArgType::ServerFile
        | StoredArgType::Int
        | StoredArgType::Argv
        | StoredArgType::List(_)
        | StoredArgType::Map(_)
        | StoredArgType::Any => Ok(()),
    }
}

/// Checks a call's evaluated arguments against the action's declaration and the plan's members, hosts and nodes.
///
/// The error message names the argument. A call that fails this check must not be executed.
pub fn check_call(
    action: &str,
    traits: &ActionTraits,
    args: &BTreeMap<String, Value>,
    plan: &Plan,
) -> Result<(), String> {
    for (name, value) in args {
        let declared = traits.declared_args.get(name.as_str());
        let declared = declared.ok_or_else(|| format!("{action} has no argument `{name}`"))?;
        check_value(&declared.ty, value, Some(plan))
            .map_err(|why| format!("{action}: {name}: {why}"))?;
    }
    check_required_args(action, traits, |name| args.contains_key(name))
}

/// Checks that `arg` can be a value of `param`. The error is a message for the user.
pub fn check_param_arg(param: &Param, arg: &Arg) -> Result<(), String> {
    match arg {
        Arg::Literal(value) => param.coerce_and_validate(value.clone()).map(|_| ()),
        Arg::Template(template) if template.is_literal() => {
            param.coerce_and_validate(Value::str(template.source())).map(|_| ())
        }
        Arg::Template(template) | Arg::Escaped(_, template) => {
            let given = template.ty();
            let wanted = param.ty.expression_type();
            let is_text = matches!(given, Type::Str | Type::Word(_));
            // A string is converted to the parameter's type when the run is planned.
            if given == Type::Any
                || given == wanted
                || (given == Type::Int && param.ty == ParamType::Float)
                || (is_text && !matches!(param.ty, ParamType::List | ParamType::Voters))
            {
                return Ok(());
            }
            Err(format!("`{}` must be of type {}, not {given}", param.name, param.ty.label()))
        }
        Arg::List(_) | Arg::Map(_) => Ok(()),
    }
}
