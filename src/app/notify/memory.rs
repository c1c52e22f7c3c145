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

use serde::{Deserialize, Serialize};
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::Instant,
};

use super::{
    announcements::Announcements, groups::GroupMembership, outages::Outages, outbox::Message,
    slack::SavedPosts,
};
use quorate_domain::base::{id::ClusterName, time::Time};
use quorate_engine::state::EngineState;
use quorate_store::postgres::Lease;
use quorate_targets::monitoring::notify::{Details, KINDS, Notification, OUTAGE};

/// The name of the file of open notifications, in the store directory.
pub(crate) const OPEN_NOTIFICATIONS_FILE: &str = "notices.json";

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
pub(super) struct NotificationTracker {
    /// A timestamp in the deduplication keys of notifications that have no incident or run id, such as `down`. It is
    /// renewed at startup, unless a notification is known to be open and so must keep its key. Without renewal, a pager
    /// would drop each new page as a duplicate of one whose resolution was lost, and nobody would be paged.
    pub(super) epoch: Time,
    /// The notifications that the previous process left open, each with its channel's label.
    pub(super) inherited: Vec<(String, Notification)>,
    /// The time at which the `inherited` notifications count as resolved, unless they are active again.
    pub(super) settled: Instant,
    pub(super) saved: SavedState,
    /// `saved` as it was at the last save.
    written_state: SavedState,
    /// When each active condition began, by key. `None` once it has lasted long enough to be sent.
    since: BTreeMap<String, Option<Instant>>,
    /// The notifications that were last due, by key.
    active: BTreeMap<String, Notification>,
    storage: NotificationStorage,
    /// The channel and key of each notification in the last save.
    written: BTreeSet<(String, String)>,
    writing: Option<JoinHandle<()>>,
}

/// The version of the saved format. Version 1 has no `version`. Version 2 adds outages, announcements and Slack's
/// messages.
const FORMAT_VERSION: u16 = 2;

#[derive(Debug, Serialize, Deserialize)]
struct SavedNotifications {
    #[serde(default)]
    version: Option<u16>,
    epoch: Time,
    open: Vec<SavedNotification>,
    #[serde(flatten)]
    state: SavedState,
}

/// What the next process needs to give the same notifications the same keys and labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SavedState {
    /// The groups of nodes that share their notifications.
    #[serde(skip_serializing_if = "GroupMembership::is_empty")]
    pub(super) groups: GroupMembership,
    #[serde(skip_serializing_if = "Outages::is_empty")]
    pub(super) outages: Outages,
    pub(super) announcements: Announcements,
    #[serde(skip_serializing_if = "SavedPosts::is_empty")]
    pub(super) slack: SavedPosts,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedNotification {
    channel: String,
    key: String,
    kind: String,
    cluster: ClusterName,
    text: String,
}

impl NotificationTracker {
    pub(super) async fn open(store: &Path, started_at: Time) -> Self {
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
    pub(super) async fn open_shared(lease: Lease, started_at: Time) -> Self {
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
        SavedNotifications { epoch, open, state, .. }: SavedNotifications,
        storage: NotificationStorage,
    ) -> Self {
        let inherited: Vec<_> =
            open.into_iter().filter_map(SavedNotification::into_notification).collect();
        let written = inherited.iter().map(|(by, told)| (by.clone(), told.key.clone())).collect();
        let (settled, since, active) =
            (Instant::now() + STARTUP_SETTLE_TIME, BTreeMap::new(), BTreeMap::new());
        Self {
            epoch,
            inherited,
            settled,
            written_state: state.clone(),
            saved: state,
            since,
            active,
            storage,
            written,
            writing: None,
        }
    }

    /// Records the groups of nodes that have formed or grown since the last call.
    pub(super) fn update_groups(&mut self, state: &EngineState) {
        self.saved.groups =
            self.saved.groups.updated(state.cells().iter().map(|cell| &**cell), state.now());
    }

    /// A cluster's notifications of one kind that were last due.
    pub(super) fn active_of_kind<'a>(
        &'a self,
        kind: &str,
        cluster: &'a ClusterName,
    ) -> impl Iterator<Item = &'a Notification> + use<'a> {
        let prefix = format!("quorate/{kind}/");
        let from = self
            .active
            .range(prefix.clone()..)
            .take_while(move |(key, _)| key.starts_with(&prefix));
        from.map(|(_, told)| told).filter(move |told| told.cluster == *cluster)
    }

    /// A notification of the previous process, with the labels that it had.
    pub(super) fn inherited_message(&self, told: &Notification) -> Message {
        let announced = self.saved.announcements.get(&told.key);
        let details = Details {
            outage: announced.map(|it| it.outage.clone()).unwrap_or_default(),
            updates: announced.map_or(0, |it| it.updates),
            is_upkeep: told.kind == OUTAGE && told.key.ends_with("/info"),
        };
        Message { told: told.clone(), details, link_key: None }
    }

    /// Forgets the announcements of notifications that are neither active nor inherited.
    pub(super) fn forget_announcements_except<'k>(&'k mut self, mut active: BTreeSet<&'k str>) {
        active.extend(self.inherited.iter().map(|(_, told)| &*told.key));
        self.saved.announcements.retain(|key| active.contains(key));
    }

    /// Whether this or the previous process has raised a notification, and it has not ended.
    pub(super) fn is_open(&self, key: &str) -> bool {
        self.active.contains_key(key) || self.inherited.iter().any(|(_, told)| told.key == key)
    }

    /// Returns the notifications to send: those in `standing` whose condition has lasted for the delay given with it. A
    /// cluster in `unprobed` has no probe results yet, so it keeps the notifications that it already has.
    pub(super) fn due_notifications(
        &mut self,
        standing: Vec<(Notification, Duration)>,
        unprobed: &BTreeSet<ClusterName>,
        now: Instant,
    ) -> Vec<Notification> {
        if now >= self.settled {
            self.inherited.clear();
        }
        let inherited: BTreeMap<_, _> =
            self.inherited.iter().map(|(_, told)| (&told.key, told)).collect();
        let (before, active) = (std::mem::take(&mut self.since), std::mem::take(&mut self.active));
        let unchanged = active.values().filter(|told| unprobed.contains(&told.cluster));
        let unchanged = unchanged.map(|told| (told.clone(), Duration::ZERO));
        let probed = standing.into_iter().filter(|(told, _)| !unprobed.contains(&told.cluster));
        for (mut told, wait) in probed.chain(unchanged) {
            let earlier = active.get(&told.key).or_else(|| inherited.get(&told.key).copied());
            if let Some(earlier) = earlier.filter(|earlier| is_same_request(earlier, &told)) {
                told.text.clone_from(&earlier.text);
            }
            let since = before.get(&told.key).copied().unwrap_or(Some(now));
            let since =
                since.filter(|since| now < *since + wait && !inherited.contains_key(&told.key));
            self.since.insert(told.key.clone(), since);
            if since.is_none() {
                self.active.insert(told.key.clone(), told);
            }
        }
        self.active.values().cloned().collect()
    }

    /// Saves the open notifications in the background, if they have changed.
    pub(super) fn save_open<'n>(
        &mut self,
        open: impl Iterator<Item = (&'n str, &'n Notification)>,
    ) {
        let open: BTreeMap<_, _> = open.map(|(by, told)| ((by, &*told.key), told)).collect();
        let written = self.written.iter().map(|(by, key)| (by.as_str(), key.as_str()));
        let is_writing = self.writing.as_ref().is_some_and(|it| !it.is_finished());
        if is_writing || (open.keys().copied().eq(written) && self.saved == self.written_state) {
            return;
        }
        self.written_state.clone_from(&self.saved);
        let open: Vec<_> = open
            .into_iter()
            .map(|((by, _), told)| SavedNotification::from_notification(by, told))
            .collect();
        self.written = open.iter().map(|page| (page.channel.clone(), page.key.clone())).collect();
        let kept = SavedNotifications {
            version: Some(FORMAT_VERSION),
            epoch: self.epoch,
            open,
            state: self.saved.clone(),
        };
        self.writing = Some(match self.storage.clone() {
            NotificationStorage::File(file) => spawn_blocking(move || {
                if let Err(error) = kept.write(&file) {
                    tracing::warn!(%error, file = %file.display(), "a restart would leave pages open");
                    drop(fs::remove_file(&file));
                }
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
            }),
        });
    }
}

/// Whether the notifications `told` and `earlier`, which share a key, are about the same approval request. They are if
/// they suggest the same CLI command. Commands are not saved across a restart, so an empty one matches any.
fn is_same_request(earlier: &Notification, told: &Notification) -> bool {
    told.key.starts_with("quorate/ask/run_")
        && (earlier.command.is_empty() || earlier.command == told.command)
}

impl SavedNotifications {
    fn empty(epoch: Time) -> Self {
        Self { version: None, epoch, open: Vec::new(), state: SavedState::default() }
    }

    fn is_empty(&self) -> bool {
        self.open.is_empty() && self.state.slack.is_empty()
    }

    fn write(&self, file: &Path) -> io::Result<()> {
        if self.is_empty() {
            return if file.exists() { fs::remove_file(file) } else { Ok(()) };
        }
        let new = file.with_added_extension("new");
        let mut to =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        to.write_all(&serde_json::to_vec(self)?)?;
        to.sync_data()?;
        fs::rename(new, file)
    }
}

impl SavedNotification {
    fn from_notification(channel: &str, told: &Notification) -> Self {
        let Notification { key, kind, cluster, text, .. } = told.clone();
        Self { channel: channel.into(), key, kind: kind.into(), cluster, text }
    }

    /// Restores enough of the notification to send its resolution. The Alertmanager address is omitted, because
    /// Alertmanager expires alerts by itself.
    fn into_notification(self) -> Option<(String, Notification)> {
        let Self { channel, key, kind, cluster, text } = self;
        let (kind, _) = KINDS.into_iter().find(|(known, _)| *known == kind)?;
        let (is_critical, alertmanager, command) = (false, None, String::new());
        Some((
            channel,
            Notification { key, kind, is_critical, cluster, alertmanager, text, command },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_uninterrupted_conditions_become_due() {
        let mut memory = NotificationTracker::open(Path::new("/nowhere"), Time(0)).await;
        let (key, kind, cluster, text) = ("k".into(), "down".into(), "c".into(), String::new());
        let page = SavedNotification { channel: String::new(), key, kind, cluster, text };
        let (told, began) = (page.into_notification().map(|(_, told)| told), Instant::now());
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
            let standing = told.clone().zip(wait.map(Duration::from_secs)).into_iter().collect();
            let due = memory.due_notifications(
                standing,
                &BTreeSet::new(),
                began + Duration::from_secs(second),
            );
            assert_eq!(due.len(), usize::from(is_due), "at {second}");
        }
    }

    #[tokio::test]
    async fn unprobed_cluster_keeps_its_pages() {
        let mut memory = NotificationTracker::open(Path::new("/nowhere"), Time(0)).await;
        let (key, kind, cluster, text) = ("k".into(), "down".into(), "c".into(), String::new());
        let (_, told) = SavedNotification { channel: String::new(), key, kind, cluster, text }
            .into_notification()
            .unwrap();
        // Columns: whether the condition is active, whether the cluster has been probed, whether the notification is
        // due.
        for row in
            [(true, false, false), (true, true, true), (false, false, true), (false, true, false)]
        {
            let standing = row.0.then(|| (told.clone(), Duration::ZERO)).into_iter().collect();
            let unprobed = (!row.1).then(|| told.cluster.clone()).into_iter().collect();
            assert_eq!(
                memory.due_notifications(standing, &unprobed, Instant::now()).len(),
                usize::from(row.2),
                "{row:?}"
            );
        }
    }

    #[test]
    fn every_format_version_is_read() {
        let read = |text| serde_json::from_str::<SavedNotifications>(text).unwrap();
        let first = read(include_str!("../../../tests/fixtures/notices/v1.json"));
        assert!(first.open.len() == 1 && !first.state.groups.is_empty());
        let text = include_str!("../../../tests/fixtures/notices/v2.json");
        assert_eq!(serde_json::to_string(&read(text)).unwrap(), text.trim_end());
    }

    #[tokio::test]
    async fn open_notifications_persist_unless_corrupt() {
        let store = tempfile::tempdir().unwrap();
        let mut memory = NotificationTracker::open(store.path(), Time(1)).await;
        let (key, kind, cluster, text) = ("k".into(), "down".into(), "c".into(), String::new());
        let page = SavedNotification { channel: "webhook".into(), key, kind, cluster, text };
        let (channel, told) = page.into_notification().unwrap();
        memory.save_open([(channel.as_str(), &told)].into_iter());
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
