//! Applies new settings to the cells, the alert intake and the published state.
//!
//! The settings are already validated, but a new cluster's journal may still be unreadable. The caller reads those
//! journals before anything changes, so the main loop does not wait.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    Engine,
    event::{EngineEvent, EngineReload},
};
use crate::{
    Handle, OtherShardClusters, Settings, StartError,
    persistence::recover::{self, RecoveredCell},
};
use quorate_domain::{
    base::id::ClusterName,
    cell::{CellConfig, input::Input},
    incident::owners::ClusterMatcherIndex,
};
use quorate_store::Batch;

/// Why a reload was not applied.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// The journal of a newly added cluster cannot be read.
    #[error("cannot read the journal of a newly added cluster")]
    Journal(#[source] StartError),
    /// The engine has stopped.
    #[error("the engine has stopped")]
    Stopped,
}

impl Handle {
    /// Applies a new configuration, and returns once it has been passed to every cell. Reloads run one at a time, so
    /// that two of them cannot both claim the journal stream of an added cluster. `foreign` lists the clusters of other shards.
    ///
    /// # Errors
    ///
    /// Nothing is changed if the reload fails.
    pub async fn reload(
        &self,
        reload: EngineReload,
        foreign: OtherShardClusters,
    ) -> Result<(), ReloadError> {
        let _one = self.reloading.lock().await;
        let is_new = |name: &ClusterName| self.state().cell(name.as_str()).is_none();
        let all = reload.clusters.iter();
        let new = all.filter(|(cluster, _)| is_new(&cluster.name)).cloned().collect();
        let clock = &self.state().clock;
        let added = recover::recover_added_cells(&reload.settings, new, &self.store, clock).await;
        if added.is_err() {
            // Claiming an added cluster's journal stream may have failed, after which the store refuses writes until
            // `Journal` tells it to accept them again. Claims bypass `Journal`, so send it an empty commit to make it
            // notice the failure.
            drop(self.state().journal.commit(Batch::default()).await);
        }
        let added = added.map_err(ReloadError::Journal)?;
        let (done, answer) = tokio::sync::oneshot::channel();
        let event = EngineEvent::Reload(Box::new(reload), added, foreign, done);
        self.events.send(event).await.map_err(|_| ReloadError::Stopped)?;
        answer.await.map_err(|_| ReloadError::Stopped)
    }
}

impl Engine {
    /// Applies a reload. `added` holds the cells of the new clusters.
    pub(crate) fn reload(
        &mut self,
        reload: EngineReload,
        added: Vec<RecoveredCell>,
        foreign: OtherShardClusters,
    ) {
        let EngineReload { settings, clusters } = reload;
        let settings = Arc::new(settings);
        self.settings = settings.clone();
        self.state.set_settings(settings.clone());
        self.performer.reload(&settings);
        let named: BTreeSet<ClusterName> =
            clusters.iter().map(|(cluster, _)| cluster.name.clone()).collect();
        // Use the new inventory, not the cells: a cell with a pending commit applies the reload later.
        let matches = clusters.iter().map(|(c, _)| (c.name.clone(), c.matches.clone()));
        let owners = Arc::new(ClusterMatcherIndex::new(matches.chain(foreign)));
        for (cluster, target) in clusters {
            let name = cluster.name.clone();
            let Some(slot) = self.slots.get_mut(&name) else { continue };
            let is_same = Arc::ptr_eq(&slot.target, &target);
            slot.target = target.clone();
            if !is_same || slot.following.is_none() {
                slot.following = self.performer.watch_nodes(&cluster, &target, &slot.cell_cancel);
            }
            let setup = Arc::new(recover::cell_setup(&settings, cluster, &target));
            self.send_cell_input(&name, Input::Reload(setup));
        }
        for recovered in added {
            self.add_recovered_cell(recovered);
        }
        self.retire_removed_cells(&settings, &named);
        self.intake.replace_owners(owners);
        self.state.feed.publish_reload(self.clock.now());
    }

    /// Retires the cells of clusters that are no longer in the inventory, which closes their open incidents.
    fn retire_removed_cells(&mut self, settings: &Settings, named: &BTreeSet<ClusterName>) {
        let gone = self.slots.keys().filter(|name| !named.contains(*name)).cloned();
        for name in gone.collect::<Vec<_>>() {
            let Some(slot) = self.slots.get_mut(&name) else { continue };
            slot.following = None;
            let (state, now) = (&slot.cell.state, self.clock.now());
            if !slot.cell.setup.is_removed_from_inventory
                && (state.pause(now).is_some() || state.oldest_unacknowledged_loss().is_some())
            {
                tracing::warn!(cluster = %name, "removed a cluster that is paused or has an unacknowledged loss; \
                    if the cluster was only renamed, neither blocks repairs under the new name");
            }
            let cluster = slot.cell.inventory().clone();
            let setup = recover::cell_setup(settings, cluster, &slot.target);
            let setup = CellConfig { is_removed_from_inventory: true, ..setup };
            self.send_cell_input(&name, Input::Reload(Arc::new(setup)));
        }
    }
}
