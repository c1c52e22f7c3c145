//! The variables of one playbook or loop iteration, as far as they are known before it runs.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::time::Time,
    cell::{
        Cell,
        respond::variables::{add_node_variables, add_power_variables},
    },
    rules::{
        bindings::{self, Bindings},
        expr::{Expr, Template, Trace, Value},
        playbook::{
            model::{ActionCall, Arg},
            params::Param,
        },
        vocabulary::{ALERT_VARIABLE, PROBE_VARIABLES},
    },
    run::plan::Plan,
};

#[derive(Clone)]
pub(super) struct Scope {
    /// The variables that have their values.
    pub(super) known: Bindings,
    /// The same, with a placeholder such as `<m>` for each loop item and parameter that only the run will know.
    pub(super) with_placeholders: Bindings,
    /// The variables that will never have a value: the outputs of steps that are always skipped, and a missing alert.
    pub(super) never_set: BTreeSet<String>,
    /// The parameters that are placeholders, as `params.NAME`.
    placeholder_params: BTreeSet<String>,
    /// Each loop variable, with its value or placeholder.
    items: Vec<(String, String)>,
    /// Whether a loop item is a placeholder.
    has_placeholder_item: bool,
    /// Whether the outcomes of its steps are predicted. Commands are also listed for steps that are skipped for now.
    pub(super) predicts_outcomes: bool,
    /// Whether only the run can tell if its steps are reached.
    pub(super) is_conditional: bool,
}

impl Scope {
    pub(super) fn new(cell: &Cell, mut values: BTreeMap<String, Value>, now: Time) -> Self {
        values.insert("cluster".into(), bindings::cluster_value(cell.inventory()));
        add_node_variables(&mut values, cell);
        add_power_variables(&mut values, cell, now);
        let known = Bindings { values, cluster: cell.inventory().clone(), now };
        Self {
            with_placeholders: known.clone(),
            known,
            never_set: BTreeSet::new(),
            placeholder_params: BTreeSet::new(),
            items: Vec::new(),
            has_placeholder_item: false,
            predicts_outcomes: false,
            is_conditional: false,
        }
    }

    /// Prepares the scope for predicting the outcomes of a plan that has not started.
    pub(super) fn with_outcomes(mut self, plan: &Plan) -> Self {
        self.known.values.insert("steps".into(), Value::map([] as [(&str, Value); 0]));
        Self { never_set: missing_alert(plan), predicts_outcomes: true, ..self }
    }

    /// The scope of a loop iteration. `is_known` is false if `value` is a placeholder.
    pub(super) fn for_item(&self, item: &str, value: &str, is_known: bool) -> Self {
        let mut inner = self.clone();
        inner.items.push((item.to_owned(), value.to_owned()));
        inner.with_placeholders.values.insert(item.to_owned(), Value::str(value));
        inner.known.values.remove(item);
        inner.known.values.extend(is_known.then(|| (item.to_owned(), Value::str(value))));
        inner.has_placeholder_item |= !is_known;
        inner.is_conditional |= !is_known;
        inner
    }

    /// The scope of a called playbook, which has its own parameters.
    pub(super) fn for_call(
        &self,
        plan: &Plan,
        with: &BTreeMap<String, Arg>,
        params: &[Param],
    ) -> Self {
        let (mut known, mut with_placeholders, mut placeholder_params) =
            (Vec::new(), Vec::new(), BTreeSet::new());
        for param in params {
            let (name, arg) = (param.name.as_str(), with.get(&param.name));
            let given = arg.map(|arg| self.value_with_placeholders(name, arg));
            let Some(value) = given.or_else(|| param.default.clone()) else { continue };
            if arg.is_none_or(|arg| arg.fill(&self.known).is_ok() && self.holes(arg).is_empty()) {
                known.push((name, value.clone()));
            } else {
                placeholder_params.insert(format!("params.{name}"));
            }
            with_placeholders.push((name, value));
        }
        let mut inner = Self {
            never_set: missing_alert(plan),
            placeholder_params,
            items: Vec::new(),
            ..self.clone()
        };
        inner.known.values.insert("params".into(), Value::map(known));
        inner.with_placeholders.values.insert("params".into(), Value::map(with_placeholders));
        inner
    }

    pub(super) fn has_placeholders(&self) -> bool {
        self.has_placeholder_item || !self.placeholder_params.is_empty()
    }

    /// Whether an expression has its final value already, whatever the probes and the earlier steps will find.
    pub(super) fn has_final_value(&self, expr: &Expr) -> bool {
        let [cluster, params] = ["cluster", "params"]
            .map(|name| self.with_placeholders.values.get(name).cloned().unwrap_or(Value::Null));
        !self.placeholder_params.iter().any(|name| expr.source().contains(name))
            && bindings::is_static(&cluster, &params, expr)
    }

    pub(super) fn is_ruled_out(&self, when: Option<&Expr>) -> bool {
        when.is_some_and(|when| {
            self.has_final_value(when) && when.eval_bool(&self.with_placeholders) == Ok(false)
        })
    }

    /// A condition, unless it is already decided.
    pub(super) fn undecided_condition<'e>(&self, when: Option<&'e Expr>) -> Option<&'e Expr> {
        when.filter(|when| !self.has_final_value(when))
    }

    pub(super) fn trace(&self, expr: &Expr) -> Trace {
        let is_unknown_until_run = |path: &str| match path.split('.').next().unwrap_or_default() {
            "params" => self.placeholder_params.contains(path),
            root => {
                root != "cluster"
                    && !PROBE_VARIABLES.contains(&root)
                    && !self.never_set.contains(path)
            }
        };
        let mut trace = expr.trace(&self.known, &is_unknown_until_run);
        if trace.value.is_ok() {
            trace.holes.clear(); // The result does not depend on the unknown inputs.
        }
        trace
    }

    /// The variables in an argument that are unknown until the run.
    pub(super) fn holes(&self, arg: &Arg) -> BTreeSet<String> {
        match arg {
            Arg::Literal(_) => BTreeSet::new(),
            Arg::Template(text) | Arg::Escaped(_, text) => {
                text.expressions().flat_map(|one| self.trace(one).holes).collect()
            }
            Arg::List(items) => items.iter().flat_map(|item| self.holes(item)).collect(),
            Arg::Map(fields) => fields.values().flat_map(|field| self.holes(field)).collect(),
        }
    }

    pub(super) fn args_with_placeholders(&self, call: &ActionCall) -> BTreeMap<String, Value> {
        call.args
            .iter()
            .map(|(name, arg)| (name.clone(), self.value_with_placeholders(name, arg)))
            .collect()
    }

    /// Evaluates an argument. An unknown part becomes a placeholder without hiding the other parts.
    fn value_with_placeholders(&self, name: &str, arg: &Arg) -> Value {
        match arg {
            Arg::Literal(value) => value.clone(),
            Arg::Template(template) | Arg::Escaped(_, template) => arg
                .fill(&self.with_placeholders)
                .unwrap_or_else(|_| placeholder(name, template, &self.items)),
            Arg::List(items) => Value::list(
                items.iter().map(|item| self.value_with_placeholders(name, item)).collect(),
            ),
            Arg::Map(fields) => Value::map(
                fields
                    .iter()
                    .map(|(key, field)| (key.as_str(), self.value_with_placeholders(key, field))),
            ),
        }
    }
}

fn missing_alert(plan: &Plan) -> BTreeSet<String> {
    plan.alert.is_none().then(|| ALERT_VARIABLE.to_owned()).into_iter().collect()
}

/// Replaces each expression of the argument `name` with `<…>` around the field that it reads, or else around `name`.
fn placeholder(name: &str, template: &Template, items: &[(String, String)]) -> Value {
    let mut text = template.source().to_owned();
    for source in template.expressions().map(Expr::source) {
        let path = source.trim();
        let is_path = path.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'));
        let field = path.rsplit('.').next().filter(|_| is_path).unwrap_or(name);
        let item = items.iter().rfind(|(variable, _)| variable == path);
        let label = item.map_or_else(|| format!("<{field}>"), |(_, value)| value.clone());
        text = text.replace(&format!("${{{source}}}"), &label);
    }
    Value::str(text)
}
