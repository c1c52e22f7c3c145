//! The schema and documentation of a playbook's keys. Those of actions come from the catalogue.

use std::time::Duration;

use strum::VariantNames;

use super::{DEFAULT_RUN_TIMEOUT, STEPS_MAX, TIMEOUT_RANGE, control, steps};
use crate::rules::{
    action::{ActionSpec, ArgType, Catalogue, ErrorKind},
    definitions,
    form::{FileSchema, KeySchema, ValueSchema, alternative_key, optional_key, required_key},
    playbook::{model::DestructionLevel, params::ParamType, phases},
    vocabulary::DATA_LOCATIONS,
    yaml::read::NamingConvention,
};

use crate::safety::Check;

const TIMEOUT_SCHEMA: ValueSchema = ValueSchema::Duration(TIMEOUT_RANGE);
const ANY_INT_SCHEMA: ValueSchema = ValueSchema::Int(i64::MIN..=i64::MAX);
/// A `${…}` template in place of a typed value. A schema cannot check its type, but `quorate check` does.
const PLACEHOLDER_SCHEMA: ValueSchema = ValueSchema::Text("`${…}`", Some(r"\$\{"));

/// The schema of a playbook document.
#[rustfmt::skip]
pub fn playbook_file_schema(catalogue: &Catalogue) -> FileSchema {
    let spec = vec![
        optional_key("destroys", ValueSchema::one_of_strings(&DestructionLevel::ALL.map(DestructionLevel::label)), "What the playbook may destroy, which \
            determines the guards that apply. Required if a step is irreversible.").with_default(DestructionLevel::Nothing.label()),
        optional_key("params", ValueSchema::map_with_named_keys(NamingConvention::Snake, ValueSchema::Keys(param_keys())), "The parameters, by name. \
            A rung, a calling playbook or an operator supplies their values."),
        optional_key("helper", ValueSchema::Bool, "Whether the playbook is meant only for `call`. Lists and forms leave it out, \
            but `quorate run` can still start it.").with_default(false),
        definitions::key_schema(definitions::KEY_PATTERN, "Up to 16 named expressions for the playbook's own steps and `verify`. Each can use those above it. \
            A name stands for its expression, which is evaluated wherever the name is used. One that reads a step's output \
            can be used after that step."),
        optional_key("timeout", TIMEOUT_SCHEMA, "The time limit for a run, excluding the wait for approval, `undo` and `finally`.")
            .with_default_duration(DEFAULT_RUN_TIMEOUT),
        required_key("steps", ValueSchema::List(Box::new(ValueSchema::Either(vec![ValueSchema::Part("step"), phase_schema()])), 1..=STEPS_MAX), "The steps \
            and phases, in order. A failure before the point of no return rolls the run back. \
            A failure after it parks the run."),
        optional_key("verify", ValueSchema::Either(vec![ValueSchema::Condition, ValueSchema::Keys(verify_keys())]), "A condition that must become true \
            within 1m of the last step, or on the result of a query. Every destructive playbook should have one."),
    ];
    FileSchema::for_rule_document("Playbook", spec, step_schema_parts(catalogue))
}

fn phase_schema() -> ValueSchema {
    let names: Vec<_> = phases::all().iter().map(|phase| phase.name).collect();
    let about = "Includes the steps of a built-in phase. `quorate explain PHASE` prints them.";
    ValueSchema::Keys(vec![alternative_key("use", ValueSchema::one_of_strings(&names), about)])
}

/// The named parts that a list of steps refers to.
pub(in crate::rules) fn step_schema_parts(
    catalogue: &Catalogue,
) -> Vec<(&'static str, ValueSchema)> {
    let actions = || {
        catalogue
            .values()
            .map(|row| alternative_key(row.name, ValueSchema::Part(row.name), row.help))
    };
    let step = common_step_keys().into_iter().chain(actions()).chain(control_step_keys());
    let entry = cleanup_entry_keys().into_iter().chain(actions());
    let own = [("step", step.collect()), ("entry", entry.collect()), ("retry", retry_keys())];
    let own = own.into_iter().map(|(name, keys)| (name, ValueSchema::Keys(keys)));
    own.chain(catalogue.values().map(|row| (row.name, arguments_schema(row)))).collect()
}

#[rustfmt::skip]
fn expect_keys() -> Vec<KeySchema> {
    vec![
        required_key("that", ValueSchema::Condition, "The condition. An unknown result is evaluated again until the timeout."),
        required_key("message", ValueSchema::TEMPLATE, "The reason that is reported if it is false."),
    ]
}

#[rustfmt::skip]
fn verify_keys() -> Vec<KeySchema> {
    let query = [
        optional_key("query", ValueSchema::TEMPLATE, "A PromQL query that is repeated until `that` holds. `that` and `message` read \
            its result as `query`, which has the fields of the output of `prometheus.query`."),
        optional_key("retry", ValueSchema::Part("retry"), "How often to run `query`. By default, every 10s for 5m."),
    ];
    expect_keys().into_iter().chain(query).collect()
}

pub(in crate::rules) fn step_list_schema() -> ValueSchema {
    ValueSchema::List(Box::new(ValueSchema::Part("step")), 1..=STEPS_MAX)
}

#[rustfmt::skip]
fn param_keys() -> Vec<KeySchema> {
    let bound = || ValueSchema::Either(vec![ANY_INT_SCHEMA, ValueSchema::Number(super::params::FLOAT_BOUND_RANGE)]);
    vec![
        required_key("type", ValueSchema::one_of_strings(ParamType::VARIANTS), "The type of the parameter. \
            A `voter` is identified by its name, or by its peer URL if it is not in the inventory."),
        optional_key("description", ValueSchema::TEXT, "What the parameter means, in one line. The run form shows it."),
        optional_key("required", ValueSchema::Bool, "Whether the parameter is required.").with_default(false),
        optional_key("default", ValueSchema::Anything, "The value that is used if none is given."),
        optional_key("min", bound(), "The smallest value of an `int` or a `float`."),
        optional_key("max", bound(), "The largest value of an `int` or a `float`."),
        optional_key("pattern", ValueSchema::TEXT, "A regular expression that the whole of a `string` must match."),
    ]
}

#[rustfmt::skip]
fn common_step_keys() -> Vec<KeySchema> {
    let entries = || ValueSchema::list(ValueSchema::Part("entry"));
    vec![
        required_key("name", ValueSchema::name(NamingConvention::Snake), "The name of the step, unique in the playbook. Expressions refer to it \
            as `steps.NAME`. Each step also has one action, or one of `foreach`, `wait`, `expect`, `require`, \
            `record`, `approve` and `call`."),
        optional_key("title", ValueSchema::TEXT, "What the step does, in one line of plain text. Requests, plans and the run's \
            progress show it instead of the name."),
        definitions::key_schema(definitions::KEY_PATTERN, "Up to 16 named expressions for this step and the later steps of its list, including those inside \
            them. Each can use those above it, and hides an earlier name."),
        optional_key("when", ValueSchema::Condition, "The step is skipped if this condition is false, and fails if it is unknown. A \
            step that stops, masks or empties a member evaluates it again before each retry, and fails unless it is \
            still true."),
        optional_key("timeout", TIMEOUT_SCHEMA, "The time limit for one attempt of an action. By default, the action's own limit. \
            For `expect` and `require`, how long an unknown result is evaluated again."),
        optional_key("retry", ValueSchema::Part("retry"), "How to retry a failed action."),
        optional_key("until", ValueSchema::Either(vec![ValueSchema::Condition, ValueSchema::Keys(expect_keys())]), "Repeats an action that \
            changes nothing until this condition holds, at most `retry.attempts` times. It can read the step's own output, \
            but no probe results. An unknown result counts as not yet true, and an unusable JSON reply fails the step."),
        optional_key("register", ValueSchema::name(NamingConvention::Snake), "A second name for the output of an action, a loop or a call."),
        optional_key("undo", entries(), "The actions that roll this step back if the run fails before its point of no return. \
            Steps are rolled back in reverse order, and the entries of each step run in the order written."),
        optional_key("finally", entries(), "Cleanup actions, registered when the step's action starts. They run when the \
            enclosing loop item, call or run ends, whatever its outcome. \
            They are skipped if the action succeeded without changing anything."),
        optional_key("irreversible", ValueSchema::Bool, "Whether this action is the point of no return. \
            Guards are checked again before it, and nothing is rolled back after it.").with_default(false),
        optional_key("on_error", ValueSchema::one_of_strings(&["fail", "continue"]), "Whether the run continues after the step fails or, for a \
            loop, after an item fails.").with_default("fail"),
    ]
}

#[rustfmt::skip]
fn control_step_keys() -> Vec<KeySchema> {
    let at_once = ValueSchema::Keys(vec![required_key("parallel", ValueSchema::unsigned_int(control::PARALLEL_RANGE), "The number of items to run at \
        once.")]);
    let foreach = vec![
        required_key("in", ValueSchema::Text("an expression", None), "A list of names. \
            Each is processed once: in inventory order, followed by any other names in sorted order."),
        required_key("as", ValueSchema::name(NamingConvention::Snake), "The name of the loop variable."),
        required_key("do", step_list_schema(), "The steps for each item."),
        optional_key("until", ValueSchema::Condition, "No further items are started once this condition is true."),
        optional_key("mode", ValueSchema::Either(vec![ValueSchema::one_of_strings(&["serial"]), at_once]), "Whether items run one at a time or in \
            parallel.").with_default("serial"),
    ];
    let wait = vec![
        required_key("until", ValueSchema::Condition, "The condition to wait for. An unknown result counts as not yet true."),
        optional_key("for", ValueSchema::Duration(control::WAIT_FOR_RANGE), "How long the condition must hold continuously.")
            .with_default_duration(Duration::ZERO),
        required_key("timeout", TIMEOUT_SCHEMA, "How long to wait before the step fails. Must be at least `for` plus `poll`."),
        optional_key("poll", ValueSchema::Duration(control::POLL_RANGE), "The interval between probes.").with_default_duration(control::POLL_DEFAULT),
        optional_key("message", ValueSchema::TEMPLATE, "The reason that is reported after the timeout. It can read parameters and step outputs."),
    ];
    let check = || ValueSchema::one_of_strings(&Check::ALL.map(Check::name));
    let require = ValueSchema::Keys(vec![
        required_key("check", check(), "The safety check."),
        optional_key("member", ValueSchema::TEMPLATE, "The member to check."),
        optional_key("node", ValueSchema::TEMPLATE, "The node to check."),
        optional_key("host", ValueSchema::TEMPLATE, "The host to check."),
        optional_key("database", ValueSchema::Either(vec![ANY_INT_SCHEMA, PLACEHOLDER_SCHEMA]), "The size of the database that the member will receive, in bytes."),
    ]);
    let loss = vec![
        required_key("survivor", PLACEHOLDER_SCHEMA, "The output of the step that chose the survivor."),
        required_key("rebuilt", PLACEHOLDER_SCHEMA, "The output of the step that restored its data."),
    ];
    let record = vec![
        alternative_key("note", ValueSchema::TEMPLATE, "A note for the journal."),
        alternative_key("loss", ValueSchema::Keys(loss), "Creates a loss record, which an operator must acknowledge."),
    ];
    let show = required_key("show", ValueSchema::list(ValueSchema::one_of_strings(&control::APPROVAL_SECTIONS)), "What the approval request shows. \
        A playbook that destroys data always shows everything.");
    let call = vec![
        required_key("playbook", ValueSchema::name(NamingConvention::Kebab), "The playbook to call."),
        optional_key("with", ValueSchema::map(ValueSchema::Anything), "The called playbook's parameters, by name. \
            Strings may contain `${…}`."),
    ];
    vec![
        alternative_key("foreach", ValueSchema::Keys(foreach), "Runs steps once for each item of a list."),
        alternative_key("wait", ValueSchema::Keys(wait), "Waits until a condition holds."),
        alternative_key("expect", ValueSchema::Keys(expect_keys()), "Fails unless a condition holds now."),
        alternative_key("require", ValueSchema::Either(vec![check(), require]), "Evaluates a safety check early. The engine enforces it anyway before the action that it protects."),
        alternative_key("record", ValueSchema::Keys(record), "Writes a note or a loss record to the journal."),
        alternative_key("approve", ValueSchema::Keys(vec![show]), "Requests approval from an operator. In `auto` mode, the step passes \
            without approval if the guards allow it. \
            `output.reachable` lists the members whose hosts were reachable when approval was requested or given."),
        alternative_key("call", ValueSchema::Keys(call), "Runs the steps of another playbook, and waits for its `verify`."),
    ]
}

#[rustfmt::skip]
fn cleanup_entry_keys() -> Vec<KeySchema> {
    vec![
        optional_key("when", ValueSchema::Condition, "The entry's action is skipped if this condition is false. \
            If it is unknown, the action is not run and the run is parked."),
        optional_key("timeout", TIMEOUT_SCHEMA, "The time limit for one attempt. By default, the action's own limit."),
        optional_key("retry", ValueSchema::Part("retry"), "How to retry the action if it fails."),
    ]
}

#[rustfmt::skip]
fn retry_keys() -> Vec<KeySchema> {
    vec![
        required_key("attempts", ValueSchema::unsigned_int(steps::RETRY_ATTEMPTS_RANGE), "The total number of attempts, including the first."),
        optional_key("delay", ValueSchema::Duration(steps::RETRY_DELAY_RANGE), "The delay between attempts.").with_default_duration(Duration::ZERO),
        optional_key("on", ValueSchema::list(ValueSchema::one_of_strings(ErrorKind::VARIANTS)), "The kinds of error to retry. \
            By default, all of them."),
    ]
}

fn arguments_schema(row: &ActionSpec) -> ValueSchema {
    let each = row.args.iter().map(|arg| {
        let make = if arg.required { required_key } else { optional_key };
        make(arg.name, arg_type_schema(&arg.ty), arg.help)
    });
    let keys = ValueSchema::Keys(each.collect());
    let needs_some = row.args.iter().any(|arg| arg.required);
    if needs_some { keys } else { ValueSchema::Either(vec![keys, ValueSchema::Nothing]) }
}

fn arg_type_schema(ty: &ArgType) -> ValueSchema {
    let written = match ty {
        ArgType::Any => return ValueSchema::Anything,
        ArgType::Argv => return ValueSchema::non_empty_list(ValueSchema::TEMPLATE),
        ArgType::Member | ArgType::Host | ArgType::Node | ArgType::Text => {
            return ValueSchema::TEMPLATE;
        }
        ArgType::Id => ValueSchema::Text("16 hex digits", Some("^[0-9a-fA-F]{16}$")),
        ArgType::Path => ValueSchema::Text("an absolute path", Some("^/")),
        ArgType::ServerFile => ValueSchema::Text("a path", None),
        ArgType::Place => ValueSchema::one_of_strings(DATA_LOCATIONS),
        ArgType::Word(words) => ValueSchema::one_of_strings(words),
        ArgType::Int => ANY_INT_SCHEMA,
        ArgType::List(item) => ValueSchema::list(arg_type_schema(item)),
        ArgType::Map(value) => ValueSchema::map(arg_type_schema(value)),
    };
    ValueSchema::Either(vec![written, PLACEHOLDER_SCHEMA])
}
