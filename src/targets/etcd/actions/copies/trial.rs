//! `etcd.try_backup`, which finds out before an approval whether a backup would work, and what it would change.

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeMap,
};

use etcd_client::KeyValue;
use serde_json::json;

use super::rehearse::RehearsalDir;
use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg},
    etcd::{
        client::{
            EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT,
            scan::{KeyScan, entry_for_prefix},
        },
        snapshot::etcdutl,
    },
    host::{
        process::command::DATA_DIR_TIMEOUT,
        storage::{database, files::run_blocking},
    },
};
use quorate_domain::{
    etcd::backups::PrefixChanges,
    inventory::{Member, platform::PlatformCapability},
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, Role,
        },
        expr::{Type, Value},
    },
};

/// The number of prefixes that are listed by name.
const PREFIXES_SHOWN: usize = 10;

pub(crate) fn action() -> Action {
    let [added, changed, removed] = ["added", "changed", "removed"].map(|field| (field, Type::Int));
    let spec = ActionSpec::new(
        "etcd.try_backup",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Restores this run's snapshot to a temporary directory on the member's host and starts etcd on it. Fails if \
         the snapshot is of a newer etcd, or does not give quorate's user the root role.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![
        member_arg(),
        optional_arg(
            "against",
            ArgType::Text,
            "A serving member. `changes` then counts the keys that a restore would add, change and remove, by prefix. \
             No value is kept.",
        ),
    ])
    .with_output(Type::record([(
        "changes",
        Type::list(Type::record([("prefix", Type::Str), added, changed, removed])),
    )]))
    .with_timeout(DATA_DIR_TIMEOUT)
    .with_role(Role::TryBackup);
    Action::new(spec, try_backup).optional_for_agents()
}

async fn try_backup(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let serving = on.call.text("against").and_then(|name| on.cluster.member(name));
    ensure_tools_suffice(on, serving.is_some()).await?;
    let stage = RehearsalDir::create(on).await?;
    let changes = Box::pin(try_copy(on, &stage, serving)).await;
    stage.stop_copies_and_remove(1).await?;
    let changes = changes?.and_then(|changes| Value::from_json(&json!(changes)));
    Ok(CallSuccess::new(changes.map(|changes| ("changes", changes)), false))
}

async fn ensure_tools_suffice(on: ActionContext<'_>, is_roll_back: bool) -> Result<(), Failure> {
    let (snapshot, name) = (on.data_paths()?.snapshot(), &on.member()?.name);
    let summary = run_blocking(move |_| Ok(database::summarize(&snapshot))).await?;
    let written = summary.and_then(|summary| etcdutl::parse_version(&summary.version));
    let (etcd, installed) = etcdutl::query_etcd_version(on.cluster).await?;
    let why = if let Some((major, minor, _)) =
        written.filter(|it| (it.0, it.1) > (installed.0, installed.1))
    {
        format!(
            "the snapshot is of etcd {major}.{minor}, which etcd {} on the host of {name} cannot open. Install \
             {major}.{minor} on every member, or choose an older snapshot",
            etcd.version
        )
    } else if is_roll_back && !etcdutl::can_bump_revision(on.cluster).await? {
        format!("a roll-back must raise the revision. Install etcdutl 3.5.10 or newer for {name}")
    } else {
        return Ok(());
    };
    Err(Failure::new(ErrorKind::RefusedByGuard, why))
}

async fn try_copy(
    on: ActionContext<'_>,
    stage: &RehearsalDir,
    serving: Option<&Member>,
) -> Result<Option<Vec<PrefixChanges>>, Failure> {
    let etcd = &on.cluster.etcd;
    let copy = stage.restore_first_copy(on, None).await?;
    let running = copy.start_until_dropped(on.cluster, copy.lock().await?).await;
    let running = running.map_err(with_credentials_advice)?;
    let log_in = async {
        let mut api =
            EtcdConnection::connect(etcd, &running.endpoint, true, RAFT_CALL_TIMEOUT).await?;
        api.check_root_role().await.map(|()| api)
    };
    let mut backup = log_in.await.map_err(|error| {
        with_credentials_advice(error.to_failure("logging in to a copy of the backup"))
    })?;
    let Some(member) = serving else { return Ok(None) };
    let compare = async {
        let mut live =
            EtcdConnection::connect(etcd, &member.client, true, RAFT_CALL_TIMEOUT).await?;
        count_changes(KeyScan::new(&mut live), KeyScan::new(&mut backup)).await
    };
    let what = format!("comparing the backup with {}", member.name);
    Ok(Some(largest_prefixes(compare.await.map_err(|error| error.to_failure(&what))?)))
}

fn with_credentials_advice(mut failure: Failure) -> Failure {
    if failure.kind == ErrorKind::Denied {
        failure.message.push_str(
            ". A restore brings back the backup's users and passwords, so quorate could not use the restored cluster. \
             Choose another backup, or first give quorate's etcd user the password and the root role that it had then",
        );
    }
    failure
}

/// Merges two scans. Keys are compared by value, because the revisions of two histories say nothing about each other.
async fn count_changes(
    mut live: KeyScan,
    mut backup: KeyScan,
) -> Result<BTreeMap<Vec<u8>, PrefixChanges>, EtcdCallError> {
    let mut by_prefix: BTreeMap<Vec<u8>, PrefixChanges> = BTreeMap::new();
    let (mut now, mut then) = (live.next_key().await?, backup.next_key().await?);
    loop {
        let (order, key) = match (&now, &then) {
            (None, None) => return Ok(by_prefix),
            (Some(now), None) => (Ordering::Less, now.key()),
            (None, Some(then)) => (Ordering::Greater, then.key()),
            (Some(now), Some(then)) => (now.key().cmp(then.key()), now.key().min(then.key())),
        };
        match order {
            Ordering::Less => entry_for_prefix(&mut by_prefix, key).removed += 1,
            Ordering::Greater => entry_for_prefix(&mut by_prefix, key).added += 1,
            Ordering::Equal
                if now.as_ref().map(KeyValue::value) == then.as_ref().map(KeyValue::value) => {}
            Ordering::Equal => entry_for_prefix(&mut by_prefix, key).changed += 1,
        }
        if order.is_le() {
            now = live.next_key().await?;
        }
        if order.is_ge() {
            then = backup.next_key().await?;
        }
    }
}

/// The prefixes with the most changes, and then the sum of all others.
fn largest_prefixes(mut by_prefix: BTreeMap<Vec<u8>, PrefixChanges>) -> Vec<PrefixChanges> {
    let unprefixed = by_prefix.remove(&Vec::new());
    let named = by_prefix.into_iter();
    let mut named: Vec<_> = named
        .map(|(prefix, counts)| PrefixChanges {
            prefix: prefix.escape_ascii().to_string(),
            ..counts
        })
        .collect();
    named.sort_by_key(|counts| Reverse(counts.total()));
    let smaller = named.split_off(named.len().min(PREFIXES_SHOWN));
    let others = PrefixChanges::sum(smaller.iter().chain(&unprefixed));
    named.extend((others.total() > 0).then_some(others));
    named
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_prefixes_are_summed() {
        let added = |added| PrefixChanges { added, ..PrefixChanges::default() };
        let named = (1..=12).map(|count| (format!("/{count}\n/").into_bytes(), added(count)));
        let shown = largest_prefixes(named.chain([(Vec::new(), added(100))]).collect());
        assert_eq!((shown.len(), &*shown[0].prefix), (PREFIXES_SHOWN + 1, "/12\\n/"));
        assert_eq!(shown.last(), Some(&added(103)));
    }
}
