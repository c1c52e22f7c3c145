//! Reads the shape of a live cluster for `quorate init`. Nothing here changes a cluster or a host.

mod etcd;
pub(crate) mod pod;
pub(crate) mod stateful_set;

use std::{net::IpAddr, path::PathBuf};

use serde::{Deserialize, Serialize};

pub use self::etcd::{DetectedMembership, EtcdConnectionSettings};
use crate::net::http;
pub use crate::{
    host::detect::inspect_host,
    kubernetes::detect::{ApiObjects, current_context, discover_api_objects},
};
use quorate_domain::inventory::Service;

/// Why a cluster could not be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No server answered.
    #[error("{0}")]
    Unreachable(String),
    /// A server rejected the credentials.
    #[error("{0}")]
    Denied(String),
    /// The arguments do not describe one cluster.
    #[error("{0}")]
    Invalid(String),
}

/// An etcd member.
#[derive(Clone, Debug, Default)]
pub struct DetectedMember {
    /// etcd's `--name`.
    pub name: String,
    /// The client URL.
    pub client: String,
    /// The peer URL.
    pub peer: String,
    /// True if the client or peer URL was guessed, because the member advertises no usable one.
    pub urls_guessed: bool,
    /// Settings read from the host or from Kubernetes.
    pub confirmed: MemberInstallation,
    /// Settings that indirect evidence suggests.
    pub likely: MemberInstallation,
}

impl DetectedMember {
    /// The address of the member's host.
    pub fn address(&self) -> &str {
        http::host(self.host_url())
    }

    /// The URL that names the member's host: the peer URL if it is routable, or else the client URL. A single-member
    /// cluster often keeps the default peer URL, on loopback.
    fn host_url(&self) -> &str {
        if is_routable(&self.peer) { &self.peer } else { &self.client }
    }

    /// Whether the member runs on this machine.
    pub fn is_local(&self) -> bool {
        let own = crate::remote::addresses();
        let resolved = std::net::ToSocketAddrs::to_socket_addrs(&(self.address(), 0));
        resolved.into_iter().flatten().any(|at| at.ip().is_loopback() || own.contains(&at.ip()))
    }

    /// The URL of the metrics listener, unless it is bound to the loopback interface of another machine.
    pub fn metrics_url(&self) -> Option<String> {
        let listeners = self.confirmed.metrics.as_ref().or(self.likely.metrics.as_ref())?;
        http_urls(listeners.split(',')).find_map(|url| {
            if http::host(url).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
                return with_host_of(url, self.host_url());
            }
            (is_routable(url) || !is_routable(self.host_url())).then(|| url.to_owned())
        })
    }
}

/// How a member is installed. `None` means unknown.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MemberInstallation {
    /// The unit, manifest or `StatefulSet` that runs it.
    pub service: Option<Service>,
    /// The data directory.
    pub data_dir: Option<PathBuf>,
    /// The WAL directory, if it is separate.
    pub wal_dir: Option<PathBuf>,
    /// The value of `--listen-metrics-urls`.
    pub metrics: Option<String>,
    /// The `etcd` program.
    pub etcd: Option<PathBuf>,
    /// The `etcdutl` program.
    pub etcdutl: Option<PathBuf>,
}

impl MemberInstallation {
    /// Reads the directories and metrics URLs from etcd's settings, which `setting` looks up by flag name. Relative
    /// paths are dropped.
    fn from_settings(setting: impl Fn(&str) -> Option<String>) -> Self {
        let dir = |name| setting(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let metrics = setting("listen-metrics-urls");
        Self { data_dir: dir("data-dir"), wal_dir: dir("wal-dir"), metrics, ..Self::default() }
    }
}

/// Where kubeadm writes etcd's manifest.
pub const KUBEADM_MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";

fn http_urls<'u>(urls: impl IntoIterator<Item = &'u str>) -> impl Iterator<Item = &'u str> {
    urls.into_iter().map(str::trim).filter(|url| url.starts_with("http"))
}

/// The first URL that other machines can use, or else the first URL.
fn preferred_url<'u>(urls: impl IntoIterator<Item = &'u str>) -> Option<String> {
    http_urls(urls).min_by_key(|url| !is_routable(url)).map(str::to_owned)
}

/// Whether other machines can use the host of a URL.
pub(crate) fn is_routable(url: &str) -> bool {
    let host = http::host(url);
    host != "localhost"
        && !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

/// The scheme and port of `url` with the host of `other`.
pub(crate) fn with_host_of(url: &str, other: &str) -> Option<String> {
    let (scheme, other) = (url.split_once("://")?.0, reqwest::Url::parse(other).ok()?);
    Some(format!("{scheme}://{}:{}", other.host_str()?, http::port(url)?))
}
