//! Reads the members' `up` series, their storage metrics and their highest revision from Prometheus.
//!
//! A sample is used only if it is less than three scrape intervals old. The interval is measured from the samples. A
//! member's `up` is unknown if its series is missing, if the response is partial, or if several series share its
//! `instance` and so may belong to different clusters.
//!
//! Ages are computed with Prometheus's clock, which may differ from quorate's.

pub(crate) mod disks;
pub(crate) mod matching;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::future::try_join;
use serde::Deserialize;

use self::matching::{MemberIds, match_by_id_or_address};
use super::query_api;
use crate::{
    etcd::probe::metrics::{parse_integer, parse_metrics_page},
    net::http::{RequestFailure, TimedHttpClient, authority},
};
use quorate_domain::{
    alert::labels::Labels,
    base::{id::MemberName, text, time::Time},
    etcd::probe::{evidence::MetricsView, reading::UnknownReadingCause},
    inventory::{Cluster, Endpoint, Member},
};

/// The most bytes of a result that are read.
const BODY_MAX: usize = 32 << 20;

/// The maximum age of a sample, in scrape intervals.
const FRESH_INTERVALS: f64 = 3.0;

/// Labels that tell apart the replicas of an HA Prometheus, which scrape the same target.
const REPLICA_LABELS: [&str; 3] = ["prometheus_replica", "replica", "__replica__"];

/// The series from which a member's quota and disk latency are read.
const STORAGE_SERIES: &str = "etcd_server_quota_backend_bytes|etcd_disk_(wal_fsync|backend_commit)_duration_seconds_(sum|count)";

/// The remedy for a target that Prometheus cannot scrape although its member is serving.
pub(crate) const SCRAPE_FAILURE_ADVICE: &str = "If etcd serves its metrics only on 127.0.0.1, add the host's address to \
    `--listen-metrics-urls`: in /etc/kubernetes/manifests/etcd.yaml under kubeadm, or with `etcd-expose-metrics: true` \
    under k3s and RKE2. Otherwise see the target's error in Prometheus";

/// What Prometheus knows about one member.
#[derive(Clone, Debug)]
pub(crate) struct ScrapeTarget {
    /// The `instance` labels of its series.
    pub(crate) instances: Vec<String>,
    /// True if any of its fresh `up` series is 1.
    pub(crate) up: Result<bool, RequestFailure>,
    /// If it is up, the time since that scrape.
    pub(crate) age: Duration,
}

/// The scrape target of each member.
pub(crate) type ScrapeTargets = BTreeMap<MemberName, ScrapeTarget>;

#[derive(Deserialize)]
struct PrometheusResults {
    result: Vec<PrometheusSeries>,
}

#[derive(Deserialize)]
struct PrometheusSeries {
    #[serde(default)]
    metric: BTreeMap<String, String>,
    #[serde(default)]
    values: Vec<(f64, String)>,
    value: Option<(f64, String)>,
}

/// Finds each member's scrape target: by its expected `instance`, or else by its ID in `ids` or its address.
pub(crate) async fn find_targets(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    cluster: &Cluster,
    ids: &MemberIds,
) -> Result<ScrapeTargets, RequestFailure> {
    if cluster.etcd.members.is_empty() {
        return query_server_time(client, endpoint).await.map(|_| BTreeMap::new());
    }
    let expected = any_of(cluster.etcd.members.iter().flat_map(instance_label_values));
    let (series, now) =
        try_join(query_up(client, endpoint, &expected), query_server_time(client, endpoint))
            .await?;
    let (mut targets, mut unmatched) = (ScrapeTargets::new(), Vec::new());
    for member in &cluster.etcd.members {
        let instances: Vec<String> = instance_label_values(member).map(str::to_owned).collect();
        let own: Vec<_> = series.iter().filter(|one| one.has_instance_in(&instances)).collect();
        let up = judge_up(&own, now).unwrap_or_else(|| {
            // A discovered member's `instance` is only a guess from `etcd.scrape_port`.
            if member.instance.is_none() || !member.is_listed() {
                unmatched.push(member);
            }
            Err(no_target_failure(member, endpoint))
        });
        targets.insert(member.name.clone(), ScrapeTarget { instances, up, age: up_age(&own, now) });
    }
    if !unmatched.is_empty() {
        let found = match_by_id_or_address(client, endpoint, cluster, &unmatched, ids, now);
        // If these queries fail, the other members' readings still hold.
        let found = Box::pin(found).await.unwrap_or_default();
        let taken: BTreeSet<_> = series.iter().filter_map(|one| one.label("instance")).collect();
        let is_free =
            |target: &ScrapeTarget| target.instances.iter().all(|it| !taken.contains(it.as_str()));
        targets.extend(found.into_iter().filter(|(_, target)| is_free(target)));
    }
    Ok(targets)
}

/// The recent samples of `up` for the instances that match a regex.
async fn query_up(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    instances: &str,
) -> Result<Vec<PrometheusSeries>, RequestFailure> {
    let selector = selector(endpoint, &[("instance", instances)]);
    query_series(client, endpoint, &[("query", format!("up{selector}[5m]"))]).await
}

/// Whether any fresh one of a member's `up` series is up. `None` without series.
fn judge_up(series: &[&PrometheusSeries], now: f64) -> Option<Result<bool, RequestFailure>> {
    let current: Vec<_> =
        series.iter().copied().filter(|one| latest_up_if_fresh(&one.values, now).is_ok()).collect();
    if let Some(label) = differing_label(&current) {
        return Some(Err(ambiguity_failure(label)));
    }
    let readings = series.iter().map(|one| latest_up_if_fresh(&one.values, now));
    readings.max_by_key(|up| up.as_ref().ok().copied())
}

/// The age of the newest of these series that is up. Zero if none is.
fn up_age(series: &[&PrometheusSeries], now: f64) -> Duration {
    let up = series.iter().filter(|one| latest_up_if_fresh(&one.values, now) == Ok(true));
    let ages = up.filter_map(|one| Some(now - one.values.last()?.0));
    ages.map(|age| Duration::try_from_secs_f64(age).unwrap_or_default()).min().unwrap_or_default()
}

fn ambiguity_failure(label: &str) -> RequestFailure {
    let detail = format!(
        "several series match the member and differ in `{label}`, so they are ignored. Set `prometheus.selector` to \
         select one"
    );
    RequestFailure::new(UnknownReadingCause::Unsupported, detail)
}

fn no_target_failure(member: &Member, endpoint: &Endpoint) -> RequestFailure {
    let wanted = instance_label_values(member).collect::<Vec<_>>().join(" or ");
    let selector = if endpoint.selector.is_some() { "Check `prometheus.selector`. " } else { "" };
    let advice = if member.instance.is_some() && member.is_listed() {
        "Correct or remove the member's `instance`"
    } else {
        "Add the member to a scrape job that has `etcd` in its name"
    };
    let detail = format!("Prometheus has no such target (instance {wanted}). {selector}{advice}");
    RequestFailure::new(UnknownReadingCause::Vanished, detail)
}

/// The quota and disk latency of the members in `ids` that Prometheus scrapes.
pub(crate) async fn query_storage_metrics(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    targets: &ScrapeTargets,
    ids: &MemberIds,
) -> Vec<(MemberName, MetricsView)> {
    let scraped =
        targets.iter().filter(|(name, one)| one.up == Ok(true) && ids.contains_key(*name));
    let scraped: Vec<_> = scraped.collect();
    if scraped.is_empty() {
        return Vec::new();
    }
    let instances = any_of(scraped.iter().flat_map(|(_, one)| &one.instances).map(String::as_str));
    let query = selector(endpoint, &[("__name__", STORAGE_SERIES), ("instance", &instances)]);
    let series = query_series(client, endpoint, &[("query", query)]).await.unwrap_or_default();
    let views = scraped.into_iter().filter_map(|(name, target)| {
        let own = series.iter().filter(|one| one.has_instance_in(&target.instances));
        let lines = own.filter_map(|one| {
            Some(format!("{} {}", one.label("__name__")?, one.value.as_ref()?.1))
        });
        let page = lines.collect::<Vec<_>>().join("\n");
        let view = MetricsView { member_id: ids.get(name).copied(), ..parse_metrics_page(&page) };
        (!page.is_empty()).then(|| (name.clone(), view))
    });
    views.collect()
}

impl PrometheusSeries {
    fn label(&self, name: &str) -> Option<&str> {
        self.metric.get(name).map(String::as_str)
    }

    fn has_instance_in(&self, instances: &[String]) -> bool {
        instances.iter().any(|instance| self.label("instance") == Some(instance))
    }
}

/// A label in which two series with the same `instance` differ.
fn differing_label<'s>(series: &[&'s PrometheusSeries]) -> Option<&'s str> {
    let names: BTreeSet<&str> =
        series.iter().flat_map(|one| one.metric.keys()).map(String::as_str).collect();
    names.into_iter().filter(|name| !REPLICA_LABELS.contains(name)).find(|name| {
        let differs = |a: &PrometheusSeries, b: &PrometheusSeries| {
            a.label("instance") == b.label("instance") && a.label(name) != b.label(name)
        };
        series.iter().any(|a| series.iter().any(|b| differs(a, b)))
    })
}

/// Whether the last sample is up. Fails if it is stale at `now`, in seconds.
fn latest_up_if_fresh(samples: &[(f64, String)], now: f64) -> Result<bool, RequestFailure> {
    let stale = |detail: String| RequestFailure::new(UnknownReadingCause::Stale, detail);
    let Some((at, value)) = samples.last() else { return Err(stale("no sample".into())) };
    let mut gaps: Vec<f64> = samples.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
    gaps.sort_by(f64::total_cmp);
    let Some(interval) = gaps.get(gaps.len() / 2) else {
        return Err(stale("only a single sample, so the scrape interval is unknown".into()));
    };
    let age = now - at;
    if age > interval * FRESH_INTERVALS {
        let [age, interval] = [age, *interval].map(|seconds| {
            text::duration(Duration::try_from_secs_f64(seconds.round()).unwrap_or_default())
        });
        return Err(stale(format!("the last sample is {age} old, scraped every {interval}")));
    }
    Ok(value == "1")
}

/// The highest revision any member showed in `[from, until]`.
pub(crate) async fn revision_max(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    cluster: &Cluster,
    ids: &MemberIds,
    from: Time,
    until: Time,
) -> Option<i64> {
    let span = until.since(from).as_millis().max(1);
    let targets = find_targets(client, endpoint, cluster, ids).await.ok()?;
    let instances = any_of(targets.values().flat_map(|one| &one.instances).map(String::as_str));
    let selector = selector(endpoint, &[("instance", &instances)]);
    let query = format!("max_over_time(etcd_debugging_mvcc_current_revision{selector}[{span}ms])");
    let ours = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs_f64();
    let ahead = query_server_time(client, endpoint).await.ok()? - ours;
    #[expect(clippy::cast_precision_loss, reason = "a time in milliseconds has 41 bits")]
    let at = format!("{:.3}", until.0 as f64 / 1000.0 + ahead);
    let series = query_series(client, endpoint, &[("query", query), ("time", at)]).await.ok()?;
    let unambiguous = targets.values().flat_map(|target| {
        let own: Vec<&PrometheusSeries> =
            series.iter().filter(|one| one.has_instance_in(&target.instances)).collect();
        if differing_label(&own).is_some() { Vec::new() } else { own }
    });
    unambiguous.filter_map(|one| parse_integer(&one.value.as_ref()?.1)).max()
}

/// The labels of each member's target.
pub(crate) async fn target_labels(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    cluster: &Cluster,
    ids: &MemberIds,
) -> Option<BTreeMap<MemberName, Labels>> {
    let targets = find_targets(client, endpoint, cluster, ids).await.ok()?;
    let instances = any_of(targets.values().flat_map(|one| &one.instances).map(String::as_str));
    let query = format!("up{}", selector(endpoint, &[("instance", &instances)]));
    let series = query_series(client, endpoint, &[("query", query)]).await.ok()?;
    let labels = targets.into_iter().filter_map(|(name, target)| {
        let own = series.iter().find(|one| one.has_instance_in(&target.instances))?;
        Some((name, Labels::new(&own.metric)))
    });
    Some(labels.collect())
}

/// Prometheus's current time, in seconds.
async fn query_server_time(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
) -> Result<f64, RequestFailure> {
    let series = query_series(client, endpoint, &[("query", "vector(time())".into())]).await?;
    // Use the result's timestamp. In VictoriaMetrics, the value of `time()` is 30 seconds behind it.
    let now = series.first().and_then(|one| Some(one.value.as_ref()?.0));
    now.ok_or_else(|| {
        RequestFailure::new(
            UnknownReadingCause::Unsupported,
            "Prometheus returned no result for `vector(time())`",
        )
    })
}

async fn query_series(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    query: &[(&str, String)],
) -> Result<Vec<PrometheusSeries>, RequestFailure> {
    let params: Vec<_> = query.iter().map(|(name, value)| (*name, value.as_str())).collect();
    Ok(query_api::instant_query::<PrometheusResults>(client, endpoint, &params, BODY_MAX)
        .await?
        .result)
}

fn instance_label_values(member: &Member) -> impl Iterator<Item = &str> {
    let addresses =
        std::iter::once(&member.client).chain(&member.metrics).map(|url| authority(url));
    member.instance.as_deref().into_iter().chain(addresses.filter(|_| member.instance.is_none()))
}

/// The configured `PromQL` selector, narrowed by a regex for each of these labels.
fn selector(endpoint: &Endpoint, patterns: &[(&str, &str)]) -> String {
    let configured =
        endpoint.selector.iter().flat_map(quorate_domain::alert::labels::Matchers::as_tuples);
    let configured = configured.map(|(name, value, is_pattern, is_negated)| {
        let operator = match (is_negated, is_pattern) {
            (false, false) => "=",
            (false, true) => "=~",
            (true, false) => "!=",
            (true, true) => "!~",
        };
        format!("{name}{operator}{}", serde_json::json!(value))
    });
    let own = patterns.iter().map(|(name, regex)| format!("{name}=~{}", serde_json::json!(regex)));
    let all: Vec<_> = configured.chain(own).collect();
    format!("{{{}}}", all.join(","))
}

/// A regex that matches exactly these values.
fn any_of<'v>(values: impl Iterator<Item = &'v str>) -> String {
    values.map(regex::escape).collect::<Vec<_>>().join("|")
}

#[cfg(test)]
mod tests {
    use std::{path::Path, time::Duration};

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::{
        net::http::{self, TrustedCas},
        testing::{missing_tools, mk_cluster},
    };

    /// A Prometheus whose clock is an hour ahead: it scraped m1 a moment ago and m2 long ago.
    async fn serve_fake_prometheus(mut tcp: TcpStream) {
        let mut question = Vec::new();
        while !question.ends_with(b"\r\n\r\n") {
            question.push(tcp.read_u8().await.unwrap());
        }
        let question = String::from_utf8(question).unwrap();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64() + 3600.0;
        let up = |port: u16, age: f64| {
            let values = [30.0, 15.0, 0.0].map(|before| format!("[{}, \"1\"]", now - age - before));
            let metric = format!(r#"{{"instance": "127.0.0.1:{port}"}}"#);
            format!(r#"{{"metric": {metric}, "values": [{}]}}"#, values.join(", "))
        };
        let result = if question.contains("vector") {
            format!(r#"{{"value": [{now}, "{}"]}}"#, now - 30.0) // As in VictoriaMetrics.
        } else if let Some((_, at)) = question.split_once("time=") {
            let at: f64 = at.split([' ', '&']).next().unwrap().parse().unwrap();
            let revision = if (now - at).abs() < 60.0 { 7 } else { 1 };
            format!(r#"{{"metric": {{"instance": "127.0.0.1:1"}}, "value": [{at}, "{revision}"]}}"#)
        } else {
            [up(1, 5.0), up(4, 100.0)].join(", ")
        };
        let body = format!(r#"{{"data": {{"result": [{result}]}}}}"#);
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
        tcp.write_all((head + &body).as_bytes()).await.unwrap();
    }

    /// Covers requirement E9 (tests/README.md).
    #[tokio::test]
    async fn sample_age_uses_prometheus_clock() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let served = tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                serve_fake_prometheus(tcp).await;
            }
        });
        let cluster = mk_cluster(Path::new("/x"), &[1, 2, 3, 4, 5, 6], missing_tools());
        let endpoint = Endpoint::unauthenticated(url);
        let client = http::client(TrustedCas::Nobody, Duration::from_secs(20)).await.unwrap();
        let up = find_targets(&client, &endpoint, &cluster, &MemberIds::new()).await.unwrap();
        assert_eq!(up["m1"].up, Ok(true));
        assert!((3..8).contains(&up["m1"].age.as_secs()), "{:?}", up["m1"].age);
        assert_eq!(
            up["m2"].up.as_ref().unwrap_err().cause,
            UnknownReadingCause::Stale,
            "it only looks fresh"
        );
        let now = Time(jiff::Timestamp::now().as_millisecond());
        let seen = revision_max(&client, &endpoint, &cluster, &MemberIds::new(), now, now).await;
        assert_eq!(seen, Some(7), "the latest samples bear a time that is still to come here");
        served.abort();
    }

    fn samples(times: &[f64], value: &str) -> Vec<(f64, String)> {
        times.iter().map(|at| (*at, value.to_owned())).collect()
    }

    /// Covers requirement E9 (tests/README.md).
    #[test]
    fn sample_expires_after_three_intervals() {
        assert!(!latest_up_if_fresh(&samples(&[70.0, 85.0, 100.0], "0"), 130.0).unwrap());
        assert!(latest_up_if_fresh(&samples(&[70.0, 85.0, 100.0], "1"), 130.0).unwrap());
        assert_eq!(
            latest_up_if_fresh(&samples(&[70.0, 85.0, 100.0], "1"), 146.0).unwrap_err().cause,
            UnknownReadingCause::Stale
        );
        assert_eq!(
            latest_up_if_fresh(&samples(&[100.0], "1"), 101.0).unwrap_err().cause,
            UnknownReadingCause::Stale
        );
        assert_eq!(latest_up_if_fresh(&[], 1.0).unwrap_err().cause, UnknownReadingCause::Stale);
    }

    #[test]
    fn instances_are_matched_literally() {
        let cluster = mk_cluster(Path::new("/x"), &[1, 2, 3], missing_tools());
        let instances = any_of(cluster.etcd.members.iter().flat_map(instance_label_values));
        assert_eq!(
            selector(&Endpoint::unauthenticated("http://x"), &[("instance", &instances)]),
            r#"{instance=~"127\\.0\\.0\\.1:1|127\\.0\\.0\\.1:3"}"#
        );
    }
}
