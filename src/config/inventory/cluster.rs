//! Reads one cluster's entry.

use std::{collections::BTreeMap, ops::Range, sync::PoisonError};

use super::{
    endpoint, etcd, host_services,
    hosts::{self, SshSettings},
    kubernetes, maintenance, schedule,
    shared::ClusterReadContext,
};
use crate::config::values::field::host_of;
use quorate_domain::{
    alert::labels::Matchers,
    base::id::{ClusterName, HostName},
    inventory::{Cluster, Endpoint, Etcd, Host, Kubernetes, LossBudget, Mode, power::Power},
    node::conditions::ConditionTable,
    rules::{
        codes,
        entry::{disruption_budget, labels, loss_budget, policy, triggers},
        response::parse::matchers,
        yaml::{
            Node,
            read::{DiagnosticSink, MapReader, NamingConvention, first_line_span, read_keyword},
        },
    },
};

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
    let mut fields = MapReader::of(node, sink)?;
    let named = fields.require("name", sink);
    let matches = if shared.alone { fields.get("match") } else { fields.require("match", sink) };
    let matches = match matches {
        Some(node) => matchers(node, sink),
        None => Matchers::parse("{}").ok(),
    };
    let labels = fields.get("labels").map_or_default(|node| labels(node, sink));
    let infrastructure = read_infrastructure(node, &mut fields, shared, sink);
    let schedule = schedule::read(fields.get("schedule"), sink);
    let prometheus =
        fields.get("prometheus").and_then(|node| endpoint::read_prometheus(node, shared, sink));
    let matches = matches.map(|given| alert_matchers(given, prometheus.as_ref()));
    let (manager, polls_alerts) = fields
        .get("alertmanager")
        .and_then(|node| endpoint::read_alertmanager(node, shared, sink))
        .unzip();
    let shard_name = fields.get("shard").and_then(|node| NamingConvention::Kebab.read(node, sink));
    let words = Mode::ALL.map(Mode::label);
    let mode =
        fields.get("mode").and_then(|node| read_keyword(node, &words, sink)).and_then(Mode::parse);
    let policy = fields.get("policy").map_or_default(|node| policy(node, sink));
    let triggers = fields.get("triggers").and_then(|node| triggers(node, sink));
    let budget_at = fields.get("loss_budget");
    let budget = budget_at.and_then(|node| loss_budget(node, sink));
    let disruptions = fields.get("disruption_budget").map(|node| disruption_budget(node, sink));
    let windows = fields.get("maintenance").map(|node| maintenance::read(node, sink));
    fields.finish(sink);

    if let Some(node) = budget_at
        && matches!(budget, Some(LossBudget::Revisions(_)))
        && infrastructure.etcd.as_ref().is_some_and(|etcd| etcd.write_rate_max.is_none())
    {
        report_missing_write_rate(node, sink);
    }

    let named = named?;
    let cluster = Cluster {
        name: ClusterName::from(NamingConvention::Kebab.read(named, sink)?),
        matches: matches?,
        labels,
        // Clone instead of moving: the cluster stays in memory, and a clone's vectors have no spare capacity.
        etcd: infrastructure.etcd.as_ref()?.clone(),
        hosts: infrastructure.hosts.into_iter().collect(),
        kubernetes: infrastructure.kubernetes,
        hosting: infrastructure.hosting,
        managed_sets: None,
        management: infrastructure.management,
        api_port: infrastructure.api_port,
        node_template: infrastructure.node_template.map(Box::new),
        node_power: infrastructure.node_power,
        node_conditions: infrastructure.conditions,
        prometheus,
        alertmanager: manager,
        polls_alerts: polls_alerts.unwrap_or_default(),
        control_targets: shared.control_targets.unwrap_or_default().to_vec(),
        mode: mode.unwrap_or(Mode::Propose),
        policy,
        triggers: triggers.unwrap_or_default(),
        loss_budget: budget,
        disruption_budget: disruptions.unwrap_or_default(),
        schedule: schedule.intervals,
        schedule_windows: schedule.windows,
        maintenance: windows.unwrap_or_default(),
        probe_timeout: shared.probe_timeout,
        config_dir: shared.config_dir.to_owned(),
        shard: shard_name.map(str::to_owned),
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
    fields: &mut MapReader<'_>,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> ClusterInfrastructure {
    let layout = node.get("etcd").and_then(|etcd| etcd.get("layout")?.as_str());
    let has_pods = layout == Some("statefulset");
    let ssh = fields.get("ssh").map(|node| SshSettings::read(node, shared.folder, sink));
    let agent =
        fields.get("agent").and_then(|node| read_keyword(node, &["installed", "push"], sink));
    let section =
        if has_pods { fields.require("kubernetes", sink) } else { fields.get("kubernetes") };
    let section = section.map(|node| kubernetes::read(node, shared.folder, sink));
    let kubernetes::KubernetesSection { way, management, api_port, services: common, conditions } =
        section.unwrap_or_default();
    let (ssh, push) = (ssh.unwrap_or_default(), agent == Some("push"));
    let ways =
        hosts::HostAccessSettings { ssh, push, kubernetes: way.as_ref(), folder: shared.folder };
    let etcd_at = fields.get("etcd");
    let hosts_at = match etcd_at {
        Some(_) if has_pods => None,
        Some(etcd) if etcd.get("endpoints").is_none() => fields.require("hosts", sink),
        Some(_) | None => fields.get("hosts"),
    };
    reject_empty_entry(node, sink);
    let template_at = node.get("kubernetes").and_then(|section| section.get("nodes"));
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
