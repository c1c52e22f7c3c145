//! Reads one cluster's entry.

use std::{collections::BTreeMap, ops::Range, sync::PoisonError};

use super::{
    endpoint, etcd, host_services,
    hosts::{self, SshSettings},
    kubernetes::{self, KubernetesKeys},
    maintenance,
    schedule::{self, Schedule},
    shared::ClusterReadContext,
};
use crate::config::values::{
    field::host_of,
    forms::{NAME, NAME_PATTERN},
};
use quorate_domain::{
    alert::labels::Matchers,
    base::id::{ClusterName, HostName},
    inventory::{
        Cluster, DEFAULT_SHARD, DisruptionBudget, Endpoint, Etcd, Host, Kubernetes, LossBudget,
        Mode, PolicyEntry, Triggers, power::Power,
    },
    maintenance::Window,
    node::conditions::ConditionTable,
    rules::{
        codes, entry,
        form::ValueSchema,
        keys::{Keys as _, keys, require},
        yaml::{
            Node,
            read::{DiagnosticSink, NamingConvention, first_line_span},
        },
    },
};

keys! {
    pub(in crate::config) struct ClusterKeys<'n> {
        /// The cluster's name. Must be unique.
        name: Option<String> = required(parsed(KEBAB_NAME, read_kebab_name));
        /// Selects the alerts that belong to this cluster. Required if there are several clusters.
        r#match: Option<Matchers> = optional(MATCHERS);
        /// Custom labels, available as `cluster.labels` in expressions.
        labels: Option<BTreeMap<String, String>> = optional(Map(TEXT));
        /// The shard that manages this cluster. Each shard needs a replica. Ignored with the embedded store.
        shard: Option<String> = optional(parsed(NAME, read_kebab_name)).documented_default(DEFAULT_SHARD);
        /// `observe` only reports decisions. `propose` prepares a repair and requests approval. `auto` repairs without
        /// approval, within `loss_budget`.
        mode: Mode = or(one_of(Mode::ALL, Mode::label), "propose");
        /// The exceptions to `mode`, by playbook and node. The first entry that matches a run decides. It has no effect
        /// in `observe` mode.
        policy: Option<Vec<PolicyEntry>> = optional(entry::POLICY);
        /// What opens the incidents of the built-in repairs. With `probes`, they also start while monitoring is down.
        /// Responses without `watch: auto` keep their own triggers.
        triggers: Option<Triggers> = optional(entry::TRIGGERS).documented_default(["alerts"]);
        /// The data loss that `auto` mode accepts without approval. If omitted, a repair that may lose data needs
        /// approval.
        loss_budget: Option<LossBudget> = optional(entry::LOSS_BUDGET);
        /// The etcd members and their settings. Omit it if you have no access to etcd, as on managed Kubernetes.
        etcd: Option<&'n Node> = optional(part("etcd"));
        /// The cluster's hosts, by name. Required with `etcd.members`, except with layout `statefulset`, which has no
        /// hosts.
        hosts: Option<&'n Node> =
            optional(|| ValueSchema::Map(Some(NAME_PATTERN), Box::new(ValueSchema::Part("host"))));
        /// How hosts with `transport: ssh` are reached.
        ssh: SshSettings = section();
        /// Whether quorate is already installed on SSH hosts (`installed`) or copies itself to them (`push`).
        agent: &'static str = or(["installed", "push"].as_slice(), "installed");
        /// Access to the Kubernetes API, through `kubeconfig` or `in_cluster`. Required with layout `statefulset`,
        /// where it is the cluster that runs the etcd pods.
        kubernetes: Option<&'n Node> = optional(KubernetesKeys::schema);
        /// The limits on nodes that quorate cordons, taints, drains or deletes without approval.
        disruption_budget: Option<DisruptionBudget> = optional(entry::DISRUPTION_BUDGET);
        /// The Prometheus server that monitors this cluster.
        prometheus: Option<&'n Node> = optional(part("prometheus"));
        /// The cluster's Alertmanager, which quorate queries for firing alerts and silences.
        alertmanager: Option<&'n Node> = optional(part("alertmanager"));
        /// Maintenance windows, during which no repair starts. Each is a one-off period, or recurs in the format of
        /// Alertmanager's `time_intervals`.
        maintenance: Option<Vec<Window>> = optional(List(maintenance::WINDOW));
        /// Playbooks to run periodically, each with its interval. A scheduled playbook may only read, or maintain
        /// etcd's database as `etcd-defragment` does.
        schedule: Option<Schedule> = optional(parsed(schedule::schema, schedule::read));
    }
}

fn read_kebab_name(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    NamingConvention::Kebab.read(node, sink).map(str::to_owned)
}

/// Reads one cluster entry. Also returns the source span of its name.
pub(in crate::config) fn read(
    node: &Node,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Cluster, Range<usize>)> {
    let before = sink.count();
    let (cluster, span) = read_entry(node, shared, sink)?;
    if let Some(unusable) = shared.unusable
        && sink.downgrade_since(before, &[&codes::FILE_MISSING, &codes::BAD_KUBECONFIG])
    {
        unusable.lock().unwrap_or_else(PoisonError::into_inner).insert(cluster.name.clone());
    }
    Some((cluster, span))
}

/// Without `match`, the cluster's alerts are those that do not contradict `prometheus.selector`.
fn alert_matchers(given: Matchers, prometheus: Option<&Endpoint>) -> Matchers {
    match prometheus.and_then(|endpoint| endpoint.selector.as_ref()) {
        Some(selector) if given.is_empty() => selector.unless_contradicted(),
        _ => given,
    }
}

fn read_entry(
    node: &Node,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Cluster, Range<usize>)> {
    let errors = sink.error_count();
    let keys = ClusterKeys::read(node, sink)?;
    if !shared.alone {
        require(node, "match", sink);
    }
    let infrastructure = read_infrastructure(node, &keys, shared, sink);
    let prometheus = keys.prometheus.and_then(|node| endpoint::read_prometheus(node, shared, sink));
    let (manager, polls_alerts) =
        keys.alertmanager.and_then(|node| endpoint::read_alertmanager(node, shared, sink)).unzip();
    if let Some(node) = node.get("loss_budget")
        && matches!(keys.loss_budget, Some(LossBudget::Revisions(_)))
        && infrastructure.etcd.as_ref().is_some_and(|etcd| etcd.write_rate_max.is_none())
    {
        report_missing_write_rate(node, sink);
    }

    let matches =
        if node.get("match").is_some() { keys.r#match } else { Matchers::parse("{}").ok() };
    let (named, schedule) = (node.get("name")?, keys.schedule.unwrap_or_default());
    let cluster = Cluster {
        name: ClusterName::from(keys.name?),
        matches: alert_matchers(matches?, prometheus.as_ref()),
        labels: keys.labels.unwrap_or_default(),
        // Clone instead of moving: the cluster stays in memory, and a clone's vectors have no spare capacity.
        etcd: infrastructure.etcd.as_ref()?.clone(),
        hosts: infrastructure.hosts.into_iter().collect(),
        kubernetes: infrastructure.kubernetes,
        hosting_cluster: infrastructure.hosting,
        etcd_stateful_sets: None,
        management: infrastructure.management,
        api_port: infrastructure.api_port,
        node_template: infrastructure.node_template.map(Box::new),
        node_power: infrastructure.node_power,
        node_conditions: infrastructure.conditions,
        prometheus,
        alertmanager: manager,
        polls_alerts: polls_alerts.unwrap_or_default(),
        control_targets: shared.control_targets.unwrap_or_default().to_vec(),
        mode: keys.mode,
        policy: keys.policy.unwrap_or_default(),
        triggers: keys.triggers.unwrap_or_default(),
        loss_budget: keys.loss_budget,
        disruption_budget: keys.disruption_budget.unwrap_or_default(),
        schedule: schedule.intervals,
        schedule_windows: schedule.windows,
        maintenance: keys.maintenance.unwrap_or_default(),
        probe_timeout: shared.probe_timeout,
        config_dir: shared.config_dir.to_owned(),
        shard: keys.shard,
    };
    // After an error in this entry, the invalid setting may have been a control target.
    if shared.control_targets.is_some() && sink.error_count() == errors {
        warn_if_no_control_target(&cluster, named, sink);
    }
    Some((cluster, named.span.clone()))
}

/// Warns if quorate has no endpoint outside the cluster with which to test its own network. With only `etcd.endpoints`,
/// no repair acts on members that do not answer, so a mistaken outage does no harm.
fn warn_if_no_control_target(cluster: &Cluster, name: &Node, sink: &mut DiagnosticSink<'_>) {
    if !cluster.etcd.members.is_empty() && !has_external_control_target(cluster) {
        let message = format!(
            "quorate cannot distinguish an outage of {} from its own network isolation",
            cluster.name
        );
        let help = "configure a Prometheus or Alertmanager that does not run on the cluster's hosts, or set \
            `control_targets`";
        sink.add_help(&codes::NO_CONTROL_TARGET, &name.span, message, help);
    }
}

fn report_missing_write_rate(node: &Node, sink: &mut DiagnosticSink<'_>) {
    let message = "a budget in revisions needs `etcd.write_rate_max`, which is not set";
    let help = "set it to the most revisions per second that your clients can write (`quorate clusters` shows \
        the observed rate), or use `loss_budget: {window: 30s}`";
    sink.add_help(&codes::NO_WRITE_RATE, &first_line_span(sink.text(), &node.span), message, help);
}

/// A cluster's etcd, hosts and Kubernetes API, with the settings for reaching them.
struct ClusterInfrastructure {
    etcd: Option<Etcd>,
    hosts: BTreeMap<HostName, Host>,
    kubernetes: Option<Kubernetes>,
    hosting: Option<Kubernetes>,
    management: Option<Kubernetes>,
    api_port: Option<u16>,
    node_template: Option<Host>,
    node_power: BTreeMap<String, Power>,
    conditions: ConditionTable,
}

fn read_infrastructure(
    node: &Node,
    keys: &ClusterKeys<'_>,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> ClusterInfrastructure {
    let layout = node.get("etcd").and_then(|etcd| etcd.get("layout")?.as_str());
    let has_pods = layout == Some("statefulset");
    let etcd_at = keys.etcd;
    if has_pods {
        require(node, "kubernetes", sink);
        ClusterKeys::reject(node, "hosts", sink);
    } else if etcd_at.is_some_and(|etcd| etcd.get("endpoints").is_none()) {
        require(node, "hosts", sink);
    }
    let hosts_at = keys.hosts.filter(|_| !has_pods);
    let section = keys.kubernetes.and_then(|node| kubernetes::read(node, sink));
    let kubernetes::KubernetesSection {
        way,
        management,
        api_port,
        services: common,
        conditions,
        template_at,
    } = section.unwrap_or_default();
    let (ssh, push) = (&keys.ssh, keys.agent == "push");
    let ways = hosts::HostAccessSettings { ssh, push, kubernetes: way.as_ref() };
    reject_empty_entry(node, sink);
    if let Some(node) = template_at.filter(|_| has_pods) {
        let message = "`nodes` does not apply to layout `statefulset`";
        let help = "to repair these nodes, add another cluster entry without `etcd`";
        sink.add_help(&codes::WRONG_TYPE, &first_line_span(sink.text(), &node.span), message, help);
    }
    let (mut node_template, node_power) =
        template_at.and_then(|node| hosts::read_node_template(node, &ways, sink)).unzip();
    let errors = sink.error_count();
    let mut hosts = hosts_at.map_or_default(|node| hosts::read(node, &ways, sink));
    if let Some(node) = hosts_at.filter(|_| sink.error_count() > errors) {
        hosts::add_invalid_host_placeholders(node, &mut hosts);
    }
    let name = node.get("name").and_then(Node::as_str).unwrap_or_default();
    let etcd = match etcd_at {
        Some(node) => etcd::read(node, name, &hosts, shared, sink),
        None => Some(Etcd::unconfigured()),
    };
    if let Some(common) = &common {
        host_services::fill_host_services(hosts.values_mut().chain(&mut node_template), common);
    }
    if let (Some(node), Some(etcd)) = (hosts_at, &etcd) {
        host_services::reject_etcd_services(
            &hosts,
            &etcd.members,
            &first_line_span(sink.text(), &node.span),
            sink,
        );
    }
    if let (Some(etcd), Some(way)) = (&etcd, &way)
        && let Some(set) = etcd.stateful_set()
    {
        hosts = hosts::stateful_set_hosts(etcd, set, way);
    }
    let (kubernetes, hosting) = if has_pods { (None, way) } else { (way, None) };
    ClusterInfrastructure {
        etcd,
        hosts,
        kubernetes,
        hosting,
        management,
        api_port,
        node_template,
        node_power: node_power.unwrap_or_default(),
        conditions,
    }
}

fn reject_empty_entry(node: &Node, sink: &mut DiagnosticSink<'_>) {
    if ["etcd", "kubernetes", "hosts", "prometheus"].iter().all(|key| node.get(key).is_none()) {
        let help = "add at least one of `etcd`, `kubernetes`, `hosts` and `prometheus`; `quorate init` writes an entry";
        let span = first_line_span(sink.text(), &node.span);
        sink.add_help(&codes::MISSING_KEY, &span, "the cluster has nothing to watch", help);
    }
}

/// Whether quorate has an endpoint outside the cluster's hosts with which to test its own network: a Prometheus, an
/// Alertmanager or one of the `control_targets`.
fn has_external_control_target(cluster: &Cluster) -> bool {
    let own = [&cluster.prometheus, &cluster.alertmanager];
    let own = own.into_iter().flatten().flat_map(Endpoint::urls);
    own.chain(&cluster.control_targets).any(|target| {
        let host = host_of(target);
        host.is_some() && !cluster.hosts.values().any(|own| own.address == host)
    })
}
