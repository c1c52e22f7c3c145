//! The `wait_for` argument, with which an action refuses to disturb a member unless all voters are caught up.

use std::time::Instant;

use futures::future::join_all;

use super::upkeep::{CATCH_UP_POLL_INTERVAL, CATCH_UP_TIMEOUT};
use crate::{
    dispatch::action::{ActionContext, optional_arg},
    etcd::{client::endpoint_choice::connect_to_leader_or_voter, probe::fetch_member_status},
};
use quorate_domain::{
    base::text,
    etcd::probe::evidence::MemberStatus,
    rules::action::{ArgSpec, ArgType, ErrorKind, Failure},
};

pub(super) fn wait_for_arg() -> ArgSpec {
    let help = "With `voters`, the action fails unless every voter follows the leader and catches up within 10 \
        seconds. Defaults to `member`, which does not check the other voters.";
    optional_arg("wait_for", ArgType::Word(&["member", "voters"]), help)
}

/// Enforces `wait_for: voters`. Voters are recognised by their IDs, so two URLs that reach the same member count once.
pub(super) async fn ensure_voters_in_sync(on: ActionContext<'_>) -> Result<(), Failure> {
    if on.call.text("wait_for") != Some("voters") {
        return Ok(());
    }
    let cluster = on.cluster;
    let mut leader = connect_to_leader_or_voter(cluster, on.call).await?;
    let mut waiting = leader.members().await?;
    waiting.retain(|listed| !listed.learner);
    let is_in_sync = |status: &MemberStatus| {
        status.cluster_id == leader.status.cluster_id
            && status.leader.is_some()
            && status.applied_index >= leader.status.raft_index
    };
    let began = Instant::now();
    loop {
        let mut requests = Vec::new();
        for member in &cluster.etcd.members {
            requests.push(fetch_member_status(cluster, &member.client, cluster.probe_timeout));
        }
        for status in join_all(requests).await.into_iter().flatten().filter(is_in_sync) {
            waiting.retain(|listed| listed.id != status.member_id);
        }
        if waiting.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= CATCH_UP_TIMEOUT {
            let names = text::list(waiting.iter().map(|one| format!("{} ({})", one.name, one.id)));
            let message = format!(
                "these voters are down or behind the leader: {names}. Going on could cost the quorum. Run \
                 `quorate clusters {}` to see why, and try again when they are back",
                cluster.name
            );
            return Err(Failure::new(ErrorKind::NotInSync, message));
        }
        tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
    }
}
