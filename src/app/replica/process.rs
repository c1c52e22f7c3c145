//! The state that a replica keeps both as a standby and as a leader, and the behaviour that depends on its role.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use anyhow::{Context as _, bail};
use tokio::{net::TcpListener, sync::watch, task::spawn_blocking};

use super::{leader::Leadership, restart::Handover, shared::SharedDatabaseTables};
use crate::{
    app::{AppParts, Origin, VERSION},
    config::{Config, Postgres, WatchedConfigFiles, reload::digest},
};
use quorate_domain::{
    alert::labels::Matchers, base::id::ClusterName, inventory::Cluster, rules::Rules,
};
use quorate_engine::Handle;
use quorate_http::{
    auth::session::Sessions,
    replicas::{Fleet, Replica, ShardPlacement},
};
use quorate_store::{
    Store, memory,
    postgres::{Database, Lease},
};
use quorate_targets::epoch;

/// Overrides `store.postgres.advertise`, so that replicas can share one configuration file.
const ADVERTISE_ENV_VAR: &str = "QUORATE_ADVERTISE";

#[derive(Debug)]
pub(in crate::app) struct ReplicaProcess {
    /// This replica's id, which is new at every start.
    pub(in crate::app) id: String,
    /// Where other replicas reach this one.
    pub(in crate::app) address: String,
    pub(super) database: Database,
    pub(in crate::app) fleet: Arc<Fleet>,
    pub(in crate::app) sessions: Sessions,
    pub(super) is_isolated: AtomicBool,
    /// The shard's engine, once this process leads.
    pub(in crate::app) engine: OnceLock<Handle>,
    origin: Origin,
    loaded: watch::Sender<(Arc<Config>, Arc<Rules>)>,
    /// Both roles accept on this socket, so that a takeover refuses no connection.
    listener: watch::Sender<Option<std::net::TcpListener>>,
}

impl ReplicaProcess {
    pub(super) async fn new(
        origin: Origin,
        config: Config,
        rules: Rules,
        postgres: Postgres,
    ) -> anyhow::Result<Arc<Self>> {
        let listener = quorate_targets::net::listener::bind(config.listen).await?;
        let address = advertised_address(&postgres, listener.local_addr()?)?;
        let durability = postgres.options.durability.as_str();
        let hosts = postgres.options.url.hosts();
        quorate_targets::set_database_hosts(hosts.into_iter().map(|(host, _)| host));
        let database = Database::new(postgres.options, VERSION)?;
        if let Some(id) = Handover::from_env().and_then(|handover| handover.installation) {
            database.expect_installation(&id);
        }
        let placement = ShardPlacement::new(&config.clusters, digest(&config, &rules));
        Ok(Arc::new(Self {
            id: format!("{address}/{}", uuid::Uuid::now_v7()),
            address,
            fleet: Arc::new(Fleet::new(
                placement,
                durability,
                Arc::new(SharedDatabaseTables(database.clone())),
            )?),
            database,
            sessions: Sessions::for_replicas()?,
            is_isolated: AtomicBool::new(false),
            engine: OnceLock::new(),
            origin,
            loaded: watch::Sender::new((config.into(), rules.into())),
            listener: watch::Sender::new(Some(listener.into_std()?)),
        }))
    }

    /// The configuration in effect.
    pub(in crate::app) fn config(&self) -> Arc<Config> {
        self.loaded.borrow().0.clone()
    }

    pub(in crate::app) async fn publish_reloaded_config(
        self: Arc<Self>,
        config: Config,
        rules: Arc<Rules>,
    ) {
        let publish = move || {
            self.fleet
                .set_placement(ShardPlacement::new(&config.clusters, digest(&config, &rules)));
            self.loaded.send_replace((config.into(), rules));
        };
        spawn_blocking(publish).await.ok();
    }

    pub(in crate::app) fn listener(&self) -> std::io::Result<TcpListener> {
        let listener = self.listener.borrow();
        TcpListener::from_std(
            listener.as_ref().ok_or(std::io::ErrorKind::NotConnected)?.try_clone()?,
        )
    }

    /// Drops this handle to the socket. Only the running server then holds it, so connections are refused once that
    /// server stops.
    pub(super) fn close_listener(&self) {
        self.listener.send_replace(None);
    }
}

fn advertised_address(postgres: &Postgres, listen: SocketAddr) -> anyhow::Result<String> {
    let host = match std::env::var(ADVERTISE_ENV_VAR).ok().or_else(|| postgres.advertise.clone()) {
        Some(host) => host,
        None if listen.ip().is_unspecified() => {
            std::fs::read_to_string("/proc/sys/kernel/hostname")?.trim().to_owned()
        }
        None => listen.ip().to_string(),
    };
    Postgres::with_default_port(&host, listen.port()).with_context(|| {
        format!("cannot advertise {host:?}: set {ADVERTISE_ENV_VAR} to HOST or HOST:PORT")
    })
}

/// Fails if the configuration puts a cluster into a shard that does not hold its history.
pub(crate) fn check_shard_bindings(
    config: &Config,
    bindings: &BTreeMap<ClusterName, String>,
) -> anyhow::Result<()> {
    for cluster in &config.clusters {
        let (name, configured) = (&cluster.name, cluster.shard());
        if let Some(bound) = bindings.get(name).filter(|bound| *bound != configured) {
            bail!(
                "cluster {name} is configured for shard {configured}, but its history is in shard {bound}. \
                 Restore `shard: {bound}`, or stop all replicas and run `quorate store move`"
            );
        }
    }
    Ok(())
}

/// A leader if it has a lease, and otherwise a standby.
#[derive(Clone, Debug)]
pub(in crate::app) struct ReplicaRole {
    pub(in crate::app) process: Arc<ReplicaProcess>,
    pub(in crate::app) lease: Option<Lease>,
}

impl ReplicaRole {
    pub(in crate::app) fn owns(&self, cluster: &Cluster) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.shard() == cluster.shard())
    }

    /// The clusters of other shards.
    pub(in crate::app) fn foreign_clusters(&self, config: &Config) -> Vec<(ClusterName, Matchers)> {
        let foreign = config.clusters.iter().filter(|cluster| !self.owns(cluster));
        foreign.map(|cluster| (cluster.name.clone(), cluster.matches.clone())).collect()
    }

    pub(in crate::app) fn replica(&self) -> Replica {
        Replica {
            fleet: self.process.fleet.clone(),
            shard: self.lease.as_ref().map(|lease| lease.shard().to_owned()),
        }
    }

    /// Records in the database that this shard holds the history of its newly configured clusters. Fails if the
    /// configuration moves a cluster to another shard than the recorded one.
    pub(in crate::app) async fn bind_clusters_to_shard(
        &self,
        config: &Config,
    ) -> anyhow::Result<()> {
        check_shard_bindings(config, &self.process.database.cluster_shard_bindings().await?)?;
        let Some(lease) = &self.lease else { return Ok(()) };
        let own = config.clusters.iter().filter(|cluster| self.owns(cluster));
        let names: Vec<_> = own.map(|cluster| cluster.name.clone()).collect();
        check_shard_bindings(config, &lease.bind_clusters(&names).await?)
    }

    pub(super) async fn build_app_parts(&self) -> anyhow::Result<AppParts> {
        let (config, rules) = self.process.loaded.borrow().clone();
        let store: Arc<dyn Store> = match &self.lease {
            Some(lease) => {
                self.bind_clusters_to_shard(&config).await?;
                lease.open_store().await?
            }
            None => memory(),
        };
        let (role, origin) = (self.clone(), self.process.origin.clone());
        let assemble = move || {
            let sources = WatchedConfigFiles::from_config(origin.file.as_deref(), &config);
            AppParts::assemble(
                origin,
                sources,
                (*config).clone(),
                (*rules).clone(),
                store,
                |cluster| role.owns(cluster),
            )
        };
        Ok(spawn_blocking(assemble).await?)
    }

    /// Makes a leader's effects stop when its lease ends. Call it after recovery and before the engine runs.
    pub(in crate::app) async fn guard_effects_with_lease(
        &self,
        engine: &Handle,
    ) -> anyhow::Result<()> {
        if let Some(lease) = &self.lease {
            let installation = self.process.database.installation_id().await?;
            epoch::install_leader(Arc::new(Leadership::new(
                lease.clone(),
                installation,
                engine.clone(),
            )));
            self.process.engine.get_or_init(|| engine.clone());
        }
        Ok(())
    }
}
