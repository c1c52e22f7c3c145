//! Streams a backup from a member's host, or from the server's disk, to the bucket, then applies the retention.

use futures::{
    StreamExt as _, TryStreamExt as _,
    future::{join, try_join, try_join3},
    stream,
};
use object_store::{MultipartUpload, ObjectStoreExt as _};
use ring::digest::{Context, SHA256};
use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};
use tokio_util::io::SyncIoBridge;

use super::{
    client::Bucket,
    listing::{BackupDamage, BackupManifest, RECENT_MANIFESTS_MAX, unreadable_warning},
    retention,
};
use crate::{
    dispatch::progress::ByteProgress,
    etcd::snapshot::{
        backups::BackupMetadata,
        encoding::{self, BUFFER_BYTES},
        transfer::{CHUNK_BYTES, HostBackups, read_up_to},
    },
    host::storage::files::run_blocking,
};
use quorate_domain::{
    base::id::RunId,
    etcd::retention::Retention,
    inventory::s3::S3,
    rules::action::{ErrorKind, Failure},
};

/// The size of a part. Two are in memory at a time.
const PART_BYTES: usize = 8 << 20;
/// S3 accepts at most 10,000 parts.
const OBJECT_BYTES_MAX: u64 = 10_000 * PART_BYTES as u64;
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
    let note = host.metadata(run).await?.ok_or_else(|| missing_or_corrupt_failure(host))?;
    if note.bytes() > OBJECT_BYTES_MAX {
        return Err(Failure::new(
            ErrorKind::Invalid,
            "the backup exceeds the upload limit of 78 GiB",
        ));
    }
    bucket.choose_encryption().await?;
    let (settings, is_encrypted) = (bucket.settings, bucket.settings.age.is_some());
    let object_bytes = send_snapshot(&bucket, host, &note).await?;
    let manifest = BackupManifest::new(host.cluster, note, is_encrypted.then_some(object_bytes));
    let json = serde_json::to_vec_pretty(&manifest).expect("a manifest is plain data");
    bucket
        .await_request("write to", bucket.store.put(&bucket.manifest_key(run), json.into()))
        .await?;

    let url = bucket.snapshot_url(run, is_encrypted);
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
    let retention = Retention {
        run,
        keep: settings.keep,
        tiers: settings.tiers,
        max_age: settings.max_age,
        ..retention
    };
    let expired = retention::expired_backups(&entries, &retention);
    let (removed, undeleted) = retention::delete(&bucket, &expired).await;
    let warnings = unreadable_warning(&entries).into_iter().chain(undeleted).collect();
    Ok(UploadOutcome { url, removed, warnings })
}

/// Uploads a snapshot, encrypted if the settings say so. Returns the size of the object.
async fn send_snapshot(
    bucket: &Bucket<'_>,
    host: HostBackups<'_>,
    note: &BackupMetadata,
) -> Result<u64, Failure> {
    let mut pending = AbortOnDrop(None);
    let upload = pending.0.insert(bucket.start_upload(note.run).await?);
    let (from_host, snapshot) = duplex(BUFFER_BYTES);
    let read = read_snapshot(host, note, from_host);
    let bytes = if let Some(keys) = bucket.settings.age.clone() {
        let (to_bucket, object) = duplex(BUFFER_BYTES);
        let (from, to) = (SyncIoBridge::new(snapshot), SyncIoBridge::new(to_bucket));
        let encrypt = run_blocking(move |_| {
            encoding::encrypt(&keys, from, to).map_err(|error| {
                Failure::new(ErrorKind::Other, format!("encrypting the backup failed: {error}"))
            })
        });
        try_join3(read, send_parts(bucket, upload.as_mut(), object), encrypt).await?.1
    } else {
        try_join(read, send_parts(bucket, upload.as_mut(), snapshot)).await?.1
    };
    bucket.await_request("write to", upload.complete()).await?;
    pending.0 = None;
    Ok(bytes)
}

/// Writes a backup to a pipe, and fails unless it matches its checksum.
async fn read_snapshot(
    host: HostBackups<'_>,
    note: &BackupMetadata,
    mut to: DuplexStream,
) -> Result<(), Failure> {
    let offsets = stream::iter((0..note.bytes()).step_by(CHUNK_BYTES));
    let mut chunks = offsets.map(|offset| host.read(note.run, offset)).buffered(PARALLEL_CHUNKS);
    let mut checksum = Context::new(&SHA256);
    while let Some(chunk) = chunks.try_next().await? {
        checksum.update(&chunk);
        if to.write_all(&chunk).await.is_err() {
            return Ok(()); // The next stage has failed, and reports the cause.
        }
        ByteProgress::current().add(chunk.len() as u64);
    }
    let is_intact = note.snapshot["sha256"] == hex::encode(checksum.finish());
    is_intact.then_some(()).ok_or_else(|| missing_or_corrupt_failure(host))
}

/// Uploads all that comes through a pipe, and returns its size.
async fn send_parts(
    bucket: &Bucket<'_>,
    upload: &mut dyn MultipartUpload,
    mut object: DuplexStream,
) -> Result<u64, Failure> {
    let (mut part, mut bytes) = (read_up_to(&mut object, PART_BYTES).await, 0);
    while !part.is_empty() {
        bytes += part.len() as u64;
        let sending = bucket.await_request("write to", upload.put_part(part.into()));
        let sent;
        (sent, part) = join(sending, read_up_to(&mut object, PART_BYTES)).await;
        sent?;
    }
    Ok(bytes)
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
