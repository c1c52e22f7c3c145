//! Reads the revision, members and applied index from a stopped member's database, without changing it. Also checks
//! the structure of a snapshot, which is a copy of that database.
//!
//! The database lags behind the WAL, so its revision is a lower bound. Each WAL entry that it has not applied adds at
//! most one revision, which gives an upper bound. These bounds are only displayed. A recovery reads the data through
//! etcd itself (`etcd::snapshot::scratch`).
//!
//! The format is bbolt's: a tree of pages whose root is named by the newer of two meta pages.

use std::{
    fs::File,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use serde::{Deserialize, Serialize};

use super::{files, paths::MemberRunPaths, wal_tail};
use quorate_domain::{base::id::EtcdId, rules::action::Failure};

/// The database's path within a data directory.
pub(crate) const DATABASE_PATH: &str = "member/snap/db";
/// The magic number of a bbolt meta page.
const BBOLT_MAGIC: u32 = 0xED0C_DAED;
/// The size in bytes of a page header, and also of one element.
const HEADER_BYTES: usize = 16;
/// The page size to assume if the first meta page is corrupt.
const DEFAULT_PAGE_BYTES: u64 = 4096;
/// The most bytes in one page with its overflow pages. etcd accepts requests of a few megabytes at most.
const PAGE_BYTES_MAX: u64 = 64 << 20;
/// The maximum tree depth. Each level has hundreds of times as many pages as the one above.
const DEPTH_MAX: usize = 16;

/// The lower and upper bound of the revision in a member's data; `None` if the database is in use or unreadable.
pub(crate) fn revision_bounds(places: &MemberRunPaths) -> Option<(i64, i64)> {
    let file = File::open(places.data_dir.join(DATABASE_PATH)).ok()?;
    file.try_lock_shared().ok()?; // a process that uses it holds the lock
    let store = BoltDatabase::from_file(file)?;
    let newest = store.last_revision()?;
    let applied = store.applied_index()?;
    let log = wal_tail::last_position(&places.wal(), &AtomicBool::new(false)).ok()??;
    let beyond = i64::try_from(log.index.saturating_sub(applied)).ok()?;
    Some((newest, newest.saturating_add(beyond)))
}

/// Whether a member's database may hold a write. True if it is unreadable. The file's existence is not enough: every
/// start on an empty directory, even a failed one, leaves a database without writes.
pub(crate) fn may_hold_writes(places: &MemberRunPaths) -> Result<bool, Failure> {
    let path = places.data_dir.join(DATABASE_PATH);
    // Read without etcd's lock on the database file: a member without data restarts repeatedly, and holds that lock for
    // a while each time.
    let is_blank = |file: File| {
        file.metadata().is_ok_and(|meta| meta.len() == 0)
            || BoltDatabase::from_file(file)
                .is_some_and(|store| store.has_no_entries() == Some(true))
    };
    Ok(files::exists(&path)? && !File::open(&path).is_ok_and(is_blank))
}

/// Whether a member's database may hold a key. An unreadable one may.
pub(crate) fn may_hold_keys(places: &MemberRunPaths) -> Result<bool, Failure> {
    let has_none = || Some(element_count(&open(places)?.bucket_root_page(b"key")?)? == 0);
    Ok(may_hold_writes(places)? && has_none() != Some(true))
}

/// The members listed in the database, if readable, except those that `--force-new-cluster` removed according to the
/// WAL. An etcd 3.5 database still lists the removed members if it was ahead of its WAL when the flag was used.
pub(crate) fn member_ids(places: &MemberRunPaths) -> Option<Vec<EtcdId>> {
    let mut listed = open(places)?.member_ids()?;
    let out =
        wal_tail::force_removed_members(&places.wal(), &AtomicBool::new(false)).unwrap_or_default();
    listed.retain(|id| !out.contains(id));
    Some(listed)
}

fn open(places: &MemberRunPaths) -> Option<BoltDatabase> {
    BoltDatabase::from_file(File::open(places.data_dir.join(DATABASE_PATH)).ok()?)
}

/// Whether a stopped member's database holds entries that its WAL does not mark as committed. etcd syncs the commit
/// index only with the next entry, so a crash can lose it.
pub(crate) fn is_ahead_of_wal(places: &MemberRunPaths, stop: &AtomicBool) -> Result<bool, Failure> {
    Ok(open(places).and_then(|store| store.applied_index())
        > Some(wal_tail::commit_index(&places.wal(), stop)?))
}

/// A summary of a snapshot, as `etcdutl snapshot status` 3.5 reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SnapshotContents {
    /// The revision of the last write, or 0 if there is none.
    pub(crate) revision: i64,
    /// The number of entries in all buckets.
    pub(crate) entries: u64,
}

/// The revision of a snapshot's last write, from a few of its pages. `None` if they are unreadable or it has no keys.
pub(crate) fn snapshot_revision(path: &Path) -> Option<i64> {
    BoltDatabase::from_file(File::open(path).ok()?)?.last_revision()
}

/// Reads every entry of a snapshot, with only one path through the tree in memory. `None` if a page is unreadable or
/// misplaced, keys are out of order, etcd's buckets are missing, or `stop` is set.
pub(crate) fn read_snapshot(path: &Path, stop: &AtomicBool) -> Option<SnapshotContents> {
    let store = BoltDatabase::from_file(File::open(path).ok()?)?;
    store.bucket_root_page(b"key").and(store.bucket_root_page(b"meta"))?;
    let mut contents = SnapshotContents::default();
    store.visit_entries(&store.read_page(store.root)?, 0, stop, &mut |name| {
        let mut previous: Vec<u8> = Vec::new();
        store.visit_entries(&store.bucket_root_page(name)?, 0, stop, &mut |key| {
            if key <= previous.as_slice() {
                return None;
            }
            key.clone_into(&mut previous);
            contents.entries += 1;
            if name == b"key" {
                contents.revision = i64::from_be_bytes(*key.first_chunk()?);
            }
            Some(())
        })
    })?;
    Some(contents)
}

/// What a database says about itself, from a few of its pages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DatabaseSummary {
    /// The size of the pages in use. The file of a member can be longer.
    pub(crate) bytes: u64,
    /// The revision at which etcd would start on it.
    pub(crate) revision: i64,
    /// The revision up to which it is compacted, or -1.
    pub(crate) compact_revision: i64,
    /// The index of the last WAL entry that was applied to it.
    pub(crate) index: u64,
    /// The cluster's version, such as `3.5.0`. Empty if the cluster had not agreed on one.
    pub(crate) version: String,
    pub(crate) member_ids: Vec<EtcdId>,
}

/// Summarises a database that no process writes to. `None` if it is unreadable.
pub(crate) fn summarize(path: &Path) -> Option<DatabaseSummary> {
    let store = BoltDatabase::from_file(File::open(path).ok()?)?;
    let compacted = [&b"finishedCompactRev"[..], b"scheduledCompactRev"].map(|key| {
        store
            .value(b"meta", key)
            .and_then(|it| it.first_chunk().copied())
            .map_or(-1, i64::from_be_bytes)
    });
    let compact_revision = compacted[0].max(compacted[1]);
    let version = store.value(b"cluster", b"clusterVersion").unwrap_or_default();
    Some(DatabaseSummary {
        bytes: store.bytes,
        revision: store.last_revision().unwrap_or(1).max(compact_revision),
        compact_revision,
        index: store.applied_index()?,
        version: String::from_utf8(version).ok()?,
        member_ids: store.member_ids()?,
    })
}

/// The size that a database declares in its first page. `None` if these bytes do not begin a database.
pub(crate) fn declared_bytes(head: &[u8]) -> Option<u64> {
    BoltMetaPage::parse(head).map(|meta| meta.bytes)
}

/// Receives an entry's key. Returns `None` to end the traversal as failed.
type EntryVisitor<'a> = dyn FnMut(&[u8]) -> Option<()> + 'a;

struct BoltDatabase {
    file: File,
    page: u64,
    root: u64,
    /// The size of the pages in use.
    bytes: u64,
}

impl BoltDatabase {
    fn from_file(file: File) -> Option<Self> {
        let mut head = [0; 80];
        let mut heads = Vec::new();
        let mut page = DEFAULT_PAGE_BYTES;
        for at in 0..2 {
            file.read_exact_at(&mut head, at * page).ok()?;
            let Some(found) = BoltMetaPage::parse(&head) else { continue };
            page = found.page;
            heads.push(found);
        }
        let newest = heads.into_iter().max_by_key(|head| head.commit)?;
        Some(Self { file, page: newest.page, root: newest.root, bytes: newest.bytes })
    }

    /// The revision of the last write.
    fn last_revision(&self) -> Option<i64> {
        let (page, last) = self.find_key_or_last(self.bucket_root_page(b"key")?, None)?;
        i64::try_from(u64::from_be_bytes(*element_key(&page, last)?.first_chunk()?)).ok()
    }

    /// The index of the last WAL entry that was applied to the database.
    fn applied_index(&self) -> Option<u64> {
        Some(u64::from_be_bytes(*self.value(b"meta", b"consistent_index")?.first_chunk()?))
    }

    fn member_ids(&self) -> Option<Vec<EtcdId>> {
        let mut ids = Vec::new();
        let members = self.bucket_root_page(b"members")?;
        self.visit_entries(&members, 0, &AtomicBool::new(false), &mut |key| {
            ids.push(EtcdId::parse(str::from_utf8(key).ok()?)?);
            Some(())
        })?;
        Some(ids)
    }

    fn value(&self, bucket: &[u8], key: &[u8]) -> Option<Vec<u8>> {
        let (page, at) = self.find_key_or_last(self.bucket_root_page(bucket)?, Some(key))?;
        element_value(&page, at).map(<[u8]>::to_vec)
    }

    /// Whether all buckets are empty, or there are none.
    fn has_no_entries(&self) -> Option<bool> {
        let root = self.read_page(self.root).filter(|root| is_leaf(root))?;
        for at in 0..element_count(&root)? {
            if element_count(&self.bucket_root_page(element_key(&root, at)?)?)? > 0 {
                return Some(false);
            }
        }
        Some(true)
    }

    /// Visits all entries under a page, in order. `None` if the tree is damaged or `stop` is set.
    fn visit_entries(
        &self,
        page: &[u8],
        depth: usize,
        stop: &AtomicBool,
        visit: &mut EntryVisitor<'_>,
    ) -> Option<()> {
        let is_tree_page = is_leaf(page) || (is_branch(page) && element_count(page)? > 0);
        if !is_tree_page || depth == DEPTH_MAX || stop.load(Ordering::Relaxed) {
            return None;
        }
        for at in 0..element_count(page)? {
            if is_leaf(page) {
                element_value(page, at)?;
                visit(element_key(page, at)?)?;
            } else {
                let id = child_page_id(page, at)?;
                let child = self.read_page(id).filter(|child| read_u64_le(child, 0) == Some(id))?;
                self.visit_entries(&child, depth + 1, stop, visit)?;
            }
        }
        Some(())
    }

    fn read_page(&self, id: u64) -> Option<Vec<u8>> {
        let at = id.checked_mul(self.page)?;
        let mut head = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut head, at).ok()?;
        let length = (u64::from(read_u32_le(&head, 12)?) + 1) * self.page;
        let mut page = vec![0; usize::try_from(length).ok().filter(|_| length <= PAGE_BYTES_MAX)?];
        self.file.read_exact_at(&mut page, at).ok()?;
        Some(page)
    }

    /// The root page of a bucket. A small bucket is stored inline in its parent's page.
    fn bucket_root_page(&self, name: &[u8]) -> Option<Vec<u8>> {
        let (page, at) = self.find_key_or_last(self.read_page(self.root)?, Some(name))?;
        let bucket = element_value(&page, at)?;
        match read_u64_le(bucket, 0)? {
            0 => Some(bucket.get(HEADER_BYTES..)?.to_vec()),
            root => self.read_page(root),
        }
    }

    /// The leaf page and element index of a key, or of the last key if `wanted` is `None`.
    fn find_key_or_last(
        &self,
        mut page: Vec<u8>,
        wanted: Option<&[u8]>,
    ) -> Option<(Vec<u8>, usize)> {
        for _ in 0..DEPTH_MAX {
            let is_before = |at: &usize| {
                wanted.is_none_or(|wanted| element_key(&page, *at).is_some_and(|key| key <= wanted))
            };
            let at = (0..element_count(&page)?).take_while(is_before).last()?;
            if is_leaf(&page) {
                let is_it = wanted.is_none_or(|wanted| element_key(&page, at) == Some(wanted));
                return is_it.then_some((page, at));
            }
            page = self.read_page(child_page_id(&page, at)?)?;
        }
        None
    }
}

/// The contents of one of the two meta pages.
struct BoltMetaPage {
    page: u64,
    root: u64,
    bytes: u64,
    commit: u64,
}

impl BoltMetaPage {
    /// Parses a meta page. Returns `None` if its magic number or checksum is wrong, as after a torn write.
    fn parse(page: &[u8]) -> Option<Self> {
        let head = page.get(HEADER_BYTES..)?;
        let sum = head.get(..56)?.iter().fold(0xcbf2_9ce4_8422_2325, |sum: u64, byte| {
            (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        });
        let is_whole = read_u32_le(head, 0)? == BBOLT_MAGIC && read_u64_le(head, 56)? == sum;
        let page = u64::from(read_u32_le(head, 8)?);
        is_whole.then_some(Self {
            page,
            root: read_u64_le(head, 16)?,
            bytes: read_u64_le(head, 40)?.saturating_mul(page),
            commit: read_u64_le(head, 48)?,
        })
    }
}

/// How many elements a page has.
fn element_count(page: &[u8]) -> Option<usize> {
    Some(usize::from(u16::from_le_bytes(*page.get(10..)?.first_chunk()?)))
}

fn is_leaf(page: &[u8]) -> bool {
    page.get(8).is_some_and(|kind| kind & 2 != 0)
}

fn is_branch(page: &[u8]) -> bool {
    page.get(8) == Some(&1)
}

/// The ID of the page that an element of a branch page points to.
fn child_page_id(page: &[u8], at: usize) -> Option<u64> {
    read_u64_le(page, HEADER_BYTES + at * HEADER_BYTES + 8)
}

/// The offset and length of an element's key. In a leaf, the value follows the key.
fn key_offset_and_length(page: &[u8], at: usize) -> Option<(usize, usize)> {
    let element = HEADER_BYTES + at * HEADER_BYTES;
    let fields = element + if is_leaf(page) { 4 } else { 0 };
    let begins = element + usize::try_from(read_u32_le(page, fields)?).ok()?;
    Some((begins, usize::try_from(read_u32_le(page, fields + 4)?).ok()?))
}

fn element_key(page: &[u8], at: usize) -> Option<&[u8]> {
    let (begins, length) = key_offset_and_length(page, at)?;
    page.get(begins..begins.checked_add(length)?)
}

fn element_value(page: &[u8], at: usize) -> Option<&[u8]> {
    let (begins, length) = key_offset_and_length(page, at)?;
    let size = usize::try_from(read_u32_le(page, HEADER_BYTES + at * HEADER_BYTES + 12)?).ok()?;
    page.get(begins.checked_add(length)?..)?.get(..size)
}

fn read_u32_le(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_le_bytes)
}

fn read_u64_le(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().copied().map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot of etcd 3.5 after eight writes. Its keys are in the leaf pages 5, 2 and 6, under the branch page 7.
    const SNAPSHOT: &[u8] = include_bytes!("../../../../tests/fixtures/etcd-snapshot.db");
    const PAGE: usize = 4096;

    fn read_edited(edit: impl FnOnce(&mut Vec<u8>)) -> Option<SnapshotContents> {
        let (mut bytes, file) = (SNAPSHOT.to_vec(), tempfile::NamedTempFile::new().unwrap());
        edit(&mut bytes);
        std::fs::write(file.path(), bytes).unwrap();
        read_snapshot(file.path(), &AtomicBool::new(false))
    }

    #[test]
    fn snapshot_contents_match_etcdutl() {
        assert_eq!(read_edited(|_| {}), Some(SnapshotContents { revision: 9, entries: 16 }));
    }

    #[test]
    fn summary_matches_the_snapshot() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), SNAPSHOT).unwrap();
        let found = summarize(file.path()).unwrap();
        assert_eq!((found.revision, found.compact_revision, &*found.version), (9, -1, "3.5.0"));
        assert_eq!((found.member_ids.len(), found.bytes + 32), (3, SNAPSHOT.len() as u64));
        assert_eq!(declared_bytes(b"not a database"), None);
    }

    #[test]
    fn damaged_snapshot_is_refused() {
        let second_child = 7 * PAGE + 2 * HEADER_BYTES + 8;
        assert_eq!(read_edited(|bytes| bytes.truncate(7 * PAGE)), None, "truncated");
        assert_eq!(read_edited(|bytes| bytes[..2 * PAGE].fill(0)), None, "no meta page");
        assert_eq!(read_edited(|bytes| bytes[2 * PAGE..3 * PAGE].fill(0)), None, "a zeroed leaf");
        assert_eq!(read_edited(|bytes| bytes[2 * PAGE] = 3), None, "a misplaced leaf");
        assert_eq!(read_edited(|bytes| bytes[second_child] = 5), None, "a repeated leaf");
        assert_eq!(read_edited(|bytes| bytes[second_child] = 7), None, "a cycle");
    }
}
