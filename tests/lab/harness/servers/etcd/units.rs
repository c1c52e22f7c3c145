//! Runs members on `Machines`, with one of the two most common systemd units or with a kubelet.

use std::{fmt::Write as _, fs, path::Path};

use super::{Certs, LabEtcdMember};
use crate::harness::{LabSshClient, Machines, hosts::cgroup::Cgroup};

/// The members' certificate directory, relative to `/`.
const CERTS_DIR: &str = "etc/etcd/tls";

/// The drop-in that sets `initial-cluster-state=existing`, without its extension.
const STATE_DROP_IN: &str = "/etc/systemd/system/etcd.service.d/formed";

/// The way etcd is installed on the machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EtcdInstallKind {
    /// The Debian package: a unit in `/lib`, a dedicated user, and settings in `/etc/default/etcd`.
    Debian,
    /// A typical manual installation: a unit in `/etc` that runs as root, has its settings in `ExecStart` and always
    /// restarts.
    Tarball,
    /// A kubeadm static pod, which only the kubelet starts. Requires TLS and `Machines::boot_for_containers`.
    Kubeadm,
}

impl EtcdInstallKind {
    /// The members' data directory.
    pub(super) fn data_dir(self) -> &'static str {
        match self {
            Self::Debian => "/var/lib/etcd/default",
            Self::Tarball | Self::Kubeadm => "/var/lib/etcd",
        }
    }

    /// Writes the installation's files under `stage`. Returns the command that completes it on the machine.
    fn stage_files(self, stage: &Path, member: &LabEtcdMember, flags: &[String]) -> String {
        let put = |path: &str, text: &str| {
            let path = stage.join(path);
            fs::create_dir_all(path.parent().expect("below the stage")).unwrap();
            fs::write(path, text).unwrap();
        };
        let prepare = match self {
            Self::Kubeadm => {
                put("opt/node", include_str!("../../units/node"));
                put("opt/kubeadm", include_str!("units/kubeadm"));
                let LabEtcdMember { name, address, .. } = member;
                return format!("bash /opt/kubeadm {name} {address} {}", flags.join(" "));
            }
            Self::Debian => {
                put("lib/systemd/system/etcd.service", include_str!("units/debian.service"));
                put("etc/default/etcd", &flags_to_env_vars(flags));
                format!("if [ -e /{CERTS_DIR} ]; then chown -R etcd: /{CERTS_DIR}; fi")
            }
            Self::Tarball => {
                let unit = include_str!("units/tarball.service");
                let unit = unit.replace("ARGUMENTS", &flags.join(" \\\n  "));
                put("etc/systemd/system/etcd.service", &unit);
                "ln -s /usr/bin/etcd /usr/bin/etcdctl /usr/bin/etcdutl /usr/local/bin".to_owned()
            }
        };
        format!("{prepare} && systemctl daemon-reload && systemctl enable -q etcd")
    }
}

/// The units of one cluster, member `m1` on machine `h1` and so on.
#[derive(Debug)]
pub(super) struct EtcdSystemdUnits {
    unit: EtcdInstallKind,
    shell: LabSshClient,
    groups: Vec<Cgroup>,
}

impl EtcdSystemdUnits {
    /// Installs and enables the unit on every member's machine, without starting it. Files are staged in `stage`.
    #[track_caller]
    pub(super) fn install(
        unit: EtcdInstallKind,
        machines: &Machines<'_>,
        members: &[LabEtcdMember],
        certs: Option<&Certs>,
        args: &[String],
        stage: &Path,
    ) -> Self {
        let shell = machines.shell().clone();
        let mut groups = Vec::new();
        for (n, member) in (1..).zip(members) {
            let listeners = [&member.client, &member.peer, &member.metrics];
            let mut flags = member.flags(members, &member.data, listeners.map(String::as_str));
            let stage = stage.join(&member.name);
            if let Some(certs) = certs.filter(|_| unit == EtcdInstallKind::Kubeadm) {
                certs.copy_ca_to(&stage.join("etc/kubernetes/pki/etcd"));
            } else if let Some(certs) = certs {
                certs.copy_member_files_to(&stage.join(CERTS_DIR));
                flags.extend(Certs::etcd_args_in(&Path::new("/").join(CERTS_DIR)));
            }
            flags.extend(args.iter().cloned());
            let command = unit.stage_files(&stage, member, &flags);
            shell.copy_folder_and_run(n, &stage, &command);
            groups.push(machines.machine_cgroup(n));
        }
        Self { unit, shell, groups }
    }

    /// Runs `systemctl start` or `stop` for a member. A start does not block, because without a quorum it would wait
    /// for 90 seconds.
    pub(super) fn run_systemctl(&self, verb: &str, member: &str) -> Result<(), String> {
        if self.unit == EtcdInstallKind::Kubeadm {
            return self
                .shell
                .try_run(machine_number(member), &format!("systemctl {verb} kubelet"))
                .map(drop);
        }
        let wait = if verb == "start" { " --no-block" } else { "" };
        self.shell
            .try_run(machine_number(member), &format!("systemctl {verb}{wait} etcd"))
            .map(drop)
    }

    /// Gives the member's unit `initial-cluster-state=existing` from its next start on.
    #[track_caller]
    pub(super) fn forbid_bootstrap(&self, member: &str) {
        let (n, file) = (machine_number(member), &format!("{STATE_DROP_IN}.conf"));
        self.shell.write_file(
            n,
            file,
            "[Service]\nEnvironment=ETCD_INITIAL_CLUSTER_STATE=existing\n",
        );
        self.shell.run(n, "systemctl daemon-reload");
    }

    /// Changes the extension of that drop-in, if the member has it.
    #[track_caller]
    pub(super) fn rename_state_drop_in(&self, member: &str, from: &str, to: &str) {
        let (from, to) = (format!("{STATE_DROP_IN}.{from}"), format!("{STATE_DROP_IN}.{to}"));
        let command =
            format!("if [ -e {from} ]; then mv {from} {to} && systemctl daemon-reload; fi");
        self.shell.run(machine_number(member), &command);
    }

    /// The member's pid as the test sees it, whether or not its machine can be reached.
    pub(super) fn pid(&self, member: &str) -> Option<u32> {
        let group = &self.groups[usize::from(machine_number(member)) - 1];
        let entries = fs::read_dir("/proc").unwrap().flatten();
        let mut pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.find(|pid| {
            group.has_unit_process(*pid, "etcd.service") || group.has_pod_process(*pid, "etcd")
        })
    }

    /// Removes a folder on the member's machine.
    #[track_caller]
    pub(super) fn remove_folder(&self, member: &str, folder: &Path) {
        self.shell.run(machine_number(member), &format!("rm -r '{}'", folder.display()));
    }

    /// What the member has printed, from all its starts.
    pub(super) fn log(&self, member: &str) -> String {
        let said = self
            .shell
            .try_run(machine_number(member), "journalctl --unit=etcd --output=cat --no-pager");
        said.unwrap_or_default()
    }
}

/// The number of the machine that runs a member: 2 for `m2`.
fn machine_number(member: &str) -> u8 {
    member.trim_start_matches('m').parse().expect("members are named m1 and on")
}

/// Converts flags to the equivalent `ETCD_*` environment variables.
fn flags_to_env_vars(flags: &[String]) -> String {
    let mut text = String::new();
    for flag in flags {
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        let name = name.trim_start_matches('-').replace('-', "_").to_uppercase();
        writeln!(text, "ETCD_{name}={value}").unwrap();
    }
    text
}
