//! `etcd.verify_snapshot` and `etcd.drill`, which restore the run's snapshot to disposable copies on the member's host.
//!
//! The copies open no TCP port and, where possible, have no network. They are queried over Unix sockets in a private
//! directory, and stop when the call ends. All runs use the same directory, so each removes what an earlier one left.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use etcd_client::MemberAddOptions;
use futures::future::join_all;

use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, member_arg, required_arg},
    etcd::actions::choose::hash_of_copy,
    etcd::{
        client::{EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT, call_with_timeout},
        probe::fetch_member_status,
        snapshot::{
            choose::ComparisonPoint,
            etcdutl::{self, EtcdutlRestoreParams},
            scratch::{RunningScratchCopy, ScratchCopy, peer_url},
        },
    },
    host::{
        process::{child::ManagedChild, command::DATA_DIR_TIMEOUT},
        storage::{
            files::{self, run_blocking},
            paths::MemberRunPaths,
        },
    },
};
use quorate_domain::{
    inventory::{Cluster, platform::PlatformCapability},
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume},
        expr::{Type, Value},
    },
};

/// The delay before retrying a request that etcd refuses temporarily.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The amount by which a rebuild raises the revision.
const REVISION_BUMP: i64 = 1_000_000_000;

/// Removes the run's files for one member from the backup directory.
pub(crate) fn remove_run_files(paths: &MemberRunPaths) -> Result<(), Failure> {
    files::remove_created_path(paths.backup_dir())?;
    paths.backup_dir().parent().map(fs::remove_dir); // Fails harmlessly if it still holds another member's files.
    Ok(())
}

/// The folder in which copies are started.
pub(super) struct RehearsalDir(PathBuf);

impl RehearsalDir {
    /// Creates the member's rehearsal folder, empty and private.
    pub(super) async fn create(on: ActionContext<'_>) -> Result<Self, Failure> {
        let all = on.cluster.etcd.backups.dir.join(".rehearsal").join(on.cluster.name.as_str());
        let stage = Self(all.join(on.member()?.name.as_str()));
        stage.clear().await?;
        let dir = stage.0.clone();
        run_blocking(move |_| {
            files::make_dir(&dir)?;
            let ours = fs::set_permissions(&dir, fs::Permissions::from_mode(0o700));
            ours.map_err(|error| files::io_failure("chmod of", &dir, &error))
        })
        .await?;
        Ok(stage)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) async fn clear(&self) -> Result<(), Failure> {
        let dir = self.0.clone();
        let both = [dir.with_added_extension("gone"), dir];
        run_blocking(move |_| {
            both.iter().try_for_each(|dir| files::remove_created_path(dir).map(drop))
        })
        .await
    }

    /// Describes the `nth` disposable etcd instance of a drill, counted from 1. Its `--initial-cluster` includes all
    /// earlier ones.
    fn copy_spec(&self, nth: i64) -> ScratchCopy {
        let name = |nth| format!("copy{nth}");
        let members = (1..=nth).map(|nth| format!("{}={}", name(nth), peer_url(&name(nth))));
        let data = self.0.join(name(nth));
        ScratchCopy {
            name: name(nth),
            wal: None,
            log: data.with_extension("log"),
            lock: data.with_extension("lock"),
            force: false,
            company: Some(members.collect::<Vec<_>>().join(",")),
            data,
        }
    }

    /// Restores the run's snapshot as the first copy.
    pub(super) async fn restore_first_copy(
        &self,
        on: ActionContext<'_>,
        bump: Option<i64>,
    ) -> Result<ScratchCopy, Failure> {
        let (copy, snapshot) = (self.copy_spec(1), on.data_paths()?.snapshot());
        let restore = EtcdutlRestoreParams {
            snapshot: &snapshot,
            name: &copy.name,
            peers: &[&peer_url(&copy.name)],
            token: &on.call.run.to_string(),
            data: &copy.data,
            wal: None,
            bump,
        };
        etcdutl::restore(on.cluster, &restore).await?;
        Ok(copy)
    }

    /// Stops the given number of copies and removes the folder.
    pub(super) async fn stop_copies_and_remove(&self, copies: i64) -> Result<(), Failure> {
        for nth in 1..=copies {
            self.copy_spec(nth).stop_process().await?;
        }
        self.clear().await
    }
}

/// Removes the directory in the background. If a repair pre-empted the call, that repair needs the disk space.
impl Drop for RehearsalDir {
    fn drop(&mut self) {
        let aside = self.0.with_added_extension("gone");
        if fs::rename(&self.0, &aside).is_ok() {
            std::thread::spawn(move || files::remove_created_path(&aside));
        }
    }
}

pub(crate) fn verify_snapshot_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.verify_snapshot",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Restores this run's snapshot to a temporary directory on the member's host and starts etcd on it. \
         Fails if the restored data differs from the member's.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg(), required_arg("snapshot", ArgType::Any, "The output of etcd.snapshot.")])
    .with_timeout(DATA_DIR_TIMEOUT);
    Action::new(spec, rehearse_restore)
}

async fn rehearse_restore(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let stage = RehearsalDir::create(on).await?;
    let verified = verify_snapshot(on, &stage).await;
    stage.stop_copies_and_remove(1).await?;
    let (paths, is_verified) = (on.data_paths()?, verified.is_ok());
    run_blocking(move |_| {
        if is_verified {
            files::write_atomic(&paths.verified_snapshot_marker(), "")
        } else {
            remove_run_files(&paths)
        }
    })
    .await?;
    verified.map(|()| done_without_output(false))
}

async fn verify_snapshot(on: ActionContext<'_>, stage: &RehearsalDir) -> Result<(), Failure> {
    let int = |field| {
        let reported =
            on.call.args.get("snapshot").and_then(|reported| reported.get(field)?.as_int());
        reported
            .ok_or_else(|| Failure::new(ErrorKind::Invalid, format!("`snapshot` has no `{field}`")))
    };
    let ground = ComparisonPoint { at: int("revision")?, compacted: int("compact_revision")? };
    let copy = stage.restore_first_copy(on, None).await?;
    let hash = hash_of_copy(on.cluster, &copy, &copy.lock().await?, ground).await?;
    if hash == int("hash_kv")? {
        return Ok(());
    }
    let message = format!(
        "the data restored from the snapshot of {} differs from the member's data at revision {}. Check the member's \
         disk",
        on.member()?.name,
        ground.at
    );
    Err(Failure::new(ErrorKind::Conflict, message))
}

pub(crate) fn run_drill_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.drill",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Rehearses a rebuild: builds a disposable cluster from this run's snapshot on the member's host, \
         compares its members, and removes it.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![
        member_arg(),
        required_arg("voters", ArgType::Int, "The number of voters in the test cluster."),
    ])
    .with_output(Type::record([("recovery_ms", Type::Int), ("loss_revisions", Type::Int)]))
    .reports_measurements()
    .with_timeout(DATA_DIR_TIMEOUT);
    Action::new(spec, run_drill)
}

async fn run_drill(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let voters = on.call.int("voters").filter(|voters| (1..=9).contains(voters));
    let voters = voters
        .ok_or_else(|| Failure::new(ErrorKind::Invalid, "`voters` must be between 1 and 9"))?;
    let (behind, stage) = (voter_revision_gap(on.cluster).await, RehearsalDir::create(on).await?);
    let took = Box::pin(rehearse_rebuild(on, &stage, voters)).await;
    stage.stop_copies_and_remove(voters).await?;
    let paths = on.data_paths()?;
    run_blocking(move |_| remove_run_files(&paths)).await?;
    let took = i64::try_from(took?.as_millis()).unwrap_or(i64::MAX);
    let figures = [("recovery_ms", took), ("loss_revisions", behind)];
    Ok(CallSuccess::new(figures.map(|(name, figure)| (name, Value::Int(figure))), false))
}

/// The revision gap between the most and least advanced voters that answer.
async fn voter_revision_gap(cluster: &Cluster) -> i64 {
    let members = cluster.etcd.members.iter();
    let statuses = join_all(
        members.map(|member| fetch_member_status(cluster, &member.client, cluster.probe_timeout)),
    )
    .await;
    let at =
        || statuses.iter().flatten().filter(|status| !status.learner).map(|status| status.revision);
    at().max().zip(at().min()).map_or(0, |(most, least)| most - least)
}

/// Rehearses a rebuild, and returns the time until all voters hold the same data.
async fn rehearse_rebuild(
    on: ActionContext<'_>,
    stage: &RehearsalDir,
    voters: i64,
) -> Result<Duration, Failure> {
    let (cluster, began) = (on.cluster, Instant::now());
    let copy = stage
        .restore_first_copy(on, etcdutl::can_bump_revision(cluster).await?.then_some(REVISION_BUMP))
        .await?;
    let first = copy.start_until_dropped(cluster, copy.lock().await?).await?;
    let ended = async {
        while !first.child.has_exited() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        copy.failure_from_log(&copy.log, ErrorKind::Tool, "exited").await
    };
    tokio::select! {
        grown = join_remaining_copies(cluster, stage, &first, voters) => grown.map(|()| began.elapsed()),
        failure = ended => Err(failure), // Fail now instead of waiting for the timeout.
    }
}

/// Joins a drill's other disposable etcd instances to the first one, and compares their hashes.
async fn join_remaining_copies(
    cluster: &Cluster,
    stage: &RehearsalDir,
    first: &RunningScratchCopy,
    voters: i64,
) -> Result<(), Failure> {
    let failed = |error: EtcdCallError| error.to_failure("querying the restored copy");
    let mut api = EtcdConnection::connect(&cluster.etcd, &first.endpoint, true, RAFT_CALL_TIMEOUT)
        .await
        .map_err(failed)?;
    let mut others = Vec::new();
    for nth in 2..=voters {
        let copy = stage.copy_spec(nth);
        others.push((join_copy(cluster, first, &mut api, &copy).await?, copy));
    }
    let revision = api.linearizable_read().await.map_err(failed)?;
    let (wanted, _) = api.hash_kv(revision, &first.status).await.map_err(failed)?;
    for (child, copy) in &others {
        let hash = || async {
            let endpoint = copy.running_process_and_endpoint().await.map_or_default(|(_, at)| at);
            let mut api =
                EtcdConnection::connect(&cluster.etcd, &endpoint, true, RAFT_CALL_TIMEOUT).await?;
            api.linearizable_read().await?;
            api.hash_kv(revision, &first.status).await
        };
        if retry_while_child_runs(copy, Some(child), hash).await?.0 != wanted {
            let message = format!("the data of {} differs from the restored snapshot", copy.name);
            return Err(Failure::new(ErrorKind::Conflict, message));
        }
    }
    Ok(())
}

/// Adds a learner, starts it and promotes it.
async fn join_copy(
    cluster: &Cluster,
    first: &RunningScratchCopy,
    api: &mut EtcdConnection,
    copy: &ScratchCopy,
) -> Result<ManagedChild, Failure> {
    let (client, url) = (api.client().clone(), peer_url(&copy.name));
    let add = || async {
        let options = Some(MemberAddOptions::new().with_is_learner());
        // The full client would treat a socket address as a host name.
        call_with_timeout(
            RAFT_CALL_TIMEOUT,
            client.cluster_client().member_add([url.clone()], options),
        )
        .await
    };
    let added = retry_while_child_runs(copy, None, add).await?;
    let id = added.member().map_or(0, etcd_client::Member::id);
    let child = copy.join_as_learner(cluster, first).await?;
    let promote =
        || async { call_with_timeout(RAFT_CALL_TIMEOUT, client.clone().member_promote(id)).await };
    retry_while_child_runs(copy, Some(&child), promote).await?;
    Ok(child)
}

/// Retries `ask` on transient errors, and fails if `child` exits. The call's deadline bounds the loop.
async fn retry_while_child_runs<T, F: Future<Output = Result<T, EtcdCallError>>>(
    copy: &ScratchCopy,
    child: Option<&ManagedChild>,
    ask: impl Fn() -> F,
) -> Result<T, Failure> {
    use ErrorKind::{NotInSync, Timeout, Unavailable, UnhealthyCluster};
    loop {
        if child.is_some_and(ManagedChild::has_exited) {
            return Err(copy.failure_from_log(&copy.log, ErrorKind::Tool, "exited").await);
        }
        match ask().await {
            Err(EtcdCallError {
                kind: NotInSync | UnhealthyCluster | Unavailable | Timeout,
                ..
            }) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            answer => return answer.map_err(|error| error.to_failure(&copy.name)),
        }
    }
}
