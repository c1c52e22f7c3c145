//! `etcd.claim` and `etcd.unclaim`: the cluster is this run's, for every quorate there is.
//!
//! What changes something of a cluster is refused while another run has claimed it, whatever playbook it
//! belongs to; a claim of its own needs whoever destroys something.

use crate::{
    dispatch::action::{Action, Doing, On, done, optional},
    etcd::claims,
};
use quorate_domain::rules::{
    action::{ActionSpec, ArgType, Changes, Done, OnResume},
    expr::Value,
};

/// `etcd.claim`.
#[derive(Debug)]
pub(super) struct Claim(ActionSpec);

impl Claim {
    pub(super) fn new() -> Self {
        Self(ActionSpec {
            args: vec![optional(
                "given_up",
                ArgType::List(Box::new(ArgType::Text)),
                "Members that need not answer, also where no other one has data to write it beside.",
            )],
            undo: Some("etcd.unclaim"),
            ..ActionSpec::new(
                "etcd.claim",
                Changes::OwnFiles,
                OnResume::Rerun,
                "Writes beside the members' data that this run is at work; refused where another run is at work, also one of another quorate.",
            )
        })
    }
}

impl Action for Claim {
    fn spec(&self) -> &ActionSpec {
        &self.0
    }

    fn act<'a>(&'a self, on: On<'a>, _before: &'a Value) -> Doing<'a, Done> {
        Box::pin(async move { Ok(done(claims::take(on.cluster, on.call).await?)) })
    }

    fn commands(&self, on: On<'_>) -> Vec<String> {
        vec![format!("write {}", claims::files(on.cluster, on.call.run).join(" "))]
    }
}

/// `etcd.unclaim`.
#[derive(Debug)]
pub(super) struct Unclaim(ActionSpec);

impl Unclaim {
    pub(super) fn new() -> Self {
        Self(ActionSpec::new(
            "etcd.unclaim",
            Changes::OwnFiles,
            OnResume::Rerun,
            "Removes what `etcd.claim` of this run wrote.",
        ))
    }
}

impl Action for Unclaim {
    fn spec(&self) -> &ActionSpec {
        &self.0
    }

    fn act<'a>(&'a self, on: On<'a>, _before: &'a Value) -> Doing<'a, Done> {
        Box::pin(async move { Ok(done(claims::give_back(on.cluster, on.call.run).await)) })
    }

    fn commands(&self, on: On<'_>) -> Vec<String> {
        vec![format!("rm {}", claims::files(on.cluster, on.call.run).join(" "))]
    }
}
