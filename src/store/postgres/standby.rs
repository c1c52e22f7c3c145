//! Watches leases, and acquires one that was released or is no longer renewed.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    Database, Error, Lease, Shard,
    connection::{PostgresConnection, TypedSqlParam, u64_column},
    lease::{LeaseGrant, boot_time},
    schema, shards,
};

/// A replica's state while it waits to acquire a shard's lease. Reuse it across database outages, because it tracks how
/// long each lease has gone without renewal, which decides when a takeover is allowed.
#[derive(Debug)]
pub struct Standby {
    database: Database,
    connection: Arc<PostgresConnection>,
    replica: String,
    /// Each shard's last state, and when its latest renewal was first seen.
    seen: BTreeMap<String, (Shard, Instant)>,
}

impl Database {
    /// A candidate that acquires leases under the id `replica`.
    pub fn standby(&self, replica: &str) -> Standby {
        let connection = Arc::new(PostgresConnection::new(&self.endpoint));
        Standby {
            database: self.clone(),
            connection,
            replica: replica.to_owned(),
            seen: BTreeMap::new(),
        }
    }

    /// Acquires a shard's lease for maintenance. If the holder has crashed, waits until the lease can be taken over. If
    /// the holder is still running, fails with [`Error::Held`].
    pub async fn acquire_idle(&self, shard: &str, holder: &str) -> Result<Lease, Error> {
        let mut standby = self.standby(holder);
        let mut first = None;
        loop {
            if let Some(lease) = standby.try_acquire(&[shard]).await? {
                return Ok(lease);
            }
            if let Some((Shard { holder: Some(holder), .. }, since)) = standby.seen.get(shard)
                && *first.get_or_insert(*since) != *since
            {
                return Err(Error::Held { shard: shard.to_owned(), holder: holder.clone() });
            }
            tokio::time::sleep(Standby::POLL_EVERY).await;
        }
    }
}

impl Standby {
    /// How often to call [`Self::try_acquire`].
    pub const POLL_EVERY: Duration = Duration::from_millis(250);

    /// Sets the number of commits to `shard` that the database had confirmed before this process restarted. If the next
    /// poll finds fewer, it records that the database has lost commits.
    pub fn expect_commits(&mut self, shard: &str, confirmed: u64) {
        let before = Shard { name: shard.to_owned(), confirmed, ..Shard::default() };
        self.seen.insert(shard.to_owned(), (before, Instant::now()));
    }

    /// Acquires the first of `shards` that is new, released, or past its takeover delay.
    pub async fn try_acquire(&mut self, shards: &[&str]) -> Result<Option<Lease>, Error> {
        self.observe_shards(shards).await?;
        for name in shards {
            let (shard, since) = &self.seen[*name];
            let is_stale = since.elapsed() >= self.database.options().timing.take_over_after;
            if (shard.holder.is_none() || is_stale)
                && let Some(lease) = self.acquire(shard, is_stale).await?
            {
                return Ok(Some(lease));
            }
        }
        Ok(None)
    }

    async fn observe_shards(&mut self, names: &[&str]) -> Result<(), Error> {
        let stored = shards::list(&self.connection).await?;
        for &name in names {
            let shard = stored.iter().find(|shard| shard.name == name).cloned();
            let shard =
                shard.unwrap_or_else(|| Shard { name: name.to_owned(), ..Shard::default() });
            let mut since = Instant::now();
            if let Some((before, first_seen)) = self.seen.get(name) {
                if shard.commits < before.confirmed {
                    shards::record_rollback(&self.connection, name).await?;
                } else if (shard.epoch, shard.renewals) == (before.epoch, before.renewals) {
                    since = *first_seen;
                }
            }
            self.seen.insert(name.to_owned(), (shard, since));
        }
        Ok(())
    }

    async fn acquire(&self, shard: &Shard, is_stale: bool) -> Result<Option<Lease>, Error> {
        // The schema may have been migrated or dropped since this replica started.
        schema::version(&self.connection, schema::MIGRATIONS).await?;
        let options = self.database.options();
        let sql =
            "SELECT epoch, @.millis_since(taken_over_at) FROM @.acquire($1, $2, $3, $4, $5, $6)";
        let [epoch, renewals] = [shard.epoch, shard.renewals].map(u64::cast_signed);
        let params: [&dyn TypedSqlParam; _] = [
            &shard.name,
            &epoch,
            &renewals,
            &self.replica,
            &options.durability.as_str(),
            &is_stale,
        ];
        let sent_at = boot_time();
        let rows = self.connection.query(sql, &params).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let since_takeover = Duration::from_millis(u64_column(row, 1)?);
        let runs_from = boot_time() + options.timing.run_delay.saturating_sub(since_takeover);
        let grant = LeaseGrant {
            shard: shard.name.clone(),
            epoch: u64_column(row, 0)?,
            sent_at,
            runs_from,
        };
        Ok(Some(Lease::start(self.database.clone(), Arc::clone(&self.connection), grant)))
    }
}
