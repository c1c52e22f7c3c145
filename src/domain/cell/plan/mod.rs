//! Resolves a playbook for a cluster. Previews, manual runs, schedules and responses all plan here.

pub(super) mod descriptions;
pub mod prediction;

use std::collections::BTreeMap;

use super::{
    Cell,
    admit::suitability::{lacks_kubernetes_for, why_unsuitable},
};
use crate::{
    rules::{
        expr::Value,
        playbook::{
            escaping::{EscapingPolicy, literal_value},
            model::Playbook,
        },
    },
    run::plan::Plan,
};

impl Cell {
    /// Resolves a playbook for this cluster as it was last probed. Returns a message for each problem.
    pub fn plan(
        &self,
        playbook: &Playbook,
        given: BTreeMap<String, Value>,
    ) -> Result<Plan, Vec<String>> {
        if let Some(why) = why_unsuitable(playbook, self.inventory(), &self.setup.catalogue) {
            return Err(vec![format!("{} {why}", playbook.name)]);
        }
        let nodes = self.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let mut plan = Plan::new(playbook, given, self.inventory(), nodes)?;
        self.escaping_for_playbook(playbook, &plan.params).mark_steps(&mut plan.steps);
        Ok(plan)
    }

    /// Whether to offer the playbook for this cluster. This is stricter than `plan`, which accepts a playbook for
    /// Kubernetes without a `kubernetes` section, because some act only on hosts.
    pub fn is_suitable(&self, playbook: &Playbook) -> bool {
        let cluster = self.inventory();
        !lacks_kubernetes_for(playbook, cluster)
            && why_unsuitable(playbook, cluster, &self.setup.catalogue).is_none()
    }

    fn escaping_for_playbook(
        &self,
        playbook: &Playbook,
        params: &BTreeMap<String, Value>,
    ) -> EscapingPolicy {
        let responses = self.setup.rules.responses.values();
        let rungs: Vec<_> = responses
            .flat_map(|response| response.ladder.iter().map(move |rung| (response.about, rung)))
            .filter(|(_, rung)| rung.playbook == playbook.name)
            .collect();
        let literal_params = playbook.params.iter().filter_map(|param| {
            let value = params.get(&param.name)?;
            let in_rungs =
                rungs.iter().filter_map(|(_, rung)| literal_value(rung.with.get(&param.name)?));
            let is_literal = in_rungs.chain(param.default.clone()).any(|literal| literal == *value);
            is_literal.then(|| (param.name.clone(), value.clone()))
        });
        EscapingPolicy::new(
            rungs.iter().any(|(about, _)| about.uses_custom_evidence()),
            literal_params.collect(),
        )
    }
}
