//! Lists the backups in a bucket and reads their manifests.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{ObjectStore as _, ObjectStoreExt as _, path::Path as Key};
use serde::{Deserialize, Serialize};

use super::client::{Bucket, snapshot_extension};
use crate::etcd::snapshot::{backups::BackupMetadata, listing::listed_backup};
use quorate_domain::{
    base::{
        id::{MemberName, RunId},
        text,
    },
    etcd::{
        backups::ListedBackup,
        retention::{BackupState, StoredBackup},
    },
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The versions of the manifest's format: for a plain snapshot, and for an encrypted one.
const PLAIN_FORMAT: u32 = 1;
const ENCRYPTED_FORMAT: u32 = 2;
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
    format: u32,
    /// The size of the object, if it is compressed and encrypted. All other fields describe the snapshot inside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encrypted_bytes: Option<u64>,
    /// The members in the inventory at the time.
    pub(super) members: Vec<MemberName>,
    #[serde(flatten)]
    pub(super) note: BackupMetadata,
}

impl BackupManifest {
    pub(super) fn new(
        cluster: &Cluster,
        note: BackupMetadata,
        encrypted_bytes: Option<u64>,
    ) -> Self {
        let members = cluster.etcd.members.iter().map(|member| member.name.clone()).collect();
        let format = encrypted_bytes.map_or(PLAIN_FORMAT, |_| ENCRYPTED_FORMAT);
        Self { format, encrypted_bytes, members, note }
    }

    fn has_known_format(&self) -> bool {
        self.format == if self.is_encrypted() { ENCRYPTED_FORMAT } else { PLAIN_FORMAT }
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.encrypted_bytes.is_some()
    }

    pub(super) fn object_bytes(&self) -> u64 {
        self.encrypted_bytes.unwrap_or(self.note.bytes())
    }

    pub(super) fn revision(&self) -> i64 {
        self.note.snapshot["revision"].as_i64().unwrap_or(0)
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
    /// The private key is missing or wrong. The backup may be intact.
    #[error("{0}")]
    Locked(String),
    /// The bucket does not return an object. The backup may be intact.
    #[error("{0}")]
    Unreadable(Failure),
}

/// The objects of one run.
#[derive(Debug)]
pub(super) struct BucketBackup {
    pub(super) run: RunId,
    pub(super) manifest: Result<BackupManifest, BackupDamage>,
    sizes: BackupObjectSizes,
}

impl BucketBackup {
    /// The run's snapshot objects. It has both kinds if the settings changed between two attempts to upload it.
    pub(super) fn snapshot_keys(&self, bucket: &Bucket<'_>) -> Vec<Key> {
        let listed = [false, true].into_iter().filter(|it| self.sizes.snapshot(*it).is_some());
        listed.map(|is_encrypted| bucket.snapshot_key(self.run, is_encrypted)).collect()
    }

    pub(super) fn url(&self, bucket: &Bucket<'_>) -> String {
        let by_name = self.sizes.encrypted.is_some();
        bucket.snapshot_url(
            self.run,
            self.manifest.as_ref().map_or(by_name, BackupManifest::is_encrypted),
        )
    }

    /// The backup as the retention sees it.
    pub(super) fn stored(&self) -> StoredBackup {
        let state = match &self.manifest {
            Ok(manifest) => manifest.note.state(),
            Err(BackupDamage::Unreadable(failure)) => {
                BackupState::Unreadable { is_transient: failure.kind == ErrorKind::Unavailable }
            }
            Err(_) => BackupState::Damaged,
        };
        let bytes = self.manifest.as_ref().map_or(0, BackupManifest::object_bytes);
        StoredBackup { run: self.run, bytes, state }
    }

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
    Ok(entries.filter_map(|it| Some((it.url(&bucket), it.manifest.ok()?.note))).collect())
}

/// The newest `limit` backups in a cluster's bucket.
pub(crate) async fn all_backups(
    cluster: &Cluster,
    limit: usize,
) -> Result<Vec<ListedBackup>, Failure> {
    let bucket = Bucket::for_cluster(cluster).await?;
    let listed = bucket.list(limit).await?.into_iter().map(|entry| {
        let note = entry.manifest.as_ref().ok().map(|manifest| &manifest.note);
        listed_backup(entry.stored(), entry.url(&bucket), note)
    });
    Ok(listed.collect())
}

/// The size of each object of a run.
#[derive(Clone, Copy, Debug, Default)]
struct BackupObjectSizes {
    plain: Option<u64>,
    encrypted: Option<u64>,
    /// 0 if it is missing.
    manifest: u64,
}

impl BackupObjectSizes {
    fn snapshot(self, is_encrypted: bool) -> Option<u64> {
        if is_encrypted { self.encrypted } else { self.plain }
    }
}

impl Bucket<'_> {
    /// Up to `limit` backups, newest first. Objects with other names are ignored.
    pub(super) async fn list(&self, limit: usize) -> Result<Vec<BucketBackup>, Failure> {
        const PLAIN: &str = snapshot_extension(false);
        const ENCRYPTED: &str = snapshot_extension(true);
        let listed =
            self.await_request("list", self.store.list_with_delimiter(Some(&self.folder))).await?;
        let mut runs: BTreeMap<RunId, BackupObjectSizes> = BTreeMap::new();
        for object in listed.objects {
            let name = object.location.filename().and_then(|name| name.split_once('.'));
            match name.and_then(|(run, extension)| Some((RunId::parse(run)?, extension))) {
                Some((run, PLAIN)) => runs.entry(run).or_default().plain = Some(object.size),
                Some((run, ENCRYPTED)) => {
                    runs.entry(run).or_default().encrypted = Some(object.size);
                }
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
            return Ok(BucketBackup { run, manifest: Err(BackupDamage::Manifest), sizes });
        }
        let key = self.manifest_key(run);
        let read = async { self.store.get(&key).await?.bytes().await };
        let parsed = match self.await_object_read(&key, read).await {
            Ok(bytes) => serde_json::from_slice::<BackupManifest>(&bytes),
            // Give up on the whole listing. Otherwise a server that has stopped responding would use up the time limit
            // again for every manifest.
            Err(failure) if failure.kind == ErrorKind::Timeout => return Err(failure),
            Err(failure) => {
                return Ok(BucketBackup {
                    run,
                    manifest: Err(BackupDamage::Unreadable(failure)),
                    sizes,
                });
            }
        };
        let known = parsed.ok().filter(|it| it.has_known_format() && it.note.run == run);
        let manifest = known.ok_or(BackupDamage::Manifest).and_then(|manifest| {
            let found = sizes.snapshot(manifest.is_encrypted()).unwrap_or(0);
            let expected = manifest.object_bytes();
            (found == expected).then_some(manifest).ok_or(BackupDamage::Size { found, expected })
        });
        Ok(BucketBackup { run, manifest, sizes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_manifest_version_is_readable() {
        for (text, object_bytes) in [
            (include_str!("../../../../tests/fixtures/backup-manifest-v1.json"), 20_512),
            (include_str!("../../../../tests/fixtures/backup-manifest-v2.json"), 1_214),
        ] {
            let manifest: BackupManifest = serde_json::from_str(text).unwrap();
            assert!(manifest.has_known_format());
            assert_eq!((manifest.members.len(), manifest.object_bytes()), (3, object_bytes));
            assert_eq!((manifest.revision(), manifest.note.bytes()), (1_000_000_000, 20_512));
        }
    }
}
