//! What an operator can do about a node that is down or out of service.

use super::{Command, Handling, Instruction, NextStep};
use crate::{
    base::{id::NodeName, text, time::Time},
    cell::Cell,
    node::verdict::NodeVerdict,
};

impl Cell {
    pub(super) fn step_for_node_out_of_service(&self, node: &NodeName, now: Time) -> NextStep {
        let Some(Some(at)) = self.planned_return(node.as_str(), now) else {
            let steps = self.release_instruction(node).into_iter();
            return NextStep::operator(
                steps.chain([self.return_to_service_instruction(node)]).collect::<Vec<_>>(),
            );
        };
        let text = if at > now {
            format!("quorate returns it to service at {} if it stays healthy.", text::time(at))
        } else if self.is_paused_or_in_maintenance(now) {
            "quorate returns it to service when the pause or maintenance window ends.".to_owned()
        } else {
            "quorate is returning it to service. If that does not happen, see quorate's log."
                .to_owned()
        };
        NextStep { handling: Handling::Due(Some(at)), instructions: vec![Instruction::say(text)] }
    }

    /// Advice for a node to which no playbook applies.
    pub(super) fn unrepairable_node_instructions(
        &self,
        node: &NodeName,
        now: Time,
    ) -> Vec<Instruction> {
        let mut all = Vec::from_iter(self.release_instruction(node));
        let text = if self.planned_return(node.as_str(), now).is_some() {
            "It stays cordoned until it is healthy, and quorate then returns it to service. Repair its machine, or \
             delete the node:"
        } else {
            "No playbook applies now. Check the node's machine and its kubelet:"
        };
        all.push(Instruction::with(
            text,
            Command::Shell(vec![format!("kubectl describe node {node}")]),
        ));
        all
    }

    /// How to free the pods that are stuck on a node, if there are any.
    fn release_instruction(&self, node: &NodeName) -> Option<Instruction> {
        self.node(node.as_str())?.describe_stuck_pods(node)?;
        let attest = Command::AttestOff(self.name().clone(), node.clone());
        Some(Instruction::with("Switch its machine off. Then release its pods", attest))
    }

    fn return_to_service_instruction(&self, node: &NodeName) -> Instruction {
        let is_ready =
            self.node(node.as_str()).is_some_and(|state| state.verdict == NodeVerdict::Ready);
        let disruption = self.state.disruptions.nodes.get(node);
        // A taint may guard volumes that are in use elsewhere. The run that set it says when it can go.
        if let Some(one) = disruption
            .filter(|one| !one.taints.is_empty() && self.state.runs.contains_key(&one.run))
        {
            let text = format!(
                "It still has the taint {}. See how to finish its repair",
                text::list(&one.taints)
            );
            return Instruction::with(text, Command::ReviewRun(one.run));
        }
        let first = if is_ready {
            "If it is fit for work"
        } else {
            "Delete the node, or repair it. Once it is ready"
        };
        Instruction::with(
            format!("It counts against the disruption budget. {first}, uncordon it:"),
            Command::Shell(vec![format!("kubectl uncordon {node}")]),
        )
    }
}
