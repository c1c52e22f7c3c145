//! Injects and lifts faults on the machines, and knows their true state.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{checker::Wipe, now_millis};
use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcd, Machines, eventually},
    membership::replacement::etcdctl_member,
};

/// The link that starts etcd at boot.
const BOOT_LINK: &str = "/etc/systemd/system/multi-user.target.wants/etcd.service";

/// A drop-in for the unit, so that a killed member stays down until it is repaired.
const NO_RESTART: &str = "[Service]\nRestart=no\n";

#[derive(Debug)]
pub(super) struct FaultInjector<'m> {
    machines: &'m Machines<'m>,
    /// The data directory on every machine.
    data_dir: PathBuf,
    /// The hosts that a partition has separated from quorate.
    hidden: Vec<u8>,
    wipes: Vec<Wipe>,
}

impl<'m> FaultInjector<'m> {
    pub(super) fn new(machines: &'m Machines<'m>, etcd: &LabEtcd) -> Self {
        let data_dir = etcd.member("m1").data.clone();
        let injector = Self { machines, data_dir, hidden: Vec::new(), wipes: Vec::new() };
        for host in injector.all_hosts() {
            let drop_in = "/etc/systemd/system/etcd.service.d/no-restart.conf";
            machines.shell().write_file(host, drop_in, NO_RESTART);
            injector.run_if_on(host, "systemctl daemon-reload");
        }
        injector
    }

    pub(super) fn all_hosts(&self) -> Vec<u8> {
        (1..=self.machines.hosts().count()).collect()
    }

    pub(super) fn wipes(&self) -> &[Wipe] {
        &self.wipes
    }

    /// Whether the member's data directory has a WAL now.
    pub(super) fn has_data(&self, host: u8) -> bool {
        self.machines.path_on_disk(host, &self.data_dir).join("member/wal").exists()
    }

    /// Whether a machine has power although quorate may be unable to reach it.
    pub(super) fn has_hidden_running_host(&self) -> bool {
        self.hidden.iter().any(|host| self.is_on(*host))
    }

    /// Sends a signal to the member, if it runs.
    pub(super) fn signal(&self, host: u8, signal: &str) {
        self.run_if_on(host, &format!("systemctl kill --signal={signal} etcd || true"));
    }

    /// Kills the member and empties its data directory, including the data that quorate keeps aside in it.
    pub(super) fn wipe(&mut self, host: u8) {
        if self.is_on(host) {
            let data = self.data_dir.display();
            let kill = "systemctl kill --signal=KILL etcd";
            self.run_if_on(host, &format!("{kill}; find {data} -mindepth 1 -delete"));
        } else {
            let data = self.machines.path_on_disk(host, &self.data_dir);
            let status =
                Command::new("find").arg(data).args(["-mindepth", "1", "-delete"]).status();
            assert!(status.unwrap().success(), "cannot wipe h{host}");
        }
        self.wipes.push(Wipe { member: host, at: now_millis() });
    }

    /// Takes a member out of the new cluster without a trace, so that `add_member` can add it later.
    pub(super) fn withhold_member(&self, etcd: &LabEtcd, host: u8) {
        remove_from_cluster(etcd, host);
        let data = self.data_dir.display();
        self.run_if_on(host, &format!("systemctl stop etcd; find {data} -mindepth 1 -delete"));
    }

    /// Adds a voter with etcdctl, and starts it.
    pub(super) fn add_member(&self, etcd: &LabEtcd, host: u8) {
        let name = format!("m{host}");
        etcdctl_member(etcd, &["add", &name, &format!("--peer-urls={}", etcd.member(&name).peer)]);
        let join = "echo ETCD_INITIAL_CLUSTER_STATE=existing >>/etc/default/etcd";
        self.run_if_on(host, &format!("{join} && systemctl start etcd"));
    }

    /// Removes a member with etcdctl. Its data stays on its disk, but the cluster can no more use it than after a wipe.
    pub(super) fn remove_member(&mut self, etcd: &LabEtcd, host: u8) {
        remove_from_cluster(etcd, host);
        self.run_if_on(host, "systemctl stop etcd");
        self.wipes.push(Wipe { member: host, at: now_millis() });
    }

    pub(super) fn cut_power(&self, host: u8) {
        self.machines.power_switch(host).switch_off();
    }

    pub(super) fn isolate(&mut self, host: u8) {
        self.machines.hosts().disconnect(host);
        self.hidden.push(host);
    }

    pub(super) fn cut_peers(&self, host: u8) {
        self.machines.hosts().cut_peer_port(host);
    }

    pub(super) fn hide(&mut self, host: u8) {
        self.machines.hosts().cut_from_control(host);
        self.hidden.push(host);
    }

    pub(super) fn heal_partitions(&mut self) {
        self.machines.hosts().heal_partitions();
        // The namespace of a machine that is off would refuse connections instead of dropping them.
        for host in self.all_hosts().into_iter().filter(|host| !self.is_on(*host)) {
            self.machines.hosts().disconnect(host);
        }
        self.hidden.clear();
    }

    /// Boots the machine if it is off, and otherwise resumes its member if that is frozen.
    ///
    /// A machine without data boots without starting etcd. Such a member would vote under its old ID, which can lose
    /// writes whatever quorate does.
    pub(super) fn bring_back(&self, host: u8) {
        if self.is_on(host) {
            self.signal(host, "CONT");
            return;
        }
        let is_blank = !self.has_data(host);
        if is_blank {
            fs::remove_file(self.machines.path_on_disk(host, Path::new(BOOT_LINK))).unwrap();
        }
        self.machines.power_switch(host).switch_on();
        self.machines.hosts().run_in_host(host, || self.machines.wait_until_booted(host));
        if is_blank {
            self.run_if_on(host, "systemctl enable --quiet etcd");
        }
    }

    /// Starts the stopped members that have data. systemd skips those that quorate has masked.
    pub(super) fn start_members_with_data(&self) {
        for host in self.all_hosts().into_iter().filter(|host| self.has_data(*host)) {
            self.run_if_on(host, "systemctl start --no-block etcd || true");
        }
    }

    fn is_on(&self, host: u8) -> bool {
        self.machines.power_switch(host).is_on()
    }

    /// Runs a command on the machine until it succeeds. It connects from the host itself, to get past any partition.
    fn run_if_on(&self, host: u8, command: &str) {
        if self.is_on(host) {
            self.machines.hosts().run_in_host(host, || {
                eventually(GENEROUS_TIMEOUT, &format!("h{host}: {command}"), || {
                    self.machines.shell().try_run(host, command).is_ok()
                });
            });
        }
    }
}

fn remove_from_cluster(etcd: &LabEtcd, host: u8) {
    let id = etcd.status(&format!("m{host}")).unwrap().id;
    etcdctl_member(etcd, &["remove", &format!("{id:x}")]);
}
