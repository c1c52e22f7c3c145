//! `etcd.restore`, which builds a single-member data directory from a snapshot, beside the old one.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{force, peer_urls_for, peers_arg, prepare};
use crate::{
    dispatch::action::{
        Action, ActionContext, ETCD_ID_TYPE, member_arg, optional_arg, required_arg,
    },
    etcd::{
        built::record_cluster_id,
        snapshot::{
            etcdutl::{self, EtcdutlRestoreParams},
            retention,
        },
    },
    host::{
        process::command::DATA_DIR_TIMEOUT,
        service::{ensure_stopped, make_data_dir},
        storage::{
            files::{self, exists, run_blocking},
            paths::{MemberRunPaths, run_dir_from_call},
        },
    },
};
use quorate_domain::{
    base::id::EtcdId,
    inventory::{Cluster, Member, platform::PlatformCapability},
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
            RetainedFileKind, Role,
        },
        expr::{Type, Value},
    },
};

pub(super) fn action() -> Action {
    let spec = ActionSpec::new(
        "etcd.restore",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Builds a single-member data directory next to the old one, from a snapshot or from the member's data. \
         The cluster token is the run ID.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![
        member_arg(),
        snapshot_arg(),
        required_arg("to", ArgType::Place, "The destination. Must be `new`."),
        bump_arg(),
        peers_arg(),
        optional_arg(
            "by",
            ArgType::Word(&["snapshot", "force"]),
            "`snapshot` (default) restores the snapshot with new cluster and member IDs. `force` runs \
             --force-new-cluster on the member's own data, which keeps its IDs and its revision.",
        ),
    ])
    .with_output(Type::record([
        ("path", Type::Str),
        ("member_id", ETCD_ID_TYPE),
        ("cluster_id", ETCD_ID_TYPE),
        ("revision", Type::Int),
    ]))
    .builds_new_cluster()
    .with_timeout(DATA_DIR_TIMEOUT)
    .leaves_files(RetainedFileKind::Data)
    .with_role(Role::Restore);
    Action::new(spec, restore).with_commands(commands)
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let (Ok(member), Ok(paths)) = (on.member(), on.data_paths()) else { return Vec::new() };
    if is_forced(on) {
        return force::equivalent_commands(on.cluster, &paths);
    }
    let snapshot = paths.snapshot();
    let (data, wal) = (paths.run_dir("new"), paths.separate_wal_in_run_dir("new"));
    let token = on.call.run.to_string();
    let restore = EtcdutlRestoreParams {
        snapshot: &snapshot,
        name: member.name.as_str(),
        peers: &peer_urls_for(on, member),
        token: &token,
        data: &data,
        wal: wal.as_deref(),
        bump: on.call.int("bump"),
    };
    vec![format!("{} {}", on.cluster.etcd.tools.etcdutl.display(), restore.to_args().join(" "))]
}

pub(super) fn snapshot_arg() -> ArgSpec {
    required_arg("snapshot", ArgType::Path, "A snapshot taken by `etcd.snapshot`.")
}

pub(super) fn bump_arg() -> ArgSpec {
    required_arg(
        "bump",
        ArgType::Int,
        "The amount to add to the revision, so that no client cache is ahead of the restored \
        cluster.",
    )
}

/// Everything that determines the result of restoring a snapshot.
#[derive(Debug, Serialize)]
pub(super) struct RestoreInputs {
    pub(super) snapshot: PathBuf,
    name: String,
    peers: Vec<String>,
    token: String,
    bump: i64,
}

/// The member ID, cluster ID and revision of a restored directory.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RestoredIdentity(EtcdId, EtcdId, i64);

impl RestoreInputs {
    pub(super) async fn from_call(on: ActionContext<'_>) -> Result<Self, Failure> {
        let (member, call) = (on.member()?, on.call);
        let snapshot = PathBuf::from(call.text("snapshot").unwrap_or_default());
        let bump = call.int("bump").filter(|bump| *bump >= 0);
        let bump = bump.ok_or_else(|| {
            Failure::new(ErrorKind::Invalid, "`bump` must be a non-negative number of revisions")
        })?;
        ensure_own_snapshot(&on.data_paths()?, &snapshot).await?;
        let peers = peer_urls_for(on, member).into_iter().map(str::to_owned).collect();
        Ok(Self {
            snapshot,
            name: member.name.to_string(),
            peers,
            token: call.run.to_string(),
            bump,
        })
    }

    /// Restores the snapshot into the run's directory `to`, which must not exist.
    pub(super) async fn restore(
        &self,
        cluster: &Cluster,
        paths: &MemberRunPaths,
        to: &str,
    ) -> Result<RestoredIdentity, Failure> {
        let bump = etcdutl::can_bump_revision(cluster)
            .await?
            .then_some(self.bump)
            .filter(|bump| *bump > 0);
        // A snapshot that this run has verified is not read again. The restore checks its SHA-256, which detects any
        // damage since then.
        let owned = paths.clone();
        let verified = run_blocking(move |_| Ok(retention::verified_revision(&owned))).await?;
        let revision = match verified {
            Some(revision) => revision,
            None => etcdutl::snapshot_status(cluster, &self.snapshot).await?.revision,
        };
        let (data, wal) = (paths.run_dir(to), paths.separate_wal_in_run_dir(to));
        let parents: Vec<_> = [&data]
            .into_iter()
            .chain(&wal)
            .filter_map(|dir| dir.parent().map(Path::to_owned))
            .collect();
        run_blocking(move |_| parents.iter().try_for_each(|dir| files::make_dir(dir))).await?;
        let restore = EtcdutlRestoreParams {
            snapshot: &self.snapshot,
            name: &self.name,
            peers: &self.peers.iter().map(String::as_str).collect::<Vec<_>>(),
            token: &self.token,
            data: &data,
            wal: wal.as_deref(),
            bump,
        };
        let (member_id, cluster_id) = etcdutl::restore(cluster, &restore).await?;
        Ok(RestoredIdentity(member_id, cluster_id, revision.saturating_add(bump.unwrap_or(0))))
    }
}

fn is_forced(on: ActionContext<'_>) -> bool {
    on.call.text("by") == Some("force")
}

/// Fails unless `snapshot` is the one that this run took on this member. No other file may be restored.
pub(super) async fn ensure_own_snapshot(
    paths: &MemberRunPaths,
    snapshot: &Path,
) -> Result<(), Failure> {
    if snapshot != paths.snapshot() {
        let message = format!(
            "{} is not the snapshot that this run took ({})",
            snapshot.display(),
            paths.snapshot().display()
        );
        return Err(Failure::new(ErrorKind::Invalid, message));
    }
    let at = snapshot.to_owned();
    if run_blocking(move |_| exists(&at)).await? {
        Ok(())
    } else {
        Err(Failure::new(ErrorKind::NotFound, format!("{} does not exist", snapshot.display())))
    }
}

/// Empties the restore destination `to`, which can only hold what an earlier attempt of this run restored. Fails
/// instead if etcd may have run on that data. That is the case if the member's data directory is empty and this run has
/// begun to swap the restored data in. An empty data directory alone is not enough, because a member that is restored
/// from a backup has no data to begin with.
async fn clear_restore_destination(
    member: &Member,
    paths: &MemberRunPaths,
    to: &str,
) -> Result<(), Failure> {
    let (dir, wal) = (paths.run_dir(to), paths.separate_wal_in_run_dir(to));
    let (home, made) = (paths.data_dir.join("member"), dir.join("member"));
    let (own, put_in) = (paths.wal_in_run_dir("old"), paths.restored_fingerprint_file());
    let was_swapped = move || Ok::<_, Failure>(exists(&own)? || exists(&put_in)?);
    if run_blocking(move |_| Ok(!exists(&home)? && exists(&made)? && was_swapped()?)).await? {
        // The data directory is empty, and this run has already begun to swap the restored data in. etcd may have run
        // on the restored data, which could then hold writes that exist nowhere else.
        let message = format!(
            "{} holds the only data of {}, so it was not overwritten",
            dir.display(),
            member.name
        );
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    run_blocking(move |_| {
        for dir in std::iter::once(&dir).chain(&wal) {
            files::remove_created_path(dir)?;
            dir.parent().map_or(Ok(()), files::make_dir)?;
        }
        Ok(())
    })
    .await
}

async fn restore(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let ActionContext { cluster, call } = on;
    let member = on.member()?;
    let to = run_dir_from_call(call, "to", &["new"])?;
    let paths = on.data_paths()?;
    ensure_stopped(member).await?;
    let source = RestoreInputs::from_call(on).await?;
    if is_forced(on) {
        etcdutl::ensure_force_allowed(cluster).await?;
        force::stop_leftover_copy(&paths, member.name.as_str()).await?;
    }
    let (dir, wal) = (paths.run_dir(to), paths.separate_wal_in_run_dir(to));
    make_data_dir(member).await?; // A backup may be restored to a new disk.
    clear_restore_destination(member, &paths, to).await?;
    let RestoredIdentity(member_id, cluster_id, revision) = if is_forced(on) {
        let held = etcdutl::snapshot_status(cluster, &source.snapshot).await?;
        let (member_id, cluster_id, revision) =
            force::build_single_member_cluster(on, &paths, held.revision).await?;
        RestoredIdentity(member_id, cluster_id, revision)
    } else if let Some(prepared) = prepare::adopt_prepared_restore(&source, &paths, to).await? {
        prepared
    } else {
        source.restore(cluster, &paths, to).await?
    };
    let (made, made_wal, home) = (dir.clone(), wal, paths.data_dir.clone());
    run_blocking(move |stop| {
        // Take the file owner from the `member` subdirectory if it exists. The data directory may be a volume's root,
        // owned by root.
        let old = home.join("member");
        let home = if exists(&old)? { old } else { home };
        for path in std::iter::once(&made).chain(&made_wal) {
            files::copy_ownership_recursively(path, &home)?;
            files::sync_tree(path, stop)?;
        }
        record_cluster_id(&paths, cluster_id)
    })
    .await?;
    let fields = [
        ("path", Value::str(dir.to_string_lossy())),
        ("member_id", Value::str(member_id.to_string())),
        ("cluster_id", Value::str(cluster_id.to_string())),
        ("revision", Value::Int(revision)),
    ];
    Ok(CallSuccess::new(fields, true))
}
