//! The `doctor` check of a cluster's bucket.

use std::time::Duration;

use object_store::ObjectStoreExt as _;

use super::{client::Bucket, folder_url, listing::Entry};
use quorate_domain::{
    base::{id::RunId, text},
    etcd::health::preflight::{Capability, Finding},
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

const TIMEOUT: Duration = Duration::from_secs(15);

/// Checks that the bucket can be read and written, if there is one.
pub(crate) async fn examine(cluster: &Cluster) -> Option<Finding> {
    let url = folder_url(cluster)?;
    let result = match tokio::time::timeout(TIMEOUT, Box::pin(check(cluster))).await {
        Ok(result) => result.map_err(|failure| text::sentence(&failure.message)),
        Err(_) => Err(format!(
            "{url} did not respond in {}. Check `etcd.backups.s3` and the network.",
            text::duration(TIMEOUT)
        )),
    };
    Some(Finding::new(Capability::Backups, "bucket", result))
}

async fn check(cluster: &Cluster) -> Result<String, Failure> {
    let bucket = Bucket::of(cluster).await?;
    let newest = bucket.list(1).await?.pop();
    // An aborted upload tests the permission and the encryption settings, and leaves no object version behind.
    let key = bucket.snapshot_key(RunId(uuid::Uuid::nil()));
    let mut upload = bucket.request("write to", bucket.store.put_multipart(&key)).await?;
    bucket.request("abort an upload to", upload.abort()).await?;
    let url = &bucket.url;
    match newest {
        None => Ok(format!("{url} is writable and has no backups yet")),
        Some(Entry { run, manifest: Ok(manifest) }) => Ok(format!(
            "{url} is writable; the newest backup is {} of {} ({})",
            run.short(),
            text::time(manifest.note.at),
            text::bytes(manifest.bytes())
        )),
        Some(Entry { run, manifest: Err(damage) }) => {
            let message = format!(
                "{} cannot be restored: {damage}. Run `quorate run etcd-backup --cluster {} --reason '…'`",
                bucket.snapshot_url(run),
                cluster.name
            );
            Err(Failure::new(ErrorKind::Invalid, message))
        }
    }
}
