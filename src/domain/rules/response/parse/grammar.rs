//! The keys of a response, and what each means.

use std::time::Duration;

use super::{GRACE, GRACE_OF_APPROVAL, MEMORY, SAMPLES, SPAN, STALE_AFTER, guards};
use crate::{
    inventory::Mode,
    rules::{
        form::{Form, Grammar, Key, key, need},
        response::{About, Approval, Guards, Role},
        yaml::read::Names,
    },
};

const LONG: Form = Form::Duration(SPAN);

/// What a response may hold.
#[rustfmt::skip]
pub fn grammar() -> Grammar {
    let label = Form::Text("a label's name", Some("^[a-zA-Z_][a-zA-Z0-9_]*$"));
    let signal = Form::Either(vec![Form::MATCHERS, Form::list(Form::MATCHERS)]);
    let spec = vec![
        key("about", Form::words(&About::ALL.map(About::label)), "Whose verdict says whether the subject is well, what cancels a run, and which guards apply."),
        key("subject", Form::some(label), "Labels whose values tell incidents apart. `cluster`, the entry of the inventory, is always among them; about a node it is required, with the label that holds its name.").or(["cluster"]),
        need("signals", Form::named(Names::Snake, signal), "The alerts that it listens to, under names of your choice; of a list any may match. Patterns are anchored, and a missing label is empty."),
        need("when", Form::Condition, "Opens the incident. It sees what the alerts say, and no reading of the cluster."),
        key("watch", Form::Bool, "Whether quorate's own looks open an incident, too, without any alert.").or(false),
        key("memory", LONG, "How long a resolved alert still counts as context, from its resolve.").or_span(MEMORY),
        key("stale_after", LONG, "How long a firing alert that is not repeated counts as firing.").or_span(STALE_AFTER),
        need("grace", Form::Keys(grace()), "How long `confirm` must have held before anything is done."),
        need("confirm", Form::Condition, "Must hold in every sample of the grace."),
        key("inhibits", Form::list(Form::name(Names::Kebab)), "Responses that wait while this one's subject is not well."),
        key("quarantine", Form::Keys(quarantine()), "How long those go on waiting after a recovery."),
        key("guards", Form::Keys(guards()), "Reasons not to act now."),
        need("ladder", Form::list(Form::Keys(rung())), "What is tried, in order: the next rung when a run has ended and `confirm` still holds. An empty one leaves it to a person."),
        key("approval", Form::Keys(approval()), "Who approves a run that asks."),
    ];
    Grammar::of_rules("Response", spec, Vec::new())
}

#[rustfmt::skip]
pub(in crate::rules) fn grace() -> Vec<Key> {
    vec![
        need("for", Form::Duration(GRACE), "How long."),
        need("samples", Form::count(SAMPLES), "In so many samples at least."),
        need("max_gap", Form::Duration(GRACE), "No two samples further apart; a look is taken every half of it. No longer than `for`."),
    ]
}

#[rustfmt::skip]
fn quarantine() -> Vec<Key> {
    vec![
        need("until", Form::Condition, "Ends it."),
        key("at_least", LONG, "It does not end earlier.").or_span(Duration::ZERO),
        need("at_most", LONG, "It does not end later."),
    ]
}

#[rustfmt::skip]
pub(in crate::rules) fn guards() -> Vec<Key> {
    let usual = Guards::default();
    let backoff = vec![
        key("initial", Form::Duration(guards::INITIAL), "After the first failure.").or_span(usual.backoff.initial),
        key("factor", Form::Number(guards::FACTOR), "Each further failure multiplies the wait by this.").or(usual.backoff.factor),
        key("max", Form::Duration(guards::INITIAL), "Never longer.").or_span(usual.backoff.max),
        key("jitter", Form::Number(guards::JITTER), "The share of random spread.").or(usual.backoff.jitter),
    ];
    let attempts = vec![
        key("max", Form::count(guards::ATTEMPTS), "So many at most; the rungs of one incident are one attempt.").or(usual.attempts.max),
        key("per", Form::Duration(guards::WINDOW), "In so long a time.").or_span(usual.attempts.per),
        key("then", Form::words(&["escalate"]), "What comes after them: it is left to a person.").or("escalate"),
    ];
    let most = || vec![Form::count(guards::NODES), Form::Text("a share, as 40%", Some("^[0-9]+%$"))];
    let each = Form::Keys(vec![
        key("cluster", Form::Either(most()), "In the whole cluster."),
        key("zone", Form::Either(most()), "In each zone."),
    ]);
    vec![
        key("tolerance", LONG, "The subject is unwell for so long at least before a repair.").or_span(usual.tolerance),
        key("cooldown", LONG, "No repair for so long after one that succeeded.").or_span(usual.cooldown),
        key("backoff", Form::Keys(backoff), "The wait after an attempt that failed."),
        key("attempts", Form::Keys(attempts), "How often it is tried before a person is called."),
        key("max_unhealthy_nodes", Form::Either([most(), vec![each]].concat()), "About nodes: none is repaired while more are unwell at once. One limit holds for the cluster and for each zone."),
    ]
}

#[rustfmt::skip]
fn rung() -> Vec<Key> {
    vec![
        need("playbook", Form::name(Names::Kebab), "What is run."),
        key("after", LONG, "Not earlier than this after the confirmation.").or_span(Duration::ZERO),
        key("when", Form::Condition, "Where it is false or unknown, the rung is passed over."),
        key("mode", Form::words(&[Mode::Propose, Mode::Auto].map(Mode::label)), "In the place of the cluster's: `propose` always asks; `auto` does not, and is only for playbooks that destroy nothing."),
        key("with", Form::map(Form::Anything), "The playbook's parameters, by name; texts may hold `${…}`."),
    ]
}

#[rustfmt::skip]
pub(in crate::rules) fn approval() -> Vec<Key> {
    let usual = Approval::default();
    vec![
        key("role", Form::words(&Role::ALL.map(Role::label)), "The weakest role that may.").or(usual.role.label()),
        key("timeout", Form::Duration(GRACE_OF_APPROVAL), "How long an answer is waited for; then the run is cancelled.").or_span(usual.timeout),
    ]
}
