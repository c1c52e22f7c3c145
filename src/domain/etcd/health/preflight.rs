//! The results of preflight checks, which show whether a repair could run.

use serde::{Deserialize, Serialize};

/// A prerequisite of a repair. The values are the label `what` of `quorate_capability_ok`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::EnumIter,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Capability {
    /// The hosts are reachable, and their agents support what this server may request.
    Host,
    /// The hosts' clocks agree with quorate's.
    Clock,
    /// The hosts can report whether a member is running.
    Service,
    /// `etcd` and `etcdutl` are installed and recent enough, and a repair could move the members' data aside.
    Tools,
    /// A member's data is where the inventory says.
    Data,
    /// The directory for copies and snapshots is usable and has enough disk space.
    Backups,
    /// Every member answers at its client port.
    Client,
    /// The cluster answers a linearizable read.
    Read,
    /// quorate's etcd user has the permissions that a repair needs.
    #[serde(rename = "rights")]
    #[strum(serialize = "rights")]
    Permissions,
    /// No certificate expires soon.
    Certificates,
    /// The API lets quorate read nodes and their leases.
    Kubernetes,
    /// Prometheus scrapes all members.
    Prometheus,
    /// The Alertmanager answers.
    Alertmanager,
    /// The cluster's alerts reach quorate.
    Alerts,
    /// The inventory matches etcd's member list and the hosts' reports.
    Inventory,
    /// The rule files are loaded and include a response.
    Rules,
    /// The hosts' power controllers answer, and belong to their hosts.
    Power,
}

impl Capability {
    /// The name used in metric labels and JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// The result of one preflight check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The capability that was checked.
    #[serde(rename = "what")]
    pub capability: Capability,
    /// The host, member or API that was checked.
    #[serde(rename = "of")]
    pub target: String,
    /// Whether the check passed.
    pub ok: bool,
    /// The result in words, with the remedy if the check failed.
    pub text: String,
}

impl Finding {
    /// Creates a finding. An `Err` gives the problem and its remedy.
    pub fn new(
        capability: Capability,
        target: &(impl ToString + ?Sized),
        result: Result<String, String>,
    ) -> Self {
        let ok = result.is_ok();
        let text = result.unwrap_or_else(|problem| problem);
        Self { capability, target: target.to_string(), ok, text }
    }
}

/// The findings of one `doctor` pass over a cluster.
#[derive(Clone, Debug)]
pub struct Findings(Box<[Finding]>);

impl From<&[Finding]> for Findings {
    fn from(found: &[Finding]) -> Self {
        Self(found.into())
    }
}

impl Findings {
    /// Whether a capability that matches `is_relevant` failed its check.
    pub fn any_failed(&self, is_relevant: impl Fn(Capability) -> bool) -> bool {
        self.outcomes().any(|(capability, ok)| !ok && is_relevant(capability))
    }

    /// Each checked capability, and whether it passed.
    pub fn outcomes(&self) -> impl Iterator<Item = (Capability, bool)> {
        self.0.iter().map(|finding| (finding.capability, finding.ok))
    }

    /// The findings, in the order of the checks.
    pub fn iter(&self) -> impl Iterator<Item = Finding> {
        self.0.iter().cloned()
    }
}
