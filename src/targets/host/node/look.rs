//! Probes a host's services, and the disks and certificates that they need.
//!
//! Only well-known paths and those in the host's own files are read. The request names no path.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{join, join_all};
use rustix::fs::{StatVfs, StatVfsMountFlags, statvfs};
use serde::{Deserialize, Serialize};
use tokio::{net::TcpStream, time::timeout};

use super::{
    api_server, pod,
    unit::{self, flag_path, flag_values},
};
use crate::{
    clock::now,
    host::{
        process,
        remote::{Access, HostRequest, request_on_host},
        storage::files,
    },
    net::{expiry::first_certificate_in_file, http},
};
use quorate_domain::{
    base::{
        id::{HostName, MemberName},
        time::Time,
    },
    etcd::probe::{
        evidence::Process,
        reading::{Reading, UnknownReadingCause},
    },
    host::{
        API_SERVER, KUBELET,
        evidence::{DiskSpace, HostObservation, ServiceCertificate, ServiceObservation},
    },
    inventory::{Cluster, HostService},
    rules::action::{ErrorKind, Failure},
};

/// The directories that a node's services write to.
const MONITORED_DISK_PATHS: [&str; 4] =
    ["/", "/var/lib/kubelet", "/var/lib/containerd", "/var/log"];
/// kubeadm's default certificate paths, which are checked even if no argument names them.
const DEFAULT_CERTIFICATE_PATHS: [(&str, &str); 3] = [
    (KUBELET, "/var/lib/kubelet/pki/kubelet-client-current.pem"),
    (API_SERVER, "/etc/kubernetes/pki/apiserver.crt"),
    (API_SERVER, "/etc/kubernetes/pki/apiserver-etcd-client.crt"),
];
/// The API server flags that name a certificate file.
const CERTIFICATE_FLAGS: [&str; 2] = ["--tls-cert-file", "--etcd-certfile"];
/// The timeout for connecting to an etcd member.
const ETCD_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A request for the state of a host and its services.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HostProbeRequest(pub(crate) HostName);

impl HostRequest for HostProbeRequest {
    const NAME: &'static str = "host";
    type Answer = HostObservation;

    fn affected_members(&self) -> Vec<MemberName> {
        Vec::new()
    }

    fn access(&self) -> Access {
        Access::Nothing
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<HostObservation, Failure> {
        let services = cluster.hosts.get(&self.0).map(|host| &host.services);
        let services = services.into_iter().flatten();
        let probes =
            services.map(async |(name, service)| (name, probe_service(name, service, limit).await));
        let (services, disks) = join(join_all(probes), probe_disks(limit)).await;
        let mut seen = HostObservation { now: now(), disks, ..HostObservation::default() };
        let mut files: Vec<(String, PathBuf)> = DEFAULT_CERTIFICATE_PATHS
            .iter()
            .map(|(name, path)| ((*name).to_owned(), PathBuf::from(path)))
            .collect();
        for (name, found) in services {
            let Ok((service, arguments)) = found else { continue };
            if name == API_SERVER && service.readiness.is_none() {
                seen.reaches_etcd = Some(reaches_etcd(cluster, &arguments).await);
            }
            let named = CERTIFICATE_FLAGS.iter().filter_map(|name| flag_path(&arguments, name));
            files.extend(named.map(|path| (name.clone(), path)));
            seen.services.insert(name.clone(), service);
        }
        files.sort();
        files.dedup();
        seen.certificates =
            join_all(files.into_iter().map(|file| read_service_certificate(file, limit)))
                .await
                .into_iter()
                .flatten()
                .collect();
        Ok(seen)
    }
}

/// Probes one service. Returns its state and its command line or manifest.
pub(crate) async fn probe_service(
    called: &str,
    service: &HostService,
    limit: Duration,
) -> Result<(ServiceObservation, String), Failure> {
    let (mut seen, process, arguments) = match service {
        HostService::Unit(name) => {
            let (mut seen, arguments) = unit::probe_unit(name, limit).await?;
            let pid = seen.process.map(|process| process.pid);
            let process =
                files::run_blocking(move |_| Ok(pid.and_then(process::read))).await.ok().flatten();
            if let Some(pid) = pid {
                seen.hangs = process::detect_hang(pid).await.is_some();
            }
            (seen, process, arguments)
        }
        HostService::Pod(manifest) => pod::probe_static_pod(manifest, limit).await?,
    };
    // Also recognise an API server by its process, because the inventory may give it another name. If it were not
    // queried, the missing answer would make it look hung.
    if let Some(process) = process.filter(|process| called == API_SERVER || is_api_server(process))
    {
        seen.readiness =
            api_server::probe_readiness(&api_server_process(service, process, limit).await).await;
    }
    Ok((seen, arguments))
}

fn is_api_server(process: &Process) -> bool {
    process.argv.iter().any(|word| word.starts_with("--etcd-servers"))
}

/// The API server process, whose arguments give its port. A unit's main process may be a wrapper script.
async fn api_server_process(service: &HostService, main: Process, limit: Duration) -> Process {
    let (HostService::Unit(name), false) = (service, is_api_server(&main)) else { return main };
    let found = async {
        let pids = unit::unit_properties(name, limit).await?.cgroup_pids(limit).await?;
        files::run_blocking(move |_| {
            Ok(pids.into_iter().filter_map(process::read).find(is_api_server))
        })
        .await
    };
    found.await.ok().flatten().unwrap_or(main)
}

async fn probe_disks(limit: Duration) -> Vec<DiskSpace> {
    let free = MONITORED_DISK_PATHS.iter().map(async |path| {
        let stands = files::blocking_read_with_timeout(Path::new(path), limit, move |_| {
            Ok(statvfs(*path).ok())
        });
        disk_from_statvfs(path, &stands.await.ok()??)
    });
    join_all(free).await.into_iter().flatten().collect()
}

/// The free space at a path. Skips a read-only root, which is normal on an image-based system and has no free space.
fn disk_from_statvfs(path: &str, stands: &StatVfs) -> Option<DiskSpace> {
    if path == "/" && stands.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return None;
    }
    // A file system that allocates inodes on demand reports zero inodes.
    Some(if stands.f_files > 0 && stands.f_favail == 0 {
        DiskSpace { path: format!("{path}, which has no inode left"), free_bytes: 0 }
    } else {
        DiskSpace {
            path: path.to_owned(),
            free_bytes: stands.f_bavail.saturating_mul(stands.f_frsize),
        }
    })
}

async fn read_service_certificate(
    (service, path): (String, PathBuf),
    limit: Duration,
) -> Option<ServiceCertificate> {
    let at = path.clone();
    let read = files::blocking_read_with_timeout(&path, limit, move |_| {
        Ok(first_certificate_in_file(&at, &at.display().to_string()))
    });
    Some(ServiceCertificate { service, certificate: read.await.ok()?? })
}

/// The etcd URLs that an API server with these arguments uses. On kubeadm, that is only the local member. Falls back to
/// all members if the arguments name none.
fn api_server_etcd_urls<'a>(cluster: &'a Cluster, arguments: &'a str) -> Vec<&'a str> {
    let named =
        flag_values(arguments, "--etcd-servers").into_iter().flat_map(|urls| urls.split(','));
    let named: Vec<&str> = named.collect();
    if !named.is_empty() && named.iter().all(|url| url.starts_with("http") && !url.contains('$')) {
        return named;
    }
    cluster.etcd.members.iter().map(|member| member.client.as_str()).collect()
}

/// Whether any of the API server's etcd endpoints accepts a TCP connection. The etcd probes decide whether it serves.
async fn reaches_etcd(cluster: &Cluster, arguments: &str) -> bool {
    let tries = api_server_etcd_urls(cluster, arguments).into_iter().map(async |url| {
        let connect = TcpStream::connect(http::authority(url));
        matches!(timeout(ETCD_CONNECT_TIMEOUT, connect).await, Ok(Ok(_)))
    });
    join_all(tries).await.into_iter().any(|is_open| is_open)
}

/// Probes a host. `entry` resolves to the configuration of the cluster that contains the host.
pub(crate) async fn probe_host(
    entry: impl Future<Output = Result<Arc<Cluster>, Failure>>,
    host: &HostName,
    now: &(dyn Fn() -> Time + Send + Sync),
) -> (HostName, Reading<HostObservation>) {
    let asked = Instant::now();
    let seen = match entry.await {
        Ok(entry) => {
            request_on_host(&entry, host, HostProbeRequest(host.clone()), entry.probe_timeout).await
        }
        Err(failure) => Err(failure),
    };
    let took = u32::try_from(asked.elapsed().as_millis()).unwrap_or(u32::MAX);
    let reading = match seen {
        Ok(seen) => Reading::known(seen, now(), took),
        Err(failure) => {
            Reading::unknown(cause_from_error_kind(failure.kind), failure.message, now(), took)
        }
    };
    (host.clone(), reading)
}

fn cause_from_error_kind(kind: ErrorKind) -> UnknownReadingCause {
    match kind {
        ErrorKind::Timeout => UnknownReadingCause::Timeout,
        ErrorKind::Denied => UnknownReadingCause::Auth,
        ErrorKind::Unavailable => UnknownReadingCause::Refused,
        _ => UnknownReadingCause::Unsupported,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::inventory::sample;

    #[test]
    fn free_space_handles_inodes_and_images() {
        let mut stands = statvfs("/").unwrap();
        (stands.f_bavail, stands.f_files, stands.f_favail) = (1 << 20, 9, 0);
        assert_eq!(disk_from_statvfs("/var/log", &stands).unwrap().free_bytes, 0);
        stands.f_files = 0;
        assert!(disk_from_statvfs("/var/log", &stands).unwrap().free_bytes > 0);
        stands.f_flag = StatVfsMountFlags::RDONLY;
        assert_eq!(disk_from_statvfs("/", &stands), None);
    }

    /// Covers requirement C13 (tests/README.md).
    #[test]
    fn etcd_endpoints_come_from_arguments() {
        let cluster = sample::cluster(["m1", "m2", "m3"]);
        let own = "    - --etcd-servers=https://127.0.0.1:2379\n    - --secure-port=6443";
        assert_eq!(api_server_etcd_urls(&cluster, own), ["https://127.0.0.1:2379"]);
        let twice = "a --etcd-servers=http://a:1 --etcd-servers=http://b:1,http://c:1";
        assert_eq!(
            api_server_etcd_urls(&cluster, twice),
            ["http://a:1", "http://b:1", "http://c:1"]
        );
        for untold in ["kube-apiserver $ARGS", "kube-apiserver --etcd-servers=${ETCD}"] {
            assert_eq!(api_server_etcd_urls(&cluster, untold).len(), 3);
        }
    }
}
