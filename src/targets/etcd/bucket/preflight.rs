//! The `doctor` check of a cluster's bucket.

use std::{io, time::Duration};

use object_store::ObjectStoreExt as _;

use super::{
    client::Bucket,
    folder_url,
    listing::{BackupDamage, BucketBackup, RECENT_MANIFESTS_MAX, unreadable_warning},
    retention,
};
use crate::etcd::snapshot::encoding::{DecodeError, PrivateKeys};
use quorate_domain::{
    base::{id::RunId, text},
    etcd::{
        health::preflight::{Capability, Finding},
        retention::Retention,
    },
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

const TIMEOUT: Duration = Duration::from_secs(15);
/// Enough for the header of an encrypted object, with hundreds of recipients.
const HEAD_BYTES: u64 = 64 << 10;
/// A run ID that no backup has, so that its object key can be used to test permissions.
const PERMISSION_TEST_RUN: RunId = RunId(uuid::Uuid::nil());

/// Checks that the bucket can be read and written, if there is one.
pub(crate) async fn bucket_access_finding(cluster: &Cluster) -> Option<Finding> {
    let url = folder_url(cluster)?;
    let result = match tokio::time::timeout(TIMEOUT, Box::pin(check_bucket_access(cluster))).await {
        Ok(result) => result.map_err(|failure| text::sentence(&failure.message)),
        Err(_) => Err(format!(
            "{url} did not respond in {}. Check `etcd.backups.s3` and the network.",
            text::duration(TIMEOUT)
        )),
    };
    Some(Finding::new(Capability::Backups, "bucket", result))
}

/// Fails if a backup or a restore would fail. Lesser problems are appended as warnings.
async fn check_bucket_access(cluster: &Cluster) -> Result<String, Failure> {
    let mut bucket = Bucket::for_cluster(cluster).await?;
    let entries = bucket.list(RECENT_MANIFESTS_MAX).await?;
    let default = bucket.default_encryption().await;
    default.map_or(Ok(()), |default| bucket.encrypt_at_least_as(default))?;
    // An aborted upload tests the permission and the encryption settings, and leaves no object version behind.
    let mut upload = bucket.start_upload(PERMISSION_TEST_RUN).await?;
    let aborted = bucket.await_request("abort an upload to", upload.abort()).await;
    let state = match entries.first() {
        None => format!("{} is writable and has no backups yet", bucket.url),
        Some(newest) => describe_newest(&bucket, cluster, newest).await?,
    };
    let warnings = [
        unreadable_warning(&entries),
        retention_warning(&bucket, cluster, &entries).await,
        aborted.err().map(|failure| format!("Failed uploads stay in the bucket: {failure}.")),
        bucket.encryption_warning(default),
    ];
    let append = |text: String, warning| format!("{} Warning: {warning}", text::sentence(&text));
    Ok(warnings.into_iter().flatten().fold(state, append))
}

async fn describe_newest(
    bucket: &Bucket<'_>,
    cluster: &Cluster,
    newest: &BucketBackup,
) -> Result<String, Failure> {
    let damage = match &newest.manifest {
        // Read the start of the snapshot too, because a lifecycle rule can archive it and leave its small manifest
        // readable.
        Ok(manifest) => {
            let key = bucket.snapshot_key(newest.run, manifest.is_encrypted());
            match bucket.await_object_read(&key, bucket.store.get_range(&key, 0..HEAD_BYTES)).await
            {
                Ok(head) => {
                    let key_check = if manifest.is_encrypted() {
                        check_private_key(cluster, &head).await
                    } else {
                        String::new()
                    };
                    return Ok(format!(
                        "{} is writable; the newest backup is {} of {} ({}){key_check}",
                        bucket.url,
                        newest.run.short(),
                        text::time(manifest.note.at),
                        text::bytes(manifest.note.bytes())
                    ));
                }
                Err(failure) => BackupDamage::Unreadable(failure),
            }
        }
        Err(damage) => damage.clone(),
    };
    let message = format!(
        "{} cannot be restored: {damage}. For a new backup, run `quorate run etcd-backup --cluster {} --reason '…'`",
        newest.url(bucket),
        cluster.name
    );
    Err(Failure::new(ErrorKind::Invalid, message))
}

/// Says whether the private key opens an object that begins with `head`. The key may be kept elsewhere until a restore.
async fn check_private_key(cluster: &Cluster, head: &[u8]) -> String {
    match PrivateKeys::read(cluster).await.map(|keys| keys.decrypt(head, io::sink())) {
        Err(_) => {
            ". It is encrypted, and was not opened, because no private key is readable".to_owned()
        }
        Ok(Err(DecodeError::Locked(why))) => format!(". Warning: {}", text::sentence(&why)),
        Ok(Ok(()) | Err(DecodeError::Damaged(_))) => String::new(), // Only its start was read.
    }
}

/// Warns if deletes fail. A delete is tested only if expired backups remain, because the test leaves a delete marker in
/// a versioned bucket.
async fn retention_warning(
    bucket: &Bucket<'_>,
    cluster: &Cluster,
    entries: &[BucketBackup],
) -> Option<String> {
    let newest = &entries.first()?.manifest.as_ref().ok()?.note;
    // Without the journal, pinned backups count as expired. That only causes a needless test.
    let retention = Retention {
        run: newest.run,
        now: newest.at,
        keep: bucket.settings.keep,
        tiers: bucket.settings.tiers,
        max_age: bucket.settings.max_age,
        interval: cluster
            .schedule
            .iter()
            .find(|(name, _)| name.as_str() == "etcd-backup")
            .map(|it| it.1),
        rebuilds: Vec::new(),
        pins: Vec::new(),
    };
    if retention::expired_backups(entries, &retention).is_empty() {
        return None;
    }
    let deleted = retention::delete_objects(bucket, vec![bucket.manifest_key(PERMISSION_TEST_RUN)]);
    deleted.await.err().as_ref().map(retention::undeleted_warning)
}
