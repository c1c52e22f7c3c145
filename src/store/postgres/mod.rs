//! The store on Postgres, and the state that replicas share.
//!
//! A replica creates a [`Database`], calls [`Database::migrate`], and polls a [`Standby`] until it gets the [`Lease`] of
//! a shard. [`Lease::open_store`] then returns that shard's [`crate::Store`].
//!
//! # Design
//! Every transaction is a single statement and leaves no session state. A paused client therefore holds no lock between
//! statements, and connection poolers can run in transaction mode. A replica uses three connections: one for its store,
//! one for its lease and one for shared state.

mod baseline;
mod connection;
mod copy;
mod endpoint;
mod error;
mod journal;
mod lease;
mod options;
mod queue;
mod read;
mod schema;
mod shards;
mod shared;
mod standby;
mod store;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

use std::sync::Arc;

pub use self::{
    baseline::BareWriter,
    copy::{Summary, copy_from_embedded, copy_to_embedded},
    error::Error,
    lease::Lease,
    options::{Durability, Options, Timing, Url},
    shards::{Shard, move_clusters},
    shared::{AuditRow, ExpiringSet, Replica},
    standby::Standby,
};
use self::{connection::Connection, endpoint::Endpoint};

/// One installation's database. Clones share a connection, which reconnects on demand.
#[derive(Clone, Debug)]
pub struct Database {
    endpoint: Arc<Endpoint>,
    shared: Arc<Connection>,
}

/// The result of [`Database::status`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// For example `15.14`.
    pub server_version: String,
    /// 0 until the schema is created.
    pub schema_version: u32,
    /// Why the server does not provide the configured durability. Checked only once the schema exists.
    pub durability_problem: Option<String>,
}

impl Database {
    /// Validates the options without connecting. `version` is this program's version.
    pub fn new(options: Options, version: &str) -> Result<Self, Error> {
        options.validate()?;
        let endpoint = Arc::new(Endpoint { options, version: version.to_owned() });
        Ok(Self { shared: Arc::new(Connection::new(&endpoint)), endpoint })
    }

    /// The options that this database was created with.
    pub fn options(&self) -> &Options {
        &self.endpoint.options
    }

    /// Creates or upgrades the schema. Several replicas can do so at once.
    pub async fn migrate(&self) -> Result<(), Error> {
        schema::migrate(&self.shared, schema::MIGRATIONS, &self.endpoint.version).await
    }

    /// Checks the connection, the schema version and the server's settings. Writes nothing.
    pub async fn status(&self) -> Result<Status, Error> {
        let schema_version = schema::version(&self.shared, schema::MIGRATIONS).await?;
        let server_version = self.shared.value("SHOW server_version", &[]).await?;
        let mut durability_problem = None;
        if schema_version > 0 {
            let mode = self.options().durability.as_str();
            durability_problem =
                self.shared.value("SELECT @.durability_problem($1)", &[&mode]).await?;
        }
        Ok(Status { server_version, schema_version, durability_problem })
    }
}
