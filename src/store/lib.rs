//! The journal store: one append-only stream for each cluster, plus mutable rows for alerts and observations.
//!
//! A store keeps bytes and positions. It does not interpret entries beyond checking that they decode, does not assign
//! timestamps, and does not retry. [`Store::commit`] queues its batch when it is called, not when it is awaited, so
//! commits take effect in the order of the calls.
//!
//! # Design
//! The store upholds two of quorate's invariants. An alert is acknowledged only after it is durable, because a commit's
//! [`CommitFuture`] resolves only after the sync. Every append carries a fencing token, so the store refuses a former owner.
//! One conformance suite checks both on all backends.

mod changes;
mod chunks;
#[cfg(test)]
mod contract;
mod embedded;
mod error;
mod memory;
mod position;
pub mod postgres;
#[cfg(test)]
#[path = "../../tests/support/postgres.rs"]
mod postgres_server;

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{TryStreamExt, future::BoxFuture, stream::BoxStream};
use tokio::sync::oneshot;

use quorate_domain::{
    base::{id::ClusterName, time::Time},
    journal::record::{Record, VERSION},
};

pub use self::embedded::embedded_exists;
pub use self::embedded::open_embedded_bounded;
pub use self::{
    embedded::{Inspection, inspect, open_embedded},
    error::{StoreError, StoreErrorSource},
    memory::{MemoryStore, memory},
};

/// The maximum number of batches waiting for the writer. It exceeds what all connections and runs can have in flight.
/// One sync of about 2 ms drains the queue, so a full queue means that the disk is hung.
pub const QUEUED_MAX: usize = 4096;

/// A set of append-only streams, plus rows that are overwritten in place.
///
/// # Guarantees
/// A batch is atomic, and is acknowledged only after the sync. Batches take effect in the order of the calls. `(stream,
/// n)` is unique, and `seq` increases and is never reused.
///
/// # Assumptions
/// Only one process uses a store at a time. Callers limit the size of bodies.
///
/// # Errors
/// A commit is either durable, or fails with nothing stored, or returns [`StoreError::Unknown`] and must be read back.
///
/// After [`StoreError::Failed`] or `Unknown`, every commit made before [`Store::heal`] fails too. The caller's
/// in-memory state already includes changes that are not durable, and must be rolled back first. Such commits are
/// refused at once, without I/O.
///
/// [`StoreError::Conflict`], [`StoreError::Fenced`] and [`StoreError::Unreadable`] fail only their own batch, even if
/// it shares a sync with others. [`StoreError::Broken`] is permanent: see [`Store::fatal`].
pub trait Store: Send + Sync + fmt::Debug {
    /// Queues the batch at once, and resolves when it is durable. An empty batch is a barrier: it resolves when all
    /// earlier commits are durable, and fails if any of them failed.
    fn commit(&self, batch: Batch) -> CommitFuture;

    /// Makes the caller the owner of a stream and returns its new fencing token. Holders of earlier tokens can no
    /// longer append or compact.
    ///
    /// A claim is queued and made durable like a commit. Concurrent claims share one sync but get different tokens.
    /// Read the stream after claiming it: a former owner's appends are then either visible or will never be stored.
    fn claim(&self, stream: &StreamName) -> BoxFuture<'static, Result<Fence, StoreError>>;

    /// The entries of a stream from position `from` on, in order. Sees every earlier commit.
    fn read(&self, stream: &StreamName, from: u64)
    -> BoxFuture<'_, Result<Vec<Entry>, StoreError>>;

    /// The entries of a stream at the positions `ns`, in order. Missing positions are skipped.
    fn read_at(
        &self,
        stream: &StreamName,
        ns: Vec<u64>,
    ) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>>;

    /// Streams the entries that no snapshot covers, ordered by stream and position. The next chunk is read while the
    /// current one is processed. Concurrent commits may be included.
    ///
    /// Startup needs only these entries, after the snapshots from [`Store::streams`].
    fn read_tails(&self) -> BoxStream<'_, Result<Vec<Entry>, StoreError>>;

    /// The head and snapshot of every stream, ordered by name.
    fn streams(&self) -> BoxFuture<'_, Result<Vec<StreamHead>, StoreError>>;

    /// Atomically stores `snapshot` as covering the entries before `upto`, so that startup skips them. The entries
    /// remain readable with [`Store::read_at`] until they are dropped.
    ///
    /// Returns [`StoreError::Conflict`] if `upto` is beyond the stream's end or before the current snapshot, and
    /// [`StoreError::Fenced`] if the caller is a former owner.
    fn compact(
        &self,
        stream: &StreamName,
        upto: u64,
        fence: Fence,
        snapshot: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Deletes individual entries of finished work. Their positions are not reused, and missing positions are ignored.
    fn drop_entries(
        &self,
        stream: &StreamName,
        ns: Vec<u64>,
    ) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Streams all alert rows in id order, in chunks like [`Store::read_tails`]. Every row has a body.
    fn alert_rows(&self) -> BoxStream<'_, Result<Vec<AlertRow>, StoreError>>;

    /// Collects all alert rows. Concurrent commits may be included.
    fn alerts(&self) -> BoxFuture<'_, Result<Vec<AlertRow>, StoreError>> {
        Box::pin(self.alert_rows().try_concat())
    }

    /// The latest observation of each cluster, ordered by cluster name.
    fn observed(&self) -> BoxFuture<'_, Result<Vec<ObservedRow>, StoreError>>;

    /// Clears the current failure, so that later commits are accepted again. Without a failure it does nothing, so
    /// every caller that saw the same failure may call it. A commit that is already queued and fails later counts as a
    /// new failure.
    fn heal(&self);

    /// Resolves when the store is permanently broken, because a sync failed or its files were deleted or replaced. Its
    /// reads can no longer be trusted, so the process must exit with this error. The next startup reads what is really
    /// on disk.
    fn fatal(&self) -> BoxFuture<'static, StoreError>;

    /// The size on disk in bytes as the writer last measured it, or 0 for a store without files. Never blocks.
    fn bytes(&self) -> u64;

    /// The quorate version that last wrote to the store before it was opened, or `None` for a new store. Errors about
    /// an unknown entry kind or version should name it.
    fn written_by(&self) -> Option<String>;

    /// Makes all earlier commits durable, and refuses later calls with [`StoreError::Closed`]. If the disk does not
    /// respond in time, it returns a [`StoreError::Unknown`] that says what may not be durable.
    fn close(&self) -> BoxFuture<'static, Result<(), StoreError>>;
}

/// The name of a stream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StreamName {
    /// The stream for records that belong to no cluster, such as configuration loads and unmatched alerts.
    Process,
    /// The stream of one cluster.
    Cluster(ClusterName),
}

const PROCESS_STREAM_NAME: &str = "process";
const CLUSTER_STREAM_PREFIX: &str = "cluster/";

impl StreamName {
    /// Parses the `Display` form of a name.
    pub fn parse(text: &str) -> Option<Self> {
        match text.strip_prefix(CLUSTER_STREAM_PREFIX) {
            Some(name) => Some(Self::Cluster(name.into())),
            None => (text == PROCESS_STREAM_NAME).then_some(Self::Process),
        }
    }
}

impl fmt::Display for StreamName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process => f.write_str(PROCESS_STREAM_NAME),
            Self::Cluster(name) => write!(f, "{CLUSTER_STREAM_PREFIX}{name}"),
        }
    }
}

impl From<ClusterName> for StreamName {
    fn from(name: ClusterName) -> Self {
        Self::Cluster(name)
    }
}

/// A fencing token for the ownership of a stream. A later owner has a higher one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fence(pub u64);

impl Fence {
    /// The next higher fence.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Changes that are written atomically. Committing an empty batch only waits until all earlier commits are durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Appends to streams, in order.
    pub appends: Vec<Append>,
    /// Alert rows to write or delete.
    pub alerts: Vec<AlertRow>,
    /// Cluster observations to overwrite.
    pub observed: Vec<ObservedRow>,
}

impl Batch {
    /// Whether the batch has nothing to write. Committing it then only waits for the earlier commits.
    pub fn is_empty(&self) -> bool {
        self.appends.is_empty() && self.alerts.is_empty() && self.observed.is_empty()
    }
}

/// New entries at the end of one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The stream, which is created by its first append.
    pub stream: StreamName,
    /// The position that the caller expects the first entry to get. It is 0 for a new stream.
    pub expected_n: u64,
    /// The caller's fencing token. A lower one than the stream's is refused, and a higher one takes ownership.
    pub fence: Fence,
    /// The entries. An empty list only checks the position and takes ownership.
    pub entries: Vec<NewEntry>,
}

/// An entry that has no position yet. It is built from a record that is verified to decode, because one undecodable
/// entry would make every later startup fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEntry {
    kind: &'static str,
    ver: u16,
    at: Time,
    body: String,
}

impl NewEntry {
    /// Encodes a record that the engine produced at `at`.
    ///
    /// # Errors
    /// Returns [`StoreError::Unreadable`] if it would not decode to the same record.
    pub fn from_record(record: &Record, at: Time) -> Result<Self, StoreError> {
        let body = record.encode().map_err(|source| StoreError::Unreadable(Arc::new(source)))?;
        Ok(Self { kind: record.kind(), ver: VERSION, at, body })
    }

    /// The encoded record.
    pub fn body(&self) -> &str {
        &self.body
    }

    /// Builds an entry without verifying its body. For tests of invalid entries, and for benchmarks that copy long
    /// histories.
    pub fn unchecked(kind: &'static str, ver: u16, at: Time, body: &str) -> Self {
        Self { kind, ver, at, body: body.into() }
    }
}

/// An entry of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The sequence number across all streams, starting at 1.
    pub seq: u64,
    /// Its stream.
    pub stream: StreamName,
    /// The position in the stream, starting at 0.
    pub n: u64,
    /// The fence it was written under.
    pub fence: Fence,
    /// The kind of record.
    pub kind: String,
    /// The version of its body.
    pub ver: u16,
    /// When the engine produced the record, by its clock. The commit comes later.
    pub at: Time,
    /// The record, as JSON.
    pub body: String,
}

/// A stream's current position, owner and snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamHead {
    /// The stream.
    pub stream: StreamName,
    /// The position of the next entry.
    pub n: u64,
    /// The fence of the stream's latest owner.
    pub fence: Fence,
    /// The position before which entries are covered by the snapshot, and skipped at startup.
    pub compacted: u64,
    /// The snapshot of the entries before `compacted`.
    pub snapshot: Option<Vec<u8>>,
}

/// A stored alert, in the engine's encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertRow {
    /// The alert's id, which the engine assigns in ascending order.
    pub id: i64,
    /// The alert; `None` deletes the row.
    pub body: Option<Vec<u8>>,
}

/// The latest observation of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedRow {
    /// The cluster.
    pub cluster: ClusterName,
    /// The observation, as JSON.
    pub body: String,
}

/// The result of a durable commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The journal's last sequence number after the batch, or 0 if the journal is empty.
    pub last_seq: u64,
}

/// A future that resolves when a commit is durable or has failed. Dropping it does not cancel the commit.
#[derive(Debug)]
pub struct CommitFuture(CommitFutureState);

#[derive(Debug)]
enum CommitFutureState {
    Known(Option<Result<Committed, StoreError>>),
    Waiting(oneshot::Receiver<Result<Committed, StoreError>>),
}

impl CommitFuture {
    fn from_result(result: Result<Committed, StoreError>) -> Self {
        Self(CommitFutureState::Known(Some(result)))
    }

    fn from_receiver(answer: oneshot::Receiver<Result<Committed, StoreError>>) -> Self {
        Self(CommitFutureState::Waiting(answer))
    }
}

impl Future for CommitFuture {
    type Output = Result<Committed, StoreError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.get_mut().0 {
            CommitFutureState::Known(result) => {
                Poll::Ready(result.take().unwrap_or(Err(StoreError::Closed)))
            }
            CommitFutureState::Waiting(answer) => {
                Pin::new(answer).poll(cx).map(|answer| answer.unwrap_or(Err(StoreError::Closed)))
            }
        }
    }
}
