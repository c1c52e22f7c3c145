//! The store on Postgres, and the state that replicas share.
//!
//! A replica creates a [`Database`], calls [`Database::migrate`], and polls a [`Standby`] until it gets the [`Lease`]
//! of a shard. [`Lease::open_store`] then returns that shard's [`crate::Store`].
//!
//! # Design
//! Every transaction is a single statement and leaves no session state. A paused client therefore holds no lock between
//! statements, and connection poolers can run in transaction mode. A replica uses three connections: one for its store,
//! one for its lease and one for shared state.

mod baseline;
mod connection;
mod copy;
mod durability;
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
mod verifier;
mod writer;

use std::sync::{Arc, OnceLock};

pub use self::{
    baseline::BaselineWriter,
    copy::{StoreContentSummary, copy_from_embedded, copy_to_embedded},
    error::Error,
    lease::Lease,
    options::{Durability, LeaseTiming, Options, Url},
    shards::{Shard, move_clusters},
    shared::{AuditRow, ExpiringSet, ReplicaRegistration},
    standby::Standby,
};
use self::{connection::PostgresConnection, endpoint::PostgresEndpoint};

/// One installation's database. Clones share a connection, which reconnects on demand.
#[derive(Clone, Debug)]
pub struct Database {
    endpoint: Arc<PostgresEndpoint>,
    shared: Arc<PostgresConnection>,
}

/// The result of [`Database::status`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseStatus {
    /// For example `15.14`.
    pub server_version: String,
    /// 0 until the schema is created.
    pub schema_version: u32,
    /// Why the server does not provide the configured durability.
    pub durability_problem: Option<String>,
}

impl Database {
    /// Validates the options without connecting. `version` is this program's version.
    pub fn new(options: Options, version: &str) -> Result<Self, Error> {
        options.validate()?;
        let endpoint = Arc::new(PostgresEndpoint {
            options,
            version: version.to_owned(),
            installation: OnceLock::new(),
        });
        Ok(Self { shared: Arc::new(PostgresConnection::new(&endpoint)), endpoint })
    }

    /// The options that this database was created with.
    pub fn options(&self) -> &Options {
        &self.endpoint.options
    }

    /// Creates or upgrades the schema. Several replicas can do so at once.
    ///
    /// From then on this handle accepts only a schema with the same installation id, and never creates the schema
    /// again.
    pub async fn migrate(&self) -> Result<(), Error> {
        schema::migrate(&self.shared, schema::MIGRATIONS, &self.endpoint.version).await?;
        self.expect_installation(&self.installation_id().await?);
        Ok(())
    }

    /// Accepts only the schema with this installation id from now on, such as the one that this process used before it
    /// restarted. Does nothing if an id is already set.
    pub fn expect_installation(&self, id: &str) {
        self.endpoint.installation.get_or_init(|| id.to_owned());
    }

    /// The only installation that this handle accepts.
    pub fn expected_installation(&self) -> Option<&str> {
        self.shared.installation()
    }

    /// Checks the connection, the schema and the server's settings. Writes nothing.
    pub async fn status(&self) -> Result<DatabaseStatus, Error> {
        let schema_version = schema::version(&self.shared, schema::MIGRATIONS).await?;
        let server_version = self.shared.query_scalar("SHOW server_version", &[]).await?;
        let durability_problem =
            durability::durability_shortfall(&self.shared, self.options().durability).await?;
        Ok(DatabaseStatus { server_version, schema_version, durability_problem })
    }

    /// Like [`Self::status`], but fails for anything that would keep a new replica from writing.
    pub async fn preflight(&self) -> Result<DatabaseStatus, Error> {
        let (status, Options { schema, durability, .. }) = (self.status().await?, self.options());
        if let Some(problem) = status.durability_problem {
            return Err(Error::NotDurable(problem));
        }
        let has_standby = "SELECT EXISTS (SELECT FROM pg_stat_replication)";
        if *durability == Durability::Synchronous
            && !self.shared.query_scalar::<bool>(has_standby, &[]).await?
        {
            let problem = "no standby is connected, so every commit waits. Start one";
            return Err(Error::NotDurable(problem.into()));
        }
        let may_create =
            "SELECT coalesce(has_schema_privilege(to_regnamespace(quote_ident($1))::oid, 'CREATE'),
            has_database_privilege(current_database(), 'CREATE'))";
        if status.schema_version == 0
            && !self.shared.query_scalar::<bool>(may_create, &[schema]).await?
        {
            return Err(Error::Invalid(format!(
                "the role cannot create schema {schema} and its tables. Grant it CREATE on the database or the schema"
            )));
        }
        if status.schema_version > 0 {
            self.installation_id().await?;
        }
        Ok(status)
    }
}
