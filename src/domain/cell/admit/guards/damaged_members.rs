//! Finds the members that cannot start because their data is damaged or is not the cluster's.

use std::collections::BTreeMap;

use crate::{
    base::id::MemberName,
    cell::Cell,
    etcd::health::{
        damage::{blames_host, shows_damage},
        disk::DiskShortage,
        versions::is_same_minor,
    },
    journal::health::ClusterComponent,
    rules::{action::Role, response::RepairComponent},
    safety::ActionHistory,
};

impl Cell {
    /// The voters that are down, and whose last start during the present fault failed because of their data, or
    /// whose data was replaced while the others kept their quorum. Each comes with the reason.
    pub fn damaged_members(&self) -> BTreeMap<MemberName, String> {
        let members =
            self.last_observation().into_iter().flat_map(|probe| &probe.judgement.members);
        let down = members.filter(|(_, member)| member.voter && member.alive != Some(true));
        down.filter_map(|(name, _)| Some((name.clone(), self.damage_of(name)?))).collect()
    }

    fn damage_of(&self, member: &MemberName) -> Option<String> {
        let readings = self.last_observation()?.evidence.members.get(member)?;
        if DiskShortage::of(readings) == Some(DiskShortage::Full) {
            return None;
        }
        // kubeadm's first member bootstraps on an empty directory, exits when the leader finds it, and so seems to have data.
        let judgement = &self.last_observation()?.judgement;
        if let Some(state) = judgement.members.get(member)
            && judgement.has_quorum()
            && state.alive == Some(false)
            && state.permanence.is_none()
            && let Some(reason) = &state.data_replaced_reason
        {
            return Some(reason.clone());
        }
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
        let (history, start_error) = runs.iter().rev().find_map(|id| {
            let run = self.state.runs.get(id).filter(|run| run.finished.is_some())?;
            let history = ActionHistory::of(run, &self.setup.catalogue);
            let error = history.start_error(member.as_str())?;
            Some((history, error))
        })?;
        // Another minor version may refuse data that is intact.
        let written_by = self.probes.last_known.as_ref().and_then(|it| it.versions.get(member));
        let check = history.output(Role::CheckData, member.as_str()).filter(|check| {
            let versions = check["version"].as_str().zip(written_by);
            versions.is_some_and(|(tool, data)| is_same_minor(tool, data))
        });
        let error = match check {
            Some(check) => check["error"].as_str().filter(|error| !blames_host(error)),
            None => Some(start_error).filter(|error| shows_damage(error)),
        };
        error.map(str::to_owned)
    }
}
