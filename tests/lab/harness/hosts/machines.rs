//! Debian machines with systemd and sshd, each on its own disk.
//!
//! The machines share one read-only system (`deploy/lib/host-root.sh`) and store only their changes, which survive a
//! power cut. The test must run inside `HostNamespaces`.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::{cgroup::Cgroup, power::PowerSwitch, reservation};
use crate::harness::{
    CoreSlot, GENEROUS_TIMEOUT, HostNamespaces, LabSshClient, LabTools, TestDir,
    daemon::Daemon,
    eventually,
    report::table,
    servers::quorate::{AGENT_BINARY, QUORATE_BINARY},
    tools::repo_path,
};

/// The machines of one test, named `h1`, `h2` and so on. They are killed on drop.
#[derive(Debug)]
pub(crate) struct Machines<'h> {
    hosts: &'h HostNamespaces,
    each: Vec<LabMachine>,
    shell: LabSshClient,
    dir: TestDir,
    _core: Option<CoreSlot>,
}

#[derive(Debug)]
struct LabMachine {
    group: Cgroup,
    id: Uuid,
    power: PowerSwitch,
}

impl<'h> Machines<'h> {
    /// Boots a machine on every host in parallel, and waits until each accepts SSH logins.
    #[track_caller]
    pub(crate) fn boot_all(hosts: &'h HostNamespaces) -> Self {
        Self::boot_with(hosts, false)
    }

    /// Like `boot_all`, but each machine also gets a kubelet and the privileges to run containers.
    #[track_caller]
    pub(crate) fn boot_for_containers(hosts: &'h HostNamespaces) -> Self {
        Self::boot_with(hosts, true)
    }

    #[track_caller]
    fn boot_with(hosts: &'h HostNamespaces, has_containers: bool) -> Self {
        let core = has_containers.then(CoreSlot::acquire);
        let began = Instant::now();
        let dir = TestDir::new("machines");
        reservation::register_cleanup_dir(hosts.name_prefix(), dir.path());
        fs::create_dir(dir.join("shared")).unwrap();
        let shell = LabSshClient::generate_keys_and_config(dir.path(), hosts);
        let each = (1..=hosts.count())
            .map(|n| LabMachine::create(hosts, n, &dir, has_containers))
            .collect();
        let machines = Self { hosts, each, shell, dir, _core: core };
        machines.each.iter().for_each(|machine| machine.power.start());
        (1..=hosts.count()).for_each(|n| machines.wait_until_booted(n));
        table::add_summary_note(&format!(
            "{} machines booted in {:.1?}",
            hosts.count(),
            began.elapsed()
        ));
        machines
    }

    /// The network namespaces that the machines run in.
    pub(crate) fn hosts(&self) -> &'h HostNamespaces {
        self.hosts
    }

    /// The SSH client for these machines.
    pub(crate) fn shell(&self) -> &LabSshClient {
        &self.shell
    }

    /// Simulates a power cut on machine `n`. Its connections are not closed, and its disk is kept.
    #[track_caller]
    pub(crate) fn power_cut(&mut self, n: u8) {
        let power = &self.machine(n).power;
        assert!(power.is_on(), "h{n} is off");
        power.switch_off();
    }

    /// Simulates a hung kernel on machine `n`. It keeps its power, but runs nothing and answers nothing.
    #[track_caller]
    pub(crate) fn freeze(&self, n: u8) {
        self.hosts.disconnect(n);
        self.machine(n).group.set_frozen(true);
    }

    /// The power switch of machine `n`.
    pub(crate) fn power_switch(&self, n: u8) -> PowerSwitch {
        self.machine(n).power.clone()
    }

    /// The machine ID of machine `n`, which also serves as its system UUID.
    pub(crate) fn machine_id(&self, n: u8) -> Uuid {
        self.machine(n).id
    }

    /// The directory that every machine that runs containers sees as `/srv/shared`.
    pub(crate) fn shared_dir(&self) -> PathBuf {
        self.dir.join("shared")
    }

    /// Where the disk of machine `n` stores `path`, if the machine has written it. Change it only while the machine is
    /// off.
    pub(crate) fn path_on_disk(&self, n: u8, path: &Path) -> PathBuf {
        self.dir.join(&format!("h{n}/disk")).join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Powers machine `n` on again, and waits until it accepts SSH logins.
    #[track_caller]
    pub(crate) fn boot(&mut self, n: u8) {
        self.hosts.reconnect(n);
        self.machine(n).power.start();
        self.wait_until_booted(n);
    }

    /// Reboots machine `n` cleanly with `systemctl reboot`.
    #[track_caller]
    pub(crate) fn reboot(&mut self, n: u8) {
        let shell = self.shell.clone();
        let boot = || shell.try_run(n, "cat /proc/sys/kernel/random/boot_id").ok();
        let before = boot().unwrap_or_else(|| panic!("h{n} does not answer"));
        // The reboot may close the connection before the command returns.
        drop(shell.try_run(n, "systemctl reboot"));
        eventually(GENEROUS_TIMEOUT, &format!("h{n} has rebooted"), || {
            boot().is_some_and(|boot| boot != before)
        });
        self.wait_until_booted(n);
    }

    /// The console output of machine `n`.
    pub(crate) fn console_output(&self, n: u8) -> String {
        self.machine(n).power.console_output()
    }

    /// The control group of machine `n`.
    pub(in crate::harness) fn machine_cgroup(&self, n: u8) -> Cgroup {
        self.each[usize::from(n) - 1].group.clone()
    }

    /// Waits until machine `n` accepts SSH logins.
    #[track_caller]
    pub(crate) fn wait_until_booted(&self, n: u8) {
        let sshd = SocketAddr::new(self.hosts.address(n), 22);
        eventually(GENEROUS_TIMEOUT, &format!("h{n} has booted"), || {
            let power = &self.machine(n).power;
            assert!(power.is_on(), "h{n} went off:\n{}", power.console_output());
            TcpStream::connect_timeout(&sshd, Duration::from_secs(1)).is_ok()
        });
        // Non-root logins are the last thing to become available during boot.
        eventually(GENEROUS_TIMEOUT, &format!("h{n} lets people in"), || {
            self.shell.try_run_as("quorate", n, "true").is_ok()
        });
    }

    fn machine(&self, n: u8) -> &LabMachine {
        &self.each[usize::from(n) - 1]
    }
}

impl Drop for Machines<'_> {
    fn drop(&mut self) {
        self.each.iter().for_each(|machine| machine.group.kill_and_remove());
        reservation::unregister_cleanup_dir(self.hosts.name_prefix());
    }
}

impl LabMachine {
    /// Creates a disk with a unique machine id and host key, and the command that boots from it.
    fn create(hosts: &HostNamespaces, n: u8, dir: &TestDir, has_containers: bool) -> Self {
        let name = format!("h{n}");
        let home = dir.join(&name);
        let etc = home.join("disk/etc");
        // The machine sees these directory permissions as its own.
        let mut folders = fs::DirBuilder::new();
        folders.recursive(true).mode(0o755);
        for folder in [&etc.join("ssh"), &home.join("work"), &home.join("root")] {
            folders.create(folder).unwrap();
        }
        let id = fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap();
        fs::write(etc.join("machine-id"), id.replace('-', "")).unwrap();
        fs::write(etc.join("hostname"), format!("{name}\n")).unwrap();
        let all = (1..=hosts.count()).map(|n| format!("{} h{n}\n", hosts.address(n)));
        fs::write(etc.join("hosts"), format!("127.0.0.1 localhost\n{}", all.collect::<String>()))
            .unwrap();
        fs::copy(dir.join(&format!("{name}.key")), etc.join("ssh/ssh_host_ed25519_key")).unwrap();
        fs::copy(dir.join(&format!("{name}.key.pub")), etc.join("ssh/ssh_host_ed25519_key.pub"))
            .unwrap();

        let group = Cgroup::create(&hosts.host_namespace(n));
        let power = repo_path("tests/lab/harness/host-power");
        let mut argv = vec!["unshare".to_owned(), "--mount".to_owned()];
        let paths = [&power, &home, LabTools::host_root()];
        argv.extend(paths.map(|path| path.display().to_string()));
        let groups = if has_containers { group.create_controller_dirs() } else { group.dirs() };
        let groups: Vec<String> = groups.iter().map(|dir| dir.display().to_string()).collect();
        argv.extend([hosts.host_namespace(n), name, groups.join(" ")]);
        argv.extend(shared_program_mappings());
        // Machines that run containers get the full quorate binary, because container images are built from it. The
        // others need only the agent binary.
        argv.push(format!(
            "{}:/usr/bin/quorate",
            if has_containers { QUORATE_BINARY } else { AGENT_BINARY }
        ));
        if has_containers {
            argv.splice(..0, ["env", "CONTAINERS=yes"].map(str::to_owned));
            let from = LabTools::kubernetes_bin_dir();
            let of_nodes = ["kubelet", "kubeadm", "kube-controller-manager", "kube-scheduler"];
            argv.extend(of_nodes.map(|name| format!("{}/{name}:/usr/bin/{name}", from.display())));
        }
        let console = Daemon::new(argv, Path::new("/"), &home.join("console.log"));
        let power = PowerSwitch::new(hosts, n, group.clone(), console);
        Self { group, id: id.trim().parse().unwrap(), power }
    }
}

/// The programs added to every machine's shared system, each as `source:destination`.
fn shared_program_mappings() -> Vec<String> {
    let tools = LabTools::find();
    let etcd = [("etcd", &tools.etcd), ("etcdctl", &tools.etcdctl), ("etcdutl", &tools.etcdutl)];
    let mut programs =
        etcd.map(|(name, path)| format!("{}:/usr/bin/{name}", path.display())).to_vec();
    let server = LabTools::api_server();
    programs.extend(server.iter().map(|_| format!("{}:/usr/bin/kwok", LabTools::kwok().display())));
    programs.extend(server.map(|path| format!("{}:/usr/bin/kube-apiserver", path.display())));
    programs
}
