//! Rebuilds each cluster's state from its snapshot and the journal entries after it.
//!
//! An unreadable snapshot is logged, and its entries are replayed instead. The next snapshot replaces it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::error::StartError;
use crate::format_error_chain;
use quorate_domain::{
    base::{id::ClusterName, time::Time},
    journal::{cluster::ClusterState, decoder::RecordDecoder, record::Record, snapshot::Snapshot},
};
use quorate_store::{Entry, Store, StreamHead, StreamName};

/// The number of snapshots loaded concurrently: enough to keep all CPUs and the store busy.
const SNAPSHOT_LOAD_CONCURRENCY: usize = 16;

/// A snapshot with fewer bytes than this takes under a millisecond and is decoded inline.
const INLINE_DECODE_BYTES: usize = 100_000;

/// Each time this many entries are replayed, finished incidents and runs are reduced to summaries, as in a snapshot.
/// Without this, 10,000 runs would take 8 GB of memory.
const ENTRIES_PER_SUMMARIZE: u64 = 1_000;

/// How often a replay logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The state of one stream, replayed up to some entry.
#[derive(Debug, Default)]
pub struct ReplayedStream {
    pub state: ClusterState,
    pub(super) last_at: Time,
    /// The number of entries after the last snapshot.
    pub(super) tail: u64,
    /// Positions of orphaned entries, whose incident or run already had its first entry deleted.
    pub(super) headless: Vec<u64>,
}

/// What the replays of all streams share.
struct Replay<'s> {
    store: &'s Arc<dyn Store>,
    decoder: Mutex<RecordDecoder>,
    /// About how many entries must be replayed.
    total: AtomicU64,
    done: AtomicU64,
    logged_at: Mutex<Instant>,
}

impl<'s> Replay<'s> {
    fn new(store: &'s Arc<dyn Store>, heads: &[StreamHead]) -> Self {
        let total =
            heads.iter().map(|head| head.n.saturating_sub(head.compacted)).sum::<u64>().into();
        Self {
            store,
            decoder: Mutex::default(),
            total,
            done: 0.into(),
            logged_at: Instant::now().into(),
        }
    }

    fn decode(&self, entry: &Entry) -> Result<Record, StartError> {
        let mut decoder = self.decoder.lock().unwrap_or_else(PoisonError::into_inner);
        decoder.decode(&entry.kind, entry.ver, &entry.body).map_err(|source| StartError::Journal {
            stream: entry.stream.clone(),
            n: entry.n,
            written_by: self.store.written_by().unwrap_or_else(|| "of unknown version".into()),
            source,
        })
    }

    /// Counts an entry, and logs the progress of a long replay.
    fn count_entry(&self) {
        let done = self.done.fetch_add(1, Relaxed) + 1;
        let mut logged_at = self.logged_at.lock().unwrap_or_else(PoisonError::into_inner);
        if logged_at.elapsed() >= PROGRESS_INTERVAL {
            *logged_at = Instant::now();
            let total = self.total.load(Relaxed).max(done);
            tracing::info!("replaying the journal: {done} of about {total} records");
        }
    }
}

impl ReplayedStream {
    /// Applies the next entry, and periodically reduces finished incidents and runs to summaries.
    fn replay_entry(&mut self, entry: &Entry, replay: &Replay<'_>) -> Result<(), StartError> {
        self.apply(entry, replay)?;
        replay.count_entry();
        if self.tail.is_multiple_of(ENTRIES_PER_SUMMARIZE) {
            self.state.summarize_all_final();
        }
        Ok(())
    }

    fn apply(&mut self, entry: &Entry, replay: &Replay<'_>) -> Result<(), StartError> {
        let (stream, n) = (entry.stream.clone(), entry.n);
        let record = replay.decode(entry)?;
        self.state.next_position = n;
        let legal = self.state.apply(&record, entry.at);
        legal.map_err(|source| StartError::Illegal { stream, n, source })?;
        let is_known = match &record {
            Record::Incident(record) => self.state.incidents.contains_key(&record.incident),
            Record::Run(record) => self.state.runs.contains_key(&record.run),
            _ => true,
        };
        if !is_known {
            self.headless.push(n);
        }
        self.last_at = self.last_at.max(entry.at);
        self.tail += 1;
        Ok(())
    }

    fn replay_entries(&mut self, entries: &[Entry], replay: &Replay<'_>) -> Result<(), StartError> {
        entries.iter().try_for_each(|entry| self.replay_entry(entry, replay))
    }

    /// Loads the state from a stream's snapshot, if it has one.
    async fn from_snapshot(head: &StreamHead, replay: &Replay<'_>) -> Result<Self, StartError> {
        // Treat a missing snapshot of a compacted stream as unreadable.
        let bytes = head.snapshot.clone().or_else(|| (head.compacted > 0).then(Vec::new));
        let Some(bytes) = bytes else { return Ok(Self::default()) };
        let snapshot = if bytes.len() < INLINE_DECODE_BYTES {
            Snapshot::decode(&bytes)
        } else {
            let read = tokio::task::spawn_blocking(move || Snapshot::decode(&bytes)).await;
            read.expect("nothing in it panics")
        };
        let upto = head.compacted;
        let mut folded = Self::default();
        match snapshot {
            Ok(snapshot) => {
                let open =
                    replay.store.read_at(&head.stream, snapshot.replay_positions.clone()).await?;
                // Use `apply`, not `replay_entry`, which may reduce incidents and runs to summaries. Until the snapshot
                // is restored, it is unknown whether these can be reduced.
                open.iter().try_for_each(|entry| folded.apply(entry, replay))?;
                let last_at = snapshot.at;
                let state = snapshot.restore(folded.state, upto);
                Ok(Self { state, last_at, ..Self::default() })
            }
            Err(error) => {
                tracing::warn!(stream = %head.stream, error = %format_error_chain(&error),
                    "cannot read the journal snapshot; replaying all entries instead, and a new snapshot will follow");
                replay.total.fetch_add(upto, Relaxed);
                let mut before = replay.store.read(&head.stream, 0).await?;
                before.retain(|entry| entry.n < upto);
                folded.replay_entries(&before, replay)?;
                Ok(folded)
            }
        }
    }

    /// Takes the next position from the stream's head, since the last entries may have been deleted.
    fn advance_to_head(&mut self, head: &StreamHead) {
        self.state.next_position = head.n;
    }
}

/// Replays one stream, for a cluster that a reload adds.
pub(super) async fn replay_stream(
    head: &StreamHead,
    store: &Arc<dyn Store>,
) -> Result<ReplayedStream, StartError> {
    let replay = &Replay::new(store, std::slice::from_ref(head));
    let mut folded = ReplayedStream::from_snapshot(head, replay).await?;
    folded.replay_entries(&store.read(&head.stream, head.compacted).await?, replay)?;
    folded.advance_to_head(head);
    Ok(folded)
}

/// Replays the streams of all clusters in one pass.
pub async fn replay_all_streams(
    store: &Arc<dyn Store>,
) -> Result<BTreeMap<ClusterName, ReplayedStream>, StartError> {
    let heads = store.streams().await?;
    let replay = &Replay::new(store, &heads);
    let begun = heads.iter().filter_map(|head| match &head.stream {
        StreamName::Cluster(name) => Some((name.clone(), head)),
        StreamName::Process => None,
    });
    let begun = stream::iter(begun).map(|(name, head)| async move {
        Ok::<_, StartError>((name, ReplayedStream::from_snapshot(head, replay).await?))
    });
    let begun: Vec<_> = begun.buffered(SNAPSHOT_LOAD_CONCURRENCY).try_collect().await?;
    let mut folded: BTreeMap<ClusterName, ReplayedStream> = begun.into_iter().collect();
    let mut chunks = store.read_tails();
    while let Some(chunk) = chunks.next().await {
        for entry in chunk? {
            let StreamName::Cluster(name) = &entry.stream else { continue };
            if let Some(folded) = folded.get_mut(name) {
                folded.replay_entry(&entry, replay)?;
            }
        }
    }
    for head in &heads {
        if let StreamName::Cluster(name) = &head.stream
            && let Some(folded) = folded.get_mut(name)
        {
            folded.advance_to_head(head);
        }
    }
    Ok(folded)
}
