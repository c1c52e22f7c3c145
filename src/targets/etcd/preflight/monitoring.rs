//! The preflight checks of Prometheus and of the members' metrics.

use futures::future::{join, join_all};

use crate::{
    BRIEF_PROBE_TIMEOUT,
    etcd::probe::{
        fetch_member_status,
        http_endpoints::{ProbeHttpClients, fetch_metrics_view},
        storage_metrics::{ServingMembers, read_from_members, read_from_prometheus},
    },
    kubernetes::mirror_pods,
    monitoring::{
        alert_rules::list_alert_rules,
        prometheus::{SCRAPE_FAILURE_ADVICE, ScrapeTargets, find_targets, matching::MemberIds},
    },
    net::http::{self, RequestFailure},
};
use quorate_domain::{
    base::id::MemberName,
    cell::admit::coverage::MonitoringSurvey,
    etcd::{
        health::preflight::{Capability, Finding},
        probe::evidence::MemberStatus,
    },
    inventory::{Cluster, Endpoint, Member},
};

/// Checks that Prometheus answers, and that it has a usable target for each member of the inventory. A discovered
/// member without one is only a warning, because no repair of such a cluster depends on it.
pub(super) async fn prometheus_finding(cluster: &Cluster, ids: &MemberIds) -> Option<Finding> {
    let api = cluster.prometheus.as_ref()?;
    let targets = read_targets(cluster, api, ids, &read_statuses(cluster).await).await;
    let found = targets.map_err(|failure| failure.detail).and_then(|targets| {
        let missing = targets.iter().filter_map(|(member, target)| {
            Some(format!("{member}: {}", target.up.as_ref().err()?.detail))
        });
        let missing: Vec<String> = missing.collect();
        if !missing.is_empty() && cluster.etcd.discovery.is_none() {
            Err(missing.join("; "))
        } else if missing.is_empty() && !targets.is_empty() {
            Ok("has a scrape target for every member".to_owned())
        } else {
            Ok("answers queries".to_owned())
        }
    });
    Some(Finding::new(Capability::Prometheus, &api.url, found))
}

/// Finds out which alerting rules, scrape targets and metrics the cluster has.
pub(crate) async fn survey(cluster: &Cluster, ids: &MemberIds) -> MonitoringSurvey {
    let statuses = read_statuses(cluster).await;
    let serving: Vec<_> = statuses.iter().map(|(member, status)| (*member, status)).collect();
    let of_prometheus = async {
        let api = cluster.prometheus.as_ref()?;
        let client = http::client_for(api, cluster.probe_timeout).await.ok()?;
        let (targets, rules) =
            join(read_targets(cluster, api, ids, &statuses), list_alert_rules(&client, api)).await;
        Some((targets.ok()?, rules.map_err(|failure| failure.detail)))
    };
    let (of_prometheus, mut lacking) =
        join(Box::pin(of_prometheus), Box::pin(without_own_metrics(cluster, &serving))).await;
    let mut survey = MonitoringSurvey::default();
    if let Some((targets, rules)) = of_prometheus {
        let unscraped = serving.iter().filter_map(|(member, _)| {
            let why = match &targets.get(&member.name)?.up {
                Ok(true) => return None,
                Ok(false) => format!("Its scrapes fail. {SCRAPE_FAILURE_ADVICE}"),
                Err(failure) => failure.detail.clone(),
            };
            Some((member.name.clone(), why))
        });
        survey.unscraped = unscraped.collect();
        survey.scrapes_no_member = !serving.is_empty() && survey.unscraped.len() == serving.len();
        survey.alert_rules = Some(rules);
        let scraped = read_from_prometheus(cluster, &targets, &lacking).await;
        lacking.retain(|(member, _)| scraped.iter().all(|(name, _)| *name != member.name));
    }
    survey.members_with_new_cluster_state =
        Box::pin(mirror_pods::bootstrapping_members(cluster)).await;
    survey.without_metrics = lacking.iter().map(|(member, _)| member.name.clone()).collect();
    survey
}

/// The status of each member that answers.
async fn read_statuses(cluster: &Cluster) -> Vec<(&Member, MemberStatus)> {
    let (members, limit) = (&cluster.etcd.members, cluster.probe_timeout.min(BRIEF_PROBE_TIMEOUT));
    let asked: Vec<_> =
        members.iter().map(|one| fetch_member_status(cluster, &one.client, limit)).collect();
    let answers = members.iter().zip(join_all(asked).await);
    answers.filter_map(|(member, status)| Some((member, status.ok()?))).collect()
}

async fn read_targets(
    cluster: &Cluster,
    api: &Endpoint,
    known: &MemberIds,
    statuses: &[(&Member, MemberStatus)],
) -> Result<ScrapeTargets, RequestFailure> {
    let mut ids = known.clone();
    ids.extend(statuses.iter().map(|(member, status)| (member.name.clone(), status.member_id)));
    find_targets(&http::client_for(api, cluster.probe_timeout).await?, api, cluster, &ids).await
}

/// The members with a leader that serve their metrics at none of their ports.
async fn without_own_metrics<'a>(
    cluster: &Cluster,
    serving: &ServingMembers<'a>,
) -> Vec<(&'a Member, &'a MemberStatus)> {
    let clients = ProbeHttpClients::for_cluster(cluster).await;
    let asked: Vec<_> =
        serving.iter().map(|(member, _)| has_metrics_listener(&clients, member)).collect();
    let answers = serving.iter().zip(join_all(asked).await);
    let lacking = answers.filter(|((_, status), answers)| !answers && status.leader.is_some());
    let mut lacking: Vec<_> = lacking.map(|(member, _)| *member).collect();
    let found = read_from_members(cluster, &clients, &lacking).await;
    let found: Vec<MemberName> = found.into_iter().map(|(name, _)| name).collect();
    lacking.retain(|(member, _)| !found.contains(&member.name));
    lacking
}

async fn has_metrics_listener(clients: &ProbeHttpClients<'_>, member: &Member) -> bool {
    let Some(url) = &member.metrics else { return false };
    fetch_metrics_view(clients, url).await.is_ok()
}
