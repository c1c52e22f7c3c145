//! Preflight checks: tries everything that a repair needs while the cluster is healthy.

pub(crate) mod hosts;
pub(crate) mod monitoring;

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, SystemTime},
};

use futures::future::{join, join_all, join4};
use serde::{Deserialize, Serialize};

use super::{
    client::{
        EtcdCallError, EtcdConnection, ROOT_ROLE_ADVICE, auth::EtcdTokenCache,
        hedge::first_success, root_role_advice,
    },
    probe::fetch_member_status,
};
use crate::{
    Toolset,
    clock::now,
    host::{
        kubeadm_pki,
        process::{member_flags, netns},
        remote::{HostRequest, check_can_connect, machine_identity, request_on_host},
        service,
        storage::{
            claim, data,
            files::{self, run_blocking},
            lock,
            paths::MemberRunPaths,
        },
    },
    monitoring::{alertmanager, prometheus::matching::MemberIds},
};
use quorate_domain::{
    base::{
        id::{HostName, MemberName, RunId},
        text,
        time::Time,
    },
    etcd::{
        health::{
            certificate::CertificateValidity,
            preflight::{Capability, Finding},
        },
        probe::evidence::DataState,
    },
    inventory::{Cluster, Member, Transport},
    rules::action::Failure,
};

/// The largest clock offset allowed for a host, because losses are also reported as time windows. etcd warns at the
/// same offset.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(1);

/// The agent request that checks a host's prerequisites for repairing these members.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HostPreflightRequest {
    members: Vec<MemberName>,
    /// The members that no run is working on. Leftovers of earlier runs are removed from these members.
    at_rest: Vec<MemberName>,
}

/// A host's findings, with its clock before and after the checks.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HostPreflightReport {
    began: Time,
    now: Time,
    found: Vec<Finding>,
    /// The host's tools, if they passed the check.
    tools: Option<Toolset>,
    /// Descriptions of the leftovers removed from idle members.
    #[serde(default)]
    swept: Vec<(MemberName, String)>,
}

impl HostRequest for HostPreflightRequest {
    const NAME: &'static str = "examine";
    type Answer = HostPreflightReport;

    fn requires_leadership(&self) -> bool {
        !self.at_rest.is_empty()
    }

    fn affected_members(&self) -> Vec<MemberName> {
        self.members.clone()
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<HostPreflightReport, Failure> {
        let began = now();
        let members = self.members.iter().filter_map(|name| cluster.member(name.as_str()));
        let members: Vec<&Member> = members.collect();
        let (mut found, mut toolset) = (Vec::new(), None);
        // A host without members needs no etcd tools.
        if let Some(member) = members.first() {
            let tools = hosts::check_host_tools(cluster, &self.members, limit).await;
            toolset = tools.as_ref().ok().cloned();
            let copies = if tools.is_ok() { copy_isolation_note().await } else { String::new() };
            let tools = tools.map(|tools| {
                if cluster.etcd.tools.is_from_image {
                    return format!("etcd {} from the member's image{copies}", tools.etcd.version);
                }
                format!("etcd {} and etcdutl {}{copies}", tools.etcd.version, tools.etcdutl.version)
            });
            let tools = tools.map_err(|problem| problem.why);
            found.push(Finding::new(Capability::Tools, &member.host, tools));
        }
        let each = members.iter().map(async |member| {
            let is_at_rest = self.at_rest.contains(&member.name);
            let left = if is_at_rest { clean_up_leftovers(cluster, member).await } else { None };
            let removed = left.clone().map(|left| (member.name.clone(), left));
            (member_findings(cluster, member, left, limit).await, removed)
        });
        let (each, removed): (Vec<_>, Vec<_>) = join_all(each).await.into_iter().unzip();
        found.extend(each.into_iter().flatten());
        let swept = removed.into_iter().flatten().collect();
        Ok(HostPreflightReport { began, now: now(), found, tools: toolset, swept })
    }
}

/// Text to append to the preflight result for a host's tools. It says whether etcd can be started on a copy of a
/// member's data in its own network namespace. It is only a note, because most repairs need no such copy.
async fn copy_isolation_note() -> String {
    match netns::check_isolation_available().await {
        Ok(()) => "; copies of a member's data are read in an isolated network namespace".into(),
        Err(why) => format!(
            "; cannot create a network namespace ({}), so an unresponsive member's data can be read only while no \
             other member responds. Allow quorate to create network namespaces on this host",
            why.message
        ),
    }
}

/// Removes what an earlier run left on a healthy member, and describes it. A member with a run's claim file is skipped:
/// another quorate server may have just begun a repair, and always writes that file first.
async fn clean_up_leftovers(cluster: &Cluster, member: &Member) -> Option<String> {
    let paths = MemberRunPaths::new(cluster, member, RunId(uuid::Uuid::nil()));
    let claim = run_blocking(move |_| claim::read(&paths)).await.ok()?;
    if claim.is_some_and(|claim| claim.is_in_force()) {
        return None;
    }
    remove_expired_key_copies().await;
    service::remove_run_leftovers(member).await.unwrap_or_else(|failure| Some(failure.message))
}

/// Removes the old keys that certificate renewals have kept on this host for long enough. A failure is only logged,
/// because it hinders no repair, and the next check tries again.
async fn remove_expired_key_copies() {
    let dir = Path::new(kubeadm_pki::KUBERNETES_DIR);
    match run_blocking(move |_| kubeadm_pki::remove_expired_copies(dir, SystemTime::now())).await {
        Ok(copies) if copies.is_empty() => {}
        Ok(copies) => tracing::info!(?copies, "removed expired copies of renewed keys"),
        Err(failure) => tracing::warn!(%failure, "cannot remove expired copies of renewed keys"),
    }
}

async fn check_member_service(
    member: &Member,
    left: Option<String>,
    limit: Duration,
) -> Result<String, String> {
    let (process, more) =
        join(service::running_process(member, limit), service::check_manageable(member, limit))
            .await;
    let advise = |failure: Failure| {
        format!(
            "{} Check that `etcd.service` describes how the member is run.",
            text::sentence(&failure.message)
        )
    };
    let (process, more) = (process.map_err(advise)?, more.map_err(|f| f.message)?);
    let more = more + &left.map_or_else(String::new, |left| format!("; {left}"));
    let Some(process) = process else { return Ok(format!("not running{more}")) };
    let pid = process.pid;
    match run_blocking(move |_| Ok(member_flags::with_force_source(process).forces)).await {
        Ok(None) => Ok(format!("running as process {pid}{more}")),
        Ok(Some(place)) => Err(format!(
            "The member runs with --force-new-cluster ({place}), so its next start would remove every other member. \
             Remove the flag before the member restarts."
        )),
        Err(failure) => Err(failure.message),
    }
}

async fn member_findings(
    cluster: &Cluster,
    member: &Member,
    left: Option<String>,
    limit: Duration,
) -> Vec<Finding> {
    let name = &member.name;
    let runs = check_member_service(member, left, limit).await;
    let paths = MemberRunPaths::new(cluster, member, RunId(uuid::Uuid::nil()));
    let (dir, backups) = (member.data_dir.clone(), cluster.etcd.backups.dir.clone());
    let factor = cluster.etcd.backups.min_free_factor;
    let (at, lock) = (dir.clone(), paths.lock_file().to_owned());
    let looked = files::blocking_read_with_timeout(&dir, limit, move |_| {
        let state = data::read_data_state(&paths)?.state;
        Ok((state, files::directory_bytes(&at)?))
    });
    let looked = looked.await.map_err(|failure| failure.message);
    let size = looked.as_ref().map_or(0, |(_, size)| *size);
    let data = looked.and_then(|(state, size)| match state {
        DataState::Present => Ok(format!("{} holds {}", dir.display(), text::bytes(size))),
        DataState::Empty | DataState::Missing => Err(format!(
            "No member data found at {}. Correct `data_dir`, set `wal_dir` if the WAL is stored elsewhere, or mount \
             the volume. If the data is lost, `quorate why` shows the repair. If the member has not joined yet, no \
             change is needed.",
            dir.display()
        )),
    });
    let room = files::blocking_read_with_timeout(&cluster.etcd.backups.dir, limit, move |_| {
        files::make_dir(&backups)?;
        files::sample_rebuild_file_operations(&backups, &dir)?;
        lock::open(&lock)?;
        files::free_bytes(&backups)
    });
    let dir = cluster.etcd.backups.dir.display();
    let room = room.await.map_err(|failure| failure.message).and_then(|free| {
        // Byte counts below 2^53 convert exactly.
        #[expect(clippy::cast_precision_loss, reason = "it is compared with a rough factor")]
        let enough = free as f64 >= size as f64 * factor;
        let text = format!("{dir} is writable and has {} free", text::bytes(free));
        if enough {
            return Ok(text);
        }
        Err(format!(
            "{text}, but a repair needs {factor} times the data size ({}). Free up disk space.",
            text::bytes(size)
        ))
    });
    let mut found = vec![
        Finding::new(Capability::Service, name, runs),
        Finding::new(Capability::Data, name, data),
        Finding::new(Capability::Backups, name, room),
    ];
    // kubeadm gives its first member `initial-cluster-state=new`. With `etcd.agents`, that is only a warning.
    if cluster.etcd.tools.is_from_image {
        return found;
    }
    // A service that cannot be read has failed its first check already.
    let bootstraps = service::bootstrap::bootstrap_problem(member, limit).await.ok().flatten();
    found.extend(bootstraps.map(|why| Finding::new(Capability::Service, name, Err(why))));
    found
}

/// Runs all preflight checks of etcd, its hosts, its monitoring and its bucket.
pub(crate) async fn run_preflight_checks(
    cluster: &Cluster,
    certificates: &[CertificateValidity],
    ids: &MemberIds,
    at_rest: &[MemberName],
) -> Vec<Finding> {
    // A StatefulSet's helper pods exist only while a run needs them.
    let hosts = cluster.host_names().filter(|_| cluster.hosting_cluster.is_none());
    let hosts = hosts.map(|host| host_findings(cluster, host, at_rest));
    let members = cluster.etcd.members.iter().map(|member| client_port_finding(cluster, member));
    let apis = join(
        join(monitoring::prometheus_finding(cluster, ids), alertmanager_findings(cluster)),
        super::bucket::preflight::bucket_access_finding(cluster),
    );
    let all = join4(
        join_all(hosts),
        join_all(members),
        Box::pin(read_and_role_findings(cluster)),
        Box::pin(apis),
    )
    .await;
    let (hosts, members, raft, ((prometheus, alertmanager), bucket)) = all;
    let clones = if cluster.hosting_cluster.is_none() {
        duplicate_machine_id_findings(cluster)
    } else {
        Vec::new()
    };
    let due = certificates.iter().filter(|certificate| certificate.is_renewal_overdue(now()));
    let certificates = due.map(|certificate| {
        let text =
            format!("The certificate expires at {}. Renew it.", text::time(certificate.until));
        Finding::new(Capability::Certificates, &certificate.owner, Err(text))
    });
    let all =
        hosts.into_iter().flatten().chain(clones).chain(members).chain(raft).chain(certificates);
    let mut all: Vec<Finding> = all.chain(prometheus).chain(alertmanager).chain(bucket).collect();
    all.sort_by_key(|found| found.capability);
    all
}

/// Reports hosts that share a machine ID. If they are different machines, quorate cannot detect one replacing the
/// other. If they are one machine with a shared data directory, an action on one member affects the other.
fn duplicate_machine_id_findings(cluster: &Cluster) -> Vec<Finding> {
    let mut first = BTreeMap::new();
    let mut found = Vec::new();
    for (host, machine) in
        cluster.host_names().filter_map(|host| Some((host, machine_identity(cluster, host)?)))
    {
        let (other, boot) = *first.entry(machine.id).or_insert((host, machine.boot));
        if boot != machine.boot {
            let text = format!(
                "The host has the same machine ID as {other}, so quorate cannot tell them apart. They may have been \
                 cloned from one image. Run `rm -f /etc/machine-id /var/lib/dbus/machine-id && \
                 systemd-machine-id-setup` on the host, then reboot it."
            );
            found.push(Finding::new(Capability::Host, host, Err(text)));
        } else if let Some(dir) = shared_data_dir(cluster, host, other) {
            let text = format!(
                "The host is the same machine as {other}, and both have a member in {}. Check the `address` or \
                 `transport` of each host. Containers created from one image need distinct machine IDs.",
                dir.display()
            );
            found.push(Finding::new(Capability::Host, host, Err(text)));
        }
    }
    found
}

/// A data directory that the inventory names on both of two hosts.
fn shared_data_dir<'c>(
    cluster: &'c Cluster,
    host: &HostName,
    other: &HostName,
) -> Option<&'c Path> {
    let members = &cluster.etcd.members;
    let on_host = members.iter().filter(|member| member.host == *host && host != other);
    let mut dirs = on_host.map(|member| member.data_dir.as_path());
    dirs.find(|dir| members.iter().any(|member| member.host == *other && member.data_dir == *dir))
}

/// Checks one host and the members on it.
pub(crate) async fn host_findings(
    cluster: &Cluster,
    host: &HostName,
    at_rest: &[MemberName],
) -> Vec<Finding> {
    if cluster.hosts.get(host).is_some_and(|host| host.transport == Transport::NONE) {
        return vec![Finding::new(
            Capability::Host,
            host,
            Ok("has no transport, and can only be fenced".into()),
        )];
    }
    let own = cluster.etcd.members.iter().filter(|member| member.host == *host);
    let members: Vec<MemberName> = own.map(|member| member.name.clone()).collect();
    let at_rest = at_rest.iter().filter(|name| members.contains(name)).cloned().collect();
    let asked = now();
    let examined = match request_on_host(
        cluster,
        host,
        HostPreflightRequest { members, at_rest },
        cluster.probe_timeout * 2,
    )
    .await
    {
        Ok(examined) => examined,
        Err(failure) => return vec![Finding::new(Capability::Host, host, Err(failure.message))],
    };
    for (member, what) in &examined.swept {
        tracing::warn!(cluster = %cluster.name, %member, what, "found leftovers from an earlier run");
    }
    // The host's checks ran between `asked` and now, so timestamps outside that window show skew.
    let early = asked.since(examined.began);
    let late = examined.now.since(now());
    let skew = early.max(late);
    let clock = if skew <= MAX_CLOCK_SKEW {
        Ok("clock is in sync".to_owned())
    } else {
        Err(format!(
            "The host's clock differs from quorate's by {}. Synchronize both with the same time server.",
            text::duration(skew)
        ))
    };
    let unfit = async { tool_version_mismatch(cluster, host, examined.tools.as_ref()?).await };
    let (connected, unfit) = join(check_can_connect(cluster, host), unfit).await;
    let connected = connected.map_err(|failure| {
        format!("the existing connection works, but new connections fail: {}", failure.message)
    });
    let host_is = Finding::new(
        Capability::Host,
        host,
        connected.and_then(|()| check_host_transport(cluster, host)),
    );
    let clock = Finding::new(Capability::Clock, host, clock);
    let mut found = examined.found;
    if let Some(why) = unfit {
        found.retain(|finding| finding.capability != Capability::Tools);
        found.push(Finding::new(Capability::Tools, host, Err(why)));
    }
    [host_is, clock].into_iter().chain(found).collect()
}

/// An error message if the version of the host's etcd tools does not match that of a member running there, so that they
/// must not be used on its data.
async fn tool_version_mismatch(
    cluster: &Cluster,
    host: &HostName,
    tools: &Toolset,
) -> Option<String> {
    let own = cluster.etcd.members.iter().filter(|member| member.host == *host);
    let asked = own.map(async |member| {
        let status =
            fetch_member_status(cluster, &member.client, cluster.probe_timeout).await.ok()?;
        tools.check_matches_version(&status.version, member.name.as_str()).err()
    });
    join_all(asked).await.into_iter().flatten().next()
}

/// The preflight finding for a reachable host. It is an error if a control plane or etcd host is reached through an
/// agent pod, because that pod needs the Kubernetes cluster that quorate would have to repair.
fn check_host_transport(cluster: &Cluster, name: &HostName) -> Result<String, String> {
    let host = cluster.hosts.get(name).filter(|host| matches!(host.transport, Transport::Pod(_)));
    let Some(host) = host else { return Ok("reachable".to_owned()) };
    let text = "reachable through its agent pod, which needs a working API server, kubelet and container runtime";
    if host.control_plane || cluster.etcd.members.iter().any(|member| member.host == *name) {
        return Err(format!(
            "The host is {text}. Lost quorum or a failure of the last API server cannot be repaired this way. Use \
             `transport: ssh`."
        ));
    }
    Ok(format!("{text}; a dead kubelet cannot be restarted this way"))
}

async fn client_port_finding(cluster: &Cluster, member: &Member) -> Finding {
    let status = fetch_member_status(cluster, &member.client, cluster.probe_timeout).await;
    let status = status.map(|status| format!("responds, version {}", status.version));
    Finding::new(Capability::Client, &member.name, status.map_err(|silence| silence.detail))
}

/// Checks a linearizable read, and that quorate's user has the root role.
async fn read_and_role_findings(cluster: &Cluster) -> Vec<Finding> {
    let reads = cluster.etcd.members.iter().map(|member| linearizable_read_via(cluster, member));
    let (mut api, revision) = match first_success(reads.collect()).await {
        Ok(read) => read,
        Err(mut failures) => {
            let failed = |why| Finding::new(Capability::Read, &cluster.name, Err(why));
            return Vec::from_iter(failures.pop().map(failed));
        }
    };
    let may = api.check_root_role().await.map(|()| "all required permissions granted".to_owned());
    let may = may.map_err(|error| format!("{}{ROOT_ROLE_ADVICE}", error.detail));
    let read = Ok(format!("linearizable read succeeded at revision {revision}"));
    vec![
        Finding::new(Capability::Read, &cluster.name, read),
        Finding::new(Capability::Permissions, &cluster.name, may),
    ]
}

/// Performs a linearizable read through one member. Returns the connection and the revision, or an error that names the
/// member.
async fn linearizable_read_via(
    cluster: &Cluster,
    member: &Member,
) -> Result<(EtcdConnection, i64), String> {
    let read = async {
        let mut api =
            EtcdConnection::connect(&cluster.etcd, &member.client, true, cluster.probe_timeout)
                .await?;
        let revision = api.linearizable_read().await?;
        Ok::<_, EtcdCallError>((api, revision))
    };
    // Use an empty token cache to test the password. A cached token would hide a wrong one until a rebuild invalidates
    // it.
    let read = EtcdTokenCache::default().scope(read);
    read.await.map_err(|error| {
        let advice = root_role_advice(&error.detail);
        format!("{}: {}{advice}", member.name, error.detail)
    })
}

async fn alertmanager_findings(cluster: &Cluster) -> Vec<Finding> {
    let Some(api) = &cluster.alertmanager else { return Vec::new() };
    let each = api.urls().map(async |url| {
        let found =
            alertmanager::fetch_instance_alerts(api, url, &cluster.matches, cluster.probe_timeout)
                .await;
        let found =
            found.map(|alerts| format!("responds; {} firing", text::count(alerts.len(), "alert")));
        Finding::new(Capability::Alertmanager, url, found.map_err(|failure| failure.message))
    });
    join_all(each).await
}
