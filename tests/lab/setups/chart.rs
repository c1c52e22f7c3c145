//! The Helm chart with `preset=kubeadm` and `monitoring.release`. Alertmanager has no route to quorate, and is the pager.
//! As on a stock kubeadm cluster, Prometheus cannot scrape etcd.
//!
//! The API server has an etcd of its own, so that it outlasts the faults. `operations::helm::kubeadm` runs the same preset in
//! a real pod, with the agents that this set-up lacks.

use std::{path::PathBuf, process::Command, slice};

use serde_json::json;

use super::{Page, Site, cases, operator::Operator};
use crate::{
    deployment::{MonitoringStack, text_of},
    harness::{Daemon, HostNamespaces, LabEtcd, LabEtcdBuilder, LabKubernetes},
    monitoring::own_alerts::FakeMonitoredApp,
    operations::helm::pod::release::ChartRelease,
};

struct Chart {
    _server: Daemon,
    release: ChartRelease,
    monitoring: MonitoringStack,
    etcd: LabEtcd,
}

impl Site for Chart {
    fn etcd(&self) -> &LabEtcd {
        &self.etcd
    }

    fn cluster(&self) -> &'static str {
        "local"
    }

    fn shell(&self) -> Command {
        self.release.shell()
    }

    fn open_pages(&self) -> Vec<Page> {
        let alerts = self.monitoring.alertmanager.alerts();
        let alerts = alerts.as_array().unwrap().iter();
        let notices = alerts.filter(|alert| alert["labels"]["alertname"] == "QuorateNotice");
        notices
            .map(|alert| Page {
                key: text_of(&alert["labels"]["id"]).into(),
                severity: text_of(&alert["labels"]["severity"]).into(),
                summary: text_of(&alert["annotations"]["summary"]).into(),
            })
            .filter(|page| page.severity != "info")
            .collect()
    }

    fn backup_dirs(&self) -> Vec<PathBuf> {
        // The store is not at the pod's path, so the backups are beside it instead of inside it.
        vec![self.release.path("var/lib/backups")]
    }
}

fn run_case(test: &str, has_own_rules: bool, case: impl FnOnce(&Operator<'_>, &FakeMonitoredApp)) {
    HostNamespaces::run_test(3, &format!("setups::chart::{test}"), |hosts| {
        // The server has a mount namespace of its own, below the test's, and must see the volumes that a case mounts.
        assert!(Command::new("mount").args(["--make-rshared", "/"]).status().unwrap().success());
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).with_tls().start();
        let api_store = LabEtcdBuilder::with_members(1).start();
        let kubernetes = LabKubernetes::start_api_server_only(&api_store);
        let (app, own_rules) = cases::backlogged_app();
        let routes = json!({"route": {"receiver": "oncall"}, "receivers": [{"name": "oncall"}]});
        let monitoring = MonitoringStack::start(&[("app", slice::from_ref(&app.url))], routes);
        let mut release = ChartRelease::render(
            &kubernetes,
            "--set preset=kubeadm,agent.etcd.enabled=false",
            has_own_rules.then_some(&own_rules),
            (&monitoring.prometheus, &monitoring.alertmanager),
        );
        release.place_beside(&etcd);
        let site = Chart { _server: release.start_server(&kubernetes), release, monitoring, etcd };
        let operator = Operator { site: &site };
        cases::start_with_backed_up_data(&operator);
        case(&operator, &app);
    });
}

#[test]
#[ignore = "tier: full"]
fn lost_members_page_each_time() {
    run_case("lost_members_page_each_time", false, |operator, _| {
        cases::members_lost_twice_without_host_access(operator);
    });
}

#[test]
#[ignore = "tier: full"]
fn empty_restart_keeps_real_backup() {
    run_case("empty_restart_keeps_real_backup", false, |operator, _| {
        cases::restart_with_empty_data(operator);
    });
}

#[test]
#[ignore = "tier: full"]
fn manual_restore_is_accepted() {
    run_case("manual_restore_is_accepted", false, |operator, _| {
        cases::manual_restore_without_host_access(operator);
    });
}

#[test]
#[ignore = "tier: full"]
fn full_volume_keeps_newest_backup() {
    run_case("full_volume_keeps_newest_backup", false, |operator, _| {
        cases::backup_volume_fills_up(operator);
    });
}

#[test]
#[ignore = "tier: full"]
fn own_alert_runs_playbook() {
    run_case("own_alert_runs_playbook", true, cases::own_alert_runs_playbook);
}
