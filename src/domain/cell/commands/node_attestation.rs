//! `quorate attest CLUSTER NODE --off`: an approver states that a node's machine is off, so that its pods can move.
//!
//! The attestation is the approval of one run whose playbook requires the check `attested-off`, and no other command
//! approves such a run. It therefore covers one Node UID and one outage, and ends with that run. The run is cancelled
//! if the node reports again, or if it cannot start within an hour.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    CommandHandler,
    types::{ManualRunRequest, OperatorCommandError},
};
use crate::{
    base::{
        attribution::Attribution,
        id::{NodeName, RunId},
        time::Time,
    },
    cell::{
        Cell, CellDraft,
        admit::guards::preview::OVERRIDABLE_GUARDS,
        commands::types::CommandReply,
        effect::{Effect, PendingAttestation},
    },
    etcd::probe::reading::Reading,
    host::power::PowerState,
    incident::reason::Reason,
    journal::record::Record,
    node::verdict::NodeVerdict,
    rules::expr::Value,
    run::{
        event::{RunEvent, RunRecord},
        state::Run,
    },
};

/// The playbook that an attestation starts if no request waits for one.
const RELEASE_PLAYBOOK: &str = "node-release";

impl Cell {
    /// Why a node cannot be attested as off. `responding` is an address of it at which something responds.
    fn node_attestation_refusal(
        &self,
        name: &NodeName,
        responding: Option<IpAddr>,
        now: Time,
    ) -> Option<String> {
        let Some(state) = self.node(name.as_str()) else {
            let cluster = self.name();
            return Some(format!(
                "{cluster} has no node {name}. `kubectl get nodes` lists its nodes."
            ));
        };
        if state.verdict == NodeVerdict::Unknown {
            return Some(format!(
                "The state of {name} is unknown: {}. Try again once it can be read.",
                state.why
            ));
        }
        if let Some(address) = responding {
            return Some(format!(
                "{name} is not off: something responds at its address {address}. If its machine runs, restart its kubelet. \
                 Otherwise check that you switched off the right machine, and that no firewall responds in its place."
            ));
        }
        let host = state.host.as_ref();
        let reading = host.and_then(|host| self.last_kubernetes_observation()?.hosts.get(host));
        let power = host.and_then(|host| self.power_reading(host, now)?.1.state());
        let sign_of_life = if !state.is_kubelet_unresponsive() {
            "its kubelet still reports"
        } else if reading.is_some_and(Reading::has_answered) {
            "its host answers"
        } else if power.is_some_and(|power| power != PowerState::Off) {
            "its power controller reports it as on"
        } else if state.node.ready.as_ref().is_some_and(|ready| ready.is_true.is_some()) {
            // The out-of-service taint would be refused.
            return Some(format!(
                "Kubernetes has not marked {name} as unreachable yet. Try again in a minute, or check the controller manager."
            ));
        } else {
            return None;
        };
        Some(format!(
            "{name} is not off: {sign_of_life}. Check that you switched off the right machine, then try again in a minute."
        ))
    }
}

impl CellDraft {
    /// Approves a run's open request with the attestation that is waiting for it. Returns false if there is no such
    /// request or attestation.
    pub(in crate::cell) fn apply_node_attestation(&mut self, run: &Run) -> bool {
        let Some((_, ask)) = run.approval_request.as_ref().filter(|_| run.is_awaiting_approval())
        else {
            return false;
        };
        let Some(Attribution { by, reason }) =
            self.cell.probes.pending_off_attestations.remove(&run.id)
        else {
            return false;
        };
        let event = RunEvent::Approved { by, reason, digest: ask.digest.clone(), max_loss: None };
        self.apply_record(Record::Run(RunRecord { run: run.id, event }));
        true
    }
}

impl CommandHandler<'_> {
    /// Refuses an attestation that the last probes contradict, and otherwise has the node's addresses tested.
    pub(super) fn begin_attestation(&mut self, attestation: PendingAttestation) {
        match self.draft.cell.node_attestation_refusal(&attestation.node, None, self.draft.now) {
            Some(why) => self.reply(attestation.ticket, Err(OperatorCommandError::Invalid(why))),
            None => self.draft.effects.push(Effect::ProbeAddress(attestation)),
        }
    }

    /// Accepts or refuses an attestation once the node's addresses are tested.
    pub(in crate::cell) fn finish_attestation(
        &mut self,
        attestation: &PendingAttestation,
        responding: Option<IpAddr>,
    ) {
        let result = self.attest_node_off(&attestation.node, responding, &attestation.attribution);
        self.reply(attestation.ticket, result);
    }

    fn attest_node_off(
        &mut self,
        node: &NodeName,
        responding: Option<IpAddr>,
        attribution: &Attribution,
    ) -> Result<CommandReply, OperatorCommandError> {
        let cell = &self.draft.cell;
        if let Some(why) = cell.node_attestation_refusal(node, responding, self.draft.now) {
            return Err(OperatorCommandError::Invalid(why));
        }
        let attribution = Attribution {
            reason: format!("attested that {node} is off: {}", attribution.reason),
            by: attribution.by.clone(),
        };
        let open = cell.state.open_runs().find(|run| {
            run.attested_node() == Some(node) && run.is_active() && run.unwind.is_none()
        });
        let run = match open {
            Some(run) if run.approval.is_some() => {
                let message = format!(
                    "{node} is already attested, and {} releases its pods.",
                    run.id.short()
                );
                return Err(OperatorCommandError::Conflict { message, run: Some(run.id) });
            }
            Some(run) => run.id,
            None => self.start_release(node, &attribution)?,
        };
        let (state, attested) =
            (&self.draft.cell.state, &mut self.draft.cell.probes.pending_off_attestations);
        attested.retain(|id, _| state.runs.get(id).is_some_and(Run::is_active));
        attested.insert(run, attribution);
        let text = format!(
            "{node} is attested as off. Keep it off until {} has moved its pods.",
            run.short()
        );
        Ok(CommandReply::from(text).then_watch(run))
    }

    /// Starts the release of a node's pods, and withdraws the requests for other repairs of that node.
    fn start_release(
        &mut self,
        node: &NodeName,
        attribution: &Attribution,
    ) -> Result<RunId, OperatorCommandError> {
        let request = ManualRunRequest {
            cluster: self.draft.cell.name().clone(),
            playbook: RELEASE_PLAYBOOK.to_owned(),
            params: BTreeMap::from([("node".to_owned(), Value::str(node.as_str()))]),
            attribution: attribution.clone(),
            overrides: OVERRIDABLE_GUARDS.into_iter().filter(|it| *it != Reason::Paused).collect(),
        };
        let id = self.start_manual_run(request)?;
        let cell = &self.draft.cell;
        let others = cell.state.open_runs().filter(|run| {
            run.id != id
                && run.plan.nodes.contains_key(node)
                && run.awaits_approval_before_changes()
        });
        for other in others.map(|run| run.id).collect::<Vec<_>>() {
            let why = format!(
                "The request is withdrawn, because {} attested that {node} is off.",
                attribution.by
            );
            self.draft.executor(other).cancel(other, &why);
        }
        Ok(id)
    }
}
