//! Manages a run's claim on a cluster, which is a file beside each member's data.
//!
//! Every server that repairs a cluster uses the same data directories, whatever its store. The claims therefore let
//! independent quorate servers agree on which run is active.

use std::{fs, sync::atomic::Ordering, time::Duration};

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::{
    clock::now,
    dispatch::deadline,
    host::{
        questions::find_member,
        remote::{HostRequest, request_on_host},
        storage::{
            claim::{self, ClaimOutcome},
            files::blocking_read_with_timeout,
            paths::MemberRunPaths,
        },
    },
    kubernetes::statefulset::lease,
};
use quorate_domain::{
    base::id::{HostName, MemberName, RunId},
    etcd::recovery::claim::Claim,
    inventory::{Cluster, Member},
    rules::{
        action::{Call, ErrorKind, Failure},
        expr::Value,
    },
};

/// A new claim for a run of this process.
fn new_claim(run: RunId) -> Claim {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let by = format!("quorate on {} (process {})", host.trim(), std::process::id());
    Claim { run, by, since: now(), since_renewal: Duration::ZERO }
}

/// The agent request that reads, takes, renews or releases the claim beside one member's data.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ClaimRequest {
    member: MemberName,
    work: ClaimOperation,
}

#[derive(Debug, Serialize, Deserialize)]
enum ClaimOperation {
    Read,
    Take(Claim),
    Renew(Claim),
    /// Releases this run's claim.
    GiveBack(RunId),
}

/// The answer to a `ClaimRequest`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ClaimResponse {
    /// The current claim, if any.
    Claim(Option<Claim>),
    /// The result of taking the claim.
    Taken(ClaimOutcome),
    /// True if a claim was released. False if there was none to release, and after a renewal.
    Given(bool),
}

impl HostRequest for ClaimRequest {
    const NAME: &'static str = "claim";
    type Answer = ClaimResponse;

    fn requires_leadership(&self) -> bool {
        !matches!(self.work, ClaimOperation::Read)
    }

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<ClaimResponse, Failure> {
        let member = find_member(cluster, &self.member)?;
        let run = match &self.work {
            ClaimOperation::Read => RunId(uuid::Uuid::nil()),
            ClaimOperation::Take(claim) | ClaimOperation::Renew(claim) => claim.run,
            ClaimOperation::GiveBack(run) => *run,
        };
        let paths = MemberRunPaths::new(cluster, member, run);
        let done = blocking_read_with_timeout(&member.data_dir, limit, move |given_up| match self
            .work
        {
            ClaimOperation::Read => claim::read(&paths).map(ClaimResponse::Claim),
            ClaimOperation::Take(own) => {
                let taken = claim::acquire(&paths, &own)?;
                if taken == ClaimOutcome::Anew && given_up.load(Ordering::Relaxed) {
                    claim::release(&paths, run)?; // The request has timed out, so its run may have ended.
                }
                Ok(ClaimResponse::Taken(taken))
            }
            ClaimOperation::Renew(own) => {
                claim::renew(&paths, &own).map(|()| ClaimResponse::Given(false))
            }
            ClaimOperation::GiveBack(run) => claim::release(&paths, run).map(ClaimResponse::Given),
        });
        // Run detached, so that a hung disk on this member cannot block the repair. The claim files on the other
        // members still keep other runs out.
        deadline::run_detached(done).await
    }
}

async fn send_claim_request(
    cluster: &Cluster,
    member: &Member,
    work: ClaimOperation,
) -> Result<ClaimResponse, Failure> {
    let about = ClaimRequest { member: member.name.clone(), work };
    request_on_host(cluster, &member.host, about, cluster.probe_timeout).await
}

/// The existing claims, one per run.
pub(crate) async fn read(cluster: &Cluster) -> Vec<Claim> {
    read_with_host_timeouts(cluster, &|_| cluster.probe_timeout).await
}

/// Like `read`, with a timeout for each host.
pub(super) async fn read_with_host_timeouts(
    cluster: &Cluster,
    limit: &impl Fn(&HostName) -> Duration,
) -> Vec<Claim> {
    if cluster.hosting_cluster.is_some() {
        let read =
            tokio::time::timeout(cluster.probe_timeout, Box::pin(lease::read_claim(cluster)));
        return read.await.ok().flatten().into_iter().collect();
    }
    let asked = cluster.etcd.hosted_members().iter().map(|member| {
        let about = ClaimRequest { member: member.name.clone(), work: ClaimOperation::Read };
        request_on_host(cluster, &member.host, about, limit(&member.host))
    });
    let mut all: Vec<Claim> = Vec::new();
    for found in join_all(asked).await.into_iter().flatten() {
        let ClaimResponse::Claim(Some(found)) = found else { continue };
        match all.iter_mut().find(|known| known.run == found.run) {
            Some(known) if known.since_renewal <= found.since_renewal => {}
            Some(known) => *known = found,
            None => all.push(found),
        }
    }
    all
}

/// Fails if another run has an active claim on the cluster.
pub(crate) async fn ensure_no_foreign_claim(cluster: &Cluster, call: &Call) -> Result<(), Failure> {
    let others = read(cluster).await.into_iter();
    let mut others =
        others.filter(|claim| call.is_blocked_by_claim(claim.run) && claim.is_in_force());
    others.next().map_or(Ok(()), |claim| Err(claim::claim_conflict_failure(&claim)))
}

/// Writes this run's claim file on every member that has data, and returns whether any claim is now held. All quorate
/// servers go through the members in the order of their peer URLs, so that one of several simultaneous runs succeeds.
pub(crate) async fn acquire_on_all_members(
    cluster: &Cluster,
    call: &Call,
) -> Result<bool, Failure> {
    let run = call.run;
    if cluster.hosting_cluster.is_some() {
        return lease::acquire_claim(cluster, call, &new_claim(run)).await.map(|()| true);
    }
    let mut members: Vec<&Member> = cluster.etcd.hosted_members().iter().collect();
    members.sort_by(|a, b| a.peer.cmp(&b.peer));
    let given_up = call.args.get("given_up").and_then(Value::as_list).unwrap_or_default();
    let is_given_up =
        |member: &Member| given_up.iter().any(|name| name.as_str() == Some(member.name.as_str()));
    let (mut new, mut silent, mut stands, mut untold) = (Vec::new(), Vec::new(), false, None);
    for member in members {
        match acquire_on_member(cluster, member, call).await {
            Ok(ClaimResponse::Taken(ClaimOutcome::Anew)) => new.push(member),
            Ok(ClaimResponse::Taken(ClaimOutcome::Before)) => stands = true,
            Ok(_) => {}
            Err(failure) if failure.kind == ErrorKind::Conflict => {
                if !stands {
                    new.extend(silent); // A member whose answer was lost may still have been claimed.
                }
                release_on_members(cluster, &new, run).await;
                return Err(failure);
            }
            Err(failure) => {
                silent.push(member);
                untold = (!is_given_up(member)).then_some(failure).or(untold);
            }
        }
    }
    match untold {
        Some(failure) if new.is_empty() && !stands => Err(failure),
        Some(_) | None => Ok(stands || !new.is_empty()),
    }
}

/// Writes this run's claim file on one member, replacing one left by a finished run of this server.
async fn acquire_on_member(
    cluster: &Cluster,
    member: &Member,
    call: &Call,
) -> Result<ClaimResponse, Failure> {
    let take = || send_claim_request(cluster, member, ClaimOperation::Take(new_claim(call.run)));
    let refusal = match take().await {
        Err(failure) if failure.kind == ErrorKind::Conflict => failure,
        taken => return taken,
    };
    match send_claim_request(cluster, member, ClaimOperation::Read).await {
        Ok(ClaimResponse::Claim(Some(found))) if !call.is_blocked_by_claim(found.run) => {
            send_claim_request(cluster, member, ClaimOperation::GiveBack(found.run)).await?;
            take().await
        }
        Ok(ClaimResponse::Claim(None)) => take().await,
        Ok(_) | Err(_) => Err(refusal),
    }
}

/// The locations of the claims, for display.
pub(crate) fn claim_file_locations(cluster: &Cluster, run: RunId) -> Vec<String> {
    if cluster.hosting_cluster.is_some() {
        return vec![lease::lease_display_name(cluster)];
    }
    let paths = cluster
        .etcd
        .hosted_members()
        .iter()
        .map(|member| MemberRunPaths::new(cluster, member, run));
    let mut files: Vec<_> =
        paths.map(|paths| claim::claim_file_path(&paths).display().to_string()).collect();
    files.dedup();
    files
}

/// Renews a run's claim, to show that the run is still active.
pub(crate) async fn renew(cluster: &Cluster, run: RunId) {
    if cluster.hosting_cluster.is_some() {
        return drop(lease::renew_claim(cluster, run).await); // A failure is retried at the next probe.
    }
    let members = cluster.etcd.hosted_members().iter();
    let renewed = members
        .map(|member| send_claim_request(cluster, member, ClaimOperation::Renew(new_claim(run))));
    join_all(renewed).await;
}

/// Removes a run's claim files, and returns whether there were any. A claim on an unreachable host stays, and expires
/// because it is no longer renewed.
pub(crate) async fn release_claim(cluster: &Cluster, run: RunId) -> bool {
    if cluster.hosting_cluster.is_some() {
        return lease::release_claim(cluster, run).await.unwrap_or(false);
    }
    let all: Vec<&Member> = cluster.etcd.hosted_members().iter().collect();
    release_on_members(cluster, &all, run).await
}

async fn release_on_members(cluster: &Cluster, members: &[&Member], run: RunId) -> bool {
    let given = members
        .iter()
        .map(|member| send_claim_request(cluster, member, ClaimOperation::GiveBack(run)));
    join_all(given)
        .await
        .into_iter()
        .flatten()
        .any(|found| matches!(found, ClaimResponse::Given(true)))
}
