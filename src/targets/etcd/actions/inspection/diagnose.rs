//! `etcd.diagnose`, which finds out why running members have no leader.
//!
//! It queries every member's host and changes nothing, so it is always safe to run.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;

use crate::{
    clock::now,
    dispatch::{
        action::{Action, ActionContext},
        deadline::run_detached,
    },
    etcd::probe::peer_connectivity::{MemberDiagnosticsReport, MemberDiagnosticsRequest},
    host::remote::request_on_host,
};
use quorate_domain::{
    base::{id::MemberName, time::Time},
    etcd::health::diagnosis::{TimedHostReport, diagnose},
    inventory::{Cluster, Member},
    rules::{
        action::{ActionSpec, CallSuccess, Failure},
        expr::{Type, Value},
    },
};

/// The time limit for a host's checks. It tests all of its peers concurrently, with generous timeouts.
const HOST_CHECKS_TIMEOUT: Duration = Duration::from_secs(30);
/// Extra time allowed for reaching the host.
const HOST_CONNECT_ALLOWANCE: Duration = Duration::from_secs(5);

/// The result for a cluster with only `etcd.endpoints`.
const NO_HOSTS_PAGE: &str = "quorate has no access to the members' hosts, so it cannot test the connections between them. \
    Read the members' logs, and check their peer certificates, peer ports, DNS names, disks and clocks.";

pub(crate) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.diagnose",
        "Diagnoses why running members have no leader. Each host checks its peers' ports, certificates and DNS \
         names, and its own disk. The hosts' clocks are also compared.",
    )
    .with_timeout((HOST_CHECKS_TIMEOUT + HOST_CONNECT_ALLOWANCE) * 2)
    .with_output(Type::record([("causes", Type::list(Type::Str)), ("page", Type::Str)]));
    Action::new(spec, diagnose_etcd)
}

async fn diagnose_etcd(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let mut cluster = on.cluster.clone();
    cluster.etcd.members.retain(Member::has_host);
    if cluster.etcd.members.is_empty() {
        let output = [("causes", Value::list(Vec::new())), ("page", Value::str(NO_HOSTS_PAGE))];
        return Ok(CallSuccess::new(output, false));
    }
    let asked = cluster.etcd.members.iter().map(|member| run_host_checks(&cluster, member));
    let reports: BTreeMap<_, _> = run_detached(join_all(asked)).await.into_iter().collect();
    let found = diagnose(&cluster, &reports, now());
    let causes = found.causes.into_iter().map(Value::str).collect();
    let output = [("causes", Value::list(causes)), ("page", Value::str(found.full_report))];
    Ok(CallSuccess::new(output, false))
}

async fn run_host_checks(
    cluster: &Cluster,
    member: &Member,
) -> (MemberName, Result<TimedHostReport, String>) {
    let began = now();
    let request = MemberDiagnosticsRequest(member.name.clone());
    let asked = tokio::time::timeout(
        HOST_CHECKS_TIMEOUT + HOST_CONNECT_ALLOWANCE,
        request_on_host(cluster, &member.host, request, HOST_CHECKS_TIMEOUT),
    );
    let report = match asked.await {
        Ok(Ok(MemberDiagnosticsReport { now: theirs, seen })) => Ok(TimedHostReport {
            ahead_ms: min_clock_offset_ms(began, theirs, now()),
            report: seen,
        }),
        Ok(Err(failure)) => Err(failure.message),
        Err(_) => Err(format!("{} does not respond", member.host)),
    };
    (member.name.clone(), report)
}

/// The smallest clock offset, in milliseconds, that explains a remote time read between `began` and `ended`. Positive
/// means ahead.
fn min_clock_offset_ms(began: Time, theirs: Time, ended: Time) -> i64 {
    if theirs < began { theirs.0 - began.0 } else { (theirs.0 - ended.0).max(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offset_excludes_round_trip() {
        let read = |theirs| min_clock_offset_ms(Time(100), Time(theirs), Time(200));
        assert_eq!([50, 100, 150, 200, 260].map(read), [-50, 0, 0, 0, 60]);
    }
}
