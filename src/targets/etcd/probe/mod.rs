//! Probes every member's client port, peer port, metrics, process and data directory, in parallel.
//!
//! A check that gets no answer gives an unknown reading, so the probe as a whole never fails. An unresponsive member
//! delays it by at most the probe timeout, or twice that if it names a leader and then does not answer a read. A
//! shallow probe may first wait an eighth of the timeout on a kept connection.

pub(crate) mod connections;
mod control_targets;
pub(crate) mod history;
pub(crate) mod http_endpoints;
pub(crate) mod metrics;
pub(crate) mod peer_connectivity;
pub(super) mod storage_metrics;
pub(crate) mod unresponsive;
mod voters;

use std::{
    collections::BTreeMap,
    future::Future,
    time::{Duration, Instant},
};

use futures::future::{join, join_all, join4};

use self::storage_metrics::read_from_prometheus;
use self::{
    connections::ProbeConnections,
    control_targets::probe_control_targets,
    http_endpoints::{ProbeHttpClients, fetch_metrics_view, fetch_peer_view},
    unresponsive::UnresponsiveSet,
    voters::ProbeClock,
};
use super::{claims, client::EtcdCallError};
use crate::{
    BRIEF_PROBE_TIMEOUT, Depth,
    host::{
        questions::{
            IsMasked, ProcessVerification, ReadBackupFreeSpace, ReadDataState, ReadLastExit,
            ReadProcess, ReadRevisions, VerifyProcessRequest,
        },
        remote::{HostRequest, machine_identity, remote_transport, request_on_host},
    },
    kubernetes::statefulset,
    monitoring::prometheus::{self, ScrapeTargets, matching::KnownMemberIds},
    net::{
        http::{self, RequestFailure},
        port_diagnosis,
    },
};
use quorate_domain::{
    base::{
        id::{HostName, MemberName},
        small::SmallMap,
    },
    etcd::probe::{
        evidence::{
            DataDirReading, DataState, EtcdEvidence, EvidenceByMember, HostEvidence,
            MemberEvidence, MemberStatus, MetricsView, PeerPortReading, Process,
        },
        reading::{Reading, ReadingValue, UnknownReadingCause},
    },
    inventory::{Cluster, Member},
    rules::action::Failure,
};

/// The shorter timeout that a `Depth::FailFast` probe uses for a host that timed out in the last full probe.
const FAIL_FAST_TIMEOUT: Duration = Duration::from_secs(1);

/// Probes the cluster once.
pub(crate) async fn probe_cluster(
    cluster: &Cluster,
    depth: Depth,
    silent: &UnresponsiveSet,
    connections: &ProbeConnections<'_>,
    now: ProbeClock<'_>,
) -> EtcdEvidence {
    let brief = (depth == Depth::Brief).then(|| with_brief_timeout(cluster));
    let cluster = brief.as_ref().unwrap_or(cluster);
    let limit = |host: &HostName| host_timeout(cluster, depth, silent.hosts.contains(host));
    let clients = ProbeHttpClients::for_cluster(cluster).await;
    let members = async {
        let looks = cluster.etcd.members.iter().map(|member| {
            let was_silent = silent.processes.get(&member.name).copied();
            let host =
                MemberProbeContext { cluster, member, limit: limit(&member.host), was_silent };
            probe_member(host, depth, &clients, connections, now)
        });
        let pods = statefulset::look::probe_member_pods(cluster, depth != Depth::Shallow);
        let (members, pods) = join(join_all(looks), pods).await;
        let mut members: EvidenceByMember = members.into_iter().collect();
        statefulset::look::merge_pod_readings(cluster, pods, &mut members).await;
        let (read, lists, metrics, ()) = join4(
            voters::read_voter_sets(cluster, &members, connections, now),
            Box::pin(voters::read_local_member_lists(cluster, &members, connections)),
            Box::pin(read_other_metrics(cluster, depth, &members, &clients)),
            keep_tokens_alive(cluster, &members, connections),
        )
        .await;
        (members, read, lists, metrics)
    };
    let up =
        join(probe_prometheus(cluster, depth, now), Box::pin(scraped_free_bytes(cluster, depth)));
    let claims = async {
        if depth == Depth::Shallow {
            Vec::new()
        } else {
            claims::read_with_host_timeouts(cluster, &limit).await
        }
    };
    let control = probe_control_targets(cluster, &clients.plain);
    let all = join4(members, up, control, join(free_bytes_by_host(cluster, &limit), claims)).await;
    let ((mut members, read, local_lists, mut client_metrics), up, control, (free, claims)) = all;
    let (up, disks) = up;
    assign_free_bytes(&mut members, disks);
    if let Some(up) = up {
        assign_up_readings(&mut members, &up);
        let mut lacking = lacking_metrics(cluster, depth, &members);
        lacking.retain(|(member, _)| client_metrics.get(&member.name).is_none());
        if let Some(targets) = up.value() {
            client_metrics.extend(Box::pin(read_from_prometheus(cluster, targets, &lacking)).await);
        }
    }
    let hosts = summarize_hosts(cluster, &members, &free).collect();
    let voters::ObservedVoterSets { voters, rivals, unread, refused } = read;
    EtcdEvidence {
        cluster: cluster.name.clone(),
        at: now(),
        control,
        members,
        hosts,
        certificates: Vec::new(),
        quorum_read: voters,
        read_error: unread,
        was_read_rejected: refused,
        split_reads: rivals,
        discovered: None,
        claims,
        local_lists,
        client_metrics,
        hashes: None,
    }
}

fn host_timeout(cluster: &Cluster, depth: Depth, was_unresponsive: bool) -> Duration {
    if depth == Depth::FailFast && was_unresponsive {
        cluster.probe_timeout.min(FAIL_FAST_TIMEOUT)
    } else {
        cluster.probe_timeout
    }
}

fn assign_free_bytes(
    members: &mut EvidenceByMember,
    disks: impl IntoIterator<Item = (MemberName, u64)>,
) {
    for (name, free) in disks {
        if let Some(readings) = members.get_mut(&name) {
            readings.scraped_free_bytes = Some(free);
        }
    }
}

fn with_brief_timeout(cluster: &Cluster) -> Cluster {
    Cluster { probe_timeout: cluster.probe_timeout.min(BRIEF_PROBE_TIMEOUT), ..cluster.clone() }
}

/// The serving members whose metrics a full probe did not get at their `metrics` URL. Empty for other probes.
fn lacking_metrics<'a>(
    cluster: &'a Cluster,
    depth: Depth,
    members: &'a EvidenceByMember,
) -> Vec<(&'a Member, &'a MemberStatus)> {
    let all = cluster.etcd.members.iter().filter(|_| depth == Depth::Full);
    let lacking = all.filter_map(|member| {
        let readings = members.get(&member.name).filter(|one| one.metrics.value().is_none())?;
        Some((member, readings.client.value()?))
    });
    lacking.collect()
}

/// Reads the missing metrics at the members' other ports.
async fn read_other_metrics(
    cluster: &Cluster,
    depth: Depth,
    members: &EvidenceByMember,
    clients: &ProbeHttpClients<'_>,
) -> SmallMap<MemberName, MetricsView> {
    let lacking = lacking_metrics(cluster, depth, members);
    storage_metrics::read_from_members(cluster, clients, &lacking).await.into_iter().collect()
}

/// Asks Prometheus which members are up. `None` if the probe covers only the client ports, or the cluster has no
/// Prometheus.
async fn probe_prometheus(
    cluster: &Cluster,
    depth: Depth,
    now: ProbeClock<'_>,
) -> Option<Reading<ScrapeTargets>> {
    let endpoint = cluster.prometheus.as_ref().filter(|_| depth != Depth::Shallow)?;
    let up = async {
        let client = http::client_for(endpoint, cluster.probe_timeout).await?;
        Box::pin(prometheus::find_targets(&client, endpoint, cluster, &KnownMemberIds::current()))
            .await
    };
    Some(timed_reading(now, up).await)
}

/// The free space of the members' disks according to Prometheus, if a full probe cannot read it on their hosts.
async fn scraped_free_bytes(cluster: &Cluster, depth: Depth) -> Vec<(MemberName, u64)> {
    if depth != Depth::Full || cluster.etcd.has_host_access() {
        return Vec::new();
    }
    prometheus::disks::query_free_bytes(cluster).await
}

/// Summarises the readings for each host.
fn summarize_hosts(
    cluster: &Cluster,
    members: &EvidenceByMember,
    free: &BTreeMap<HostName, u64>,
) -> impl Iterator<Item = (HostName, HostEvidence)> {
    cluster.host_names().map(|name| {
        let reachable = is_reachable(name, members);
        let free_bytes = free.get(name).copied().filter(|_| reachable);
        let machine = machine_identity(cluster, name).filter(|_| cluster.hosting_cluster.is_none());
        let machine = machine.map(|machine| machine.id);
        (name.clone(), HostEvidence { reachable, free_bytes, machine })
    })
}

/// The free bytes for copies and snapshots on each host. The local machine is asked once, even if it has several host
/// names.
async fn free_bytes_by_host(
    cluster: &Cluster,
    limit: &impl Fn(&HostName) -> Duration,
) -> BTreeMap<HostName, u64> {
    let hosts = cluster.host_names().filter(|_| cluster.hosting_cluster.is_none());
    let (far, near): (Vec<_>, Vec<_>) =
        hosts.partition(|name| remote_transport(cluster, name).is_some());
    let one = async |name: &HostName| {
        request_on_host(cluster, name, ReadBackupFreeSpace, limit(name)).await.ok()
    };
    let here = async {
        match near.first() {
            Some(first) => one(first).await,
            None => None,
        }
    };
    let there = join_all(far.iter().map(async |name| Some(((*name).clone(), one(name).await?))));
    let (here, there) = join(here, there).await;
    let here =
        here.into_iter().flat_map(|free| near.iter().map(move |name| ((*name).clone(), free)));
    here.chain(there.into_iter().flatten()).collect()
}

/// Keeps the auth token valid on every serving voter, if `etcd.auth` is set.
async fn keep_tokens_alive(
    cluster: &Cluster,
    members: &EvidenceByMember,
    connections: &ProbeConnections<'_>,
) {
    let (etcd, limit) = (&cluster.etcd, cluster.probe_timeout);
    if etcd.auth.is_none() {
        return;
    }
    let visits = etcd.members.iter().filter_map(|member| {
        let status = members.get(&member.name)?.client.value()?;
        let has_leader = status.leader.is_some();
        (!status.learner).then_some(async move {
            if let Ok(mut api) = connections.connect(&member.client, false, limit).await {
                api.keep_token_alive(has_leader).await;
            }
        })
    });
    join_all(visits).await;
}

/// Whether a host's transport works: a process query on it was answered, or none was sent. An inconclusive answer
/// counts too.
fn is_reachable(host: &HostName, members: &EvidenceByMember) -> bool {
    let mut asked =
        members.values().filter(|member| member.host == *host && member.process.was_attempted());
    let answered = |process: &Reading<_>| {
        process.value().is_some()
            || matches!(
                process.cause(),
                Some(UnknownReadingCause::UntrustedSource | UnknownReadingCause::Conflicting)
            )
    };
    asked.clone().any(|member| answered(&member.process)) || asked.next().is_none()
}

/// Awaits a request and returns it as a reading, with its time and duration.
async fn timed_reading<T>(
    now: ProbeClock<'_>,
    question: impl Future<Output = Result<T, RequestFailure>>,
) -> Reading<T> {
    let asked = Instant::now();
    let answer = question.await;
    let took = u32::try_from(asked.elapsed().as_millis()).unwrap_or(u32::MAX);
    match answer {
        Ok(value) => Reading::known(value, now(), took),
        Err(silence) => Reading::unknown(silence.cause, silence.detail, now(), took),
    }
}

fn not_configured_reading<T>(now: ProbeClock<'_>, detail: &'static str) -> Reading<T> {
    Reading::unknown(UnknownReadingCause::NotConfigured, detail, now(), 0)
}

impl From<EtcdCallError> for RequestFailure {
    fn from(trouble: EtcdCallError) -> Self {
        Self { cause: trouble.cause, origin: trouble.origin, detail: trouble.detail }
    }
}

/// Converts a failed host request to an unknown reading. A failed command or file read is not evidence about the
/// member.
fn host_failure_to_unknown(failure: Failure) -> RequestFailure {
    use quorate_domain::rules::action::ErrorKind;
    let cause = match failure.kind {
        ErrorKind::Timeout => UnknownReadingCause::Timeout,
        ErrorKind::Denied => UnknownReadingCause::Auth,
        ErrorKind::Unavailable => UnknownReadingCause::Refused,
        _ => UnknownReadingCause::Unsupported,
    };
    RequestFailure::new(cause, failure.message)
}

async fn probe_metrics_listener(
    host: MemberProbeContext<'_>,
    clients: &ProbeHttpClients<'_>,
    now: ProbeClock<'_>,
) -> Reading<MetricsView> {
    let Some(url) = &host.member.metrics else {
        return not_configured_reading(now, "no metrics listener is configured");
    };
    let view = Box::pin(host.with_host_timeout(fetch_metrics_view(clients, url)));
    let tls = host.cluster.etcd.tls.as_ref();
    timed_reading(now, port_diagnosis::with_failure_diagnosis(tls, url, host.limit, view)).await
}

async fn probe_member(
    host: MemberProbeContext<'_>,
    depth: Depth,
    clients: &ProbeHttpClients<'_>,
    connections: &ProbeConnections<'_>,
    now: ProbeClock<'_>,
) -> (MemberName, MemberEvidence) {
    let MemberProbeContext { cluster, member, limit, .. } = host;
    let tls = cluster.etcd.tls.as_ref();
    // Each future is boxed, because an enclosing future stores it twice and hundreds of probes wait at once.
    let client = timed_reading(now, Box::pin(connections.status(&member.client, limit)));
    let data = timed_reading(now, Box::pin(host.query_agent(ReadDataState(member.name.clone()))));
    // The peer port of a member without a host is often firewalled, and would delay every full probe by the timeout.
    let has_only_client = !member.has_host();
    let (client, peer, metrics, mut process, mut data) =
        if depth == Depth::Shallow || has_only_client {
            let (client, data) = join(client, data).await;
            let skipped = "only the client port is probed";
            (
                client,
                not_configured_reading(now, skipped),
                not_configured_reading(now, skipped),
                not_configured_reading(now, skipped),
                data,
            )
        } else {
            let peer = Box::pin(host.with_host_timeout(fetch_peer_view(clients, &member.peer)));
            let peer = timed_reading(
                now,
                port_diagnosis::with_failure_diagnosis(tls, &member.peer, limit, peer),
            );
            let metrics = probe_metrics_listener(host, clients, now);
            let clients = depth == Depth::Full;
            let process = ReadProcess { member: member.name.clone(), clients };
            let process = timed_reading(now, Box::pin(host.query_agent(process)));
            let others = join4(peer, metrics, process, data);
            let (client, (peer, metrics, process, data)) =
                Box::pin(join_member_readings(client, others, (host, depth), now)).await;
            (client, peer, metrics, process, data)
        };
    let has_exited = process.value().is_some_and(Option::is_none);
    if has_exited
        && let ReadingValue::Known(found) = &mut data.answer
        && found.state == DataState::Present
    {
        Box::pin(host.read_after_exit(found, depth)).await;
    }
    let denies = has_exited || data.value().is_some_and(|data| data.state != DataState::Present);
    // The client port answered, but the host reports no process or no data. The member may have exited between those
    // two readings, so ask the port again. The readings conflict only if it still answers.
    let client = if denies && client.value().is_some() {
        timed_reading(now, Box::pin(connections.status(&member.client, limit))).await
    } else {
        client
    };
    if client.value().is_none() {
        host.verify_process_reading(&mut process.answer).await;
    }
    let up = not_configured_reading(now, "Prometheus was not queried");
    let is_down = depth == Depth::Full && process.value().is_some_and(Option::is_none);
    let masked = is_down
        && host.query_agent(IsMasked(member.name.clone())).await.is_ok_and(|is| is == Some(true));
    let host = member.host.clone();
    let readings = MemberEvidence {
        host,
        client,
        peer,
        metrics,
        process,
        data,
        up,
        masked,
        scraped_free_bytes: None,
    };
    (member.name.clone(), readings)
}

/// A member and its host, with the settings for one probe.
#[derive(Clone, Copy)]
struct MemberProbeContext<'a> {
    cluster: &'a Cluster,
    member: &'a Member,
    limit: Duration,
    /// The PID of the member's process, if its client port timed out in the last full probe and it has accepted no
    /// clients since.
    was_silent: Option<u32>,
}

impl MemberProbeContext<'_> {
    /// Applies this host's shorter timeout to an HTTP request. The HTTP clients only know the cluster's timeout.
    async fn with_host_timeout<T>(
        self,
        asked: impl Future<Output = Result<T, RequestFailure>>,
    ) -> Result<T, RequestFailure> {
        if self.limit >= self.cluster.probe_timeout {
            return asked.await;
        }
        let late = |_| RequestFailure::timed_out(self.limit);
        tokio::time::timeout(self.limit, asked).await.map_err(late)?
    }

    async fn query_agent<Q: HostRequest>(self, question: Q) -> Result<Q::Answer, RequestFailure> {
        if !self.cluster.etcd.reaches_member_hosts() || !self.member.has_host() {
            let detail = "the member has no host that quorate can probe";
            return Err(RequestFailure::new(UnknownReadingCause::NotConfigured, detail));
        }
        let answer = request_on_host(self.cluster, &self.member.host, question, self.limit).await;
        answer.map_err(host_failure_to_unknown)
    }

    /// Adds how the member's last process ended and, in a full probe, which revisions its files hold.
    async fn read_after_exit(self, data: &mut DataDirReading, depth: Depth) {
        let name = &self.member.name;
        let holds = async {
            let request = (depth == Depth::Full).then(|| ReadRevisions(name.clone()))?;
            self.query_agent(request).await.ok()?
        };
        let (holds, exit) = join(holds, self.query_agent(ReadLastExit(name.clone()))).await;
        (data.revision_bounds, data.exit) = (holds, exit.ok().flatten());
    }

    /// Verifies the process reading of an unresponsive member: whether the process is really the member's and accepts
    /// connections, or whether there is really none.
    ///
    /// A member in a restart loop can start between two requests, so finding the database locked but no process is
    /// reported as a conflict only if it persists over repeated readings.
    async fn verify_process_reading(self, answer: &mut ReadingValue<Option<Process>>) {
        self.verify_process_reading_once(answer).await;
        for _ in 0..2 {
            let ReadingValue::Unknown { cause: UnknownReadingCause::Conflicting, .. } = answer
            else {
                return;
            };
            let again = ReadProcess { member: self.member.name.clone(), clients: false };
            let Ok(process) = Box::pin(self.query_agent(again)).await else { return };
            let mut again = ReadingValue::Known(process.into());
            if self.verify_process_reading_once(&mut again).await.is_none() {
                return;
            }
            *answer = again;
        }
    }

    /// One round of `verify_process_reading`. Returns `None` if the host gave no answer.
    async fn verify_process_reading_once(
        self,
        answer: &mut ReadingValue<Option<Process>>,
    ) -> Option<()> {
        let ReadingValue::Known(process) = answer else { return None };
        let process = &mut **process;
        let pid = process.as_ref().map(|process| process.pid);
        let question = VerifyProcessRequest { member: self.member.name.clone(), pid };
        let ProcessVerification { wrong, takes_none } = self.query_agent(question).await.ok()?;
        if let Some(process) = process {
            process.is_not_accepting_connections = takes_none;
        }
        if let Some(detail) = wrong {
            let cause = if pid.is_some() {
                UnknownReadingCause::UntrustedSource
            } else {
                UnknownReadingCause::Conflicting
            };
            *answer = ReadingValue::Unknown { cause, detail: detail.into() };
        }
        Some(())
    }
}

/// How much longer to wait for the client port after a member's other ports have answered, before
/// `join_member_readings` may give up on it. A `Depth::FailFast` probe gives up sooner if the host shows that the
/// process accepts no connections.
const CLIENT_PORT_GRACE: Duration = Duration::from_millis(500);

type NonClientReadings = (
    Reading<PeerPortReading>,
    Reading<MetricsView>,
    Reading<Option<Process>>,
    Reading<DataDirReading>,
);

/// Awaits the client port together with the other readings.
///
/// The wait for the client port ends before its timeout only if other ports answered, which rules out a network fault.
/// It then ends early in three cases: the probe is `Depth::FailFast`; the member's metrics show that it has had no
/// leader since it started; or there are no metrics and the same process timed out before. In the last two, the host
/// must also confirm that the process accepts no connections.
async fn join_member_readings(
    client: impl Future<Output = Reading<MemberStatus>>,
    others: impl Future<Output = NonClientReadings>,
    (host, depth): (MemberProbeContext<'_>, Depth),
    now: ProbeClock<'_>,
) -> (Reading<MemberStatus>, NonClientReadings) {
    let (mut client, mut others) = (std::pin::pin!(client), std::pin::pin!(others));
    let others = tokio::select! {
        client = &mut client => return (client, others.await),
        others = &mut others => others,
    };
    let (peer, metrics, process, _) = &others;
    if !peer.has_answered() && metrics.value().is_none() {
        return (client.await, others);
    }
    let takes_none = async |after: Duration| {
        tokio::time::sleep(after).await;
        let mut process = process.answer.clone();
        Box::pin(host.verify_process_reading(&mut process)).await;
        let ReadingValue::Known(process) = process else { return false };
        process.is_some_and(|process| process.is_not_accepting_connections)
    };
    let is_hopeless = async {
        if depth == Depth::FailFast {
            // Give up on the client port early. A learner that received a snapshot accepts no clients for 7 s, and a
            // run that is adding it probes it many times meanwhile.
            return tokio::select! {
                () = tokio::time::sleep(CLIENT_PORT_GRACE) => true,
                true = takes_none(CLIENT_PORT_GRACE / 5) => true,
            };
        }
        // An etcd that restarted without quorum accepts no clients. Detect that, or every probe during a rebuild would
        // wait for the client port's full timeout.
        let is_unled =
            |view: &MetricsView| view.has_leader == Some(false) && view.leader_changes == Some(0);
        let pid = process.value().and_then(|process| Some(process.as_ref()?.pid));
        let is_as_before = pid.is_some() && pid == host.was_silent;
        metrics.value().map_or(is_as_before, is_unled) && takes_none(CLIENT_PORT_GRACE).await
    };
    let given_up = "no response, although the member's other ports responded";
    let client = tokio::select! {
        biased;
        client = client => client,
        true = is_hopeless => Reading::unknown(UnknownReadingCause::Timeout, given_up, now(), 500),
    };
    (client, others)
}

/// Calls `Maintenance.Status` on a new connection to a client port, logging in if etcd requires it.
pub(crate) async fn fetch_member_status(
    cluster: &Cluster,
    url: &str,
    limit: Duration,
) -> Result<MemberStatus, RequestFailure> {
    let connections = ProbeConnections::new(&cluster.etcd);
    connections.status(url, limit).await
}

/// Distributes the result of the single Prometheus `up` query to the members.
fn assign_up_readings(members: &mut EvidenceByMember, up: &Reading<ScrapeTargets>) {
    for (name, member) in members {
        let target = up.value().and_then(|all| all.get(name));
        let scraped_at = up.at.before(target.map_or_default(|target| target.age));
        member.up = match (target.map(|target| &target.up), &up.answer) {
            (Some(Ok(is_up)), _) => Reading::known(*is_up, scraped_at, up.took_ms),
            (Some(Err(silence)), _) => {
                Reading::unknown(silence.cause, silence.detail.clone(), up.at, up.took_ms)
            }
            (None, ReadingValue::Unknown { cause, detail }) => {
                Reading::unknown(*cause, detail.clone(), up.at, up.took_ms)
            }
            (None, ReadingValue::Known(_)) => Reading::unknown(
                UnknownReadingCause::Vanished,
                "Prometheus has no such target",
                up.at,
                up.took_ms,
            ),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{missing_tools, mk_cluster};

    /// Such a misreading would invalidate an operator's approval.
    /// Covers requirements E2, E19 (tests/README.md).
    #[tokio::test]
    async fn starting_process_is_not_reported_hidden() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        let member = &cluster.etcd.members[0];
        std::fs::create_dir_all(member.data_dir.join("member/snap")).unwrap();
        let database = std::fs::File::create(member.data_dir.join("member/snap/db")).unwrap();
        database.lock().unwrap();
        let host = MemberProbeContext {
            cluster: &cluster,
            member,
            limit: Duration::from_mins(1),
            was_silent: None,
        };
        for (status, is_hidden) in
            [(format!("echo {}", std::process::id()), false), (String::new(), true)]
        {
            std::fs::write(dir.path().join("status"), status).unwrap();
            let mut answer = ReadingValue::Known(Box::new(None));
            host.verify_process_reading(&mut answer).await;
            assert_eq!(matches!(answer, ReadingValue::Unknown { .. }), is_hidden, "{answer:?}");
        }
    }
}
