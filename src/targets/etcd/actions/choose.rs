//! `etcd.choose_survivor`, which selects the member whose data a rebuild starts from.
//!
//! Candidates are compared by the hash of all keys, taken at the lowest of their revisions and with a common compaction
//! revision. If a candidate's snapshot is already at both revisions, the hash taken with it is used. Otherwise the
//! member is asked for the hash if it is serving. Failing that, a temporary etcd is started on its snapshot in
//! isolation, compacted to match and hashed.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use etcd_client::CompactionOptions;
use futures::future::{join, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::restore;
use crate::{
    dispatch::{
        action::{Action, ActionContext, ETCD_ID_TYPE, optional_arg, required_arg},
        deadline,
    },
    etcd::{
        bucket,
        client::{EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT, call_with_timeout},
        snapshot::{
            backups::NewestBackup,
            choose::{
                self, BackupComparison, ComparisonPoint, PreOutageState, SurvivorCandidate,
                SurvivorComparison,
            },
            etcdutl::{self, EtcdutlRestoreParams},
            scratch::ScratchCopy,
        },
    },
    host::{
        process::command::DATA_DIR_TIMEOUT,
        questions::find_member,
        remote::{HostRequest, request_on_host},
        storage::{
            files::{self, io_failure, run_blocking},
            paths::MemberRunPaths,
        },
    },
};
use quorate_domain::{
    base::{
        id::{MemberName, RunId},
        text,
    },
    inventory::{Cluster, Member},
    rules::{
        action::{ActionSpec, ArgType, Call, CallSuccess, ErrorKind, Failure},
        expr::{Type, Value},
    },
};

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.choose_survivor",
        "Chooses the survivor to rebuild from: checks that the candidates share one history, then picks the \
         highest revision.",
    )
    .with_args(vec![
        required_arg(
            "among",
            ArgType::Any,
            "A map from each member to the outputs of its `etcd.snapshot` and, if it was read from a copy, \
             `etcd.scratch_start`. Given a list of maps, the last entry for a member is used.",
        ),
        optional_arg(
            "unread",
            ArgType::Any,
            "A map from each member whose data could not be read to the reason. These members are skipped and \
             reported. A list of maps is read as for `among`.",
        ),
    ])
    .with_output(output_type())
    .chooses_survivor()
    .with_timeout(DATA_DIR_TIMEOUT);
    Action::new(spec, choose_survivor)
}

fn output_type() -> Type {
    Type::record([
        ("member", Type::Str),
        ("id", ETCD_ID_TYPE),
        ("cluster_id", ETCD_ID_TYPE),
        ("revision", Type::Int),
        ("index", Type::Int),
        ("term", Type::Int),
        ("version", Type::Str),
        ("discarded", Type::Int),
        ("snapshot", Type::Str),
        ("bytes", Type::Int),
        ("others", Type::list(Type::Str)),
        ("peers", Type::map(Type::Str)),
        (
            "candidates",
            Type::list(Type::record([
                ("member", Type::Str),
                ("revision", Type::Int),
                ("index", Type::Int),
                ("log_revision", Type::Int),
                ("why_not", Type::Str),
            ])),
        ),
        ("checked", Type::Bool),
        ("gap", Type::Int),
        ("behind", Type::Int),
        ("backup", Type::record([("name", Type::Str), ("ms", Type::Int)])),
        ("better_backup", Type::Str),
        ("newer_backup", Type::record([("place", Type::Str), ("revision", Type::Int)])),
        ("has_v2_keys", Type::Bool),
        ("replaced", Type::Bool),
        ("notes", Type::list(Type::Str)),
        // The executor adds these two.
        ("loss", Type::record([("lower", Type::Int), ("upper", Type::Int)])),
        ("last_seen", Type::record([("revision", Type::Int), ("at", Type::Time)])),
    ])
}

async fn choose_survivor(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let ActionContext { cluster, call } = on;
    let order: Vec<MemberName> =
        cluster.etcd.hosted_members().iter().map(|member| member.name.clone()).collect();
    let among = call.args.get("among").unwrap_or(&Value::Null);
    let seen = PreOutageState::from_argument(call.args.get("observed"));
    let mut all = choose::parse_candidates(among, &order)?;
    choose::exclude_ineligible(&mut all, &seen)?;
    let mut checked = false;
    while let Some(ground) = choose::choose_comparison_point(&mut all) {
        match candidate_hashes(cluster, call, &all, ground).await {
            Ok(hashes) => {
                choose::ensure_hashes_match(ground, &hashes)?;
                checked = true;
                break;
            }
            Err((member, failure)) => choose::exclude_after_failure(&mut all, &member, failure)?,
        }
    }
    let unread = choose::parse_unread_members(call.args.get("unread"), &all);
    let backups = Box::pin(compare_backups(cluster, &all, &seen)).await;
    let found = SurvivorComparison {
        candidates: &all,
        unread: &unread,
        checked,
        backups: backups.as_ref(),
    };
    Ok(CallSuccess {
        output: choose::choose_survivor_output(&found, &order, &seen)?,
        changed: false,
    })
}

/// Compares the best survivor with the backups on reachable hosts and in the bucket. `None` if none is newer.
async fn compare_backups(
    cluster: &Cluster,
    all: &[SurvivorCandidate],
    seen: &PreOutageState,
) -> Option<BackupComparison> {
    let best = choose::best_candidate(all).filter(|best| best.backup_of.is_none())?;
    let (limit, is_on_hosts) = (cluster.probe_timeout, cluster.etcd.has_host_access());
    let members = if is_on_hosts { &cluster.etcd.members[..] } else { &[] };
    let asked = members.iter().map(async |member| {
        let question = NewestBackup { member: member.name.clone(), cluster_id: best.cluster_id };
        let note = timeout(limit, request_on_host(cluster, &member.host, question, limit))
            .await
            .ok()?
            .ok()??;
        Some((format!("on {} ({})", member.host, note.run), note))
    });
    let listed = async {
        if cluster.etcd.backups.s3.is_none() {
            return Ok(Vec::new());
        }
        let listed = timeout(limit, Box::pin(bucket::recent_backups(cluster))).await;
        let listed = listed.map_err(|_| format!("no answer within {}", text::duration(limit)))?;
        listed.map_err(|failure| failure.message)
    };
    let (mut found, listed) = join(join_all(asked), listed).await;
    let unread = listed.as_ref().err().cloned();
    found.extend(listed.into_iter().flatten().map(|(url, note)| Some((format!("at {url}"), note))));
    let cluster_id = best.cluster_id.to_string();
    let newer = found.into_iter().flatten().filter_map(|(place, note)| {
        let revision = note.snapshot["revision"].as_i64()?;
        let is_ours =
            note.snapshot["cluster_id"] == cluster_id && seen.is_of_known_history(note.at);
        (is_ours && revision > best.revision).then_some((revision, place))
    });
    let Some((revision, place)) = newer.max() else {
        return unread.map(BackupComparison::BucketUnread);
    };
    let (name, own, cluster) = (&best.member, best.revision, &cluster.name);
    let playbook = if is_on_hosts { "etcd-restore-backup" } else { "etcd-restore-statefulset" };
    let advice = format!(
        "A backup {place} has revision {revision}, but {name} has only {own}. To lose less data, run \
         `quorate pause {cluster} --reason '…'`, deny the approval request, and wait for this run to end. Then stop \
         the running members, run `quorate attest {cluster} MEMBER --gone --despite-data --reason '…'` for each member \
         that has data, and run `quorate run {playbook} --cluster {cluster} --override paused --reason '…'`."
    );
    Some(BackupComparison::Newer { place, revision, advice })
}

/// The hash of each candidate survivor that has not been excluded, or the first member that cannot be hashed and the
/// reason.
async fn candidate_hashes(
    cluster: &Cluster,
    call: &Call,
    all: &[SurvivorCandidate],
    ground: ComparisonPoint,
) -> Result<BTreeMap<MemberName, i64>, (MemberName, Failure)> {
    let mut hashes = BTreeMap::new();
    for candidate in choose::remaining_candidates(all) {
        let hash = Box::pin(candidate_hash(cluster, call, candidate, ground)).await;
        hashes.insert(
            candidate.member.clone(),
            hash.map_err(|failure| (candidate.member.clone(), failure))?,
        );
    }
    Ok(hashes)
}

async fn candidate_hash(
    cluster: &Cluster,
    call: &Call,
    candidate: &SurvivorCandidate,
    ground: ComparisonPoint,
) -> Result<i64, Failure> {
    let ComparisonPoint { at, compacted } = ground;
    if (candidate.revision, candidate.compact_revision) == (at, compacted)
        && let Some(hash) = candidate.hash_kv
    {
        return Ok(hash);
    }
    let member = cluster.member(candidate.member.as_str()).ok_or_else(|| {
        Failure::new(
            ErrorKind::Invalid,
            format!("member {} is not in the inventory", candidate.member),
        )
    })?;
    if !candidate.scratch
        && candidate.backup_of.is_none()
        && candidate.compact_revision == compacted
        && let Ok(mut api) = EtcdConnection::connect(&cluster.etcd, &member.client, false, RAFT_CALL_TIMEOUT).await
        && let Ok(status) = api.status().await
        && let Ok((hash, is)) = api.hash_kv(at, &status).await
        // Discard a hash with another compaction revision. When asked at exactly its last compaction revision, etcd
        // returns a cached hash from before that compaction.
        && is == compacted
    {
        return Ok(hash);
    }
    let (name, run, snapshot) = (member.name.clone(), call.run, candidate.snapshot.as_str().into());
    let question = HashSnapshot { member: name, run, snapshot, ground };
    request_on_host(cluster, &member.host, question, DATA_DIR_TIMEOUT).await
}

/// The agent request that hashes a snapshot on its member's host.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HashSnapshot {
    member: MemberName,
    run: RunId,
    snapshot: PathBuf,
    ground: ComparisonPoint,
}

impl HostRequest for HashSnapshot {
    const NAME: &'static str = "hash";
    const HAS_SIDE_EFFECTS: bool = true;
    type Answer = i64;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(self, cluster: &Cluster, _: Duration) -> Result<i64, Failure> {
        let member = find_member(cluster, &self.member)?;
        let paths = MemberRunPaths::new(cluster, member, self.run);
        hash_of_snapshot(cluster, member, &paths, &self.snapshot, self.ground).await
    }
}

/// Restores a snapshot to a temporary directory, starts etcd on it and reads its hash.
async fn hash_of_snapshot(
    cluster: &Cluster,
    member: &Member,
    paths: &MemberRunPaths,
    snapshot: &Path,
    ground: ComparisonPoint,
) -> Result<i64, Failure> {
    restore::ensure_own_snapshot(paths, snapshot).await?;
    let dir = paths.backup_dir().join("hash");
    let copy = ScratchCopy::in_dir(&dir, member.name.as_str());
    copy.stop_process().await?;
    let lock = copy.lock().await?;
    deadline::set_effect_lock(
        lock.try_clone().map_err(|error| io_failure("locking", &copy.lock, &error))?,
    );
    let stale = dir.clone();
    run_blocking(move |_| {
        files::remove_created_path(&stale)?;
        files::make_dir(&stale)
    })
    .await?;
    let asked = async {
        let restore = EtcdutlRestoreParams {
            snapshot,
            name: member.name.as_str(),
            // This URL only identifies the member. The copy's own flags set where it listens.
            peers: &[&member.peer],
            token: "hash",
            data: &copy.data,
            wal: None,
            bump: None,
        };
        etcdutl::restore(cluster, &restore).await?;
        hash_of_copy(cluster, &copy, &lock, ground).await
    };
    let asked = asked.await;
    copy.stop_process().await?;
    run_blocking(move |_| files::remove_created_path(&dir)).await?;
    asked
}

/// Starts etcd on the copy and reads its hash. If the copy has to be compacted first, it is restarted, because etcd
/// would otherwise return a cached hash.
pub(super) async fn hash_of_copy(
    cluster: &Cluster,
    copy: &ScratchCopy,
    lock: &File,
    ComparisonPoint { at, compacted }: ComparisonPoint,
) -> Result<i64, Failure> {
    let what = format!("hashing the snapshot of {}", copy.name);
    let failed = |error: EtcdCallError| error.to_failure(&what);
    for _ in 0..2 {
        let own = lock.try_clone().map_err(|error| io_failure("locking", &copy.lock, &error))?;
        let started = copy.start_until_dropped(cluster, own).await?;
        let api =
            EtcdConnection::connect(&cluster.etcd, &started.endpoint, true, RAFT_CALL_TIMEOUT)
                .await;
        let mut api = api.map_err(failed)?;
        let (hash, is) = api.hash_kv(at, &started.status).await.map_err(failed)?;
        if is == compacted {
            return Ok(hash);
        }
        let physical = Some(CompactionOptions::new().with_physical());
        call_with_timeout(DATA_DIR_TIMEOUT, api.client().compact(compacted, physical))
            .await
            .map_err(failed)?;
        copy.stop_process().await?;
    }
    let message = format!("{what}: the snapshot cannot be compacted to revision {compacted}");
    Err(Failure::new(ErrorKind::Other, message))
}
