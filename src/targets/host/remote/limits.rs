//! The allowlists with which a host's administrator restricts its agent, in `/etc/quorate/agent.yaml`.
//!
//! The server sends the cluster's inventory entry with its requests. On a host with allowlists, the agent reads or
//! changes only what they allow, whatever that entry says. The server cannot widen them.

use std::path::{Component, Path, PathBuf};

use super::HostRequest;
use quorate_domain::{
    base::id::{HostName, MemberName},
    inventory::{Cluster, Commands, ExtraArgsMethod, HostService, Member, Service},
    rules::action::{ErrorKind, Failure},
};

/// The allowlists of a host. Everything else is denied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostAllowlists {
    /// The file that the allowlists were read from, for error messages.
    pub file: PathBuf,
    /// The allowed systemd units.
    pub units: Vec<String>,
    /// The allowed files and directories, including everything below them.
    pub paths: Vec<PathBuf>,
    /// The allowed programs: etcd's tools, a member's custom commands and user scripts.
    pub programs: Vec<PathBuf>,
    /// Whether the host may be rebooted.
    pub may_reboot: bool,
}

/// What a request needs from the allowlists.
#[derive(Debug)]
pub(crate) enum Access {
    /// etcd's tools, its backup directory and the request's members, and also these programs, paths and etcd flags.
    Etcd { programs: Vec<PathBuf>, paths: Vec<PathBuf>, flags: Vec<String> },
    /// A service other than etcd, such as the kubelet, by its host and name.
    Service(HostName, String),
    /// The permission to reboot the host.
    Reboot,
    /// Nothing. The request sees only the services that are allowed.
    Nothing,
}

impl Access {
    /// Only etcd's tools, its backup directory and the request's members.
    pub(crate) const ETCD: Self =
        Self::Etcd { programs: Vec::new(), paths: Vec::new(), flags: Vec::new() };
}

impl HostAllowlists {
    /// Checks that a request is allowed, and returns the inventory entry without the disallowed services.
    pub(crate) fn enforce(
        &self,
        cluster: &Cluster,
        request: &impl HostRequest,
    ) -> Result<Cluster, Failure> {
        match request.access() {
            Access::Etcd { programs, paths, flags } => {
                self.check_members(cluster, &request.affected_members())?;
                programs.iter().try_for_each(|program| self.check_program(program))?;
                paths.iter().try_for_each(|path| self.check_path(path))?;
                flags.iter().try_for_each(|name| self.check_etcd_flag(name))?;
            }
            Access::Service(host, name) => {
                let service = cluster.hosts.get(&host).and_then(|host| host.services.get(&name));
                service.into_iter().try_for_each(|service| self.check_service(service))?;
            }
            Access::Reboot => self.check_reboot()?,
            Access::Nothing => {}
        }
        Ok(self.without_disallowed_services(cluster))
    }

    /// Checks that a request about these members is allowed.
    pub(crate) fn check_members(
        &self,
        cluster: &Cluster,
        members: &[MemberName],
    ) -> Result<(), Failure> {
        let etcd = &cluster.etcd;
        if *etcd == quorate_domain::inventory::Etcd::unconfigured() {
            return Ok(()); // without etcd, the entry names no member, program or path
        }
        self.check_path(&etcd.backups.dir)?;
        self.check_program(&etcd.tools.etcd)?;
        self.check_program(&etcd.tools.etcdutl)?;
        let mut named = members.iter().filter_map(|name| cluster.member(name.as_str()));
        named.try_for_each(|member| self.check_member(member))
    }

    /// Checks that a host service other than etcd is allowed. For a static pod, only its manifest's path must be
    /// allowed, although stopping the pod moves the manifest to a path outside the kubelet's folder.
    fn check_service(&self, service: &HostService) -> Result<(), Failure> {
        match service {
            HostService::Unit(unit) => self.deny_unless(self.units.contains(unit), "units", unit),
            HostService::Pod(manifest) => self.check_path(manifest),
        }
    }

    /// The inventory entry without the disallowed services, so that a host probe still reports the others.
    fn without_disallowed_services(&self, cluster: &Cluster) -> Cluster {
        let mut cluster = cluster.clone();
        for host in cluster.hosts.values_mut() {
            host.services.retain(|_, service| self.check_service(service).is_ok());
        }
        cluster
    }

    fn check_member(&self, member: &Member) -> Result<(), Failure> {
        self.check_path(&member.data_dir)?;
        member.wal_dir.iter().try_for_each(|dir| self.check_path(dir))?;
        match &member.service {
            Service::Systemd(unit) => {
                let is_named = self.units.contains(&unit.name);
                self.deny_unless(is_named, "units", &unit.name)?;
                match &unit.args {
                    ExtraArgsMethod::DropIn => Ok(()),
                    ExtraArgsMethod::EnvFile(file) | ExtraArgsMethod::ConfigFile(file) => {
                        self.check_path(file)
                    }
                }
            }
            Service::StaticPod(manifest) => self.check_path(manifest),
            Service::StatefulSet(_) | Service::External => Ok(()),
            Service::Command(Commands { start, stop, status, mask, unmask, is_masked }) => {
                let some = [mask, unmask, is_masked].into_iter().flatten();
                let mut programs = [start, stop, status].into_iter().chain(some);
                programs.try_for_each(|argv| {
                    self.check_program(Path::new(argv.first().map_or("", String::as_str)))
                })
            }
        }
    }

    /// Checks that a file or directory may be used.
    pub(crate) fn check_path(&self, path: &Path) -> Result<(), Failure> {
        let is_plain = path.components().all(|part| part != Component::ParentDir);
        let is_within = is_plain && self.paths.iter().any(|known| path.starts_with(known));
        self.deny_unless(is_within, "paths", &path.display())
    }

    /// Checks that a program may be run. Its arguments are not restricted.
    pub(crate) fn check_program(&self, program: &Path) -> Result<(), Failure> {
        let is_known = self.programs.iter().any(|known| known == program);
        self.deny_unless(is_known, "programs", &program.display())
    }

    /// Checks that this etcd flag may be set. Only the flags for joining are allowed, because others can name files or
    /// weaken authentication.
    fn check_etcd_flag(&self, name: &str) -> Result<(), Failure> {
        if name.starts_with("initial-") {
            return Ok(());
        }
        let file = self.file.display();
        let message = format!(
            "the host has {file}, so only --initial-… flags may be set on a member, not {name:?}"
        );
        Err(Failure::new(ErrorKind::Denied, message))
    }

    /// Checks that the host may be rebooted.
    fn check_reboot(&self) -> Result<(), Failure> {
        if self.may_reboot {
            return Ok(());
        }
        let file = self.file.display();
        let message =
            format!("{file} on the host does not allow a reboot. To allow it, add `reboot: true`");
        Err(Failure::new(ErrorKind::Denied, message))
    }

    fn deny_unless(
        &self,
        is_allowed: bool,
        list: &str,
        what: &dyn std::fmt::Display,
    ) -> Result<(), Failure> {
        if is_allowed {
            return Ok(());
        }
        let file = self.file.display();
        let message =
            format!("{file} on the host does not allow {what}. To allow it, add it to `{list}`");
        Err(Failure::new(ErrorKind::Denied, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::inventory::{SystemdUnit, sample};

    /// A compromised server cannot read or change more than the host's administrator allows.
    /// Covers requirement E2 (tests/README.md).
    #[test]
    fn limits_deny_unlisted_resources() {
        let mut cluster = sample::cluster(["m1", "m2"]);
        let unit = SystemdUnit { name: "etcd.service".into(), args: ExtraArgsMethod::DropIn };
        cluster.etcd.members[0].service = Service::Systemd(unit);
        cluster.etcd.members[0].data_dir = "/var/lib/etcd/m1".into();
        cluster.etcd.backups.dir = "/var/backups".into();
        let tools = cluster.etcd.tools.clone();
        let limits = HostAllowlists {
            file: "/etc/quorate/agent.yaml".into(),
            units: vec!["etcd.service".into()],
            paths: vec!["/var/lib/etcd".into(), "/var/backups".into()],
            programs: vec![tools.etcd, tools.etcdutl],
            may_reboot: false,
        };
        let m1 = [MemberName::from("m1")];
        let denied = |change: fn(&mut Cluster)| {
            let mut other = cluster.clone();
            change(&mut other);
            let failure = limits.check_members(&other, &m1).unwrap_err();
            assert_eq!(failure.kind, ErrorKind::Denied);
            failure.message
        };
        assert_eq!(limits.check_members(&cluster, &m1), Ok(()));
        let message = denied(|cluster| {
            cluster.etcd.members[0].data_dir = "/var/lib/etcd/../../../etc".into();
        });
        assert!(
            message.contains("/etc/quorate/agent.yaml") && message.contains("`paths`"),
            "{message}"
        );
        denied(|cluster| cluster.etcd.members[0].data_dir = "/var/lib/etcd-other".into());
        denied(|cluster| cluster.etcd.members[0].wal_dir = Some("/home".into()));
        denied(|cluster| cluster.etcd.backups.dir = "/".into());
        denied(|cluster| cluster.etcd.tools.etcd = "/bin/sh".into());
        denied(|cluster| {
            let args = ExtraArgsMethod::EnvFile("/etc/shadow".into());
            cluster.etcd.members[0].service =
                Service::Systemd(SystemdUnit { name: "etcd.service".into(), args });
        });
        denied(|cluster| {
            let unit = SystemdUnit { name: "ssh.service".into(), args: ExtraArgsMethod::DropIn };
            cluster.etcd.members[0].service = Service::Systemd(unit);
        });
        denied(|cluster| cluster.etcd.members[0].service = cluster.etcd.members[1].service.clone());
    }
    /// Covers requirements E2, C15 (tests/README.md).
    #[test]
    fn limits_hide_unlisted_services() {
        let mut cluster = sample::cluster(["m1"]);
        let unit = |name: &str| HostService::Unit(name.into());
        let pod = |path: &str| HostService::Pod(path.into());
        let services = [
            ("kubelet", unit("kubelet.service")),
            ("runtime", unit("containerd.service")),
            ("api_server", pod("/etc/kubernetes/manifests/kube-apiserver.yaml")),
            ("other", pod("/etc/kubernetes/manifests/../../shadow")),
        ];
        let host = cluster.hosts.values_mut().next().unwrap();
        host.services = services.map(|(name, service)| (name.to_owned(), service)).into();
        let limits = HostAllowlists {
            file: "/etc/quorate/agent.yaml".into(),
            units: vec!["kubelet.service".into()],
            paths: vec!["/etc/kubernetes/manifests".into()],
            programs: Vec::new(),
            may_reboot: false,
        };
        let seen = limits
            .without_disallowed_services(&cluster)
            .hosts
            .values()
            .next()
            .unwrap()
            .services
            .clone();
        assert_eq!(seen.into_keys().collect::<Vec<_>>(), ["api_server", "kubelet"]);
        let failure = limits.check_service(&unit("containerd.service")).unwrap_err();
        assert!(failure.message.contains("add it to `units`"), "{failure}");
    }
}
