//! Writes to one shard's tables.
//!
//! Stream positions are cached, so batches are validated without a round trip. The cache cannot go stale unnoticed: the
//! database accepts a write only if the shard's commit counter still has the cached value.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Error, Lease,
    connection::{Connection, Param, get, number, only},
    read::stream_name,
};
use crate::{
    Fence, StreamName,
    changes::{Changes, Head},
};

pub(super) struct Journal {
    pub(super) lease: Lease,
    pub(super) connection: Connection,
    pub(super) heads: BTreeMap<StreamName, Head>,
    pub(super) seq: u64,
    pub(super) written_by: Option<String>,
    pub(super) is_importing: bool,
    commits: u64,
    /// False while the outcome of a write is not known.
    is_settled: bool,
}

impl Journal {
    pub(super) async fn open(lease: &Lease) -> Result<Self, Error> {
        let mut journal = Self {
            lease: lease.clone(),
            connection: Connection::new(&lease.database().endpoint),
            heads: BTreeMap::new(),
            seq: 0,
            written_by: None,
            is_importing: false,
            commits: 0,
            is_settled: false,
        };
        journal.settle().await?;
        Ok(journal)
    }

    /// Makes the outcome of a failed write final and reloads the cache. Must precede every read and write.
    pub(super) async fn settle(&mut self) -> Result<(), Error> {
        self.lease.check()?;
        if self.is_settled {
            return Ok(());
        }
        let sql = "SELECT commits, seq, written_by, importing FROM @.settle($1, $2, $3)";
        let rows = self.lease.query(&self.connection, sql, &[], Duration::ZERO).await?;
        let row = only(&rows)?;
        (self.commits, self.seq) = (number(row, 0)?, number(row, 1)?);
        (self.written_by, self.is_importing) = (get(row, 2)?, get(row, 3)?);
        self.lease.confirm(self.commits);
        let sql = "SELECT stream, n, fence, compacted FROM @.head WHERE shard = $1";
        let heads = self.select(sql, &[], |row| {
            let head = Head {
                n: number(row, 1)?,
                fence: Fence(number(row, 2)?),
                compacted: number(row, 3)?,
            };
            Ok((stream_name(row)?, head))
        });
        self.heads = heads.await?.into_iter().collect();
        self.is_settled = true;
        Ok(())
    }

    pub(super) async fn write(&mut self, changes: Changes) -> Result<(), Error> {
        if changes.rows() == 0 && changes.seq == self.seq {
            return Ok(());
        }
        self.is_settled = false;
        self.send(&changes).await?;
        self.commits += 1;
        self.lease.confirm(self.commits);
        self.seq = changes.seq;
        self.heads.extend(changes.heads);
        self.is_settled = true;
        Ok(())
    }

    async fn send(&self, changes: &Changes) -> Result<(), Error> {
        let Changes { seq, entries, heads, snapshots, alerts, observed } = changes;
        let (mut alert_ids, mut alert_bodies, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for (id, body) in alerts {
            if let Some(body) = body {
                alert_ids.push(*id);
                alert_bodies.push(body.as_slice());
            } else {
                deleted.push(*id);
            }
        }
        let params: [&dyn Param; _] = [
            &self.commits.cast_signed(),
            &seq.cast_signed(),
            &self.lease.database().endpoint.version,
            &column(entries, |entry| entry.stream.to_string()),
            &column(entries, |entry| entry.n.cast_signed()),
            &column(entries, |entry| entry.seq.cast_signed()),
            &column(entries, |entry| entry.fence.0.cast_signed()),
            &column(entries, |entry| entry.kind.as_str()),
            &column(entries, |entry| i64::from(entry.ver)),
            &column(entries, |entry| entry.at.0),
            &column(entries, |entry| entry.body.as_bytes()),
            &column(heads.keys(), ToString::to_string),
            &column(heads.values(), |head| head.n.cast_signed()),
            &column(heads.values(), |head| head.fence.0.cast_signed()),
            &column(heads.values(), |head| head.compacted.cast_signed()),
            &column(snapshots.keys(), ToString::to_string),
            &column(snapshots.values(), Vec::as_slice),
            &alert_ids,
            &alert_bodies,
            &deleted,
            &column(observed.keys(), ToString::to_string),
            &column(observed.values(), String::as_bytes),
        ];
        let sql = "SELECT @.write($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19,
            $20, $21, $22, $23, $24, $25)";
        // One more second for each megabyte.
        let extra = Duration::from_secs((changes.bytes() >> 20) as u64);
        self.lease.query(&self.connection, sql, &params, extra).await.map(drop)
    }

    /// Positions are never reused, so a deletion that arrives late is harmless and needs no commit counter.
    pub(super) async fn drop_entries(&self, stream: &StreamName, ns: &[u64]) -> Result<(), Error> {
        let sql = "DELETE FROM @.journal WHERE shard = (SELECT name FROM @.fence($1, $2, $3))
            AND stream = $4 AND n = ANY ($5) AND n < $6";
        let end = self.heads.get(stream).map_or(0, |head| head.n).cast_signed();
        let params: [&dyn Param; _] = [&stream.to_string(), &column(ns, |n| n.cast_signed()), &end];
        self.lease.query(&self.connection, sql, &params, Duration::ZERO).await.map(drop)
    }
}

pub(super) fn column<R, T>(rows: impl IntoIterator<Item = R>, value: impl FnMut(R) -> T) -> Vec<T> {
    rows.into_iter().map(value).collect()
}
