//! The keys of a playbook, and what each means; those of actions come from the catalogue.

use std::time::Duration;

use super::{SPAN, STEPS_MAX, TIMEOUT, control, steps};
use crate::rules::{
    action::{ActionSpec, ArgType, Catalogue, ErrorKind},
    form::{Form, Grammar, Key, key, need, one_of},
    playbook::{model::Destroys, params::ParamType, phases},
    vocabulary::PLACES,
    yaml::read::Names,
};

use crate::safety::Check;

const LIMIT: Form = Form::Duration(SPAN);
const INT: Form = Form::Int(i64::MIN..=i64::MAX);
/// In the place of any value: which type it gives, only `check` can tell.
const HOLE: Form = Form::Text("`${…}`", Some(r"\$\{"));

/// What a playbook may hold.
#[rustfmt::skip]
pub fn grammar(catalogue: &Catalogue) -> Grammar {
    let spec = vec![
        key("destroys", Form::words(&Destroys::ALL.map(Destroys::label)), "What it may destroy: that decides which guards hold. Required where a step is irreversible.").or(Destroys::Nothing.label()),
        key("params", Form::named(Names::Snake, Form::Keys(param())), "What a rung, a call or a person gives it, by name."),
        key("timeout", LIMIT, "Limit of a whole run, without waiting for approval, undo and finalizers.").or_span(TIMEOUT),
        need("steps", Form::List(Box::new(Form::Either(vec![Form::Part("step"), phase()])), 1..=STEPS_MAX), "The steps and phases, in order. A failure before the point of no return is undone; after it the run parks."),
        key("verify", Form::Either(vec![Form::Condition, Form::Keys(expect())]), "Must come true within a minute after the last step. Required where something is destroyed."),
    ];
    Grammar::of_rules("Playbook", spec, step_parts(catalogue))
}

fn phase() -> Form {
    let names: Vec<_> = phases::all().iter().map(|phase| phase.name).collect();
    let about = "Includes the steps of a built-in phase. `quorate explain PHASE` prints them.";
    Form::Keys(vec![one_of("use", Form::words(&names), about)])
}

/// The named parts that a list of steps refers to.
pub(in crate::rules) fn step_parts(catalogue: &Catalogue) -> Vec<(&'static str, Form)> {
    let actions = || catalogue.values().map(|row| one_of(row.name, Form::Part(row.name), row.help));
    let step = beside().into_iter().chain(actions()).chain(controls());
    let entry = entry().into_iter().chain(actions());
    let own = [("step", step.collect()), ("entry", entry.collect()), ("retry", retry())];
    let own = own.into_iter().map(|(name, keys)| (name, Form::Keys(keys)));
    own.chain(catalogue.values().map(|row| (row.name, arguments(row)))).collect()
}

#[rustfmt::skip]
fn expect() -> Vec<Key> {
    vec![
        need("that", Form::Condition, "The condition. An unknown result is evaluated again until the timeout."),
        need("message", Form::TEMPLATE, "The reason that is reported if it is false."),
    ]
}

pub(in crate::rules) fn step_list() -> Form {
    Form::List(Box::new(Form::Part("step")), 1..=STEPS_MAX)
}

#[rustfmt::skip]
fn param() -> Vec<Key> {
    vec![
        need("type", Form::words(&ParamType::ALL.map(ParamType::label)), "What it holds. A `voter` is called as the cluster lists it: by its peer URL where the inventory has no name for it."),
        key("required", Form::Bool, "Whether it must be given.").or(false),
        key("default", Form::Anything, "Its value where none is given."),
        key("min", INT, "The smallest value of an `int`."),
        key("max", INT, "The largest value of an `int`."),
        key("pattern", Form::TEXT, "What the whole of a `string` must match."),
    ]
}

#[rustfmt::skip]
fn beside() -> Vec<Key> {
    let entries = || Form::list(Form::Part("entry"));
    vec![
        need("name", Form::name(Names::Snake), "Unique in the playbook; `steps.NAME` in expressions. Beside it stands one action, or one of `foreach`, `wait`, `expect`, `require`, `record`, `approve` and `call`."),
        key("when", Form::Condition, "False: the step is skipped. Unknown: it fails. What stops, masks or empties a member is asked again before each further try, and fails unless it is true still."),
        key("timeout", LIMIT, "Limit of one try of an action, which has its own otherwise; of `expect` and `require`, how long an unknown is read again."),
        key("retry", Form::Part("retry"), "Further tries of an action that failed."),
        key("register", Form::name(Names::Snake), "A second name for the output of an action, a loop or a call."),
        key("undo", entries(), "What takes an action back where the run fails before its point of no return: the last step first, the entries of one in their order."),
        key("finally", entries(), "Armed when an action starts; runs when the item of its loop, its call or else the run ends, however that ends. Not where the action succeeded and had changed nothing."),
        key("irreversible", Form::Bool, "Whether this action is the point of no return: guards are checked again before it, and nothing is undone after it.").or(false),
        key("on_error", Form::words(&["fail", "continue"]), "Whether the run goes on after a failure; of a loop, after that of an item.").or("fail"),
    ]
}

#[rustfmt::skip]
fn controls() -> Vec<Key> {
    let at_once = Form::Keys(vec![need("parallel", Form::count(control::AT_ONCE), "So many items at once.")]);
    let foreach = vec![
        need("in", Form::Text("an expression", None), "A list of names. They are taken in the order of the inventory, others sorted behind, each once."),
        need("as", Form::name(Names::Snake), "What the item is called inside."),
        need("do", step_list(), "The steps for each item."),
        key("until", Form::Condition, "No further item is begun once this is true."),
        key("mode", Form::Either(vec![Form::words(&["serial"]), at_once]), "One item after the other, or several at once.").or("serial"),
    ];
    let wait = vec![
        need("until", Form::Condition, "What is waited for; unknown is not yet."),
        key("for", Form::Duration(control::FOR), "How long it must hold without a break.").or_span(Duration::ZERO),
        need("timeout", LIMIT, "Then the step fails. No shorter than `for` and `poll` together."),
        key("poll", Form::Duration(control::POLL), "Between two looks.").or_span(control::POLL_DEFAULT),
        key("message", Form::TEMPLATE, "The reason that is reported after the timeout. It can read parameters and step outputs."),
    ];
    let check = || Form::words(&Check::ALL.map(Check::name));
    let require = Form::Keys(vec![
        need("check", check(), "The safety check."),
        key("member", Form::TEMPLATE, "The member to check."),
        key("node", Form::TEMPLATE, "The node to check."),
        key("database", Form::Either(vec![INT, HOLE]), "The size of the database that the member will receive, in bytes."),
    ]);
    let loss = vec![
        need("survivor", HOLE, "The output of the step that chose the survivor."),
        need("rebuilt", HOLE, "The output of the step that restored its data."),
    ];
    let record = vec![
        one_of("note", Form::TEMPLATE, "A remark for the journal."),
        one_of("loss", Form::Keys(loss), "What may have been lost; a person acknowledges it."),
    ];
    let show = need("show", Form::list(Form::words(&control::SHOWN)), "What the question shows; all of it where data is destroyed.");
    let call = vec![
        need("playbook", Form::name(Names::Kebab), "Its name."),
        key("with", Form::map(Form::Anything), "Its parameters, by name; texts may hold `${…}`."),
    ];
    vec![
        one_of("foreach", Form::Keys(foreach), "Runs steps once for each item of a list."),
        one_of("wait", Form::Keys(wait), "Waits until a condition holds."),
        one_of("expect", Form::Keys(expect()), "Fails unless a condition holds now."),
        one_of("require", Form::Either(vec![check(), require]), "Evaluates a safety check early. The engine enforces it anyway before the action that it protects."),
        one_of("record", Form::Keys(record), "Writes into the journal."),
        one_of("approve", Form::Keys(vec![show]), "Where the run asks a person; in mode `auto` it passes if the guards do. Its `output.reachable` lists the members whose hosts answered at the question or at the yes."),
        one_of("call", Form::Keys(call), "Runs the steps of another playbook, and waits for its `verify`."),
    ]
}

#[rustfmt::skip]
fn entry() -> Vec<Key> {
    vec![
        key("when", Form::Condition, "Beside it stands one action. False: that is skipped. Unknown: it is not run, and the run parks."),
        key("timeout", LIMIT, "Limit of one try; the action has its own otherwise."),
        key("retry", Form::Part("retry"), "Further tries where it failed."),
    ]
}

#[rustfmt::skip]
fn retry() -> Vec<Key> {
    vec![
        need("attempts", Form::count(steps::ATTEMPTS), "Tries in all."),
        key("delay", Form::Duration(steps::DELAY), "Between two tries.").or_span(Duration::ZERO),
        key("on", Form::list(Form::words(&ErrorKind::ALL.map(ErrorKind::label))), "Only failures of these kinds are tried again; without it all."),
    ]
}

fn arguments(row: &ActionSpec) -> Form {
    let each = row.args.iter().map(|arg| {
        let make = if arg.required { need } else { key };
        make(arg.name, argument(&arg.ty), arg.help)
    });
    let keys = Form::Keys(each.collect());
    let needs_some = row.args.iter().any(|arg| arg.required);
    if needs_some { keys } else { Form::Either(vec![keys, Form::Nothing]) }
}

fn argument(ty: &ArgType) -> Form {
    let written = match ty {
        ArgType::Any => return Form::Anything,
        ArgType::Argv => return Form::some(Form::TEMPLATE),
        ArgType::Member | ArgType::Host | ArgType::Node | ArgType::Text => return Form::TEMPLATE,
        ArgType::Id => Form::Text("16 hex digits", Some("^[0-9a-fA-F]{16}$")),
        ArgType::Path => Form::Text("an absolute path", Some("^/")),
        ArgType::Place => Form::words(PLACES),
        ArgType::Word(words) => Form::words(words),
        ArgType::Int => INT,
        ArgType::List(item) => Form::list(argument(item)),
        ArgType::Map(value) => Form::map(argument(value)),
    };
    Form::Either(vec![written, HOLE])
}
