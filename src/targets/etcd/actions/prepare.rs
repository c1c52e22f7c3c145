//! Restores a snapshot in the background, so that the work is done when the approval arrives.
//!
//! The result is in the run's `prepared` folder beside the member's data. Files there coordinate the work, because the
//! process that started it may be gone when the result is needed:
//!
//! - `prepared.request` describes what is restored. Removing it cancels the work.
//! - `prepared.lock` is held for as long as the work or its `etcdutl` runs.
//! - `prepared.result` is written last. Without it, the folder is never used.

use std::{fs, os::unix::fs::MetadataExt as _, path::PathBuf, time::Duration};

use serde_json::json;

use super::{
    peers_arg,
    restore::{RestoreInputs, RestoredIdentity, bump_arg, snapshot_arg},
};
use crate::{
    dispatch::{
        action::{Action, ActionContext, member_arg},
        deadline::{self, Deadline},
    },
    host::{
        process::command::DATA_DIR_TIMEOUT,
        service::make_data_dir,
        storage::{
            files::{self, exists, io_failure, run_blocking},
            lock,
            paths::MemberRunPaths,
        },
    },
};
use quorate_domain::{
    inventory::{Cluster, platform::PlatformCapability},
    rules::{
        action::{
            ActionSpec, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, RetainedFileKind,
            Role,
        },
        expr::{Type, Value},
    },
};

const PREPARED_DIR_NAME: &str = "prepared";
/// The nice value of the background restore, which also lowers its I/O priority.
const NICE: i32 = 10;
/// How often the work checks whether it is still wanted.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);

fn prepared_file_path(places: &MemberRunPaths, kind: &str) -> PathBuf {
    places.run_dir(&format!("{PREPARED_DIR_NAME}.{kind}"))
}

pub(super) fn prepare_restore_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.prepare_restore",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Starts restoring a snapshot in the background at low priority, if that leaves `etcd.backups.min_free` available. A later `etcd.restore` with the same arguments uses the result. It never fails a run.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg(), snapshot_arg(), bump_arg(), peers_arg()])
    .with_output(Type::record([("started", Type::Bool)]))
    .undone_by("etcd.discard_prepared")
    .leaves_files(RetainedFileKind::Data)
    .affects_only_notifications()
    .with_role(Role::PrepareRestore);
    Action::new(spec, prepare_restore)
}

async fn prepare_restore(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let started = start_background_restore(on).await?;
    Ok(CallSuccess::new([("started", Value::Bool(started))], started))
}

pub(super) fn discard_prepared_restore_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.discard_prepared",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Stops the work of `etcd.prepare_restore` and removes its files, unless a restore has used them. It never fails a run.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg()])
    .affects_only_notifications();
    Action::new(spec, discard)
}

async fn discard(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let changed = discard_prepared_restore(&on.data_paths()?).await?;
    Ok(CallSuccess::new([], changed))
}

/// Starts the background restore, unless disk space is short.
async fn start_background_restore(on: ActionContext<'_>) -> Result<bool, Failure> {
    let (source, places) = (RestoreInputs::from_call(on).await?, on.data_paths()?);
    discard_prepared_restore(&places).await?;
    make_data_dir(on.member()?).await?;
    let (request, reserve) =
        (restore_fingerprint(&source).await?, on.cluster.etcd.backups.min_free_factor);
    let (paths, snapshot) = (places.clone(), source.snapshot.clone());
    let has_space = run_blocking(move |_| {
        let left =
            files::free_bytes(&paths.data_dir)?.saturating_sub(files::directory_bytes(&snapshot)?);
        let data = files::directory_bytes(&paths.data_dir)?.max(files::directory_bytes(&snapshot)?);
        #[expect(clippy::cast_precision_loss, reason = "the comparison need not be exact")]
        let has_space = left as f64 >= data as f64 * reserve;
        if has_space {
            files::write_atomic(&prepared_file_path(&paths, "request"), &request)?;
        }
        Ok(has_space)
    });
    if !has_space.await? {
        return Ok(false);
    }
    let lock = lock::acquire(&prepared_file_path(&places, "lock"), lock::LOCK_WAIT_TIMEOUT).await?;
    let cluster = on.cluster.clone();
    // Restore in a separate thread, so that only the restore gets a lower priority. A nice value applies to one thread
    // and to the processes that it starts.
    let thread = std::thread::Builder::new().name("prepare-restore".into()).spawn(move || {
        rustix::process::nice(NICE).ok();
        match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                runtime.block_on(run_background_restore(&cluster, &source, &places, lock));
            }
            Err(error) => tracing::warn!(%error, "cannot prepare the restore"),
        }
    });
    thread.map_err(|error| {
        Failure::new(ErrorKind::Other, format!("cannot start a thread: {error}"))
    })?;
    Ok(true)
}

async fn run_background_restore(
    cluster: &Cluster,
    source: &RestoreInputs,
    places: &MemberRunPaths,
    lock: fs::File,
) {
    let cancel = tokio_util::sync::CancellationToken::new();
    let watch = async {
        while prepared_file_path(places, "request").exists() {
            tokio::time::sleep(CANCEL_POLL_INTERVAL).await;
        }
        cancel.cancel();
        std::future::pending().await
    };
    let deadline = Deadline::after(DATA_DIR_TIMEOUT).with_cancellation(cancel.clone());
    let restore = deadline::run_effect(&deadline, async {
        deadline::set_effect_lock(
            lock.try_clone().map_err(|error| {
                io_failure("locking", &prepared_file_path(places, "lock"), &error)
            })?,
        );
        let restored = source.restore(cluster, places, PREPARED_DIR_NAME).await?;
        let paths = places.clone();
        run_blocking(move |stop| {
            prepared_dirs(&paths).try_for_each(|folder| files::sync_tree(&folder, stop))?;
            files::write_atomic(&prepared_file_path(&paths, "result"), &json!(restored).to_string())
        })
        .await
    });
    let result: Result<(), Failure> =
        tokio::select! { result = restore => result, never = watch => never };
    if let Err(error) = result {
        tracing::info!(%error, "the restore was not prepared");
        // Remove the partial result at once, because the restore may have failed by filling the disk.
        prepared_dirs(places).for_each(|folder| drop(files::remove_created_path(&folder)));
    }
}

fn prepared_dirs(places: &MemberRunPaths) -> impl Iterator<Item = PathBuf> + use<> {
    [places.run_dir(PREPARED_DIR_NAME)]
        .into_iter()
        .chain(places.separate_wal_in_run_dir(PREPARED_DIR_NAME))
}

/// Identifies a restore by its parameters and by the snapshot file.
async fn restore_fingerprint(source: &RestoreInputs) -> Result<String, Failure> {
    let (path, parameters) = (source.snapshot.clone(), json!(source));
    run_blocking(move |_| {
        let file = fs::metadata(&path).map_err(|error| io_failure("reading", &path, &error))?;
        Ok(json!([parameters, file.ino(), file.len(), file.mtime(), file.mtime_nsec()]).to_string())
    })
    .await
}

/// Waits for a prepared restore of exactly this source, and moves it to the run's directory `to`. A restore that was
/// prepared from any other source is discarded.
pub(super) async fn adopt_prepared_restore(
    source: &RestoreInputs,
    places: &MemberRunPaths,
    to: &'static str,
) -> Result<Option<RestoredIdentity>, Failure> {
    let read =
        async |kind: &str| tokio::fs::read_to_string(prepared_file_path(places, kind)).await.ok();
    let mut restored = None;
    if read("request").await == Some(restore_fingerprint(source).await?) {
        let _finished =
            lock::acquire(&prepared_file_path(places, "lock"), DATA_DIR_TIMEOUT).await?;
        restored = read("result").await.and_then(|result| serde_json::from_str(&result).ok());
    }
    if restored.is_some() {
        let paths = places.clone();
        run_blocking(move |_| {
            files::remove_created_path(&prepared_file_path(&paths, "result"))?;
            let targets = [paths.run_dir(to)].into_iter().chain(paths.separate_wal_in_run_dir(to));
            prepared_dirs(&paths).zip(targets).try_for_each(|(from, to)| files::rename(&from, &to))
        })
        .await?;
    }
    discard_prepared_restore(places).await?;
    Ok(restored)
}

/// Cancels the background restore and removes its files. Returns whether there were any.
async fn discard_prepared_restore(places: &MemberRunPaths) -> Result<bool, Failure> {
    let (paths, lock_file) = (places.clone(), prepared_file_path(places, "lock"));
    let has_begun = move |_: &_| {
        Ok(files::remove_created_path(&prepared_file_path(&paths, "request"))?
            | exists(&prepared_file_path(&paths, "lock"))?)
    };
    if !run_blocking(has_begun).await? {
        return Ok(false);
    }
    let _stopped = lock::acquire(&lock_file, lock::LOCK_WAIT_TIMEOUT).await?;
    let paths = places.clone();
    run_blocking(move |_| {
        // Remove the lock file last. While it exists, a later call repeats an interrupted removal.
        let mut all = [prepared_file_path(&paths, "result")]
            .into_iter()
            .chain(prepared_dirs(&paths))
            .chain([lock_file]);
        all.try_for_each(|path| files::remove_created_path(&path).map(drop))
    })
    .await?;
    Ok(true)
}
