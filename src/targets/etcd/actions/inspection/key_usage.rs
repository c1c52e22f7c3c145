//! `etcd.key_usage`, which measures the live keys. etcd reports only their size together with their history.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    etcd::client::{
        EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT,
        scan::{KeyScan, entry_for_prefix},
    },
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
/// The size of a page of etcd's database.
const DATABASE_PAGE_BYTES: usize = 4096;
/// How full etcd lets a leaf become, once it holds `LEAF_KEYS_MIN` keys.
const LEAF_BYTES_MAX: usize = DATABASE_PAGE_BYTES * 9 / 10;
const LEAF_KEYS_MIN: usize = 2;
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
    let (mut scan, mut usage) = (KeyScan::new(&mut api), KeyUsage::default());
    while let Some(pair) = scan.next_key().await.map_err(failed)? {
        usage.add(pair.key(), pair.value().len());
    }
    let bytes = int_value(usage.stored_bytes());
    let fields = [("bytes", bytes), ("largest", Value::str(usage.describe_largest()))];
    Ok(CallSuccess::new(fields, false))
}

/// The size of all keys, in total and by prefix.
#[derive(Debug, Default)]
struct KeyUsage {
    /// The size of the database pages that the keys have filled.
    filled_bytes: usize,
    /// The number and size of the keys in the leaf that is being filled.
    leaf: (usize, usize),
    by_prefix: BTreeMap<Vec<u8>, usize>,
}

impl KeyUsage {
    fn add(&mut self, key: &[u8], value_bytes: usize) {
        let bytes = key.len() + value_bytes + KEY_OVERHEAD_BYTES;
        *entry_for_prefix(&mut self.by_prefix, key) += bytes;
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
