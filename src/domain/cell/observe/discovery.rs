//! Keeps the members of a cluster with only `etcd.endpoints` up to date.
//!
//! A change of these members is not a change of the configuration, so it discards no probe and parks no run.

use std::sync::Arc;

use crate::{
    cell::{Cell, CellDraft},
    etcd::{probe::evidence::EtcdEvidence, verdict::Judgement},
    inventory::discovery::DiscoveredMembers,
    journal::record::Record,
};

impl Cell {
    /// Derives [`Cell::inventory`] again, after the configured entry or the discovered members have changed.
    pub(in crate::cell) fn refresh_inventory(&mut self) {
        let configured = &self.setup.cluster;
        let completed = || Arc::new(configured.with_discovered_members(&self.state.discovered));
        self.inventory_with_discovered = configured.etcd.discovery.is_some().then(completed);
        let inventory = self.inventory().clone();
        self.probes.adopt_probe_config(&inventory);
    }
}

impl CellDraft {
    /// Journals the members that a probe has discovered. Call this before its readings are judged.
    pub(in crate::cell) fn adopt_discovered_members(&mut self, evidence: &EtcdEvidence) {
        let Some(discovery) = &self.cell.setup.cluster.etcd.discovery else { return };
        // A run's probe may have begun before a reload changed the endpoints.
        let found = evidence.discovered.as_deref().filter(|found| {
            found.endpoints == discovery.endpoints && **found != *self.cell.state.discovered
        });
        if let Some(found) = found {
            self.record_members(found.clone());
        }
    }

    /// Forgets the members of other clusters, once a trusted read has shown which cluster is the right one.
    pub(in crate::cell) fn forget_replaced_members(&mut self, judgement: &Judgement) {
        let trusted = judgement.cluster_id.filter(|_| judgement.voters_current);
        if let Some(remaining) = trusted.and_then(|id| self.cell.state.discovered.narrowed_to(id)) {
            self.record_members(remaining);
        }
    }

    fn record_members(&mut self, members: DiscoveredMembers) {
        self.apply_record(Record::MembersDiscovered(members));
        self.cell.refresh_inventory();
    }
}
