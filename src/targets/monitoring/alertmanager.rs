//! Reads the firing and suppressed alerts from Alertmanager.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use futures::future::join_all;
use reqwest::{Method, Url};
use serde::Deserialize;

use crate::{
    AlertState,
    net::http::{self, get_with_credentials},
};
use quorate_domain::{
    alert::{
        ANNOTATIONS_BYTES_MAX,
        labels::{LARGE_PATTERNS_MAX, Labels, Matchers},
        links::AlertLinks,
        silence::Silence,
    },
    base::time::Time,
    etcd::probe::reading::UnknownReadingCause,
    inventory::{Cluster, Endpoint},
    rules::action::{ErrorKind, Failure},
};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AlertmanagerAlert {
    labels: BTreeMap<String, String>,
    annotations: Option<BTreeMap<String, String>>,
    #[serde(rename = "generatorURL")]
    generator_url: Option<String>,
    starts_at: Time,
    #[serde(default)]
    fingerprint: String,
    status: AlertmanagerStatus,
}

impl AlertmanagerAlert {
    /// The annotations and links that a webhook delivery would have stored.
    fn stored_annotations(&self) -> Option<Labels> {
        let mut left = ANNOTATIONS_BYTES_MAX;
        let fitting = self.annotations.iter().flatten().filter(|(name, text)| {
            left.checked_sub(name.len() + text.len()).map(|rest| left = rest).is_some()
        });
        let mut stored = Some(Labels::new(fitting)).filter(|all| !all.is_empty());
        let generator_url = self.generator_url.as_deref().unwrap_or_default();
        AlertLinks { generator_url, ..AlertLinks::default() }.add_to(&mut stored);
        stored
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AlertmanagerStatus {
    #[serde(default)]
    state: String,
    #[serde(default)]
    silenced_by: Vec<String>,
    #[serde(default)]
    inhibited_by: Vec<String>,
    /// The time intervals of its route that mute the alert. Alertmanager leaves this empty in its list of alerts.
    #[serde(default)]
    muted_by: Vec<String>,
}

impl AlertmanagerStatus {
    /// Whether Alertmanager suppresses the alert for any reason. A suppressed alert triggers no repair.
    fn is_suppressed(&self) -> bool {
        let by = [&self.silenced_by, &self.inhibited_by, &self.muted_by];
        self.state == "suppressed" || by.iter().any(|by| !by.is_empty())
    }
}

/// The cluster's alerts, including suppressed ones, merged over all instances that answer. With `poll_only`, they
/// include those that lack a label of `match`, since no webhook would show that mistake.
pub(crate) async fn fetch_alerts(
    endpoint: &Endpoint,
    cluster: &Cluster,
) -> Result<Vec<AlertState>, Failure> {
    let query = alert_filters(&cluster.matches, cluster.polls_alerts);
    let urls: Vec<_> = endpoint.urls().map(|url| format!("{url}/api/v2/alerts")).collect();
    let lists = join_all(
        urls.iter().map(|url| get(endpoint, url, &query, cluster.probe_timeout, parse_alerts)),
    );
    let mut merged = BTreeMap::<Labels, AlertState>::new();
    for alert in merge_instance_results(lists.await)? {
        if let Some(known) = merged.get_mut(&alert.labels) {
            known.starts_at = known.starts_at.min(alert.starts_at);
            known.silenced |= alert.silenced;
        } else {
            merged.insert(alert.labels.clone(), alert);
        }
    }
    Ok(merged.into_values().collect())
}

/// The cluster's alerts at one Alertmanager instance.
pub(crate) async fn fetch_instance_alerts(
    endpoint: &Endpoint,
    url: &str,
    matches: &Matchers,
    timeout: Duration,
) -> Result<Vec<AlertState>, Failure> {
    let query = alert_filters(matches, false);
    get(endpoint, &format!("{url}/api/v2/alerts"), &query, timeout, parse_alerts).await
}

/// The query for the alerts that satisfy `matches`, and with `or_missing` also those that lack its labels. Only equality
/// matchers without special characters are sent, because every Alertmanager version parses those alike. The result may
/// therefore include other alerts.
fn alert_filters(matches: &Matchers, or_missing: bool) -> Vec<(&'static str, String)> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let filters = matches.equalities().filter_map(|(name, value)| {
        let (is_plain, filter) = if or_missing {
            let is_pattern = value.chars().all(|c| is_word(c) || "-./: ".contains(c));
            (is_pattern, format!("{name}=~\"{value}|\""))
        } else {
            (!value.contains(['"', '\\', '\n']), format!("{name}=\"{value}\""))
        };
        (is_plain && name.chars().all(is_word)).then_some(("filter", filter))
    });
    filters.collect()
}

/// Each silence that is active or pending at any instance. The error is `Unavailable` only if no instance is up.
pub(crate) async fn fetch_silences(
    endpoint: &Endpoint,
    timeout: Duration,
) -> Result<Vec<Silence>, Failure> {
    let urls: Vec<_> = endpoint.urls().map(|url| format!("{url}/api/v2/silences")).collect();
    let lists = join_all(urls.iter().map(|url| get(endpoint, url, &[], timeout, parse_silences)));
    let failure = match merge_instance_results(lists.await) {
        Ok(silences) => return Ok(silences),
        Err(failure) => failure,
    };
    let are_up = join_all(endpoint.urls().map(|url| is_up(endpoint, url, timeout))).await;
    let kind = if are_up.contains(&true) { ErrorKind::Other } else { ErrorKind::Unavailable };
    Err(Failure::new(kind, failure.message))
}

/// Whether an instance may be serving operators. Any reply counts, except a proxy's report that it cannot reach it.
async fn is_up(endpoint: &Endpoint, url: &str, timeout: Duration) -> bool {
    let Ok(url) = Url::parse(&format!("{url}/-/healthy")) else { return false };
    let status = async {
        let client = http::client_for(endpoint, timeout).await?;
        http::fetch_status_and_body(client.request(Method::GET, url), 0).await
    };
    match status.await {
        Ok((status, _)) => !(502..=504).contains(&status),
        Err(failure) => failure.cause == UnknownReadingCause::Tls,
    }
}

/// Joins the lists of the instances that answered. Fails only if none did.
fn merge_instance_results<T>(mut lists: Vec<Result<Vec<T>, Failure>>) -> Result<Vec<T>, Failure> {
    if lists.iter().any(Result::is_ok) {
        return Ok(lists.into_iter().flatten().flatten().collect());
    }
    lists.pop().unwrap_or(Ok(Vec::new()))
}

async fn get<T>(
    endpoint: &Endpoint,
    url: &str,
    query: &[(&str, String)],
    timeout: Duration,
    parse: fn(&[u8]) -> Result<T, serde_json::Error>,
) -> Result<T, Failure> {
    let what = format!("querying Alertmanager at {}", http::authority(url));
    let client =
        http::client_for(endpoint, timeout).await.map_err(|error| error.to_failure(&what))?;
    let body = get_with_credentials(&client, endpoint, url, query)
        .await
        .map_err(|error| error.to_failure(&what))?;
    parse(&body).map_err(|error| {
        Failure::new(ErrorKind::Other, format!("{what}: cannot parse the response: {error}"))
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AlertmanagerSilence {
    #[serde(default)]
    id: String,
    starts_at: Option<Time>,
    ends_at: Option<Time>,
    matchers: Vec<SilenceMatcher>,
    status: AlertmanagerStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SilenceMatcher {
    name: String,
    value: String,
    is_regex: bool,
    is_equal: Option<bool>,
}

impl SilenceMatcher {
    fn to_matcher_string(&self) -> String {
        let operator = match (self.is_equal.unwrap_or(true), self.is_regex) {
            (true, false) => "=",
            (true, true) => "=~",
            (false, false) => "!=",
            (false, true) => "!~",
        };
        let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"");
        let is_plain = self.name.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
        let name = if is_plain { self.name.clone() } else { format!("\"{}\"", escape(&self.name)) };
        format!(r#"{name}{operator}"{}""#, escape(&self.value))
    }
}

/// Compiles a silence's matchers. It drops any that quorate cannot parse, such as a regex that does not compile. If the
/// list has too many patterns, it keeps only its start. The silence then covers more alerts, never fewer.
fn compile_matchers(mut texts: Vec<String>) -> Option<Matchers> {
    let parse = |texts: &[String]| Matchers::parse(&format!("{{{}}}", texts.join(","))).ok();
    parse(&texts).or_else(|| {
        texts.retain(|text| parse(std::slice::from_ref(text)).is_some());
        parse(&texts).or_else(|| parse(&texts[..LARGE_PATTERNS_MAX.min(texts.len())]))
    })
}

fn parse_silences(body: &[u8]) -> Result<Vec<Silence>, serde_json::Error> {
    /// The matchers that are still in use, by their text. Compiling them costs far more than reading them.
    static COMPILED: Mutex<BTreeMap<Vec<String>, Weak<Matchers>>> = Mutex::new(BTreeMap::new());
    let compiled = || COMPILED.lock().unwrap_or_else(PoisonError::into_inner);
    let silences: Vec<AlertmanagerSilence> = serde_json::from_slice(body)?;
    compiled().retain(|_, matchers| matchers.strong_count() > 0);
    let matchers = |silence: &AlertmanagerSilence| {
        let texts: Vec<_> =
            silence.matchers.iter().map(SilenceMatcher::to_matcher_string).collect();
        let known = compiled().get(&texts).and_then(Weak::upgrade);
        known.or_else(|| {
            let matchers = Arc::new(compile_matchers(texts.clone())?);
            compiled().insert(texts, Arc::downgrade(&matchers));
            Some(matchers)
        })
    };
    let current = silences.iter().filter_map(|one| {
        let starts_at = match one.status.state.as_str() {
            "active" => None,
            "pending" => Some(one.starts_at?),
            _ => return None,
        };
        let ends_at = one.ends_at.unwrap_or(Time::MAX);
        Some(Silence { id: one.id.clone(), matchers: matchers(one)?, starts_at, ends_at })
    });
    Ok(current.collect())
}

fn parse_alerts(body: &[u8]) -> Result<Vec<AlertState>, serde_json::Error> {
    let mut alerts: Vec<AlertmanagerAlert> = serde_json::from_slice(body)?;
    // kube-prometheus inhibits `info` alerts to reduce noise. Such an alert starts no repair, but is no silence either.
    let is_filter = |alert: &&AlertmanagerAlert| {
        alert.labels.get("alertname").is_some_and(|name| name == "InfoInhibitor")
    };
    let filters: Vec<String> =
        alerts.iter().filter(is_filter).map(|alert| alert.fingerprint.clone()).collect();
    alerts.retain(|AlertmanagerAlert { status, .. }| {
        let is_noise = status.inhibited_by.iter().any(|by| filters.contains(by));
        !(is_noise && status.silenced_by.is_empty())
    });
    let state = |alert: AlertmanagerAlert| AlertState {
        annotations: alert.stored_annotations(),
        labels: Labels::new(alert.labels),
        starts_at: alert.starts_at,
        silenced: alert.status.is_suppressed(),
    };
    Ok(alerts.into_iter().map(state).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An active silence with `count` matchers for this pattern on `job`.
    fn silence_with_patterns(pattern: &str, count: usize) -> Arc<Matchers> {
        let matcher = serde_json::json!({"name": "job", "value": pattern, "isRegex": true});
        let matchers = vec![matcher; count];
        let body = serde_json::json!([{"status": {"state": "active"}, "matchers": matchers}]);
        parse_silences(body.to_string().as_bytes()).unwrap().remove(0).matchers
    }

    #[test]
    fn matchers_are_compiled_once_while_in_use() {
        let first = silence_with_patterns("once.*", 1);
        assert!(Arc::ptr_eq(&first, &silence_with_patterns("once.*", 1)));
        assert!(!Arc::ptr_eq(&first, &silence_with_patterns("once.*", 2)));
    }

    #[test]
    fn silence_keeps_all_small_patterns() {
        assert_eq!(silence_with_patterns("etcd.*", 100).names().count(), 100);
    }

    #[test]
    fn silence_with_many_patterns_applies() {
        let silence = silence_with_patterns("etcd.*|x{3000}", LARGE_PATTERNS_MAX + 1);
        assert_eq!(silence.names().count(), LARGE_PATTERNS_MAX);
        assert!(silence.matches(&Labels::new([("job", "etcd")])));
    }

    #[test]
    fn distinguishes_silenced_from_firing_alerts() {
        let body = br#"[
            {"annotations":{},"endsAt":"2026-11-21T03:40:00.000Z","fingerprint":"a","receivers":[{"name":"q"}],
             "startsAt":"2026-11-21T03:33:52.240Z","status":{"inhibitedBy":[],"silencedBy":[],"mutedBy":[],"state":"active"},
             "updatedAt":"2026-11-21T03:35:52.240Z","generatorURL":"","labels":{"alertname":"etcdNoLeader","cluster":"c1"}},
            {"startsAt":"2026-11-21T03:33:52Z","status":{"silencedBy":["x"],"state":"suppressed"},"labels":{"alertname":"b"}}]"#;
        let alerts = parse_alerts(body).unwrap();
        assert_eq!(alerts[0].labels.get("cluster"), "c1");
        assert_eq!(alerts[0].starts_at, "2026-11-21T03:33:52.240Z".parse().unwrap());
        assert_eq!((alerts[0].silenced, alerts[1].silenced), (false, true));
    }

    #[test]
    fn keeps_annotations_that_fit() {
        let body = serde_json::json!([{
            "startsAt": "2026-11-21T03:33:52Z", "labels": {"alertname": "a"}, "status": {},
            "annotations": {"description": "x".repeat(ANNOTATIONS_BYTES_MAX), "summary": "Full"},
            "generatorURL": "http://prometheus/graph",
        }]);
        let stored =
            parse_alerts(body.to_string().as_bytes()).unwrap().remove(0).annotations.unwrap();
        assert_eq!((stored.get("summary"), stored.get("description")), ("Full", ""));
        assert_eq!(AlertLinks::from_annotations(&stored).generator_url, "http://prometheus/graph");
    }

    #[test]
    fn info_inhibitor_is_no_silence() {
        let alert = |name: &str, status| {
            serde_json::json!({
                "startsAt": "2026-11-21T03:33:52Z", "fingerprint": name, "labels": {"alertname": name}, "status": status,
            })
        };
        let body = serde_json::json!([
            alert("InfoInhibitor", serde_json::json!({})),
            alert("noise", serde_json::json!({"inhibitedBy": ["InfoInhibitor"]})),
            alert(
                "silenced",
                serde_json::json!({"inhibitedBy": ["InfoInhibitor"], "silencedBy": ["s"]})
            ),
            alert("inhibited", serde_json::json!({"inhibitedBy": ["maintenance"]})),
        ]);
        let alerts = parse_alerts(body.to_string().as_bytes()).unwrap();
        let found: Vec<_> =
            alerts.iter().map(|one| (one.labels.get("alertname"), one.silenced)).collect();
        assert_eq!(found, [("InfoInhibitor", false), ("silenced", true), ("inhibited", true)]);
    }

    #[test]
    fn active_silences_match_like_alertmanager() {
        let body = br#"[{"status":{"state":"expired"},"matchers":[]}, {"status":{"state":"active"},"matchers":[
            {"name":"a","value":"x\"\\n","isRegex":false},
            {"name":"b","value":"m\\d","isRegex":true,"isEqual":false},
            {"name":"c","value":"(","isRegex":true}]}]"#;
        let [silence]: [Silence; 1] = parse_silences(body).unwrap().try_into().unwrap();
        let covers = |a, b| silence.matchers.matches(&Labels::new([("a", a), ("b", b)]));
        assert!(covers("x\"\\n", "m12") && !covers("x\"\\n", "m1") && !covers("x", "m12"));
    }

    /// Covers requirement C4 (tests/README.md).
    #[test]
    fn detects_every_kind_of_suppression() {
        for (status, suppressed) in [
            (r#"{"state":"active","silencedBy":[],"inhibitedBy":[]}"#, false),
            (r#"{"state":"suppressed","silencedBy":[],"inhibitedBy":["966e533cb049df0b"]}"#, true),
            (r#"{"state":"suppressed","inhibitedBy":[],"mutedBy":["maintenance-window"]}"#, true),
            (r#"{"state":"suppressed"}"#, true),
            (r#"{"state":"active","mutedBy":["night"]}"#, true),
            ("{}", false),
        ] {
            let body = format!(
                r#"[{{"startsAt":"2026-11-24T10:00:00Z","labels":{{"a":"b"}},"status":{status}}}]"#
            );
            assert_eq!(parse_alerts(body.as_bytes()).unwrap()[0].silenced, suppressed, "{status}");
        }
    }
}
