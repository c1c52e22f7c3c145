//! What etcd does not see to before a learner starts and before it votes, and whether it votes by now.

use std::time::Duration;

use futures::{
    StreamExt as _,
    future::{join_all, ready, try_join},
    stream::FuturesUnordered,
};

use crate::{
    dispatch::action::On,
    etcd::{
        client::{Api, Trouble, endpoint_choice::ChosenEndpoint, member_names::Names},
        probe::{
            http_endpoints::{may_be_undecided, peer_answers, peer_list},
            status,
        },
    },
};
use quorate_domain::{
    base::id::EtcdId,
    etcd::probe::evidence::ListedMember,
    inventory::{Cluster, Member},
    rules::action::{ErrorKind, Failure},
};

/// How long a learner has to show what it holds. One that was sent a snapshot is silent, and has what the leader has.
const SHOWS: Duration = Duration::from_secs(2);
/// Between two questions meanwhile.
const AGAIN: Duration = Duration::from_millis(20);
/// How often it is compared with the leader while they go on: once has to fall between two writes.
const ROUNDS: usize = 25;
/// How long voters have to learn of it. One that lags for longer may not be the one that it asks.
const SPREADS: Duration = Duration::from_secs(20);
/// How long a leader has to settle the version of its cluster: it tries every 4 s.
const DECIDES: Duration = Duration::from_secs(15);

/// Waits until this voter names the version of its cluster. One that was just restored may lead and take writes for
/// seconds before that, and a joining etcd asks once: it ends with "incompatible with current running cluster".
pub(super) async fn await_version(cluster: &Cluster, voter: &str) {
    let Some(voter) = cluster.member(voter) else { return };
    let wait = async {
        while may_be_undecided(cluster, voter).await {
            tokio::time::sleep(AGAIN).await;
        }
    };
    tokio::time::timeout(DECIDES, Box::pin(wait)).await.ok();
}

/// Waits until every voter that answers lists it. An add needs only a majority, and a joining etcd asks the first of
/// its peers for the list: where that one lags, it ends with "member count is unequal".
pub(super) async fn await_known(
    cluster: &Cluster,
    names: &Names,
    members: &[ListedMember],
    id: EtcdId,
) {
    let voters = members.iter().filter(|one| !one.learner);
    let voters = voters.filter_map(|one| cluster.member(names.of(one).as_str()));
    let waits = voters.map(async |voter| {
        while own_list(cluster, voter).await.is_some_and(|list| list.iter().all(|one| one.id != id))
        {
            tokio::time::sleep(AGAIN).await;
        }
    });
    tokio::time::timeout(SPREADS, join_all(waits)).await.ok();
}

/// From either port: the one for peers may refuse us, and a new voter is silent to clients for seconds.
async fn own_list(cluster: &Cluster, member: &Member) -> Option<Vec<ListedMember>> {
    let client = async {
        let api = Api::connect(&cluster.etcd, &member.client, false, cluster.probe_timeout).await;
        api.ok()?.members().await.ok()
    };
    tokio::select! {
        Some(list) = Box::pin(peer_list(cluster, member)) => Some(list),
        Some(list) = Box::pin(client) => Some(list),
        else => None,
    }
}

/// The cluster and the list of another voter that has this one as a voter. It needs no quorum: a member that has served
/// lists only what is committed, and an id never becomes a learner again. A joiner itself is not believed, for until it
/// has the log it takes itself for a voter.
pub(super) async fn seen_promoted(
    cluster: &Cluster,
    id: EtcdId,
) -> Option<(EtcdId, Vec<ListedMember>)> {
    let asked = cluster.etcd.members.iter().map(|member| {
        Box::pin(async move {
            let status = status(cluster, &member.client, cluster.probe_timeout).await.ok()?;
            (!status.learner && status.member_id != id).then_some(())?;
            let list = own_list(cluster, member).await?;
            let votes = |id| list.iter().any(|one| one.id == id && !one.learner);
            (votes(id) && votes(status.member_id)).then_some((status.cluster_id, list))
        })
    });
    let asked: FuturesUnordered<_> = asked.collect();
    asked.filter_map(ready).next().await
}

/// Fails where it must not vote.
pub(super) async fn must_be_fit(
    on: On<'_>,
    voice: &mut ChosenEndpoint,
    learner: &ListedMember,
    what: &str,
) -> Result<(), Failure> {
    let name = voice.names.of(learner);
    must_lack_nothing(on, voice, name.as_str(), what).await?;
    // Asked last. etcd goes by how much it once had: as a voter that is down it may cost the quorum.
    if !runs(on.cluster, voice, learner).await {
        return Err(Failure::new(ErrorKind::NotInSync, format!("{what}: {name} does not respond")));
    }
    Ok(())
}

async fn must_lack_nothing(
    on: On<'_>,
    voice: &mut ChosenEndpoint,
    name: &str,
    what: &str,
) -> Result<(), Failure> {
    let Some(member) = on.cluster.member(name) else { return Ok(()) };
    let lacks =
        tokio::time::timeout(SHOWS, Box::pin(lacks(on.cluster, &mut voice.api, &member.client)))
            .await;
    let why = match lacks {
        Ok(Ok(true)) => None,
        Ok(Ok(false)) => return Ok(()),
        Ok(Err(trouble)) => Some(trouble.detail),
        Err(_) => Some(
            "the learner is unresponsive, which is normal after it receives a snapshot".to_owned(),
        ),
    };
    if let Some(why) = why {
        let run = on.call.run;
        tracing::info!(run.id = %run, member = name, why, "cannot check the learner's data before promotion");
        return Ok(());
    }
    let message = format!(
        "{what}: {name} has applied the whole Raft log but lacks writes that {} has. This can follow \
         --force-new-cluster on a member that had crashed, and every joining member will lack the same writes. Save a \
         snapshot of {0} and restore the cluster from it",
        voice.name
    );
    Err(Failure::new(ErrorKind::Conflict, message))
}

async fn lacks(cluster: &Cluster, leader: &mut Api, url: &str) -> Result<bool, Trouble> {
    let mut learner = Api::connect(&cluster.etcd, url, false, SHOWS).await?;
    let revision = leader.linearize().await?;
    let index = leader.status().await?.raft_index;
    loop {
        match learner.lacks(revision, index).await? {
            Some(true) => return Ok(true),
            Some(false) => break,
            None => tokio::time::sleep(AGAIN).await,
        }
    }
    // while clients write, its next revision hides the one that it lacks
    for _ in 0..ROUNDS {
        if wrote_less(&mut learner, leader).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether more entries of the log wrote nothing on the learner than on the leader. An entry adds one revision at most,
/// so their number, index less revision, never falls. In this order the learner's is read too low and the leader's too
/// high and later: a write in between can hide a difference, and never makes one.
async fn wrote_less(learner: &mut Api, leader: &mut Api) -> Result<bool, Trouble> {
    let applied = learner.status_as_user().await?.applied_index;
    let (own, theirs) = try_join(learner.status_as_user(), leader.status()).await?;
    let committed = leader.status().await?.raft_index;
    let unwritten = |index: u64, revision: i64| i128::from(index) - i128::from(revision);
    Ok(committed >= applied
        && unwritten(applied, own.revision) > unwritten(committed, theirs.revision))
}

/// Whether a learner answers at either port: one that was sent a snapshot is silent to clients for seconds.
async fn runs(cluster: &Cluster, voice: &ChosenEndpoint, listed: &ListedMember) -> bool {
    let known = cluster.member(voice.names.of(listed).as_str());
    let peer = async {
        match known {
            Some(member) => peer_answers(cluster, member).await.is_ok(),
            None => false,
        }
    };
    tokio::select! {
        true = Box::pin(lives(cluster, voice, listed)) => true,
        true = Box::pin(peer) => true,
        else => false,
    }
}

/// Whether it answers as this member of this cluster, and sees a leader.
pub(super) async fn lives(
    cluster: &Cluster,
    voice: &ChosenEndpoint,
    listed: &ListedMember,
) -> bool {
    let known = cluster.member(voice.names.of(listed).as_str()).map(|member| &member.client);
    let Some(url) = known.or_else(|| listed.client_urls.first()) else { return false };
    status(cluster, url, cluster.probe_timeout).await.is_ok_and(|status| {
        let same = status.cluster_id == voice.status.cluster_id && status.member_id == listed.id;
        same && status.leader.is_some()
    })
}
