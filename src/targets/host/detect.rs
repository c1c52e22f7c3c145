//! Finds out how a member is installed on its host, for `quorate init`.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    connections::port,
    process::{self, member_flags},
    remote::{HostRequest, Requirement, request_on_host},
    storage::files::run_blocking,
};
use crate::{
    detect::{KUBEADM_MANIFEST, MemberInstallation, pod::EtcdContainer},
    net::http,
};
use quorate_domain::{
    base::{id::MemberName, time::format_duration},
    etcd::probe::evidence::Process,
    inventory::{Cluster, ExtraArgsMethod, Member, Service, SystemdUnit},
    rules::action::{ErrorKind, Failure},
};

/// Where to look for etcd's tools, after the directory of the running program.
const TOOL_DIRS: [&str; 3] = ["/usr/bin", "/usr/local/bin", "/opt/bin"];

/// Inspects a member through its host's transport.
pub async fn inspect_host(
    cluster: &Cluster,
    member: &Member,
    timeout: Duration,
) -> Result<MemberInstallation, Failure> {
    // The agent needs no etcd credentials for this request.
    let mut cluster = cluster.clone();
    (cluster.etcd.tls, cluster.etcd.auth) = (None, None);
    let request = request_on_host(
        &cluster,
        &member.host,
        DetectInstallation { peer: member.peer.clone() },
        timeout,
    );
    tokio::time::timeout(timeout, request).await.unwrap_or_else(|_| {
        let message = format!("no answer within {} (--command-timeout)", format_duration(timeout));
        Err(Failure::new(ErrorKind::Timeout, message))
    })
}

/// Asks for the installation of the member with this peer URL.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DetectInstallation {
    peer: String,
}

impl HostRequest for DetectInstallation {
    const NAME: &'static str = "detect";
    /// Only `quorate init` sends it.
    const REQUIREMENT: Requirement = Requirement::Never;
    type Answer = MemberInstallation;

    fn affected_members(&self) -> Vec<MemberName> {
        Vec::new()
    }

    async fn execute_locally(
        self,
        _: &Cluster,
        _: Duration,
    ) -> Result<MemberInstallation, Failure> {
        run_blocking(move |_| {
            let process = find_process(&self.peer);
            let found = installation_from_static_pod(&self.peer)
                .or_else(|| process.as_ref().map(installation_from_process));
            let found = found.ok_or_else(|| {
                let message = format!("no etcd process with the peer URL {} is visible", self.peer);
                Failure::new(ErrorKind::NotFound, message)
            })?;
            let [etcd, etcdutl] = ["etcd", "etcdutl"].map(|name| find_tool(name, process.as_ref()));
            Ok(MemberInstallation { etcd, etcdutl, ..found })
        })
        .await
    }
}

// `init` detects no service other than a systemd unit, a static pod or a StatefulSet, and no setting that
// comes from a ConfigMap or Secret. It marks those `TODO` or `GUESS`.
/// The only process that advertises the peer URL or, failing that, listens on its port.
fn find_process(peer: &str) -> Option<Process> {
    let all = process::find_by_program("etcd");
    let only = |test: &dyn Fn(&&Process) -> bool| {
        let mut matching = all.iter().filter(test);
        matching.next().filter(|_| matching.next().is_none()).cloned()
    };
    let advertised =
        |process: &Process| member_flags::setting(process, "initial-advertise-peer-urls");
    let listens = |process: &Process| {
        let mut sockets = port::sockets(process.pid).into_iter();
        sockets.any(|socket| socket.peer.is_none() && Some(socket.port) == http::port(peer))
    };
    only(&|it| advertised(it).is_some_and(|urls| urls.split(',').any(|url| url == peer)))
        .or_else(|| only(&|it| advertised(it).is_none() && listens(it)))
}

fn installation_from_static_pod(peer: &str) -> Option<MemberInstallation> {
    let usual = Path::new(KUBEADM_MANIFEST);
    let others = fs::read_dir(usual.parent()?).ok()?.flatten();
    let others = others.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    let files = [usual.to_owned()].into_iter().chain(others.map(|entry| entry.path()));
    files.filter(|file| file.is_file()).find_map(|file| {
        let pod = serde_yaml::from_str(&fs::read_to_string(&file).ok()?).ok()?;
        let member = EtcdContainer::find(&pod)?.static_pod_member().filter(|it| it.peer == peer)?;
        Some(MemberInstallation { service: Some(Service::StaticPod(file)), ..member.confirmed })
    })
}

fn installation_from_process(process: &Process) -> MemberInstallation {
    let setting = |name| member_flags::setting(process, name).filter(|value| !value.is_empty());
    let default_dir = || format!("{}.etcd", setting("name").as_deref().unwrap_or("default"));
    MemberInstallation {
        service: systemd_unit_of(process).map(Service::Systemd),
        data_dir: host_path(process, &setting("data-dir").unwrap_or_else(default_dir)),
        wal_dir: setting("wal-dir").and_then(|dir| host_path(process, &dir)),
        metrics: setting("listen-metrics-urls"),
        ..MemberInstallation::default()
    }
}

/// Resolves a path that the process uses to a host path. `None` if the host has a different file there, or none, as can
/// happen when the process runs in a container.
fn host_path(process: &Process, path: &str) -> Option<PathBuf> {
    let absolute = fs::read_link(format!("/proc/{}/cwd", process.pid)).ok()?.join(path);
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    if identity(&absolute)? != identity(&member_flags::path_via_proc(process, Path::new(path)))? {
        return None;
    }
    if path.contains("..") { absolute.canonicalize().ok() } else { Some(absolute.iter().collect()) }
}

fn systemd_unit_of(process: &Process) -> Option<SystemdUnit> {
    let groups = fs::read_to_string(format!("/proc/{}/cgroup", process.pid)).ok()?;
    let mut names = groups.lines().filter_map(|line| line.rsplit('/').next());
    let name = names.find(|name| name.ends_with(".service"))?;
    let properties = "--property=MainPID,ExecStart,EnvironmentFiles";
    let shown = Command::new("systemctl").args(["show", properties, "--", name]).output().ok()?;
    let shown = String::from_utf8_lossy(&shown.stdout);
    let property = |prefix: &str| {
        shown.lines().rev().find_map(|line| line.strip_prefix(prefix)?.split(' ').next())
    };
    // Accept the unit only if etcd is its main process or its name says etcd. An etcd that was started by hand or by
    // cron runs in an unrelated unit, such as sshd's or cron's, which quorate must never stop.
    let main: u32 = property("MainPID=")?.parse().ok().filter(|pid| *pid != 0)?;
    if main != process.pid && !name.contains("etcd") {
        return None;
    }
    let is_direct = property("ExecStart={ path=").is_some_and(|program| program.ends_with("/etcd"));
    let args = match (member_flags::config_file_of(process), property("EnvironmentFiles=")) {
        (Some(file), _) => ExtraArgsMethod::ConfigFile(host_path(process, &file)?),
        (None, Some(file)) if !is_direct => ExtraArgsMethod::EnvFile(file.into()),
        (None, _) => ExtraArgsMethod::DropIn,
    };
    Some(SystemdUnit { name: name.to_owned(), args })
}

fn find_tool(name: &str, process: Option<&Process>) -> Option<PathBuf> {
    let started = process.and_then(|process| process.argv.first()).map(PathBuf::from);
    let running = process.and_then(|it| fs::read_link(format!("/proc/{}/exe", it.pid)).ok());
    let beside = started.into_iter().chain(running).map(|etcd| etcd.with_file_name(name));
    let mut candidates = beside.chain(TOOL_DIRS.map(|dir| Path::new(dir).join(name)));
    candidates.find(|path| path.is_absolute() && path.is_file())
}
