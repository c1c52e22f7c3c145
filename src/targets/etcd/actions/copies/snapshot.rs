//! `etcd.snapshot`, the only way in which a recovery reads a member's data.
//!
//! `Maintenance.Snapshot` is served from applied state and needs no leader. The stream ends with its own SHA-256. The
//! file gets its final name only if it matches that checksum and can be read. `member/snap/db` is never used
//! directly, because it lacks unflushed writes.

use std::{path::Path, time::Duration};

use tokio::io::AsyncWriteExt as _;

use crate::{
    dispatch::{
        action::{Action, ActionContext, ETCD_ID_TYPE, member_arg, optional_arg},
        progress::ByteProgress,
    },
    etcd::{
        client::{EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT, call_with_timeout},
        snapshot::{
            checksum::StreamChecksum,
            etcdutl::{self, SnapshotStatus},
            retention, scratch,
        },
    },
    host::{
        process::command::DATA_DIR_TIMEOUT,
        storage::{
            database::{SnapshotContents, read_snapshot},
            files::{self, run_blocking},
            paths::MemberRunPaths,
            v2_keys::has_v2_keys,
        },
    },
};
use quorate_domain::{
    base::text,
    etcd::{
        health::alarm::{Alarm, CORRUPT, alarms},
        probe::{evidence::MemberStatus, reading::UnknownReadingCause},
    },
    inventory::{Cluster, Member, platform::PlatformCapability},
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
            RetainedFileKind, Role, int_value,
        },
        expr::{Type, Value},
    },
};

/// The longest wait for the next chunk of the snapshot stream.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn action() -> Action {
    let spec = ActionSpec::new(
        "etcd.snapshot",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Takes a snapshot through the member's API, without needing a leader, and verifies it.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![
        member_arg(),
        optional_arg(
            "of",
            ArgType::Word(&["member", "scratch"]),
            "The source of the snapshot: `member` (default) or its `scratch` copy.",
        ),
    ])
    .with_output(snapshot_output_type())
    .with_timeout(DATA_DIR_TIMEOUT)
    .leaves_files(RetainedFileKind::Copy)
    .reports_data_size_in("bytes")
    .with_role(Role::Snapshot);
    Action::new(spec, take_snapshot).with_commands(commands)
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let (Ok(member), Ok(paths)) = (on.member(), on.data_paths()) else { return Vec::new() };
    let scratch = on.call.text("of") == Some("scratch");
    let from = if scratch { "<scratch copy>" } else { &member.client };
    let to = paths.snapshot();
    vec![format!("etcdctl --endpoints {from} snapshot save {}", to.display())]
}

/// The output type that describes a snapshot.
pub(crate) fn snapshot_output_type() -> Type {
    Type::record([
        ("path", Type::Str),
        ("revision", Type::Int),
        ("hash", Type::Str),
        ("keys", Type::Int),
        ("bytes", Type::Int),
        ("sha256", Type::Str),
        ("of", Type::Str),
        ("member_id", ETCD_ID_TYPE),
        ("cluster_id", ETCD_ID_TYPE),
        ("version", Type::Str),
        ("index", Type::Int),
        ("term", Type::Int),
        ("hash_kv", Type::Int),
        ("compact_revision", Type::Int),
        ("why_not", Type::Str),
        ("backup_of", Type::Str),
        ("backup_ms", Type::Int),
        ("named", Type::Bool),
        ("has_v2_keys", Type::Bool),
        ("backup_name", Type::Str),
        ("member_ids", Type::list(ETCD_ID_TYPE)),
    ])
}

/// Takes the snapshot and verifies it.
async fn take_snapshot(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let ActionContext { cluster, call } = on;
    let (member, paths) = (on.member()?, on.data_paths()?);
    let of = call.text("of").unwrap_or("member");
    let scratch = of == "scratch";
    let url = if scratch {
        scratch::endpoint_starting_if_needed(cluster, &paths, member.name.as_str()).await?
    } else {
        member.client.clone()
    };
    // Detect an outdated etcdutl before any member is stopped.
    if !cluster.etcd.tools.is_from_image {
        etcdutl::can_bump_revision(cluster).await?;
    }
    let what = format!("taking a snapshot of {}", member.name);
    let failed = |error| with_access_advice(error, cluster, member, scratch).to_failure(&what);
    // Log in only if this is a disposable copy of the member (`scratch`), which is its own leader. A real member
    // without quorum cannot process a login.
    let mut api = EtcdConnection::connect(&cluster.etcd, &url, scratch, RAFT_CALL_TIMEOUT)
        .await
        .map_err(failed)?;
    let status = api.status().await.map_err(failed)?;

    let v2_keys =
        find_v2_keys(&paths, &status).await?.then_some(("has_v2_keys", Value::Bool(true)));

    let path = paths.snapshot();
    let partial = path.with_extension("partial");
    prepare_partial_file(paths.backup_dir(), &partial).await?;
    let finished = async {
        let (sha256, bytes) = stream_snapshot_to_file(&mut api, &partial, &what, failed).await?;
        let held = read_status(cluster, &partial, &what).await?;
        let (hash_kv, compact_revision) =
            hash_keys_at_revision(&mut api, held.revision, &status, scratch)
                .await
                .map_err(failed)?;
        Ok::<_, Failure>((sha256, bytes, held, hash_kv, compact_revision))
    };
    let finished = finished.await;
    let (from, to, cluster_id) = (partial, path.clone(), status.cluster_id);
    let revision = finished.as_ref().ok().map(|(_, _, held, ..)| held.revision);
    run_blocking(move |_| {
        let Some(revision) = revision else { return files::remove_created_path(&from).map(drop) };
        files::remove_created_path(&to)?;
        files::rename(&from, &to)?;
        retention::record_and_prune(&paths, cluster_id, revision).ok(); // The next snapshot retries a failed cleanup.
        Ok(())
    })
    .await?;
    let (sha256, bytes, held, hash_kv, compact_revision) = finished?;
    let why_not = unusable_data_reason(&status, scratch).map(|why| ("why_not", Value::str(why)));
    let fields = [
        ("path", Value::str(path.to_string_lossy())),
        ("revision", Value::Int(held.revision)),
        ("hash", Value::str(held.hash)),
        ("keys", Value::Int(held.keys)),
        ("bytes", int_value(bytes)),
        ("sha256", Value::str(sha256)),
        ("of", Value::str(of)),
        ("member_id", Value::str(status.member_id.to_string())),
        ("cluster_id", Value::str(status.cluster_id.to_string())),
        ("version", Value::str(status.version)),
        ("index", int_value(status.applied_index)),
        ("term", int_value(status.raft_term)),
        ("hash_kv", Value::Int(hash_kv)),
        ("compact_revision", Value::Int(compact_revision)),
    ];
    Ok(CallSuccess::new(fields.into_iter().chain(why_not).chain(v2_keys), true))
}

/// Reads a snapshot with etcdutl. A host without it reads the structure instead, and gets no hash.
async fn read_status(
    cluster: &Cluster,
    path: &Path,
    what: &str,
) -> Result<SnapshotStatus, Failure> {
    if !cluster.etcd.tools.is_from_image {
        return etcdutl::snapshot_status(cluster, path).await;
    }
    let SnapshotContents { revision, entries } = read_contents(path, what).await?;
    Ok(SnapshotStatus {
        hash: String::new(),
        revision,
        keys: entries.try_into().unwrap_or(i64::MAX),
    })
}

/// Reads every entry of a snapshot, and fails if its structure is damaged.
pub(super) async fn read_contents(path: &Path, what: &str) -> Result<SnapshotContents, Failure> {
    let file = path.to_owned();
    run_blocking(move |stop| Ok(read_snapshot(&file, stop))).await?.ok_or_else(|| {
        let message = format!("{what}: the database is damaged. Check the member's disk");
        Failure::new(ErrorKind::Conflict, message)
    })
}

/// Adds the remedy to an error that denies access.
fn with_access_advice(
    mut error: EtcdCallError,
    cluster: &Cluster,
    member: &Member,
    scratch: bool,
) -> EtcdCallError {
    if error.cause == UnknownReadingCause::Auth {
        error.detail.push_str(&access_denied_advice(cluster, member, scratch));
        if cluster.etcd.auth.is_none() {
            error.kind = ErrorKind::Invalid; // Without a user, a copy would deny access too.
        }
    }
    error
}

/// Whether the member holds v2 keys, which its snapshot lacks.
async fn find_v2_keys(paths: &MemberRunPaths, status: &MemberStatus) -> Result<bool, Failure> {
    if !["3.4.", "3.5."].iter().any(|minor| status.version.starts_with(minor)) {
        return Ok(false);
    }
    let (snap, wal) = (paths.data_dir.join("member/snap"), paths.wal());
    run_blocking(move |stop| Ok(has_v2_keys(&snap, &wal, stop))).await
}

/// Creates the backup directory, and removes the partial file of an earlier attempt.
pub(crate) async fn prepare_partial_file(backup_dir: &Path, partial: &Path) -> Result<(), Failure> {
    let (dir, stale) = (backup_dir.to_owned(), partial.to_owned());
    run_blocking(move |_| {
        files::make_dir(&dir)?;
        // Unlink the old file, so that a pending write from an earlier attempt cannot land in the new one.
        files::remove_created_path(&stale)
    })
    .await?;
    Ok(())
}

/// The hash of the member's keys at the snapshot's revision, and its compaction revision.
pub(crate) async fn hash_keys_at_revision(
    api: &mut EtcdConnection,
    revision: i64,
    status: &MemberStatus,
    scratch: bool,
) -> Result<(i64, i64), EtcdCallError> {
    let (hash, compacted) = api.hash_kv(revision, status).await?;
    if compacted < revision && !scratch && status.leader.is_some() {
        // If the member was compacted to exactly this revision, etcd returned a cached older hash that no copy would
        // match. Fail in that case.
        api.ensure_history_before(revision).await?;
    }
    Ok((hash, compacted))
}

/// Advice to append when etcd denies access to a snapshot. It depends on whether `etcd.auth` is set, and on whether the
/// request went to a disposable copy (`scratch`) or to the member itself, which needs a quorum for logins.
fn access_denied_advice(cluster: &Cluster, member: &Member, scratch: bool) -> String {
    let name = &member.name;
    match (&cluster.etcd.auth, scratch) {
        (None, _) => {
            ". Set `etcd.auth` to a user with the root role and that user's password".into()
        }
        (Some(auth), true) => {
            format!(
                ". Check that user {} has the configured password and the root role",
                auth.username
            )
        }
        (Some(_), false) => format!(
            ". Logging in needs quorum, and quorate has no valid token for {name}. A copy of its data accepts the \
             password, so {name} will be stopped and copied after approval"
        ),
    }
}

/// Why this member's data must not be used for a rebuild. Every member reports a CORRUPT alarm, but it excludes only
/// the member that it names, or all if it names none.
pub(crate) fn unusable_data_reason(status: &MemberStatus, scratch: bool) -> Option<&'static str> {
    let corrupt = |alarm: Alarm| {
        alarm.kind == CORRUPT && alarm.member_id.is_none_or(|about| about == status.member_id)
    };
    if alarms(status).any(corrupt) {
        return Some("the member has a CORRUPT alarm");
    }
    (status.learner && !scratch).then_some("the member is a learner")
}

/// Streams the snapshot to a file and checks its checksum. Returns the file's SHA-256 and length.
pub(crate) async fn stream_snapshot_to_file(
    api: &mut EtcdConnection,
    to: &Path,
    what: &str,
    failed: impl Fn(EtcdCallError) -> Failure,
) -> Result<(String, u64), Failure> {
    let unwritten = |error: std::io::Error| files::io_failure("writing", to, &error);
    // A snapshot has all of the cluster's secrets.
    let mut options = tokio::fs::OpenOptions::new();
    let file =
        options.write(true).create_new(true).mode(0o600).open(to).await.map_err(unwritten)?;
    let mut file = tokio::io::BufWriter::with_capacity(1 << 20, file);
    let mut chunks =
        call_with_timeout(RAFT_CALL_TIMEOUT, api.client().snapshot()).await.map_err(&failed)?;
    let (mut checksum, mut bytes) = (StreamChecksum::new(), 0_u64);
    let receive = async {
        while let Some(chunk) =
            call_with_timeout(CHUNK_TIMEOUT, chunks.message()).await.map_err(&failed)?
        {
            let blob = chunk.blob();
            file.write_all(blob).await.map_err(unwritten)?;
            checksum.update(blob);
            bytes += blob.len() as u64;
            ByteProgress::current().set(bytes);
        }
        file.flush().await.map_err(unwritten)
    };
    files::with_writeback(to, Box::pin(receive)).await?;
    file.into_inner().sync_all().await.map_err(unwritten)?;
    let Some(sha256) = checksum.verify() else {
        let message = format!(
            "{what}: the received data ({}) does not match its checksum",
            text::bytes(bytes)
        );
        return Err(Failure::new(ErrorKind::Unavailable, message));
    };
    Ok((sha256, bytes))
}
