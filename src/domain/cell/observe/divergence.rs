//! Warns of the voters that the last comparison of hashes found to differ from the majority. Probes cannot see that.

use super::Observer;
use crate::{
    base::id::EtcdId,
    cell::{
        Cell,
        effect::{CallKey, CallSite},
    },
    etcd::{
        health::warnings::{Warning, WarningKind},
        probe::observation::Observation,
    },
    rules::{action::Role, playbook::model::StepKind},
    run::{path::Path, state::Run},
};

/// The IDs of the divergent voters, if this step has compared the voters' hashes.
fn divergent_ids(cell: &Cell, run: &Run, path: &Path) -> Option<Box<[EtcdId]>> {
    let StepKind::Action(step) = &run.plan.step(path)?.kind else { return None };
    let role = cell.setup.catalogue.get(step.action.as_str())?.role;
    let output = run.steps.get(path)?.output().filter(|_| role == Some(Role::FindDivergent))?;
    let ids = output["divergent_ids"].as_array().filter(|_| output["compared"] == true)?;
    Some(ids.iter().filter_map(|id| EtcdId::parse(id.as_str()?)).collect())
}

impl Observer<'_> {
    /// Keeps the result of a call that has just ended, if it compared hashes.
    pub(in crate::cell) fn keep_hash_comparison(&mut self, key: &CallKey) {
        let (cell, CallSite::Step(path)) = (&mut self.draft.cell, &key.place) else { return };
        let found = cell.state.runs.get(&key.run).and_then(|run| divergent_ids(cell, run, path));
        if let Some(ids) = found.filter(|ids| *ids != cell.probes.divergent) {
            (cell.probes.divergent, cell.probes.full_due) = (ids, self.draft.now);
        }
    }

    /// Restores the result after a start, unless a journal snapshot has reduced its run to a summary.
    pub(in crate::cell) fn restore_hash_comparison(&mut self) {
        let cell = &mut self.draft.cell;
        let mut runs = cell.state.runs.values().rev();
        let found =
            runs.find_map(|run| run.steps.keys().find_map(|path| divergent_ids(cell, run, path)));
        cell.probes.divergent = found.unwrap_or_default();
    }
}

impl Cell {
    /// A warning for each divergent voter that has not been replaced.
    pub(super) fn divergent_voter_warnings(&self, probe: &Observation) -> Vec<Warning> {
        let warnings = probe.judgement.members.iter().filter_map(|(name, member)| {
            let id = member.id.filter(|id| member.voter && self.probes.divergent.contains(id))?;
            let text = format!(
                "{name} (member {id}) holds different data than a majority of the voters, so its clients can read \
                 wrong values. Backups leave it out. Save a snapshot of each member with `etcdctl snapshot save`, \
                 then replace {name}."
            );
            Some(Warning { kind: WarningKind::Diverged, text })
        });
        warnings.collect()
    }
}
