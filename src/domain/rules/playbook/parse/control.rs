//! Parses the control steps: `foreach`, `wait`, `expect`, `require`, `record` and `approve`.

use std::{collections::BTreeMap, time::Duration};

use super::{
    EnclosingLoops, StepParser, TIMEOUT_RANGE, compile_condition, compile_expression,
    scope::VariableScope, steps::ControlStepTypes,
};
use crate::rules::{
    codes,
    expr::{Expr, Template, Type},
    playbook::model::{ApprovalSection, StepKind},
    yaml::{
        Node, YamlValue,
        read::{Bounds, DiagnosticSink, MapReader, count, duration, list, read_keyword, text},
    },
};
use crate::safety::Check;

/// The maximum nesting depth of loops. Two levels are enough for the members of each zone.
pub(super) const LOOP_DEPTH_MAX: usize = 2;
/// The allowed range of `parallel`. The maximum exceeds the size of any realistic etcd cluster.
pub(super) const PARALLEL_RANGE: Bounds<u32> = 1..=16;
/// The allowed range of `wait.for`, the time that a condition must hold.
pub(super) const WAIT_FOR_RANGE: Bounds<Duration> = Duration::ZERO..=Duration::from_hours(1);
/// The allowed range of `wait.poll`. Each probe queries every member, so the limit is ten per second.
pub(super) const POLL_RANGE: Bounds<Duration> = Duration::from_millis(100)..=Duration::from_mins(5);
/// The default of `wait.poll`.
pub(super) const POLL_DEFAULT: Duration = Duration::from_secs(1);
/// The values allowed in `approve.show`.
pub(super) const APPROVAL_SECTIONS: [&str; 3] = ["evidence", "loss", "commands"];

impl StepParser<'_, '_> {
    /// Parses a `foreach` step, and returns it with its output type.
    pub(super) fn parse_foreach(
        &mut self,
        name: &str,
        node: &Node,
        scope: &VariableScope,
        around: EnclosingLoops,
    ) -> (Option<StepKind>, Option<ControlStepTypes>) {
        let ended = [
            ("failed", Type::list(Type::Str)),
            ("why", Type::map(Type::Str)),
            ("kind", Type::map(Type::Str)),
        ];
        let Some(mut fields) = MapReader::of(node, self.sink) else {
            return (None, Some(ControlStepTypes::new(Type::Any, ended)));
        };
        let items = fields.require("in", self.sink);
        let item = fields.require("as", self.sink);
        let body = fields.require("do", self.sink);
        let until = fields.get("until");
        let at_once = fields.get("mode").map_or(1, |mode| self.parse_loop_concurrency(mode));
        let around =
            EnclosingLoops { loops: around.loops + 1, parallel: around.parallel || at_once > 1 };
        self.safety_facts.loops = self.safety_facts.loops.max(around.loops);
        if around.loops > LOOP_DEPTH_MAX {
            let message = format!("more than {LOOP_DEPTH_MAX} nested loops");
            self.sink.add(&codes::OUT_OF_RANGE, &fields.span, message);
        }
        fields.finish(self.sink);

        let items = items.and_then(|node| self.compile_name_list(node, scope));
        let mut inner = scope.clone();
        let variable = item.and_then(|node| text(node, self.sink));
        if let (Some(variable), Some(node)) = (variable, item) {
            inner.declare_variable(variable, &node.span, Type::Str, self.sink);
        }
        // A loop's body can read which of the loop's items have finished. Their outputs get the type `Any`, because the
        // real type is known only after the body is parsed.
        let so_far = [("output", Type::map(Type::Any))].into_iter().chain(ended.clone());
        inner
            .declare_step_output(name, Type::record_of(so_far.map(|(name, ty)| (name.into(), ty))));
        inner.resolve_definitions(self.sink);
        let asked = self.safety_facts.approved;
        let body = body.map(|node| self.parse_steps(node, &mut inner, around));
        self.safety_facts.approved = asked; // The loop may have no items, so its approval cannot count.
        // The loop's output maps item to step name to output. Steps without an output are omitted.
        let item = if body.is_some() {
            Type::record_of(inner.outputs_missing_from(scope))
        } else {
            Type::Any
        };
        let output = Type::map(item);
        self.safety_facts.has_gap |= body.is_none();
        let until = until.map(|node| {
            let mut seen = scope.clone();
            let fields = [("output", output.clone())].into_iter().chain(ended.clone());
            let fields = fields.map(|(name, ty)| (name.into(), ty));
            seen.declare_step_output(name, Type::record_of(fields));
            seen.resolve_definitions(self.sink);
            compile_condition(node, &seen.schema(), self.sink)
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
        (kind, Some(ControlStepTypes::new(output, ended)))
    }

    /// Reads a loop's `mode`, and returns the number of items to run concurrently.
    fn parse_loop_concurrency(&mut self, node: &Node) -> usize {
        if node.as_str() == Some("parallel") {
            let message = "`parallel` needs the number of items to run at once";
            self.sink.add_help(&codes::WRONG_TYPE, &node.span, message, "write `{parallel: 3}`");
            return 1;
        }
        if !matches!(node.kind, YamlValue::Map(_)) {
            read_keyword(node, &["serial"], self.sink);
            return 1;
        }
        let Some(mut fields) = MapReader::of(node, self.sink) else { return 1 };
        let items = fields.require("parallel", self.sink);
        fields.finish(self.sink);
        let items = items.and_then(|node| count(node, &PARALLEL_RANGE, self.sink));
        items.and_then(|items| usize::try_from(items).ok()).unwrap_or(1)
    }

    /// Compiles an expression that must yield a list of names.
    fn compile_name_list(&mut self, node: &Node, scope: &VariableScope) -> Option<Expr> {
        let expr = compile_expression(node, &scope.schema(), self.sink)?;
        let fits = match expr.ty() {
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
        if !fits {
            let message = format!("a list of names was expected here, not {}", expr.ty());
            self.sink.add(&codes::BAD_EXPRESSION, &node.span, message);
        }
        Some(expr)
    }

    pub(super) fn parse_wait(&mut self, node: &Node, scope: &VariableScope) -> Option<StepKind> {
        let mut fields = MapReader::of(node, self.sink)?;
        let until = fields.require("until", self.sink);
        let r#for = fields.get("for").and_then(|node| duration(node, &WAIT_FOR_RANGE, self.sink));
        let timeout = fields.require("timeout", self.sink);
        let timeout = timeout
            .and_then(|node| duration(node, &TIMEOUT_RANGE, self.sink).map(|span| (span, node)));
        let poll = fields.get("poll").and_then(|node| duration(node, &POLL_RANGE, self.sink));
        let message =
            fields.get("message").and_then(|node| compile_template(node, scope, self.sink));
        fields.finish(self.sink);
        let until = until.and_then(|node| compile_condition(node, &scope.schema(), self.sink));
        let r#for = r#for.unwrap_or(Duration::ZERO);
        let poll = poll.unwrap_or(POLL_DEFAULT);
        let (timeout, place) = timeout?;
        if timeout < r#for + poll {
            let message = "the wait times out before the condition can hold for long enough";
            let help = "make `timeout` longer than `for` and `poll` together";
            self.sink.add_help(&codes::OUT_OF_RANGE, &place.span, message, help);
        }
        Some(StepKind::Wait { until: until?, r#for, timeout, poll, message })
    }

    pub(super) fn parse_expect(&mut self, node: &Node, scope: &VariableScope) -> Option<StepKind> {
        let (that, message) = condition_with_message(node, scope, self.sink)?;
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
        let mut fields = MapReader::of(node, self.sink)?;
        let remark = fields.get("note");
        let loss = fields.get("loss");
        let span = fields.span.clone();
        fields.finish(self.sink);
        match (remark, loss) {
            (Some(remark), None) => {
                compile_template(remark, scope, self.sink).map(StepKind::RecordNote)
            }
            (None, Some(loss)) => {
                let mut fields = MapReader::of(loss, self.sink)?;
                let survivor = fields.require("survivor", self.sink);
                let rebuilt = fields.require("rebuilt", self.sink);
                fields.finish(self.sink);
                let survivor = survivor
                    .and_then(|node| self.compile_output_reference(node, "revision", scope));
                let rebuilt = rebuilt
                    .and_then(|node| self.compile_output_reference(node, "member_id", scope));
                self.safety_facts.recorded_loss = true;
                Some(StepKind::RecordLoss { survivor: survivor?, rebuilt: rebuilt? })
            }
            (Some(_), Some(_)) | (None, None) => {
                let message = "one of `loss` and `note` was expected here";
                self.sink.add(&codes::ONE_ACTION, &span, message);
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
        let read = compile_template(node, scope, self.sink)?;
        if read.ty().field(field).is_none() {
            let message = format!("a step's output with `{field}` was expected here");
            let help = "use the output of etcd.choose_survivor for `survivor`, and of etcd.restore for `rebuilt`";
            self.sink.add_help(&codes::BAD_EXPRESSION, &node.span, message, help);
        }
        Some(read)
    }

    pub(super) fn parse_approve(
        &mut self,
        node: &Node,
        around: EnclosingLoops,
    ) -> Option<StepKind> {
        let all = [ApprovalSection::Evidence, ApprovalSection::Loss, ApprovalSection::Commands];
        let mut fields = MapReader::of(node, self.sink)?;
        let shown = fields.require("show", self.sink);
        fields.finish(self.sink);
        let mut show = Vec::new();
        for item in list(shown?, self.sink)? {
            let got = read_keyword(item, &APPROVAL_SECTIONS, self.sink);
            let found = APPROVAL_SECTIONS.iter().zip(all).find(|(word, _)| Some(**word) == got);
            show.extend(found.map(|(_, kind)| kind));
        }
        self.check_approval_placement(&node.span, around);
        self.safety_facts.approval_sections.push((node.span.clone(), show.clone()));
        Some(StepKind::Approve(show))
    }
}

/// Reads a map with the keys `that` and `message`.
pub(super) fn condition_with_message(
    node: &Node,
    scope: &VariableScope,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Expr, Template)> {
    let mut fields = MapReader::of(node, sink)?;
    let that = fields.require("that", sink);
    let message = fields.require("message", sink);
    fields.finish(sink);
    let that = that.and_then(|node| compile_condition(node, &scope.schema(), sink));
    let message = message.and_then(|node| compile_template(node, scope, sink));
    that.zip(message)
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
