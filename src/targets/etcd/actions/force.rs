//! Builds a cluster from one member's own data with `--force-new-cluster`, which keeps its IDs and revision.
//!
//! # Design
//!
//! The flag removes all other members at *every* start. If it were left in a unit, file or environment, it would also
//! remove members that joined later. The member's service is therefore never given the flag. Instead, a copy of its
//! data is started once with the flag, in an isolated network, as a child that exits with quorate. The copy is then
//! started without the flag, as the member will be, and checked before it is put in place. A crash can never leave the
//! flag behind.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
};

use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, member_arg},
    etcd::{
        client::{EtcdConnection, RAFT_CALL_TIMEOUT},
        snapshot::{etcdutl, scratch::ScratchCopy},
    },
    host::{
        process::member_flags as flag,
        service,
        storage::{
            copy::copy,
            database,
            files::{self, run_blocking},
            paths::{MemberDataPart, MemberRunPaths},
        },
    },
};
use quorate_domain::{
    base::id::EtcdId,
    etcd::probe::evidence::{ListedMember, MemberStatus},
    inventory::{Cluster, platform::PlatformCapability},
    rules::{
        action::{ActionSpec, Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.may_force",
        "Fails if the etcd version on the member's host has a known --force-new-cluster bug, or if the member \
         itself is started with that flag.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg()]);
    Action::new(spec, check_may_force).on_host()
}

async fn check_may_force(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    etcdutl::ensure_force_allowed(on.cluster).await?;
    let process = service::running_process(on.member()?, etcdutl::VERSION_QUERY_TIMEOUT).await?;
    let forces = match process {
        Some(process) => run_blocking(move |_| Ok(flag::with_force_source(process).forces)).await?,
        None => None,
    };
    reject_force_new_cluster_flag(on.call, forces)?;
    Ok(done_without_output(false))
}

/// Refuses a member whose own service starts it with `--force-new-cluster`, because each start would remove the members
/// that joined since.
///
/// `runs` is where the flag is set for the member's running process, if it has the flag. The member is also refused if
/// it had the flag when it was last seen healthy, which the call's `forces` argument reports, because it would be
/// restarted under its old member ID.
pub fn reject_force_new_cluster_flag(call: &Call, runs: Option<String>) -> Result<(), Failure> {
    let name = call.text("member").unwrap_or_default();
    let seen = call.args.get("forces").and_then(|forces| forces.get("place"));
    let message = match (runs, seen.and_then(Value::as_str)) {
        (Some(place), _) => format!(
            "{name} runs with --force-new-cluster ({place}), so its next start would remove every member that has \
             joined since. Remove the flag, restart {name}, and wait 30s before you continue"
        ),
        (None, Some(place)) => format!(
            "{name} had --force-new-cluster ({place}) when it was last seen healthy, so it will not be restarted under \
             its old member ID. Remove the flag, then rebuild with a new ID using the playbook etcd-rebuild-hosts"
        ),
        (None, None) => return Ok(()),
    };
    Err(Failure::new(ErrorKind::RefusedByGuard, message))
}

/// The equivalent shell commands, for display.
pub(super) fn equivalent_commands(cluster: &Cluster, paths: &MemberRunPaths) -> Vec<String> {
    let etcd = cluster.etcd.tools.etcd.display();
    let data = paths.run_dir("new");
    let copies = paths.data_parts("new").into_iter();
    let copies =
        copies.map(|part| format!("cp -a {} {}", part.home.display(), part.kept.display()));
    let start = format!("unshare --net {etcd} --force-new-cluster --data-dir={}", data.display());
    copies.chain([start]).collect()
}

/// Describes the copy of the member's data, to be started with or without `--force-new-cluster`.
fn member_copy_spec(paths: &MemberRunPaths, name: &str, force: bool) -> ScratchCopy {
    ScratchCopy {
        name: name.into(),
        data: paths.run_dir("new"),
        wal: paths.separate_wal_in_run_dir("new"),
        log: paths.backup_dir().join(if force { "force.log" } else { "forced.log" }),
        lock: paths.backup_dir().join("force.lock"),
        force,
        company: None,
    }
}

/// Stops a copy that an earlier attempt left running. Returns whether there was one.
pub(super) async fn stop_leftover_copy(
    paths: &MemberRunPaths,
    name: &str,
) -> Result<bool, Failure> {
    member_copy_spec(paths, name, true).stop_process().await
}

/// Builds a single-member cluster from the member's data in the run's empty `new` directory. Returns its member ID,
/// cluster ID and revision. Fails if that revision is below `held`, the revision read from the member earlier.
pub(super) async fn build_single_member_cluster(
    on: ActionContext<'_>,
    paths: &MemberRunPaths,
    held: i64,
) -> Result<(EtcdId, EtcdId, i64), Failure> {
    let (cluster, name) = (on.cluster, on.member()?.name.as_str());
    let at = paths.clone();
    if run_blocking(move |stop| database::is_ahead_of_wal(&at, stop)).await?
        && etcdutl::has_force_new_cluster_bugs(cluster).await?
    {
        let message = format!(
            "{name} had crashed, and this etcd version would truncate the last writes from its WAL, so every joining \
             member would lack them. To keep them, rebuild from a snapshot with the playbook etcd-rebuild-hosts"
        );
        return Err(Failure::new(ErrorKind::RefusedByGuard, message));
    }
    let parts = paths.data_parts("new");
    run_blocking(move |stop| copy_data_parts(&parts, stop)).await?;
    let (first, _) = start_and_inspect_copy(cluster, &member_copy_spec(paths, name, true)).await?;
    let (status, members) =
        start_and_inspect_copy(cluster, &member_copy_spec(paths, name, false)).await?;
    let others = members.iter().filter(|listed| listed.id != status.member_id);
    let others: Vec<&str> = others.map(|listed| listed.name.as_str()).collect();
    if !others.is_empty() {
        let message = format!(
            "the data of {name} still lists other members after --force-new-cluster ({}): etcd before 3.5.25 and 3.6.6 \
             leaves learners behind (https://github.com/etcd-io/etcd/issues/20893). Install a newer patch release, or \
             rebuild from a snapshot with the playbook etcd-rebuild-hosts",
            others.join(", ")
        );
        return Err(Failure::new(ErrorKind::RefusedByGuard, message));
    }
    let ids = |status: &MemberStatus| (status.member_id, status.cluster_id);
    if status.revision < held || ids(&status) != ids(&first) {
        let message = format!(
            "--force-new-cluster changed the history of {name}'s data: it is now at revision {} of cluster {}, but \
             revision {held} was read before",
            status.revision, status.cluster_id
        );
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    Ok((status.member_id, status.cluster_id, status.revision))
}

/// Copies a member's data directory, and its separate WAL directory if it has one. Parts whose destinations have the
/// same parent directory are copied in one operation.
fn copy_data_parts(parts: &[MemberDataPart], stop: &AtomicBool) -> Result<(), Failure> {
    let mut copies: BTreeMap<&Path, Vec<(PathBuf, &str)>> = BTreeMap::new();
    for MemberDataPart { home, kept } in parts {
        let to = kept.parent().zip(kept.file_name().and_then(OsStr::to_str));
        let (to, name) = to.ok_or_else(|| {
            Failure::new(ErrorKind::Invalid, format!("{} is not a valid data path", kept.display()))
        })?;
        copies.entry(to).or_default().push((home.clone(), name));
    }
    for (to, parts) in copies {
        files::remove_created_path(to)?; // It is empty, and was only created for the restore.
        copy(&parts, to, stop)?;
    }
    Ok(())
}

/// Starts the copy in isolation, reads its status and member list, and stops it.
async fn start_and_inspect_copy(
    cluster: &Cluster,
    copy: &ScratchCopy,
) -> Result<(MemberStatus, Vec<ListedMember>), Failure> {
    let (_, endpoint, status) = copy.start(cluster, copy.lock().await?).await?;
    let what = format!("querying the copy of {}", copy.name);
    let members = async {
        let mut api =
            EtcdConnection::connect(&cluster.etcd, &endpoint, true, RAFT_CALL_TIMEOUT).await?;
        api.linearizable_members().await
    };
    let members = members.await.map_err(|error| error.to_failure(&what));
    copy.stop_process().await?;
    Ok((status, members?))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::testing::{missing_tools, mk_cluster};
    use quorate_domain::base::id::RunId;

    /// Covers requirement E6 (tests/README.md).
    #[test]
    fn copies_separate_wal_from_any_location() {
        for wal in ["m1/log", "m1/data/log", "m1/data/member/wal"] {
            let dir = tempfile::tempdir().unwrap();
            let mut cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
            let wal = dir.path().join(wal);
            cluster.etcd.members[0].wal_dir = Some(wal.clone());
            fs::create_dir_all(&wal).unwrap();
            fs::write(wal.join("0.wal"), "log").unwrap();
            fs::create_dir_all(dir.path().join("m1/data/member/snap")).unwrap();
            fs::write(dir.path().join("m1/data/member/snap/db"), "db").unwrap();
            let run = RunId(uuid::Uuid::nil());
            let paths = MemberRunPaths::new(&cluster, &cluster.etcd.members[0], run);
            copy_data_parts(&paths.data_parts("new"), &AtomicBool::new(false)).unwrap();
            let copied = |path: &Path| fs::read_to_string(path).unwrap();
            assert_eq!(copied(&paths.run_dir("new").join("member/snap/db")), "db");
            assert_eq!(copied(&paths.wal_in_run_dir("new").join("0.wal")), "log");
        }
    }
}
