//! `etcd.key_usage`, which measures the live keys. etcd reports only their size together with their history.

use std::{cmp::Reverse, collections::BTreeMap};

use etcd_client::GetOptions;

use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    etcd::client::{EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT, call_with_timeout},
    host::process::command::DATA_DIR_TIMEOUT,
};
use quorate_domain::{
    base::text,
    rules::{
        action::{ActionSpec, CallSuccess, Failure, int_value},
        expr::{Type, Value},
    },
};

/// The approximate space that the database needs for a key, beyond its name and value.
const KEY_OVERHEAD_BYTES: usize = 64;
/// The intended size of a response. The number of keys in a request adapts to it.
const PAGE_BYTES: usize = 4 << 20;
/// The largest response that is accepted. A request for a larger one is repeated for a single key.
const PAGE_BYTES_MAX: usize = 32 << 20;
/// The most keys in a request.
const PAGE_KEYS_MAX: i64 = 1000;
/// A range with more keys is narrowed.
const RANGE_KEYS_MAX: i64 = 8 * PAGE_KEYS_MAX;
/// A range with fewer keys is widened. One byte has 256 values, so a wider range of such ones is not too large.
const RANGE_KEYS_MIN: i64 = RANGE_KEYS_MAX / 256;
/// The size of a page of etcd's database.
const DATABASE_PAGE_BYTES: usize = 4096;
/// How full etcd lets a leaf become, once it holds `LEAF_KEYS_MIN` keys.
const LEAF_BYTES_MAX: usize = DATABASE_PAGE_BYTES * 9 / 10;
const LEAF_KEYS_MIN: usize = 2;
/// The most prefixes that are counted separately.
const PREFIXES_MAX: usize = 10_000;
/// The longest prefix. Longer ones are cut off.
const PREFIX_BYTES_MAX: usize = 80;
/// The number of prefixes in the output.
const PREFIXES_SHOWN: usize = 5;

pub(crate) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.key_usage",
        "Reads all live keys from the member, a page at a time. `bytes` estimates the space that they take without history, \
         and `largest` names the five largest prefixes. No value is kept.",
    )
    .with_args(vec![member_arg()])
    .with_output(Type::record([("bytes", Type::Int), ("largest", Type::Str)]))
    .with_timeout(DATA_DIR_TIMEOUT);
    Action::new(spec, read_key_usage)
}

async fn read_key_usage(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    let what = format!("reading the keys of {}", member.name);
    let failed = |error: EtcdCallError| error.to_failure(&what);
    let api = EtcdConnection::connect(&on.cluster.etcd, &member.client, true, RAFT_CALL_TIMEOUT);
    let mut api = api.await.map_err(failed)?;
    let mut client = api.client().kv_client().max_decoding_message_size(PAGE_BYTES_MAX);
    let (mut usage, mut range, mut limit) = (KeyUsage::default(), ScanRange::all(), 1_i64);
    loop {
        let options = GetOptions::new().with_serializable().with_limit(limit);
        let options = match range.end() {
            Some(end) => options.with_range(end),
            None => options.with_from_key(),
        };
        let request = client.get(range.from.clone(), Some(options));
        let page = match call_with_timeout(RAFT_CALL_TIMEOUT, request).await {
            Err(error) if limit > 1 && error.detail.contains("message length too large") => {
                limit = 1;
                continue;
            }
            answer => answer.map_err(failed)?,
        };
        let before = usage.bytes;
        for pair in page.kvs() {
            usage.add(pair.key(), pair.value().len());
        }
        let ends = page.kvs().first().zip(page.kvs().last()).filter(|_| page.more());
        if let Some((first, last)) = ends {
            range.continue_after(first.key(), last.key(), page.count() > RANGE_KEYS_MAX);
            let next = if usage.bytes - before > PAGE_BYTES { limit / 2 } else { limit * 2 };
            limit = next.clamp(1, PAGE_KEYS_MAX);
        } else if !range.advance(page.count() < RANGE_KEYS_MIN) {
            break;
        }
    }
    let bytes = int_value(usage.stored_bytes());
    let fields = [("bytes", bytes), ("largest", Value::str(usage.describe_largest()))];
    Ok(CallSuccess::new(fields, false))
}

/// The keys that the next request covers: those from `from` that share its first `depth` bytes.
///
/// etcd visits every key in a range to count them, whatever the limit. Open-ended ranges would make a scan quadratic.
#[derive(Debug)]
struct ScanRange {
    from: Vec<u8>,
    depth: usize,
}

impl ScanRange {
    fn all() -> Self {
        Self { from: vec![0], depth: 0 }
    }

    /// The first key after the range. `None` if it has no end.
    fn end(&self) -> Option<Vec<u8>> {
        let prefix = &self.from[..self.depth.min(self.from.len())];
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
        Some([&prefix[..last], &[prefix[last] + 1]].concat())
    }

    /// Continues after a page with the keys `first` to `last`, in a narrower range if this one `is_large`.
    fn continue_after(&mut self, first: &[u8], last: &[u8], is_large: bool) {
        if is_large {
            let shared = first.iter().zip(last).take_while(|(left, right)| left == right).count();
            self.depth = shared.max(self.depth + 1).min(last.len());
        }
        self.from = [last, &[0]].concat();
    }

    /// Moves to the next range, a wider one if this one `was_small`. Returns false if there is none.
    fn advance(&mut self, was_small: bool) -> bool {
        let Some(end) = self.end() else { return false };
        self.depth = end.len() - usize::from(was_small);
        self.from = end;
        true
    }
}

/// The size of all keys, in total and by prefix.
#[derive(Debug, Default)]
struct KeyUsage {
    bytes: usize,
    /// The size of the database pages that the keys have filled.
    filled_bytes: usize,
    /// The number and size of the keys in the leaf that is being filled.
    leaf: (usize, usize),
    /// The empty prefix collects the keys that have none, and those beyond `PREFIXES_MAX`.
    by_prefix: BTreeMap<Vec<u8>, usize>,
}

impl KeyUsage {
    fn add(&mut self, key: &[u8], value_bytes: usize) {
        let bytes = key.len() + value_bytes + KEY_OVERHEAD_BYTES;
        // The prefix is the first two directories, as in `/registry/events/`.
        let slashes = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
        let end = slashes.take(2).last().map_or(0, |(at, _)| at + 1);
        let mut prefix = key[..end.min(PREFIX_BYTES_MAX)].to_vec();
        if self.by_prefix.len() >= PREFIXES_MAX && !self.by_prefix.contains_key(&prefix) {
            prefix.clear();
        }
        *self.by_prefix.entry(prefix).or_default() += bytes;
        self.bytes += bytes;
        if self.leaf.0 >= LEAF_KEYS_MIN && self.leaf.1 + bytes > LEAF_BYTES_MAX {
            (self.filled_bytes, self.leaf) = (self.stored_bytes(), (0, 0));
        }
        self.leaf = (self.leaf.0 + 1, self.leaf.1 + bytes);
    }

    /// The space that the keys need in the database, whose leaves take whole pages.
    fn stored_bytes(&self) -> usize {
        self.filled_bytes + self.leaf.1.next_multiple_of(DATABASE_PAGE_BYTES)
    }

    fn describe_largest(&self) -> String {
        let mut all: Vec<_> = self.by_prefix.iter().collect();
        all.sort_by_key(|(_, bytes)| Reverse(**bytes));
        text::list(all.into_iter().take(PREFIXES_SHOWN).map(|(prefix, bytes)| {
            let size = text::bytes(*bytes as u64);
            if prefix.is_empty() {
                format!("other keys ({size})")
            } else {
                format!("{} ({size})", prefix.escape_ascii())
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaves_take_whole_pages() {
        let mut usage = KeyUsage::default();
        (0..1000).for_each(|_| usage.add(b"key", 2100));
        assert_eq!(usage.stored_bytes(), 1000 * DATABASE_PAGE_BYTES);
    }

    /// Scans like `read_key_usage`, and returns the number of keys that etcd would visit.
    fn visited_keys(keys: &[Vec<u8>]) -> usize {
        let (mut range, mut read, mut visited) = (ScanRange::all(), Vec::new(), 0);
        loop {
            let place = |bound: &Vec<u8>| keys.partition_point(|key| key < bound);
            let within =
                &keys[place(&range.from)..range.end().map_or(keys.len(), |end| place(&end))];
            let page = &within[..within.len().min(1000)];
            visited += within.len();
            read.extend(page);
            if page.len() < within.len() {
                range.continue_after(&page[0], &page[999], within.len() > 8000);
            } else if !range.advance(within.len() < 31) {
                assert!(read.into_iter().eq(keys), "every key is read once");
                return visited;
            }
        }
    }

    #[test]
    fn scan_reads_every_key_in_near_linear_time() {
        let hash = |nth: u32| nth.wrapping_mul(0x9e37_79b1);
        let shapes: [&dyn Fn(u32) -> Vec<u8>; 3] = [
            &|nth| format!("/registry/events/ns{}/{:x}", nth % 7, hash(nth)).into_bytes(),
            &|nth| format!("key{nth}").into_bytes(),
            &|nth| hash(nth).to_be_bytes().to_vec(),
        ];
        for shape in shapes {
            let mut keys: Vec<_> =
                (0..200_000).map(shape).chain([vec![0], vec![0xff; 3]]).collect();
            keys.sort();
            keys.dedup();
            // With open-ended ranges, etcd would visit each key 100 times.
            let per_key = visited_keys(&keys) / keys.len();
            assert!(per_key <= 40, "{per_key} visits per key like {:?}", keys[9]);
        }
    }

    #[test]
    fn keys_are_grouped_by_two_directories() {
        let mut usage = KeyUsage::default();
        usage.add(b"/registry/pods/a/b", 1 << 20);
        usage.add(b"/registry/events/a/b", 2 << 20);
        usage.add(b"/registry/events/c/d", 2 << 20);
        usage.add(b"app\n/key", 3 << 20);
        usage.add(b"flat", 2 << 20);
        assert_eq!(
            usage.describe_largest(),
            "/registry/events/ (4 MiB), app\\n/ (3 MiB), other keys (2 MiB) and /registry/pods/ (1 MiB)"
        );
    }
}
