//! The cluster configuration that the server sends to an agent, including quorate's etcd credentials.
//!
//! The agent needs the credentials to take snapshots through a member's API. Secrets travel only over its standard
//! input, and are kept in in-memory files that never reach a disk.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fs::File,
    io::Write as _,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustix::fs::{MemfdFlags, memfd_create};
use serde::{Deserialize, Serialize};

use crate::net::tls_files;
use quorate_domain::{
    base::id::{ClusterName, HostName, is_name},
    inventory::{Cluster, Etcd, Host, Transport},
    rules::action::{ErrorKind, Failure},
};

/// The parts of a cluster's configuration that an agent needs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AgentClusterConfig {
    name: ClusterName,
    etcd: Etcd,
    hosts: BTreeMap<HostName, Host>,
    probe_timeout: Duration,
    files: Vec<CredentialFile>,
}

/// The content of a credential file, with its path on the server.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct CredentialFile {
    path: PathBuf,
    text: String,
}

impl std::fmt::Debug for CredentialFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secret").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The paths of the TLS and password files in an etcd configuration.
fn credential_paths(etcd: &mut Etcd) -> impl Iterator<Item = &mut PathBuf> {
    let tls = etcd.tls.iter_mut().flat_map(|tls| {
        let own = tls.cert_file.iter_mut().chain(&mut tls.key_file);
        std::iter::once(&mut tls.ca_file).chain(own)
    });
    tls.chain(etcd.auth.iter_mut().map(|auth| &mut auth.password_file))
}

/// The etcd settings for a cluster's agents. They get only the members that have a host. With only `etcd.endpoints`, no
/// agent works on a member, so none gets the credentials.
fn etcd_for_agents(cluster: &Cluster) -> Cow<'_, Etcd> {
    let (etcd, hosted) = (&cluster.etcd, cluster.etcd.hosted_members());
    if etcd.discovery.is_some() && etcd.member_agents().is_none() {
        Cow::Owned(Etcd::unconfigured())
    } else if hosted.len() < etcd.members.len() {
        Cow::Owned(Etcd { members: hosted.to_vec(), ..etcd.clone() })
    } else {
        Cow::Borrowed(etcd)
    }
}

impl AgentClusterConfig {
    /// Builds the cluster configuration sent to an agent. An unreadable credential file is omitted, so only requests
    /// that need it fail.
    pub(crate) async fn for_cluster(cluster: &Cluster) -> Self {
        let mut etcd = etcd_for_agents(cluster).into_owned();
        let mut secrets = Vec::new();
        for path in credential_paths(&mut etcd) {
            let text = tls_files::read_credential_file(path)
                .await
                .ok()
                .and_then(|read| String::from_utf8(read).ok());
            secrets.extend(text.map(|text| CredentialFile { path: path.clone(), text }));
        }
        let here = |host: &Host| Host { transport: Transport::Local, power: None, ..host.clone() };
        Self {
            name: cluster.name.clone(),
            etcd,
            hosts: cluster.hosts.iter().map(|(name, host)| (name.clone(), here(host))).collect(),
            probe_timeout: cluster.probe_timeout,
            files: secrets,
        }
    }

    /// Whether this copy for the agent still matches the cluster's configuration. The contents of credential files are
    /// not compared.
    pub(crate) fn matches_cluster(&self, cluster: &Cluster) -> bool {
        let told = |(name, host): (_, &Host)| (name, host.address.clone(), host.services.clone());
        let hosts = self.hosts.iter().map(told);
        self.etcd == *etcd_for_agents(cluster)
            && self.probe_timeout == cluster.probe_timeout
            && hosts.eq(cluster.hosts.iter().map(told))
    }

    /// The cluster's name.
    pub fn name(&self) -> &ClusterName {
        &self.name
    }
}

/// A cluster's configuration on the agent, built from what the server sent.
#[derive(Clone, Debug)]
pub struct LoadedAgentCluster {
    /// The inventory entry, as if the server ran on this host.
    pub(crate) cluster: Arc<Cluster>,
    /// Keeps the in-memory credential files open while the entry is in use.
    _files: Arc<Vec<File>>,
}

impl LoadedAgentCluster {
    /// Validates the configuration that the server sent, and stores its secrets in in-memory files.
    pub fn from_config(briefing: AgentClusterConfig) -> Result<Self, Failure> {
        let AgentClusterConfig { name, mut etcd, hosts, probe_timeout, files: secrets } = briefing;
        let members = etcd.members.iter().map(|member| member.name.as_str());
        if let Some(odd) = members.chain([name.as_str()]).find(|name| !is_name(name)) {
            let message = format!("{odd:?} is not a valid cluster or member name");
            return Err(Failure::new(ErrorKind::Denied, message));
        }
        let mut kept = Vec::new();
        for path in credential_paths(&mut etcd) {
            let Some(secret) = secrets.iter().find(|secret| secret.path == *path) else {
                *path = nonexistent_path(path);
                continue;
            };
            let file = create_memfd_file(&secret.text).map_err(|error| {
                let message = format!("cannot create an in-memory file: {error}");
                Failure::new(ErrorKind::Other, message)
            })?;
            *path = Path::new("/proc")
                .join(std::process::id().to_string())
                .join("fd")
                .join(file.as_raw_fd().to_string());
            kept.push(file);
        }
        let entry = Cluster::placeholder(name);
        let hosts = hosts.into_iter().collect();
        let cluster = Arc::new(Cluster { etcd, hosts, probe_timeout, ..entry });
        Ok(Self { cluster, _files: Arc::new(kept) })
    }
}

/// A path that cannot exist, for a file that the server did not send. A file of the same name on this host is the
/// host's own secret, and must not be used.
fn nonexistent_path(path: &Path) -> PathBuf {
    Path::new("/dev/null").join(path.strip_prefix("/").unwrap_or(path))
}

fn create_memfd_file(text: &str) -> std::io::Result<File> {
    let mut file = File::from(memfd_create("quorate", MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use quorate_domain::inventory::{Auth, Tls, sample};

    #[tokio::test]
    async fn unsent_secret_is_not_read_locally() {
        let dir = tempfile::tempdir().unwrap();
        let ca_file = dir.path().join("ca");
        let mut cluster = sample::cluster(["m1"]);
        cluster.etcd.tls = Some(Tls { ca_file: ca_file.clone(), cert_file: None, key_file: None });
        let briefing = AgentClusterConfig::for_cluster(&cluster).await;
        fs::write(&ca_file, "of the host").unwrap();
        let known = LoadedAgentCluster::from_config(briefing).unwrap();
        let path = &known.cluster.etcd.tls.as_ref().unwrap().ca_file;
        assert!(path.ends_with("ca") && fs::read(path).is_err(), "{}", path.display());
    }

    #[tokio::test]
    async fn agent_keeps_secrets_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| {
            fs::write(dir.path().join(name), format!("{name} of ours")).unwrap();
            dir.path().join(name)
        };
        let mut cluster = sample::cluster(["m1"]);
        let (cert_file, key_file) = (Some(file("cert")), Some(file("key")));
        cluster.etcd.tls = Some(Tls { ca_file: file("ca"), cert_file, key_file });
        let password_file = file("password");
        cluster.etcd.auth = Some(Auth { username: "root".into(), password_file });
        let briefing = AgentClusterConfig::for_cluster(&cluster).await;
        assert!(!format!("{briefing:?}").contains("of ours"), "no log has a secret");
        let told = serde_json::to_string(&briefing).unwrap();
        let known = LoadedAgentCluster::from_config(serde_json::from_str(&told).unwrap()).unwrap();
        drop(dir);
        let (tls, auth) = (known.cluster.etcd.tls.clone(), known.cluster.etcd.auth.clone());
        let read = |path: Option<PathBuf>| fs::read_to_string(path.unwrap()).unwrap();
        assert_eq!(read(tls.clone().map(|tls| tls.ca_file)), "ca of ours");
        assert_eq!(read(tls.clone().and_then(|tls| tls.key_file)), "key of ours");
        assert_eq!(read(tls.and_then(|tls| tls.cert_file)), "cert of ours");
        assert_eq!(read(auth.map(|auth| auth.password_file)), "password of ours");
        assert_eq!(known.cluster.member("m1"), cluster.member("m1"));
    }
}
