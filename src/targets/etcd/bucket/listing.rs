//! Lists the backups in a bucket and reads their manifests.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use serde::{Deserialize, Serialize};

use super::client::Bucket;
use crate::etcd::snapshot::backups::Note;
use quorate_domain::{
    base::id::{MemberName, RunId},
    rules::action::Failure,
};

/// The version of the manifest's format.
pub(super) const FORMAT: u32 = 1;
const MANIFEST_BYTES_MAX: u64 = 64 << 10;
const PARALLEL_READS: usize = 8;

/// Describes an uploaded snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    /// The members in the inventory at the time.
    pub(super) members: Vec<MemberName>,
    #[serde(flatten)]
    pub(super) note: Note,
}

impl Manifest {
    pub(super) fn revision(&self) -> i64 {
        self.note.snapshot["revision"].as_i64().unwrap_or(0)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.note.snapshot["bytes"].as_u64().unwrap_or(0)
    }
}

/// Why a backup cannot be restored.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Damage {
    #[error("its manifest is missing or unreadable")]
    Manifest,
    #[error("it has {found} bytes instead of {expected}")]
    Size { found: u64, expected: u64 },
    #[error("it does not match its SHA-256 checksum")]
    Checksum,
}

/// The objects of one run.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) run: RunId,
    pub(super) manifest: Result<Manifest, Damage>,
}

/// The size of each object of a run. A missing object has size 0.
#[derive(Clone, Copy, Default)]
struct Sizes {
    snapshot: u64,
    manifest: u64,
}

impl Bucket<'_> {
    /// Up to `limit` backups, newest first. Objects with other names are ignored.
    pub(super) async fn list(&self, limit: usize) -> Result<Vec<Entry>, Failure> {
        let listed =
            self.request("list", self.store.list_with_delimiter(Some(&self.folder))).await?;
        let mut runs: BTreeMap<RunId, Sizes> = BTreeMap::new();
        for object in listed.objects {
            let name = object.location.filename().and_then(|name| name.split_once('.'));
            match name.and_then(|(run, extension)| Some((RunId::parse(run)?, extension))) {
                Some((run, "db")) => runs.entry(run).or_default().snapshot = object.size,
                Some((run, "json")) => runs.entry(run).or_default().manifest = object.size,
                _ => {}
            }
        }
        let reads = runs.into_iter().rev().take(limit).map(|(run, sizes)| self.entry(run, sizes));
        stream::iter(reads).buffered(PARALLEL_READS).try_collect().await
    }

    async fn entry(&self, run: RunId, sizes: Sizes) -> Result<Entry, Failure> {
        if !(1..=MANIFEST_BYTES_MAX).contains(&sizes.manifest) {
            return Ok(Entry { run, manifest: Err(Damage::Manifest) });
        }
        let read = async { self.store.get(&self.manifest_key(run)).await?.bytes().await };
        let parsed = serde_json::from_slice::<Manifest>(&self.request("read from", read).await?);
        let manifest = match parsed.ok().filter(|it| it.format == FORMAT && it.note.run == run) {
            Some(manifest) if manifest.bytes() == sizes.snapshot => Ok(manifest),
            Some(other) => Err(Damage::Size { found: sizes.snapshot, expected: other.bytes() }),
            None => Err(Damage::Manifest),
        };
        Ok(Entry { run, manifest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_version_1_is_readable() {
        let text = include_str!("../../../../tests/fixtures/backup-manifest-v1.json");
        let manifest: Manifest = serde_json::from_str(text).unwrap();
        assert_eq!((manifest.format, manifest.members.len()), (FORMAT, 3));
        assert_eq!((manifest.revision(), manifest.bytes()), (1_000_000_000, 20_512));
    }
}
