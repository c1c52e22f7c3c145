//! `etcd.save_backup`, which streams a member's snapshot to the server's disk, for clusters whose data directories are
//! out of reach.
//!
//! The server has no `etcdutl`, so it cannot test a restore. It checks the stream's SHA-256 and reads every page of the
//! database that is in use. The metadata has the member's own hash of its keys, as for any other backup.

use std::{path::Path, sync::Arc, time::Duration};

use serde_json::{Value as Json, json};

use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg},
    etcd::actions::{
        backup::{removed_runs_field, scale_bytes},
        snapshot::{
            hash_keys_at_revision, prepare_partial_file, stream_snapshot_to_file,
            unusable_data_reason,
        },
    },
    etcd::{
        client::{EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT},
        probe::fetch_member_status,
        snapshot::{
            backups::{BackupMetadata, MemberBackupStore, are_kept_on_server, retention_for},
            space::{DiskSpace, Reservation, reserve},
        },
    },
    host::storage::{
        database::SnapshotContents,
        files::{self, run_blocking},
    },
};
use quorate_domain::{
    base::{id::RunId, text},
    etcd::backups::{BackupRole, Verification},
    etcd::probe::{evidence::MemberStatus, reading::UnknownReadingCause},
    inventory::Cluster,
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume},
        expr::{Type, Value},
    },
};

const SAVE_TIMEOUT: Duration = Duration::from_mins(30);
/// The file that receives a snapshot. Each attempt replaces the remains of the last one.
const PARTIAL_SNAPSHOT_FILE: &str = "snapshot.partial";

const NO_TOKEN_ADVICE: &str = ". quorate's token has expired or was lost in a restart, and a new login needs a quorum. \
    Leave the member running, and copy its data directory instead. To avoid this, authenticate with a client \
    certificate or raise the lifetime of etcd's tokens";

pub(crate) fn action() -> Action {
    let spec = ActionSpec::new(
        "etcd.save_backup",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Streams a snapshot of the member to `etcd.backups.dir` on the quorate server, without needing a \
         leader. If the disk lacks space, first removes just enough backups, as `etcd.prune_backups` does. \
         Verifies the snapshot's checksum and structure, keeps it as a backup, and removes expired backups. \
         Only for clusters that lack the capability `read_data`.",
    )
    .with_args(vec![member_arg(), optional_arg("from", ArgType::Word(&["member", "endpoints"]), "Where the snapshot comes from: the `member` (default), or any voter with a leader that answers at `etcd.endpoints`, such as behind a load balancer.")])
    .with_output(Type::record([
        ("path", Type::Str),
        ("revision", Type::Int),
        ("backup_bytes", Type::Int),
        ("removed_runs", Type::list(Type::Str)),
        ("removed_for_space", Type::Int),
    ]))
    .with_backup_role(BackupRole::Store)
    .reports_measurements()
    .with_timeout(SAVE_TIMEOUT);
    Action::new(spec, save_backup)
        .on_server()
        .with_lock(|on| Ok(Some(server_store(on)?.dir.join(".lock"))))
        .with_commands(commands)
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let (Ok(member), Ok(store)) = (on.member(), server_store(on)) else { return Vec::new() };
    let to = store.backup_path(on.call.run);
    vec![format!("etcdctl --endpoints {} snapshot save {}", member.client, to.display())]
}

/// The cluster's backups on the server. Fails if `etcd.backups.dir` is a directory on the members' hosts.
fn server_store(on: ActionContext<'_>) -> Result<MemberBackupStore, Failure> {
    if are_kept_on_server(on.cluster) {
        return Ok(MemberBackupStore::for_member(on.cluster, on.member()?));
    }
    let message = format!(
        "{} keeps its backups beside its members, not on the server. Use the playbook etcd-backup",
        on.cluster.name
    );
    Err(Failure::new(ErrorKind::Invalid, message).before_any_change())
}

async fn save_backup(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (store, retention) = (server_store(on)?, retention_for(on));
    // The time is that of this attempt. The first may have been long ago, in another history of the cluster.
    let (run, at) = (on.call.run, retention.now);
    let (partial, path) = (store.dir.join(PARTIAL_SNAPSHOT_FILE), store.backup_path(run));
    prepare_partial_file(&store.dir, &partial).await?;
    let (name, url) = snapshot_source(on).await?;
    let mut removed = Vec::new();
    let received = Box::pin(receive_snapshot(on, (name, url), &partial, &mut removed)).await;
    run_blocking(move |_| {
        let mut snapshot = received.map_err(|mut failure| {
            files::remove_created_path(&partial).ok(); // The next attempt retries a failed removal.
            if !removed.is_empty() {
                let count = text::count(removed.len(), "older backup");
                failure.message = format!("{failure}. quorate had removed {count} to free space");
            }
            failure
        })?;
        snapshot["path"] = json!(path.to_string_lossy());
        snapshot[BackupMetadata::VERIFIED_FIELD] = json!(Verification::Structure);
        let note = BackupMetadata { run, at, snapshot };
        files::remove_created_path(&path)?; // An interrupted attempt may have stored it.
        store.put(&partial, &note)?;
        let for_space = i64::try_from(removed.len()).unwrap_or(i64::MAX);
        removed.extend(store.remove_expired(&retention)?);
        let fields = [
            ("path", Value::str(path.to_string_lossy())),
            ("revision", Value::Int(note.snapshot["revision"].as_i64().unwrap_or(0))),
            ("backup_bytes", Value::Int(note.snapshot["bytes"].as_i64().unwrap_or(0))),
            removed_runs_field(&removed),
            ("removed_for_space", Value::Int(for_space)),
        ];
        Ok(CallSuccess::new(fields, true))
    })
    .await
}

/// The name and URL of what the snapshot is taken from.
async fn snapshot_source(on: ActionContext<'_>) -> Result<(&str, &str), Failure> {
    if on.call.text("from") != Some("endpoints") {
        let member = on.member()?;
        return Ok((member.name.as_str(), &member.client));
    }
    for url in on.cluster.etcd.discovery.iter().flat_map(|discovery| &discovery.endpoints) {
        let status = fetch_member_status(on.cluster, url, on.cluster.probe_timeout).await;
        if status.is_ok_and(|status| status.leader.is_some() && !status.learner) {
            return Ok((url, url));
        }
    }
    let message = "no voter follows a leader, and none with a leader answers at `etcd.endpoints`";
    Err(Failure::new(ErrorKind::NotFound, message).before_any_change())
}

/// Streams a snapshot to a file and verifies it. Returns the fields of `etcd.snapshot`'s output, except for `path` and
/// for `hash`, which only etcdutl computes. Adds the backups that had to make way to `removed`.
async fn receive_snapshot(
    on: ActionContext<'_>,
    (name, url): (&str, &str),
    to: &Path,
    removed: &mut Vec<RunId>,
) -> Result<Json, Failure> {
    let cluster = on.cluster;
    let what = format!("taking a snapshot of {name}");
    let failed = |mut error: EtcdCallError| {
        if cluster.etcd.auth.is_some() && error.lacks_valid_token() {
            error.detail.push_str(NO_TOKEN_ADVICE);
        } else if error.cause == UnknownReadingCause::Auth {
            error.detail.push_str(". A snapshot needs a user with the root role in `etcd.auth`");
        }
        error.to_failure(&what)
    };
    let (mut api, status) = connect_and_catch_up(cluster, url).await.map_err(failed)?;
    if let Some(why) = unusable_data_reason(&status, false) {
        return Err(Failure::new(ErrorKind::Conflict, format!("{what} was refused: {why}")));
    }
    let (_reservation, freed) = reserve_space(on, to, &status).await?;
    removed.extend(freed);
    let (sha256, bytes) = stream_snapshot_to_file(&mut api, to, &what, failed).await?;
    let SnapshotContents { revision, entries } = super::snapshot::read_contents(to, &what).await?;
    let (hash_kv, compact_revision) =
        hash_keys_at_revision(&mut api, revision, &status, false).await.map_err(failed)?;
    Ok(json!({
        "revision": revision,
        "keys": entries,
        "bytes": bytes,
        "sha256": sha256,
        "of": "member",
        "member_id": status.member_id.to_string(),
        "cluster_id": status.cluster_id.to_string(),
        "version": status.version,
        "index": status.applied_index,
        "term": status.raft_term,
        "hash_kv": hash_kv,
        "compact_revision": compact_revision,
    }))
}

/// Connects to a member. If it has a leader, this logs in and waits until it has applied every committed write. Neither
/// is possible without a leader, so the token from the last probe is used then.
async fn connect_and_catch_up(
    cluster: &Cluster,
    url: &str,
) -> Result<(EtcdConnection, MemberStatus), EtcdCallError> {
    let etcd = &cluster.etcd;
    let mut api = EtcdConnection::connect(etcd, url, false, RAFT_CALL_TIMEOUT).await?;
    if api.status_as_user().await?.leader.is_some() {
        api = EtcdConnection::connect(etcd, url, true, RAFT_CALL_TIMEOUT).await?;
        api.linearizable_read().await?;
    }
    let status = api.status().await?;
    Ok((api, status))
}

/// Reserves the space for a member's snapshot, and returns the backups that were removed for it.
///
/// A backup needs `min_free`, which leaves space for a survivor's snapshot. A member without a leader may be that
/// survivor, so its snapshot only has to fit.
async fn reserve_space(
    on: ActionContext<'_>,
    file: &Path,
    status: &MemberStatus,
) -> Result<(Arc<Reservation>, Vec<RunId>), Failure> {
    let (store, retention, file) = (server_store(on)?, retention_for(on), file.to_owned());
    let (settings, bytes) = (on.cluster.etcd.backups.clone(), status.db_size.unsigned_abs());
    let min_free = status.leader.map_or(0, |_| scale_bytes(bytes, settings.min_free_factor));
    let admit = move |disk: DiskSpace| {
        let needed = min_free.max(bytes + disk.for_journal).saturating_add(disk.promised);
        let removed = store.free_disk_space(&retention, needed.saturating_sub(disk.free))?;
        removed.ok_or_else(|| no_space_failure(&store.dir, disk, bytes, needed))
    };
    run_blocking(move |_| reserve(&file, bytes, settings.journal_dir.as_deref(), admit)).await
}

fn no_space_failure(dir: &Path, disk: DiskSpace, bytes: u64, needed: u64) -> Failure {
    let others = [(disk.for_journal, "the journal"), (disk.promised, "other running backups")];
    let others = others.into_iter().filter(|(bytes, _)| *bytes > 0);
    let others: Vec<_> =
        others.map(|(bytes, who)| format!("{} for {who}", text::bytes(bytes))).collect();
    let included =
        if others.is_empty() { String::new() } else { format!(", with {}", text::list(others)) };
    let message = format!(
        "{} on the quorate server has {} free, but a snapshot of {} needs {}{included}. Removing older backups would \
         not free enough. Free some space, lower `etcd.backups.min_free`, or point `etcd.backups.dir` at another disk",
        dir.display(),
        text::bytes(disk.free),
        text::bytes(bytes),
        text::bytes(needed)
    );
    Failure::new(ErrorKind::DiskFull, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{missing_tools, mk_call, mk_cluster, run_action};

    #[tokio::test]
    async fn cluster_with_hosts_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        let call = mk_call("etcd.save_backup", &[("member", Value::str("m1"))]);
        assert_eq!(run_action(&cluster, &call).await.unwrap_err().kind, ErrorKind::Invalid);
        assert!(!cluster.etcd.backups.dir.exists());
    }

    #[test]
    fn unwritten_space_is_promised_until_released() {
        let dir = tempfile::tempdir().unwrap();
        let (file, other) = (dir.path().join(PARTIAL_SNAPSHOT_FILE), dir.path().join("other"));
        let disk = |journal| reserve(&other, 0, journal, Ok).unwrap().1;
        let (reservation, _) = reserve(&file, 100, None, Ok).unwrap();
        assert_eq!((disk(None).promised, disk(None).for_journal), (100, 0));
        std::fs::write(&file, [0; 30]).unwrap();
        assert_eq!(disk(None).promised, 70);
        drop(reservation);
        assert_eq!(disk(None).promised, 0);
        assert!(disk(Some(dir.path())).for_journal > 0);
    }
}
