//! Tracks how long each condition has been active, and which notifications may be open at each channel.
//!
//! A pager keeps a page open until it receives a resolution. The open notifications are therefore saved beside the
//! journal, or in the shared database, for the next process to resolve. They are not journal records: if they are lost,
//! their resolutions are never sent, and reports of recent runs are repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::FutureExt as _;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::Instant,
};

use crate::{
    conditions::Condition,
    notification::Notification,
    outbox::Message,
    saved::{FORMAT_VERSION, SavedNotification, SavedNotifications, SavedState},
};
use quorate_domain::base::{id::ClusterName, time::Time};

use quorate_store::postgres::Lease;
use quorate_targets::monitoring::notify::NotificationKind as Kind;

/// The name of the file of open notifications, in the store directory.
pub const OPEN_NOTIFICATIONS_FILE: &str = "notices.json";

/// How long after startup quorate may need to detect again a problem that the previous process reported. Until then,
/// the problem is not reported as resolved. It exceeds the grace period of every shipped etcd response.
const STARTUP_SETTLE_TIME: Duration = Duration::from_mins(5);

/// The delay between attempts to reach the database. Retries end when the lease does.
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
enum NotificationStorage {
    File(PathBuf),
    Shared(Lease),
}

#[derive(Debug)]
pub(crate) struct NotificationTracker {
    /// A timestamp in the deduplication keys of notifications that have no incident or run id, such as `down`. It is
    /// renewed at startup, unless a notification is known to be open and so must keep its key. Without renewal, a pager
    /// would drop each new page as a duplicate of one whose resolution was lost, and nobody would be paged.
    pub(crate) epoch: Time,
    /// The notifications that the previous process left open, each with its channel's label.
    pub(crate) inherited: Vec<(String, Notification)>,
    inherited_keys: BTreeSet<String>,
    /// The time at which the `inherited` notifications count as resolved, unless they are active again.
    pub(crate) settled: Instant,
    pub(crate) saved: SavedState,

    /// `saved` as it was at the last save.
    written_state: SavedState,
    /// When each active condition began, by key. `None` once it has lasted long enough to be sent.
    since: BTreeMap<String, Option<Instant>>,
    /// The notifications that were last due, by key.
    active: BTreeMap<String, Notification>,
    storage: NotificationStorage,
    /// The channel and key of each notification in the last save.
    written: BTreeSet<(String, String)>,
    /// The last save, which yields whether it succeeded.
    writing: Option<JoinHandle<bool>>,
    /// Whether the last save that has ended failed.
    has_save_failed: bool,
}

impl NotificationTracker {
    pub(crate) async fn open(store: &Path, started_at: Time) -> Self {
        let file = store.join(OPEN_NOTIFICATIONS_FILE);
        let kept = tokio::fs::read(&file).await.and_then(|text| Ok(serde_json::from_slice(&text)?));
        let kept = kept.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, file = %file.display(), "pages that were open before this start are not known: close them by hand");
            }
            SavedNotifications::empty(started_at)
        });
        Self::new(kept, NotificationStorage::File(file))
    }

    /// Continues with the notifications of the shard's previous leader.
    pub(crate) async fn open_shared(lease: Lease, started_at: Time) -> Self {
        let saved = loop {
            match lease.load_notifications().await {
                Ok(saved) => break saved,
                Err(_) => tokio::time::sleep(RETRY_AFTER).await,
            }
        };
        let kept = saved
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .filter(|kept: &SavedNotifications| !kept.is_empty());
        Self::new(
            kept.unwrap_or_else(|| SavedNotifications::empty(started_at)),
            NotificationStorage::Shared(lease),
        )
    }

    fn new(
        SavedNotifications { epoch, open, groups, mut state, .. }: SavedNotifications,
        storage: NotificationStorage,
    ) -> Self {
        for (cluster, members) in &groups {
            state.outages.restore_groups(cluster, members);
        }
        let inherited: Vec<_> = open.into_iter().map(SavedNotification::restore).collect();
        let written = inherited
            .iter()
            .map(|(by, notification)| (by.clone(), notification.key.clone()))
            .collect();
        let (settled, since, active) =
            (Instant::now() + STARTUP_SETTLE_TIME, BTreeMap::new(), BTreeMap::new());
        Self {
            epoch,
            inherited_keys: inherited.iter().map(|(_, it)| it.key.clone()).collect(),
            inherited,
            settled,
            written_state: state.clone(),
            saved: state,

            since,
            active,
            storage,
            written,
            writing: None,
            has_save_failed: false,
        }
    }

    /// Whether the notifications are saved in the database that replicas share.
    pub(crate) fn is_shared(&self) -> bool {
        matches!(self.storage, NotificationStorage::Shared(_))
    }

    /// A cluster's notifications of one kind that were last due.
    pub(crate) fn active_of_kind<'a>(
        &'a self,
        kind: Kind,
        cluster: &'a ClusterName,
    ) -> impl Iterator<Item = &'a Notification> + use<'a> {
        let prefix = format!("quorate/{}/", kind.label());
        let from = self
            .active
            .range(prefix.clone()..)
            .take_while(move |(key, _)| key.starts_with(&prefix));
        from.map(|(_, notification)| notification)
            .filter(move |notification| notification.cluster == *cluster)
    }

    /// A notification of the previous process, with the labels that it had.
    pub(crate) fn inherited_message(&self, notification: &Notification) -> Message {
        let announced = self.saved.announcements.get(&notification.key);
        Message {
            outage: announced.map_or_default(|it| it.outage.clone()),
            updates: announced.map_or(0, |it| it.updates),
            ..notification.clone().into()
        }
    }

    /// Forgets the announcements of notifications that are neither active nor inherited.
    pub(crate) fn forget_announcements_except<'k>(&'k mut self, mut active: BTreeSet<&'k str>) {
        active.extend(self.inherited.iter().map(|(_, notification)| &*notification.key));
        self.saved.announcements.retain(|key| active.contains(key));
    }

    /// Whether the previous process left a notification open.
    pub(crate) fn is_inherited(&self, key: &str) -> bool {
        self.inherited_keys.contains(key)
    }

    /// Whether this or the previous process has raised a notification, and it has not ended.
    pub(crate) fn is_open(&self, key: &str) -> bool {
        self.active.contains_key(key) || self.is_inherited(key)
    }

    /// The notification with this key, if its condition has lasted for long enough.
    pub(crate) fn due(&self, key: &str) -> Option<&Notification> {
        self.active.get(key)
    }

    /// Notes which of the present conditions have lasted for their delay. A cluster in `unprobed` has no probe results
    /// yet, so it keeps the notifications that it already has.
    pub(crate) fn update_due<'c>(
        &mut self,
        conditions: impl Iterator<Item = &'c Condition>,
        unprobed: &BTreeSet<ClusterName>,
        now: Instant,
    ) {
        if now >= self.settled {
            (self.inherited, self.inherited_keys) = Default::default();
        }
        let inherited: BTreeMap<_, _> = self
            .inherited
            .iter()
            .map(|(_, notification)| (&notification.key, notification))
            .collect();
        let (before, active) = (std::mem::take(&mut self.since), std::mem::take(&mut self.active));
        let unchanged =
            active.values().filter(|notification| unprobed.contains(&notification.cluster));
        let unchanged = unchanged.map(|notification| (notification.clone(), Duration::ZERO));
        let probed = conditions.filter(|(it, _)| !unprobed.contains(&it.cluster)).cloned();
        for (mut notification, wait) in probed.chain(unchanged) {
            let earlier =
                active.get(&notification.key).or_else(|| inherited.get(&notification.key).copied());
            if let Some(earlier) = earlier.filter(|earlier| is_same_request(earlier, &notification))
            {
                notification.text.clone_from(&earlier.text);
            }
            let since = before.get(&notification.key).copied().unwrap_or(Some(now));
            let since = since
                .filter(|since| now < *since + wait && !inherited.contains_key(&notification.key));
            self.since.insert(notification.key.clone(), since);
            if since.is_none() {
                self.active.insert(notification.key.clone(), notification);
            }
        }
    }

    /// Saves the open notifications in the background, if they have changed or the last save failed.
    pub(crate) fn save_open<'n>(
        &mut self,
        open: impl Iterator<Item = (&'n str, &'n Notification)>,
    ) {
        let open: BTreeMap<_, _> =
            open.map(|(by, notification)| ((by, &*notification.key), notification)).collect();
        let written = self.written.iter().map(|(by, key)| (by.as_str(), key.as_str()));
        if let Some(ended) = self.writing.take_if(|it| it.is_finished()) {
            self.has_save_failed = matches!(ended.now_or_never(), Some(Ok(false)));
        }
        let is_saved = open.keys().copied().eq(written) && self.saved == self.written_state;
        if self.writing.is_some() || (is_saved && !self.has_save_failed) {
            return;
        }
        self.written_state.clone_from(&self.saved);
        let open: Vec<_> = open
            .into_iter()
            .map(|((by, _), notification)| SavedNotification::new(by, notification))
            .collect();
        self.written = open.iter().map(|page| (page.channel.clone(), page.key.clone())).collect();
        let kept = SavedNotifications {
            version: Some(FORMAT_VERSION),
            epoch: self.epoch,
            open,
            groups: BTreeMap::new(),
            state: self.saved.clone(),
        };
        let is_retry = self.has_save_failed;
        self.writing = Some(match self.storage.clone() {
            NotificationStorage::File(file) => spawn_blocking(move || {
                let Err(error) = write_file(&kept, &file) else { return true };
                if !is_retry {
                    tracing::warn!(%error, file = %file.display(), "a restart would leave pages open until this is saved");
                }
                drop(fs::remove_file(&file));
                false
            }),
            NotificationStorage::Shared(lease) => tokio::spawn(async move {
                let json = serde_json::json!(kept).to_string();
                while lease
                    .save_notifications(json.as_bytes())
                    .await
                    .is_err_and(|error| error.retryable())
                {
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                true
            }),
        });
    }
}

/// Whether the notifications `notification` and `earlier`, which share a key, are about the same approval request. They are if
/// they suggest the same CLI command. Commands are not saved across a restart, so an empty one matches any.
fn is_same_request(earlier: &Notification, notification: &Notification) -> bool {
    notification.is_request()
        && (earlier.command.is_empty() || earlier.command == notification.command)
}

fn write_file(saved: &SavedNotifications, file: &Path) -> io::Result<()> {
    if saved.is_empty() {
        return if file.exists() { fs::remove_file(file) } else { Ok(()) };
    }
    let new = file.with_added_extension("new");
    let mut to =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    to.write_all(&serde_json::to_vec(saved)?)?;
    to.sync_data()?;
    fs::rename(new, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Notification {
        crate::saved::restore_notification(Kind::Down, "k", &"c".into())
    }

    #[tokio::test]
    async fn only_uninterrupted_conditions_become_due() {
        let mut memory = NotificationTracker::open(Path::new("/nowhere"), Time(0)).await;
        let (notification, began) = (Some(sample()), Instant::now());
        // Columns: second, required delay if the condition is active, whether it is due.
        for (second, wait, is_due) in [
            (0, Some(10), false),
            (5, None, false),
            (10, Some(10), false),
            (20, Some(10), true),
            (21, Some(60), true),
            (22, None, false),
            (23, Some(10), false),
        ] {
            let conditions = notification.clone().zip(wait.map(Duration::from_secs));
            memory.update_due(
                conditions.iter(),
                &BTreeSet::new(),
                began + Duration::from_secs(second),
            );
            assert_eq!(memory.active.len(), usize::from(is_due), "at {second}");
        }
    }

    #[tokio::test]
    async fn unprobed_cluster_keeps_its_pages() {
        let mut memory = NotificationTracker::open(Path::new("/nowhere"), Time(0)).await;
        let notification = sample();
        // Columns: whether the condition is active, whether the cluster has been probed, whether the notification is
        // due.
        for row in
            [(true, false, false), (true, true, true), (false, false, true), (false, true, false)]
        {
            let conditions = row.0.then(|| (notification.clone(), Duration::ZERO));
            let unprobed = (!row.1).then(|| notification.cluster.clone()).into_iter().collect();
            memory.update_due(conditions.iter(), &unprobed, Instant::now());
            assert_eq!(memory.active.len(), usize::from(row.2), "{row:?}");
        }
    }

    #[tokio::test]
    async fn failed_save_is_retried() {
        let parent = tempfile::tempdir().unwrap();
        let (store, notification) = (parent.path().join("store"), sample());
        let mut memory = NotificationTracker::open(&store, Time(1)).await;
        for is_writable in [false, true] {
            if is_writable {
                fs::create_dir(&store).unwrap();
            }
            memory.save_open([("webhook", &notification)].into_iter());
            while !memory.writing.as_ref().unwrap().is_finished() {
                tokio::task::yield_now().await;
            }
            assert_eq!(store.join(OPEN_NOTIFICATIONS_FILE).exists(), is_writable);
        }
    }

    #[tokio::test]
    async fn open_notifications_persist_unless_corrupt() {
        let store = tempfile::tempdir().unwrap();
        let mut memory = NotificationTracker::open(store.path(), Time(1)).await;
        let (channel, notification) = ("webhook".to_owned(), sample());
        memory.save_open([(channel.as_str(), &notification)].into_iter());
        memory.writing.take().unwrap().await.unwrap();
        let next = NotificationTracker::open(store.path(), Time(2)).await;
        assert_eq!(
            (next.epoch, next.inherited.len(), &next.inherited[0].0),
            (Time(1), 1, &channel)
        );
        fs::write(store.path().join(OPEN_NOTIFICATIONS_FILE), "{").unwrap();
        assert_eq!(NotificationTracker::open(store.path(), Time(3)).await.epoch, Time(3));
    }
}
