//! The README's quick start: `init --mode propose --endpoints-only`, with TLS and without monitoring.

use std::{path::PathBuf, process::Command};

use super::{Page, Site, cases, local_shell, open_pagerduty_pages, operator::Operator};
use crate::{
    deployment::Deployment,
    harness::{HostNamespaces, LabEtcd, LabEtcdBuilder},
    steps::CLUSTER,
};

struct QuickStart {
    deployment: Deployment,
    etcd: LabEtcd,
}

impl Site for QuickStart {
    fn etcd(&self) -> &LabEtcd {
        &self.etcd
    }

    fn cluster(&self) -> &'static str {
        CLUSTER
    }

    fn shell(&self) -> Command {
        local_shell(&self.deployment)
    }

    fn open_pages(&self) -> Vec<Page> {
        open_pagerduty_pages(&self.deployment)
    }

    fn backup_dirs(&self) -> Vec<PathBuf> {
        vec![self.deployment.quorate.path("backups")]
    }
}

fn run_case(test: &str, case: impl FnOnce(&Operator<'_>)) {
    HostNamespaces::run_test(3, &format!("setups::quick_start::{test}"), |hosts| {
        let etcd = LabEtcdBuilder::with_members(3).on_hosts(hosts).with_tls().start();
        let certs = etcd.certs().unwrap();
        let flags = [
            format!("--endpoints={}:2379", hosts.address(1)),
            "--endpoints-only".to_owned(),
            format!("--cacert={}", certs.ca().display()),
            format!("--cert={}", certs.file("client", "crt").display()),
            format!("--key={}", certs.file("client", "key").display()),
        ];
        let site = QuickStart { deployment: Deployment::start(&etcd, &[], &flags, |_| ()), etcd };
        let operator = Operator { site: &site };
        cases::start_with_backed_up_data(&operator);
        case(&operator);
    });
}

#[test]
#[ignore = "tier: full"]
fn lost_members_page_each_time() {
    run_case("lost_members_page_each_time", cases::members_lost_twice_without_host_access);
}

#[test]
#[ignore = "tier: full"]
fn empty_restart_keeps_real_backup() {
    run_case("empty_restart_keeps_real_backup", cases::restart_with_empty_data);
}

#[test]
#[ignore = "tier: full"]
fn manual_restore_is_accepted() {
    run_case("manual_restore_is_accepted", cases::manual_restore_without_host_access);
}

#[test]
#[ignore = "tier: full"]
fn full_volume_keeps_newest_backup() {
    run_case("full_volume_keeps_newest_backup", cases::backup_volume_fills_up);
}
