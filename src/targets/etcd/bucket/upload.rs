//! Streams a backup from a member's host, or from the server's disk, to the bucket, then applies the retention.

use futures::{StreamExt as _, TryStreamExt as _, future::try_join, stream};
use object_store::{MultipartUpload, ObjectStoreExt as _, PutPayload};
use ring::digest::{Context, SHA256};

use super::{
    client::Bucket,
    listing::{
        BackupDamage, BackupManifest, MANIFEST_FORMAT_VERSION, RECENT_MANIFESTS_MAX,
        unreadable_warning,
    },
    retention,
};
use crate::{
    dispatch::progress::ByteProgress,
    etcd::snapshot::transfer::{CHUNK_BYTES, HostBackups},
};
use quorate_domain::{
    base::id::RunId,
    etcd::retention::Retention,
    inventory::s3::S3,
    rules::action::{ErrorKind, Failure},
};

/// The size of a part. Two are in memory at a time.
const PART_BYTES: u64 = 8 << 20;
/// S3 accepts at most 10,000 parts.
const OBJECT_BYTES_MAX: u64 = 10_000 * PART_BYTES;
/// The most concurrent requests for chunks of a backup. More would delay the probes that share the agent's connection.
const PARALLEL_CHUNKS: usize = 2;

/// The result of an upload.
pub(crate) struct UploadOutcome {
    pub(crate) url: String,
    /// The backups that the retention deleted.
    pub(crate) removed: Vec<RunId>,
    /// Problems with older backups, as sentences.
    pub(crate) warnings: Vec<String>,
}

/// Uploads the backup that `run` kept on a host.
pub(crate) async fn upload(
    host: HostBackups<'_>,
    run: RunId,
    retention: Retention,
) -> Result<UploadOutcome, Failure> {
    let mut bucket = Bucket::for_cluster(host.cluster).await?;
    let note =
        host.verified_metadata(run).await?.ok_or_else(|| missing_or_corrupt_failure(host))?;
    let members = host.cluster.etcd.members.iter().map(|member| member.name.clone()).collect();
    let manifest = BackupManifest { format: MANIFEST_FORMAT_VERSION, members, note };
    if manifest.bytes() > OBJECT_BYTES_MAX {
        return Err(Failure::new(
            ErrorKind::Invalid,
            "the backup exceeds the upload limit of 78 GiB",
        ));
    }
    bucket.choose_encryption().await?;
    send_snapshot(&bucket, host, &manifest).await?;
    let json = serde_json::to_vec_pretty(&manifest).expect("a manifest is plain data");
    bucket
        .await_request("write to", bucket.store.put(&bucket.manifest_key(run), json.into()))
        .await?;

    let (settings, url) = (bucket.settings, bucket.snapshot_url(run));
    let limit = if settings.keep == S3::KEEP_ALL { RECENT_MANIFESTS_MAX } else { usize::MAX };
    let entries = bucket.list(limit).await?;
    match entries.iter().find(|entry| entry.run == run).map(|entry| &entry.manifest) {
        Some(Ok(_)) => {}
        Some(Err(BackupDamage::Unreadable(failure))) => return Err(failure.clone()),
        Some(Err(_)) | None => {
            let message =
                format!("{url} is missing or incomplete after its upload. Check the S3 server");
            return Err(Failure::new(ErrorKind::Unavailable, message));
        }
    }
    let retention = Retention { run, keep: settings.keep, max_age: settings.max_age, ..retention };
    let expired = retention::expired_backups(&entries, &retention);
    let (removed, undeleted) = retention::delete(&bucket, &expired).await;
    let warnings = unreadable_warning(&entries).into_iter().chain(undeleted).collect();
    Ok(UploadOutcome { url, removed, warnings })
}

async fn send_snapshot(
    bucket: &Bucket<'_>,
    host: HostBackups<'_>,
    manifest: &BackupManifest,
) -> Result<(), Failure> {
    let mut pending = AbortOnDrop(None);
    let upload = pending.0.insert(bucket.start_upload(manifest.note.run).await?);
    let (mut checksum, mut offset) = (Context::new(&SHA256), 0);
    let mut part = read_part(host, manifest, offset).await?;
    while part.content_length() > 0 {
        part.iter().for_each(|chunk| checksum.update(chunk));
        offset += PART_BYTES;
        let sent = bucket.await_request("write to", upload.put_part(part));
        ((), part) = try_join(sent, read_part(host, manifest, offset)).await?;
        ByteProgress::current().set(offset.min(manifest.bytes()));
    }
    if manifest.note.snapshot["sha256"] != hex::encode(checksum.finish()) {
        return Err(missing_or_corrupt_failure(host));
    }
    bucket.await_request("write to", upload.complete()).await?;
    pending.0 = None;
    Ok(())
}

/// The part at `offset`, which is empty past the end of the backup.
async fn read_part(
    host: HostBackups<'_>,
    manifest: &BackupManifest,
    offset: u64,
) -> Result<PutPayload, Failure> {
    let offsets = (offset..manifest.bytes().min(offset + PART_BYTES)).step_by(CHUNK_BYTES);
    let reads = stream::iter(offsets).map(|offset| host.read(manifest.note.run, offset));
    let chunks: Vec<_> = reads.buffered(PARALLEL_CHUNKS).try_collect().await?;
    Ok(chunks.into_iter().flat_map(PutPayload::from).collect())
}

fn missing_or_corrupt_failure(host: HostBackups<'_>) -> Failure {
    let message = format!("the local backup of {} is missing or corrupt", host.member.name);
    // Not `NotFound`, which a missing bucket causes too. The schedule stops retrying an upload only after a `Conflict`.
    Failure::new(ErrorKind::Conflict, message)
}

/// Aborts a failed or cancelled upload, because S3 would keep its parts indefinitely.
struct AbortOnDrop(Option<Box<dyn MultipartUpload>>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        const ABORT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);
        if let (Some(mut upload), Ok(runtime)) =
            (self.0.take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(async move { tokio::time::timeout(ABORT_TIMEOUT, upload.abort()).await });
        }
    }
}
