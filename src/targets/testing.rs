//! Shared helpers for this crate's tests, such as an inventory in a temporary directory.

use std::path::Path;

use super::dispatch::{
    action::{ActionContext, empty_output},
    catalogue::registry,
};
use quorate_domain::{
    base::{id::RunId, time::Time},
    inventory::{Cluster, Commands, EtcdToolPaths, Member, Service, sample},
    rules::{
        action::{Call, CallSuccess, Failure, InterruptedCallStatus},
        expr::Value,
    },
};

/// The command line that runs a script in `dir` for a member.
fn script_command(dir: &Path, name: &str, member: &str) -> Vec<String> {
    vec!["sh".into(), dir.join(name).to_string_lossy().into_owned(), member.into()]
}

/// Builds a cluster whose members keep their data under `dir`. Each member takes three of `ports`: its client, peer and
/// metrics port.
pub(crate) fn mk_cluster(dir: &Path, ports: &[u16], tools: EtcdToolPaths) -> Cluster {
    let members = ports.chunks(3).zip(1..).map(|(ports, number)| {
        let name = format!("m{number}");
        Member {
            client: format!("http://127.0.0.1:{}", ports[0]),
            peer: format!("http://127.0.0.1:{}", ports[1]),
            metrics: Some(format!("http://127.0.0.1:{}", ports[2])),
            instance: None,
            data_dir: dir.join(&name).join("data"),
            service: Service::Command(Commands {
                start: script_command(dir, "start", &name),
                stop: script_command(dir, "stop", &name),
                status: script_command(dir, "status", &name),
                mask: None,
                unmask: None,
                is_masked: None,
            }),
            ..sample::member(&name)
        }
    });
    let mut cluster = sample::cluster_with_members("c1", members.collect());
    cluster.etcd.tools = tools;
    cluster.etcd.backups.dir = dir.join("backups");
    cluster.control_targets.clear();
    cluster
}

/// Tool paths that do not exist.
pub(crate) fn missing_tools() -> EtcdToolPaths {
    EtcdToolPaths {
        etcdutl: "/nowhere/etcdutl".into(),
        etcd: "/nowhere/etcd".into(),
        is_from_image: false,
    }
}

/// A call with a fixed run ID.
pub(crate) fn mk_call(action: &str, args: &[(&str, Value)]) -> Call {
    let args = args.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    Call::new(action, args, RunId(uuid::Uuid::from_u128(77)), Time(0))
}

/// Runs an action's `act` directly, without a deadline or lock.
pub(crate) async fn run_action(cluster: &Cluster, call: &Call) -> Result<CallSuccess, Failure> {
    run_action_with_before(cluster, call, &empty_output()).await
}

/// Like `run_action`, with the state that `read_before_state` returned.
pub(crate) async fn run_action_with_before(
    cluster: &Cluster,
    call: &Call,
    before: &Value,
) -> Result<CallSuccess, Failure> {
    registry().get(&call.action).unwrap().act(ActionContext { cluster, call }, before).await
}

/// Runs an action's `read_before_state` directly.
pub(crate) async fn read_before_state(cluster: &Cluster, call: &Call) -> Result<Value, Failure> {
    registry().get(&call.action).unwrap().read_before_state(ActionContext { cluster, call }).await
}

/// Runs an action's `probe_effect` directly.
pub(crate) async fn run_action_probe(
    cluster: &Cluster,
    call: &Call,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    registry()
        .get(&call.action)
        .unwrap()
        .probe_effect(ActionContext { cluster, call }, before)
        .await
}

/// Whether an interrupted call took effect: an `InterruptedCallStatus` without its details.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProbedKind {
    Done,
    NotDone,
    Unknown,
}

impl ProbedKind {
    /// Converts the result of checking an interrupted call, and asserts that `NotDone` and `Unknown` give a reason.
    pub(crate) fn of(probed: &InterruptedCallStatus) -> Self {
        match probed {
            InterruptedCallStatus::Done(_) => Self::Done,
            InterruptedCallStatus::NotDone { finding } => {
                assert!(!finding.is_empty(), "a finding says what was seen");
                Self::NotDone
            }
            InterruptedCallStatus::Unknown(why) => {
                assert!(!why.is_empty());
                Self::Unknown
            }
        }
    }
}
