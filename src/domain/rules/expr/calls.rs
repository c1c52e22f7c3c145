//! Type-checks calls to functions, methods and loop macros. Duration and pattern literals are parsed here, once.

use std::{ops::Range, sync::Arc};

use super::{
    CompileProblem, HostLookup, MAX_LOOPS, Type, Value,
    ast::{Ast, AstKind},
    check::{Checker, LoopVariable, TypedNode, TypedNodeKind},
    near::nearest_name,
    numbers::MathFunction,
    strings::StringMethod,
    tree::{ExprNode, ExprNodeKind, ExprRegex, Function, Loop, LoopKind},
};
use crate::{
    base::{
        text,
        time::{DURATION_MAX, DurationError, format_duration, parse_duration},
    },
    rules::vocabulary::ALERT_VARIABLE,
};

/// The functions, called as `name(…)`.
const FUNCTIONS: [&str; 13] = [
    "age",
    "double",
    "duration",
    "format_bytes",
    "format_quantity",
    "has",
    "int",
    "isQuantity",
    "quantity",
    "quantity_bytes",
    "quorum",
    "size",
    "string",
];
/// The methods, called as `value.name(…)`.
const METHODS: [&str; 26] = [
    "add",
    "all",
    "asApproximateFloat",
    "asInteger",
    "charAt",
    "contains",
    "endsWith",
    "exists",
    "exists_one",
    "filter",
    "indexOf",
    "isGreaterThan",
    "isLessThan",
    "join",
    "lastIndexOf",
    "lowerAscii",
    "map",
    "matches",
    "replace",
    "size",
    "split",
    "startsWith",
    "sub",
    "substring",
    "trim",
    "upperAscii",
];
/// The methods called as `hosts.name(…)`.
const HOST_METHODS: [HostLookup; 2] = [HostLookup::Node, HostLookup::Member];

/// The names of all functions and methods.
pub fn callable_names() -> impl Iterator<Item = &'static str> {
    let host_methods = HOST_METHODS.map(HostLookup::method_name).into_iter();
    FUNCTIONS
        .into_iter()
        .chain(METHODS)
        .chain(host_methods)
        .chain(MathFunction::ALL.map(MathFunction::name))
}

impl Checker<'_> {
    pub(super) fn check_call(
        &mut self,
        span: &Range<usize>,
        target: Option<&Ast>,
        name: &str,
        args: &[Ast],
    ) -> TypedNodeKind {
        let Some(target) = target else { return self.check_function(span, name, args) };
        if let (Some(loop_kind), [variable, body]) = (LoopKind::from_method_name(name), args) {
            return self.check_loop(loop_kind, target, variable, body);
        }
        if self.is_hosts_variable(target)
            && let Some(lookup) =
                HOST_METHODS.into_iter().find(|lookup| lookup.method_name() == name)
            && let [arg] = args
        {
            return self.check_simple_call(
                Function::HostOf(lookup),
                &[arg],
                &[Type::Str],
                Type::Str,
            );
        }
        if matches!(&target.kind, AstKind::Name(object) if object == "math")
            && let Some(function) = MathFunction::from_name(name)
        {
            return self.check_math_call(span, function, args);
        }
        self.check_method(span, target, name, args)
    }

    fn is_hosts_variable(&self, target: &Ast) -> bool {
        matches!(&target.kind, AstKind::Name(name) if name == "hosts")
            && self.schema.bindings.contains_key("hosts")
    }

    fn check_function(&mut self, span: &Range<usize>, name: &str, args: &[Ast]) -> TypedNodeKind {
        const NUMERIC: [Type; 3] = [Type::Int, Type::Double, Type::Str];
        match (name, args) {
            ("has", [path]) => self.check_has(path),
            ("duration", [text]) => self.check_duration(text),
            ("size", [x]) => self.check_size(x),
            ("age", [x]) => {
                self.check_simple_call(Function::Age, &[x], &[Type::Time], Type::Duration)
            }
            ("format_bytes", [x]) => {
                self.check_simple_call(Function::FormatBytes, &[x], &[Type::Int], Type::Str)
            }
            ("quantity_bytes", [x]) => {
                self.check_simple_call(Function::QuantityBytes, &[x], &[Type::Str], Type::Int)
            }
            ("quorum", [x]) => {
                self.check_simple_call(Function::Quorum, &[x], &[Type::Int], Type::Int)
            }
            ("quantity", [x]) => {
                self.check_simple_call(Function::Quantity, &[x], &NUMERIC, Type::Double)
            }
            ("isQuantity", [x]) => {
                self.check_simple_call(Function::IsQuantity, &[x], &[Type::Str], Type::Bool)
            }
            ("format_quantity", [x]) => {
                self.check_simple_call(Function::FormatQuantity, &[x], &NUMERIC[..2], Type::Str)
            }
            ("string", [x]) => self.check_string_conversion(x),
            ("int", [x]) => self.check_simple_call(Function::Int, &[x], &NUMERIC, Type::Int),
            ("double", [x]) => {
                self.check_simple_call(Function::Double, &[x], &NUMERIC, Type::Double)
            }
            _ => self.report_invalid_call(span, name, args.len(), &FUNCTIONS, &METHODS),
        }
    }

    fn check_string_conversion(&mut self, x: &Ast) -> TypedNodeKind {
        let (node, ty) = self.check(x)?;
        if ty == Type::Null {
            return self.fail(CompileProblem::new(x.span.clone(), "null has no text"));
        }
        Some((ExprNodeKind::Call(Function::String, vec![node]), Type::Str))
    }

    fn check_method(
        &mut self,
        span: &Range<usize>,
        target: &Ast,
        name: &str,
        args: &[Ast],
    ) -> TypedNodeKind {
        if let Some(method) = StringMethod::from_name(name)
            && let Some(types) = method.argument_types(args.len())
        {
            return self.check_string_method(method, target, args, types);
        }
        let string_type = &[Type::Str];
        match (name, args) {
            ("size", []) => self.check_size(target),
            ("matches", [pattern]) => self.check_matches(target, pattern),
            ("join", [] | [_]) => {
                let (list, ty) = self.check(target)?;
                if !matches!(ty.widen_enum(), Type::Any | Type::List(_)) {
                    return self.fail(CompileProblem::new(
                        target.span.clone(),
                        format!("{ty} is not a list"),
                    ));
                }
                let separator = match args.first() {
                    Some(separator) => self.expect_type(separator, string_type)?.0,
                    None => {
                        ExprNode { span: span.clone(), kind: ExprNodeKind::Literal(Value::str("")) }
                    }
                };
                Some((ExprNodeKind::Call(Function::Join, vec![list, separator]), Type::Str))
            }
            ("startsWith", [x]) => {
                self.check_simple_call(Function::StartsWith, &[target, x], string_type, Type::Bool)
            }
            ("endsWith", [x]) => {
                self.check_simple_call(Function::EndsWith, &[target, x], string_type, Type::Bool)
            }
            ("contains", [x]) => {
                self.check_simple_call(Function::Contains, &[target, x], string_type, Type::Bool)
            }
            ("asInteger" | "asApproximateFloat", [])
            | ("add" | "sub" | "isLessThan" | "isGreaterThan", [_]) => {
                self.check_quantity_method(target, name, args.first())
            }
            _ if self.is_hosts_variable(target) => {
                let known = HOST_METHODS.map(HostLookup::method_name);
                self.report_invalid_call(span, name, args.len(), &known, &FUNCTIONS)
            }
            _ => {
                if MathFunction::from_common_name(name).is_none() {
                    self.check(target)?;
                }
                self.report_invalid_call(span, name, args.len(), &METHODS, &FUNCTIONS)
            }
        }
    }

    fn check_string_method(
        &mut self,
        method: StringMethod,
        target: &Ast,
        args: &[Ast],
        types: Vec<Type>,
    ) -> TypedNodeKind {
        let operands = std::iter::once((target, Type::Str)).chain(args.iter().zip(types));
        let nodes: Vec<_> = operands.map(|(arg, ty)| self.expect_type(arg, &[ty])).collect();
        let nodes = nodes.into_iter().map(|typed| typed.map(|(node, _)| node));
        let call = ExprNodeKind::Call(Function::Text(method), nodes.collect::<Option<_>>()?);
        Some((call, method.result_type()))
    }

    /// A call has the form of a function or of a method. `same_form_names` are valid in the form that was used.
    fn report_invalid_call(
        &mut self,
        span: &Range<usize>,
        name: &str,
        arg_count: usize,
        same_form_names: &[&'static str],
        other_form_names: &[&'static str],
    ) -> TypedNodeKind {
        if same_form_names.contains(&name) {
            let message = format!("{name} does not take {}", text::count(arg_count, "argument"));
            return self.fail(CompileProblem::new(span.clone(), message));
        }
        let problem = CompileProblem::new(span.clone(), format!("no function {name:?}"));
        if let Some(meant) = MathFunction::from_common_name(name) {
            return self.fail(problem.with_help(format!("call it as math.{}(…)", meant.name())));
        }
        let found = nearest_name(name, same_form_names.iter().chain(other_form_names).copied());
        self.fail(match found {
            Some(found) if found == name && METHODS.contains(&name) => {
                problem.with_help(format!("call it as value.{name}(…)"))
            }
            Some(found) if found == name => problem.with_help(format!("call it as {name}(…)")),
            Some(found) => problem.with_help(format!("did you mean {found:?}?")),
            None => problem.with_help(format!("expected one of: {}", same_form_names.join(", "))),
        })
    }

    /// Checks a call whose arguments must each have one of the `wanted` types, and whose result has the type `ty`.
    fn check_simple_call(
        &mut self,
        function: Function,
        args: &[&Ast],
        wanted: &[Type],
        ty: Type,
    ) -> TypedNodeKind {
        let nodes: Vec<_> = args.iter().map(|arg| self.expect_type(arg, wanted)).collect();
        let nodes = nodes.into_iter().map(|typed| typed.map(|(node, _)| node));
        Some((ExprNodeKind::Call(function, nodes.collect::<Option<_>>()?), ty))
    }

    fn check_has(&mut self, path: &Ast) -> TypedNodeKind {
        let is_path =
            matches!(path.kind, AstKind::Name(_) | AstKind::Select(..) | AstKind::Index(..));
        if !is_path && !self.is_substituted {
            let problem =
                CompileProblem::new(path.span.clone(), "has() takes the path of a reading");
            return self.fail(problem.with_help("for example, has(etcd.members[m].revision)"));
        }
        Some((ExprNodeKind::Has(Box::new(self.check(path)?.0)), Type::Bool))
    }

    fn check_duration(&mut self, text: &Ast) -> TypedNodeKind {
        let AstKind::Literal(Value::Str(literal)) = &text.kind else {
            return self
                .fail(CompileProblem::new(text.span.clone(), "duration() needs a string literal"));
        };
        let span = match parse_duration(literal) {
            Ok(span) => span,
            Err(DurationError::TooLong(_)) => {
                let max = format_duration(DURATION_MAX);
                let message = format!("{literal:?} is longer than {max}");
                return self.fail(CompileProblem::new(text.span.clone(), message));
            }
            Err(DurationError::Syntax(_)) => {
                let message = format!("{literal:?} is not a duration");
                let problem = CompileProblem::new(text.span.clone(), message);
                return self.fail(problem.with_help("for example, 90s or 1h30m"));
            }
        };
        let millis = i64::try_from(span.as_millis()).expect("a duration is bounded");
        Some((ExprNodeKind::Literal(Value::Duration(millis)), Type::Duration))
    }

    fn check_size(&mut self, operand: &Ast) -> TypedNodeKind {
        let (node, ty) = self.check(operand)?;
        if !matches!(ty.widen_enum(), Type::Any | Type::Str | Type::List(_) | Type::Map(_)) {
            return self
                .fail(CompileProblem::new(operand.span.clone(), format!("{ty} has no size")));
        }
        Some((ExprNodeKind::Call(Function::Size, vec![node]), Type::Int))
    }

    fn check_matches(&mut self, target: &Ast, pattern: &Ast) -> TypedNodeKind {
        let target = self.expect_type(target, &[Type::Str]);
        let AstKind::Literal(Value::Str(literal)) = &pattern.kind else {
            return self.fail(CompileProblem::new(
                pattern.span.clone(),
                "the pattern must be a string literal",
            ));
        };
        match ExprRegex::new(literal) {
            Ok(pattern) => Some((ExprNodeKind::Matches(Box::new(target?.0), pattern), Type::Bool)),
            Err(error) => {
                let text = error.to_string();
                let reason = text.lines().last().unwrap_or_default();
                let message = format!("bad pattern: {}", reason.trim_start_matches("error: "));
                self.fail(CompileProblem::new(pattern.span.clone(), message))
            }
        }
    }

    fn check_loop(
        &mut self,
        loop_kind: LoopKind,
        collection: &Ast,
        variable: &Ast,
        body: &Ast,
    ) -> TypedNodeKind {
        let AstKind::Name(name) = &variable.kind else {
            return self.fail(CompileProblem::new(
                variable.span.clone(),
                "a plain name was expected here",
            ));
        };
        let is_taken = name == "now"
            || (name != ALERT_VARIABLE && self.schema.bindings.contains_key(name.as_str()))
            || self.scope.iter().any(|bound| *bound.name == **name);
        if is_taken && !self.is_substituted {
            let message = format!("{name:?} is the name of another variable");
            return self.fail(CompileProblem::new(variable.span.clone(), message));
        }
        let (collection_node, collection_ty) = self.check(collection)?;
        let Some(item) = collection_ty.loop_item_type() else {
            let message = format!("{collection_ty} is neither a list nor a map");
            return self.fail(CompileProblem::new(collection.span.clone(), message));
        };
        if self.scope.len() == MAX_LOOPS && !self.is_substituted {
            let message = format!("more than {MAX_LOOPS} nested loops");
            return self.fail(CompileProblem::new(variable.span.clone(), message));
        }
        let (slot, body) = self.check_loop_body(loop_kind, name, item.clone(), body);
        let (body, body_ty) = body?;
        let ty = match loop_kind {
            LoopKind::All | LoopKind::Exists | LoopKind::ExistsOne => Type::Bool,
            LoopKind::Filter => Type::list(item),
            LoopKind::Map => Type::list(body_ty),
        };
        Some((
            ExprNodeKind::Fold(Box::new(Loop {
                kind: loop_kind,
                collection: collection_node,
                slot,
                body,
            })),
            ty,
        ))
    }

    fn check_loop_body(
        &mut self,
        loop_kind: LoopKind,
        name: &str,
        item: Type,
        body: &Ast,
    ) -> (usize, TypedNode) {
        let slot = self.slots;
        self.slots += 1;
        self.scope.push(LoopVariable { name: Arc::from(name), slot, ty: item });
        let checked = match loop_kind {
            LoopKind::Map => self.check(body),
            LoopKind::All | LoopKind::Exists | LoopKind::ExistsOne | LoopKind::Filter => {
                self.expect_type(body, &[Type::Bool])
            }
        };
        self.scope.pop();
        (slot, checked)
    }
}
