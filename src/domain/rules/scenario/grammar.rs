//! The keys of a scenario, and what each means.

use super::{
    Modelled, Status, Verb,
    expect::{FACTS, VALUE},
    names::TIME,
    parse::HEALTHY_FOR,
    state::{API_WORDS, FULL_WORDS, MEMBER_WORDS, NODE_WORDS, PLANE_WORDS},
    timeline::{COPIES, REVISIONS_MAX, TIMES},
};
use crate::{
    inventory::Mode,
    rules::{
        action::ErrorKind,
        entry,
        form::{Form, Grammar, Key, key, need, one_of},
        vocabulary::LAYOUTS,
        yaml::read::Names,
    },
};

/// What a scenario may hold.
#[rustfmt::skip]
pub fn grammar() -> Grammar {
    let spec = vec![
        need("response", Form::name(Names::Kebab), "Whose incidents expectations are about. All loaded responses are at work."),
        key("cluster", Form::Keys(cluster()), "The cluster that is modelled."),
        key("healthy_for", Form::Duration(TIME), "For how long it was watched, and well, before zero; with `0s` it is first seen as the timeline begins.").or_span(HEALTHY_FOR),
        need("timeline", Form::list(Form::Keys(event())), "What happens, one thing in each entry."),
        need("expect", Form::some(Form::Keys(expectation())), "What must be seen."),
    ];
    Grammar::of_rules("Scenario", spec, Vec::new())
}

fn words<T>(table: &[(&'static str, T)]) -> Form {
    Form::Words(table.iter().map(|(word, _)| *word).collect())
}

#[rustfmt::skip]
fn cluster() -> Vec<Key> {
    let (usual, names) = (Modelled::named("c1"), || Form::some(Form::name(Names::Kebab)));
    let etcd = vec![
        key("layout", Form::words(LAYOUTS), "How the members run.").or(usual.layout),
        key("members", names(), "Their names.").or(usual.members),
        key("write_rate_max", Form::count(0..=u32::MAX), "Revisions a second that clients can write at most."),
    ];
    vec![
        key("name", Form::name(Names::Kebab), "What it is called.").or(usual.name.as_str()),
        key("mode", Form::words(&Mode::ALL.map(Mode::label)), "As in a configuration.").or(usual.mode.label()),
        key("labels", Form::map(Form::TEXT), "As in a configuration."),
        key("loss_budget", entry::loss_budget_form(), "As in a configuration."),
        key("etcd", Form::Keys(etcd), "Its etcd."),
        key("nodes", names(), "Its nodes; without any it holds no Kubernetes."),
        key("control_planes", Form::list(Form::TEXT), "The members whose hosts run an API server."),
    ]
}

#[rustfmt::skip]
fn event() -> Vec<Key> {
    let member = Form::Either(vec![words(&MEMBER_WORDS), Form::Text("`laggard(N)`", Some(r"^laggard\([0-9]+\)$"))]);
    let state = vec![
        key("etcd.members", Form::map(member), "What becomes of members."),
        key("etcd.partitioned", Form::Bool, "Whether the members are cut off from one another."),
        key("etcd.full", words(&FULL_WORDS), "What uses up the quota; the alarm stands unless that is nothing."),
        key("etcd.tools", Form::TEXT, "The version of etcd's tools on the hosts."),
        key("nodes", Form::map(words(&NODE_WORDS)), "What becomes of nodes."),
        key("api", words(&API_WORDS), "What answers behind the kubeconfig."),
        key("control_planes", Form::map(words(&PLANE_WORDS)), "What becomes of API servers, by the member on their host."),
        key("blind", Form::Bool, "Whether quorate itself is cut off."),
    ];
    let alert = vec![
        need("labels", Form::map(Form::TEXT), "Its labels; `cluster` is added."),
        key("status", words(&Status::WORDS), "What is said of it.").or("firing"),
        key("copies", Form::count(COPIES), "So many alerts, which differ in a label `copy`."),
    ];
    let fail = vec![
        need("action", Form::TEXT, "Which action."),
        key("error", Form::words(&ErrorKind::ALL.map(ErrorKind::label)), "How it fails.").or(ErrorKind::Other.label()),
        key("times", Form::count(TIMES), "So many calls; without it all."),
    ];
    let mut keys = vec![
        need("at", Form::Duration(TIME), "When."),
        one_of("state", Form::Keys(state), "Parts of the cluster become something else."),
        one_of("alert", Form::Keys(alert), "An alert is delivered, once."),
        one_of("fail", Form::Keys(fail), "The next calls of an action fail, without effect."),
        one_of("write", Form::count(1..=REVISIONS_MAX), "Clients write so many revisions; the scenario fails if they cannot."),
        one_of("attest", Form::TEXT, "A person says that this member is gone for good, despite its data."),
        one_of("restart", Form::Bool, "quorate is killed, and started again."),
    ];
    keys.extend(Verb::WORDS.map(|(name, _)| one_of(name, Form::Bool, "A person gives this order; the scenario fails if it is refused.")));
    keys
}

#[rustfmt::skip]
fn expectation() -> Vec<Key> {
    let (many, steps) = (|| Form::count(0..=u32::MAX), || Form::some(Form::TEXT));
    let mut keys = vec![
        one_of("at", Form::Duration(TIME), "It is so then."),
        one_of("by", Form::Duration(TIME), "It was so at some moment until then."),
        key("from", Form::Duration(TIME), "With `by`: and not before then."),
        key("response", Form::name(Names::Kebab), "Whose incidents are meant, in the place of the scenario's."),
        key("node", Form::TEXT, "Only the incidents about this node."),
        key("playbook", Form::name(Names::Kebab), "That of the incident's last run."),
        key("steps", steps(), "That run has done these in this order; others may lie between."),
        key("undone", steps(), "It has taken these back in this order."),
        key("runs", many(), "How many runs all incidents that are meant have had."),
        key("incidents", many(), "How many incidents that are."),
        key("state", Form::map(Form::Anything), "Expressions as a response has them, each with its value or `unknown`."),
        key("metric", Form::TEXT, "A series of quorate's own, with all its labels; it goes with `value`."),
        key("value", Form::Number(VALUE), "The value of that series."),
    ];
    keys.extend(FACTS.map(|(name, words, _)| key(name, Form::Words(words()), "Of the last incident of a subject; `run` is the state or outcome of its last run.")));
    keys
}
