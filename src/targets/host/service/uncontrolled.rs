//! Members that have no service on a host, so that every service operation is refused.

use std::{collections::BTreeMap, time::Duration};

use async_trait::async_trait;

use super::{ReportedServiceState, ServiceOperation, platform::Platform};

use quorate_domain::{
    base::id::RunId,
    inventory::Member,
    rules::action::{ErrorKind, Failure},
};

/// A platform on which host actions cannot control a member.
pub(super) struct Uncontrolled {
    /// Why not, as the rest of a sentence that starts with the member's name.
    reason: &'static str,
    /// Whether an agent runs beside the data. It reports no process, but can test the database lock.
    has_agent: bool,
}

/// A member that quorate reaches only through etcd's API.
pub(super) const EXTERNAL: Uncontrolled =
    Uncontrolled { reason: "is reached only through etcd's API", has_agent: false };

/// A `StatefulSet` member, as seen from the helper pod on its volume. The actions in `kubernetes::statefulset` start and
/// stop it, through the API server.
pub(super) const STATEFUL_SET: Uncontrolled = Uncontrolled {
    reason: "is a StatefulSet pod, so host service actions do not apply to it",
    has_agent: true,
};

#[async_trait]
impl Platform for Uncontrolled {
    async fn query_status(
        &self,
        member: &Member,
        _limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        if self.has_agent { Ok(ReportedServiceState::Nothing) } else { self.refuse(member) }
    }

    async fn start(
        &self,
        member: &Member,
        _args: &BTreeMap<String, String>,
        _limit: Duration,
    ) -> Result<(), Failure> {
        self.refuse(member)
    }

    async fn stop(&self, member: &Member) -> Result<bool, Failure> {
        self.refuse(member)
    }

    async fn set_args(
        &self,
        member: &Member,
        _args: &BTreeMap<String, String>,
    ) -> Result<bool, Failure> {
        self.refuse(member)
    }

    async fn mask(
        &self,
        member: &Member,
        _masked: Option<bool>,
        _run: RunId,
    ) -> Result<bool, Failure> {
        self.refuse(member)
    }

    async fn unmask(&self, member: &Member, _masked: Option<bool>) -> Result<bool, Failure> {
        self.refuse(member)
    }

    fn manual_command(&self, _verb: ServiceOperation) -> Option<String> {
        None
    }
}

impl Uncontrolled {
    fn refuse<T>(&self, member: &Member) -> Result<T, Failure> {
        let message = format!("{} {}", member.name, self.reason);
        Err(Failure::new(ErrorKind::Invalid, message).before_any_change())
    }
}
