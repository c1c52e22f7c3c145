//! Members that are systemd units.

use std::{collections::BTreeMap, sync::Arc};

use quorate::{
    domain::{
        base::{
            id::{MemberName, RunId},
            time::Time,
        },
        etcd::health::preflight::{Capability, Finding},
        inventory::{ExtraArgsMethod, Member, Service, SystemdUnit as Named, Transport, sample},
        rules::{
            action::{Call, CallSuccess, ErrorKind, Failure},
            expr::Value,
        },
    },
    targets::{Deadline, Target, cluster::create_target},
};

use crate::harness::{
    EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabSshClient,
    Machines, block_on_shared_runtime, eventually,
};

mod flagged;
mod forgotten;
mod jobs;
mod read_only;
mod starts;

const UNIT_FILE_PATH: &str = "/etc/systemd/system/etcd.service";

/// Member `m1` of a cluster. Tests perform quorate's actions on it, and inspect it from a shell on its machine.
struct SystemdActionHarness {
    etcd: LabEtcd,
    shell: LabSshClient,
    run: RunId,
}

impl SystemdActionHarness {
    fn start(machines: &Machines<'_>, unit: EtcdInstallKind) -> Self {
        quorate_targets::net::crypto::install_provider();
        let etcd = LabEtcdBuilder::with_members(machines.hosts().count())
            .by_systemd(unit, machines)
            .start();
        Self { etcd, shell: machines.shell().clone(), run: RunId(uuid::Uuid::now_v7()) }
    }

    /// The target that performs actions on `m1` through an agent over SSH.
    fn ssh_target(&self, args: ExtraArgsMethod) -> Arc<dyn Target> {
        let m1 = self.etcd.member("m1");
        let service = Service::Systemd(Named { name: "etcd.service".into(), args });
        let member = Member {
            client: m1.client.clone(),
            peer: m1.peer.clone(),
            metrics: None,
            host: "h1".into(),
            data_dir: m1.data.clone(),
            service,
            ..sample::member("m1")
        };
        let mut cluster = sample::cluster_with_members("lab", vec![member]);
        cluster.etcd.backups.dir = "/var/backups/etcd".into();
        let config = self.shell.config_path().display().to_string();
        let agent = ["ssh", "-F", &config, "root@h1", "quorate", "agent"].map(str::to_owned);
        cluster.hosts.get_mut("h1").unwrap().transport = Transport::Agent(agent.into());
        create_target(Arc::new(cluster))
    }

    fn build_call(&self, action: &str, args: &[(&str, Value)]) -> Call {
        let mut args: BTreeMap<String, Value> =
            args.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        args.insert("member".into(), Value::str("m1"));
        Call::new(action, args, self.run, Time(0))
    }

    fn try_action_with(
        &self,
        by: ExtraArgsMethod,
        action: &str,
        args: &[(&str, Value)],
    ) -> Result<CallSuccess, Failure> {
        let (call, patient) = (self.build_call(action, args), self.ssh_target(by));
        block_on_shared_runtime(async {
            let before = patient.before(&call).await?;
            patient.act(&call, &before, &Deadline::after(GENEROUS_TIMEOUT * 2)).await
        })
    }

    #[track_caller]
    fn run_action(&self, action: &str) -> Value {
        let done = self.try_action_with(ExtraArgsMethod::DropIn, action, &[]);
        done.unwrap_or_else(|failure| panic!("{action}: {failure}")).output
    }

    /// Sets the arguments that a joining member gets.
    fn set_args(&self, by: ExtraArgsMethod) -> Result<CallSuccess, Failure> {
        let args =
            [("initial-cluster-state", "existing"), ("initial-cluster", "m1=http://h1:2380")];
        let args = Value::map(args.map(|(name, value)| (name, Value::str(value))));
        self.try_action_with(by, "host.service.set_args", &[("args", args)])
    }

    /// Whether the service is running, and whether it is masked.
    fn running_and_masked(&self) -> (bool, bool) {
        let look = self.run_action("host.service.look");
        let is = |field: &str| look.get(field).and_then(Value::as_bool).unwrap();
        (is("running"), is("masked"))
    }

    /// The id of another run that has left the service masked, if any.
    fn masking_run_id(&self) -> Option<String> {
        let look = self.run_action("host.service.look");
        look.get("left_by").and_then(Value::as_str).map(str::to_owned)
    }

    /// The preflight finding for the service.
    fn preflight_finding(&self) -> Finding {
        self.preflight_finding_with_idle(Vec::new())
    }

    /// Runs the preflight check of the member's service, and tells it that no run is working on the members in
    /// `at_rest`.
    fn preflight_finding_with_idle(&self, at_rest: Vec<MemberName>) -> Finding {
        let found =
            block_on_shared_runtime(self.ssh_target(ExtraArgsMethod::DropIn).examine(at_rest));
        found.into_iter().find(|found| found.capability == Capability::Service).unwrap()
    }

    /// The text of the preflight finding, if it reports a problem.
    fn preflight_problem(&self) -> Option<String> {
        let found = self.preflight_finding();
        (!found.ok).then_some(found.text)
    }

    fn run_shell(&self, command: &str) -> String {
        self.shell.run(1, command)
    }

    fn unit_property(&self, property: &str) -> String {
        self.run_shell(&format!("systemctl show --value --property {property} etcd"))
    }

    /// The command line of the unit's main process.
    fn argv(&self) -> String {
        self.run_shell(&format!("tr '\\0' ' ' </proc/{}/cmdline", self.unit_property("MainPID")))
    }

    /// The number of etcd processes on the machine, inside or outside the unit.
    fn etcd_process_count(&self) -> String {
        self.run_shell("pgrep --count --exact etcd || true")
    }

    /// The files that quorate has left for the unit, one per line.
    fn leftover_files(&self) -> String {
        self.run_shell("find /etc /run/systemd -name 'zzzz-*' -o -name '*.quorate' -o -empty -name etcd.service.d")
    }

    fn wait_ready(&self) {
        eventually(GENEROUS_TIMEOUT, "etcd is ready", || {
            self.unit_property("ActiveState") == "active"
        });
    }

    fn install_unit(&self, unit: &str) {
        self.shell.write_file(1, UNIT_FILE_PATH, unit);
        self.run_shell("systemctl daemon-reload");
    }
}

/// Masks, stops, reconfigures and starts a member as a repair does, and asserts that nothing is left behind.
fn check_repair_sequence(test: &str, unit: EtcdInstallKind) {
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, unit);
        let own = bench.argv();
        assert_eq!(bench.running_and_masked(), (true, false));
        assert_eq!(bench.preflight_problem(), None);

        bench.run_action("host.service.mask");
        bench.run_action("host.service.unmask");
        assert_eq!(
            (&*bench.leftover_files(), &*bench.unit_property("SendSIGKILL")),
            ("", "yes"),
            "never stopped"
        );

        bench.run_action("host.service.mask");
        let told = bench.preflight_problem().unwrap();
        assert!(told.contains("zzzz-quorate-block.conf"), "{told}");
        assert_eq!(bench.running_and_masked(), (true, true), "whoever ends it, ends it for good");
        assert_eq!(bench.unit_property("Restart"), "no");
        let stopped = bench.run_action("host.service.stop");
        assert_eq!(stopped.get("ended_by"), Some(&Value::str("term")));
        let refused = bench.shell.try_run(1, "systemctl start etcd").unwrap_err();
        assert!(refused.contains("Assertion failed"), "{refused}");
        let refused =
            bench.try_action_with(ExtraArgsMethod::DropIn, "host.service.start", &[]).unwrap_err();
        assert!(refused.message.contains("A condition of etcd.service is not met"), "{refused}");
        assert_eq!(
            (bench.running_and_masked(), &*bench.etcd_process_count()),
            ((false, true), "0")
        );

        bench.set_args(ExtraArgsMethod::DropIn).unwrap();
        bench.run_action("host.service.unmask");
        assert_eq!(bench.running_and_masked(), (false, false));
        assert!(
            bench.unit_property("ExecStart").contains("state=existing"),
            "whoever starts it now"
        );
        bench.run_action("host.service.start");
        let argv = bench.argv();
        assert!(argv.contains("--initial-cluster-state=existing"), "{argv}");
        bench.wait_ready();
        bench.run_action("host.service.reset_args");
        eventually(GENEROUS_TIMEOUT, "nothing of quorate's is left", || {
            bench.leftover_files().is_empty()
        });
        assert_eq!(
            (&*bench.unit_property("NeedDaemonReload"), &*bench.unit_property("SendSIGKILL")),
            ("no", "yes")
        );
        bench.run_shell("systemctl restart etcd");
        assert_eq!(bench.argv(), own);
        bench.run_shell("systemctl disable etcd");
        assert!(bench.preflight_problem().unwrap().contains("`systemctl enable etcd.service`"));
    });
}

/// Covers requirements E5, E8 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn debian_unit_repair_leaves_nothing_behind() {
    let test = "platforms::systemd::debian_unit_repair_leaves_nothing_behind";
    check_repair_sequence(test, EtcdInstallKind::Debian);
}

/// Covers requirements E5, E8 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn tarball_unit_repair_leaves_nothing_behind() {
    let test = "platforms::systemd::tarball_unit_repair_leaves_nothing_behind";
    check_repair_sequence(test, EtcdInstallKind::Tarball);
}

/// A member that quorate starts must keep running while it waits for a quorum. Without quorate's override of the unit's
/// start timeout, systemd would keep killing and restarting it.
/// Covers requirements E2, E3 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn member_awaiting_quorum_keeps_running() {
    let test = "platforms::systemd::member_awaiting_quorum_keeps_running";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, EtcdInstallKind::Tarball);
        for other in [2, 3] {
            bench.shell.run(other, "systemctl stop etcd");
        }
        let limit = "[Service]\nTimeoutStartSec=2s\n";
        bench.shell.write_file(1, &format!("{UNIT_FILE_PATH}.d/limit.conf"), limit);
        bench.run_shell("systemctl daemon-reload; systemctl restart --no-block etcd");
        eventually(GENEROUS_TIMEOUT, "it was ended for being late", || {
            bench.unit_property("Result") == "timeout"
        });
        assert!(bench.running_and_masked().0, "it is to be started again");
        bench.run_action("host.service.stop");
        assert_eq!((bench.running_and_masked().0, &*bench.etcd_process_count()), (false, "0"));

        let started = bench.run_action("host.service.start");
        let pid = started.get("pid").unwrap().to_text().unwrap();
        assert_eq!(bench.unit_property("ActiveState"), "activating");
        eventually(GENEROUS_TIMEOUT, "it is older than it may be", || {
            let age = bench.run_shell(&format!("ps -o etimes= -p {pid} || echo ended"));
            age.trim().parse::<u64>().expect("it was ended") > 5
        });
        assert!(bench.running_and_masked().0);
        bench.shell.run(2, "systemctl start --no-block etcd");
        bench.wait_ready();
        assert_eq!(bench.unit_property("MainPID"), pid);
        eventually(GENEROUS_TIMEOUT, "it takes our patience back", || {
            bench.leftover_files().is_empty()
        });
        assert_eq!(bench.unit_property("TimeoutStartUSec"), "2s");
    });
}

/// A process survives the stop, although systemd shows no main process and reports the stop as successful.
/// Covers requirement E3 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn process_surviving_stop_is_reported() {
    let test = "platforms::systemd::process_surviving_stop_is_reported";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, EtcdInstallKind::Tarball);
        bench.run_shell("systemctl stop etcd");
        // The process ignores SIGTERM, but its parent script exits at once.
        let etcd = "/usr/local/bin/does-not-end";
        bench.shell.write_file(1, etcd, "trap '' TERM; while :; do sleep 0.1; done\n");
        bench.install_unit(&format!(
            "[Service]\nTimeoutStopSec=1s\nExecStart=/bin/bash -c 'bash {etcd}; true'\n"
        ));
        let started = bench.run_action("host.service.start");
        let told =
            bench.try_action_with(ExtraArgsMethod::DropIn, "host.service.stop", &[]).unwrap_err();
        assert_eq!(told.kind, ErrorKind::Timeout);
        assert!(told.message.contains("is still running after its stop"), "{told}");
        assert_eq!(
            (&*bench.unit_property("MainPID"), &*bench.unit_property("ActiveState")),
            ("0", "failed")
        );
        assert!(bench.running_and_masked().0, "and it is seen all the same");
        let second =
            bench.try_action_with(ExtraArgsMethod::DropIn, "host.service.start", &[]).unwrap_err();
        assert!(second.message.contains("was asked to stop but is still running"), "{second}");
        let script = started.get("pid").unwrap().to_text().unwrap();
        bench.run_shell(&format!("! kill -0 {script} && pgrep --full {etcd}"));
    });
}

/// Covers requirement E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn arguments_pass_through_config_file_copy() {
    let test = "platforms::systemd::arguments_pass_through_config_file_copy";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, EtcdInstallKind::Tarball);
        bench.run_shell("systemctl stop etcd");
        let file = "/etc/etcd.yaml";
        let m1 = bench.etcd.member("m1");
        let settings = format!(
            "name: m1\ndata-dir: {}\nlisten-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\n\
             initial-cluster: m1={peer}\ninitial-cluster-state: new\n",
            m1.data.display(),
            peer = m1.peer
        );
        let settings = settings + "proxy: 'off'\nmax-wals: 4\nmax-wals: 5\n";
        bench.shell.write_file(1, file, &settings);
        bench.install_unit(&format!(
            "[Service]\nType=notify\nExecStart=/usr/bin/etcd --config-file {file}\n"
        ));
        let refused = bench.set_args(ExtraArgsMethod::DropIn).unwrap_err();
        let key = "Set `args: {config_file: /etc/etcd.yaml}`";
        assert!(refused.message.contains(key), "{refused}");
        for wrong in [ExtraArgsMethod::EnvFile, ExtraArgsMethod::ConfigFile] {
            let refused = bench.set_args(wrong("/etc/passwd".into())).unwrap_err();
            assert!(refused.message.contains(key), "{refused}");
        }
        assert!(bench.run_action("host.service.look").get("unjoinable").is_some());
        assert!(
            bench.preflight_problem().unwrap().contains(key),
            "and it is known before the night"
        );
        assert_eq!(bench.leftover_files(), "");

        let by = || ExtraArgsMethod::ConfigFile(file.into());
        bench.set_args(by()).unwrap();
        bench.try_action_with(by(), "host.service.start", &[]).unwrap();
        bench.wait_ready();
        let argv = bench.argv();
        assert!(argv.trim_end().ends_with("--config-file=/etc/etcd.yaml.quorate"), "{argv}");
        bench.try_action_with(by(), "host.service.reset_args", &[]).unwrap();
        eventually(GENEROUS_TIMEOUT, "nothing of quorate's is left", || {
            bench.leftover_files().is_empty()
        });
        assert_eq!(bench.run_shell(&format!("cat {file}")), settings.trim_end());
    });
}

/// `daemon-reload` hangs, so the mask action times out. It must remove its mask file. Otherwise the next
/// `daemon-reload` by anyone would load that file and block the member permanently.
/// Covers requirement E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unloaded_mask_is_rolled_back() {
    let test = "platforms::systemd::unloaded_mask_is_rolled_back";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, EtcdInstallKind::Tarball);
        let first = "/usr/local/bin/systemctl";
        let script = "#!/bin/sh\n[ \"$1\" != daemon-reload ] || exec sleep 20\nexec /usr/bin/systemctl \"$@\"\n";
        bench.shell.write_file(1, first, script);
        bench.run_shell(&format!("chmod +x {first}"));
        let refused =
            bench.try_action_with(ExtraArgsMethod::DropIn, "host.service.mask", &[]).unwrap_err();
        assert_eq!((refused.kind, &*bench.leftover_files()), (ErrorKind::Timeout, ""), "{refused}");
        let refused =
            bench.try_action_with(ExtraArgsMethod::DropIn, "host.service.stop", &[]).unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Tool, "a timeout would mean that it may be ending");
        assert!(refused.message.contains("was not stopped"), "{refused}");
        assert_eq!((&*bench.leftover_files(), bench.running_and_masked()), ("", (true, false)));
        bench.run_shell(&format!("rm {first}"));

        let block = format!("{UNIT_FILE_PATH}.d/zzzz-quorate-block.conf");
        bench.shell.write_file(1, &block, "[Unit]\nAssertPathExists=!/\n");
        assert_eq!(bench.running_and_masked(), (true, false));
        bench.run_action("host.service.unmask");
        assert_eq!(bench.leftover_files(), "");
    });
}

/// An operator has masked the member, and it must be masked again after quorate's actions. The test performs the
/// actions of a rollback for a running member, and then those of a repair in which the member joins.
/// Covers requirements E21, E26 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn operator_mask_is_restored_after_repair() {
    let test = "platforms::systemd::operator_mask_is_restored_after_repair";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, EtcdInstallKind::Debian);
        let is_theirs = || {
            assert_eq!(
                (bench.running_and_masked().1, &*bench.unit_property("UnitFileState")),
                (true, "masked")
            );
            eventually(GENEROUS_TIMEOUT, "nothing of quorate's is left", || {
                bench.leftover_files().is_empty()
            });
        };
        bench.run_shell("systemctl mask --runtime etcd");
        let put = bench.run_action("host.service.mask");
        assert_eq!(put.get("put"), Some(&Value::Bool(false)));
        assert_eq!(bench.unit_property("UnitFileState"), "masked", "it outlives a reboot");
        bench.run_action("host.service.stop");
        assert_eq!(bench.unit_property("SendSIGKILL"), "no");

        bench.run_action("host.service.unmask");
        bench.run_action("host.service.start");
        bench.wait_ready();
        bench.run_action("host.service.mask");
        is_theirs();
        assert!(bench.running_and_masked().0);

        bench.run_action("host.service.stop");
        bench.set_args(ExtraArgsMethod::DropIn).unwrap();
        assert_eq!(bench.running_and_masked(), (false, true), "it is not started before its time");
        bench.run_action("host.service.reset_args");
        is_theirs();
        bench.set_args(ExtraArgsMethod::DropIn).unwrap();
        bench.run_action("host.service.unmask");
        bench.run_action("host.service.start");
        assert!(bench.argv().contains("--initial-cluster-state=existing"));
        bench.run_action("host.service.stop");
        let data = bench.etcd.member("m1").data.join("member").display().to_string();
        bench.run_shell(&format!("mv {data} {data}.away"));
        bench.run_action("host.service.mask");
        bench.run_shell("systemctl unmask etcd");
        let refused = bench.shell.try_run(1, "systemctl start etcd").unwrap_err();
        assert!(refused.contains("Assertion failed"), "it would start empty: {refused}");
    });
}

/// A dependent unit, such as an API server on the same machine, must not stop with etcd, because nothing would start it
/// again.
/// Covers requirement E24 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn dependent_units_survive_member_stop() {
    let test = "platforms::systemd::dependent_units_survive_member_stop";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, EtcdInstallKind::Tarball);
        for (name, needs) in [("api", "Requires"), ("part", "PartOf"), ("bound", "BindsTo")] {
            let unit = format!(
                "[Unit]\n{needs}=etcd.service\nAfter=etcd.service\n[Service]\nExecStart=sleep infinity\n"
            );
            bench.shell.write_file(1, &format!("/etc/systemd/system/{name}.service"), &unit);
        }
        bench.run_shell("systemctl daemon-reload; systemctl start api part bound");
        let found = bench.preflight_finding();
        assert!(found.ok && found.text.contains("also stops bound.service,"), "{found:?}");
        bench.run_action("host.service.stop");
        assert_eq!(bench.run_shell("systemctl is-active api part"), "active\nactive");
        bench.run_action("host.service.start");
        bench.wait_ready();
        assert_eq!(bench.run_shell("systemctl is-active api part"), "active\nactive");
    });
}

/// A shell wrapper does not pass extra arguments on to etcd.
/// Covers requirement E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn wrapped_member_gets_environment_file_arguments() {
    let test = "platforms::systemd::wrapped_member_gets_environment_file_arguments";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, EtcdInstallKind::Debian);
        let script = "[Service]\nExecStart=\nExecStart=/usr/local/bin/run-etcd\n";
        bench.shell.write_file(1, &format!("{UNIT_FILE_PATH}.d/shell.conf"), script);
        for (rest, is_refused) in [("\"$@\"", false), ("", true)] {
            let script = format!("#!/bin/sh\n. /etc/default/etcd\nexec /usr/bin/etcd {rest}\n");
            bench.shell.write_file(1, "/usr/local/bin/run-etcd", &script);
            bench.run_shell("systemctl daemon-reload");
            assert_eq!(bench.preflight_problem().is_some(), is_refused, "{script}");
        }
        let refused =
            bench.set_args(ExtraArgsMethod::EnvFile("/etc/default/etcd".into())).unwrap_err();
        assert!(refused.message.contains("EnvironmentFile="), "{refused}");
        let shell = "[Service]\nExecStart=\nExecStart=/bin/sh -c 'exec /usr/bin/etcd'\n";
        bench.shell.write_file(1, &format!("{UNIT_FILE_PATH}.d/shell.conf"), shell);
        bench.run_shell("systemctl daemon-reload; systemctl restart etcd");
        let refused = bench.set_args(ExtraArgsMethod::DropIn).unwrap_err();
        assert!(refused.message.contains("Set `args: {env_file: FILE}`"), "{refused}");

        let file = "/etc/default/etcd";
        let own = bench.run_shell(&format!("cat {file}"));
        let state = || {
            let variables =
                format!("tr '\\0' '\\n' </proc/{}/environ", bench.unit_property("MainPID"));
            bench.run_shell(&format!("{variables} | grep ^ETCD_INITIAL_CLUSTER_STATE= || true"))
        };
        assert_eq!(state(), "");
        let by = || ExtraArgsMethod::EnvFile(file.into());
        bench.run_action("host.service.stop");
        bench.set_args(by()).unwrap();
        bench.try_action_with(by(), "host.service.start", &[]).unwrap();
        bench.wait_ready();
        assert_eq!(state(), "ETCD_INITIAL_CLUSTER_STATE=existing");
        bench.try_action_with(by(), "host.service.reset_args", &[]).unwrap();
        eventually(GENEROUS_TIMEOUT, "nothing of quorate's is left", || {
            bench.leftover_files().is_empty()
        });
        bench.run_shell("systemctl restart etcd");
        assert_eq!(state(), "");
        assert_eq!(bench.run_shell(&format!("cat {file}")), own);
    });
}

/// With socket activation, systemd starts the member whenever a client connects. A masked member must stay stopped even
/// so.
/// Covers requirement E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn fence_suspends_socket_activation() {
    let test = "platforms::systemd::fence_suspends_socket_activation";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bench = SystemdActionHarness::start(&machines, EtcdInstallKind::Tarball);
        let socket = "[Socket]\nListenStream=127.0.0.1:2999\n";
        bench.shell.write_file(1, "/etc/systemd/system/etcd.socket", socket);
        bench
            .run_shell("systemctl daemon-reload; systemctl stop etcd; systemctl start etcd.socket");
        // etcd never accepts this connection. It stays pending, so systemd restarts the member immediately after a
        // stop.
        bench.run_shell("bash -c 'exec 3<>/dev/tcp/127.0.0.1/2999'");
        bench.wait_ready();

        bench.run_action("host.service.mask");
        bench.run_action("host.service.stop");
        eventually(GENEROUS_TIMEOUT, "systemd has tried", || {
            bench.unit_property("AssertResult") == "no"
        });
        assert_eq!(
            (bench.running_and_masked(), &*bench.etcd_process_count()),
            ((false, true), "0")
        );
        let socket = || bench.run_shell("systemctl is-active etcd.socket || true");
        eventually(GENEROUS_TIMEOUT, "systemd has given the socket up", || socket() == "failed");
        bench.run_action("host.service.unmask");
        bench.run_action("host.service.start");
        bench.wait_ready();
        assert_eq!(socket(), "active", "nobody else puts it back");
    });
}
