//! Deletes a bucket's expired backups after an upload.

use object_store::{ObjectStoreExt as _, path::Path as Key};

use super::{client::Bucket, listing::BucketBackup};
use quorate_domain::{
    base::id::RunId,
    etcd::retention::Retention,
    rules::action::{ErrorKind, Failure},
};

/// The number of failed deletes after which the rest are not tried. It is above 1, so that a single locked object does
/// not stop the retention.
const DELETE_FAILURES_MAX: usize = 5;

/// Deletes backups, oldest first. Returns those that are gone, and a warning if any remain.
pub(super) async fn delete(
    bucket: &Bucket<'_>,
    expired: &[&BucketBackup],
) -> (Vec<RunId>, Option<String>) {
    let (mut removed, mut failures) = (Vec::new(), Vec::new());
    for backup in expired.iter().rev() {
        let keys =
            backup.snapshot_keys(bucket).into_iter().chain([bucket.manifest_key(backup.run)]);
        match delete_objects(bucket, keys.collect()).await {
            Ok(()) => removed.push(backup.run),
            Err(failure) => failures.push(failure),
        }
        if failures.len() == DELETE_FAILURES_MAX {
            break;
        }
    }
    (removed, failures.first().map(undeleted_warning))
}

pub(super) fn undeleted_warning(failure: &Failure) -> String {
    format!(
        "Expired backups remain: {failure}. If the bucket forbids deletes on purpose, set `keep: all` under \
         `etcd.backups.s3`."
    )
}

pub(super) async fn delete_objects(bucket: &Bucket<'_>, keys: Vec<Key>) -> Result<(), Failure> {
    for key in keys {
        match bucket.await_request("delete from", bucket.store.delete(&key)).await {
            Err(failure) if failure.kind != ErrorKind::NotFound => return Err(failure),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// The backups that have expired. `entries` are sorted newest first.
pub(super) fn expired_backups<'e>(
    entries: &'e [BucketBackup],
    retention: &Retention,
) -> Vec<&'e BucketBackup> {
    let expired = retention.expired(&entries.iter().map(BucketBackup::stored).collect::<Vec<_>>());
    entries.iter().filter(|entry| expired.contains(&entry.run)).collect()
}
