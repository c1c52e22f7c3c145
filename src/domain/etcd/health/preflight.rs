//! The results of preflight checks, which show whether a repair could run.

use serde::{Deserialize, Serialize};

/// Something that a repair needs: a closed list, the label `what` of `quorate_capability_ok`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Capability {
    /// Its hosts can be reached, and their agents support what this server may request.
    Host,
    /// The hosts' clocks go as ours.
    Clock,
    /// Whether a member runs can be told.
    Service,
    /// `etcd` and `etcdutl` are there, new enough, and data can be moved.
    Tools,
    /// A member's data is where the inventory says.
    Data,
    /// There is a place for copies and snapshots, with room.
    Backups,
    /// Every member answers at its client port.
    Client,
    /// The cluster answers a linearizable read.
    Read,
    /// etcd's user may do what a repair does.
    Rights,
    /// No certificate ends soon.
    Certificates,
    /// The API lets quorate read nodes and their leases.
    Kubernetes,
    /// Prometheus has all members.
    Prometheus,
    /// The Alertmanager answers.
    Alertmanager,
    /// Alerts of the cluster find their way here.
    Alerts,
    /// The inventory fits the members that etcd lists, and what their hosts show.
    Inventory,
    /// The files are in force, and a response is among them.
    Rules,
}

impl Capability {
    /// All, in the order in which they are shown.
    pub const ALL: [Self; 16] = [
        Self::Host,
        Self::Clock,
        Self::Service,
        Self::Tools,
        Self::Data,
        Self::Backups,
        Self::Client,
        Self::Read,
        Self::Rights,
        Self::Certificates,
        Self::Kubernetes,
        Self::Prometheus,
        Self::Alertmanager,
        Self::Alerts,
        Self::Inventory,
        Self::Rules,
    ];

    /// The word in labels and JSON.
    pub fn label(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Clock => "clock",
            Self::Service => "service",
            Self::Tools => "tools",
            Self::Data => "data",
            Self::Backups => "backups",
            Self::Client => "client",
            Self::Read => "read",
            Self::Rights => "rights",
            Self::Certificates => "certificates",
            Self::Kubernetes => "kubernetes",
            Self::Prometheus => "prometheus",
            Self::Alertmanager => "alertmanager",
            Self::Alerts => "alerts",
            Self::Inventory => "inventory",
            Self::Rules => "rules",
        }
    }
}

/// What was found of one of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What was tried.
    pub what: Capability,
    /// On which host, member or API.
    pub of: String,
    /// Whether a repair can rely on it.
    pub ok: bool,
    /// What was seen; where it is not good, what to do.
    pub text: String,
}

impl Finding {
    /// What was found: `Err` says what is wrong and what to do.
    pub fn new(
        what: Capability,
        of: &(impl ToString + ?Sized),
        found: Result<String, String>,
    ) -> Self {
        let ok = found.is_ok();
        let text = found.unwrap_or_else(|wrong| wrong);
        Self { what, of: of.to_string(), ok, text }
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
    /// Whether a capability that matches `such` failed its check.
    pub fn lacks(&self, such: impl Fn(Capability) -> bool) -> bool {
        self.outcomes().any(|(what, ok)| !ok && such(what))
    }

    /// Each checked capability, and whether it passed.
    pub fn outcomes(&self) -> impl Iterator<Item = (Capability, bool)> {
        self.0.iter().map(|finding| (finding.what, finding.ok))
    }

    /// The findings, in the order of the checks.
    pub fn iter(&self) -> impl Iterator<Item = Finding> {
        self.0.iter().cloned()
    }
}
