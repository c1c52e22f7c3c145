//! The variables that are in scope at one point of a playbook.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use crate::rules::{
    codes,
    definitions::Definitions,
    expr::{Schema, Type},
    playbook::reads::ExpressionMut,
    vocabulary,
    yaml::{
        Node,
        read::{DiagnosticSink, NamingConvention},
    },
};

/// The variables that a step can use. A loop body gets a clone, so that its names do not leak.
#[derive(Clone, Debug)]
pub(super) struct VariableScope {
    base: Schema,
    steps: BTreeMap<Arc<str>, Type>,
    /// Names given by `register` and `as`.
    names: BTreeMap<Arc<str>, Type>,
    /// Names given by `let`.
    pub(super) definitions: Definitions,
    /// The playbook's step names and the names given by `register`, which a `let` above them may read.
    later_steps: Arc<[String]>,
}

impl VariableScope {
    pub(super) fn new(base: Schema) -> Self {
        let (steps, names) = (BTreeMap::new(), BTreeMap::new());
        Self { base, steps, names, definitions: Definitions::default(), later_steps: Arc::new([]) }
    }

    /// Reads a `let`. A definition that reads one of the `steps` can be used once that step is declared.
    pub(super) fn read_definitions(
        &mut self,
        node: &Node,
        steps: &[&Node],
        sink: &mut DiagnosticSink<'_>,
    ) {
        let names = steps.iter().flat_map(|step| [step.get("name"), step.get("register")]);
        let names: Vec<&str> = names.flatten().filter_map(Node::as_str).collect();
        let reserved = self.base.with("steps", Type::Any).with("self", Type::Any);
        self.definitions.read(node, (&self.variables(), &reserved), &names, sink);
        self.later_steps =
            self.later_steps.iter().cloned().chain(names.into_iter().map(str::to_owned)).collect();
    }

    /// Defines the `let` names whose steps have been declared since.
    pub(super) fn resolve_definitions(&mut self, sink: &mut DiagnosticSink<'_>) {
        if self.definitions.has_waiting() {
            let later_steps: Vec<&str> = self.later_steps.iter().map(String::as_str).collect();
            self.definitions.resolve(&self.variables(), &later_steps, sink);
        }
    }

    /// Reports the `let` names that read a step which never came into scope.
    pub(super) fn report_waiting_definitions(&mut self, sink: &mut DiagnosticSink<'_>) {
        self.later_steps = Arc::new([]);
        self.resolve_definitions(sink);
    }

    /// Replaces the `let` names in expressions that are written within `span`.
    pub(super) fn substitute<'e>(
        &self,
        expressions: impl IntoIterator<Item = ExpressionMut<'e>>,
        span: &Range<usize>,
        sink: &mut DiagnosticSink<'_>,
    ) {
        self.definitions.substitute(
            expressions,
            &self.schema().with("self", Type::Any),
            span,
            sink,
        );
    }

    /// The schema of all variables that are in scope.
    pub(super) fn schema(&self) -> Schema {
        self.definitions.added_to(self.variables())
    }

    /// The schema without the `let` names.
    fn variables(&self) -> Schema {
        let steps = self.steps.iter().map(|(name, ty)| (Arc::clone(name), ty.clone()));
        let mut schema = self.base.with("steps", Type::record_of(steps));
        schema.bindings.extend(self.names.iter().map(|(name, ty)| (Arc::clone(name), ty.clone())));
        schema
    }

    /// The schema for a step's `undo` and `finally`, which adds `self` with the step's output.
    pub(super) fn schema_for_cleanup(&self, output: &Type) -> Schema {
        let self_type = Type::record([("output", output.clone()), ("changed", Type::Bool)]);
        self.schema().with("self", self_type)
    }

    /// Declares the parameters that a phase reads and the playbook may lack. Expressions test for them with `has`.
    pub(super) fn declare_optional_params(&mut self, names: &[String], ty: &Type) {
        if let Some(Type::Record(params)) = self.base.bindings.get_mut("params") {
            for name in names {
                Arc::make_mut(params).entry(name.as_str().into()).or_insert_with(|| ty.clone());
            }
        }
    }

    /// Declares `steps.NAME` with the type `ty` for later steps.
    pub(super) fn declare_step_output(&mut self, step: &str, ty: Type) {
        self.steps.insert(step.into(), ty);
    }

    /// Declares the name and the `register` variable of a step that could not be parsed. Both get the type `Any`, so
    /// that references to them cause no further errors.
    pub(super) fn declare_invalid_step(&mut self, step: &str, register: Option<&str>) {
        for (names, name) in [(&mut self.steps, Some(step)), (&mut self.names, register)] {
            if let Some(name) = name {
                names.entry(name.into()).or_insert(Type::Any);
            }
        }
    }

    /// The outputs of the steps that `outer` does not have.
    pub(super) fn outputs_missing_from(&self, outer: &Self) -> Vec<(Arc<str>, Type)> {
        let inner_steps = self.steps.keys().filter(|step| !outer.steps.contains_key(*step));
        inner_steps.filter_map(|step| Some((Arc::clone(step), self.output(step)?))).collect()
    }

    /// The output type of a step, if it has an output.
    fn output(&self, step: &str) -> Option<Type> {
        self.steps.get(step)?.field("output")
    }

    /// Declares a variable from `register` or `as`. Reports an invalid name, or one that shadows another.
    pub(super) fn declare_variable(
        &mut self,
        name: &str,
        span: &Range<usize>,
        ty: Type,
        sink: &mut DiagnosticSink<'_>,
    ) {
        if !NamingConvention::Snake.check(name, span, sink) {
            return;
        }
        // A definition that reads the alert would read the variable instead.
        let hides_alert = name == vocabulary::ALERT_VARIABLE && !self.definitions.is_empty();
        let is_taken = self.names.contains_key(name) || self.definitions.has(name);
        if vocabulary::BUILTIN_VARIABLES.contains(&name) || is_taken || hides_alert {
            let message = format!("the name `{name}` is already in use");
            sink.add_help(&codes::NAME_TAKEN, span, message, "choose another name");
        }
        self.names.insert(name.into(), ty);
    }
}
