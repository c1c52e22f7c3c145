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
        Box::new(assess::AssessCluster::new()),
        Box::new(claim::ClaimCluster::new()),
        Box::new(claim::UnclaimCluster::new()),
        Box::new(choose::ChooseSurvivor::new()),
        Box::new(compare::CompareMembers::new()),
        Box::new(divergence::CompareHashes::new()),
        Box::new(corruption::FindCorruptMember::new()),
        Box::new(diagnose::DiagnoseEtcd::new()),
        Box::new(snapshot::TakeSnapshot::new()),
        Box::new(scratch::ScratchStart::new()),
        Box::new(scratch::ScratchStop::new()),
        Box::new(backup::PruneBackups::new()),
        Box::new(backup::KeepBackup::new()),
        Box::new(backup::TakeBackup::new()),
        Box::new(save::SaveBackup::new()),
        Box::new(bucket::UploadBackup::new()),
        Box::new(bucket::DownloadBackup::new()),
        Box::new(rehearse::VerifySnapshot::new()),
        Box::new(rehearse::RunDrill::new()),
        Box::new(force::CheckMayForce::new()),
        Box::new(turn::MayStart::new()),
        Box::new(prepare::PrepareRestore::new()),
        Box::new(prepare::DiscardPreparedRestore::new()),
        Box::new(restore::RestoreSnapshot::new()),
        Box::new(membership::AddLearner::new()),
        Box::new(membership::PromoteLearner::new()),
        Box::new(membership::RemoveMember::new()),
        Box::new(key_usage::ReadKeyUsage::new()),
        Box::new(leader::MoveLeader::new()),
        Box::new(space::ReadDatabaseSpace::new()),
        Box::new(upkeep::CompactHistory::new()),
        Box::new(upkeep::Defragment::new()),
        Box::new(upkeep::DisarmAlarm::new()),
        Box::new(write::TryWrite::new()),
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
