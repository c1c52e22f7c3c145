//! Finds the members that cannot start because their data is damaged.

use std::collections::BTreeMap;

use crate::{
    base::id::MemberName, cell::Cell, etcd::health::damage::shows_damage,
    journal::health::ClusterComponent, rules::response::RepairComponent, safety::ActionHistory,
};

impl Cell {
    /// The voters that are down, and whose last start during the present fault ended with an error about their WAL or
    /// database. Each comes with that error.
    pub fn damaged_members(&self) -> BTreeMap<MemberName, String> {
        let members =
            self.last_observation().into_iter().flat_map(|probe| &probe.judgement.members);
        let down = members.filter(|(_, member)| member.voter && member.alive != Some(true));
        down.filter_map(|(name, _)| Some((name.clone(), self.damage_of(name)?))).collect()
    }

    fn damage_of(&self, member: &MemberName) -> Option<String> {
        let incidents = self.state.open_incidents().filter(|incident| {
            let response = self.response(incident.subject.response.as_str());
            response.is_some_and(|response| response.about == RepairComponent::Etcd)
        });
        let mut runs: Vec<_> = incidents.flat_map(|one| &one.runs).map(|(id, ..)| *id).collect();
        // An operator may have started the member without an incident.
        let since = self.state.health.get(&ClusterComponent::Etcd).map(|record| record.since);
        let recent = self.state.runs.values().rev();
        let recent = recent.take_while(|run| since.is_some_and(|since| run.started_at >= since));
        runs.extend(recent.map(|run| run.id));
        runs.sort_unstable();
        let error = runs.iter().rev().find_map(|id| {
            let run = self.state.runs.get(id)?;
            ActionHistory::of(run, &self.setup.catalogue).start_error(member.as_str())
        })?;
        shows_damage(error).then(|| error.to_owned())
    }
}
