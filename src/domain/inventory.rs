//! The inventory: the validated configuration of each cluster, built by `config`.
//!
//! `${member}` has already been substituted in each member's paths and command arguments.

pub mod address;
pub mod agents;
pub mod discovery;
pub mod platform;
mod policy;
pub mod power;
pub mod s3;
pub mod sample;
mod triggers;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

pub use self::policy::PolicyEntry;
pub use self::triggers::Triggers;
use super::{
    alert::labels::Matchers,
    base::{
        id::{ClusterName, HostName, MemberName, PlaybookName},
        small::SmallMap,
    },
    maintenance::Window,
    node::conditions::ConditionTable,
    rules::response::NodeLimit,
};

/// How much quorate may do to a cluster without approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum Mode {
    /// Probe and report decisions, but repair nothing.
    Observe,
    /// Prepare a repair and request approval for it.
    Propose,
    /// Repair without approval if the loss is within the budget and members are proven permanently lost. Otherwise
    /// request approval.
    Auto,
}

impl Mode {
    /// All modes, the most cautious first.
    pub const ALL: [Self; 3] = [Self::Observe, Self::Propose, Self::Auto];

    /// The name used in YAML, JSON and expressions.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// Parses a mode's name.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.label() == word)
    }
}

/// The data loss that is accepted without approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossBudget {
    /// A number of revisions, compared with the upper bound of the loss. Requires `etcd.write_rate_max`.
    Revisions(u64),
    /// The longest period of writes that may be lost.
    Window(Duration),
}

/// The limits on the nodes that quorate may cordon, taint, drain or delete without approval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DisruptionBudget {
    /// How many nodes may be out of service at once.
    pub nodes: NodeLimit,
    /// How many nodes of one zone may be out of service at once.
    pub per_zone: Option<NodeLimit>,
    /// How many nodes may be disrupted in an hour before the circuit breaker trips.
    pub per_hour: NodeLimit,
}

impl Default for DisruptionBudget {
    fn default() -> Self {
        Self { nodes: NodeLimit::Percent(10), per_zone: None, per_hour: NodeLimit::Percent(10) }
    }
}

/// The configuration of one cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The cluster's name.
    pub name: ClusterName,
    /// The matchers that select the cluster's alerts.
    pub matches: Matchers,
    /// User-defined labels for expressions and dashboards.
    pub labels: BTreeMap<String, String>,
    /// The etcd settings. There are no members if the entry has no `etcd` section.
    pub etcd: Etcd,
    /// The cluster's hosts, by name.
    pub hosts: SmallMap<HostName, Host>,
    /// Access to the cluster's Kubernetes API, if it has one.
    pub kubernetes: Option<Kubernetes>,
    /// The Kubernetes cluster that runs the etcd members as pods. This entry does not repair its nodes or API servers.
    pub hosting_cluster: Option<Kubernetes>,
    /// The namespace and name of every etcd `StatefulSet` in the inventory, if this entry has a Kubernetes API. Two
    /// kubeconfigs may lead to the same cluster, so the list includes those of all other entries.
    pub etcd_stateful_sets: Option<Arc<BTreeSet<(String, String)>>>,
    /// The management cluster that runs Cluster API and Argo CD, if it is a separate one.
    pub management: Option<Kubernetes>,
    /// The port on which the API server of each control plane listens, if it is configured.
    pub api_port: Option<u16>,
    /// How to reach the nodes that `hosts` does not list.
    pub node_template: Option<Box<Host>>,
    /// The power control of the nodes that do not take theirs from the template, by node name.
    pub node_power: BTreeMap<String, power::Power>,
    /// The changes to the default table of node conditions and their remedies.
    pub node_conditions: ConditionTable,
    /// The Prometheus that monitors the cluster.
    pub prometheus: Option<Endpoint>,
    /// The Alertmanager that handles the cluster's alerts.
    pub alertmanager: Option<Endpoint>,
    /// Whether alerts come only from polling `alertmanager`, with no route to the webhook.
    pub polls_alerts: bool,
    /// The global `control_targets`, as URLs or host:port. They are probed to detect whether quorate is
    /// network-isolated.
    pub control_targets: Vec<String>,
    /// How much quorate may do without approval.
    pub mode: Mode,
    /// The exceptions to `mode`, by playbook and node.
    pub policy: Vec<PolicyEntry>,
    /// What opens incidents.
    pub triggers: Triggers,
    /// The data loss that `auto` mode accepts. With `None`, any loss needs approval.
    pub loss_budget: Option<LossBudget>,
    /// The limits on disrupted nodes.
    pub disruption_budget: DisruptionBudget,
    /// The scheduled playbooks, each with its interval.
    pub schedule: Vec<(PlaybookName, Duration)>,
    /// The scheduled playbooks that may start only at certain times, each with those windows.
    pub schedule_windows: Vec<(PlaybookName, Vec<Window>)>,
    /// The maintenance windows, during which no repair starts.
    pub maintenance: Vec<Window>,
    /// The timeout of one probe.
    pub probe_timeout: Duration,
    /// The directory of the server's configuration file, at which a playbook's relative paths start.
    pub config_dir: PathBuf,
    /// The configured shard; see [`Cluster::shard`].
    pub shard: Option<String>,
}

/// The shard of clusters that do not configure one.
pub const DEFAULT_SHARD: &str = "main";

/// The credentials and address for a Kubernetes API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kubernetes {
    /// A kubeconfig file.
    Kubeconfig {
        /// The path of the kubeconfig.
        file: PathBuf,
        /// The context to use. `None` selects the current context.
        context: Option<String>,
    },
    /// The service account of the pod that quorate runs in.
    InCluster,
}

/// The connection settings for a Prometheus or Alertmanager API.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Base URL, without a trailing slash.
    pub url: String,
    /// The credentials that quorate sends.
    pub auth: Option<Credentials>,
    /// The `X-Scope-OrgID` header, for multi-tenant servers.
    pub tenant_id: Option<String>,
    /// The other instances of an Alertmanager HA set, in the same form as `url`.
    pub replicas: Vec<String>,
    /// A private CA and a client certificate. Without it, the system's CAs are trusted.
    pub tls: Option<Tls>,
    /// Prometheus only: the labels that select this cluster's series.
    pub selector: Option<Matchers>,
}

impl Endpoint {
    /// An endpoint without credentials or other settings.
    pub fn unauthenticated(url: impl Into<String>) -> Self {
        let (url, replicas) = (url.into(), Vec::new());
        Self { url, auth: None, tenant_id: None, replicas, tls: None, selector: None }
    }

    /// The base URLs of all instances.
    pub fn urls(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.url).chain(&self.replicas)
    }
}

/// The credentials for an [`Endpoint`]. The files are read for each request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Credentials {
    /// A file that contains a bearer token.
    Bearer(PathBuf),
    /// A user name and a file that contains the password.
    Basic(String, PathBuf),
}

/// A cluster's etcd settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Etcd {
    /// The listed members, in inventory order. Cells and actions also see those that were discovered: first those with
    /// a host, then the others.
    pub members: Vec<Member>,
    /// The directories and service of a discovered member, if the section has defaults for them. Agents do not need it.
    #[serde(skip)]
    pub member_template: Option<Box<discovery::MemberTemplate>>,
    /// How to find the members, if the entry has `etcd.endpoints`. Agents do not need it.
    #[serde(skip)]
    pub discovery: Option<Box<discovery::Discovery>>,
    /// Client certificates for the client and peer ports.
    pub tls: Option<Tls>,
    /// The etcd user, if RBAC is enabled.
    pub auth: Option<Auth>,
    /// The tools on the members' hosts.
    pub tools: EtcdToolPaths,
    /// The most revisions per second that clients can write, if the operator has declared a limit.
    pub write_rate_max: Option<u64>,
    /// Where data copies and snapshots are stored.
    pub backups: Backups,
    /// The risks that the operator has accepted, such as `restore_without_bump`.
    pub allow: Vec<String>,
}

impl Etcd {
    /// The settings of a cluster without an `etcd` section. It still has a backup directory, because hosts report the
    /// free space there.
    pub fn unconfigured() -> Self {
        Self {
            members: Vec::new(),
            member_template: None,
            discovery: None,
            tls: None,
            auth: None,
            tools: EtcdToolPaths::default(),
            write_rate_max: None,
            backups: Backups::defaults_for_dir("/var/lib/quorate"),
            allow: Vec::new(),
        }
    }

    /// The members that have a host or a pod. quorate reaches the others only through etcd's API.
    pub fn hosted_members(&self) -> &[Member] {
        &self.members[..self.members.partition_point(Member::has_host)]
    }

    /// The `StatefulSet` that runs the members, if there is one.
    pub fn stateful_set(&self) -> Option<&StatefulSet> {
        match &self.members.first()?.service {
            Service::StatefulSet(set) => Some(set),
            Service::Command(_)
            | Service::Systemd(_)
            | Service::StaticPod(_)
            | Service::External => None,
        }
    }
}

/// The configuration of one etcd member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// The member's name, which is also etcd's `--name`.
    pub name: MemberName,
    /// Client URL.
    pub client: String,
    /// The peer URL, which identifies the member in etcd's member list.
    pub peer: String,
    /// The metrics URL without `/metrics`, if the member has a separate metrics listener.
    pub metrics: Option<String>,
    /// Its `instance` label in Prometheus, if that is not the address of `client` or `metrics`. Agents do not need it.
    #[serde(skip)]
    pub instance: Option<String>,
    /// The host that the member runs on. Empty for [`Service::External`].
    pub host: HostName,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The WAL directory, if it is not `<data_dir>/member/wal`.
    pub wal_dir: Option<PathBuf>,
    /// How the member's process is started and stopped.
    pub service: Service,
    /// Whether the member is listed or was discovered. Agents do not need it.
    #[serde(skip)]
    pub origin: discovery::Origin,
}

impl Member {
    /// Whether the member has a host or a pod.
    pub fn has_host(&self) -> bool {
        !self.host.as_str().is_empty()
    }

    /// Whether `etcd.members` lists the member.
    pub fn is_listed(&self) -> bool {
        self.origin == discovery::Origin::Listed
    }

    /// The data directory, and the WAL directory if one is configured.
    pub fn dirs(&self) -> impl Iterator<Item = &Path> {
        std::iter::once(self.data_dir.as_path()).chain(self.wal_dir.as_deref())
    }
}

/// The mechanism that starts and stops a member's process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    /// Commands configured in the inventory.
    Command(Commands),
    /// A systemd unit.
    Systemd(SystemdUnit),
    /// A static pod, given by the path of its manifest.
    StaticPod(PathBuf),
    /// A `StatefulSet` pod with the same name as the member.
    StatefulSet(Box<StatefulSet>),
    /// Unknown, because quorate reaches the member only through etcd's API. It has no host and no data directory.
    External,
}

/// A `StatefulSet` that runs etcd.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatefulSet {
    /// The Kubernetes namespace.
    pub namespace: String,
    /// The name of the `StatefulSet`.
    pub name: String,
    /// The container that runs etcd. `None` selects the first one.
    pub container: Option<String>,
    /// The quorate image, which supplies the agent binary to the helper pods that access the volumes.
    pub agent_image: String,
}

impl StatefulSet {
    /// Parses the ordinal from a pod's name.
    pub fn ordinal(&self, pod: &str) -> Option<u32> {
        let number = pod.strip_prefix(&self.name)?.strip_prefix('-')?;
        number.parse().ok().filter(|ordinal: &u32| ordinal.to_string() == number)
    }
}

impl Service {
    /// The name of the deployment layout that uses this kind of service.
    pub fn layout(&self) -> &'static str {
        self.platform().layout
    }

    /// The settings that identify the process to a status probe: the status command, unit, manifest or `StatefulSet`.
    pub fn probe_identity(&self) -> Vec<String> {
        match self {
            Self::Command(commands) => commands.status.clone(),
            Self::Systemd(unit) => vec![unit.name.clone()],
            Self::StaticPod(manifest) => vec![manifest.display().to_string()],
            Self::StatefulSet(set) => vec![set.namespace.clone(), set.name.clone()],
            Self::External => Vec::new(),
        }
    }
}

/// A systemd unit on the member's host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SystemdUnit {
    /// The unit's name, including `.service`.
    pub name: String,
    /// How extra arguments are passed to etcd when the unit starts.
    pub args: ExtraArgsMethod,
}

/// How extra arguments are passed to etcd under systemd. The named files are never modified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExtraArgsMethod {
    /// A drop-in appends them to the unit's command line.
    DropIn,
    /// The extra arguments are passed as environment variables, on top of those in this environment file.
    EnvFile(PathBuf),
    /// They are passed in a copy of this etcd configuration file.
    ConfigFile(PathBuf),
}

/// The commands that control a member's process, each as an argv.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Commands {
    /// Starts the process. Extra arguments, such as `--initial-cluster-state=existing`, are appended.
    pub start: Vec<String>,
    /// Sends SIGTERM and returns when the process has exited.
    pub stop: Vec<String>,
    /// Prints the PID, or nothing if the process is not running.
    pub status: Vec<String>,
    /// Prevents the process from being started. Without this command, masking has no effect.
    pub mask: Option<Vec<String>>,
    /// Reverts `mask`.
    pub unmask: Option<Vec<String>>,
    /// Exits 0 if the service is masked and 1 if not. With systemd, test whether `systemctl is-enabled` prints
    /// `masked`. Without this command, quorate cannot detect a mask that an operator set, and may remove it along with
    /// its own.
    pub is_masked: Option<Vec<String>>,
}

/// The certificate files of a TLS client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tls {
    /// The CA that signed the server certificates.
    pub ca_file: PathBuf,
    /// The client certificate.
    pub cert_file: Option<PathBuf>,
    /// The client certificate's private key.
    pub key_file: Option<PathBuf>,
}

/// The credentials of an etcd RBAC user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Auth {
    /// User name.
    pub username: String,
    /// A file that holds the password.
    pub password_file: PathBuf,
}

/// The paths of the etcd binaries on the members' hosts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EtcdToolPaths {
    /// The path of `etcdutl`.
    pub etcdutl: PathBuf,
    /// The path of `etcd`, which is used to read scratch copies of a member's data.
    pub etcd: PathBuf,
    /// Whether `etcd` is a copy that the agent takes from the member's container. There is no `etcdutl` then, because
    /// kubeadm's image of etcd 3.5 lacks it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_image: bool,
}

impl EtcdToolPaths {
    /// The tools of hosts that have etcd only in the member's image. The copy is kept below `backups_dir`.
    pub fn from_image(backups_dir: &Path) -> Self {
        Self { etcd: backups_dir.join(".tools/etcd"), etcdutl: PathBuf::new(), is_from_image: true }
    }
}

/// The location and retention of data copies and snapshots.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Backups {
    /// Directory on the member's host. With `etcd.endpoints`, backups are in the server's directory of this name.
    pub dir: PathBuf,
    /// The free space that a repair needs in `dir`, as a multiple of the size of the member's data.
    pub min_free_factor: f64,
    /// The number of backups to keep per member, and of repairs whose old data is kept.
    pub keep: usize,
    /// The tiers that replace `keep` for backups. Agents receive them with each call.
    #[serde(skip)]
    pub tiers: Option<crate::etcd::retention::KeepTiers>,
    /// Older backups are deleted, except for the newest one.
    pub max_age: Option<Duration>,
    /// The bucket that backups are uploaded to. Only the server uses it, so it is not sent to agents.
    #[serde(skip)]
    pub s3: Option<Box<s3::S3>>,
    /// The directory of quorate's own store, if the backups are kept on the server, where they may share its disk.
    #[serde(skip)]
    pub journal_dir: Option<PathBuf>,
}

impl Backups {
    /// The defaults for `dir`: require space for one copy and one restored directory, and keep seven backups.
    pub fn defaults_for_dir(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            min_free_factor: 2.0,
            keep: 7,
            tiers: None,
            max_age: None,
            s3: None,
            journal_dir: None,
        }
    }
}

/// The configuration of one host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Host {
    /// The host's address. A `local` host may have none.
    pub address: Option<String>,
    /// The `spec.providerID` of the host's Kubernetes node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
    /// The host's availability zone.
    pub zone: Option<String>,
    /// Whether the host runs an API server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub control_plane: bool,
    /// How quorate connects to the host.
    pub transport: Transport,
    /// The services other than etcd, by the names that playbooks use.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, HostService>,
    /// How the host is switched off and on. Only the server uses it, so it is not sent to agents.
    #[serde(skip)]
    pub power: Option<Box<power::Power>>,
}

impl Host {
    /// A host with only a transport configured.
    pub fn with_transport(transport: Transport) -> Self {
        let services = BTreeMap::new();
        Self {
            address: None,
            provider_id: None,
            zone: None,
            control_plane: false,
            transport,
            services,
            power: None,
        }
    }
}

/// A service on a host, other than etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostService {
    /// The name of a systemd unit, including `.service`.
    Unit(String),
    /// The manifest path of a static pod.
    Pod(PathBuf),
}

/// How quorate connects to a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Transport {
    /// The host is the machine that quorate runs on.
    Local,
    /// A command whose standard input and output connect to `quorate agent` on the host.
    Agent(Vec<String>),
    /// A command prefix that runs a program on the host. quorate copies its own binary there if it is missing.
    Push(Vec<String>),
    /// A command that reaches an agent pod on the node through the API server and the kubelet.
    Pod(Vec<String>),
    /// The agent connects to the server.
    Inbound(Box<agents::InboundAgent>),
}

impl Transport {
    /// The transport of a host that has only power control, and is never connected to.
    pub const NONE: Self = Self::Agent(Vec::new());
}

impl Cluster {
    /// The shard whose leader manages this cluster.
    pub fn shard(&self) -> &str {
        self.shard.as_deref().unwrap_or(DEFAULT_SHARD)
    }

    /// An empty entry, such as for a cluster that has left the inventory. It matches no alerts and has nothing to probe.
    pub fn placeholder(name: ClusterName) -> Self {
        Self {
            name,
            matches: Matchers::none(),
            labels: BTreeMap::new(),
            hosts: SmallMap::new(),
            etcd: Etcd::unconfigured(),
            kubernetes: None,
            hosting_cluster: None,
            etcd_stateful_sets: None,
            config_dir: PathBuf::new(),
            management: None,
            api_port: None,
            shard: None,
            node_template: None,
            node_power: BTreeMap::new(),
            polls_alerts: false,
            node_conditions: ConditionTable::default(),
            prometheus: None,
            alertmanager: None,
            control_targets: Vec::new(),
            mode: Mode::Propose, // No repair starts without approval.
            policy: Vec::new(),
            triggers: Triggers::default(),
            loss_budget: None,
            disruption_budget: DisruptionBudget::default(),
            schedule: Vec::new(),
            schedule_windows: Vec::new(),
            maintenance: Vec::new(),
            probe_timeout: Duration::from_secs(1),
        }
    }

    /// Whether `triggers` lists `probes`.
    pub fn has_probe_trigger(&self) -> bool {
        self.triggers != Triggers::Alerts
    }

    /// Whether quorate watches this cluster's etcd.
    pub fn has_etcd(&self) -> bool {
        !self.etcd.members.is_empty() || self.etcd.discovery.is_some()
    }

    /// Whether a listed host, a node or the node template has power control.
    pub fn has_power(&self) -> bool {
        self.has_node_power() || self.hosts.values().any(|host| host.power.is_some())
    }

    /// Whether `kubernetes.nodes` gives any node power control.
    pub fn has_node_power(&self) -> bool {
        !self.node_power.is_empty()
            || self.node_template.as_ref().is_some_and(|host| host.power.is_some())
    }

    /// A member by name.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.etcd.members.iter().find(|member| member.name.as_str() == name)
    }
}
