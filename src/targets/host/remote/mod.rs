//! Hosts that are elsewhere.
//!
//! What reads or changes a host runs *on* it: here, or in `quorate agent` there, which is the same code
//! behind its standard input and output. Whoever has a question for a host asks it by `ask` and need not
//! know which. There is a closed list of questions; nothing of them is a command for a shell.

mod addresses;
pub mod briefing;
pub(crate) mod features;
pub mod frame;
mod limits;
mod link;
mod open;
pub mod push;
mod refusal;

use std::{fs, future::Future, path::PathBuf, sync::OnceLock, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

pub(crate) use self::link::Unanswered;
pub use self::{addresses::addresses, limits::Limits};
use crate::dispatch::deadline::UnderWay;
use quorate_domain::{
    base::id::{HostName, MemberName},
    inventory::{Cluster, Transport},
    rules::action::{ErrorKind, Failure},
};

/// Something that is asked of a host, or done there.
///
/// *Guarantees*: it needs nothing but the entry of the inventory and its own host.
pub(crate) trait Question: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Its name on the way to an agent.
    const NAME: &'static str;
    /// Whether it changes something: then its answer comes when all that it started has ended.
    const ACTS: bool = false;
    /// What comes back.
    type Answer: Serialize + DeserializeOwned + Send;

    /// The members whose places and processes it touches there.
    fn members(&self) -> Vec<MemberName>;

    /// The services beside members that it touches there, by host and name; `None`: it is about etcd.
    fn services(&self) -> Option<Vec<(HostName, String)>> {
        None
    }

    /// The programs that it runs there beside etcd's and its members' own.
    fn programs(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    /// The settings of etcd that it gives a member.
    fn settings(&self) -> Vec<String> {
        Vec::new()
    }

    /// The [`features`] that an agent needs for it, besides its name.
    fn features(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether only the current leader may send it.
    fn mutates(&self) -> bool {
        Self::ACTS
    }

    /// Answers it for this machine.
    fn answer(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> impl Future<Output = Result<Self::Answer, Failure>> + Send;
}

/// How often a question is put whose answer is lost: connections end by chance, not again and again.
const TRIES: u8 = 3;

/// Asks a host, wherever it is. Only for what may be asked twice.
pub(crate) async fn ask<Q: Question>(
    cluster: &Cluster,
    host: &HostName,
    question: Q,
    limit: Duration,
) -> Result<Q::Answer, Failure> {
    reach(cluster, host, question, limit).await.map_err(Unanswered::into_failure)
}

/// The same, where it matters whether the host could be asked at all.
pub(crate) async fn reach<Q: Question>(
    cluster: &Cluster,
    host: &HostName,
    question: Q,
    limit: Duration,
) -> Result<Q::Answer, Unanswered> {
    if elsewhere(cluster, host).is_none() {
        return question.answer(cluster, limit).await.map_err(Unanswered::Failed);
    }
    for _ in 1..TRIES {
        match send(cluster, host, &question, limit).await {
            Err(Unanswered::Lost(_, under_way)) => UnderWay::settle(under_way),
            answer => return answer,
        }
    }
    send(cluster, host, &question, limit).await
}

/// Has a connection to the agent of a host ready, if there can be one.
pub(crate) async fn connect(cluster: &Cluster, host: &HostName) {
    if let Some(way) = elsewhere(cluster, host) {
        link::to(way).open().await.ok();
    }
}

/// Fails where a host could not be entered anew.
pub(crate) async fn would_connect(cluster: &Cluster, host: &HostName) -> Result<(), Failure> {
    let Some(way) = elsewhere(cluster, host) else { return Ok(()) };
    // a login may take long, and an examination has a limit of its own
    link::to(way).would_open(cluster.probe_timeout * 2 + Duration::from_secs(20)).await
}

/// Fails if the agent of a host lacks one of these features.
pub(crate) async fn require_features(
    cluster: &Cluster,
    host: &HostName,
    features: impl IntoIterator<Item = String>,
) -> Result<(), Failure> {
    let Some(way) = elsewhere(cluster, host) else { return Ok(()) };
    link::to(way).open().await?.require(features)
}

/// A machine that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Machine {
    /// What identifies its system: those that were made from one image may share it.
    pub(crate) id: Uuid,
    /// Another one after each boot, and on each machine.
    pub(crate) boot: Uuid,
}

impl Machine {
    fn of(id: &str, boot: &str) -> Option<Self> {
        Some(Self {
            id: Uuid::parse_str(id).ok()?,
            boot: Uuid::parse_str(boot).unwrap_or_default(),
        })
    }
}

/// The machine that a host is; `None` where that is not known.
pub(crate) fn machine(cluster: &Cluster, host: &HostName) -> Option<Machine> {
    static HERE: OnceLock<Option<Machine>> = OnceLock::new();
    match elsewhere(cluster, host) {
        Some(way) => link::to(way).machine(),
        None => *HERE.get_or_init(|| Machine::of(&machine_id(), &boot_id())),
    }
}

/// Connects to a host within the probe timeout, and returns the machine that answered.
pub(crate) async fn identify(
    cluster: &Cluster,
    host: &HostName,
) -> Result<Option<Machine>, Failure> {
    let Some(way) = elsewhere(cluster, host) else { return Ok(machine(cluster, host)) };
    let open = link::to(way).open_within(cluster.probe_timeout).await;
    Ok(open.map_err(|failed| failed.on(host).into_failure().before_any_change())?.machine)
}

/// What tells this boot of this machine from all others.
pub(crate) fn boot_id() -> String {
    let read = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    read.unwrap_or_default().trim().to_owned()
}

/// What identifies the system of this machine; empty where it has no name.
pub(crate) fn machine_id() -> String {
    fs::read_to_string("/etc/machine-id").unwrap_or_default().trim().to_owned()
}

/// The way to the agent of a host; `None` where the host is this machine.
pub(crate) fn elsewhere<'c>(cluster: &'c Cluster, host: &HostName) -> Option<&'c Transport> {
    let way = &cluster.hosts.get(host)?.transport;
    (*way != Transport::Local).then_some(way)
}

/// Asks the agent of a host.
pub(crate) async fn send<Q: Question>(
    cluster: &Cluster,
    host: &HostName,
    question: &Q,
    limit: Duration,
) -> Result<Q::Answer, Unanswered> {
    let Some(way) = elsewhere(cluster, host) else {
        let message = format!("{host} has no agent");
        return Err(Unanswered::Unasked(Failure::new(ErrorKind::Invalid, message)));
    };
    let link = link::to(way);
    crate::epoch::while_leading(std::pin::pin!(link.ask(cluster, question, limit)))
        .await
        .map_err(|failed| failed.on(host))
}
