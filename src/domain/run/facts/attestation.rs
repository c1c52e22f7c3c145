//! Recognises the runs whose approval is an attestation that a node's machine is off.

use crate::{
    base::id::NodeName,
    rules::playbook::model::{Playbook, Step, StepKind, nested_steps},
    run::{plan::Plan, state::Run},
    safety::Check,
};

fn requires_attestation(step: &Step) -> bool {
    matches!(step.kind, StepKind::Require { check: Check::AttestedOff, .. })
        || nested_steps(step).is_some_and(|steps| steps.iter().any(requires_attestation))
}

impl Playbook {
    /// Whether a step requires the check `attested-off`.
    pub fn needs_attestation(&self) -> bool {
        self.steps.iter().any(requires_attestation)
    }
}

impl Plan {
    /// Whether a step requires the check `attested-off`.
    pub(crate) fn needs_attestation(&self) -> bool {
        self.steps.iter().any(requires_attestation)
    }
}

impl Run {
    /// The node that an approver must attest as off in order to approve the run.
    pub fn attested_node(&self) -> Option<&NodeName> {
        let attests_one_node = self.plan.nodes.len() == 1 && self.plan.needs_attestation();
        self.plan.nodes.keys().next().filter(|_| attests_one_node)
    }
}
