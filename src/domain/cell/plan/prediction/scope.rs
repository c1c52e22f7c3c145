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
    pub(super) shown: Bindings,
    /// The variables that will never have a value: the outputs of steps that are always skipped, and a missing alert.
    pub(super) never: BTreeSet<String>,
    /// The parameters that are placeholders, as `params.NAME`.
    open_params: BTreeSet<String>,
    /// Each loop variable, with its value or placeholder.
    items: Vec<(String, String)>,
    /// Whether a loop item is a placeholder.
    has_open_item: bool,
    /// Whether the outcomes of its steps are predicted. Commands are also listed for steps that are skipped for now.
    pub(super) has_outcomes: bool,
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
            shown: known.clone(),
            known,
            never: BTreeSet::new(),
            open_params: BTreeSet::new(),
            items: Vec::new(),
            has_open_item: false,
            has_outcomes: false,
            is_conditional: false,
        }
    }

    /// Prepares the scope for predicting the outcomes of a plan that has not started.
    pub(super) fn with_outcomes(mut self, plan: &Plan) -> Self {
        self.known.values.insert("steps".into(), Value::map([] as [(&str, Value); 0]));
        Self { never: missing_alert(plan), has_outcomes: true, ..self }
    }

    /// The scope of a loop iteration. `is_known` is false if `value` is a placeholder.
    pub(super) fn for_item(&self, item: &str, value: &str, is_known: bool) -> Self {
        let mut inner = self.clone();
        inner.items.push((item.to_owned(), value.to_owned()));
        inner.shown.values.insert(item.to_owned(), Value::str(value));
        inner.known.values.remove(item);
        inner.known.values.extend(is_known.then(|| (item.to_owned(), Value::str(value))));
        inner.has_open_item |= !is_known;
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
        let (mut known, mut shown, mut open_params) = (Vec::new(), Vec::new(), BTreeSet::new());
        for param in params {
            let (name, arg) = (param.name.as_str(), with.get(&param.name));
            let given = arg.map(|arg| self.shown_value(name, arg));
            let Some(value) = given.or_else(|| param.default.clone()) else { continue };
            if arg.is_none_or(|arg| arg.fill(&self.known).is_ok() && self.holes(arg).is_empty()) {
                known.push((name, value.clone()));
            } else {
                open_params.insert(format!("params.{name}"));
            }
            shown.push((name, value));
        }
        let mut inner =
            Self { never: missing_alert(plan), open_params, items: Vec::new(), ..self.clone() };
        inner.known.values.insert("params".into(), Value::map(known));
        inner.shown.values.insert("params".into(), Value::map(shown));
        inner
    }

    pub(super) fn has_placeholders(&self) -> bool {
        self.has_open_item || !self.open_params.is_empty()
    }

    /// Whether an expression has its final value already, whatever the probes and the earlier steps will find.
    pub(super) fn is_decided(&self, expr: &Expr) -> bool {
        let [cluster, params] = ["cluster", "params"]
            .map(|name| self.shown.values.get(name).cloned().unwrap_or(Value::Null));
        !self.open_params.iter().any(|name| expr.source().contains(name))
            && bindings::is_static(&cluster, &params, expr)
    }

    pub(super) fn is_ruled_out(&self, when: Option<&Expr>) -> bool {
        when.is_some_and(|when| self.is_decided(when) && when.eval_bool(&self.shown) == Ok(false))
    }

    /// A condition, unless it is already decided.
    pub(super) fn open_condition<'e>(&self, when: Option<&'e Expr>) -> Option<&'e Expr> {
        when.filter(|when| !self.is_decided(when))
    }

    pub(super) fn trace(&self, expr: &Expr) -> Trace {
        let is_unknown_until_run = |path: &str| match path.split('.').next().unwrap_or_default() {
            "params" => self.open_params.contains(path),
            root => {
                root != "cluster" && !PROBE_VARIABLES.contains(&root) && !self.never.contains(path)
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

    pub(super) fn shown_args(&self, call: &ActionCall) -> BTreeMap<String, Value> {
        call.args.iter().map(|(name, arg)| (name.clone(), self.shown_value(name, arg))).collect()
    }

    /// Evaluates an argument. An unknown part becomes a placeholder without hiding the other parts.
    fn shown_value(&self, name: &str, arg: &Arg) -> Value {
        match arg {
            Arg::Literal(value) => value.clone(),
            Arg::Template(template) | Arg::Escaped(_, template) => {
                arg.fill(&self.shown).unwrap_or_else(|_| placeholder(name, template, &self.items))
            }
            Arg::List(items) => {
                Value::list(items.iter().map(|item| self.shown_value(name, item)).collect())
            }
            Arg::Map(fields) => Value::map(
                fields.iter().map(|(key, field)| (key.as_str(), self.shown_value(key, field))),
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
