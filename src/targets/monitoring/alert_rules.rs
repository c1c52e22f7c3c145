//! Lists the alerting rules that Prometheus has loaded.

use serde::Deserialize;

use super::query_api;
use crate::net::http::{RequestFailure, TimedHttpClient};
use quorate_domain::{cell::admit::coverage::LoadedAlertRule, inventory::Endpoint};

/// The most bytes of the list that are read.
const BODY_MAX: usize = 32 << 20;

#[derive(Deserialize)]
struct RuleGroups {
    groups: Option<Vec<RuleGroup>>,
}

#[derive(Deserialize)]
struct RuleGroup {
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
struct Rule {
    name: String,
    query: String,
}

/// Reads `/api/v1/rules`, which some compatible servers lack.
pub(crate) async fn list_alert_rules(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
) -> Result<Vec<LoadedAlertRule>, RequestFailure> {
    let params = [("type", "alert"), ("exclude_alerts", "true")];
    let (status, body) = query_api::fetch(client, endpoint, "rules", &params, BODY_MAX).await?;
    let groups = query_api::parse::<RuleGroups>(status, &body)?.groups.unwrap_or_default();
    let rules = groups.into_iter().flat_map(|group| group.rules).map(|Rule { name, query }| {
        // Such a rule names an `etcd_` series, or selects the etcd job.
        LoadedAlertRule { name, needs_etcd_targets: query.contains("etcd") }
    });
    Ok(rules.collect())
}
