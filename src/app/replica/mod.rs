//! Runs the server as one of several replicas on a shared database.
//!
//! A process starts as a standby: an [`App`] without clusters, which forwards requests. When it acquires a shard's
//! lease, a second `App` recovers that shard and takes over the listener. When the lease is lost, the process replaces
//! itself with a new standby, so that none of its work can continue.

mod isolation;
pub(super) mod leader;
pub(super) mod process;
pub(super) mod restart;
mod roster;
mod shared;

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};

use self::{
    process::{ReplicaProcess, ReplicaRole},
    restart::Handover,
};
use super::{App, EngineRuntimes, Origin, settings::notify_settings, signals::Signals};
use crate::config::{Config, Postgres};
use quorate_domain::rules::Rules;
use quorate_notify::{DatabaseStatus, run_database_notifier};
use quorate_store::postgres::{Error, Lease, Standby};

/// How long a leader waits after releasing its lease before it restarts, so that another replica gets the lease.
const HANDOVER_WAIT: Duration = Duration::from_secs(2);
const DEREGISTER_WITHIN: Duration = Duration::from_secs(1);

/// What the process does after it has served.
enum AfterServing {
    Exit,
    /// Restart as a standby. Holds the lease that has just ended.
    Restart(Lease),
}

pub(super) async fn serve(
    origin: Origin,
    (config, rules): (Config, Rules),
    postgres: Postgres,
    threads: EngineRuntimes<'_>,
    signals: &mut Signals,
) -> anyhow::Result<()> {
    restart::reap_inherited_children();
    let process = ReplicaProcess::new(origin, config, rules, postgres).await?;
    let mut roster = tokio::spawn(roster::maintain_roster(process.clone()));
    tokio::spawn(isolation::monitor_isolation(process.clone()));
    tokio::spawn(notify_database_outages(process.clone()));
    let next = tokio::select! {
        next = Box::pin(stand_by_then_lead(&process, threads, signals)) => next,
        error = &mut roster => Err(error?),
    };
    roster.abort();
    timeout(DEREGISTER_WITHIN, process.database.deregister(&process.id)).await.ok();
    match next? {
        AfterServing::Exit => Ok(()),
        AfterServing::Restart(lease) => Err(restart::restart_as_standby(&process, &lease)),
    }
}

async fn stand_by_then_lead(
    process: &Arc<ReplicaProcess>,
    threads: EngineRuntimes<'_>,
    signals: &mut Signals,
) -> anyhow::Result<AfterServing> {
    let mut standby =
        start_in_role(ReplicaRole { process: process.clone(), lease: None }, threads).await?;
    tracing::info!(address = process.address, "standing by");
    let Some(lease) = signals.serve_until(&mut standby, acquire_lease(process)).await? else {
        return signals.shut_down_app(standby).await.map(|()| AfterServing::Exit);
    };
    let lease = lease?;
    let (shard, epoch) = (lease.shard(), lease.epoch());
    tracing::info!(shard, epoch, "acquired the lease");
    let led = tokio::select! {
        led = Box::pin(serve_as_leader(process, &lease, standby, threads, signals)) => led,
        reason = lease.wait_until_ended() => Err(reason.into()),
    };
    // Treat a database outage during the leader's startup like a lost lease: restart as a standby instead of exiting.
    let outage = led.as_ref().err().and_then(|error| error.downcast_ref::<Error>());
    if let Some(reason) = lease.check().err().or(outage.filter(|it| it.retryable()).cloned()) {
        tracing::error!(shard, epoch, %reason, "lost the lease");
        return Ok(if signals.is_stopping() {
            AfterServing::Exit
        } else {
            AfterServing::Restart(lease.clone())
        });
    }
    // After an error, steps may still be running. Return without releasing the lease: if it expires instead, the next
    // leader delays its runs until those steps have stopped.
    let next = led?;
    let restarts = matches!(next, AfterServing::Restart(_));
    match lease.release().await {
        Ok(()) => tracing::info!(shard, epoch, "released the lease"),
        Err(error) if restarts => tracing::warn!(shard, epoch, %error, "cannot release the lease"),
        Err(error) => return Err(error.into()),
    }
    if restarts {
        sleep(HANDOVER_WAIT).await;
    }
    Ok(next)
}

async fn start_in_role(role: ReplicaRole, threads: EngineRuntimes<'_>) -> anyhow::Result<App> {
    App::start_with(role.build_app_parts().await?, threads, Some(role)).await
}

async fn acquire_lease(process: &ReplicaProcess) -> anyhow::Result<Lease> {
    let mut standby = process.database.standby(&process.id);
    if let Some(Handover { shard, confirmed, .. }) = Handover::from_env() {
        standby.expect_commits(&shard, confirmed);
    }
    let mut last_error = String::new();
    loop {
        if process.fleet.roster().error.is_none() && !isolation::should_yield(process) {
            let placement = process.fleet.placement();
            match standby.try_acquire(&placement.shards().collect::<Vec<_>>()).await {
                Ok(Some(lease)) => return Ok(lease),
                Ok(None) => last_error.clear(),
                Err(error) if !error.retryable() => return Err(error.into()),
                Err(error) => {
                    if std::mem::replace(&mut last_error, error.to_string()) != last_error {
                        tracing::warn!(%error, "cannot acquire a lease; retrying");
                    }
                }
            }
        }
        sleep(Standby::POLL_EVERY).await;
    }
}

async fn serve_as_leader(
    process: &Arc<ReplicaProcess>,
    lease: &Lease,
    standby: App,
    threads: EngineRuntimes<'_>,
    signals: &mut Signals,
) -> anyhow::Result<AfterServing> {
    let mut app = start_in_role(
        ReplicaRole { process: process.clone(), lease: Some(lease.clone()) },
        threads,
    )
    .await?;
    process.close_listener();
    tokio::spawn(standby.stop());
    tokio::spawn(leader::watch_for_rollback(lease.clone(), app.handle().clone()));
    let yielded =
        signals.serve_until(&mut app, isolation::wait_until_should_yield(process, lease)).await?;
    signals.shut_down_app(app).await?;
    Ok(if yielded.is_some() { AfterServing::Restart(lease.clone()) } else { AfterServing::Exit })
}

async fn notify_database_outages(process: Arc<ReplicaProcess>) {
    let read_status = || {
        let (config, roster) = (process.config(), process.fleet.roster());
        DatabaseStatus {
            error: roster.error.clone().or_else(|| roster.durability_error.clone()),
            settings: notify_settings(&config),
            alertmanager: config.clusters.iter().find_map(|cluster| cluster.alertmanager.clone()),
        }
    };
    run_database_notifier((&process.id, &process.address), read_status).await;
}
