//! The simulated alert state: each cluster's sender, whose rule fires while there is no leader, and quorate's stored
//! alerts.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use quorate_domain::{
    alert::{
        Alert, AlertArrival, AlertBatch, AlertLimits, Alerts, Incoming, OwnerId, labels::Labels,
    },
    base::time::Time,
    incident::owners::ClusterMatcherIndex,
    inventory::Cluster,
};

/// The sender of one cluster's alerts.
#[derive(Debug, Default)]
pub(super) struct SimAlertSender {
    /// When the rule started firing.
    pub(super) since: Option<Time>,
    /// When the firing alert was last sent.
    pub(super) sent: Option<Time>,
    /// The resolve notification that has yet to be delivered.
    pub(super) owes: Option<Incoming>,
    /// The last notification that was sent.
    pub(super) last: Vec<Incoming>,
    /// Whether the sender is cut off from quorate, so that its deliveries fail.
    pub(super) is_deaf: bool,
    /// The number of deliveries for this cluster's alerting rule that quorate accepted.
    pub(super) taken: u64,
    /// The delay to apply to the next delivery.
    pub(super) delay: Option<Duration>,
    /// Until when the rule fires regardless of the cluster's state.
    pub(super) false_until: Time,
}

/// A simulated alert intake, with the senders that feed it.
#[derive(Debug)]
pub(super) struct SimIntake {
    owners: ClusterMatcherIndex,
    pub(super) senders: Vec<SimAlertSender>,
    /// The stored alert rows, which survive a restart.
    rows: BTreeMap<i64, Vec<u8>>,
    alerts: Alerts,
    /// For each cluster, the batches of stored alerts that have yet to be passed to its cell.
    pub(super) handed: Vec<VecDeque<Vec<Arc<Alert>>>>,
}

pub(super) fn alert_labels(cluster: usize, name: &str, part: Option<u64>) -> Labels {
    let mut all = vec![
        ("alertname".to_owned(), name.to_owned()),
        ("cluster".to_owned(), format!("c{}", cluster + 1)),
    ];
    all.extend(part.map(|part| ("node".to_owned(), format!("n{part}"))));
    Labels::new(all)
}

impl SimIntake {
    pub(super) fn new<'c>(clusters: impl Iterator<Item = &'c Cluster> + Clone) -> Self {
        let count = clusters.clone().count();
        let owners = clusters.map(|cluster| (cluster.name.clone(), cluster.matches.clone()));
        Self {
            owners: ClusterMatcherIndex::new(owners),
            senders: (0..count).map(|_| SimAlertSender::default()).collect(),
            rows: BTreeMap::new(),
            alerts: Alerts::default(),
            handed: (0..count).map(|_| VecDeque::new()).collect(),
        }
    }

    fn owner_for_labels(owners: &ClusterMatcherIndex, labels: &Labels) -> OwnerId {
        let place = owners.owner_position(labels).and_then(|place| u32::try_from(place).ok());
        place.map_or(OwnerId::NONE, OwnerId)
    }

    /// Reloads the alerts from the stored rows, as at startup.
    pub(super) fn reload_stored_alerts(&mut self, now: Time) -> Result<(), String> {
        let read = |(id, row): (&i64, &Vec<u8>)| {
            let alert = Alert::from_row(*id, row, now).map_err(|error| error.to_string())?;
            let owner = Self::owner_for_labels(&self.owners, &alert.labels);
            Ok(alert.with_owner(owner))
        };
        let filed: Result<Vec<_>, String> = self.rows.iter().map(read).collect();
        self.alerts = Alerts::load(filed?, AlertLimits::default());
        self.handed.iter_mut().for_each(VecDeque::clear);
        Ok(())
    }

    /// The alerts about a cluster.
    pub(super) fn cluster_alerts(&self, cluster: usize) -> Vec<Arc<Alert>> {
        let owner = OwnerId(u32::try_from(cluster).unwrap_or(u32::MAX));
        self.alerts.owned_by(owner, None).cloned().collect()
    }

    /// Whether a cluster-wide alert that can open an incident is firing.
    pub(super) fn is_cluster_alert_firing(&self, cluster: usize) -> bool {
        self.cluster_alerts(cluster).iter().any(|alert| {
            alert.firing && !alert.is_informational() && alert.labels.get("node").is_empty()
        })
    }

    pub(super) fn set_deliveries_blocked(&mut self, cluster: usize, is_deaf: bool) {
        self.senders[cluster].is_deaf = is_deaf;
    }

    /// Merges and stores a delivery. Queues the alerts for their cells, and returns the indices of those clusters.
    pub(super) fn ingest(&mut self, incoming: Vec<Incoming>, now: Time) -> Vec<usize> {
        let mut delivery = AlertBatch::at(now);
        let mut by_cluster: BTreeMap<usize, Vec<Arc<Alert>>> = BTreeMap::new();
        for one in incoming {
            let owner = |labels: &Labels| Self::owner_for_labels(&self.owners, labels);
            let Ok(fold) = self.alerts.observe(&mut delivery, one, owner) else { continue };
            if fold.arrival.needs_write() {
                self.rows.insert(fold.alert.id, fold.alert.to_row());
            }
            let OwnerId(place) = fold.alert.owner();
            if !matches!(fold.arrival, AlertArrival::Stale(_))
                && fold.alert.owner() != OwnerId::NONE
            {
                let place = usize::try_from(place).unwrap_or(usize::MAX);
                by_cluster.entry(place).or_default().push(fold.alert);
            }
        }
        let clusters = by_cluster.keys().copied().collect();
        for (cluster, alerts) in by_cluster {
            self.handed[cluster].push_back(alerts);
        }
        clusters
    }
}
