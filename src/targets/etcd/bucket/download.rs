//! Streams a backup from the bucket to a member's host, where it becomes a local backup.

use std::io::BufReader;

use futures::{
    TryStreamExt as _,
    future::{try_join, try_join3},
};
use object_store::ObjectStoreExt as _;
use tokio::io::{AsyncWriteExt as _, duplex};
use tokio_util::io::SyncIoBridge;

use super::{
    client::Bucket,
    listing::{BackupDamage, BackupManifest, BucketBackup, unreadable_warning},
};
use crate::{
    etcd::snapshot::{
        encoding::{BUFFER_BYTES, DecodeError, PrivateKeys},
        transfer::HostBackups,
    },
    host::storage::files::run_blocking,
};
use quorate_domain::{
    base::{id::RunId, text},
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The result of a download.
pub(crate) struct DownloadedBackup {
    pub(crate) url: String,
    /// False if the host already had an intact backup of the same run.
    pub(crate) changed: bool,
    /// Warnings to show to the operator who approves the restore.
    pub(crate) warnings: Vec<String>,
    /// Why nothing was copied, if the private key is missing or wrong.
    pub(crate) locked: Option<String>,
}

/// Downloads the backup of the run `wanted`, or the newest intact one if `wanted` is empty.
///
/// An older backup is used only if the newer ones are proven to be damaged. If a newer one merely cannot be read, or an
/// older one has a higher revision, this fails and the operator must choose.
pub(crate) async fn download(
    host: HostBackups<'_>,
    wanted: &str,
) -> Result<DownloadedBackup, Failure> {
    let bucket = Bucket::for_cluster(host.cluster).await?;
    let (entries, mut warnings) = (bucket.list(usize::MAX).await?, Vec::new());
    for entry @ BucketBackup { run, manifest, .. } in &entries {
        if !["", &run.to_string(), &run.short()].contains(&wanted) {
            continue;
        }
        let url = entry.url(&bucket);
        let damage = match manifest {
            Ok(manifest) => {
                let reset = higher_revision_warning(&entries, manifest);
                if let Some(reset) = reset.as_ref().filter(|_| wanted.is_empty()) {
                    let message =
                        format!("{reset} For the newest, use `--set backup={}`.", run.short());
                    return Err(Failure::new(ErrorKind::Conflict, message).before_any_change());
                }
                let changed = host.verified_metadata(*run).await?.is_none();
                let copied = if changed {
                    copy_snapshot_to_host(&bucket, host, manifest).await?
                } else {
                    Ok(())
                };
                if let Err(BackupDamage::Locked(why)) = copied {
                    let locked = format!("{url} cannot be restored: {why}.");
                    warnings.push(locked.clone());
                    return Ok(DownloadedBackup {
                        url,
                        changed: false,
                        warnings,
                        locked: Some(locked),
                    });
                } else if let Err(damage) = copied {
                    damage
                } else {
                    warnings.push(format!(
                        "The backup on {} is a verified copy of {url}.",
                        host.member.name
                    ));
                    warnings.extend(reset);
                    warnings.extend(newer_unreadable_warning(&entries, *run));
                    warnings.extend(unreadable_warning(&entries));
                    warnings.extend(unknown_members_warning(host.cluster, manifest));
                    return Ok(DownloadedBackup { url, changed, warnings, locked: None });
                }
            }
            Err(damage) => damage.clone(),
        };
        if let BackupDamage::Unreadable(failure) = damage {
            return Err(add_older_backup_hint(failure, &entries, *run));
        }
        warnings.push(format!("{url} was refused: {damage}."));
    }
    let of_run = if wanted.is_empty() { String::new() } else { format!(" of {wanted}") };
    warnings.insert(0, format!("{} has no intact backup{of_run}.", bucket.url));
    Err(Failure::new(ErrorKind::NotFound, warnings.join(" ")).before_any_change())
}

/// Copies a snapshot to the host. The inner error says why this backup cannot be used.
async fn copy_snapshot_to_host(
    bucket: &Bucket<'_>,
    host: HostBackups<'_>,
    manifest: &BackupManifest,
) -> Result<Result<(), BackupDamage>, Failure> {
    let keys =
        if manifest.is_encrypted() { Some(PrivateKeys::read(host.cluster).await) } else { None };
    let keys = match keys.transpose() {
        Ok(keys) => keys,
        Err(error) => return Ok(Err(BackupDamage::Locked(error.to_string()))),
    };
    let key = bucket.snapshot_key(manifest.note.run, manifest.is_encrypted());
    let mut body = match bucket.await_object_read(&key, bucket.store.get(&key)).await {
        Ok(response) => response.into_stream(),
        Err(failure) => return Ok(Err(BackupDamage::Unreadable(failure))),
    };
    let (mut from_bucket, object) = duplex(BUFFER_BYTES);
    let read = async move {
        // A write fails once the next stage has ended, and that stage reports the cause.
        while let Some(bytes) = bucket.await_object_read(&key, body.try_next()).await?
            && from_bucket.write_all(&bytes).await.is_ok()
        {}
        Ok(())
    };
    let bytes_max = manifest.note.bytes();
    if let Some(keys) = keys {
        let (to_host, snapshot) = duplex(BUFFER_BYTES);
        let (from, to) = (BufReader::new(SyncIoBridge::new(object)), SyncIoBridge::new(to_host));
        let decrypt = run_blocking(move |_| Ok(keys.decrypt(from, to)));
        // Any other error leaves a download that fails its checksum.
        if let (.., Err(DecodeError::Locked(why))) =
            try_join3(read, host.receive(snapshot, bytes_max), decrypt).await?
        {
            return Ok(Err(BackupDamage::Locked(why)));
        }
    } else {
        try_join(read, host.receive(object, bytes_max)).await?;
    }
    let is_intact = host.commit_download(manifest.note.clone()).await?;
    Ok(is_intact.then_some(()).ok_or(BackupDamage::Checksum))
}

/// Extends a read error with the option that restores the newest readable backup older than the `unreadable` one.
fn add_older_backup_hint(failure: Failure, entries: &[BucketBackup], unreadable: RunId) -> Failure {
    let mut readable = entries.iter().filter_map(|entry| entry.manifest.as_ref().ok());
    let Some(older) = readable.find(|manifest| manifest.note.run < unreadable) else {
        return failure.before_any_change();
    };
    let message = format!(
        "{failure}. To restore the older backup of {} instead, use `--set backup={}`.",
        text::time(older.note.at),
        older.note.run.short()
    );
    Failure::new(failure.kind, message).before_any_change()
}

fn newer_unreadable_warning(entries: &[BucketBackup], chosen: RunId) -> Option<String> {
    let newer = entries.iter().filter(|entry| entry.run > chosen);
    let count = newer.filter_map(BucketBackup::read_failure).count();
    (count > 0).then(|| {
        format!("The bucket has {} that cannot be read.", text::count(count, "newer backup"))
    })
}

/// Warns if an older backup has a higher revision, because the chosen one may be of a cluster that restarted empty.
fn higher_revision_warning(entries: &[BucketBackup], chosen: &BackupManifest) -> Option<String> {
    let mut intact = entries.iter().filter_map(|entry| entry.manifest.as_ref().ok());
    let older =
        intact.find(|it| it.note.run < chosen.note.run && it.revision() > chosen.revision())?;
    Some(format!(
        "The older backup of {} has a higher revision ({}), so the cluster may have been reset since. To restore \
         that backup, use `--set backup={}`.",
        text::time(older.note.at),
        older.revision(),
        older.note.run.short()
    ))
}

fn unknown_members_warning(cluster: &Cluster, manifest: &BackupManifest) -> Option<String> {
    let unknown: Vec<_> =
        manifest.members.iter().filter(|name| cluster.member(name.as_str()).is_none()).collect();
    (!unknown.is_empty()).then(|| {
        format!(
            "The backup names members that are not in the inventory and cannot be fenced: {}. Make sure that they \
             are off.",
            text::list(unknown)
        )
    })
}
