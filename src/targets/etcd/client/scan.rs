//! Reads all of a member's live keys in order, a page at a time, and groups keys by prefix.

use std::{collections::BTreeMap, time::Duration};

use etcd_client::{GetOptions, KeyValue, KvClient};

use super::{EtcdCallError, EtcdConnection, call_with_timeout};

/// The intended size of a response. The number of keys in a request adapts to it.
const PAGE_BYTES: usize = 4 << 20;
/// The largest response that is accepted. A request for a larger one is repeated for a single key.
const PAGE_BYTES_MAX: usize = 32 << 20;
/// How long one response may take. A read waits for the member's disk, which a restore beside it can keep busy.
const PAGE_TIMEOUT: Duration = Duration::from_mins(1);
/// The most keys in a request.
const PAGE_KEYS_MAX: i64 = 1000;
/// A range with more keys is narrowed.
const RANGE_KEYS_MAX: i64 = 8 * PAGE_KEYS_MAX;
/// A range with fewer keys is widened. One byte has 256 values, so a wider range of such ones is not too large.
const RANGE_KEYS_MIN: i64 = RANGE_KEYS_MAX / 256;
/// The most prefixes that are counted separately.
const PREFIXES_MAX: usize = 10_000;
/// The longest prefix. Longer ones are cut off.
const PREFIX_BYTES_MAX: usize = 80;

/// The entry for a key's prefix, which is its first two directories, as in `/registry/events/`. The empty prefix
/// collects the keys that have none, and those beyond `PREFIXES_MAX`.
pub(crate) fn entry_for_prefix<'m, T: Default>(
    by_prefix: &'m mut BTreeMap<Vec<u8>, T>,
    key: &[u8],
) -> &'m mut T {
    let slashes = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    let end = slashes.take(2).last().map_or(0, |(at, _)| at + 1);
    let mut prefix = key[..end.min(PREFIX_BYTES_MAX)].to_vec();
    if by_prefix.len() >= PREFIXES_MAX && !by_prefix.contains_key(&prefix) {
        prefix.clear();
    }
    by_prefix.entry(prefix).or_default()
}

/// A scan in progress. Each page is read at the member's latest revision.
pub(crate) struct KeyScan {
    client: KvClient,
    page: std::vec::IntoIter<KeyValue>,
    /// What the next request covers. `None` after the last page.
    range: Option<ScanRange>,
    limit: i64,
}

impl KeyScan {
    pub(crate) fn new(api: &mut EtcdConnection) -> Self {
        let client = api.client().kv_client().max_decoding_message_size(PAGE_BYTES_MAX);
        Self { client, page: Vec::new().into_iter(), range: Some(ScanRange::all()), limit: 1 }
    }

    /// The next key with its value.
    pub(crate) async fn next_key(&mut self) -> Result<Option<KeyValue>, EtcdCallError> {
        while self.page.len() == 0
            && let Some(range) = &mut self.range
        {
            let options = GetOptions::new().with_serializable().with_limit(self.limit);
            let options = match range.end() {
                Some(end) => options.with_range(end),
                None => options.with_from_key(),
            };
            let request = self.client.get(range.from.clone(), Some(options));
            let mut page = match call_with_timeout(PAGE_TIMEOUT, request).await {
                Err(error)
                    if self.limit > 1 && error.detail.contains("message length too large") =>
                {
                    self.limit = 1;
                    continue;
                }
                answer => answer?,
            };
            let ends = page.kvs().first().zip(page.kvs().last()).filter(|_| page.more());
            if let Some((first, last)) = ends {
                range.continue_after(first.key(), last.key(), page.count() > RANGE_KEYS_MAX);
                let bytes: usize =
                    page.kvs().iter().map(|it| it.key().len() + it.value().len()).sum();
                let next = if bytes > PAGE_BYTES { self.limit / 2 } else { self.limit * 2 };
                self.limit = next.clamp(1, PAGE_KEYS_MAX);
            } else if !range.advance(page.count() < RANGE_KEYS_MIN) {
                self.range = None;
            }
            self.page = page.take_kvs().into_iter();
        }
        Ok(self.page.next())
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans like `KeyScan`, and returns the number of keys that etcd would visit.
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
}
