//! Assembles the schema of a playbook from the declared keys, the catalogue of actions and the keys that are read by hand.

use strum::VariantNames;

use super::{
    DEFAULT_RUN_TIMEOUT, STEPS_MAX, TIMEOUT_RANGE,
    call::CallKeys,
    control::{ApproveKeys, ExpectKeys, ForeachKeys, RecordKeys, WaitKeys},
    steps::{CleanupKeys, RetryKeys, StepKeys},
    verify::VerifyKeys,
};
use crate::rules::{
    action::{ActionSpec, ArgType, Catalogue},
    definitions,
    form::{FileSchema, KeySchema, ValueSchema, alternative_key, optional_key, required_key},
    keys::{Keys as _, forms::INTEGER},
    playbook::{model::DestructionLevel, params::ParamType, phases},
    vocabulary::DATA_LOCATIONS,
    yaml::read::NamingConvention,
};

use crate::safety::Check;

const TIMEOUT_SCHEMA: ValueSchema = ValueSchema::Duration(TIMEOUT_RANGE);
/// A `${…}` template in place of a typed value. A schema cannot check its type, but `quorate check` does.
pub(super) const PLACEHOLDER_SCHEMA: ValueSchema = ValueSchema::Text("`${…}`", Some(r"\$\{"));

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
        optional_key("let", definitions::schema(), "Up to 16 named expressions for the playbook's own steps and `verify`. Each can use those above it. \
            A name stands for its expression, which is evaluated wherever the name is used. One that reads a step's output \
            can be used after that step."),
        optional_key("timeout", TIMEOUT_SCHEMA, "The time limit for a run, excluding the wait for approval, `undo` and `finally`.")
            .with_default_duration(DEFAULT_RUN_TIMEOUT),
        required_key("steps", ValueSchema::List(Box::new(ValueSchema::Either(vec![ValueSchema::Part("step"), phase_schema()])), 1..=STEPS_MAX), "The steps \
            and phases, in order. A failure before the point of no return rolls the run back. \
            A failure after it parks the run."),
        optional_key("verify", ValueSchema::Either(vec![ValueSchema::Condition, VerifyKeys::schema()]), "A condition that must become true \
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
            .map(|action| alternative_key(action.name, ValueSchema::Part(action.name), action.help))
    };
    let step = StepKeys::describe().into_iter().chain(actions()).chain(control_step_keys());
    let cleanup_entry = CleanupKeys::describe().into_iter().chain(actions());
    let fixed_parts = [
        ("step", step.collect()),
        ("entry", cleanup_entry.collect()),
        ("retry", RetryKeys::describe()),
    ];
    let fixed_parts = fixed_parts.into_iter().map(|(name, keys)| (name, ValueSchema::Keys(keys)));
    fixed_parts
        .chain(catalogue.values().map(|action| (action.name, arguments_schema(action))))
        .collect()
}

pub(in crate::rules) fn step_list_schema() -> ValueSchema {
    ValueSchema::List(Box::new(ValueSchema::Part("step")), 1..=STEPS_MAX)
}

#[rustfmt::skip]
fn param_keys() -> Vec<KeySchema> {
    let bound = || ValueSchema::Either(vec![INTEGER, ValueSchema::Number(super::params::FLOAT_BOUND_RANGE)]);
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
fn control_step_keys() -> Vec<KeySchema> {
    let check = || ValueSchema::one_of_strings(&Check::ALL.map(Check::name));
    let require = ValueSchema::Keys(vec![
        required_key("check", check(), "The safety check."),
        optional_key("member", ValueSchema::TEMPLATE, "The member to check."),
        optional_key("node", ValueSchema::TEMPLATE, "The node to check."),
        optional_key("host", ValueSchema::TEMPLATE, "The host to check."),
        optional_key("database", ValueSchema::Either(vec![INTEGER, PLACEHOLDER_SCHEMA]), "The size of the database that the member will receive, in bytes."),
    ]);
    vec![
        alternative_key("foreach", ForeachKeys::schema(), "Runs steps once for each item of a list."),
        alternative_key("wait", WaitKeys::schema(), "Waits until a condition holds."),
        alternative_key("expect", ExpectKeys::schema(), "Fails unless a condition holds now."),
        alternative_key("require", ValueSchema::Either(vec![check(), require]), "Evaluates a safety check early. The engine enforces it anyway before the action that it protects."),
        alternative_key("record", RecordKeys::schema(), "Writes a note or a loss record to the journal."),
        alternative_key("approve", ApproveKeys::schema(), "Requests approval from an operator. In `auto` mode, the step passes \
            without approval if the guards allow it. \
            `output.reachable` lists the members whose hosts were reachable when approval was requested or given."),
        alternative_key("call", CallKeys::schema(), "Runs the steps of another playbook, and waits for its `verify`."),
    ]
}

fn arguments_schema(action: &ActionSpec) -> ValueSchema {
    let arg_keys = action.args.iter().map(|arg| {
        let make = if arg.required { required_key } else { optional_key };
        make(arg.name, arg_type_schema(&arg.ty), arg.help)
    });
    let keys = ValueSchema::Keys(arg_keys.collect());
    let has_required_arg = action.args.iter().any(|arg| arg.required);
    if has_required_arg { keys } else { ValueSchema::Either(vec![keys, ValueSchema::Nothing]) }
}

fn arg_type_schema(ty: &ArgType) -> ValueSchema {
    let literal = match ty {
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
        ArgType::Int => INTEGER,
        ArgType::List(item) => ValueSchema::list(arg_type_schema(item)),
        ArgType::Map(value) => ValueSchema::map(arg_type_schema(value)),
    };
    ValueSchema::Either(vec![literal, PLACEHOLDER_SCHEMA])
}
