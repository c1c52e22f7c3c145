//! The actions that schema 1 plans can name. This table is frozen, so that a stored run always replays the same way.

use std::{sync::Arc, time::Duration};

use crate::rules::{
    action::{
        ActionSpec, ArgSpec, ArgType, Catalogue,
        ChangeScope::{self, Data, Membership, Nothing, OwnFiles, Service},
        OnResume::{self, Probe, Rerun},
    },
    expr::Type,
};

/// Name, effect, recovery after a crash, default timeout in seconds, and arguments.
#[rustfmt::skip]
const ACTIONS: [(&str, ChangeScope, OnResume, u64, &[&str]); 20] = [
    ("etcd.assess", Nothing, Rerun, 30, &[]),
    ("etcd.choose_survivor", Nothing, Rerun, 120, &["among"]),
    ("etcd.compare", Nothing, Rerun, 60, &["cluster_id", "ids", "members", "sentinel_on"]),
    ("etcd.snapshot", OwnFiles, Rerun, 600, &["member", "of"]),
    ("etcd.scratch_start", OwnFiles, Probe, 60, &["member"]),
    ("etcd.scratch_stop", OwnFiles, Rerun, 60, &["member"]),
    ("etcd.data_copy", OwnFiles, Rerun, 600, &["member", "to"]),
    ("etcd.data_out", Data, Probe, 60, &["member", "to"]),
    ("etcd.data_in", Data, Probe, 60, &["member", "from"]),
    ("etcd.restore", OwnFiles, Rerun, 600, &["member", "snapshot", "to", "bump"]),
    ("etcd.member_add_learner", Membership, Probe, 60, &["member"]),
    ("etcd.member_promote", Membership, Probe, 60, &["id"]),
    ("etcd.member_remove", Membership, Probe, 60, &["id"]),
    ("host.file.free_space", Nothing, Rerun, 30, &["member"]),
    ("host.service.start", Service, Probe, 60, &["member"]),
    ("host.service.stop", Service, Probe, 90, &["member"]),
    ("host.service.mask", Service, Rerun, 60, &["member"]),
    ("host.service.unmask", Service, Rerun, 60, &["member"]),
    ("host.service.set_args", Service, Rerun, 60, &["member", "args"]),
    ("host.service.reset_args", Service, Rerun, 60, &["member"]),
];

pub(super) fn catalogue() -> Catalogue {
    let specs = ACTIONS.map(|(name, changes, on_resume, seconds, args)| {
        let fences = ["etcd.data_out", "host.service.stop", "host.service.mask"].contains(&name);
        let spec = ActionSpec {
            args: args.iter().copied().map(argument_spec).collect(),
            output: Type::Any,
            timeout: Duration::from_secs(seconds),
            fences,
            takes_member_out_of_service: fences || name == "etcd.data_in",
            returns_member_to_service: name == "host.service.start",
            selects_survivor: name == "etcd.choose_survivor",
            builds_cluster: name == "etcd.restore",
            promotes: name == "etcd.member_promote",
            has_no_rollback: name == "etcd.member_remove",
            ..ActionSpec::new(name, changes, on_resume, "")
        };
        (name, spec)
    });
    Arc::new(specs.into())
}

fn argument_spec(name: &'static str) -> ArgSpec {
    let ty = match name {
        "member" => ArgType::Member,
        "id" => ArgType::Id,
        "to" | "from" => ArgType::Place,
        "snapshot" => ArgType::Path,
        _ => ArgType::Any,
    };
    ArgSpec { name, ty, required: name == "member", help: "" }
}
