//! Simulated power controllers on loopback: sushy-tools for Redfish, and `ipmi_sim` for `fence_ipmilan`.
//!
//! Their "off" kills a test machine, and their "on" boots it. `deploy/lib/install.sh --power` installs them.

use std::{
    fs,
    net::{Ipv4Addr, TcpStream},
    os::unix::fs::symlink,
    path::PathBuf,
    thread,
    time::Duration,
};

use jiff::Timestamp;
use serde_json::{Value, json};

use self::relay::PowerRelay;
use crate::harness::{
    Certs, Daemon, GENEROUS_TIMEOUT, LabTools, Machines, TestDir, eventually, free_port, repo_path,
};

mod relay;

/// The password of the user `admin` on every controller.
pub(crate) const POWER_PASSWORD: &str = "bmc-of-the-lab";
const FILES_DIR: &str = "tests/lab/harness/servers/power_controllers";

/// A running controller, which is killed on drop.
#[derive(Debug)]
pub(crate) struct LabPowerController {
    daemon: Daemon,
    relay: PowerRelay,
    port: u16,
    is_redfish: bool,
    dir: TestDir,
}

impl LabPowerController {
    /// The ID of a Redfish system that is on, but is none of the machines.
    pub(crate) const SPARE_SYSTEM: &'static str = "00000000-0000-4000-8000-000000000099";

    /// Starts a Redfish service for these machines. Each system has its machine's ID as its ID and UUID.
    #[track_caller]
    pub(crate) fn start_redfish(machines: &Machines<'_>, numbers: &[u8]) -> Self {
        let (dir, port) = (TestDir::new("redfish"), free_port());
        Certs::write(dir.path(), &[Ipv4Addr::LOCALHOST.into()], None);
        fs::copy(repo_path(FILES_DIR).join("sushy.conf"), dir.join("sushy.conf")).unwrap();
        let command = format!(
            "{} -m sushy_tools.emulator.main --fake --config sushy.conf -i 127.0.0.1 -p {port} \
             --ssl-certificate server.crt --ssl-key server.key",
            LabTools::path("SUSHY_PYTHON").display()
        );
        let systems =
            numbers.iter().map(|n| (format!("h{n}"), machines.machine_id(*n).to_string()));
        let systems = systems.chain([("spare".to_owned(), Self::SPARE_SYSTEM.to_owned())]);
        let systems = systems.map(|(name, uuid)| {
            json!({"name": name, "uuid": uuid, "power_state": "On", "external_notifier": true, "nics": []})
        });
        let relay = PowerRelay::start(machines, numbers);
        let mut controller = Self::new(&command, relay, port, true, dir);
        controller.daemon.set_env("SYSTEMS", &systems.collect::<Value>().to_string());
        controller.daemon.set_env("PASSWORD", POWER_PASSWORD);
        controller.daemon.set_env("no_proxy", "127.0.0.1");
        controller.start();
        controller
    }

    /// Starts an IPMI controller for machine `n`.
    #[track_caller]
    pub(crate) fn start_ipmi(machines: &Machines<'_>, n: u8) -> Self {
        let (dir, port) = (TestDir::new("ipmi"), free_port());
        let config = include_str!("power_controllers/ipmi.conf")
            .replace("@PORT@", &port.to_string())
            .replace("@PASSWORD@", POWER_PASSWORD);
        fs::write(dir.join("ipmi.conf"), config).unwrap();
        fs::create_dir(dir.join("state")).unwrap();
        for name in ["ipmi.emu", "chassis"] {
            symlink(repo_path(FILES_DIR).join(name), dir.join(name)).unwrap();
        }
        symlink(LabTools::path("FENCE_IPMILAN"), dir.join("fence_ipmilan")).unwrap();
        let program = LabTools::path("IPMI_SIM");
        let command = format!("{} -n -c ipmi.conf -f ipmi.emu -s state", program.display());
        let relay = PowerRelay::start(machines, &[n]);
        let mut controller = Self::new(&command, relay, port, false, dir);
        controller.daemon.set_env("MACHINE", &format!("h{n}"));
        controller.start();
        controller
    }

    fn new(command: &str, relay: PowerRelay, port: u16, is_redfish: bool, dir: TestDir) -> Self {
        let argv = command.split_whitespace().map(str::to_owned).collect();
        let mut daemon = Daemon::new(argv, dir.path(), &dir.join("log"));
        daemon.set_env("RELAY_URL", &relay.url);
        let controller = Self { daemon, relay, port, is_redfish, dir };
        controller.write_password_file(POWER_PASSWORD);
        controller
    }

    /// Starts the controller's process, and waits until it listens.
    #[track_caller]
    pub(crate) fn start(&mut self) {
        self.daemon.start();
        eventually(GENEROUS_TIMEOUT, "the power controller listens", || {
            assert!(self.daemon.is_running(), "the controller ended:\n{}", self.daemon.log());
            if self.is_redfish {
                return TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).is_ok();
            }
            // A trial bind could take the port from the controller.
            let sockets = fs::read_to_string("/proc/self/net/udp").unwrap();
            sockets.contains(&format!(":{:04X} ", self.port))
        });
    }

    /// The controller's process, to stop or freeze it.
    pub(crate) fn daemon(&mut self) -> &mut Daemon {
        &mut self.daemon
    }

    /// A host's `power` setting for one system of this Redfish service.
    pub(crate) fn redfish_setting(&self, system: &str) -> Value {
        json!({"redfish": {
            "url": format!("https://127.0.0.1:{}", self.port), "system": system, "username": "admin",
            "password_file": self.dir.join("password"), "ca_file": self.dir.join("ca.crt"),
        }})
    }

    /// A host's `power` setting for this IPMI controller. Without `cipher`, each call takes ten seconds longer.
    pub(crate) fn ipmi_setting(&self) -> Value {
        json!({"fence_agent": {
            "program": self.fence_agent(),
            "options": {"ip": "127.0.0.1", "ipport": self.port, "username": "admin", "lanplus": 1, "cipher": 3},
            "secret_files": {"password": self.dir.join("password")},
        }})
    }

    /// The configured fence agent. It is a link, which a test may remove.
    pub(crate) fn fence_agent(&self) -> PathBuf {
        self.dir.join("fence_ipmilan")
    }

    /// Sets the password that quorate sends. The controller accepts only `POWER_PASSWORD`.
    pub(crate) fn write_password_file(&self, password: &str) {
        fs::write(self.dir.join("password"), format!("{password}\n")).unwrap();
    }

    /// Whether the controller has been asked to change any power state.
    pub(crate) fn was_asked_to_switch(&self) -> bool {
        self.relay.requests().iter().any(|(_, system)| system["power_state"].is_string())
    }

    /// The type of each reset request that the Redfish service has accepted.
    pub(crate) fn reset_types(&self) -> Vec<String> {
        let log = self.daemon.log();
        let quoted = log.lines().filter_map(|line| line.split_once("power state set to "));
        quoted.map(|(_, name)| name.trim_matches('"').to_owned()).collect()
    }

    /// The time that the Redfish service needed for its first change, which it chooses at random.
    pub(crate) fn first_switch_duration(&self) -> Duration {
        let (asked, system) = self.relay.requests().remove(0);
        let done = Timestamp::from_second(system["pending_power"]["apply_time"].as_i64().unwrap());
        Duration::try_from(done.unwrap().duration_since(asked)).unwrap_or_default()
    }
}

impl Drop for LabPowerController {
    fn drop(&mut self) {
        if thread::panicking() {
            let mut requests = self.relay.requests();
            requests.retain(|(_, system)| system["power_state"].is_string());
            for (at, system) in requests {
                eprintln!("power change at {at}: {system}");
            }
        }
    }
}
