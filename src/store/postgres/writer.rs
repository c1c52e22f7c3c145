//! The task that owns a shard's journal. It commits queued batches in groups and runs reads between them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use super::{
    Error,
    journal::Journal,
    queue::{Job, Queue, Reply, Write},
};
use crate::{
    Batch, Committed, Entry, Fence, NewEntry, StoreError, StreamName,
    changes::{Changes, Head},
    position::judge,
};

const MEASURE_EVERY: Duration = Duration::from_mins(1);

pub(super) async fn run(mut journal: Journal, queue: Arc<Queue>, bytes: Arc<AtomicU64>) {
    let mut measured_at = Instant::now();
    while let Some(job) = queue.pop().await {
        match job {
            Job::Group { writes, .. } => commit(&mut journal, &queue, writes).await,
            Job::Read(task) => {
                let settled = journal.settle().await.map_err(Error::into_read_error);
                task(settled.and(Ok(&mut journal))).await;
            }
            Job::Maintain(task) => {
                let settled = journal.settle().await.map_err(Error::not_written);
                task(settled.and(Ok(&mut journal))).await;
            }
            Job::Refuse(task, error) => task(Err(error)).await,
        }
        if measured_at.elapsed() >= MEASURE_EVERY {
            measured_at = Instant::now();
            if let Ok(size) = journal.bytes().await {
                bytes.store(size, Ordering::Relaxed);
            }
        }
    }
}

/// A reply that is held back until its group is durable.
enum Staged {
    Batch(Reply<Committed>, Result<Committed, StoreError>),
    Claim(Reply<Fence>, Fence),
}

/// The queue learns of a failure before any caller does, so a caller's `heal` cannot come too early.
async fn commit(journal: &mut Journal, queue: &Queue, writes: Vec<Write>) {
    if let Err(error) = journal.settle().await.map_err(Error::not_written) {
        queue.fail(&error);
        for write in writes {
            write.refuse(&error);
        }
        return;
    }
    let mut group = Group { stored: &journal.heads, changes: Changes::at(journal.seq) };
    let staged: Vec<_> = writes
        .into_iter()
        .map(|write| match write {
            Write::Batch(batch, reply) => Staged::Batch(reply, group.add(batch)),
            Write::Claim(stream, reply) => Staged::Claim(reply, group.claim(stream)),
        })
        .collect();
    let changes = group.changes;
    let written = journal.write(changes).await.map_err(|error| {
        queue.fail(&error.clone().not_written());
        error.into_write_error()
    });
    for staged in staged {
        match staged {
            Staged::Batch(reply, result) => drop(reply.send(written.clone().and(result))),
            Staged::Claim(reply, fence) => drop(reply.send(written.clone().and(Ok(fence)))),
        }
    }
}

struct Group<'j> {
    stored: &'j BTreeMap<StreamName, Head>,
    changes: Changes,
}

impl Group<'_> {
    fn head(&self, stream: &StreamName) -> Head {
        self.changes
            .heads
            .get(stream)
            .or_else(|| self.stored.get(stream))
            .copied()
            .unwrap_or_default()
    }

    fn claim(&mut self, stream: StreamName) -> Fence {
        let mut head = self.head(&stream);
        head.fence = head.fence.next();
        self.changes.heads.insert(stream, head);
        head.fence
    }

    /// Adds the whole batch, or nothing if one of its appends is refused.
    fn add(&mut self, batch: Batch) -> Result<Committed, StoreError> {
        let mut heads = BTreeMap::new();
        for append in &batch.appends {
            let head =
                heads.entry(append.stream.clone()).or_insert_with(|| self.head(&append.stream));
            judge(&append.stream, (append.expected_n, append.fence), (head.n, head.fence))?;
            head.n += append.entries.len() as u64;
            head.fence = append.fence;
        }
        let changes = &mut self.changes;
        changes.heads.extend(heads);
        for append in batch.appends {
            for (n, NewEntry { kind, ver, at, body }) in (append.expected_n..).zip(append.entries) {
                changes.seq += 1;
                let (seq, stream, fence) = (changes.seq, append.stream.clone(), append.fence);
                changes.entries.push(Entry {
                    seq,
                    stream,
                    n,
                    fence,
                    kind: kind.into(),
                    ver,
                    at,
                    body,
                });
            }
        }
        changes.alerts.extend(batch.alerts.into_iter().map(|row| (row.id, row.body)));
        changes.observed.extend(batch.observed.into_iter().map(|row| (row.cluster, row.body)));
        Ok(Committed { last_seq: changes.seq })
    }
}
