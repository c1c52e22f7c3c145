//! The evidence that safety checks work with.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::ActionHistory;
use crate::{
    api_server::verdict::Judgement as Servers,
    base::id::EtcdId,
    etcd::{
        probe::{
            evidence::{DataState, Permanence},
            observation::Observation,
        },
        verdict::{Judgement, MemberState},
    },
    host::machines::Machines,
    inventory::Cluster,
    node::verdict::Judgement as Nodes,
    rules::{
        action::{Failure, Role},
        expr::Value,
    },
    run::state::Run,
};

/// Why a check does not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UnmetCheck {
    /// The evidence shows a danger. The message gives the cause and the next step.
    Violated(String),
    /// The evidence is inconclusive. Newer evidence may settle it.
    Unknown(String),
    /// A reading failed.
    Unreadable(Failure),
    /// The check needs a fresh probe of etcd.
    NeedsProbe,
    /// The check needs a fresh probe of the nodes.
    NeedsNodes,
    /// The check needs these readings.
    NeedsReadings(Vec<SafetyRead>),
}

impl UnmetCheck {
    pub(super) fn with_check_name(self, name: &str) -> Self {
        let named = |text: &str| format!("{} (safety check `{name}`)", text.trim_end_matches('.'));
        match self {
            Self::Violated(text) => Self::Violated(named(&text)),
            Self::Unknown(text) => Self::Unknown(named(&text)),
            Self::Unreadable(failure) => {
                Self::Unreadable(Failure { message: named(&failure.message), ..failure })
            }
            needs @ (Self::NeedsProbe | Self::NeedsNodes | Self::NeedsReadings(_)) => needs,
        }
    }
}

/// A read-only action that the engine performs for a check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SafetyRead {
    /// A member's service and data directory.
    Service(String),
    /// The last entry of a member's WAL.
    Wal(String),
    /// A member's free space, and whether a database of this size fits.
    Space(String, Option<i64>),
    /// The size of the live database.
    Database,
    /// A comparison of the voters of this cluster.
    Comparison(EtcdId),
    /// The voter whose hash differs from a majority, if any.
    Hashes,
    /// A host's power state and system UUID, from its controller.
    Power(String),
    /// Whether quorate or its database runs on a host.
    Protection(String),
}

impl SafetyRead {
    /// The role of the action that performs this read, and that action's arguments.
    pub(crate) fn role_and_args(&self) -> (Role, BTreeMap<String, Value>) {
        let member = |name: &str| ("member", Value::str(name));
        let (role, args) = match self {
            Self::Service(name) => (Role::ReadService, vec![member(name)]),
            Self::Wal(name) => (Role::ReadWal, vec![member(name)]),
            Self::Space(name, bytes) => {
                let database = bytes.map(|bytes| ("database", Value::Int(bytes)));
                (Role::ReadSpace, [member(name)].into_iter().chain(database).collect())
            }
            Self::Power(host) => (Role::ReadPower, vec![("host", Value::str(host.as_str()))]),
            Self::Protection(host) => {
                (Role::ReadProtection, vec![("host", Value::str(host.as_str()))])
            }
            Self::Database => (Role::ReadDatabase, Vec::new()),
            Self::Hashes => (Role::FindCorrupt, Vec::new()),
            Self::Comparison(id) => {
                (Role::Compare, vec![("cluster_id", Value::str(id.to_string()))])
            }
        };
        (role, args.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }
}

/// The results of readings.
pub(crate) type SafetyReadResults = BTreeMap<SafetyRead, Result<Json, Failure>>;

/// What a check is about: the arguments of its `require` step, or of the action that it protects.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckSubject {
    pub(super) member: Option<String>,
    pub(super) id: Option<EtcdId>,
    pub(super) node: Option<String>,
    pub(super) host: Option<String>,
    /// The size of the database that must fit, in bytes.
    pub(super) database: Option<i64>,
    /// Whether the step is marked `irreversible`.
    pub(super) is_irreversible: bool,
    /// Whether the step is about to act. False for a `require` step.
    pub(super) is_action: bool,
}

impl CheckSubject {
    pub(crate) fn from_args(args: &BTreeMap<String, Value>) -> Self {
        let text = |name: &str| args.get(name).and_then(Value::as_str);
        Self {
            member: text("member").map(str::to_owned),
            id: text("id").and_then(EtcdId::parse),
            node: text("node").map(str::to_owned),
            host: text("host").map(str::to_owned),
            is_action: false,
            database: args.get("database").and_then(Value::as_int),
            is_irreversible: false,
        }
    }
}

/// The input of a check.
#[derive(Debug)]
#[expect(
    clippy::option_option,
    reason = "a probe can be unrequested, or requested and without a result"
)]
pub(crate) struct SafetyCheckInput<'a> {
    pub(crate) run: &'a Run,
    pub(crate) history: &'a ActionHistory<'a>,
    pub(crate) cluster: &'a Cluster,
    pub(crate) subject: &'a CheckSubject,
    /// The fresh etcd probe. `None` if it has not been requested, `Some(None)` if it gave no result.
    pub(crate) probe: Option<Option<&'a Observation>>,
    /// The fresh probe of the nodes. `None` if it has not been requested, `Some(None)` if it gave no result.
    pub(crate) nodes: Option<Option<&'a Nodes>>,
    /// The API servers as last probed, together with the nodes.
    pub(crate) servers: Option<&'a Servers>,
    pub(crate) machines: Machines<'a>,
    pub(crate) readings: &'a SafetyReadResults,
}

impl<'a> SafetyCheckInput<'a> {
    /// The member that the check is about. The parser ensures that a check that needs one gets one.
    pub(super) fn subject_member(&self) -> &'a str {
        self.subject.member.as_deref().unwrap_or_default()
    }

    /// Whether the members' hosts can be read. Otherwise a check may rely only on etcd's API and on the run's own
    /// steps.
    pub(super) fn has_host_access(&self) -> bool {
        self.cluster.etcd.reaches_member_hosts()
    }

    /// An inconclusive result, with the command that shows what is missing.
    pub(super) fn inconclusive(&self, cause: &str) -> UnmetCheck {
        let (cause, cluster) = (cause.trim_end_matches('.'), &self.cluster.name);
        UnmetCheck::Unknown(format!(
            "{cause}. Run `quorate clusters {cluster}` to see every reading"
        ))
    }

    /// The command that attests a member.
    pub(super) fn attest_command(&self, member: &str) -> String {
        format!("`quorate attest {} {member} --gone --reason '…'`", self.cluster.name)
    }

    pub(super) fn observation(&self) -> Result<&'a Observation, UnmetCheck> {
        self.probe
            .ok_or(UnmetCheck::NeedsProbe)?
            .ok_or_else(|| self.inconclusive("The cluster could not be probed"))
    }

    /// The etcd verdict from a fresh probe. A member that the run itself has stopped is judged by its readings from
    /// before the stop, so that it does not look like a failure.
    pub(super) fn etcd_judgement(&self) -> Result<&'a Judgement, UnmetCheck> {
        Ok(&self.observation()?.judgement)
    }

    pub(super) fn member_state(&self, member: &str) -> Result<&'a MemberState, UnmetCheck> {
        let state = self.etcd_judgement()?.members.get(member);
        state.ok_or_else(|| {
            UnmetCheck::Violated(format!("{member} is not a known member. Check the name"))
        })
    }

    pub(super) fn voters(&self) -> Result<impl Iterator<Item = &'a str> + use<'a>, UnmetCheck> {
        Ok(self.etcd_judgement()?.voters.iter().map(crate::base::id::MemberName::as_str))
    }

    /// The voters, without those that were added to a cluster of one and have never started.
    pub(super) fn established_voters(&self) -> Result<Vec<&'a str>, UnmetCheck> {
        let unstarted = self.etcd_judgement()?.unstarted_voters();
        let is_established = |voter: &&str| unstarted.iter().all(|name| name.as_str() != *voter);
        Ok(self.voters()?.filter(is_established).collect())
    }

    pub(super) fn is_attested(&self, member: &str) -> Result<bool, UnmetCheck> {
        Ok(self.member_state(member)?.permanence == Some(Permanence::Attested))
    }

    pub(super) fn has_data(&self, member: &str) -> Result<bool, UnmetCheck> {
        Ok(self.member_state(member)?.data == Some(DataState::Present))
    }

    pub(super) fn is_reachable(&self, member: &str) -> Result<bool, UnmetCheck> {
        let hosts = &self.observation()?.evidence.hosts;
        Ok(hosts.get(&self.member_state(member)?.host).is_some_and(|host| host.reachable))
    }

    /// Whether a member's client port answers now, even if the run has taken it down.
    pub(super) fn client_port_responds(&self, member: &str) -> Result<bool, UnmetCheck> {
        let readings = self.observation()?.evidence.members.get(member);
        Ok(readings.is_some_and(|readings| readings.client.value().is_some()))
    }

    /// Requests several readings at once, so that they are taken in parallel.
    pub(super) fn prefetch(
        &self,
        reads: impl IntoIterator<Item = SafetyRead>,
    ) -> Result<(), UnmetCheck> {
        let missing: Vec<_> =
            reads.into_iter().filter(|read| !self.readings.contains_key(read)).collect();
        if missing.is_empty() { Ok(()) } else { Err(UnmetCheck::NeedsReadings(missing)) }
    }

    /// A reading, or why it failed.
    pub(super) fn try_read(
        &self,
        read: SafetyRead,
    ) -> Result<&'a Result<Json, Failure>, UnmetCheck> {
        self.readings.get(&read).ok_or_else(|| UnmetCheck::NeedsReadings(vec![read]))
    }

    /// A reading that the check cannot do without.
    pub(crate) fn read(&self, read: SafetyRead) -> Result<&'a Json, UnmetCheck> {
        self.try_read(read)?.as_ref().map_err(|failure| UnmetCheck::Unreadable(failure.clone()))
    }

    pub(super) fn service(&self, member: &str) -> Result<ServiceReading<'a>, UnmetCheck> {
        self.read(SafetyRead::Service(member.to_owned())).map(ServiceReading)
    }
}

/// The output of `host.service.look`, whose description defines every field. The less obvious ones:
///
/// - `answers`: etcd appears to listen on the peer port.
/// - `concealed`: a mask hides the settings of the unit.
/// - `forces`: where `--force-new-cluster` is set.
/// - `keys_of`, `lists`: the ID of the cluster that wrote the data, and the member IDs in that data.
/// - `left_by`: the earlier run that masked the service.
/// - `repointed`: why the service would use another directory than the inventory names.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServiceReading<'a>(pub(super) &'a Json);

impl<'a> ServiceReading<'a> {
    /// Whether a flag is known to be set.
    pub(super) fn has_flag(self, flag: &str) -> bool {
        self.0[flag] == true
    }

    pub(super) fn string_field(self, field: &str) -> Option<&'a str> {
        self.0[field].as_str()
    }

    pub(super) fn has_data(self) -> bool {
        self.string_field("data") == Some(DataState::Present.label())
    }

    /// Whether the member is known to have no data. False for a service that hangs, because its reading says nothing
    /// about its data.
    pub(super) fn is_known_without_data(self) -> bool {
        self.string_field("data").is_some() && !self.has_data()
    }

    /// Whether the service is masked. `None` if that is unknown, as with custom commands that lack `is_masked`.
    pub(super) fn is_masked(self) -> Option<bool> {
        self.0["masked"].as_bool()
    }
}
