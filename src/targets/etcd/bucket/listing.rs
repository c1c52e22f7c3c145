//! Lists the backups in a bucket and reads their manifests.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use serde::{Deserialize, Serialize};

use super::client::Bucket;
use crate::etcd::snapshot::backups::BackupMetadata;
use quorate_domain::{
    base::{
        id::{MemberName, RunId},
        text,
    },
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The version of the manifest's format.
pub(super) const MANIFEST_FORMAT_VERSION: u32 = 1;
const MANIFEST_BYTES_MAX: u64 = 64 << 10;
const PARALLEL_READS: usize = 8;
/// The number of manifests that are read when the retention does not need all of them.
pub(super) const RECENT_MANIFESTS_MAX: usize = 100;
/// The number of manifests that are compared with a survivor. A later backup of one history has no lower revision.
const COMPARED_MANIFESTS_MAX: usize = PARALLEL_READS;
/// The most unreadable objects that a warning names.
const WARNING_OBJECTS_MAX: usize = 3;

/// Describes an uploaded snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BackupManifest {
    pub(super) format: u32,
    /// The members in the inventory at the time.
    pub(super) members: Vec<MemberName>,
    #[serde(flatten)]
    pub(super) note: BackupMetadata,
}

impl BackupManifest {
    pub(super) fn revision(&self) -> i64 {
        self.note.snapshot["revision"].as_i64().unwrap_or(0)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.note.snapshot["bytes"].as_u64().unwrap_or(0)
    }
}

/// Why a backup cannot be restored.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum BackupDamage {
    #[error("its manifest is missing or invalid")]
    Manifest,
    #[error("it has {found} bytes instead of {expected}")]
    Size { found: u64, expected: u64 },
    #[error("it does not match its SHA-256 checksum")]
    Checksum,
    /// The bucket does not return an object. The backup may be intact.
    #[error("{0}")]
    Unreadable(Failure),
}

/// The objects of one run.
#[derive(Debug)]
pub(super) struct BucketBackup {
    pub(super) run: RunId,
    pub(super) manifest: Result<BackupManifest, BackupDamage>,
}

impl BucketBackup {
    /// The failed request, if the bucket did not return the manifest.
    pub(super) fn read_failure(&self) -> Option<&Failure> {
        if let Err(BackupDamage::Unreadable(failure)) = &self.manifest {
            Some(failure)
        } else {
            None
        }
    }
}

/// A warning that names the newest backups whose manifests could not be read from the bucket. `None` if all were read.
pub(super) fn unreadable_warning(entries: &[BucketBackup]) -> Option<String> {
    let failures: Vec<_> = entries.iter().filter_map(BucketBackup::read_failure).collect();
    let named: Vec<_> =
        failures.iter().take(WARNING_OBJECTS_MAX).map(ToString::to_string).collect();
    (!named.is_empty()).then(|| {
        format!(
            "{} cannot be restored, compared with the others or expired: {}.",
            text::count(failures.len(), "unreadable backup"),
            named.join("; ")
        )
    })
}

/// The URL and description of each recent backup in a cluster's bucket.
pub(crate) async fn recent_backups(
    cluster: &Cluster,
) -> Result<Vec<(String, BackupMetadata)>, Failure> {
    let bucket = Bucket::for_cluster(cluster).await?;
    let entries = bucket.list(COMPARED_MANIFESTS_MAX).await?.into_iter();
    Ok(entries
        .filter_map(|it| Some((bucket.snapshot_url(it.run), it.manifest.ok()?.note)))
        .collect())
}

/// The size of each object of a run. A missing object has size 0.
#[derive(Clone, Copy, Default)]
struct BackupObjectSizes {
    snapshot: u64,
    manifest: u64,
}

impl Bucket<'_> {
    /// Up to `limit` backups, newest first. Objects with other names are ignored.
    pub(super) async fn list(&self, limit: usize) -> Result<Vec<BucketBackup>, Failure> {
        let listed =
            self.await_request("list", self.store.list_with_delimiter(Some(&self.folder))).await?;
        let mut runs: BTreeMap<RunId, BackupObjectSizes> = BTreeMap::new();
        for object in listed.objects {
            let name = object.location.filename().and_then(|name| name.split_once('.'));
            match name.and_then(|(run, extension)| Some((RunId::parse(run)?, extension))) {
                Some((run, "db")) => runs.entry(run).or_default().snapshot = object.size,
                Some((run, "json")) => runs.entry(run).or_default().manifest = object.size,
                _ => {}
            }
        }
        let reads = runs
            .into_iter()
            .rev()
            .take(limit)
            .map(|(run, sizes)| self.read_backup_entry(run, sizes));
        stream::iter(reads).buffered(PARALLEL_READS).try_collect().await
    }

    async fn read_backup_entry(
        &self,
        run: RunId,
        sizes: BackupObjectSizes,
    ) -> Result<BucketBackup, Failure> {
        if !(1..=MANIFEST_BYTES_MAX).contains(&sizes.manifest) {
            return Ok(BucketBackup { run, manifest: Err(BackupDamage::Manifest) });
        }
        let key = self.manifest_key(run);
        let read = async { self.store.get(&key).await?.bytes().await };
        let parsed = match self.await_object_read(&key, read).await {
            Ok(bytes) => serde_json::from_slice::<BackupManifest>(&bytes),
            // Give up on the whole listing. Otherwise a server that has stopped responding would use up the time limit
            // again for every manifest.
            Err(failure) if failure.kind == ErrorKind::Timeout => return Err(failure),
            Err(failure) => {
                return Ok(BucketBackup { run, manifest: Err(BackupDamage::Unreadable(failure)) });
            }
        };
        let manifest = match parsed
            .ok()
            .filter(|it| it.format == MANIFEST_FORMAT_VERSION && it.note.run == run)
        {
            Some(manifest) if manifest.bytes() == sizes.snapshot => Ok(manifest),
            Some(other) => {
                Err(BackupDamage::Size { found: sizes.snapshot, expected: other.bytes() })
            }
            None => Err(BackupDamage::Manifest),
        };
        Ok(BucketBackup { run, manifest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_version_1_is_readable() {
        let text = include_str!("../../../../tests/fixtures/backup-manifest-v1.json");
        let manifest: BackupManifest = serde_json::from_str(text).unwrap();
        assert_eq!((manifest.format, manifest.members.len()), (MANIFEST_FORMAT_VERSION, 3));
        assert_eq!((manifest.revision(), manifest.bytes()), (1_000_000_000, 20_512));
    }
}
