//! Parses the control steps: `foreach`, `wait`, `expect`, `require`, `record` and `approve`.

use std::{collections::BTreeMap, time::Duration};

use super::{
    EnclosingLoops, StepParser, TIMEOUT_RANGE, compile_condition, compile_expression,
    grammar::{PLACEHOLDER_SCHEMA, step_list_schema},
    scope::VariableScope,
    steps::ControlStepTypes,
};
use crate::rules::{
    codes,
    expr::{Expr, Template, Type},
    form::ValueSchema,
    keys::{Keys as _, keys},
    playbook::model::{ApprovalSection, StepKind},
    yaml::{
        Node, YamlValue,
        read::{Bounds, DiagnosticSink, MapReader, read_keyword, text},
    },
};
use crate::safety::Check;

/// The maximum nesting depth of loops. Two levels are enough for the members of each zone.
pub(super) const LOOP_DEPTH_MAX: usize = 2;
/// The allowed range of `parallel`. The maximum exceeds the size of any realistic etcd cluster.
const PARALLEL_RANGE: Bounds<u32> = 1..=16;
/// The allowed range of `wait.for`, the time that a condition must hold.
const WAIT_FOR_RANGE: Bounds<Duration> = Duration::ZERO..=Duration::from_hours(1);
/// The allowed range of `wait.poll`. Each probe queries every member, so the limit is ten per second.
const POLL_RANGE: Bounds<Duration> = Duration::from_millis(100)..=Duration::from_mins(5);
/// The values allowed in `approve.show`.
const APPROVAL_SECTIONS: [(&str, ApprovalSection); 3] = [
    ("evidence", ApprovalSection::Evidence),
    ("loss", ApprovalSection::Loss),
    ("commands", ApprovalSection::Commands),
];
const SERIAL: &[&str] = &["serial"];

keys! {
    pub(super) struct ForeachKeys<'n> {
        /// A list of names. Each is processed once: in inventory order, followed by any other names in sorted order.
        r#in: Option<&'n Node> = required(ValueSchema::Text("an expression", None));
        /// The name of the loop variable.
        r#as: Option<&'n Node> = required(Unread(SNAKE_NAME));
        /// The steps for each item.
        r#do: Option<&'n Node> = required(step_list_schema);
        /// No further items are started once this condition is true.
        until: Option<&'n Node> = optional(CONDITION);
        /// Whether items run one at a time or in parallel.
        mode: u32 = or(parsed(Either(SERIAL, ParallelKeys::schema), parse_loop_concurrency), "serial");
    }

    struct ParallelKeys {
        /// The number of items to run at once.
        parallel: Option<u32> = required(PARALLEL_RANGE);
    }

    pub(super) struct WaitKeys<'n> {
        /// The condition to wait for. An unknown result counts as not yet true.
        until: Option<&'n Node> = required(CONDITION);
        /// How long the condition must hold continuously.
        r#for: Duration = or(WAIT_FOR_RANGE, "0s");
        /// How long to wait before the step fails. Must be at least `for` plus `poll`.
        timeout: Option<Duration> = required(TIMEOUT_RANGE);
        /// The interval between probes.
        poll: Duration = or(POLL_RANGE, "1s");
        /// The reason that is reported after the timeout. It can read parameters and step outputs.
        message: Option<&'n Node> = optional(TEMPLATE);
    }

    pub(super) struct ExpectKeys<'n> {
        /// The condition. An unknown result is evaluated again until the timeout.
        that: Option<&'n Node> = required(CONDITION);
        /// The reason that is reported if it is false.
        message: Option<&'n Node> = required(TEMPLATE);
    }

    pub(super) struct RecordKeys<'n> {
        /// A note for the journal.
        note: Option<&'n Node> = alternative(TEMPLATE);
        /// Creates a loss record, which an operator must acknowledge.
        loss: Option<&'n Node> = alternative(LossKeys::schema);
    }

    struct LossKeys<'n> {
        /// The output of the step that chose the survivor.
        survivor: Option<&'n Node> = required(PLACEHOLDER_SCHEMA);
        /// The output of the step that restored its data.
        rebuilt: Option<&'n Node> = required(PLACEHOLDER_SCHEMA);
    }

    pub(super) struct ApproveKeys {
        /// What the approval request shows. A playbook that destroys data always shows everything.
        show: Option<Vec<ApprovalSection>> = required(List(APPROVAL_SECTIONS));
    }
}

impl StepParser<'_, '_> {
    /// Parses a `foreach` step, and returns it with its output type.
    pub(super) fn parse_foreach(
        &mut self,
        name: &str,
        node: &Node,
        scope: &VariableScope,
        enclosing: EnclosingLoops,
    ) -> (Option<StepKind>, Option<ControlStepTypes>) {
        let failure_fields = [
            ("failed", Type::list(Type::Str)),
            ("why", Type::map(Type::Str)),
            ("kind", Type::map(Type::Str)),
        ];
        let Some(keys) = ForeachKeys::read(node, self.sink) else {
            return (None, Some(ControlStepTypes::new(Type::Any, failure_fields)));
        };
        let ForeachKeys { r#in: items, r#as: item, r#do: body, until, mode } = keys;
        let at_once = mode as usize;
        let enclosing = EnclosingLoops {
            depth: enclosing.depth + 1,
            parallel: enclosing.parallel || at_once > 1,
        };
        self.safety_facts.loop_depth = self.safety_facts.loop_depth.max(enclosing.depth);
        if enclosing.depth > LOOP_DEPTH_MAX {
            let message = format!("more than {LOOP_DEPTH_MAX} nested loops");
            self.sink.add(&codes::OUT_OF_RANGE, &node.span, message);
        }

        let items = items.and_then(|node| self.compile_name_list(node, scope));
        let mut body_scope = scope.clone();
        let variable = item.and_then(|node| text(node, self.sink));
        if let (Some(variable), Some(node)) = (variable, item) {
            body_scope.declare_variable(variable, &node.span, Type::Str, self.sink);
        }
        // A loop's body can read which of the loop's items have finished. Their outputs get the type `Any`, because the
        // real type is known only after the body is parsed.
        let progress_fields =
            [("output", Type::map(Type::Any))].into_iter().chain(failure_fields.clone());
        body_scope.declare_step_output(
            name,
            Type::record_of(progress_fields.map(|(name, ty)| (name.into(), ty))),
        );
        body_scope.resolve_definitions(self.sink);
        let was_after_approval = self.safety_facts.is_after_approval;
        let body = body.map(|node| self.parse_steps(node, &mut body_scope, enclosing));
        self.safety_facts.is_after_approval = was_after_approval; // The loop may have no items, so its approval cannot count.
        // The loop's output maps item to step name to output. Steps without an output are omitted.
        let item = if body.is_some() {
            Type::record_of(body_scope.outputs_missing_from(scope))
        } else {
            Type::Any
        };
        let output = Type::map(item);
        self.safety_facts.has_unparsed_step |= body.is_none();
        let until = until.map(|node| {
            let mut until_scope = scope.clone();
            let fields = [("output", output.clone())].into_iter().chain(failure_fields.clone());
            let fields = fields.map(|(name, ty)| (name.into(), ty));
            until_scope.declare_step_output(name, Type::record_of(fields));
            until_scope.resolve_definitions(self.sink);
            compile_condition(node, &until_scope.schema(), self.sink)
        });
        let kind = (|| {
            Some(StepKind::Foreach {
                items: items?,
                item: variable?.to_owned(),
                at_once,
                until: match until {
                    Some(until) => Some(until?),
                    None => None,
                },
                steps: body?,
            })
        })();
        (kind, Some(ControlStepTypes::new(output, failure_fields)))
    }

    /// Compiles an expression that must yield a list of names.
    fn compile_name_list(&mut self, node: &Node, scope: &VariableScope) -> Option<Expr> {
        let expr = compile_expression(node, &scope.schema(), self.sink)?;
        let is_name_list = match expr.ty() {
            Type::Any => true,
            Type::List(item) => matches!(**item, Type::Any | Type::Str | Type::Word(_)),
            Type::Map(_)
            | Type::Null
            | Type::Bool
            | Type::Int
            | Type::Double
            | Type::Str
            | Type::Word(_)
            | Type::Duration
            | Type::Time
            | Type::Record(_) => false,
        };
        if !is_name_list {
            let message = format!("a list of names was expected here, not {}", expr.ty());
            self.sink.add(&codes::BAD_EXPRESSION, &node.span, message);
        }
        Some(expr)
    }

    pub(super) fn parse_wait(&mut self, node: &Node, scope: &VariableScope) -> Option<StepKind> {
        let WaitKeys { until, r#for, timeout, poll, message } = WaitKeys::read(node, self.sink)?;
        let message = message.and_then(|node| compile_template(node, scope, self.sink));
        let until = until.and_then(|node| compile_condition(node, &scope.schema(), self.sink));
        let (timeout, timeout_node) = timeout.zip(node.get("timeout"))?;
        if timeout < r#for + poll {
            let message = "the wait times out before the condition can hold for long enough";
            let help = "make `timeout` longer than `for` and `poll` together";
            self.sink.add_help(&codes::OUT_OF_RANGE, &timeout_node.span, message, help);
        }
        Some(StepKind::Wait { until: until?, r#for, timeout, poll, message })
    }

    pub(super) fn parse_expect(&mut self, node: &Node, scope: &VariableScope) -> Option<StepKind> {
        let (that, message) = ExpectKeys::read(node, self.sink)?.compile(scope, self.sink)?;
        Some(StepKind::Expect { that, message })
    }

    /// Reads `require: CHECK` or `require: {check: CHECK, member: …}`.
    pub(super) fn parse_require(&mut self, node: &Node, scope: &VariableScope) -> Option<StepKind> {
        let name =
            if matches!(node.kind, YamlValue::Map(_)) { node.get("check") } else { Some(node) };
        let check =
            name.and_then(|name| read_keyword(name, &Check::ALL.map(Check::name), self.sink));
        let check = check.and_then(Check::parse);
        let mut args = BTreeMap::new();
        if matches!(node.kind, YamlValue::Map(_)) {
            let mut fields = MapReader::of(node, self.sink)?;
            fields.require("check", self.sink);
            for key in ["member", "node", "host", "database"] {
                let Some(value) = fields.get(key) else { continue };
                if let Some(check) = check.filter(|check| !check.arguments().contains(&key)) {
                    let message = format!("the check `{}` takes no `{key}`", check.name());
                    self.sink.add_help(&codes::NOT_HERE, &value.span, message, "remove it");
                }
                args.extend(self.parse_param_value(value, scope).map(|arg| (key.to_owned(), arg)));
            }
            fields.finish(self.sink);
        }
        let check = check?;
        if let Some(key) = check.required_argument().filter(|key| node.get(key).is_none()) {
            let message = format!("the check `{}` needs a `{key}`", check.name());
            let help = format!("write `require: {{check: {}, {key}: …}}`", check.name());
            self.sink.add_help(&codes::MISSING_KEY, &node.span, message, help);
        }
        Some(StepKind::Require { check, args })
    }

    pub(super) fn parse_record(&mut self, node: &Node, scope: &VariableScope) -> Option<StepKind> {
        let keys = RecordKeys::read(node, self.sink)?;
        match (keys.note, keys.loss) {
            (Some(remark), None) => {
                compile_template(remark, scope, self.sink).map(StepKind::RecordNote)
            }
            (None, Some(loss)) => {
                let LossKeys { survivor, rebuilt } = LossKeys::read(loss, self.sink)?;
                let survivor = survivor
                    .and_then(|node| self.compile_output_reference(node, "revision", scope));
                let rebuilt = rebuilt
                    .and_then(|node| self.compile_output_reference(node, "member_id", scope));
                self.safety_facts.recorded_loss = true;
                Some(StepKind::RecordLoss { survivor: survivor?, rebuilt: rebuilt? })
            }
            (Some(_), Some(_)) | (None, None) => {
                let message = "one of `loss` and `note` was expected here";
                self.sink.add(&codes::ONE_ACTION, &node.span, message);
                None
            }
        }
    }

    /// Compiles a template that must yield a step's whole output. Reports an error if its type has no field `field`.
    fn compile_output_reference(
        &mut self,
        node: &Node,
        field: &str,
        scope: &VariableScope,
    ) -> Option<Template> {
        let template = compile_template(node, scope, self.sink)?;
        if template.ty().field(field).is_none() {
            let message = format!("a step's output with `{field}` was expected here");
            let help = "use the output of etcd.choose_survivor for `survivor`, and of etcd.restore for `rebuilt`";
            self.sink.add_help(&codes::BAD_EXPRESSION, &node.span, message, help);
        }
        Some(template)
    }

    pub(super) fn parse_approve(
        &mut self,
        node: &Node,
        enclosing: EnclosingLoops,
    ) -> Option<StepKind> {
        let show = ApproveKeys::read(node, self.sink)?.show?;
        self.check_approval_placement(&node.span, enclosing);
        self.safety_facts.approval_sections.push((node.span.clone(), show.clone()));
        Some(StepKind::Approve(show))
    }
}

/// Reads a loop's `mode`, and returns the number of items to run concurrently.
fn parse_loop_concurrency(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<u32> {
    if node.as_str() == Some("parallel") {
        let message = "`parallel` needs the number of items to run at once";
        sink.add_help(&codes::WRONG_TYPE, &node.span, message, "write `{parallel: 3}`");
        return None;
    }
    if !matches!(node.kind, YamlValue::Map(_)) {
        return read_keyword(node, SERIAL, sink).map(|_| 1);
    }
    ParallelKeys::read(node, sink)?.parallel
}

impl ExpectKeys<'_> {
    pub(super) fn compile(
        &self,
        scope: &VariableScope,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<(Expr, Template)> {
        let that = self.that.and_then(|node| compile_condition(node, &scope.schema(), sink));
        that.zip(self.message.and_then(|node| compile_template(node, scope, sink)))
    }
}

pub(super) fn compile_template(
    node: &Node,
    scope: &VariableScope,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Template> {
    let source = text(node, sink)?;
    let compiled = Template::compile(source, &scope.schema());
    compiled.map_err(|problems| sink.add_expression_errors(node, problems)).ok()
}
