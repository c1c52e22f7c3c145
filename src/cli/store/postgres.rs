//! `store copy` and `store move`, which work on the database while no replica runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use clap::{ArgGroup, Args};

use crate::{
    app::VERSION,
    cli::{CliError, out::CliOutput},
    config::{self, Config, builtin},
};
use quorate_domain::{
    alert::Alert,
    base::{
        id::ClusterName,
        text::{count, list},
        time::Time,
    },
    incident::owners::{ClusterMatcherIndex, Owner},
    inventory::DEFAULT_SHARD,
    rules::yaml::read::NamingConvention,
};
use quorate_engine::replay_all_streams;
use quorate_http::audit;
use quorate_notify::OPEN_NOTIFICATIONS_FILE;
use quorate_store::{
    Store,
    postgres::{
        Database, Lease, StoreContentSummary, copy_from_embedded, copy_to_embedded, move_clusters,
    },
};
use quorate_targets::dispatch::catalogue::catalogue;

const AUDIT_PAGE_SIZE: u32 = 1000;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("direction").required(true)))]
pub(crate) struct StoreCopyArgs {
    /// The configuration file that has `store.postgres`.
    #[arg(long, value_name = "FILE", default_value = "quorate.yaml")]
    config: PathBuf,
    /// Copy this embedded store into the database.
    #[arg(long, value_name = "FOLDER", group = "direction")]
    from: Option<PathBuf>,
    /// Copy the database into this new directory.
    #[arg(long, value_name = "FOLDER", group = "direction")]
    to: Option<PathBuf>,
    /// The shard to read or write. Required if several have clusters.
    #[arg(long)]
    shard: Option<String>,
}

/// Runs `work` on the database that `file` configures. Unless `is_import` is set, fails on a database without quorate's
/// schema instead of creating it, because that database may be waiting to be restored from a backup.
fn with_database(
    file: &Path,
    is_import: bool,
    work: impl AsyncFnOnce(&Config, &Database) -> anyhow::Result<()>,
) -> Result<(), CliError> {
    let run = || {
        let name = file.display();
        let opened = config::open_without_secrets(Some(file), Path::new(""), &catalogue()).valid;
        let (config, _) = opened
            .with_context(|| format!("{name} cannot be loaded. Run `quorate check {name}`"))?;
        let postgres = config
            .postgres
            .clone()
            .with_context(|| format!("{name} has no `store.postgres` section"))?;
        tokio::runtime::Runtime::new()?.block_on(async {
            let database = Database::new(postgres.options, VERSION)?;
            ensure!(
                is_import || database.status().await?.schema_version > 0,
                "the database has no schema {}. Check `store.postgres` in {name}",
                database.options().schema
            );
            database.migrate().await?;
            work(&config, &database).await
        })
    };
    run().map_err(|error: anyhow::Error| CliError::No(format!("{error:#}")))
}

async fn with_lease<T>(
    database: &Database,
    shard: &str,
    work: impl AsyncFnOnce(&Lease) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let lease = database.acquire_idle(shard, "quorate store").await?;
    let result = work(&lease).await;
    // Ignore a failure: a lease that is not released expires by itself.
    lease.release().await.ok();
    result
}

pub(in crate::cli) fn copy(args: &StoreCopyArgs, out: &mut CliOutput) -> Result<(), CliError> {
    with_database(&args.config, args.from.is_some(), async |config, database| {
        let shard = &select_shard(args, config, database).await?;
        let copy = async |lease: &Lease| match (&args.from, &args.to) {
            (Some(folder), _) => import(folder, lease).await,
            (_, Some(folder)) => export(lease, folder).await,
            _ => bail!("give --from or --to"),
        };
        let summary = with_lease(database, shard, copy).await?;
        let (records, alerts) =
            (count(summary.entries, "journal record"), count(summary.alerts, "alert"));
        out.line(format!("Copied and verified {records} and {alerts} of shard {shard}."));
        Ok(())
    })
}

/// Chooses the shard to copy. A shard whose clusters have all been moved away is not a candidate.
async fn select_shard(
    args: &StoreCopyArgs,
    config: &Config,
    database: &Database,
) -> anyhow::Result<String> {
    let mut known: BTreeSet<String> =
        database.cluster_shard_bindings().await?.into_values().collect();
    if args.from.is_some() {
        known.extend(config.clusters.iter().map(|cluster| cluster.shard().to_owned()));
    } else if known.is_empty() {
        // Without any cluster, a shard can still hold alerts.
        known.extend(database.shards().await?.into_iter().map(|shard| shard.name));
    }
    ensure!(
        args.shard.is_some() || known.len() <= 1,
        "an embedded store holds one shard, but there are several: {}. Select one with --shard",
        list(&known)
    );
    let shard = args.shard.as_ref().or(known.first()).map_or(DEFAULT_SHARD, String::as_str);
    ensure!(NamingConvention::Kebab.fits(shard), "{shard:?} is not a valid shard name");
    if args.to.is_some() && !known.contains(shard) {
        ensure!(!known.is_empty(), "the database has no data to copy");
        bail!("shard {shard} has no clusters to copy. Shards with clusters: {}", list(&known));
    }
    Ok(shard.to_owned())
}

fn read_optional(path: &Path) -> anyhow::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read.with_context(|| format!("cannot read {}", path.display())),
    }
}

async fn import(folder: &Path, lease: &Lease) -> anyhow::Result<StoreContentSummary> {
    let notifications = read_optional(&folder.join(OPEN_NOTIFICATIONS_FILE))?;
    let log = folder.join(audit::FILE);
    let log = [read_optional(&log.with_added_extension("1"))?, read_optional(&log)?].join(&b'\n');
    let summary = copy_from_embedded(folder, lease).await?;
    if !notifications.is_empty() {
        lease.save_notifications(&notifications).await?;
    }
    for line in String::from_utf8_lossy(&log).lines() {
        // A crash can leave a partial line.
        if let Ok(entry) = serde_json::from_str::<audit::Entry>(line) {
            let appended = lease.database().append_audit(entry.by.as_deref(), line).await;
            appended.context("the journal was copied, but the audit log is incomplete")?;
        }
    }
    Ok(summary)
}

async fn export(lease: &Lease, folder: &Path) -> anyhow::Result<StoreContentSummary> {
    let (notifications, mut log, mut before) =
        (lease.load_notifications().await?, Vec::new(), None);
    loop {
        let page = lease.database().audit_rows(None, before, AUDIT_PAGE_SIZE).await?;
        let Some(last) = page.last() else { break };
        before = Some(last.id);
        log.extend(page.into_iter().map(|row| row.body + "\n"));
    }
    log.reverse();
    let summary = copy_to_embedded(lease, folder).await?;
    builtin::mark_new_store(folder)?;
    let write = |name, bytes: &[u8]| {
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(folder.join(name))?;
        file.write_all(bytes).and_then(|()| file.sync_all())
    };
    write(audit::FILE, log.concat().as_bytes())?;
    if let Some(notifications) = notifications {
        write(OPEN_NOTIFICATIONS_FILE, &notifications)?;
    }
    Ok(summary)
}

/// Moves each cluster's history to the shard that the configuration names.
pub(in crate::cli) fn move_to_shards(file: &Path, out: &mut CliOutput) -> Result<(), CliError> {
    with_database(file, false, async |config, database| {
        let bindings = database.cluster_shard_bindings().await?;
        let mut moves = BTreeMap::<_, Vec<_>>::new();
        for cluster in &config.clusters {
            if let Some(bound) =
                bindings.get(&cluster.name).filter(|bound| *bound != cluster.shard())
            {
                moves.entry((bound, cluster.shard())).or_default().push(cluster.name.clone());
            }
        }
        if moves.is_empty() {
            out.line("Every cluster is already in its configured shard.");
        }
        for ((from, to), clusters) in moves {
            let work = async |source: &Lease| {
                with_lease(database, to, async |target| {
                    let alerts = prepare_move(config, source, target, &clusters).await?;
                    Ok(move_clusters(source, target, &clusters, &alerts).await?)
                })
                .await
            };
            with_lease(database, from, work).await?;
            out.line(format!(
                "Moved {} from shard {from} to {to}.",
                count(clusters.len(), "cluster")
            ));
        }
        Ok(())
    })
}

/// Checks that the clusters can be moved to the `target` shard: none may have an open run. Returns the ids of their
/// alerts that `target` does not have yet.
async fn prepare_move(
    config: &Config,
    source: &Lease,
    target: &Lease,
    clusters: &[ClusterName],
) -> anyhow::Result<Vec<i64>> {
    let store = source.open_store().await?;
    let journals = replay_all_streams(&store).await?;
    for name in clusters {
        if let Some(run) =
            journals.get(name).and_then(|journal| journal.state.most_important_open_run())
        {
            bail!(
                "cluster {name} has an open run, {}. Finish or abandon it before the move",
                run.id.short()
            );
        }
    }
    let owners = ClusterMatcherIndex::new(
        config.clusters.iter().map(|cluster| (cluster.name.clone(), cluster.matches.clone())),
    );
    let known: BTreeSet<_> =
        read_alerts(&*target.open_store().await?).await?.iter().map(Alert::fingerprint).collect();
    let mut alerts = read_alerts(&*store).await?;
    alerts.retain(|alert| matches!(owners.owner(&alert.labels), Owner::Cluster(name) if clusters.contains(&name)));
    Ok(alerts
        .iter()
        .filter(|alert| !known.contains(&alert.fingerprint()))
        .map(|alert| alert.id)
        .collect())
}

/// Reads all alerts, and closes the store.
async fn read_alerts(store: &dyn Store) -> anyhow::Result<Vec<Alert>> {
    let rows = store.alerts().await?;
    store.close().await?;
    rows.into_iter()
        .map(|row| Ok(Alert::from_row(row.id, &row.body.unwrap_or_default(), Time(0))?))
        .collect()
}
