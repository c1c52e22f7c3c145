//! The steady load of the soak: flapping alerts, the service that repairs call, and open UI pages.

use std::{cell::Cell, time::Duration};

use anyhow::Result;
use axum::Router;
use futures::future::{join, join_all};
use jiff::Timestamp;
use reqwest::{
    Client,
    header::{AUTHORIZATION, HeaderMap, HeaderValue},
};
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    time::{interval, sleep},
};

use super::{pages::refresh_on_events, served::cluster_name};

/// The response to `ServiceFault`. `SERVICE` stands for the mock service's address.
const RULES: &str = r#"apiVersion: quorate/v1
kind: Response
metadata: {name: service-fault, description: The mock service has a fault.}
spec:
  about: custom
  signals:
    fault: '{alertname="ServiceFault"}'
  when: 'signals.fault.firing > 0'
  confirm: 'true'
  grace: {for: 10s, samples: 2, max_gap: 10s}
  guards:
    cooldown: 1m
    attempts: {max: 100, per: 1h, then: escalate}
  ladder:
    - {playbook: restart-mock-service, mode: auto}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: restart-mock-service, description: Restart the mock service.}
spec:
  destroys: nothing
  steps:
    - name: inspect
      http.request: {method: GET, url: "http://SERVICE/status", changes: nothing}
    - name: restart
      http.request: {method: POST, url: "http://SERVICE/restart", changes: service}
    - name: recheck
      http.request: {method: GET, url: "http://SERVICE/status", changes: nothing}
"#;

/// The periods in which a cluster's alerts fire, in seconds after its turn begins. The first is shorter than the grace
/// period, and the second is long enough for one repair.
const FIRING_PERIODS: [(usize, usize); 2] = [(0, 3), (7, 40)];

/// The alerts, each with N if every Nth cluster has it. Probes refute the etcd alert. It is rare because its incident
/// causes about ten full probes.
const ALERTS: [(&str, usize); 3] =
    [("ServiceFault", 1), ("MatchesNoResponse", 1), ("etcdInsufficientMembers", 20)];

/// The open pages, each with the cluster whose changes it follows, or an empty name for all clusters.
const PAGES: [(&str, &str); 6] = [
    ("/ui", ""),
    ("/ui", ""),
    ("/ui/incidents", ""),
    ("/ui/runs", ""),
    ("/ui/alerts", ""),
    ("/ui/clusters/cluster-00000", "cluster-00000"),
];

/// The time between the turns of two clusters.
const TURN_INTERVAL: Duration = Duration::from_secs(1);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Longer than the server keeps a page's event stream open.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

/// Starts a service that answers every request with 200, and returns the rules whose repair calls it.
pub(super) async fn start_mock_service() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let router = Router::new().fallback(async || "ok");
    drop(tokio::spawn(axum::serve(listener, router).into_future()));
    Ok(RULES.replace("SERVICE", &address.to_string()))
}

/// The clients of one server.
pub(super) struct SoakLoad {
    base: String,
    clusters: usize,
    sender: Client,
    browser: Client,
    /// The number of failed requests. They are counted so that one of them does not end a long run.
    pub(super) failures: Cell<u32>,
}

impl SoakLoad {
    pub(super) fn new(base: &str, token: &str, clusters: usize) -> Result<Self> {
        let builder = || Client::builder().no_proxy().timeout(REQUEST_TIMEOUT);
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, HeaderValue::from_str(&format!("Bearer {token}"))?);
        Ok(Self {
            base: base.to_owned(),
            clusters,
            sender: builder().build()?,
            browser: builder().default_headers(headers).build()?,
            failures: Cell::new(0),
        })
    }

    /// Applies the load until the future is dropped.
    pub(super) async fn run(&self) {
        let pages = PAGES.map(|(path, cluster)| self.keep_page_open(path, cluster));
        join(self.flap_alerts(), join_all(pages)).await;
    }

    pub(super) fn record_failure(&self) {
        self.failures.set(self.failures.get() + 1);
    }

    async fn keep_page_open(&self, path: &str, cluster: &str) {
        loop {
            if refresh_on_events(&self.browser, &self.base, path, cluster).await.is_err() {
                self.record_failure();
            }
            sleep(RECONNECT_DELAY).await;
        }
    }

    async fn flap_alerts(&self) {
        let (origin, mut turns) = (Timestamp::now(), interval(TURN_INTERVAL));
        for second in 0..usize::MAX {
            turns.tick().await;
            let alerts = self.changed_alerts(origin, second);
            let body = json!({"version": "4", "status": "firing", "alerts": alerts});
            let request = self.sender.post(format!("{}/api/v1/webhook", self.base)).json(&body);
            if !request.send().await.is_ok_and(|answer| answer.status().is_success()) {
                self.record_failure();
            }
        }
    }

    /// The alerts that fire or resolve `second` seconds after `origin`.
    fn changed_alerts(&self, origin: Timestamp, second: usize) -> Vec<Value> {
        let time = |offset: usize| (origin + Duration::from_secs(offset as u64)).to_string();
        let mut alerts = Vec::new();
        for (from, until) in FIRING_PERIODS {
            let edges = [
                (from, "firing", "0001-01-01T00:00:00Z".to_owned()),
                (until, "resolved", time(second)),
            ];
            for (age, status, ends_at) in edges {
                let Some(turn) = second.checked_sub(age) else { continue };
                let number = turn % self.clusters;
                let due = ALERTS.iter().filter(|(_, every)| number.is_multiple_of(*every));
                alerts.extend(due.map(|(name, _)| {
                    let labels = json!({"alertname": name, "cluster": cluster_name(number)});
                    json!({"status": status, "labels": labels, "startsAt": time(turn + from), "endsAt": ends_at})
                }));
            }
        }
        alerts
    }
}
