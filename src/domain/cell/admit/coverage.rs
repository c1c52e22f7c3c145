//! Finds the repairs that nothing can trigger or confirm. `doctor` shows them as warnings.

use std::collections::BTreeMap;

use super::suitability::{lacks_kubernetes_for, second_source_warning, why_unsuitable};
use crate::{
    base::{id::MemberName, text},
    inventory::Cluster,
    rules::{
        Rules,
        action::Catalogue,
        bindings::cluster_value,
        expr::{HostLookup, Value, Variables},
        response::{RepairComponent, Response},
    },
};

/// The variables whose values come from a member's metrics.
const METRICS_VARIABLES: [&str; 6] =
    ["near_quota", "quota_bytes", "slow_disks", "fast_disks", "fsync_ms", "commit_ms"];

/// A gap that leaves some faults unrepaired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoverageGap {
    /// The kind of gap.
    pub kind: &'static str,
    /// The gap, its effect and the remedy.
    pub text: String,
}

/// An alerting rule that Prometheus has loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedAlertRule {
    /// The name of its alerts.
    pub name: String,
    /// Whether it reads series that are scraped from etcd.
    pub needs_etcd_targets: bool,
}

/// What a cluster's monitoring provides. The default shows no gap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MonitoringSurvey {
    /// Prometheus's alerting rules, or why it does not list them. `None` if it was not reached.
    pub alert_rules: Option<Result<Vec<LoadedAlertRule>, String>>,
    /// Whether Prometheus answers, but scrapes none of the serving members.
    pub scrapes_no_member: bool,
    /// The serving members that Prometheus does not scrape, each with the cause and the remedy.
    pub unscraped: BTreeMap<MemberName, String>,
    /// The serving members whose metrics no source provides.
    pub without_metrics: Vec<MemberName>,
    /// The entries of `etcd.endpoints` that no longer answer, each with its failure.
    pub dead_endpoints: Vec<String>,
    /// The members whose static pods have `initial-cluster-state=new`, and so would start a new cluster without data.
    pub members_with_new_cluster_state: Vec<MemberName>,
    /// What the Kubernetes role lacks for the repairs that follow an attestation.
    pub role_gap: Option<String>,
}

/// Names the parts of a cluster that no response is about: `etcd`, `the nodes` or both. `None` if there are none.
pub fn uncovered_components(cluster: &Cluster, rules: &Rules) -> Option<&'static str> {
    let lacks = |component| rules.responses.values().all(|response| response.about != component);
    let is_etcd_uncovered = cluster.has_etcd() && lacks(RepairComponent::Etcd);
    match (is_etcd_uncovered, cluster.kubernetes.is_some() && lacks(RepairComponent::Node)) {
        (true, true) => Some("etcd or the nodes"),
        (true, false) => Some("etcd"),
        (false, true) => Some("the nodes"),
        (false, false) => None,
    }
}

/// The gaps that follow from the inventory entry and the rules alone.
pub fn configuration_gaps(cluster: &Cluster, rules: &Rules) -> Vec<CoverageGap> {
    let waits_for_alerts = !cluster.has_probe_trigger()
        && (cluster.has_etcd() || cluster.kubernetes.is_some())
        && rules.responses.values().any(|response| response.follows_triggers);
    let triggers = waits_for_alerts.then(|| CoverageGap {
        kind: "triggers",
        text: "Only alerts start repairs, so a repair waits for its alert, and none starts while monitoring is \
               down. Add `triggers: [alerts, probes]` to the cluster's entry."
            .into(),
    });
    let second_source = second_source_warning(cluster)
        .map(|text| CoverageGap { kind: "prometheus", text: text.into() });
    // Without any response, a preflight check fails instead.
    let uncovered = uncovered_components(cluster, rules).filter(|_| !rules.responses.is_empty());
    let uncovered = uncovered.map(|components| CoverageGap {
        kind: "rules",
        text: format!(
            "No response covers {components}, so quorate does not repair such faults. Add `builtin` to `rules` in the \
             configuration, and check that no override disables those responses."
        ),
    });
    uncovered.into_iter().chain(triggers).chain(second_source).collect()
}

impl MonitoringSurvey {
    /// The gaps for a cluster with these rules.
    pub fn gaps(
        &self,
        cluster: &Cluster,
        rules: &Rules,
        catalogue: &Catalogue,
    ) -> Vec<CoverageGap> {
        if *self == Self::default() {
            return Vec::new();
        }
        let cluster_variable = cluster_value(cluster);
        let usable = rules.responses.values().map(|response| &**response).filter(|response| {
            has_usable_playbook(response, cluster, rules, catalogue)
                && can_trigger(response, &cluster_variable, |_| true)
        });
        let usable: Vec<&Response> = usable.collect();
        let alert_triggered =
            usable.iter().copied().filter(|response| !response.is_probe_triggered_in(cluster));
        let alert_triggered: Vec<&Response> = alert_triggered.collect();
        let gaps = [
            ("triggers", self.missing_rules_warning(&alert_triggered, &cluster_variable)),
            ("prometheus", self.missing_targets_warning(&alert_triggered, &cluster_variable)),
            ("metrics", self.missing_metrics_warning(&usable, cluster)),
            ("inventory", self.dead_endpoints_warning()),
            ("service", self.new_cluster_state_warning()),
            ("role", self.role_gap.clone()),
        ];
        gaps.into_iter()
            .filter_map(|(kind, text)| Some(CoverageGap { kind, text: text? }))
            .collect()
    }

    fn new_cluster_state_warning(&self) -> Option<String> {
        (!self.members_with_new_cluster_state.is_empty()).then(|| {
            format!(
                "The static pod of {} has initial-cluster-state=new, so a member that loses its data can start an \
                 empty cluster that accepts writes. Add --initial-cluster-state=existing to the command in \
                 /etc/kubernetes/manifests/etcd.yaml, on one node at a time. This restarts the member.",
                text::list(&self.members_with_new_cluster_state)
            )
        })
    }

    fn dead_endpoints_warning(&self) -> Option<String> {
        (!self.dead_endpoints.is_empty()).then(|| {
            format!(
                "No member answers at {}. quorate follows etcd's member list, but could not find the members again \
                 without its journal. Add a current member to `etcd.endpoints`, then remove the old entries.",
                text::list(&self.dead_endpoints)
            )
        })
    }

    /// Names the responses for which Prometheus has no alerting rule.
    fn missing_rules_warning(
        &self,
        responses: &[&Response],
        cluster_variable: &Value,
    ) -> Option<String> {
        let loaded = match self.alert_rules.as_ref()? {
            Ok(loaded) => loaded,
            Err(why) => {
                return names(responses.iter().copied()).map(|names| {
                    format!(
                        "Prometheus does not list its alerting rules ({why}), so it is unknown whether anything \
                         triggers {names}. Test your rule files with `quorate check --alerts FILE`."
                    )
                });
            }
        };
        let untriggered = responses
            .iter()
            .filter(|one| !is_triggered_by(one, cluster_variable, loaded, |_| true));
        Some(format!(
            "Prometheus has no alerting rule that triggers {}. Unless their alerts come from elsewhere, these repairs \
             never start. Run `quorate rules export shipped`, and load the files in `shipped/alerts` into Prometheus.",
            names(untriggered.copied())?
        ))
    }

    /// Names the members that Prometheus does not scrape, and the responses whose alerts cannot fire without them.
    fn missing_targets_warning(
        &self,
        responses: &[&Response],
        cluster_variable: &Value,
    ) -> Option<String> {
        if self.unscraped.is_empty() {
            return None;
        }
        let loaded = self.alert_rules.iter().flatten().next().filter(|_| self.scrapes_no_member);
        let untriggered = responses.iter().copied().filter(|one| {
            loaded.is_some_and(|loaded| {
                is_triggered_by(one, cluster_variable, loaded, |_| true)
                    && !is_triggered_by(one, cluster_variable, loaded, |rule| {
                        !rule.needs_etcd_targets
                    })
            })
        });
        let untriggered = names(untriggered)
            .map_or_else(String::new, |names| format!(" No alert can reliably trigger {names}."));
        let (member, remedy) = self.unscraped.first_key_value()?;
        Some(format!(
            "Prometheus does not scrape {}, so it cannot confirm that a silent member is down.{untriggered} {member}: {}",
            text::list(self.unscraped.keys()),
            text::sentence(remedy)
        ))
    }

    /// Names the responses that need the members' metrics to confirm a fault.
    fn missing_metrics_warning(
        &self,
        responses: &[&Response],
        cluster: &Cluster,
    ) -> Option<String> {
        if self.without_metrics.is_empty() {
            return None;
        }
        let unconfirmed = responses.iter().copied().filter(|response| {
            METRICS_VARIABLES.iter().any(|name| response.confirm.source().contains(name))
        });
        let key = if cluster.etcd.discovery.is_some() {
            "`etcd.scrape_port` to that port"
        } else {
            "each member's `metrics` to that URL"
        };
        Some(format!(
            "The metrics of {} cannot be read, so quorate cannot confirm a slow disk or, before etcd 3.6, a database \
             near its quota. This affects {}. Make etcd's `--listen-metrics-urls` reachable and set {key}, or let \
             the cluster's `prometheus` scrape the members.",
            text::list(&self.without_metrics),
            names(unconfirmed)?
        ))
    }
}

/// The responses' names as a list, or `None` without any.
fn names<'r>(responses: impl Iterator<Item = &'r Response>) -> Option<String> {
    let names: Vec<_> = responses.map(|response| &response.name).collect();
    (!names.is_empty()).then(|| text::list(names))
}

/// Whether the cluster has the response's component, and a playbook of its ladder can work there.
fn has_usable_playbook(
    response: &Response,
    cluster: &Cluster,
    rules: &Rules,
    catalogue: &Catalogue,
) -> bool {
    let has_component = if response.about == RepairComponent::Etcd {
        cluster.has_etcd()
    } else {
        !response.about.is_repaired_through_kubernetes() || cluster.kubernetes.is_some()
    };
    let mut playbooks =
        response.ladder.iter().filter_map(|rung| rules.playbooks.get(&rung.playbook));
    has_component
        && playbooks.any(|playbook| {
            !lacks_kubernetes_for(playbook, cluster)
                && why_unsuitable(playbook, cluster, catalogue).is_none()
        })
}

/// Whether the alerts of the loaded rules that pass `can_fire` can open the response's incident.
fn is_triggered_by(
    response: &Response,
    cluster_variable: &Value,
    loaded: &[LoadedAlertRule],
    can_fire: fn(&LoadedAlertRule) -> bool,
) -> bool {
    can_trigger(response, cluster_variable, |signal| {
        let matchers = response.signals.get(signal).into_iter().flatten();
        let mut pairs =
            matchers.flat_map(|matchers| loaded.iter().map(move |rule| (matchers, rule)));
        pairs.any(|(matchers, rule)| can_fire(rule) && matchers.allows("alertname", &rule.name))
    })
}

/// Whether `when` can hold if only the signals that pass `can_fire` ever fire.
fn can_trigger(
    response: &Response,
    cluster_variable: &Value,
    can_fire: impl Fn(&str) -> bool,
) -> bool {
    let can_fire_names: Vec<&str> =
        response.signals.keys().map(String::as_str).filter(|it| can_fire(it)).collect();
    let signals = response.signals.keys().map(|name| {
        // The count of a signal that can fire stays unknown, since any number of its alerts may fire.
        let counts =
            (!can_fire_names.contains(&name.as_str())).then_some(("firing", Value::Int(0)));
        (name.as_str(), Value::map(counts))
    });
    let known = TriggerVariables { cluster: cluster_variable, signals: Value::map(signals) };
    !can_fire_names.is_empty() && response.when.eval_bool(&known) != Ok(false)
}

/// The variables of `when` that are known before any alert fires.
struct TriggerVariables<'v> {
    cluster: &'v Value,
    signals: Value,
}

impl Variables for TriggerVariables<'_> {
    fn root(&self, name: &str) -> Option<Value> {
        match name {
            "cluster" => Some(self.cluster.clone()),
            "signals" => Some(self.signals.clone()),
            _ => None,
        }
    }

    fn host_of(&self, _: HostLookup, _: &str) -> Option<Value> {
        None
    }

    fn now(&self) -> i64 {
        0
    }
}
