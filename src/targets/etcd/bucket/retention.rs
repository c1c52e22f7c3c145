//! Deletes a bucket's expired backups after an upload.

use object_store::ObjectStoreExt as _;

use super::{
    client::Bucket,
    listing::{BackupDamage, BackupManifest, BucketBackup},
};
use quorate_domain::{
    base::id::RunId,
    etcd::retention::{BackupState, Retention, StoredBackup},
    rules::action::{ErrorKind, Failure},
};

/// The number of failed deletes after which the rest are not tried. It is above 1, so that a single locked object does
/// not stop the retention.
const DELETE_FAILURES_MAX: usize = 5;

/// Deletes backups, oldest first. Returns those that are gone, and a warning if any remain.
pub(super) async fn delete(bucket: &Bucket<'_>, expired: &[RunId]) -> (Vec<RunId>, Option<String>) {
    let (mut removed, mut failures) = (Vec::new(), Vec::new());
    for run in expired.iter().rev() {
        match delete_one(bucket, *run).await {
            Ok(()) => removed.push(*run),
            Err(failure) => failures.push(failure),
        }
        if failures.len() == DELETE_FAILURES_MAX {
            break;
        }
    }
    let warning = failures.first().map(|failure| {
        format!(
            "Expired backups remain: {failure}. If the bucket forbids deletes on purpose, set `keep: all` under \
             `etcd.backups.s3`."
        )
    });
    (removed, warning)
}

async fn delete_one(bucket: &Bucket<'_>, run: RunId) -> Result<(), Failure> {
    for key in [bucket.snapshot_key(run), bucket.manifest_key(run)] {
        match bucket.await_request("delete from", bucket.store.delete(&key)).await {
            Err(failure) if failure.kind != ErrorKind::NotFound => return Err(failure),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// The backups that have expired. `entries` are sorted newest first.
pub(super) fn expired_backups(entries: &[BucketBackup], retention: &Retention) -> Vec<RunId> {
    let stored = entries.iter().map(|BucketBackup { run, manifest }| {
        let state = match manifest {
            Ok(manifest) => manifest.note.state(),
            Err(BackupDamage::Unreadable(failure)) => {
                BackupState::Unreadable { is_transient: failure.kind == ErrorKind::Unavailable }
            }
            Err(_) => BackupState::Damaged,
        };
        StoredBackup { run: *run, bytes: manifest.as_ref().map_or(0, BackupManifest::bytes), state }
    });
    retention.expired(&stored.collect::<Vec<_>>())
}
