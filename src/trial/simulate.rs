//! Replays recorded alerts at their original times against an engine with a simulated cluster.
//!
//! A recording has no probe results, so the cluster's state is assumed, and the output says so.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::stage::{
    IncidentTimelineLine, TrialError, TrialHarness, inventory, merged_timeline, on_virtual_time,
};
use quorate_domain::{
    alert::{
        Incoming,
        labels::{Labels, Matchers},
    },
    base::time::Time,
    inventory::Cluster,
    rules::{
        Rules,
        scenario::{ScenarioCluster, state::SimulatedChange},
    },
};
use quorate_sim::{QuotaFullCause, SimulatedApiState, SimulatedMemberState, SimulatedNodeState};

/// How long the cluster is probed before an alert, so that the engine has seen it healthy.
const WARM_UP_TIME: Duration = Duration::from_mins(10);
/// The longest time that incidents are followed after an alert. The clock then skips to the next alert.
const INCIDENT_FOLLOW_MAX: Duration = Duration::from_hours(2);
/// The interval between checks for open incidents.
const INCIDENT_POLL_INTERVAL: Duration = Duration::from_mins(1);
/// The number of healthy nodes added for each node that an alert names. A recording says nothing about the other nodes.
pub(super) const HEALTHY_NODES_PER_ALERTED: usize = 3;

/// What the probes find while an alert fires that a response listens to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum AssumedCondition {
    /// The cluster is healthy, so every alert is a false alarm.
    Healthy,
    /// One member's process has exited.
    MemberStopped,
    /// The processes of a majority of members have exited.
    MajorityStopped,
    /// A majority of members have lost their disks.
    MajorityGone,
    /// etcd has exceeded its storage quota.
    NoSpace,
    /// The API servers are not ready.
    ApiDown,
    /// The nodes named in the alerts are not ready.
    NodesDown,
}

/// The result of a simulation.
#[derive(Clone, Debug, Default)]
pub struct SimulationResult {
    /// The timelines of all incidents, in time order.
    pub story: Vec<IncidentTimelineLine>,
    /// How many incidents were opened.
    pub incidents: usize,
    /// How many runs were dispatched.
    pub runs: usize,
}

/// Replays the alerts of one cluster. Uses only the settings of `entry` that affect decisions, and no addresses, files
/// or schedules.
pub fn simulate(
    entry: &Cluster,
    alerts: &[&Incoming],
    assumed: AssumedCondition,
    rules: &Arc<Rules>,
) -> Result<SimulationResult, TrialError> {
    let changes = alert_transitions(alerts, rules);
    let Some(((first, ..), _)) = changes.first_key_value() else {
        return Ok(SimulationResult::default());
    };
    let (cluster, members) = simulated_entry(entry);
    let mut stage =
        TrialHarness::new(cluster, &simulated_node_names(&changes, assumed), &members, rules);
    on_virtual_time(async {
        let (mut now, mut firing) = (first.before(WARM_UP_TIME), BTreeSet::new());
        stage.restart_engine(now).await?;
        for ((at, _, labels), alert) in &changes {
            if advance_while_incident_open(&stage, now, at.before(WARM_UP_TIME)).await?
                < at.before(WARM_UP_TIME)
            {
                stage.restart_engine(at.before(WARM_UP_TIME)).await?;
            }
            stage.advance_clock_to(*at).await?;
            now = *at;
            let was_well = firing.is_empty();
            if alert.firing {
                firing.insert(labels)
            } else {
                firing.remove(labels)
            };
            let node = labels.get("node");
            if assumed == AssumedCondition::NodesDown && !node.is_empty() {
                let is_ill = firing.iter().any(|labels| labels.get("node") == node);
                stage.model.set_node(
                    node,
                    if is_ill { SimulatedNodeState::NotReady } else { SimulatedNodeState::Ready },
                );
            } else if was_well != firing.is_empty() {
                assumed
                    .model_changes(&members, was_well)
                    .iter()
                    .for_each(|one| stage.model.change(one));
            }
            stage.deliver(vec![alert.clone()]).await?;
        }
        advance_while_incident_open(&stage, now, now.after(INCIDENT_FOLLOW_MAX)).await?;
        let known = stage.replay_journal(|_, _, _| ()).await?;
        Ok(SimulationResult {
            story: merged_timeline(&known),
            incidents: known.incidents.size(),
            runs: known.runs.size(),
        })
    })
}

/// A copy of `entry` with simulated members and without monitoring or schedules, and the names of those members.
pub(super) fn simulated_entry(entry: &Cluster) -> (Cluster, Vec<String>) {
    let members: Vec<String> = match entry.etcd.discovery {
        Some(_) => ScenarioCluster::named("c1").members,
        None => entry.etcd.members.iter().map(|one| one.name.to_string()).collect(),
    };
    let like = ScenarioCluster {
        layout: entry.etcd.layout(),
        members: members.clone(),
        ..ScenarioCluster::named("c1")
    };
    let like = inventory(&like);
    let mut cluster = Cluster {
        hosts: if entry.has_etcd() { like.hosts } else { entry.hosts.clone() },
        control_targets: like.control_targets,
        prometheus: None,
        alertmanager: None,
        schedule: Vec::new(),
        ..entry.clone()
    };
    cluster.etcd.members = like.etcd.members;
    (cluster, members)
}

/// One cluster for each value of the label `cluster`.
pub(crate) fn clusters_from_labels<'a>(
    alerts: impl Iterator<Item = &'a Labels>,
) -> Vec<Arc<Cluster>> {
    let values: BTreeSet<&str> = alerts.map(|labels| labels.get("cluster")).collect();
    let cluster = |value: &str| {
        let matches = Matchers::parse(&format!("{{cluster={value:?}}}")).ok()?;
        let named = ScenarioCluster::named(if value.is_empty() { "default" } else { value });
        Some(Arc::new(Cluster { matches, ..inventory(&named) }))
    };
    values.into_iter().filter_map(cluster).collect()
}

/// Advances the clock while an incident is open, but not past `until`. Returns the time reached.
async fn advance_while_incident_open(
    stage: &TrialHarness,
    from: Time,
    until: Time,
) -> Result<Time, TrialError> {
    let mut now = from;
    while now < until.min(from.after(INCIDENT_FOLLOW_MAX)) {
        now = now.after(INCIDENT_POLL_INTERVAL).min(until);
        stage.advance_clock_to(now).await?;
        if stage.cell()?.state.open_incidents().next().is_none() {
            break;
        }
    }
    Ok(now)
}

/// The starts and ends of alerts, ordered by time. At the same time, starts come first.
type AlertTransitions = BTreeMap<(Time, bool, Labels), Incoming>;

/// The start and end of each alert that matches a response, with repeated deliveries removed.
fn alert_transitions(alerts: &[&Incoming], rules: &Rules) -> AlertTransitions {
    let is_heard = |alert: &&&Incoming| {
        rules
            .responses
            .values()
            .any(|response| response.matching_signals(&alert.labels).next().is_some())
    };
    let mut changes = AlertTransitions::new();
    for alert in alerts.iter().filter(is_heard) {
        let began = Incoming { firing: true, ends_at: None, ..(*alert).clone() };
        changes.insert((alert.starts_at, false, alert.labels.clone()), began);
        // Move an end time that precedes the alert's start up to that start. Otherwise it would be mistaken for the end
        // of the alert's previous firing.
        if let Some(end) = alert.ends_at.map(|end| end.max(alert.starts_at)) {
            let ended = Incoming { ends_at: Some(end), ..(*alert).clone() };
            changes.insert((end, true, alert.labels.clone()), ended);
        }
    }
    changes
}

fn simulated_node_names(changes: &AlertTransitions, assumed: AssumedCondition) -> Vec<String> {
    let named =
        changes.keys().map(|(.., labels)| labels.get("node")).filter(|node| !node.is_empty());
    let named: BTreeSet<&str> = named.collect();
    let others = HEALTHY_NODES_PER_ALERTED
        * named.len().max(usize::from(assumed == AssumedCondition::ApiDown));
    let others = (1..=others).map(|nth| format!("other-{nth}"));
    named.iter().copied().map(str::to_owned).chain(others).collect()
}

impl AssumedCondition {
    /// The value of `--assume`.
    pub(crate) fn flag_value(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self);
        value.map_or_default(|value| value.get_name().to_owned())
    }

    /// The changes to apply to the model when the first alert fires (`begins`) or the last one resolves. Lost disks and
    /// an exceeded quota do not recover.
    pub(super) fn model_changes(self, members: &[String], begins: bool) -> Vec<SimulatedChange> {
        let last = |count: usize, state: SimulatedMemberState| {
            members
                .iter()
                .rev()
                .take(count)
                .map(|name| SimulatedChange::Member(name.clone(), state))
                .collect()
        };
        let (majority, process) = (
            members.len().div_ceil(2),
            if begins { SimulatedMemberState::Stopped } else { SimulatedMemberState::Up },
        );
        match self {
            Self::MemberStopped => last(1, process),
            Self::MajorityStopped => last(majority, process),
            Self::MajorityGone if begins => last(majority, SimulatedMemberState::Gone),
            Self::NoSpace if begins => vec![SimulatedChange::Full(QuotaFullCause::History)],
            Self::ApiDown => {
                vec![SimulatedChange::Api(if begins {
                    SimulatedApiState::Fails
                } else {
                    SimulatedApiState::Runs
                })]
            }
            Self::Healthy | Self::NodesDown | Self::MajorityGone | Self::NoSpace => Vec::new(),
        }
    }
}
