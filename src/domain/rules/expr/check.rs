//! The type checker. It resolves names and fields, and validates types and enum values, so that a missing key at run
//! time can only be an unknown reading. It continues after an error where possible.

use std::{ops::Range, sync::Arc};

use super::{
    CompileProblem, MAX_HEIGHT, Schema, Type, Value,
    ast::{Ast, AstKind, Op},
    near::suggestion,
    tree::{ExprNode, ExprNodeKind, PathSelector, PathStep},
    typing,
};

/// An expression that has been checked against a schema.
pub(super) struct CheckedExpr {
    pub(super) root: ExprNode,
    pub(super) ty: Type,
    /// The number of slots needed for loop variables.
    pub(super) slots: usize,
}

/// Checks a whole expression. Fails with at least one problem.
pub(super) fn check(ast: &Ast, schema: &Schema) -> Result<CheckedExpr, Vec<CompileProblem>> {
    let mut checker = Checker::new(schema);
    match checker.check(ast) {
        // A `let` definition passes its type on, so a chain of them could nest it until the stack overflows.
        Some((_, ty)) if list_depth(&ty) > MAX_HEIGHT => {
            let message = format!("the result has lists nested deeper than {MAX_HEIGHT}");
            Err(vec![CompileProblem::new(ast.span.clone(), message)])
        }
        Some((root, ty)) if checker.problems.is_empty() => {
            Ok(CheckedExpr { root, ty, slots: checker.slots })
        }
        _ => Err(checker.problems),
    }
}

/// Builds the tree of an expression that consists of checked parts: an expression, and the definitions of its `let`
/// names. Their types need no second check, and their loops may share a variable's name or exceed `MAX_LOOPS` together.
pub(super) fn check_substituted(ast: &Ast) -> Result<CheckedExpr, CompileProblem> {
    let schema = Schema::default().with("hosts", Type::Any);
    let mut checker = Checker { is_substituted: true, ..Checker::new(&schema) };
    let typed = checker.check(ast);
    if let Some(problem) = checker.problems.pop() {
        return Err(problem);
    }
    let (root, ty) = typed.expect("a failed check reports a problem");
    Ok(CheckedExpr { root, ty, slots: checker.slots })
}

/// The span of the first value of unknown type that is used in arithmetic with a double. That fails if it is an int.
pub(super) fn find_untyped_operand(ast: &Ast, schema: &Schema) -> Option<Range<usize>> {
    let mut checker = Checker::new(schema);
    checker.check(ast);
    checker.untyped_operand
}

fn list_depth(ty: &Type) -> usize {
    if let Type::List(item) = ty { list_depth(item) + 1 } else { 0 }
}

/// A loop variable that is in scope.
pub(super) struct LoopVariable {
    pub(super) name: Arc<str>,
    pub(super) slot: usize,
    pub(super) ty: Type,
}

pub(super) struct Checker<'a> {
    pub(super) schema: &'a Schema,
    /// The variables of the enclosing loops, outermost first.
    pub(super) scope: Vec<LoopVariable>,
    pub(super) slots: usize,
    /// Whether `let` names have been replaced, so that the parts were already checked. See [`check_substituted`].
    pub(super) is_substituted: bool,
    /// See [`find_untyped_operand`].
    untyped_operand: Option<Range<usize>>,
    problems: Vec<CompileProblem>,
}

/// A checked node and its type, or `None` after a problem was reported.
pub(super) type TypedNode = Option<(ExprNode, Type)>;
/// Like `TypedNode`, but without the node's span.
pub(super) type TypedNodeKind = Option<(ExprNodeKind, Type)>;

impl<'a> Checker<'a> {
    fn new(schema: &'a Schema) -> Self {
        let (scope, problems) = (Vec::new(), Vec::new());
        Self { schema, scope, slots: 0, is_substituted: false, untyped_operand: None, problems }
    }

    pub(super) fn fail<T>(&mut self, problem: CompileProblem) -> Option<T> {
        self.problems.push(problem);
        None
    }

    pub(super) fn check(&mut self, ast: &Ast) -> TypedNode {
        // This function recurses once per level of the syntax tree, so avoid temporaries to keep its stack frame small.
        let checked = match &ast.kind {
            AstKind::Literal(value) => Some((ExprNodeKind::Literal(value.clone()), type_of(value))),
            AstKind::Name(name) => self.check_variable(ast, name),
            AstKind::Select(target, name) => self.check_field_access(ast, target, name),
            AstKind::Index(target, index) => self.check_index(ast, target, index),
            AstKind::Not(x) => self.check_not(x),
            AstKind::Negate(x) => self.check_negation(x),
            AstKind::And(x, y) => self.check_logical_op(ExprNodeKind::And, x, y),
            AstKind::Or(x, y) => self.check_logical_op(ExprNodeKind::Or, x, y),
            AstKind::Choose(parts) => self.check_ternary(ast, parts),
            AstKind::Binary(op, x, y) => self.check_binary(ast, *op, x, y),
            AstKind::Call { target, name, args } => {
                self.check_call(&ast.span, target.as_deref(), name, args)
            }
            AstKind::List(items) => self.check_list(items),
            AstKind::Map(entries) => self.check_map(entries),
        };
        checked.map(|(kind, ty)| (ExprNode { span: ast.span.clone(), kind }, ty))
    }

    /// Checks a node and requires one of the `wanted` types, or `Type::Any`.
    pub(super) fn expect_type(&mut self, ast: &Ast, wanted: &[Type]) -> TypedNode {
        let (node, ty) = self.check(ast)?;
        if ty == Type::Any || wanted.contains(&ty.widen_enum()) {
            return Some((node, ty));
        }
        let wanted: Vec<String> = wanted.iter().map(Type::to_string).collect();
        let message = format!("expected {}, found {ty}", wanted.join(" or "));
        self.fail(CompileProblem::new(ast.span.clone(), message))
    }

    pub(super) fn check_condition(&mut self, ast: &Ast) -> Option<ExprNode> {
        self.expect_type(ast, &[Type::Bool]).map(|(node, _)| node)
    }

    fn check_not(&mut self, x: &Ast) -> TypedNodeKind {
        Some((ExprNodeKind::Not(Box::new(self.check_condition(x)?)), Type::Bool))
    }

    fn check_negation(&mut self, x: &Ast) -> TypedNodeKind {
        let (x, ty) = self.expect_type(x, &[Type::Int, Type::Double, Type::Duration])?;
        Some((ExprNodeKind::Negate(Box::new(x)), ty))
    }

    fn check_logical_op(
        &mut self,
        join: fn(Box<ExprNode>, Box<ExprNode>) -> ExprNodeKind,
        x: &Ast,
        y: &Ast,
    ) -> TypedNodeKind {
        // Check both operands before failing, so that all problems are reported.
        let (x, y) = (self.check_condition(x), self.check_condition(y));
        Some((join(Box::new(x?), Box::new(y?)), Type::Bool))
    }

    fn check_variable(&mut self, ast: &Ast, name: &str) -> TypedNodeKind {
        if let Some(loop_variable) =
            self.scope.iter().rfind(|loop_variable| &*loop_variable.name == name)
        {
            return Some((
                ExprNodeKind::Slot(loop_variable.slot, loop_variable.name.clone()),
                loop_variable.ty.clone(),
            ));
        }
        if name == "now" {
            return Some((ExprNodeKind::Now, Type::Time));
        }
        if let Some((name, ty)) = self.schema.bindings.get_key_value(name) {
            return Some((ExprNodeKind::Root(name.clone()), ty.clone()));
        }
        if self.is_substituted {
            return Some((ExprNodeKind::Root(name.into()), Type::Any));
        }
        let bindings = self.schema.bindings.keys().map(|root| &**root);
        let loop_names = self.scope.iter().map(|loop_variable| &*loop_variable.name);
        let help = suggestion(name, bindings.chain(loop_names).chain(["now"]));
        self.fail(
            CompileProblem::new(ast.span.clone(), format!("no variable {name:?}")).with_help(help),
        )
    }

    fn check_field_access(&mut self, ast: &Ast, target: &Ast, name: &str) -> TypedNodeKind {
        let (target, ty) = self.check(target)?;
        let ty = match &ty {
            Type::Any => Type::Any,
            Type::Map(value) => value.as_ref().clone(),
            Type::Record(fields) => {
                let Some(ty) = fields.get(name) else {
                    let help = suggestion(name, fields.keys().map(|field| &**field));
                    let problem =
                        CompileProblem::new(ast.span.clone(), format!("no field {name:?}"));
                    return self.fail(problem.with_help(help));
                };
                ty.clone()
            }
            Type::Null
            | Type::Bool
            | Type::Int
            | Type::Double
            | Type::Str
            | Type::Word(_)
            | Type::Duration
            | Type::Time
            | Type::List(_) => {
                return self
                    .fail(CompileProblem::new(ast.span.clone(), format!("{ty} has no fields")));
            }
        };
        Some((extend_path(target, ast.span.clone(), PathSelector::Field(name.into())), ty))
    }

    fn check_index(&mut self, ast: &Ast, target: &Ast, index: &Ast) -> TypedNodeKind {
        let (target, ty) = self.check(target)?;
        let (index, ty) = match &ty {
            Type::Any => (self.expect_type(index, &[Type::Int, Type::Str])?.0, Type::Any),
            Type::List(item) => (self.expect_type(index, &[Type::Int])?.0, item.as_ref().clone()),
            Type::Map(value) => (self.expect_type(index, &[Type::Str])?.0, value.as_ref().clone()),
            Type::Null
            | Type::Bool
            | Type::Int
            | Type::Double
            | Type::Str
            | Type::Word(_)
            | Type::Duration
            | Type::Time
            | Type::Record(_) => {
                let problem =
                    CompileProblem::new(ast.span.clone(), format!("{ty} cannot be indexed"));
                let is_record = matches!(ty, Type::Record(_));
                return self.fail(if is_record {
                    problem.with_help("use .field instead")
                } else {
                    problem
                });
            }
        };
        Some((extend_path(target, ast.span.clone(), PathSelector::Index(index)), ty))
    }

    fn check_ternary(&mut self, ast: &Ast, parts: &[Ast; 3]) -> TypedNodeKind {
        let [condition, yes, no] = parts;
        let (condition, yes, no) =
            (self.check_condition(condition), self.check(yes), self.check(no));
        let (condition, (yes, yes_ty), (no, no_ty)) = (condition?, yes?, no?);
        let Some(ty) = typing::common_type(&yes_ty, &no_ty) else {
            let message = format!("the branches have different types: {yes_ty} and {no_ty}");
            return self.fail(CompileProblem::new(ast.span.clone(), message));
        };
        Some((ExprNodeKind::Choose(Box::new([condition, yes, no])), ty))
    }

    fn check_binary(&mut self, ast: &Ast, op: Op, x: &Ast, y: &Ast) -> TypedNodeKind {
        let (x, y) = (self.check(x), self.check(y));
        let ((x, x_ty), (y, y_ty)) = (x?, y?);
        let ty = self.operator_result_type(&ast.span, op, &x_ty, &y_ty)?;
        self.check_enum_comparison(&ast.span, op, (&x, &x_ty), (&y, &y_ty))?;
        if ty == Type::Any && self.untyped_operand.is_none() {
            let untyped =
                [(&x, &y_ty), (&y, &x_ty)].into_iter().find(|(_, ty)| **ty == Type::Double);
            self.untyped_operand = untyped.map(|(node, _)| node.span.clone());
        }
        Some((ExprNodeKind::Binary(op, Box::new(x), Box::new(y)), ty))
    }

    /// The type of an operator's result.
    fn operator_result_type(
        &mut self,
        at: &Range<usize>,
        op: Op,
        x: &Type,
        y: &Type,
    ) -> Option<Type> {
        let ty = typing::binary_result_type(op, x, y);
        if ty.is_none() {
            let message = format!("invalid operation: {} {op} {}", x.widen_enum(), y.widen_enum());
            self.problems.push(with_operand_hint(
                CompileProblem::new(at.clone(), message),
                op,
                x,
                y,
            ));
        }
        ty
    }

    /// Rejects comparisons of an enum with a value that it can never have.
    fn check_enum_comparison(
        &mut self,
        at: &Range<usize>,
        op: Op,
        (x, x_ty): (&ExprNode, &Type),
        (y, y_ty): (&ExprNode, &Type),
    ) -> Option<()> {
        if matches!(op, Op::Equal | Op::NotEqual) {
            self.check_enum_operand(at, x_ty, y, y_ty)?;
            return self.check_enum_operand(at, y_ty, x, x_ty);
        }
        let (Op::In, Type::List(item_ty)) = (op, y_ty) else { return Some(()) };
        self.check_enum_operand(at, item_ty, x, x_ty)?;
        self.check_enum_operand(at, x_ty, y, item_ty)?;
        if let ExprNodeKind::List(items) = &y.kind {
            items.iter().try_for_each(|item| self.check_enum_literal(x_ty, item))?;
        }
        Some(())
    }

    /// Reports an error if an enum of type `ty` can never equal `other`.
    fn check_enum_operand(
        &mut self,
        at: &Range<usize>,
        ty: &Type,
        other: &ExprNode,
        other_ty: &Type,
    ) -> Option<()> {
        if let (Type::Word(a), Type::Word(b)) = (ty, other_ty)
            && !a.iter().any(|word| b.contains(word))
        {
            let message =
                format!("never equal: {} and {} share no value", a.join("|"), b.join("|"));
            return self.fail(CompileProblem::new(at.clone(), message));
        }
        self.check_enum_literal(ty, other)
    }

    fn check_enum_literal(&mut self, ty: &Type, node: &ExprNode) -> Option<()> {
        let Type::Word(words) = ty else { return Some(()) };
        if let ExprNodeKind::Choose(parts) = &node.kind {
            let [_, yes, no] = &**parts;
            return self.check_enum_literal(ty, yes).and(self.check_enum_literal(ty, no));
        }
        if let ExprNodeKind::Literal(Value::Str(text)) = &node.kind
            && !words.contains(&&**text)
        {
            let help = suggestion(text, words.iter().copied());
            let message = format!("{text:?} is not a possible value here");
            return self.fail(CompileProblem::new(node.span.clone(), message).with_help(help));
        }
        Some(())
    }

    fn check_list(&mut self, items: &[Ast]) -> TypedNodeKind {
        let items = items.iter().map(|item| self.check(item)).collect::<Option<Vec<_>>>()?;
        let mut types = items.iter().map(|(_, ty)| ty.clone());
        let first = types.next().unwrap_or(Type::Any);
        let ty = types.fold(first, |all, ty| typing::common_type(&all, &ty).unwrap_or(Type::Any));
        Some((
            ExprNodeKind::List(items.into_iter().map(|(node, _)| node).collect()),
            Type::list(ty),
        ))
    }

    fn check_map(&mut self, entries: &[(Ast, Ast)]) -> TypedNodeKind {
        let mut checked: Vec<(Arc<str>, ExprNode)> = vec![];
        for (key, value) in entries {
            let AstKind::Literal(Value::Str(name)) = &key.kind else {
                let message = "map keys must be string literals";
                return self.fail(CompileProblem::new(key.span.clone(), message));
            };
            if checked.iter().any(|(other, _)| other == name) {
                let message = format!("duplicate key {name:?}");
                return self.fail(CompileProblem::new(key.span.clone(), message));
            }
            checked.push((name.clone(), self.check(value)?.0));
        }
        Some((ExprNodeKind::Map(checked), Type::map(Type::Any)))
    }
}

/// Adds a hint to the problem if the operand types suggest a common mistake.
fn with_operand_hint(problem: CompileProblem, op: Op, x: &Type, y: &Type) -> CompileProblem {
    let is_either = |wanted: &Type| x == wanted || y == wanted;
    if is_either(&Type::Null) {
        return problem
            .with_help("an unknown reading is absent, not null: test for it with has(x)");
    }
    if matches!(op, Op::Equal | Op::NotEqual | Op::In) {
        let is_record = |ty: &Type| matches!(ty, Type::Record(_));
        return if is_record(x) || is_record(y) {
            problem.with_help("compare individual fields instead")
        } else {
            problem
        };
    }
    if is_either(&Type::Int) && is_either(&Type::Double) {
        return problem.with_help(super::MIXED_NUMBERS_HELP);
    }
    if is_either(&Type::Duration) && is_either(&Type::Int) {
        return problem.with_help("write a duration as duration(\"5m\")");
    }
    problem
}

/// Appends a selection to a path. If `target` is not a path, it becomes the base of a new one.
fn extend_path(target: ExprNode, span: Range<usize>, selector: PathSelector) -> ExprNodeKind {
    let step = PathStep { span, selector };
    if let ExprNodeKind::Path(base, mut steps) = target.kind {
        steps.reserve_exact(1); // Avoid spare capacity, because thousands of paths stay in memory.
        steps.push(step);
        ExprNodeKind::Path(base, steps)
    } else {
        ExprNodeKind::Path(Box::new(target), vec![step])
    }
}

/// The type of a literal.
fn type_of(value: &Value) -> Type {
    match value {
        Value::Null => Type::Null,
        Value::Bool(_) => Type::Bool,
        Value::Int(_) => Type::Int,
        Value::Double(_) => Type::Double,
        Value::Str(_) => Type::Str,
        Value::Duration(_) => Type::Duration,
        Value::Time(_) => Type::Time,
        Value::List(_) => Type::list(Type::Any),
        Value::Map(_) => Type::map(Type::Any),
    }
}
