//! A real etcd cluster whose members can be started, stopped, killed and wiped.
//!
//! The tests and quorate both start and stop members with `deploy/demo/etcd-service`, so each can stop what the other
//! started. On `Machines`, both use systemd.

use std::{
    collections::BTreeSet,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use self::units::EtcdSystemdUnits;
pub(crate) use self::{layout::LabEtcdBuilder, units::EtcdInstallKind};
use crate::harness::{
    Certs, GENEROUS_TIMEOUT, LabTools, TestDir, daemon::Daemon, eventually, free_ports,
    report::table::SummaryTableRow, tools::repo_path, traffic::acknowledged::TestWriteLog,
};

mod client;
mod layout;
mod units;

/// The line of `members.env` that lets members without data form a new cluster, as etcd does by default.
const BOOTSTRAP_LINE: &str = "args+=(--initial-cluster-state=new)";

/// One member, whether it runs or not.
#[derive(Debug)]
pub(crate) struct LabEtcdMember {
    /// The member's name: `m1`, `m2` and so on.
    pub(crate) name: String,
    /// Client URL.
    pub(crate) client: String,
    /// Peer URL.
    pub(crate) peer: String,
    /// URL of the metrics listener, always plain HTTP.
    pub(crate) metrics: String,
    /// Data directory.
    pub(crate) data: PathBuf,
    /// The host's name in quorate's configuration.
    pub(crate) host: String,
    /// The IP address that the member listens on.
    pub(crate) address: IpAddr,
    prefix: String,
}

impl LabEtcdMember {
    /// The etcd flags that run this member in a cluster of `members`, with the given data directory and listen URLs.
    fn flags(
        &self,
        members: &[Self],
        data: &Path,
        [client, peer, metrics]: [&str; 3],
    ) -> Vec<String> {
        let peers: Vec<String> =
            members.iter().map(|member| format!("{}={}", member.name, member.peer)).collect();
        vec![
            format!("--name={}", self.name),
            format!("--data-dir={}", data.display()),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={}", self.peer),
            format!("--listen-metrics-urls={metrics}"),
            format!("--initial-cluster={}", peers.join(",")),
            "--initial-cluster-token=lab".to_owned(),
        ]
    }
}

/// An etcd process started on a former member's data. It is killed on drop.
#[derive(Debug)]
pub(crate) struct RevivedEtcdProcess {
    pub(crate) daemon: Daemon,
    /// Client URL.
    pub(crate) client: String,
    /// URL of the metrics listener.
    pub(crate) metrics: String,
}

/// A cluster of real etcd processes, which are killed on drop.
#[derive(Debug)]
pub(crate) struct LabEtcd {
    dir: TestDir,
    members: Vec<LabEtcdMember>,
    args: Vec<String>,
    certs: Option<Certs>,
    /// The password of `root`, once authentication is enabled.
    password: OnceLock<String>,
    written: TestWriteLog,
    row: Arc<SummaryTableRow>,
    /// Set if the members run on `Machines` instead of under the service script.
    units: Option<EtcdSystemdUnits>,
}

impl LabEtcd {
    /// The directory that holds all of the cluster's files.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// All members of the layout.
    pub(crate) fn members(&self) -> &[LabEtcdMember] {
        &self.members
    }

    /// The names of all members.
    pub(crate) fn member_names(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(|member| member.name.as_str())
    }

    /// The writes that etcd has acknowledged to this test.
    pub(crate) fn write_log(&self) -> &TestWriteLog {
        &self.written
    }

    /// This cluster's row in the summary table.
    pub(in crate::harness) fn summary_row(&self) -> Arc<SummaryTableRow> {
        Arc::clone(&self.row)
    }

    /// The certificates, if the cluster uses TLS.
    pub(crate) fn certs(&self) -> Option<&Certs> {
        self.certs.as_ref()
    }

    /// A member by name.
    #[track_caller]
    pub(crate) fn member(&self, name: &str) -> &LabEtcdMember {
        let found = self.members.iter().find(|member| member.name == name);
        found.unwrap_or_else(|| panic!("no member {name}"))
    }

    /// The path of the script that runs the members. Its arguments are the cluster's directory, a subcommand and a
    /// member name.
    pub(crate) fn service_script() -> PathBuf {
        repo_path("deploy/demo/etcd-service")
    }

    /// Starts every member.
    #[track_caller]
    pub(crate) fn start_all(&self) {
        self.member_names().for_each(|name| self.start(name));
    }

    /// Sets `initial-cluster-state=existing`, as `doctor` advises. Members under the service script are restarted.
    #[track_caller]
    pub(crate) fn forbid_bootstrap(self) -> Self {
        if let Some(units) = &self.units {
            self.member_names().for_each(|name| units.forbid_bootstrap(name));
            return self;
        }
        let file = self.dir.join("members.env");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(BOOTSTRAP_LINE, "")).unwrap();
        self.member_names().for_each(|name| self.stop(name));
        self.start_all();
        self.wait_leader();
        self
    }

    /// Starts every member and waits for a leader. A unit's `initial-cluster-state=existing` is lifted meanwhile.
    #[track_caller]
    pub(crate) fn start_all_as_new_cluster(&self) {
        let rename = |from: &str, to: &str| {
            let Some(units) = &self.units else { return };
            self.member_names().for_each(|name| units.rename_state_drop_in(name, from, to));
        };
        rename("conf", "off");
        self.start_all();
        self.wait_leader();
        rename("off", "conf");
    }

    /// Starts a member.
    #[track_caller]
    pub(crate) fn start(&self, name: &str) {
        self.start_with(name, &[]);
    }

    /// Starts a member with extra flags, which override the usual ones.
    #[track_caller]
    pub(crate) fn start_with(&self, name: &str, flags: &[&str]) {
        self.try_start(name, flags).unwrap();
    }

    /// Tries to start a member, and returns the error output on failure.
    pub(crate) fn try_start(&self, name: &str, flags: &[&str]) -> Result<(), String> {
        self.run_service_command("start", name, flags)
    }

    /// Stops a member with SIGTERM, and waits until its process has exited.
    #[track_caller]
    pub(crate) fn stop(&self, name: &str) {
        self.run_service_command("stop", name, &[]).unwrap();
    }

    /// The member's pid while it runs.
    pub(crate) fn pid(&self, name: &str) -> Option<u32> {
        if let Some(units) = &self.units {
            return units.pid(name);
        }
        let output = self.service_script_command("status", name).output().unwrap();
        String::from_utf8_lossy(&output.stdout).trim().parse().ok()
    }

    /// Kills a member with SIGKILL, and waits until its process has exited.
    #[track_caller]
    pub(crate) fn kill9(&self, name: &str) {
        kill(self.pid(name).unwrap_or_else(|| panic!("{name} does not run")));
        eventually(GENEROUS_TIMEOUT, &format!("{name} is gone"), || self.pid(name).is_none());
    }

    /// Freezes a member with SIGSTOP, so that it stops responding.
    #[track_caller]
    pub(crate) fn pause(&self, name: &str) {
        self.signal(name, Signal::STOP);
    }

    /// Resumes a frozen member with SIGCONT.
    #[track_caller]
    pub(crate) fn resume(&self, name: &str) {
        self.signal(name, Signal::CONT);
    }

    #[track_caller]
    fn signal(&self, name: &str, signal: Signal) {
        let pid = self.pid(name).unwrap_or_else(|| panic!("{name} does not run"));
        kill_process(Pid::from_raw(i32::try_from(pid).unwrap()).unwrap(), signal).unwrap();
    }

    /// Removes a stopped member's data, to simulate a lost disk.
    #[track_caller]
    pub(crate) fn wipe(&self, name: &str) {
        assert!(self.pid(name).is_none(), "{name} runs: a wipe would not be one");
        let data = &self.member(name).data;
        match &self.units {
            Some(units) => units.remove_folder(name, &data.join("member")),
            None => fs::remove_dir_all(data).unwrap(),
        }
    }

    /// Kills a member and wipes its data, so that it is permanently lost.
    #[track_caller]
    pub(crate) fn destroy(&self, name: &str) {
        self.kill9(name);
        self.wipe(name);
    }

    /// Starts a second process for a member, on `data` and new ports. This simulates an old host that returns after it
    /// was replaced. `data` should be in the cluster's directory.
    pub(crate) fn start_old_member_copy(&self, name: &str, data: &Path) -> RevivedEtcdProcess {
        let member = self.member(name);
        let scheme = if self.certs.is_some() { "https" } else { "http" };
        let port = free_ports(3);
        let client = format!("{scheme}://{}:{port}", member.address);
        let peer = format!("{scheme}://{}:{}", member.address, port + 1);
        let metrics = format!("http://{}:{}", member.address, port + 2);
        let mut argv: Vec<String> = member.prefix.split_whitespace().map(str::to_owned).collect();
        argv.push(LabTools::find().etcd.display().to_string());
        argv.extend(member.flags(&self.members, data, [&client, &peer, &metrics]));
        argv.extend(self.args.iter().cloned());
        let mut daemon =
            Daemon::new(argv, self.dir(), &self.dir.join(&format!("{name}-revived.log")));
        daemon.start();
        RevivedEtcdProcess { daemon, client, metrics }
    }

    /// What a member has printed, from all its starts.
    pub(crate) fn log(&self, name: &str) -> String {
        if let Some(units) = &self.units {
            return units.log(name);
        }
        let text = fs::read(self.dir.join(name).join("etcd.log")).unwrap_or_default();
        String::from_utf8_lossy(&text).into_owned()
    }

    /// The pids of all etcd processes that use this cluster's directory, whether or not they are members.
    pub(crate) fn process_ids(&self) -> BTreeSet<u32> {
        etcd_pids_under(self.dir()).into_iter().collect()
    }

    fn run_service_command(&self, verb: &str, name: &str, flags: &[&str]) -> Result<(), String> {
        if let Some(units) = &self.units {
            assert!(flags.is_empty(), "the unit of {name} says how it starts");
            return units.run_systemctl(verb, name);
        }
        let output = self.service_script_command(verb, name).args(flags).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() { Ok(()) } else { Err(said) }
    }

    fn service_script_command(&self, verb: &str, name: &str) -> Command {
        let mut command = Command::new(Self::service_script());
        command.arg(self.dir()).args([verb, name]);
        command
    }
}

impl Drop for LabEtcd {
    fn drop(&mut self) {
        if self.row.has_quorate_reporter() {
            // Use a separate thread: a second panic during a failed test's unwinding would abort the process.
            let left = thread::scope(|scope| scope.spawn(|| self.surviving_data()).join());
            self.row.set_surviving_data(left.ok().flatten());
        }
        // Kill the members and any leftover etcd started from this directory. Wait until they are gone, because an
        // exiting process can still write and keep the directory from being removed.
        for _ in 0..100 {
            let left = etcd_pids_under(self.dir());
            if left.is_empty() {
                break;
            }
            left.into_iter().for_each(kill);
            thread::sleep(Duration::from_millis(20));
        }
    }
}

/// The etcd processes whose command line contains a path under `dir`, which is unique to this test.
fn etcd_pids_under(dir: &Path) -> Vec<u32> {
    let needle = format!("{}/", dir.display());
    let mut pids = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        // Empty for a process that has just ended.
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line);
        let program = line.split('\0').next().unwrap_or_default();
        if program.ends_with("/etcd") && line.contains(&needle) {
            pids.push(pid);
        }
    }
    pids
}

fn kill(pid: u32) {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw).expect("a pid of a process");
    // The process may have exited already.
    kill_process(pid, Signal::KILL).ok();
}
