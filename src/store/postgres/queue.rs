//! The bounded queue in front of the writer task. After a failed write it refuses all writes until it is healed.

use std::{
    collections::VecDeque,
    io, mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures::future::BoxFuture;
use tokio::sync::{Notify, oneshot};

use super::journal::Journal;
use crate::{Batch, Committed, Fence, QUEUED_MAX, StoreError, StreamName};

/// A group ends at this size, because lease renewals wait for its row lock. A single batch is never split.
const GROUP_BYTES: usize = 4 << 20;

pub(super) type Reply<T> = oneshot::Sender<Result<T, StoreError>>;

/// A write that can share a transaction with others.
pub(super) enum Write {
    Batch(Batch, Reply<Committed>),
    Claim(StreamName, Reply<Fence>),
}

impl Write {
    pub(super) fn refuse(self, error: &StoreError) {
        match self {
            Self::Batch(_, reply) => drop(reply.send(Err(error.clone()))),
            Self::Claim(_, reply) => drop(reply.send(Err(error.clone()))),
        }
    }

    fn bytes(&self) -> usize {
        let Self::Batch(batch, _) = self else { return 0 };
        let entries =
            batch.appends.iter().flat_map(|append| &append.entries).map(|entry| entry.body.len());
        let alerts = batch.alerts.iter().map(|row| row.body.as_ref().map_or(0, Vec::len));
        entries.chain(alerts).chain(batch.observed.iter().map(|row| row.body.len())).sum()
    }
}

/// Runs alone, with the journal or with the reason why it is refused.
pub(super) type Task =
    Box<dyn for<'j> FnOnce(Result<&'j mut Journal, StoreError>) -> BoxFuture<'j, ()> + Send>;

pub(super) enum Job {
    Group {
        writes: Vec<Write>,
        bytes: usize,
    },
    Read(Task),
    /// Compaction or deletion. Its failure does not stop other writes.
    Maintain(Task),
    Refuse(Task, StoreError),
}

impl Job {
    fn requests(&self) -> usize {
        if let Self::Group { writes, .. } = self { writes.len() } else { 1 }
    }
}

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    requests: usize,
    failed: Option<StoreError>,
    is_closed: bool,
}

impl State {
    fn admit(&mut self, is_write: bool) -> Result<(), StoreError> {
        if self.is_closed {
            return Err(StoreError::Closed);
        }
        if is_write && let Some(error) = &self.failed {
            return Err(error.clone());
        }
        if self.requests >= QUEUED_MAX {
            let source = Arc::new(io::Error::other(format!(
                "{QUEUED_MAX} requests are already waiting for PostgreSQL"
            )));
            return Err(if is_write {
                self.failed.insert(StoreError::Failed { source }).clone()
            } else {
                StoreError::Read { source }
            });
        }
        self.requests += 1;
        Ok(())
    }
}

impl Queue {
    pub(super) fn write(&self, write: Write) {
        let size = write.bytes();
        let mut state = self.state();
        if let Err(error) = state.admit(true) {
            return write.refuse(&error);
        }
        match state.jobs.back_mut() {
            Some(Job::Group { writes, bytes }) if *bytes < GROUP_BYTES => {
                writes.push(write);
                *bytes += size;
            }
            _ => state.jobs.push_back(Job::Group { writes: vec![write], bytes: size }),
        }
        self.changed.notify_one();
    }

    pub(super) fn push(&self, job: Job) -> Result<(), StoreError> {
        let mut state = self.state();
        state.admit(!matches!(job, Job::Read(_)))?;
        state.jobs.push_back(job);
        self.changed.notify_one();
        Ok(())
    }

    /// The next job, or `None` once the queue is closed and empty.
    pub(super) async fn pop(&self) -> Option<Job> {
        loop {
            {
                let mut state = self.state();
                if let Some(job) = state.jobs.pop_front() {
                    state.requests -= job.requests();
                    return Some(job);
                }
                if state.is_closed {
                    return None;
                }
            }
            self.changed.notified().await;
        }
    }

    /// Refuses queued and future writes, since they may depend on the write that failed.
    pub(super) fn fail(&self, error: &StoreError) {
        let mut state = self.state();
        state.failed = Some(error.clone());
        for job in mem::take(&mut state.jobs) {
            match job {
                Job::Group { writes, .. } => {
                    for write in writes {
                        write.refuse(error);
                    }
                }
                Job::Maintain(task) => state.jobs.push_back(Job::Refuse(task, error.clone())),
                Job::Read(_) | Job::Refuse(..) => state.jobs.push_back(job),
            }
        }
        state.requests = state.jobs.len();
    }

    pub(super) fn heal(&self) {
        self.state().failed = None;
    }

    pub(super) fn close(&self) {
        self.state().is_closed = true;
        self.changed.notify_one();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
