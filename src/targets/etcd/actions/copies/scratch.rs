//! `etcd.scratch_*`: runs etcd in isolation on a disposable copy of a member's data, so that the data can be read.

use std::{
    fs,
    time::{Duration, Instant},
};

use crate::{
    dispatch::action::{Action, ActionContext, ETCD_ID_TYPE, done_without_output, member_arg},
    etcd::actions::force,
    etcd::snapshot::scratch::{POLL_INTERVAL, ScratchCopy, parse_wal_state, status_if_leader},
    host::{
        process::{command::DATA_DIR_TIMEOUT, netns},
        storage::{
            files::{self, run_blocking},
            mounts,
        },
    },
};
use quorate_domain::{
    etcd::probe::evidence::{MemberStatus, Process},
    inventory::{Cluster, platform::PlatformCapability},
    rules::{
        action::{ActionSpec, CallSuccess, ChangeScope, Failure, InterruptedCallStatus, OnResume},
        expr::{Type, Value},
    },
};

/// How long `probe_earlier_start` waits for an etcd that already runs on the copied data to answer. This is shorter
/// than the time limit of `probe_earlier_start` as a whole.
const COPY_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn scratch_start_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.scratch_start",
        ChangeScope::OwnFiles,
        OnResume::Probe,
        "Starts etcd on a disposable copy of the member's data, in an isolated network namespace, so that the \
         data can be read.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg()])
    .with_output(Type::record([
        ("pid", Type::Int),
        ("endpoint", Type::Str),
        ("cluster_id", ETCD_ID_TYPE),
        ("revision", Type::Int),
        ("alone", Type::Bool),
        ("commit_index", Type::Int),
        ("discarded", Type::Int),
    ]))
    .undone_by("etcd.scratch_stop")
    .with_timeout(DATA_DIR_TIMEOUT);
    Action::new(spec, start_scratch_copy)
        .with_probe(probe_earlier_start)
        .with_commands(scratch_start_commands)
}

fn scratch_start_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(paths) = on.data_paths() else { return Vec::new() };
    vec![format!(
        "unshare --net {} --force-new-cluster --data-dir={}",
        on.cluster.etcd.tools.etcd.display(),
        paths.copied_data("scratch").display()
    )]
}

pub(crate) fn scratch_stop_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.scratch_stop",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Stops etcd processes that run on copies of the member's data, and removes the scratch copy unless its \
         disk has become read-only.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg()]);
    Action::new(spec, stop_scratch_copy).with_commands(scratch_stop_commands)
}

fn scratch_stop_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(paths) = on.data_paths() else { return Vec::new() };
    vec![format!("rm -r {}", paths.backup_dir().join("scratch").display())]
}

async fn stop_scratch_copy(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let paths = on.data_paths()?;
    let copy = ScratchCopy::for_member(&paths, on.member()?.name.as_str());
    let ended = copy.stop_process().await? | force::stop_leftover_copy(&paths, &copy.name).await?;
    let dir = paths.backup_dir().join("scratch");
    let place = paths.backup_dir().to_owned();
    if run_blocking(move |_| Ok(mounts::is_read_only(&place) || !files::exists(&place)?)).await? {
        return Ok(done_without_output(ended)); // Nothing can be removed, and the lock file cannot be created.
    }
    let last = copy.lock().await?; // Waits for a process that is still exiting.
    let removed = run_blocking(move |_| files::remove_created_path(&dir)).await?;
    drop(last);
    Ok(done_without_output(ended || removed))
}

async fn start_scratch_copy(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (cluster, member, paths) = (on.cluster, on.member()?, on.data_paths()?);
    let copy = ScratchCopy::for_member(&paths, member.name.as_str());
    if let Some(done) = output_if_serving(cluster, &copy, false).await {
        return Ok(done);
    }
    // An interrupted attempt may have left an etcd running on the copied data that has not become leader. Stop it
    // first.
    copy.stop_process().await?;
    copy.ensure_data_exists().await?;
    let (process, endpoint, status) = copy.start(cluster, copy.lock().await?).await?;
    Ok(scratch_start_output(&copy, &process, &endpoint, &status, true).await)
}

/// Checks whether an earlier start took effect. The only effect is quorate's own process on disposable data, so a
/// missing process proves that the start left no effect.
async fn probe_earlier_start(on: ActionContext<'_>) -> Result<InterruptedCallStatus, Failure> {
    let cluster = on.cluster;
    let copy = ScratchCopy::for_member(&on.data_paths()?, on.member()?.name.as_str());
    let deadline = Instant::now() + COPY_RESPONSE_TIMEOUT;
    loop {
        if let Some(done) = output_if_serving(cluster, &copy, true).await {
            return Ok(InterruptedCallStatus::Done(done));
        }
        let Some((process, endpoint)) = copy.running_process_and_endpoint().await else {
            return Ok(InterruptedCallStatus::not_done(format!(
                "no process is running on {}",
                copy.data.display()
            )));
        };
        if Instant::now() >= deadline {
            return Ok(InterruptedCallStatus::Unknown(format!(
                "the copy of {} is running as process {} but does not respond on {endpoint}",
                copy.name, process.pid
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn output_if_serving(
    cluster: &Cluster,
    copy: &ScratchCopy,
    changed: bool,
) -> Option<CallSuccess> {
    let (process, endpoint) = copy.running_process_and_endpoint().await?;
    let status = status_if_leader(cluster, &endpoint).await?;
    Some(scratch_start_output(copy, &process, &endpoint, &status, changed).await)
}

async fn scratch_start_output(
    copy: &ScratchCopy,
    process: &Process,
    endpoint: &str,
    status: &MemberStatus,
    changed: bool,
) -> CallSuccess {
    let (log, pid) = (copy.log.clone(), process.pid);
    let read =
        move |_: &_| Ok((fs::read_to_string(log).unwrap_or_default(), netns::is_isolated(pid)));
    let (log, is_alone) = run_blocking(read).await.unwrap_or_default();
    let before = parse_wal_state(&log);
    let commit = before.commit_index.map(|index| ("commit_index", Value::Int(index)));
    let fields = [
        ("pid", Value::Int(process.pid.into())),
        ("endpoint", Value::str(endpoint)),
        ("cluster_id", Value::str(status.cluster_id.to_string())),
        ("revision", Value::Int(status.revision)),
        ("alone", Value::Bool(is_alone)),
        ("discarded", Value::Int(before.discarded)),
    ];
    CallSuccess::new(fields.into_iter().chain(commit), changed)
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::PermissionsExt as _, sync::Arc};

    use super::*;
    use crate::{
        host::storage::paths::MemberRunPaths,
        testing::{mk_call, mk_cluster},
    };
    use quorate_domain::{inventory::EtcdToolPaths, rules::action::ErrorKind};

    /// Covers requirement E13 (tests/README.md).
    #[tokio::test]
    async fn corrupt_copy_reports_etcd_error() {
        let dir = tempfile::tempdir().unwrap();
        let etcd = dir.path().join("etcd");
        let line = r#"{"level":"fatal","msg":"failed to read WAL, cannot be repaired","error":"walpb: crc mismatch"}"#;
        fs::write(&etcd, format!("#!/bin/sh\necho '{line}'\nexit 1\n")).unwrap();
        fs::set_permissions(&etcd, fs::Permissions::from_mode(0o755)).unwrap();
        let tools =
            EtcdToolPaths { etcd, etcdutl: "/nowhere/etcdutl".into(), is_from_image: false };
        let cluster = mk_cluster(dir.path(), &[1, 2, 3, 4, 5, 6], tools);
        let call = mk_call("etcd.scratch_start", &[("member", Value::str("m2"))]);
        let cluster = Arc::new(cluster);
        let paths = MemberRunPaths::new(&cluster, cluster.member("m2").unwrap(), call.run);
        fs::create_dir_all(paths.copied_data("scratch").join("member")).unwrap();
        let failure =
            start_scratch_copy(ActionContext { cluster: &cluster, call: &call }).await.unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Tool);
        let log = paths.backup_dir().join("scratch.log").display().to_string();
        for expected in ["the copy of m2", "cannot be repaired: walpb: crc mismatch", &log] {
            assert!(failure.message.contains(expected), "{expected}: {}", failure.message);
        }
    }
}
