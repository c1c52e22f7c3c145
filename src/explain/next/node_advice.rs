//! What an operator can do about a node that is down or out of service.

use super::{Advisor, Handling, Instruction, NextStep};
use quorate_domain::{
    base::{id::NodeName, text, time::Time},
    cell::problems::Command,
    node::verdict::NodeVerdict,
};

impl Advisor<'_> {
    pub(super) fn step_for_node_out_of_service(self, node: &NodeName, now: Time) -> NextStep {
        let Some(Some(at)) = self.cell.planned_return(node.as_str(), now) else {
            let steps = self.release_instruction(node).into_iter();
            return NextStep::operator(
                steps.chain([self.return_to_service_instruction(node)]).collect::<Vec<_>>(),
            );
        };
        let text = if at > now {
            format!("quorate returns it to service at {} if it stays healthy.", text::time(at))
        } else if self.cell.is_paused_or_in_maintenance(now) {
            "quorate returns it to service when the pause or maintenance window ends.".to_owned()
        } else {
            "quorate is returning it to service. If that does not happen, see quorate's log."
                .to_owned()
        };
        NextStep { handling: Handling::Due(Some(at)), instructions: vec![Instruction::say(text)] }
    }

    /// Advice for a node to which no playbook applies.
    pub(super) fn unrepairable_node_instructions(
        self,
        node: &NodeName,
        now: Time,
    ) -> Vec<Instruction> {
        let mut all = Vec::from_iter(self.release_instruction(node));
        let text = if self.cell.planned_return(node.as_str(), now).is_some() {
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
    fn release_instruction(self, node: &NodeName) -> Option<Instruction> {
        self.cell.node(node.as_str())?.describe_stuck_pods(node)?;
        let attest = Command::AttestOff(self.cell.name().clone(), node.clone());
        Some(Instruction::with("Switch its machine off. Then release its pods", attest))
    }

    fn return_to_service_instruction(self, node: &NodeName) -> Instruction {
        let is_ready =
            self.cell.node(node.as_str()).is_some_and(|state| state.verdict == NodeVerdict::Ready);
        let disruption = self.cell.state.disruptions.nodes.get(node);
        // A taint may guard volumes that are in use elsewhere.
        if let Some(one) = disruption.filter(|one| !one.taints.is_empty()) {
            let text = format!(
                "It still has the taint {}. Once it is repaired, and no pod or volume is left on it, return it to service:",
                text::list(&one.taints)
            );
            let untaint = one.taints.iter().map(|key| format!("kubectl taint node {node} {key}-"));
            let lines = untaint.chain([format!("kubectl uncordon {node}")]).collect();
            return Instruction::with(text, Command::Shell(lines));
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
