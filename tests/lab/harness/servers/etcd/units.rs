//! Members that systemd keeps running on `Machines`, by the two units that most people have; or a kubelet.

use std::{fmt::Write as _, fs, path::Path};

use super::{Certs, Member};
use crate::harness::{Machines, Shell, hosts::cgroup::Group};

/// Where the members have their certificates, from the root on.
const CERTS: &str = "etc/etcd/tls";

/// How etcd came onto the machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// Debian's package: its unit in /lib, a user of its own, settings in /etc/default/etcd.
    Debian,
    /// The usual guide's: a unit in /etc, as root, settings in `ExecStart`, always started again.
    Tarball,
    /// No unit: kubeadm's static pod, on machines for containers and with TLS. Its kubelet alone starts it.
    Kubeadm,
}

impl Unit {
    /// The members' data directory.
    pub(super) fn data(self) -> &'static str {
        match self {
            Self::Debian => "/var/lib/etcd/default",
            Self::Tarball | Self::Kubeadm => "/var/lib/etcd",
        }
    }

    /// Writes its files below `stage`; returns the command that does the rest on the machine.
    fn write(self, stage: &Path, member: &Member, flags: &[String]) -> String {
        let put = |path: &str, text: &str| {
            let path = stage.join(path);
            fs::create_dir_all(path.parent().expect("below the stage")).unwrap();
            fs::write(path, text).unwrap();
        };
        let prepare = match self {
            Self::Kubeadm => {
                put("opt/node", include_str!("../../units/node"));
                put("opt/kubeadm", include_str!("units/kubeadm"));
                let Member { name, address, .. } = member;
                return format!("bash /opt/kubeadm {name} {address} {}", flags.join(" "));
            }
            Self::Debian => {
                put("lib/systemd/system/etcd.service", include_str!("units/debian.service"));
                put("etc/default/etcd", &variables(flags));
                format!("if [ -e /{CERTS} ]; then chown -R etcd: /{CERTS}; fi")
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
pub(super) struct Units {
    unit: Unit,
    shell: Shell,
    groups: Vec<Group>,
}

impl Units {
    /// Installs the unit on every member's machine, by way of `stage`; the next boot starts it.
    #[track_caller]
    pub(super) fn install(
        unit: Unit,
        machines: &Machines<'_>,
        members: &[Member],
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
            if let Some(certs) = certs.filter(|_| unit == Unit::Kubeadm) {
                certs.put_authority(&stage.join("etc/kubernetes/pki/etcd"));
            } else if let Some(certs) = certs {
                certs.put_for_member(&stage.join(CERTS));
                flags.extend(Certs::etcd_args_in(&Path::new("/").join(CERTS)));
            }
            flags.extend(args.iter().cloned());
            let command = unit.write(&stage, member, &flags);
            shell.unpack(n, &stage, &command);
            groups.push(machines.group(n));
        }
        Self { unit, shell, groups }
    }

    /// `start` or `stop`. A start does not wait: without a quorum it would for ninety seconds.
    pub(super) fn ask(&self, verb: &str, member: &str) -> Result<(), String> {
        if self.unit == Unit::Kubeadm {
            return self.shell.ask(number(member), &format!("systemctl {verb} kubelet")).map(drop);
        }
        let wait = if verb == "start" { " --no-block" } else { "" };
        self.shell.ask(number(member), &format!("systemctl {verb}{wait} etcd")).map(drop)
    }

    /// The member's pid as the test sees it, whether or not its machine can be reached.
    pub(super) fn pid(&self, member: &str) -> Option<u32> {
        let group = &self.groups[usize::from(number(member)) - 1];
        let entries = fs::read_dir("/proc").unwrap().flatten();
        let mut pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.find(|pid| group.holds(*pid, "etcd.service") || group.holds_in_a_pod(*pid, "etcd"))
    }

    /// Removes a folder on the member's machine.
    #[track_caller]
    pub(super) fn remove(&self, member: &str, folder: &Path) {
        self.shell.run(number(member), &format!("rm -r '{}'", folder.display()));
    }

    /// What the member has printed, from all its starts.
    pub(super) fn log(&self, member: &str) -> String {
        let said = self.shell.ask(number(member), "journalctl --unit=etcd --output=cat --no-pager");
        said.unwrap_or_default()
    }
}

/// `m2` is on machine 2.
fn number(member: &str) -> u8 {
    member.trim_start_matches('m').parse().expect("members are named m1 and on")
}

/// Flags as the variables that etcd reads instead.
fn variables(flags: &[String]) -> String {
    let mut text = String::new();
    for flag in flags {
        let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
        let name = name.trim_start_matches('-').replace('-', "_").to_uppercase();
        writeln!(text, "ETCD_{name}={value}").unwrap();
    }
    text
}
