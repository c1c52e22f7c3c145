//! `etcd.assess`, which probes the cluster and records the readings in the journal.

use crate::{
    Depth,
    clock::now,
    dispatch::action::{Action, ActionContext, empty_output},
    etcd::probe::{self, connections::ProbeConnections, unresponsive::UnresponsiveSet},
};
use quorate_domain::rules::{
    action::{ActionSpec, CallSuccess, Failure},
    expr::{Type, Value},
};

pub(crate) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.assess",
        "Probes every member through every source and records the readings in the journal.",
    )
    // The output holds only the raw readings. Playbooks get the verdict from the engine's `etcd` variable.
    .with_output(Type::Any);
    Action::new(spec, assess_cluster)
}

async fn assess_cluster(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let connections = ProbeConnections::new(&on.cluster.etcd);
    // Uses the wall clock, because an action is not given the engine's clock.
    let evidence = probe::probe_cluster(
        on.cluster,
        Depth::Full,
        &UnresponsiveSet::default(),
        &connections,
        &now,
    )
    .await;
    let json = serde_json::to_value(&evidence).unwrap_or_default();
    let evidence = Value::from_json(&json).unwrap_or_else(empty_output);
    Ok(CallSuccess::new([("evidence", evidence)], false))
}
