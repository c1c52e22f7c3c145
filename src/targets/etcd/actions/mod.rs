//! The etcd actions, one file per family.

mod choose;
mod claim;
mod copies;
pub mod force;
mod in_sync;
mod inspection;
mod leader;
pub(crate) mod membership;
mod prepare;
mod restore;
pub mod turn;
mod upkeep;
mod write;

pub(crate) use self::choose::HashSnapshot;
pub(crate) use self::copies::backup::PRUNE_BACKUPS;
use self::copies::{backup, bucket, rehearse, save, scratch, snapshot};
use self::inspection::{assess, compare, corruption, diagnose, divergence, key_usage, space};
use crate::dispatch::action::{Action, ActionContext, optional_arg};
use quorate_domain::{
    inventory::Member,
    rules::action::{ArgSpec, ArgType},
};

/// All actions of this module.
pub(crate) fn all() -> Vec<Box<dyn Action>> {
    vec![
        Box::new(assess::AssessCluster),
        Box::new(claim::ClaimCluster),
        Box::new(claim::UnclaimCluster),
        Box::new(choose::ChooseSurvivor),
        Box::new(compare::CompareMembers),
        Box::new(divergence::CompareHashes),
        Box::new(corruption::FindCorruptMember),
        Box::new(diagnose::DiagnoseEtcd),
        Box::new(snapshot::TakeSnapshot),
        Box::new(scratch::ScratchStart),
        Box::new(scratch::ScratchStop),
        Box::new(backup::PruneBackups),
        Box::new(backup::KeepBackup),
        Box::new(backup::TakeBackup),
        Box::new(save::SaveBackup),
        Box::new(bucket::UploadBackup),
        Box::new(bucket::DownloadBackup),
        Box::new(rehearse::VerifySnapshot),
        Box::new(rehearse::RunDrill),
        Box::new(force::CheckMayForce),
        Box::new(turn::MayStart),
        Box::new(prepare::PrepareRestore),
        Box::new(prepare::DiscardPreparedRestore),
        Box::new(restore::RestoreSnapshot),
        Box::new(membership::AddLearner),
        Box::new(membership::PromoteLearner),
        Box::new(membership::RemoveMember),
        Box::new(key_usage::ReadKeyUsage),
        Box::new(leader::MoveLeader),
        Box::new(space::ReadDatabaseSpace),
        Box::new(upkeep::CompactHistory),
        Box::new(upkeep::Defragment),
        Box::new(upkeep::DisarmAlarm),
        Box::new(write::TryWrite),
    ]
}

/// The `peers` argument: a member's peer URLs.
fn peers_arg() -> ArgSpec {
    let help = "The member's peer URLs as etcd listed them, separated by commas. If empty, the URL in the inventory is \
        used.";
    optional_arg("peers", ArgType::Text, help)
}

/// A member's peer URLs: those in the `peers` argument, or else the one in the inventory. The argument holds the URLs
/// that etcd listed. They take precedence because the member is configured with them, and the inventory's may differ.
fn peer_urls_for<'a>(on: ActionContext<'a>, member: &'a Member) -> Vec<&'a str> {
    match on.call.text("peers").filter(|urls| !urls.is_empty()) {
        Some(urls) => urls.split(',').collect(),
        None => vec![&member.peer],
    }
}
