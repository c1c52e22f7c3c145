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
pub(crate) use self::copies::keep_state::KEEP_STATE;
use self::copies::{
    backup, bucket, check, keep_state, list, load, rehearse, save, scratch, snapshot, trial,
};
use self::inspection::{assess, compare, corruption, diagnose, divergence, key_usage, space};
use crate::dispatch::action::{Action, ActionContext, optional_arg};
use quorate_domain::{
    inventory::Member,
    rules::action::{ArgSpec, ArgType},
};

/// All actions of this module.
pub(crate) fn all() -> Vec<Action> {
    vec![
        assess::action(),
        claim::claim_cluster_action(),
        claim::unclaim_cluster_action(),
        choose::action(),
        compare::action(),
        divergence::action(),
        corruption::action(),
        diagnose::action(),
        snapshot::action(),
        check::action(),
        scratch::scratch_start_action(),
        scratch::scratch_stop_action(),
        backup::prune_backups_action(),
        backup::keep_backup_action(),
        backup::take_backup_action(),
        list::action(),
        load::action(),
        trial::action(),
        keep_state::action(),
        save::action(),
        bucket::upload_backup_action(),
        bucket::download_backup_action(),
        rehearse::verify_snapshot_action(),
        rehearse::run_drill_action(),
        force::action(),
        turn::action(),
        prepare::prepare_restore_action(),
        prepare::discard_prepared_restore_action(),
        restore::action(),
        membership::add_learner_action(),
        membership::promote_learner_action(),
        membership::remove_member_action(),
        key_usage::action(),
        leader::action(),
        space::action(),
        upkeep::compact_history_action(),
        upkeep::defragment_action(),
        upkeep::disarm_alarm_action(),
        write::action(),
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
