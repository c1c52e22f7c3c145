//! The schema and documentation of a response's keys.

use std::time::Duration;

use super::{
    ApprovalKeys, DEFAULT_ALERT_MEMORY, DEFAULT_STALE_AFTER, DURATION_RANGE, GraceKeys,
    QuarantineKeys, concurrency::CONCURRENCY, guards::GuardKeys,
};
use crate::{
    inventory::Mode,
    rules::{
        definitions,
        form::{FileSchema, KeySchema, ValueSchema, optional_key, required_key},
        keys::{Keys as _, forms::Form as _},
        response::RepairComponent,
        yaml::read::NamingConvention,
    },
};

const DURATION_FORM: ValueSchema = ValueSchema::Duration(DURATION_RANGE);

/// The schema of a response document.
#[rustfmt::skip]
pub fn grammar() -> FileSchema {
    let label = ValueSchema::Text("a label name", Some("^[a-zA-Z_][a-zA-Z0-9_]*$"));
    let signal = ValueSchema::Either(vec![ValueSchema::MATCHERS, ValueSchema::list(ValueSchema::MATCHERS)]);
    let spec = vec![
        required_key("about", ValueSchema::one_of_strings(&RepairComponent::ALL.map(RepairComponent::label)), "The component that the response repairs. \
            It determines which verdict is used, what cancels a run, and which guards apply. Use `host` or `custom` \
            for your own alerts."),
        optional_key("subject", ValueSchema::non_empty_list(label), "The labels whose values identify an incident. Must include `cluster`, the \
            name in the inventory. With `about: node` or `host`, this key is required and must also include the label \
            that identifies the node or host.").with_default(["cluster"]),
        required_key("signals", ValueSchema::map_with_named_keys(NamingConvention::Snake, signal), "The alerts that the response matches, under names of your \
            choice. In a list, any entry may match. Patterns are anchored, and a missing label counts as empty."),
        required_key("when", ValueSchema::Condition, "The condition that opens an incident. \
            It can read alerts, but not probe results."),
        optional_key("watch", super::watch::schema(), "Whether quorate's own probes can also open an incident, without an alert. \
            With `auto`, the cluster's `triggers` decide.").with_default(false),
        optional_key("memory", DURATION_FORM, "How long an alert still counts as context after it is resolved.").with_default_duration(DEFAULT_ALERT_MEMORY),
        optional_key("stale_after", DURATION_FORM, "How long an alert still counts as firing if Alertmanager does not repeat it.")
            .with_default_duration(DEFAULT_STALE_AFTER),
        required_key("grace", GraceKeys::schema(), "How long `confirm` must hold before a repair starts."),
        optional_key("queries", ValueSchema::map_with_named_keys(NamingConvention::Snake, ValueSchema::TEXT), "PromQL queries, by name. Each must return one number, \
            or `confirm` is unknown. Quoted strings in a query may contain `${…}`."),
        optional_key("let", definitions::schema(), "Up to 16 named expressions that `confirm`, `silenced_by`, `quarantine` and the rungs can use. Each can use \
            those above it."),
        required_key("confirm", ValueSchema::Condition, "The condition that must hold in every probe of the grace period."),
        optional_key("silenced_by", ValueSchema::map(ValueSchema::Condition), "By alert name, the condition under which that alert describes the \
            fault that probes show. A silence of that name holds the incident while its condition is true, and holds nothing \
            while it is false. If a silence names only some of the other alerts, the repair requests approval."),
        optional_key("inhibits", ValueSchema::list(ValueSchema::name(NamingConvention::Kebab)), "The responses that must wait while this response's \
            subject is unhealthy."),
        optional_key("quarantine", QuarantineKeys::schema(), "How long the inhibited responses continue to wait after a \
            recovery."),
        optional_key("guards", GuardKeys::schema(), "The preconditions for a repair."),
        optional_key("concurrency", CONCURRENCY.schema(), "How many runs of this response may work at once, on different \
            subjects. A percentage refers to the cluster's nodes, or to its hosts if it has no nodes. Without this key, \
            the runs of a `node` response take turns, and those of all `host` and `custom` responses do so together. Any \
            other run has the cluster to itself."),
        return_to_service_key(),
        impact_key(),
        required_key("ladder", ValueSchema::list(ValueSchema::Keys(rung_keys())), "The playbooks to try, in order. The next rung is tried when a \
            run has ended and `confirm` still holds. An empty ladder leaves the incident to an operator."),
        optional_key("approval", ApprovalKeys::schema(), "The settings for approval requests."),
    ];
    FileSchema::for_rule_document("Response", spec, Vec::new())
}

#[rustfmt::skip]
pub(in crate::rules) fn impact_key() -> KeySchema {
    use crate::rules::response::Impact;
    optional_key("impact", ValueSchema::one_of_strings(&Impact::ALL.map(Impact::label)), "How much the fault matters, which sets the \
        severity of its page. Faults that quorate's probes know, such as a lost quorum, keep their own impact.").with_default(Impact::AtRisk.label())
}

#[rustfmt::skip]
pub(in crate::rules) fn return_to_service_key() -> KeySchema {
    let form = ValueSchema::Either(vec![DURATION_FORM, ValueSchema::one_of_strings(&["never"])]);
    optional_key("return_to_service", form, "For node responses: how long a node must be ready and free of problems \
        before quorate removes the cordon and taints that its repair left, and ends a parked repair. With `never` or \
        without this key, an operator does that.")
}

#[rustfmt::skip]
fn rung_keys() -> Vec<KeySchema> {
    vec![
        required_key("playbook", ValueSchema::name(NamingConvention::Kebab), "The playbook to run."),
        optional_key("after", DURATION_FORM, "The minimum time between confirming the failure and running this rung.")
            .with_default_duration(Duration::ZERO),
        optional_key("let", definitions::schema_with_names(NamingConvention::Snake.pattern()), "Up to 16 named expressions that this rung's `when` and \
            `with` can use. Each can use those above it. A name is unknown if its expression is."),
        optional_key("optional", ValueSchema::Bool, "Whether the ladder continues if this rung's approval request is denied or expires. \
            An override must name the rung's playbook to remove its approval, and `rung` does not count it.").with_default(false),
        optional_key("retry", ValueSchema::Bool, "Whether this rung runs again with backoff after a failure, for as long as \
            it applies. It then runs beside a later rung's approval request, and has its own attempts. Its failures \
            escalate at `guards.attempts`, but do not stop it. Only for playbooks that destroy nothing.").with_default(false),
        optional_key("once", ValueSchema::Bool, "Whether this rung is skipped after its playbook has run in this incident, \
            whatever the result. A cancelled run does not count.").with_default(false),
        optional_key("diagnostic", ValueSchema::Bool, "Whether this rung only collects information. Its playbook must only read. It runs \
            once per incident, without approval, and counts as no attempt. Its output is attached to the incident.").with_default(false),
        optional_key("when", ValueSchema::Condition, "The rung is skipped if this condition is false or unknown."),
        optional_key("mode", ValueSchema::one_of_strings(&[Mode::Propose, Mode::Auto].map(Mode::label)), "Replaces the cluster's mode. \
            `propose` always requests approval. `auto` does not, and is only for playbooks that destroy nothing."),
        optional_key("with", ValueSchema::map(ValueSchema::Anything), "The playbook's parameters, by name. Strings may contain `${…}`."),
    ]
}
