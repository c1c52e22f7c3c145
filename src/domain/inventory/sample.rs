//! Sample inventory entries for scenarios and tests.
//!
//! The fields are public, so a test can change those it needs and keep the other defaults.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use super::{
    Backups, Cluster, Commands, Etcd, EtcdToolPaths, Host, LossBudget, Member, Mode, Service,
    Transport,
};
use crate::{alert::labels::Matchers, base::id::ClusterName};

/// A cluster named `c1` with these members, each on its own host.
pub fn cluster<'m>(members: impl IntoIterator<Item = &'m str>) -> Cluster {
    cluster_with_members("c1", members.into_iter().map(member).collect())
}

/// A cluster in `auto` mode with a loss budget of 100 revisions, a write rate of zero and one control target. It has no
/// Prometheus or Alertmanager.
pub fn cluster_with_members(name: &str, members: Vec<Member>) -> Cluster {
    let name = ClusterName::from(name);
    let local_host = Host::with_transport(Transport::Local);
    let hosts = members.iter().map(|member| (member.host.clone(), local_host.clone()));
    Cluster {
        matches: Matchers::parse(&format!("{{cluster=\"{name}\"}}"))
            .expect("a matcher of our own making"),
        name,
        labels: BTreeMap::new(),
        hosts: hosts.collect(),
        etcd: Etcd {
            members,
            member_template: None,
            discovery: None,
            tls: None,
            auth: None,
            tools: EtcdToolPaths {
                etcdutl: "etcdutl".into(),
                etcd: "etcd".into(),
                is_from_image: false,
            },
            write_rate_max: Some(0),
            backups: Backups::defaults_for_dir("/backups"),
            allow: Vec::new(),
        },
        kubernetes: None,
        hosting_cluster: None,
        etcd_stateful_sets: None,
        config_dir: ".".into(),
        management: None,
        api_port: None,
        shard: None,
        node_template: None,
        node_power: BTreeMap::new(),
        polls_alerts: false,
        node_conditions: crate::node::conditions::ConditionTable::default(),
        prometheus: None,
        alertmanager: None,
        control_targets: vec!["http://prometheus:9090".into()],
        mode: Mode::Auto,
        policy: Vec::new(),
        triggers: super::Triggers::default(),
        loss_budget: Some(LossBudget::Revisions(100)),
        disruption_budget: super::DisruptionBudget::default(),
        schedule: Vec::new(),
        schedule_windows: Vec::new(),
        maintenance: Vec::new(),
        probe_timeout: Duration::from_secs(2),
    }
}

/// A sample member. For `m1`, the host is `h-m1`, the URLs point to `m1`, and the start command is `etcd-start m1`.
pub fn member(name: &str) -> Member {
    let command = |verb: &str| vec![format!("etcd-{verb}"), name.to_owned()];
    Member {
        name: name.into(),
        client: format!("http://{name}:2379"),
        peer: format!("http://{name}:2380"),
        metrics: Some(format!("http://{name}:2381")),
        instance: None,
        host: format!("h-{name}").into(),
        data_dir: PathBuf::from(format!("/data/{name}")),
        wal_dir: None,
        service: Service::Command(Commands {
            start: command("start"),
            stop: command("stop"),
            status: command("status"),
            mask: Some(command("mask")),
            unmask: Some(command("unmask")),
            is_masked: None,
        }),
        origin: super::discovery::Origin::Listed,
    }
}

impl Member {
    /// The member's service commands, for a test to modify. Panics for other kinds of service.
    pub fn commands_mut(&mut self) -> &mut Commands {
        match &mut self.service {
            Service::Command(commands) => commands,
            other @ (Service::Systemd(_)
            | Service::StaticPod(_)
            | Service::StatefulSet(_)
            | Service::External) => {
                panic!("{other:?} has no commands")
            }
        }
    }
}
