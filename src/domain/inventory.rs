//! The inventory: one entry per cluster, validated. Made by `config`, read by everybody.
//!
//! Paths and argv words that hold `${member}` are already filled in per member.

pub mod s3;
pub mod sample;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    alert::labels::Matchers,
    base::{
        id::{ClusterName, HostName, MemberName, PlaybookName},
        small::SmallMap,
    },
    maintenance::Window,
};

/// What quorate may do to a cluster without a person.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Nothing: it looks, and tells what it would do.
    Observe,
    /// It asks before the first step that changes anything.
    Propose,
    /// It decides by itself, within the loss budget and with permanence proven, and asks beyond that.
    Auto,
}

impl Mode {
    /// All, the most careful first.
    pub const ALL: [Self; 3] = [Self::Observe, Self::Propose, Self::Auto];

    /// The word in YAML, JSON and expressions.
    pub fn label(self) -> &'static str {
        match self {
            Self::Observe => "observe",
            Self::Propose => "propose",
            Self::Auto => "auto",
        }
    }

    /// The mode that a word names.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.label() == word)
    }
}

/// What may be lost without asking anybody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossBudget {
    /// So many revisions, by the upper bound: needs `etcd.write_rate_max`.
    Revisions(u64),
    /// The writes of so long a time.
    Window(Duration),
}

/// One cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Its name.
    pub name: ClusterName,
    /// Which alerts are about it.
    pub matches: Matchers,
    /// Free labels for expressions and dashboards.
    pub labels: BTreeMap<String, String>,
    /// Its etcd. It has no members if the entry has no `etcd` section.
    pub etcd: Etcd,
    /// The hosts its members stand on.
    pub hosts: SmallMap<HostName, Host>,
    /// How its Kubernetes is asked, where it holds one.
    pub kubernetes: Option<Kubernetes>,
    /// The Kubernetes that runs its members as pods. Its nodes and API servers are not this cluster's to repair.
    pub hosting: Option<Kubernetes>,
    /// The cluster from which Cluster API and Argo CD manage it, where that is another one.
    pub management: Option<Kubernetes>,
    /// The port on which the API server of each control plane listens, if it is configured.
    pub api_port: Option<u16>,
    /// How to reach the nodes that `hosts` does not list.
    pub node_template: Option<Box<Host>>,
    /// Its Prometheus.
    pub prometheus: Option<Endpoint>,
    /// Its Alertmanager.
    pub alertmanager: Option<Endpoint>,
    /// Control targets named for all clusters: URLs or host:port.
    pub control_targets: Vec<String>,
    /// What may be done without a person.
    pub mode: Mode,
    /// What `auto` may lose unasked; `None`: nothing, a person is asked.
    pub loss_budget: Option<LossBudget>,
    /// What is run from time to time, with the time between two runs.
    pub schedule: Vec<(PlaybookName, Duration)>,
    /// When no repair begins.
    pub maintenance: Vec<Window>,
    /// Limit of one probe.
    pub probe_timeout: Duration,
    /// The configured shard; see [`Cluster::shard`].
    pub shard: Option<String>,
}

/// The shard of a cluster that names none.
pub const DEFAULT_SHARD: &str = "main";

/// What leads to a Kubernetes API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kubernetes {
    /// A kubeconfig, and a context of it; without one its current context.
    Kubeconfig {
        /// The file.
        file: PathBuf,
        /// The context.
        context: Option<String>,
    },
    /// What a pod of that cluster is given.
    InCluster,
}

/// An HTTP API of the cluster.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Base URL, without a trailing slash.
    pub url: String,
    /// What quorate shows there.
    pub auth: Option<Credentials>,
    /// Whose it is, where one server has many tenants: the header `X-Scope-OrgID`.
    pub tenant_id: Option<String>,
    /// The other instances of an Alertmanager HA set, in the same form as `url`.
    pub replicas: Vec<String>,
    /// A private CA and a client certificate. Without it, the system's CAs are trusted.
    pub tls: Option<Tls>,
    /// Prometheus only: the labels that select this cluster's series.
    pub selector: Option<Matchers>,
}

impl Endpoint {
    /// One that asks for nothing.
    pub fn open(url: impl Into<String>) -> Self {
        let (url, replicas) = (url.into(), Vec::new());
        Self { url, auth: None, tenant_id: None, replicas, tls: None, selector: None }
    }

    /// The base URLs of all instances.
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.url).chain(&self.replicas)
    }
}

/// What is shown to an [`Endpoint`]. The files are read at each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// The token in this file.
    Bearer(PathBuf),
    /// This user, with the password in this file.
    Basic(String, PathBuf),
}

/// The etcd of a cluster on hosts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Etcd {
    /// Its members, in the order of the inventory.
    pub members: Vec<Member>,
    /// Client certificates for the client and peer ports.
    pub tls: Option<Tls>,
    /// etcd's own user, where RBAC is on.
    pub auth: Option<Auth>,
    /// The tools on the members' hosts.
    pub tools: Tools,
    /// Revisions per second that clients can write at most, where somebody stands for it.
    pub write_rate_max: Option<u64>,
    /// Where copies and snapshots go, on the member's own host.
    pub backups: Backups,
    /// Named risks the operator accepted (`restore_without_bump`).
    pub allow: Vec<String>,
}

impl Etcd {
    /// The settings of a cluster without an `etcd` section. Hosts report the free space of the backup directory.
    #[doc(hidden)]
    pub fn none() -> Self {
        Self {
            members: Vec::new(),
            tls: None,
            auth: None,
            tools: Tools { etcdutl: PathBuf::new(), etcd: PathBuf::new() },
            write_rate_max: None,
            backups: Backups::at("/var/lib/quorate"),
            allow: Vec::new(),
        }
    }

    /// The word for it in YAML and expressions.
    pub fn layout(&self) -> &'static str {
        self.members.first().map_or("hosts", |member| member.service.layout())
    }

    /// The stateful set whose pods the members are.
    pub fn stateful_set(&self) -> Option<&StatefulSet> {
        match &self.members.first()?.service {
            Service::StatefulSet(set) => Some(set),
            Service::Command(_) | Service::Systemd(_) | Service::StaticPod(_) => None,
        }
    }
}

/// One member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// Its name, also `--name` of its process.
    pub name: MemberName,
    /// Client URL.
    pub client: String,
    /// Peer URL: what it is matched by.
    pub peer: String,
    /// Metrics URL (without `/metrics`), where it has a listener of its own.
    pub metrics: Option<String>,
    /// Its `instance` label in Prometheus, if that is not the address of `client` or `metrics`. Agents do not need it.
    #[serde(skip)]
    pub instance: Option<String>,
    /// The host it stands on.
    pub host: HostName,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Its WAL directory, where it differs from `<data_dir>/member/wal`.
    pub wal_dir: Option<PathBuf>,
    /// How its process is started and stopped.
    pub service: Service,
}

impl Member {
    /// Its directories.
    pub fn dirs(&self) -> impl Iterator<Item = &Path> {
        std::iter::once(self.data_dir.as_path()).chain(self.wal_dir.as_deref())
    }
}

/// Who starts and stops a member's process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    /// Commands of the inventory.
    Command(Commands),
    /// A unit of systemd.
    Systemd(Unit),
    /// A static pod of the host's kubelet, by its manifest.
    StaticPod(PathBuf),
    /// A pod of a stateful set, which is called as the member.
    StatefulSet(Box<StatefulSet>),
}

/// A stateful set of etcd.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatefulSet {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The container that runs etcd; without a name the first one.
    pub container: Option<String>,
    /// The image of quorate: its program is taken from there into the pods that work on volumes.
    pub agent_image: String,
}

impl StatefulSet {
    /// The ordinal of a pod, by its name.
    pub fn ordinal(&self, pod: &str) -> Option<u32> {
        let number = pod.strip_prefix(&self.name)?.strip_prefix('-')?;
        number.parse().ok().filter(|ordinal: &u32| ordinal.to_string() == number)
    }
}

impl Service {
    /// The layout that it belongs to.
    pub fn layout(&self) -> &'static str {
        match self {
            Self::Command(_) | Self::Systemd(_) => "hosts",
            Self::StaticPod(_) => "static_pods",
            Self::StatefulSet(_) => "statefulset",
        }
    }

    /// How it is asked whether the process runs.
    pub fn asked(&self) -> Vec<String> {
        match self {
            Self::Command(commands) => commands.status.clone(),
            Self::Systemd(unit) => vec![unit.name.clone()],
            Self::StaticPod(manifest) => vec![manifest.display().to_string()],
            Self::StatefulSet(set) => vec![set.namespace.clone(), set.name.clone()],
        }
    }
}

/// A unit of systemd on the member's host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Unit {
    /// Its name, with the ending `.service`.
    pub name: String,
    /// How a start of it gets other arguments.
    pub args: ArgsBy,
}

/// How a start of a unit gets other arguments. None of the files that are named is ever changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArgsBy {
    /// Behind those of its command.
    DropIn,
    /// As variables, beside this file of them.
    EnvFile(PathBuf),
    /// By a copy of this configuration file of etcd.
    ConfigFile(PathBuf),
}

/// Commands that start and stop a process, each an argv.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Commands {
    /// Gets the arguments in force appended (`--initial-cluster-state=existing` …).
    pub start: Vec<String>,
    /// Sends SIGTERM and returns when the process is gone.
    pub stop: Vec<String>,
    /// Prints the pid or nothing.
    pub status: Vec<String>,
    /// Keeps the process from being started by anybody; without it masking changes nothing.
    pub mask: Option<Vec<String>>,
    /// Takes `mask` back.
    pub unmask: Option<Vec<String>>,
    /// Exits 0 where it is masked and 1 where it is not; without it every mask counts as ours. With
    /// systemd: that `systemctl is-enabled` prints `masked`.
    pub is_masked: Option<Vec<String>>,
}

/// Files of a TLS client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tls {
    /// The CA that signed the servers.
    pub ca_file: PathBuf,
    /// Our certificate.
    pub cert_file: Option<PathBuf>,
    /// Its key.
    pub key_file: Option<PathBuf>,
}

/// A user of etcd's RBAC.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Auth {
    /// User name.
    pub username: String,
    /// A file that holds the password.
    pub password_file: PathBuf,
}

/// Tools on the members' hosts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tools {
    /// `etcdutl`.
    pub etcdutl: PathBuf,
    /// `etcd`, for scratch copies.
    pub etcd: PathBuf,
}

/// Where copies and snapshots go.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Backups {
    /// Directory on the member's host.
    pub dir: PathBuf,
    /// Free space a repair needs there, as a multiple of the data's size.
    pub min_free_factor: f64,
    /// How many backups of a member stay.
    pub keep: usize,
    /// A backup that is older goes, unless it is the newest.
    pub max_age: Option<Duration>,
    /// The bucket that backups are uploaded to. Only the server uses it, so it is not sent to agents.
    #[serde(skip)]
    pub s3: Option<Box<s3::S3>>,
}

impl Backups {
    /// In this directory, with room for one copy and one restored directory, and a week of daily backups.
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), min_free_factor: 2.0, keep: 7, max_age: None, s3: None }
    }
}

/// How a host is reached.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Host {
    /// Its address; without one a `local` host stands nowhere.
    pub address: Option<String>,
    /// What its node has as `spec.providerID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
    /// The zone it is in.
    pub zone: Option<String>,
    /// Whether an API server runs there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub control_plane: bool,
    /// How quorate gets there.
    pub transport: Transport,
    /// Its services that are no members of etcd, by the names that playbooks use.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, HostService>,
}

impl Host {
    /// One of which nothing but the way there is known.
    pub fn by(transport: Transport) -> Self {
        let services = BTreeMap::new();
        Self {
            address: None,
            provider_id: None,
            zone: None,
            control_plane: false,
            transport,
            services,
        }
    }
}

/// A service of a host that is no member of etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostService {
    /// A unit of systemd, by its name with the ending `.service`.
    Unit(String),
    /// A static pod of the kubelet, by its manifest.
    Pod(PathBuf),
}

/// How quorate gets to a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Transport {
    /// It is the machine that quorate runs on.
    Local,
    /// By this command, whose standard input and output are those of `quorate agent` there.
    Agent(Vec<String>),
    /// By this one, behind which a program is named: quorate's own, copied there where it is missing.
    Push(Vec<String>),
    /// By this one, which leads through the cluster's API server and the node's kubelet into a pod there.
    Pod(Vec<String>),
}

impl Cluster {
    /// The shard whose leader manages this cluster.
    pub fn shard(&self) -> &str {
        self.shard.as_deref().unwrap_or(DEFAULT_SHARD)
    }

    /// A cluster that the inventory no longer names: nothing matches it, and nothing of it is asked.
    pub fn retired(name: ClusterName) -> Self {
        Self {
            name,
            matches: Matchers::none(),
            labels: BTreeMap::new(),
            hosts: SmallMap::new(),
            etcd: Etcd::none(),
            kubernetes: None,
            hosting: None,
            management: None,
            api_port: None,
            shard: None,
            node_template: None,
            prometheus: None,
            alertmanager: None,
            control_targets: Vec::new(),
            mode: Mode::Propose,
            loss_budget: None,
            schedule: Vec::new(),
            maintenance: Vec::new(),
            probe_timeout: Duration::from_secs(1),
        }
    }

    /// Whether quorate watches this cluster's etcd.
    pub fn has_etcd(&self) -> bool {
        !self.etcd.members.is_empty()
    }

    /// A member by name.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.etcd.members.iter().find(|member| member.name.as_str() == name)
    }
}
