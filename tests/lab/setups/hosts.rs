//! Debian's etcd under systemd, as `init` describes it over SSH, with Prometheus and Alertmanager.

mod patroni;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    slice,
};

use serde_json::json;

use super::{
    Page, Site,
    cases::{self, DATA, KEYS},
    local_shell, open_pagerduty_pages,
    operator::Operator,
};
use crate::{
    deployment::{Deployment, text_of},
    harness::{EtcdInstallKind, HostNamespaces, LabEtcd, LabEtcdBuilder, Machines},
    monitoring::own_alerts::FakeMonitoredApp,
    steps::CLUSTER,
};

struct Hosts<'m> {
    deployment: Deployment,
    etcd: LabEtcd,
    machines: &'m Machines<'m>,
    /// Its alert fires in every case, but only one adds the rules that respond to it.
    app: FakeMonitoredApp,
    own_rules: String,
}

impl Site for Hosts<'_> {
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
        (1..=3).map(|n| self.machines.path_on_disk(n, Path::new("/var/backups/etcd"))).collect()
    }
}

fn run_case(test: &str, case: impl FnOnce(&Operator<'_>, &Hosts<'_>)) {
    HostNamespaces::run_test(3, &format!("setups::hosts::{test}"), |hosts| {
        let (app, own_rules) = cases::backlogged_app();
        let machines = Machines::boot_all(hosts);
        let etcd = LabEtcdBuilder::with_members(3)
            .by_systemd(EtcdInstallKind::Debian, &machines)
            .start()
            .forbid_bootstrap();
        for n in 1..=3 {
            // systemd would restart a killed member by itself.
            let drop_in = "/etc/systemd/system/etcd.service.d/lab.conf";
            machines.shell().write_file(n, drop_in, "[Service]\nRestart=no\n");
            machines.shell().run(n, "systemctl daemon-reload");
        }
        let metrics: Vec<_> = etcd.members().iter().map(|it| it.metrics.clone()).collect();
        let flags = [
            format!("--endpoints={}", etcd.member("m1").client),
            format!("--ssh-config={}", machines.shell().config_path().display()),
        ];
        let jobs = [("kube-etcd", &metrics[..]), ("app", slice::from_ref(&app.url))];
        let deployment = Deployment::start(&etcd, &jobs, &flags, |_| ());
        deployment.await_monitoring();
        let site = Hosts { deployment, etcd, machines: &machines, app, own_rules };
        let operator = Operator { site: &site };
        cases::start_with_backed_up_data(&operator);
        case(&operator, &site);
    });
}

#[test]
#[ignore = "tier: full"]
fn lost_member_is_replaced() {
    run_case("lost_member_is_replaced", |operator, site| {
        site.etcd.destroy("m3");
        operator.await_page("warning");
        operator.follow_advice("approve");
        operator.await_run("etcd-replace-member", "succeeded");
        operator.await_keys_on_all_members(DATA, KEYS);
        operator.await_pages_resolved();
        assert_eq!(operator.list("losses").len(), 0);
    });
}

#[test]
#[ignore = "tier: full"]
fn lost_majority_is_rebuilt_and_relapse_is_repaired() {
    run_case("lost_majority_is_rebuilt_and_relapse_is_repaired", |operator, site| {
        for name in ["m2", "m3"] {
            site.etcd.destroy(name);
        }
        operator.await_page("critical");
        operator.follow_advice("approve");
        operator.await_run("etcd-rebuild-hosts", "succeeded");
        operator.await_keys_on_all_members(DATA, KEYS);
        operator.follow_advice("ack");
        operator.await_pages_resolved();

        operator.await_healthy_at(site.etcd.put_many("m1", "later-", 30));
        for name in ["m2", "m3"] {
            site.etcd.kill9(name);
        }
        let start = operator.await_run("etcd-start-members", "succeeded");
        assert!(start["approval"].is_null(), "{start:#}");
        operator.await_keys_on_all_members("later-", 30);
        operator.await_pages_resolved();
    });
}

#[test]
#[ignore = "tier: full"]
fn empty_restart_keeps_real_backup() {
    run_case("empty_restart_keeps_real_backup", |operator, _| {
        cases::restart_with_empty_data(operator);
    });
}

/// The restore takes longer than the grace period, and nobody has paused quorate.
#[test]
#[ignore = "tier: full"]
fn stopped_members_wait_for_manual_restore() {
    run_case("stopped_members_wait_for_manual_restore", |operator, site| {
        let (etcd, shell) = (&site.etcd, site.machines.shell());
        let snapshot = fs::read(operator.snapshots_with(DATA, KEYS).remove(0)).unwrap();
        operator.await_healthy_at(etcd.put_many("m1", "mistake-", 50));
        etcd.member_names().for_each(|name| etcd.stop(name));
        let request = operator.await_run("etcd-start-members", "awaiting_approval");
        operator.await_page("critical");
        operator.paste(&format!("quorate deny {} --reason restoring", text_of(&request["id"])));

        for (n, member) in (1..).zip(etcd.members()) {
            assert_eq!(etcd.pid(&member.name), None);
            let file = Path::new("/root/snapshot.db");
            shell.write_file(n, file.to_str().unwrap(), &snapshot);
            let restore = cases::restore_arguments(etcd, &member.name, file);
            let data = member.data.display();
            shell.run(n, &format!("rm -r {data} && etcdutl {restore} && chown -R etcd: {data}"));
        }
        etcd.start_all();
        cases::accept_manual_restore(operator);
        etcd.member_names().for_each(|name| etcd.stop(name));
        etcd.start_all();
        operator.await_keys_on_all_members("later-", 100);
    });
}

#[test]
#[ignore = "tier: full"]
fn filling_data_disk_pages_before_etcd_exits() {
    run_case("filling_data_disk_pages_before_etcd_exits", |operator, site| {
        let (shell, data) = (site.machines.shell(), site.etcd.member("m3").data.display());
        let volume = format!("mkdir {data} && mount -t tmpfs -o size=700m tmpfs {data}");
        let copy = format!("cp -a {data}.old/. {data}");
        site.etcd.stop("m3");
        shell.run(3, &format!("mv {data} {data}.old && {volume} && {copy}"));
        site.etcd.start("m3");
        shell.run(3, &format!("fallocate -l 400M {data}/filler"));
        let page = operator.await_page("warning");
        assert!(page.summary.contains("The data disk of m3 is almost full"), "{page:?}");
        assert!(!operator.try_paste(&format!("quorate doctor {CLUSTER}")).status.success());
        shell.run(3, &format!("rm {data}/filler"));
        operator.await_pages_resolved();
        operator.await_keys_on_all_members(DATA, KEYS);
    });
}

#[test]
#[ignore = "tier: full"]
fn own_alert_runs_playbook() {
    run_case("own_alert_runs_playbook", |operator, site| {
        let quorate = &site.deployment.quorate;
        fs::write(quorate.path("own.yaml"), &site.own_rules).unwrap();
        quorate.edit_config(|config| config["rules"] = json!(["builtin", "own.yaml"]));
        cases::own_alert_runs_playbook(operator, &site.app);
    });
}
