//! Applies a new configuration to a cell.
//!
//! An incident keeps its grace period progress if its conditions are unchanged, and a run keeps its plan. An incident
//! whose response or cluster was removed is closed with that reason.
//!
//! A changed inventory entry discards the probe results, because the members may differ and a name may now mean another
//! machine.

use std::sync::Arc;

use super::{CellConfig, CellDraft, ProbeState, observe::queries::QueryPolls};
use crate::{
    base::{id::IncidentId, time::Time},
    etcd::probe::source_trust::probe_config_hashes,
    incident::{IncidentOutcome, Streaks, correlation::Correlation},
    inventory::Cluster,
    journal::record::Record,
    run::{
        event::{RunEvent, RunRecord},
        parking,
        state::{Run, Unwind},
    },
};

impl ProbeState {
    /// Discards the probe results, including that of the probe in flight.
    fn discard_results(&mut self, now: Time) {
        self.inventory_changed_at = now;
        (self.observation, self.tools, self.last_error) = (None, None, None);
        self.foreign.clear();
        self.nodes.discard_results();
        self.power.discard_results();
        self.preflight.discard_results();
    }

    /// Adopts an inventory entry's probe configuration. If it has changed for a member, a report that the member is
    /// down may just be a misconfiguration. It is not trusted until the same check has seen the member serving.
    pub(super) fn adopt_probe_config(&mut self, cluster: &Cluster) {
        self.early_probes_left = EARLY_PROBES_MAX;
        self.config_hashes = Arc::new(probe_config_hashes(cluster));
        if let Some(last_known) = &mut self.last_known {
            Arc::make_mut(last_known).split_combined_hashes(cluster, &self.config_hashes);
            // A check's failures are trusted only after it has seen its member serving, which cannot happen while the
            // member is down. So keep the state from before the change in `trust_before_change`, to restore that trust if the
            // inventory entry is reverted.
            let earlier_trust = self.trust_before_change.take().filter(|earlier_trust| {
                earlier_trust.quorum_read.began == last_known.quorum_read.began
            });
            let mut earlier_trust = earlier_trust.unwrap_or_else(|| last_known.clone());
            Arc::make_mut(&mut earlier_trust)
                .rename_to_match_inventory(&cluster.etcd.members, &self.config_hashes);
            let last_known = Arc::make_mut(last_known);
            last_known.rename_to_match_inventory(&cluster.etcd.members, &self.config_hashes);
            last_known.retain_trust(&self.config_hashes, &earlier_trust);
            last_known.config_hashes.clone_from(&self.config_hashes);
            self.trust_before_change = Some(earlier_trust)
                .filter(|earlier_trust| earlier_trust.config_hashes != self.config_hashes);
        }
    }
}

/// The most full probes that run ahead of schedule after a start or reload. A check's failures count only once it has
/// seen its member serving. This many probes achieve that within a minute for a healthy cluster, and limit the extra
/// load if a check never answers.
const EARLY_PROBES_MAX: u32 = 6;

/// Whether members, paths or host access have changed, or all endpoints were replaced. Added hosts do not count, since no
/// run has worked on them.
fn has_topology_changed(old: &Cluster, new: &Cluster) -> bool {
    let shares_endpoint = match (&old.etcd.discovery, &new.etcd.discovery) {
        (Some(old), Some(new)) => new.endpoints.iter().any(|url| old.endpoints.contains(url)),
        (old, new) => old.is_none() && new.is_none(),
    };
    !shares_endpoint
        || old.etcd.members != new.etcd.members
        || old.etcd.member_template != new.etcd.member_template
        || old.etcd.member_agents() != new.etcd.member_agents()
        || old.etcd.backups.dir != new.etcd.backups.dir
        || (old.node_template.is_some() && old.node_template != new.node_template)
        || old.node_power.iter().any(|(name, power)| new.node_power.get(name) != Some(power))
        || old.hosts.iter().any(|(name, host)| new.hosts.get(name) != Some(host))
}

impl CellDraft {
    /// Handles configuration changes that were made while quorate was not running.
    pub(super) fn apply_offline_config_changes(&mut self) {
        if !self.cell.setup.is_removed_from_inventory {
            let inventory = self.cell.inventory().clone();
            self.park_runs_after_inventory_change(|run| !run.plan.matches_inventory(&inventory));
        }
        self.close_orphaned_incidents();
    }

    pub(super) fn reload(&mut self, setup: Arc<CellConfig>) {
        let before = std::mem::replace(&mut self.cell.setup, setup);
        let old_and_new_response = |id: IncidentId, draft: &Self| {
            let incident = draft.incident(id)?;
            let name = incident.subject.response.as_str();
            let old = before.rules.responses.get(name);
            let new = draft.cell.setup.rules.responses.get(name);
            Some((old.cloned(), new.cloned()))
        };
        for id in self.incident_handler().open_incident_ids() {
            if let Some((Some(old), Some(new))) = old_and_new_response(id, self)
                && (old.grace != new.grace
                    || old.confirm.source() != new.confirm.source()
                    || old.queries != new.queries)
            {
                self.cell.streaks.insert_mut(id, Streaks::default());
                self.incident_handler().drop_query_results(id);
            }
        }
        let setup = &self.cell.setup;
        let is_same_inventory_entry = Arc::ptr_eq(&before.cluster, &setup.cluster);
        if !is_same_inventory_entry
            || before.is_removed_from_inventory != setup.is_removed_from_inventory
        {
            self.cell.probes.discard_results(self.now);
            self.cell.probes.alert_fetch_due = self.now;
            self.cell.polls = QueryPolls::new_sync();
            self.cell.refresh_inventory();
            for id in self.active_run_ids() {
                self.executor(id).forget_readings();
            }
        }
        let setup = &self.cell.setup;
        if !before.is_removed_from_inventory
            && !setup.is_removed_from_inventory
            && has_topology_changed(&before.cluster, &setup.cluster)
        {
            self.park_runs_after_inventory_change(|_| true);
        }
        self.observer().fail_waiters_if_retired();
        self.reindex_alerts();
        self.cell.queue.clear_incidents();
        self.close_orphaned_incidents();
        self.observer().schedule_full_probe();
        self.incident_handler().open_alerted_incidents();
        self.incident_handler().decide_all();
    }

    /// Parks the affected runs after their cluster's inventory entry has changed. A run could otherwise look for its
    /// changes, and roll them back, on the wrong hosts or paths.
    fn park_runs_after_inventory_change(&mut self, is_affected: impl Fn(&Run) -> bool) {
        let is_abandoned = |run: &Run| run.unwind.as_ref().is_some_and(Unwind::is_abandoned);
        let runs = self
            .cell
            .state
            .open_runs()
            .filter(|run| run.is_active() && !is_abandoned(run) && is_affected(run));
        for run in runs.cloned().collect::<Vec<_>>() {
            self.park_run_after_inventory_change(&run);
        }
    }

    fn park_run_after_inventory_change(&mut self, run: &Run) {
        let why = format!(
            "The inventory entry of cluster {} has changed since the run acted: its members, hosts, paths or host \
             access (such as an SSH key) differ. Restore the previous entry, or make sure that the run's changes are \
             where the new entry points. Then run `quorate resume {id} --reason '…'` or `quorate abandon {id} \
             --reason '…'`.",
            self.cell.name(),
            id = run.id.short()
        );
        let pending_cleanup = parking::pending_cleanup_lines(run);
        self.apply_record(Record::Run(RunRecord {
            run: run.id,
            event: RunEvent::RunParked { why, pending_cleanup },
        }));
    }

    /// Files every alert by the rules that are loaded now.
    fn reindex_alerts(&mut self) {
        let before = std::mem::take(&mut self.cell.signals);
        let setup = self.cell.setup.clone();
        let mut signals = Correlation::default();
        if setup.cluster.alertmanager.is_some() {
            signals.silences.clone_from(&before.silences);
        }
        let cluster_alerts =
            before.alerts().filter(|alert| setup.cluster.matches.matches(&alert.labels));
        for alert in cluster_alerts {
            signals.index_alert(&setup.cluster.name, &setup.rules.responses, alert, self.now);
        }
        self.cell.signals = signals;
    }

    /// Closes the incidents whose response is no longer loaded, or whose cluster was removed from the inventory.
    fn close_orphaned_incidents(&mut self) {
        for id in self.incident_handler().open_incident_ids() {
            let Some(incident) = self.incident(id) else { continue };
            let response = incident.subject.response.clone();
            let why = if self.cell.setup.is_removed_from_inventory {
                format!("Cluster {} is no longer in the inventory.", self.cell.name())
            } else if self.cell.response(response.as_str()).is_none() {
                format!("The response {response} is no longer loaded.")
            } else {
                continue;
            };
            self.incident_handler().close_incident(id, IncidentOutcome::Abandoned, Some(why));
        }
    }
}
