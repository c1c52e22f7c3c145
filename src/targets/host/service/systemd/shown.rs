//! Reads a unit's systemd properties and its processes.
//!
//! Neither `is-active` nor the main pid shows whether a member runs. An etcd that waits for quorum is `activating`.
//! After a failed stop, systemd reports no main process although it lives on in the unit's cgroup.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use rustix::io::Errno;

use crate::host::{
    node::unit::read_journal,
    process::{self, child::ChildLifetime, command::run},
    service::{ReportedServiceState, STATUS_TIMEOUT},
    storage::files::{self, io_failure},
};
use quorate_domain::{
    etcd::{health::damage::exit_error, probe::exit::MemberExit},
    inventory::SystemdUnit,
    rules::action::{ErrorKind, Failure},
};

/// The possible mount points of the cgroup hierarchy that holds systemd's units.
const CGROUP_MOUNT_POINTS: [&str; 3] =
    ["/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified", "/sys/fs/cgroup"];

/// How many log lines to search for an exit's cause. A Go stack dump can follow it.
const EXIT_LOG_LINES: usize = 1000;

/// The properties requested from `systemctl show`.
const REQUESTED_PROPERTIES: &str = "Id,LoadState,ActiveState,SubState,MainPID,ControlPID,ControlGroup,Job,\
    FragmentPath,DropInPaths,NeedDaemonReload,UnitFileState,Environment,EnvironmentFiles,\
    Result,AssertResult,ConditionResult,ExecMainStatus,BoundBy,TriggeredBy,NRestarts,ExecStart,\
    WorkingDirectory,UnsetEnvironment,User,DynamicUser,Requires,Wants,BindsTo,RequiredBy,ConsistsOf,\
    RefuseManualStart,RefuseManualStop,RootDirectory,RootImage,BindPaths,StateDirectory,InvocationID,\
    InactiveEnterTimestampMonotonic,ActiveExitTimestampMonotonic,ExecMainStartTimestampMonotonic,\
    ExecMainExitTimestampMonotonic";

/// The properties that list units or files. systemd quotes entries that contain a backslash, as instance names often
/// do.
const LIST_PROPERTIES: [&str; 8] = [
    "DropInPaths",
    "BoundBy",
    "TriggeredBy",
    "Requires",
    "Wants",
    "BindsTo",
    "RequiredBy",
    "ConsistsOf",
];

/// Runs `systemctl` with these arguments.
pub(in crate::host) async fn systemctl(words: &[&str], limit: Duration) -> Result<(), Failure> {
    let argv: Vec<String> = ["systemctl"].iter().chain(words).map(|word| (*word).into()).collect();
    run(&argv, ChildLifetime::Command, limit).await?.require_success(&argv).map(drop)
}

/// A unit's properties from `systemctl show`, by name.
#[derive(Clone, Debug)]
pub(in crate::host) struct UnitProperties(BTreeMap<String, String>);

/// Reads a unit's properties. An unknown, inactive unit is an error, because it would be mistaken for a stopped member.
pub(in crate::host) async fn read_unit_properties(
    unit: &SystemdUnit,
    limit: Duration,
) -> Result<UnitProperties, Failure> {
    let argv = ["systemctl", "show", "--property", REQUESTED_PROPERTIES, "--", &unit.name]
        .map(str::to_owned);
    let ran = run(&argv, ChildLifetime::Read, limit).await?.require_success(&argv)?;
    let shown = UnitProperties::parse(&ran.stdout);
    if shown.get("LoadState") == "not-found" && shown.get("ActiveState") == "inactive" {
        let message = format!(
            "systemd has no unit {} on this host. Correct `service` in the inventory",
            unit.name
        );
        return Err(Failure::new(ErrorKind::NotFound, message));
    }
    Ok(shown)
}

impl UnitProperties {
    /// Parses the output of `systemctl show`. Values of a repeated property, such as `EnvironmentFiles`, are joined
    /// with spaces.
    pub(super) fn parse(printed: &str) -> Self {
        let mut answers = BTreeMap::<String, String>::new();
        for (name, value) in printed.lines().filter_map(|line| line.split_once('=')) {
            let answer = answers.entry(name.to_owned()).or_default();
            if !answer.is_empty() {
                answer.push(' ');
            }
            if LIST_PROPERTIES.contains(&name) {
                answer.push_str(&value.replace('"', "").replace(r"\\", r"\"));
            } else {
                answer.push_str(value);
            }
        }
        Self(answers)
    }

    /// Whether restarting this unit would also start `other` if it is down, or restart it if it is running.
    pub(in crate::host) fn restart_affects(&self, other: &Self) -> bool {
        let lists = if matches!(other.get("ActiveState"), "inactive" | "failed") {
            ["Requires", "Wants", "BindsTo"]
        } else {
            ["RequiredBy", "BoundBy", "ConsistsOf"]
        };
        lists.iter().any(|list| self.get(list).split(' ').any(|name| name == other.id()))
    }

    /// The value of a property; empty if it is missing.
    pub(in crate::host) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The unit's primary name, which its files use. The inventory may use an alias.
    pub(in crate::host) fn id(&self) -> &str {
        self.get("Id")
    }

    /// Whether a start is refused because of a mask.
    pub(in crate::host) fn is_masked(&self) -> bool {
        self.get("LoadState") == "masked"
    }

    /// Whether the unit's last start was an automatic restart.
    pub(super) fn was_restarted(&self) -> bool {
        !matches!(self.get("NRestarts"), "" | "0")
    }

    /// The paths of the drop-in files (`<unit>.d/*.conf`) that systemd has loaded. Later files override earlier ones.
    pub(super) fn drop_ins(&self) -> impl Iterator<Item = &Path> {
        self.get("DropInPaths").split_whitespace().map(Path::new)
    }

    /// The unit file and its loaded drop-ins, in load order.
    pub(super) fn files(&self) -> impl Iterator<Item = &Path> {
        let own = Some(self.get("FragmentPath")).filter(|path| !path.is_empty());
        own.map(Path::new).into_iter().chain(self.drop_ins())
    }

    /// A message suffix that explains why the unit is not running.
    pub(in crate::host) fn not_running_suffix(&self) -> String {
        let id = self.id();
        if self.is_masked() {
            return format!(". {id} is masked");
        }
        if self.get("AssertResult") == "no" || self.get("ConditionResult") == "no" {
            return format!(". A condition of {id} is not met. See `systemctl status {id}`");
        }
        let (result, status) = (self.get("Result"), self.get("ExecMainStatus"));
        if self.was_restarted() && result == "success" {
            return format!(". systemd keeps restarting the unit. See `journalctl -u {id}`");
        }
        format!(
            ". systemd reports result `{result}` with status {status}. See `journalctl -u {id}`"
        )
    }

    /// How the unit's last process ended. `None` if it has not run since the boot, or systemd has forgotten it.
    pub(super) fn recorded_exit(&self) -> Option<MemberExit> {
        let [started, deactivated, exited] = ["ExecMainStart", "ActiveExit", "ExecMainExit"]
            .map(|event| self.get(&format!("{event}TimestampMonotonic")).parse().unwrap_or(0_u64));
        // In a crash the process exits first. In a stop the unit is deactivated first, however the process then ends.
        let was_deactivated =
            started < deactivated && deactivated < exited && self.get("Result") != "watchdog";
        // A unit that still waits for its first quorum was never active.
        // A wrapper reports SIGTERM as 143. A stop that takes too long ends with SIGKILL.
        let was_asked_to_stop = matches!(
            (self.get("Result"), self.get("ExecMainStatus")),
            ("exit-code", "143") | ("timeout", "9" | "137")
        );
        match self.get("ActiveState") {
            "inactive" if matches!(self.get("InactiveEnterTimestampMonotonic"), "" | "0") => None,
            // The result does not matter: a stop that cancels a pending restart keeps the result of the crash.
            "inactive" => Some(MemberExit::Stopped),
            "failed" if was_deactivated || was_asked_to_stop => Some(MemberExit::Stopped),
            "failed" | "activating" => Some(MemberExit::Crashed),
            _ => None,
        }
    }

    /// The error that etcd logged in the unit's last start, if that has failed.
    pub(super) async fn logged_exit_error(&self) -> Option<String> {
        let id = self.get("InvocationID");
        if id.is_empty() || self.is_masked() || matches!(self.get("Result"), "" | "success") {
            return None;
        }
        let filter = format!("_SYSTEMD_INVOCATION_ID={id}");
        exit_error(read_journal(&filter, EXIT_LOG_LINES, "cat", STATUS_TIMEOUT).await.ok()?.lines())
    }

    /// A message if the unit's program last exited with an error of its own, and not through a signal or a host
    /// shutdown.
    pub(super) fn exit_error_message(&self) -> Option<String> {
        let (id, status) = (self.id(), self.get("ExecMainStatus"));
        // A shell or container runtime reports a signal as 128 plus its number.
        let is_own = status.parse().is_ok_and(|status: u8| !(128..=192).contains(&status));
        (self.get("Result") == "exit-code" && is_own).then(|| {
            format!(
                "{id} last exited with status {status}. Check `journalctl -u {id}` and fix any configuration error. \
                 After that, or if the data was the cause, run `systemctl stop {id}; systemctl reset-failed {id}`"
            )
        })
    }

    /// A message suffix that lists the units that systemd always stops with this one. Empty if there are none.
    pub(super) fn bound_units_suffix(&self) -> String {
        let bound: Vec<&str> = self.get("BoundBy").split_whitespace().collect();
        if bound.is_empty() {
            return String::new();
        }
        format!(
            "; stopping it also stops {}, which a repair does not start again (caused by BindsTo=; Requires= and \
             Wants= do not have this effect in a repair)",
            bound.join(" and ")
        )
    }

    /// The socket units that activate this unit.
    pub(super) fn activation_sockets(&self) -> impl Iterator<Item = &str> {
        self.get("TriggeredBy").split_whitespace().filter(|name| name.ends_with(".socket"))
    }

    pub(super) fn pid(&self, name: &str) -> Option<u32> {
        self.get(name).parse().ok().filter(|pid| *pid != 0)
    }

    /// The state of the member's process, from these properties and the unit's cgroup.
    pub(super) async fn service_state(
        &self,
        limit: Duration,
    ) -> Result<ReportedServiceState, Failure> {
        let (main, control) = (self.pid("MainPID"), self.pid("ControlPID"));
        let group = self.get("ControlGroup").to_owned();
        let at = Path::new("/sys/fs/cgroup").join(group.trim_start_matches('/'));
        let found = files::blocking_read_with_timeout(&at, limit, move |_| {
            state_from_pids(main, control, &group)
        })
        .await?;
        Ok(match found {
            ReportedServiceState::Nothing if self.is_transitioning() => {
                ReportedServiceState::Changes
            }
            found => found,
        })
    }

    /// All processes in the unit's cgroup.
    pub(in crate::host) async fn cgroup_pids(&self, limit: Duration) -> Result<Vec<u32>, Failure> {
        let group = self.get("ControlGroup").to_owned();
        let at = Path::new("/sys/fs/cgroup").join(group.trim_start_matches('/'));
        files::blocking_read_with_timeout(&at, limit, move |_| cgroup_tree_pids(&group)).await
    }

    /// Like `cgroup_pids`, but blocks on file I/O.
    pub(super) fn cgroup_pids_blocking(&self) -> Result<Vec<u32>, Failure> {
        cgroup_tree_pids(self.get("ControlGroup"))
    }

    /// Whether systemd is starting or stopping the unit, or is about to.
    fn is_transitioning(&self) -> bool {
        let rests = matches!(self.get("ActiveState"), "active" | "inactive" | "failed");
        !rests || self.has_job()
    }

    /// Whether a start or stop job is pending.
    pub(in crate::host) fn has_job(&self) -> bool {
        !matches!(self.get("Job"), "" | "0")
    }
}

fn state_from_pids(
    main: Option<u32>,
    control: Option<u32>,
    group: &str,
) -> Result<ReportedServiceState, Failure> {
    if let Some(pid) = main {
        match process::pid_state(pid) {
            process::PidState::Runs(process) => return Ok(ReportedServiceState::Runs(process)),
            process::PidState::Nothing => return Ok(ReportedServiceState::Unseen(pid)),
            process::PidState::Ended => {}
        }
    }
    if control.is_some() {
        return Ok(ReportedServiceState::Changes);
    }
    let (mut unseen, mut pids) = (None, cgroup_tree_pids(group)?);
    // The oldest process started the others, so its pid identifies the member.
    pids.sort_by_key(|pid| process::start_ticks(*pid).unwrap_or(u64::MAX));
    for pid in pids {
        match process::pid_state(pid) {
            process::PidState::Runs(process) => return Ok(ReportedServiceState::Runs(process)),
            process::PidState::Nothing => unseen = unseen.or(Some(pid)),
            process::PidState::Ended => {}
        }
    }
    Ok(unseen.map_or(ReportedServiceState::Nothing, ReportedServiceState::Unseen))
}

/// The processes in a cgroup and in those below it.
fn cgroup_tree_pids(group: &str) -> Result<Vec<u32>, Failure> {
    let Some(inner) = group.strip_prefix('/') else { return Ok(Vec::new()) };
    let at = CGROUP_MOUNT_POINTS.iter().map(|at| Path::new(at).join(inner)).find(|at| at.is_dir());
    match at {
        Some(at) => pids_under_cgroup_dir(&at),
        // systemd removes an empty cgroup.
        None if CGROUP_MOUNT_POINTS
            .iter()
            .any(|at| Path::new(at).join("cgroup.procs").is_file()) =>
        {
            Ok(Vec::new())
        }
        None => {
            let message = "no cgroups are mounted in /sys/fs/cgroup, so quorate cannot tell whether the unit \
                           has a running process";
            Err(Failure::new(ErrorKind::Tool, message))
        }
    }
}

fn pids_under_cgroup_dir(group: &Path) -> Result<Vec<u32>, Failure> {
    let file = group.join("cgroup.procs");
    let text = match fs::read_to_string(&file) {
        Ok(text) => text,
        // The cgroup was removed during the read.
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NODEV)) => {
            return Ok(Vec::new());
        }
        Err(error) => return Err(io_failure("reading", &file, &error)),
    };
    let mut pids: Vec<u32> = text.lines().filter_map(|line| line.parse().ok()).collect();
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            pids.extend(pids_under_cgroup_dir(&entry.path())?);
        }
    }
    Ok(pids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_state_shows_the_exit() {
        use MemberExit::{Crashed, Stopped};
        for (state, result, status, since, expected) in [
            ("inactive", "success", 15, 7, Some(Stopped)),
            ("inactive", "signal", 9, 7, Some(Stopped)),
            ("inactive", "success", 0, 0, None),
            ("failed", "exit-code", 143, 7, Some(Stopped)),
            ("failed", "timeout", 9, 7, Some(Stopped)),
            ("failed", "timeout", 15, 7, Some(Crashed)),
            ("failed", "oom-kill", 9, 7, Some(Crashed)),
            ("activating", "exit-code", 1, 7, Some(Crashed)),
        ] {
            let shown = format!(
                "ActiveState={state}\nResult={result}\nExecMainStatus={status}\nInactiveEnterTimestampMonotonic={since}"
            );
            assert_eq!(UnitProperties::parse(&shown).recorded_exit(), expected, "{shown}");
        }
    }

    /// The drop-in paths of a unit with a backslash in its name must be parsed, although systemd quotes them. Otherwise
    /// every drop-in would be rejected as not loaded. `systemd-escape` produces such a name from one with a dash.
    #[test]
    fn escaped_instance_paths_are_recognized() {
        let shown = UnitProperties::parse(
            r#"Id=etcd@db\x2d1.service
DropInPaths=/etc/systemd/system/a.conf "/etc/systemd/system/etcd@db\\x2d1.service.d/b.conf"
"#,
        );
        let own = format!("/etc/systemd/system/{}.d/b.conf", shown.id());
        assert!(shown.drop_ins().eq(["/etc/systemd/system/a.conf", &own].map(Path::new)));
    }
}
