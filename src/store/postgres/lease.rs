//! The lease of a shard: its renewal, its deadline, and statements that only the holder may run.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_postgres::Row;

use super::{
    Database, Durability, Error,
    connection::{PostgresConnection, TypedSqlParam, get_column},
    durability::confirm_replicated,
};

const RENEWAL_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Timers stop while the machine is suspended, so the deadline is checked at least this often.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Time since boot. Unlike `Instant`, it includes the time that the machine was suspended.
pub(super) fn boot_time() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("the boot clock is not negative")
}

/// The right to act for one shard. It is renewed in the background until it ends or its last clone is dropped.
/// A lease that has ended never becomes valid again.
#[derive(Clone, Debug)]
pub struct Lease(Arc<ShardLeaseInner>);

/// The outcome of a successful acquisition. Times are on the boot clock.
#[derive(Debug)]
pub(super) struct LeaseGrant {
    pub(super) shard: String,
    pub(super) epoch: u64,
    /// When the request that acquired the lease was sent. The lease's validity counts from here.
    pub(super) sent_at: Duration,
    /// When runs may start. After a takeover, the former holder's agents need time to stop.
    pub(super) runs_from: Duration,
}

#[derive(Debug)]
struct ShardLeaseInner {
    database: Database,
    connection: Arc<PostgresConnection>,
    grant: LeaseGrant,
    /// The deadline on the boot clock, or why the lease ended.
    state: watch::Sender<Result<Duration, Error>>,
    /// The highest commit counter that the database has confirmed.
    confirmed: AtomicU64,
    notifications_revision: AtomicI64,
}

impl Lease {
    pub(super) fn start(
        database: Database,
        connection: Arc<PostgresConnection>,
        grant: LeaseGrant,
    ) -> Self {
        let timing = database.options().timing;
        let state = watch::Sender::new(Ok(grant.sent_at + timing.valid_for));
        let (confirmed, notifications_revision) = Default::default();
        let inner = Arc::new(ShardLeaseInner {
            database,
            connection,
            grant,
            state,
            confirmed,
            notifications_revision,
        });
        tokio::spawn(keep_renewing(Arc::downgrade(&inner), timing.renew_every));
        Self(inner)
    }

    pub fn shard(&self) -> &str {
        &self.0.grant.shard
    }

    /// Higher than the epoch of every earlier holder.
    pub fn epoch(&self) -> u64 {
        self.0.grant.epoch
    }

    pub fn database(&self) -> &Database {
        &self.0.database
    }

    /// How much longer runs must wait, because a recent holder of the lease did not release it, and the agents that it
    /// started on remote hosts may still be acting.
    pub fn run_delay(&self) -> Duration {
        self.0.grant.runs_from.saturating_sub(boot_time())
    }

    /// The time until the deadline, or why the lease ended. Does no I/O; call it right before each mutating request.
    pub fn check(&self) -> Result<Duration, Error> {
        let deadline = self.0.state.borrow().clone()?;
        deadline.checked_sub(boot_time()).ok_or_else(|| {
            self.update_deadline(Err(Error::Expired));
            Error::Expired
        })
    }

    /// Waits until the lease ends, and returns the reason.
    pub async fn wait_until_ended(&self) -> Error {
        let mut state = self.0.state.subscribe();
        loop {
            match self.check() {
                Ok(left) => drop(timeout(left.min(DEADLINE_CHECK_INTERVAL), state.changed()).await),
                Err(reason) => return reason,
            }
        }
    }

    /// Lets a standby take over at once. Stop all effects and close the store first.
    /// The lease ends even if the database cannot be reached.
    pub async fn release(&self) -> Result<(), Error> {
        self.check()?;
        self.update_deadline(Err(Error::Released));
        let sql = "UPDATE @.shard SET holder = NULL, confirmed = greatest(confirmed, $3) WHERE name = $1 AND epoch = $2";
        let confirmed = self.confirmed_commits().cast_signed();
        self.0
            .connection
            .query(sql, &[&self.shard(), &self.epoch().cast_signed(), &confirmed])
            .await
            .map(drop)
    }

    /// Records that this replica is about to give up the shard so that another can take over. Returns false if that was
    /// already done within `interval`, which limits how often the shard moves.
    pub async fn try_reserve_handover(&self, interval: Duration) -> Result<bool, Error> {
        let sql = "UPDATE @.shard SET yielded_at = now() WHERE name = (SELECT name FROM @.fence($1, $2, $3))
            AND yielded_at <= now() - make_interval(secs => $4) RETURNING true";
        Ok(!self.query_shared(sql, &[&interval.as_secs_f64()]).await?.is_empty())
    }

    /// Resets [`super::Shard::rolled_back`] once the holder has paused the shard's clusters.
    pub async fn clear_rollback(&self) -> Result<(), Error> {
        let sql = "UPDATE @.shard SET rolled_back = false WHERE name = (SELECT name FROM @.fence($1, $2, $3))";
        self.query_shared(sql, &[]).await.map(drop)
    }

    /// The shard's notification state, as last saved by any holder.
    pub async fn load_notifications(&self) -> Result<Option<Vec<u8>>, Error> {
        let sql = "SELECT body FROM @.notifications WHERE shard = $1";
        let rows = self.database().shared.query(sql, &[&self.shard()]).await?;
        rows.first().map(|row| get_column(row, 0)).transpose()
    }

    /// Replaces the notification state. A save that timed out cannot overwrite a later one.
    pub async fn save_notifications(&self, state: &[u8]) -> Result<(), Error> {
        let revision = self.0.notifications_revision.fetch_add(1, Ordering::SeqCst);
        let sql = "INSERT INTO @.notifications AS saved SELECT name, epoch, $4, $5 FROM @.fence($1, $2, $3)
            ON CONFLICT (shard) DO UPDATE SET epoch = $2, revision = $4, body = $5
            WHERE (saved.epoch, saved.revision) < ($2, $4)";
        self.query_shared(sql, &[&revision, &state]).await.map(drop)
    }

    pub(super) async fn query_shared(
        &self,
        sql: &str,
        params: &[&dyn TypedSqlParam],
    ) -> Result<Vec<Row>, Error> {
        self.query(&self.database().shared, sql, params, Duration::ZERO).await
    }

    /// Runs a statement that only the lease's holder may run. `$1` to `$3` are set to the shard, the lease's epoch and
    /// the number of confirmed commits. The statement must pass them to the SQL function `fence`, which fails if the
    /// lease has ended or the database has lost commits. `params` start at `$4`.
    pub(super) async fn query(
        &self,
        connection: &PostgresConnection,
        sql: &str,
        params: &[&dyn TypedSqlParam],
        extra: Duration,
    ) -> Result<Vec<Row>, Error> {
        self.check()?;
        let (shard, epoch) = (self.shard(), self.epoch().cast_signed());
        let confirmed = self.confirmed_commits().cast_signed();
        let mut all: Vec<&dyn TypedSqlParam> = vec![&shard, &epoch, &confirmed];
        all.extend_from_slice(params);
        let sent_at = Instant::now();
        let result = connection.query_slow(sql, &all, extra).await;
        // If the database has lost confirmed commits, record that now for the lease's next holder. The code below ends
        // the lease, which makes this process exit.
        if matches!(result, Err(Error::RolledBack))
            && let Err(error) = super::shards::record_rollback(connection, shard).await
        {
            tracing::error!(shard, %error, "cannot record that the database has lost commits");
        }
        if let Err(reason @ (Error::Fenced | Error::RolledBack)) = &result {
            self.update_deadline(Err(reason.clone()));
        }
        if result.is_ok() && self.database().options().durability == Durability::Synchronous {
            confirm_replicated(connection, sent_at).await?;
        }
        result
    }

    /// The highest commit counter that the database has confirmed to this holder.
    pub fn confirmed_commits(&self) -> u64 {
        self.0.confirmed.load(Ordering::SeqCst)
    }

    pub(super) fn record_confirmed_commits(&self, commits: u64) {
        self.0.confirmed.fetch_max(commits, Ordering::SeqCst);
    }

    /// Sets a new deadline or ends the lease, unless it has already ended.
    pub(super) fn update_deadline(&self, next: Result<Duration, Error>) {
        self.0.state.send_modify(|state| {
            if let Ok(deadline) = state {
                *state = if boot_time() > *deadline { Err(Error::Expired) } else { next };
            }
        });
    }
}

async fn keep_renewing(lease: Weak<ShardLeaseInner>, every: Duration) {
    let (mut pause, mut is_failing) = (every, false);
    loop {
        sleep(pause).await;
        let Some(lease) = lease.upgrade().map(Lease) else { return };
        let sent_at = boot_time();
        let result = lease
            .query(&lease.0.connection, "SELECT @.renew($1, $2, $3)", &[], Duration::ZERO)
            .await;
        if lease.check().is_err() {
            return;
        }
        match &result {
            Ok(_) => {
                lease.update_deadline(Ok(sent_at + lease.database().options().timing.valid_for));
            }
            Err(_) if is_failing => {}
            Err(error) => {
                tracing::warn!(shard = lease.shard(), %error, "cannot renew the lease; retrying");
            }
        }
        is_failing = result.is_err();
        pause = if is_failing {
            RENEWAL_RETRY_DELAY
        } else {
            (sent_at + every).saturating_sub(boot_time())
        };
    }
}
