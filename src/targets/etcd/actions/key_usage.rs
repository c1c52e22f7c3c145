//! `etcd.key_usage`, which measures the live keys. etcd reports only their size together with their history.

use std::{cmp::Reverse, collections::BTreeMap};

use etcd_client::GetOptions;

use crate::{
    dispatch::action::{Action, ActionContext, ActionFuture, member_arg},
    etcd::client::{EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT, call_with_timeout},
    host::process::command::DATA_DIR_TIMEOUT,
};
use quorate_domain::{
    base::text,
    rules::{
        action::{ActionSpec, CallSuccess, ChangeScope, Failure, OnResume},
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
/// The most prefixes that are counted separately.
const PREFIXES_MAX: usize = 10_000;
/// The longest prefix. Longer ones are cut off.
const PREFIX_BYTES_MAX: usize = 80;
/// The number of prefixes in the output.
const PREFIXES_SHOWN: usize = 5;

/// The `etcd.key_usage` action.
#[derive(Debug)]
pub(super) struct ReadKeyUsage(ActionSpec);

impl ReadKeyUsage {
    pub(super) fn new() -> Self {
        Self(
            ActionSpec::new(
                "etcd.key_usage",
                ChangeScope::Nothing,
                OnResume::Rerun,
                "Reads all live keys from the member, a page at a time. `bytes` estimates their size without history, \
                 and `largest` names the five largest prefixes. No value is kept.",
            )
            .with_args(vec![member_arg()])
            .with_output(Type::record([("bytes", Type::Int), ("largest", Type::Str)]))
            .with_timeout(DATA_DIR_TIMEOUT),
        )
    }
}

impl Action for ReadKeyUsage {
    fn spec(&self) -> &ActionSpec {
        &self.0
    }

    fn act<'a>(
        &'a self,
        on: ActionContext<'a>,
        _before: &'a Value,
    ) -> ActionFuture<'a, CallSuccess> {
        Box::pin(read_key_usage(on))
    }
}

async fn read_key_usage(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let member = on.member()?;
    let what = format!("reading the keys of {}", member.name);
    let failed = |trouble: EtcdCallError| trouble.to_failure(&what);
    let api = EtcdConnection::connect(&on.cluster.etcd, &member.client, true, RAFT_CALL_TIMEOUT);
    let mut api = api.await.map_err(failed)?;
    let mut client = api.client().kv_client().max_decoding_message_size(PAGE_BYTES_MAX);
    let (mut usage, mut from, mut limit) = (KeyUsage::default(), vec![0_u8], 1_i64);
    loop {
        let options = GetOptions::new().with_from_key().with_serializable().with_limit(limit);
        let request = client.get(from.clone(), Some(options));
        let page = match call_with_timeout(RAFT_CALL_TIMEOUT, request).await {
            Err(trouble) if limit > 1 && trouble.detail.contains("message length too large") => {
                limit = 1;
                continue;
            }
            answer => answer.map_err(failed)?,
        };
        let before = usage.bytes;
        for pair in page.kvs() {
            usage.add(pair.key(), pair.value().len());
        }
        let Some(last) = page.kvs().last().filter(|_| page.more()) else { break };
        from = last.key().to_vec();
        from.push(0);
        let next = if usage.bytes - before > PAGE_BYTES { limit / 2 } else { limit * 2 };
        limit = next.clamp(1, PAGE_KEYS_MAX);
    }
    let bytes = Value::Int(i64::try_from(usage.bytes).unwrap_or(i64::MAX));
    let output = Value::map([("bytes", bytes), ("largest", Value::str(usage.describe_largest()))]);
    Ok(CallSuccess { output, changed: false })
}

/// The size of all keys, in total and by prefix.
#[derive(Debug, Default)]
struct KeyUsage {
    bytes: usize,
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
