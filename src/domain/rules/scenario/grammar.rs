//! The schema of a scenario, with the keys that are read by hand instead of from a `keys!` declaration.

use super::{
    ReplySource, ScenarioCluster, ScenarioCommand,
    expect::{ENUM_FACTS, METRIC_VALUE_RANGE},
    names::SCENARIO_TIME_RANGE,
    object::ObjectKeys,
    parse::{EtcdKeys, ScenarioKeys},
    query::QueryKeys,
    state::{
        API_WORDS, CERTIFICATE_WORDS, CONTROLLER_WORDS, FULL_WORDS, MACHINE_WORDS, MEMBER_WORDS,
        NODE_WORDS, PLANE_WORDS,
    },
    timeline::{AlertKeys, FailKeys, REVISIONS_MAX},
};
use crate::{
    inventory::Mode,
    rules::{
        entry,
        form::{FileSchema, KeySchema, ValueSchema, alternative_key, optional_key, required_key},
        keys::{Keys as _, forms::Form as _},
        yaml::read::NamingConvention,
    },
};

/// The schema of a scenario document.
pub fn grammar() -> FileSchema {
    FileSchema::for_rule_document("Scenario", ScenarioKeys::describe(), Vec::new())
}

#[rustfmt::skip]
pub(super) fn cluster_schema() -> ValueSchema {
    let (defaults, names) = (ScenarioCluster::named("c1"), || ValueSchema::non_empty_list(ValueSchema::name(NamingConvention::Kebab)));
    ValueSchema::Keys(vec![
        optional_key("name", ValueSchema::name(NamingConvention::Kebab), "The name of the cluster.").with_default(defaults.name.as_str()),
        optional_key("mode", ValueSchema::one_of_strings(&Mode::ALL.map(Mode::label)), "As in `quorate.yaml`.").with_default(defaults.mode.label()),
        optional_key("policy", entry::POLICY.schema(), "As in `quorate.yaml`."),
        optional_key("labels", ValueSchema::map(ValueSchema::TEXT), "As in `quorate.yaml`."),
        optional_key("triggers", entry::TRIGGERS.schema(), "As in `quorate.yaml`.").with_default(["alerts"]),
        optional_key("loss_budget", entry::LOSS_BUDGET.schema(), "As in `quorate.yaml`."),
        optional_key("disruption_budget", entry::DISRUPTION_BUDGET.schema(), "As in `quorate.yaml`."),
        optional_key("etcd", EtcdKeys::schema(), "The etcd settings."),
        optional_key("nodes", names(), "The Kubernetes nodes. Without any, the cluster has no Kubernetes."),
        optional_key("zones", ValueSchema::map(ValueSchema::list(ValueSchema::TEXT)), "The nodes of each zone, by the zone's name."),
        optional_key("node_labels", ValueSchema::map(ValueSchema::map(ValueSchema::TEXT)), "The labels of each node, by the node's name."),
        optional_key("hosts", ValueSchema::map(ValueSchema::TEXT), "Additional hosts: the address of each, by name."),
        optional_key("control_planes", ValueSchema::list(ValueSchema::TEXT), "The members whose hosts run an API server."),
        optional_key("power", ValueSchema::list(ValueSchema::TEXT), "The members and nodes whose hosts have a power controller."),
    ])
}

#[rustfmt::skip]
pub(super) fn event_schema() -> ValueSchema {
    let member = ValueSchema::Either(vec![MEMBER_WORDS.schema(), ValueSchema::Text("`laggard(N)`", Some(r"^laggard\([0-9]+\)$"))]);
    let state = vec![
        optional_key("etcd.members", ValueSchema::map(member), "The new state of each member."),
        optional_key("etcd.partitioned", ValueSchema::Bool, "Whether the members are partitioned from one another."),
        optional_key("etcd.full", FULL_WORDS.schema(), "What fills the storage quota. \
            Any value but `nothing` raises the `NOSPACE` alarm."),
        optional_key("etcd.corrupt", ValueSchema::map(ValueSchema::Bool), "Whether each member's data is corrupt. Either value raises \
            the `CORRUPT` alarm."),
        optional_key("etcd.nearly_full", FULL_WORDS.schema(), "What takes up 85% of the storage quota. No alarm is raised."),
        optional_key("etcd.slow_disks", ValueSchema::map(ValueSchema::Bool), "Whether each member's disk is slow."),
        optional_key("etcd.damaged", ValueSchema::map(ValueSchema::Bool), "Whether each member's WAL is damaged, so that it cannot start."),
        optional_key("etcd.tools", ValueSchema::TEXT, "The version of etcd's tools on the hosts."),
        optional_key("nodes", ValueSchema::map(NODE_WORDS.schema()), "The new state of each node."),
        optional_key("api", API_WORDS.schema(), "The new state of the API endpoint in the kubeconfig."),
        optional_key("control_planes", ValueSchema::map(PLANE_WORDS.schema()), "The new state of each API server, by the name of the \
            member on its host."),
        optional_key("certificates", ValueSchema::map(CERTIFICATE_WORDS.schema()), "The new state of kubeadm's certificates on the host \
            of each member. A member has none until this is set."),
        optional_key("own_certificate_expired", ValueSchema::Bool, "Whether quorate's own client certificate has expired."),
        optional_key("blind", ValueSchema::Bool, "Whether quorate itself is network-isolated."),
        optional_key("machines", ValueSchema::map(MACHINE_WORDS.schema()), "The new state of each machine, by the name of its member \
            or node. `m1` and `n1` share the host `h-m1`. A `hung` machine recovers when it is switched off and on, and a `broken` one does not."),
        optional_key("power_controllers", ValueSchema::map(CONTROLLER_WORDS.schema()), "The new state of each power controller, by its \
            name in `power`. An `unidentified` one does not report which machine it switches."),
        optional_key("stateful_pods", ValueSchema::map(ValueSchema::Bool), "Whether each node has a pod that is stuck while the node is unreachable."),
        optional_key("conditions", ValueSchema::map(ValueSchema::map(ValueSchema::Bool)), "The new status of each node's conditions, such as \
            `{n4: {KernelDeadlock: true}}`. A boot clears those whose default remedy is `reboot`."),
    ];
    let mut keys = vec![
        required_key("at", ValueSchema::Duration(SCENARIO_TIME_RANGE), "The time of the event, from the start of the timeline."),
        alternative_key("state", ValueSchema::Keys(state), "Changes the state of the cluster."),
        alternative_key("alert", AlertKeys::schema(), "Delivers an alert once."),
        alternative_key("fail", FailKeys::schema(), "Makes the next calls of an action fail without any effect."),
        alternative_key("query", QueryKeys::schema(), "Sets the result of a query from this time on."),
        alternative_key("write", ValueSchema::unsigned_int(1..=REVISIONS_MAX), "Writes this many revisions. \
            The scenario fails if the writes are rejected."),
        alternative_key("attest", ValueSchema::TEXT, "Attests that this member is permanently lost, even if it still has data."),
        alternative_key("attest_off", ValueSchema::TEXT, "Attests that this node's machine is off."),
        alternative_key("restart", ValueSchema::Bool, "Kills and restarts quorate."),
        alternative_key("reset_breaker", ValueSchema::Bool, "Resets the circuit breaker. The scenario fails if the request is refused."),
    ];
    keys.extend(ReplySource::WORDS.map(|(name, source)| replies_key(name, source)));
    keys.push(alternative_key("object", ObjectKeys::schema(), "Creates or changes a Kubernetes object. Once there is one, no others exist."));
    keys.extend(ScenarioCommand::WORDS.map(|(name, command)| if command.applies_to_run() {
        alternative_key(name, ValueSchema::Either(vec![ValueSchema::Bool, ValueSchema::TEXT]), "Runs the subcommand of the same name on the \
            oldest run that waits for it. A node's name instead of `true` selects that node's run. The scenario fails if the request is refused.")
    } else {
        alternative_key(name, ValueSchema::Bool, "Runs the subcommand of the same name. The scenario fails if the request is refused.")
    }));
    ValueSchema::Keys(keys)
}

#[rustfmt::skip]
fn replies_key(name: &'static str, source: ReplySource) -> KeySchema {
    let (about, containing) = match source {
        ReplySource::Http => ("Sets the replies to `http.request` from this time on.", "Applies only if `METHOD URL` contains this text."),
        ReplySource::Command => ("Sets the results of `host.run` from this time on.", "Applies only if `HOST PROGRAM ARGUMENTS` contains this text."),
        ReplySource::Log => ("Sets the results of `kubernetes.logs` from this time on.", "Applies only if `NAMESPACE/POD` contains this text."),
        ReplySource::Job => ("Sets the results of `kubernetes.run_job` from this time on.", "Applies only if `IMAGE PROGRAM ARGUMENTS` contains this text."),
    };
    let code = if source == ReplySource::Http { "The HTTP status. Defaults to 200." } else { "The exit code. Defaults to 0." };
    let mut reply = vec![optional_key(source.text_key(), ValueSchema::TEXT, "The text of the reply. Defaults to an empty one.")];
    reply.extend(source.code_range().map(|range| optional_key("code", ValueSchema::unsigned_int(range), code)));
    reply.extend(source.has_json().then(|| optional_key("json", ValueSchema::Anything, "A value to send as JSON, instead of the text.")));
    reply.extend((source == ReplySource::Command).then(|| optional_key("stderr", ValueSchema::TEXT, "The standard error.")));
    let keys = vec![
        optional_key("containing", ValueSchema::TEXT, containing),
        required_key("replies", ValueSchema::non_empty_list(ValueSchema::Keys(reply)), "One reply for each call. The last one repeats. \
            The scenario fails if no call gets one."),
    ];
    alternative_key(name, ValueSchema::Keys(keys), about)
}

#[rustfmt::skip]
pub(super) fn expectation_schema() -> ValueSchema {
    let (count, steps) = (|| ValueSchema::unsigned_int(0..=u32::MAX), || ValueSchema::non_empty_list(ValueSchema::TEXT));
    let mut keys = vec![
        alternative_key("at", ValueSchema::Duration(SCENARIO_TIME_RANGE), "The expectation must hold at this time."),
        alternative_key("by", ValueSchema::Duration(SCENARIO_TIME_RANGE), "The expectation must hold at some point up to this time."),
        optional_key("from", ValueSchema::Duration(SCENARIO_TIME_RANGE), "With `by`: the earliest time that counts."),
        optional_key("response", ValueSchema::name(NamingConvention::Kebab), "The response whose incidents are checked, instead of the scenario's \
            `response`."),
        optional_key("node", ValueSchema::TEXT, "Checks only the incidents for this node."),
        optional_key("playbook", ValueSchema::name(NamingConvention::Kebab), "The playbook of the incident's last run."),
        optional_key("steps", steps(), "Steps that the last run completed, in this order. Other steps may come between them."),
        optional_key("undone", steps(), "Steps that the last run rolled back, in this order."),
        optional_key("args", ValueSchema::map(ValueSchema::map(ValueSchema::Anything)), "Arguments with which steps of the last run \
            started, by the step's name or path. Maps may have further keys."),
        optional_key("outputs", ValueSchema::map(ValueSchema::map(ValueSchema::Anything)), "Outputs of steps of the last run, \
            like `args`."),
        optional_key("runs", count(), "The total number of runs of the selected incidents."),
        optional_key("incidents", count(), "The number of selected incidents."),
        optional_key("state", ValueSchema::map(ValueSchema::Anything), "Response expressions, each with its expected value or `unknown`."),
        optional_key("metric", ValueSchema::TEXT, "One of quorate's metric series, with all its labels. Requires `value`."),
        optional_key("value", ValueSchema::Number(METRIC_VALUE_RANGE), "The expected value of `metric`."),
    ];
    keys.extend(ENUM_FACTS.map(|(name, words, _)| optional_key(name, ValueSchema::Words(words()), "The expected value for a subject's last \
        incident. `run` is the state or outcome of that incident's last run.")));
    ValueSchema::Keys(keys)
}
