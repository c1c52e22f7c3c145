//! A member that quorate reaches only through etcd's API, so that every service operation is refused.

use std::{collections::BTreeMap, future, time::Duration};

use super::{ReportedServiceState, ServiceOperation, platform::Platform};
use crate::dispatch::action::ActionFuture;
use quorate_domain::{
    base::id::RunId,
    inventory::Member,
    rules::action::{ErrorKind, Failure},
};

/// The platform of `Service::External`.
pub(super) struct External;

impl Platform for External {
    fn query_status<'a>(
        &'a self,
        member: &'a Member,
        _limit: Duration,
    ) -> ActionFuture<'a, ReportedServiceState> {
        refuse(member)
    }

    fn start<'a>(
        &'a self,
        member: &'a Member,
        _args: &'a BTreeMap<String, String>,
        _limit: Duration,
    ) -> ActionFuture<'a, ()> {
        refuse(member)
    }

    fn stop<'a>(&'a self, member: &'a Member) -> ActionFuture<'a, bool> {
        refuse(member)
    }

    fn set_args<'a>(
        &'a self,
        member: &'a Member,
        _args: &'a BTreeMap<String, String>,
    ) -> ActionFuture<'a, bool> {
        refuse(member)
    }

    fn mask<'a>(
        &'a self,
        member: &'a Member,
        _masked: Option<bool>,
        _run: RunId,
    ) -> ActionFuture<'a, bool> {
        refuse(member)
    }

    fn unmask<'a>(&'a self, member: &'a Member, _masked: Option<bool>) -> ActionFuture<'a, bool> {
        refuse(member)
    }

    fn manual_command(&self, _verb: ServiceOperation) -> Option<String> {
        None
    }
}

fn refuse<'a, T: Send + 'a>(member: &Member) -> ActionFuture<'a, T> {
    let message = format!("quorate reaches {} only through etcd's API", member.name);
    Box::pin(future::ready(Err(Failure::new(ErrorKind::Invalid, message).before_any_change())))
}
