//! Members that have no service on a host, so that every service operation is refused.

use std::{collections::BTreeMap, future, time::Duration};

use super::{
    ReportedServiceState, ServiceOperation,
    platform::{Platform, ready},
};
use crate::dispatch::action::ActionFuture;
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

impl Platform for Uncontrolled {
    fn query_status<'a>(
        &'a self,
        member: &'a Member,
        _limit: Duration,
    ) -> ActionFuture<'a, ReportedServiceState> {
        if self.has_agent { ready(ReportedServiceState::Nothing) } else { self.refuse(member) }
    }

    fn start<'a>(
        &'a self,
        member: &'a Member,
        _args: &'a BTreeMap<String, String>,
        _limit: Duration,
    ) -> ActionFuture<'a, ()> {
        self.refuse(member)
    }

    fn stop<'a>(&'a self, member: &'a Member) -> ActionFuture<'a, bool> {
        self.refuse(member)
    }

    fn set_args<'a>(
        &'a self,
        member: &'a Member,
        _args: &'a BTreeMap<String, String>,
    ) -> ActionFuture<'a, bool> {
        self.refuse(member)
    }

    fn mask<'a>(
        &'a self,
        member: &'a Member,
        _masked: Option<bool>,
        _run: RunId,
    ) -> ActionFuture<'a, bool> {
        self.refuse(member)
    }

    fn unmask<'a>(&'a self, member: &'a Member, _masked: Option<bool>) -> ActionFuture<'a, bool> {
        self.refuse(member)
    }

    fn manual_command(&self, _verb: ServiceOperation) -> Option<String> {
        None
    }
}

impl Uncontrolled {
    fn refuse<'a, T: Send + 'a>(&self, member: &Member) -> ActionFuture<'a, T> {
        let message = format!("{} {}", member.name, self.reason);
        Box::pin(future::ready(Err(Failure::new(ErrorKind::Invalid, message).before_any_change())))
    }
}
