//! A `StatefulSet` member, as seen from the helper pod on its volume.
//!
//! With access only to the volume, quorate can test the database lock, but cannot start or stop the pod. The actions in
//! `kubernetes::statefulset` do that, through the API server.

use std::{collections::BTreeMap, future, time::Duration};

use super::{
    ReportedServiceState, ServiceOperation,
    platform::{Platform, ready},
};
use crate::dispatch::action::ActionFuture;
use quorate_domain::{
    base::id::RunId,
    inventory::{Member, StatefulSet},
    rules::action::{ErrorKind, Failure},
};

impl Platform for StatefulSet {
    fn query_status<'a>(
        &'a self,
        _member: &'a Member,
        _limit: Duration,
    ) -> ActionFuture<'a, ReportedServiceState> {
        ready(ReportedServiceState::Nothing)
    }

    fn start<'a>(
        &'a self,
        member: &'a Member,
        _args: &'a BTreeMap<String, String>,
        _limit: Duration,
    ) -> ActionFuture<'a, ()> {
        unsupported(member)
    }

    fn stop<'a>(&'a self, member: &'a Member) -> ActionFuture<'a, bool> {
        unsupported(member)
    }

    fn set_args<'a>(
        &'a self,
        member: &'a Member,
        _args: &'a BTreeMap<String, String>,
    ) -> ActionFuture<'a, bool> {
        unsupported(member)
    }

    fn mask<'a>(
        &'a self,
        member: &'a Member,
        _masked: Option<bool>,
        _run: RunId,
    ) -> ActionFuture<'a, bool> {
        unsupported(member)
    }

    fn unmask<'a>(&'a self, member: &'a Member, _masked: Option<bool>) -> ActionFuture<'a, bool> {
        unsupported(member)
    }

    fn manual_command(&self, _verb: ServiceOperation) -> Option<String> {
        None
    }
}

fn unsupported<'a, T: Send + 'a>(member: &Member) -> ActionFuture<'a, T> {
    let message =
        format!("{} is a StatefulSet pod, so host service actions do not apply to it", member.name);
    Box::pin(future::ready(Err(Failure::new(ErrorKind::Invalid, message).before_any_change())))
}
