//! The embedded store: one `SQLite` database, with a single WAL sync for all waiting commits.
//!
//! One thread owns the only connection. Reads go through that thread too, so they see every earlier commit. The store
//! neither retries nor interprets what it stores.
//!
//! # Design
//! Throughput comes from group commit: the next group collects while one is being synced. A single writer needs no
//! locking. Checkpoints run after the callers have been answered, so no answer waits for one. A read waits for the sync
//! ahead of it, which is acceptable because no hot path reads.

mod alerts;
mod folder;
pub(crate) mod import;
mod inspect;
mod journal;
mod mark;
mod queue;
mod read;
mod schema;
#[cfg(test)]
mod tests;
mod upkeep;
mod write;
mod writer;

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use futures::{
    future::{BoxFuture, FutureExt, pending, ready},
    stream::BoxStream,
};
use tokio::sync::{oneshot, watch};

pub use self::inspect::{Inspection, inspect};
use self::{
    folder::{DATABASE_FILE, LockedStoreDir, MARKER_FILE},
    journal::SqliteJournal,
    mark::MarkerFile,
    queue::EmbeddedWriterQueue,
    writer::EmbeddedWriter,
};
use super::{
    AlertRow, Batch, CommitFuture, Entry, Fence, ObservedRow, Store, StoreError, StreamHead,
    StreamName, chunks::stream_in_chunks,
};

/// Opens the store in `dir`, and creates the directory if needed. `version` is this program's version. It is stored, so
/// that an older program can name the version that wrote data it cannot read.
///
/// Blocks for a few milliseconds. Dropping the store blocks until it has closed.
pub fn open_embedded(dir: &Path, version: &str) -> Result<Arc<dyn Store>, StoreError> {
    Ok(Arc::new(EmbeddedStore::open(dir, version, None)?))
}

/// Like [`open_embedded`], but limits the database to `pages_max` pages, to simulate a disk that fills up.
pub fn open_embedded_bounded(
    dir: &Path,
    version: &str,
    pages_max: u32,
) -> Result<Arc<dyn Store>, StoreError> {
    Ok(Arc::new(EmbeddedStore::open(dir, version, Some(pages_max))?))
}

/// How long closing waits for an unresponsive disk. A full queue is written in far less time. systemd and Kubernetes
/// wait longer before they kill the process, so it can still log what is not durable.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

struct EmbeddedStore {
    path: PathBuf,
    queue: Arc<EmbeddedWriterQueue>,
    writer: Mutex<Option<JoinHandle<()>>>,
    bytes: Arc<AtomicU64>,
    close_within: Duration,
    written_by: Option<String>,
}

impl EmbeddedStore {
    fn open(dir: &Path, version: &str, pages_max: Option<u32>) -> Result<Self, StoreError> {
        let failed =
            |source: io::Error| StoreError::Open { path: dir.into(), source: Arc::new(source) };
        let mut folder = LockedStoreDir::open(dir)?;
        let path = folder.file_path(DATABASE_FILE);
        let side = folder.file_path(MARKER_FILE);
        let known = mark::read_marker_file(&side).map_err(failed)?;
        // A database that has been used should have a marker file.
        let is_used = fs::metadata(&path).is_ok_and(|file| file.len() > 0);
        let lacks_mark = is_used && known.is_none();
        let opened = schema::open(&path, version, pages_max, known)?;
        if lacks_mark && !opened.predates_marks {
            tracing::warn!(file = %side.display(), last.seq = opened.seq,
                "The journal marker file is missing or damaged, so quorate cannot detect whether the latest journal \
                 entries were lost. The journal is assumed to be complete. Unless you deleted the file on purpose, \
                 compare the journal with a backup (`quorate store check`).");
        }
        let mark = MarkerFile::open(&side, opened.state).map_err(failed)?;
        folder.sync_directories().map_err(failed)?;
        folder.record_inodes().map_err(failed)?;
        let written_by = opened.written_by.clone();
        let bytes = Arc::new(AtomicU64::new(folder.size_on_disk()));
        let journal = SqliteJournal::new(opened, folder, mark, version);
        let queue = Arc::new(EmbeddedWriterQueue::new());
        let writer = EmbeddedWriter::new(Arc::clone(&queue), journal, Arc::clone(&bytes));
        let thread = thread::Builder::new().name("store".into());
        let thread = thread.spawn(move || writer.run_until_closed()).map_err(failed)?;
        let writer = Mutex::new(Some(thread));
        Ok(Self { path, queue, writer, bytes, close_within: CLOSE_TIMEOUT, written_by })
    }

    fn run_on_writer<T: Send + 'static>(
        &self,
        question: impl FnOnce(&mut SqliteJournal) -> Result<T, StoreError> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, StoreError>> {
        ask_writer(&self.queue, question)
    }
}

fn ask_writer<T: Send + 'static>(
    queue: &EmbeddedWriterQueue,
    question: impl FnOnce(&mut SqliteJournal) -> Result<T, StoreError> + Send + 'static,
) -> BoxFuture<'static, Result<T, StoreError>> {
    let (answer, asked) = oneshot::channel();
    // The caller may have stopped waiting.
    let question =
        Box::new(move |journal: &mut SqliteJournal| drop(answer.send(question(journal))));
    if let Err(error) = queue.enqueue_operation(question) {
        return ready(Err(error)).boxed();
    }
    let mut fatal = queue.subscribe_fatal_error();
    async move {
        tokio::select! {
            biased;
            answer = asked => answer.unwrap_or(Err(StoreError::Closed)),
            error = wait_until_broken(&mut fatal) => Err(error),
        }
    }
    .boxed()
}

/// Resolves once the store is broken.
async fn wait_until_broken(fatal: &mut watch::Receiver<Option<StoreError>>) -> StoreError {
    let error = fatal.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
    match error {
        Some(error) => error,
        // The store was dropped without breaking.
        None => pending().await,
    }
}

impl Store for EmbeddedStore {
    fn commit(&self, batch: Batch) -> CommitFuture {
        self.queue.commit(batch)
    }

    /// A claim that cannot be written still gets its token, so that quorate can start on a full disk. The directory's
    /// lock already excludes every other process, and the first append stores the token.
    fn claim(&self, stream: &StreamName) -> BoxFuture<'static, Result<Fence, StoreError>> {
        let (queue, stream) = (Arc::clone(&self.queue), stream.clone());
        let queued = queue.claim(stream.clone());
        async move {
            match async { queued?.await.unwrap_or(Err(StoreError::Closed)) }.await {
                Err(StoreError::Failed { .. }) => {
                    ask_writer(&queue, move |journal| journal.next_fence(&stream)).await
                }
                claimed => claimed,
            }
        }
        .boxed()
    }

    fn read(
        &self,
        stream: &StreamName,
        from: u64,
    ) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        let stream = stream.clone();
        self.run_on_writer(move |journal| journal.read(&stream, from))
    }

    fn read_at(
        &self,
        stream: &StreamName,
        ns: Vec<u64>,
    ) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        let stream = stream.clone();
        self.run_on_writer(move |journal| journal.read_at(&stream, &ns))
    }

    fn read_tails(&self) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        let after = |place: Option<(StreamName, u64)>| {
            self.run_on_writer(move |journal| journal.read_uncompacted_chunk(place.as_ref()))
        };
        stream_in_chunks(after, |entry| (entry.stream.clone(), entry.n))
    }

    fn streams(&self) -> BoxFuture<'_, Result<Vec<StreamHead>, StoreError>> {
        self.run_on_writer(|journal| journal.streams())
    }

    fn compact(
        &self,
        stream: &StreamName,
        upto: u64,
        fence: Fence,
        snapshot: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        let stream = stream.clone();
        self.run_on_writer(move |journal| journal.compact(&stream, upto, fence, &snapshot))
    }

    fn drop_entries(
        &self,
        stream: &StreamName,
        ns: Vec<u64>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        let stream = stream.clone();
        self.run_on_writer(move |journal| journal.drop_entries(&stream, &ns))
    }

    fn alert_rows(&self) -> BoxStream<'_, Result<Vec<AlertRow>, StoreError>> {
        let after = |id: Option<i64>| self.run_on_writer(move |journal| journal.alerts_after(id));
        stream_in_chunks(after, |row| row.id)
    }

    fn observed(&self) -> BoxFuture<'_, Result<Vec<ObservedRow>, StoreError>> {
        self.run_on_writer(|journal| journal.observed_rows())
    }

    fn heal(&self) {
        self.queue.enqueue_heal();
    }

    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn written_by(&self) -> Option<String> {
        self.written_by.clone()
    }

    fn fatal(&self) -> BoxFuture<'static, StoreError> {
        let mut fatal = self.queue.subscribe_fatal_error();
        async move { wait_until_broken(&mut fatal).await }.boxed()
    }

    fn close(&self) -> BoxFuture<'static, Result<(), StoreError>> {
        self.queue.close();
        if self.queue.has_writer_exited() {
            return ready(Ok(())).boxed();
        }
        let (queue, within) = (Arc::clone(&self.queue), self.close_within);
        let (answer, ended) = oneshot::channel();
        // Wait on a separate thread, so that a hung disk does not block a runtime worker.
        let thread = thread::Builder::new().name("store-close".into());
        let waits = thread.spawn(move || drop(answer.send(queue.wait_for_writer_exit(within))));
        async move {
            let unknown = |error: io::Error| StoreError::Unknown { source: Arc::new(error) };
            drop(waits.map_err(unknown)?);
            ended.await.unwrap_or(Ok(()))
        }
        .boxed()
    }
}

impl fmt::Debug for EmbeddedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Embedded").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Drop for EmbeddedStore {
    fn drop(&mut self) {
        self.queue.close();
        let writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner).take();
        if self.queue.wait_for_writer_exit(self.close_within).is_ok() {
            // A panic of the writer thread has already been printed.
            drop(writer.map(JoinHandle::join));
        }
    }
}

/// Whether `dir` already holds a database.
pub fn embedded_exists(dir: &Path) -> bool {
    dir.join(DATABASE_FILE).exists()
}
