//! Hosts as network namespaces. `h1` is 10.99.0.1, and the test itself is 10.99.0.100.
//!
//! Nothing is routed to the real network, so the test restarts itself inside a further namespace that can reach the
//! hosts (the control namespace). This needs root. Concurrent tests use the same addresses in separate namespaces.

use std::{
    env,
    fs::File,
    net::{IpAddr, Ipv4Addr},
    os::fd::AsFd as _,
    panic,
    process::{Command, Stdio},
    thread,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::reservation::LabReservation;

/// The environment variable that passes the namespaces' name prefix to the restarted (inner) test process.
const NAMESPACE_PREFIX_ENV: &str = "QUORATE_LAB_HOSTS";

const CLIENT_PORT: &str = "2379";
const PEER_PORT: &str = "2380";

/// The network namespaces of one test.
#[derive(Debug)]
pub(crate) struct HostNamespaces {
    id: String,
    count: u8,
    /// The reservation that keeps the namespaces' names unique. Only the outer test process has one, and that process
    /// does the cleanup.
    claim: Option<LabReservation>,
}

impl HostNamespaces {
    /// Creates `count` hosts and reruns the test in their control namespace, where `body` runs. `test` must be the
    /// test's full name, as the test runner prints it.
    #[track_caller]
    pub(crate) fn run_test(count: u8, test: &str, body: impl FnOnce(&Self)) {
        if let Ok(id) = env::var(NAMESPACE_PREFIX_ENV) {
            return body(&Self { id, count, claim: None });
        }
        let hosts = Self::create(count);
        // Use a private mount namespace, so that mounts end with the test. `ip netns exec` would hide the cgroups.
        let inner = Command::new("unshare")
            .args([
                "--mount",
                "nsenter",
                &format!("--net=/run/netns/{}", hosts.control_namespace()),
            ])
            .arg(env::current_exe().unwrap())
            .args(["--exact", test, "--nocapture", "--include-ignored"])
            .env(NAMESPACE_PREFIX_ENV, &hosts.id)
            .stderr(if env::args().any(|arg| arg == "--nocapture") {
                Stdio::inherit()
            } else {
                Stdio::piped()
            })
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&inner.stdout);
        // A wrong name would match no test and still exit successfully.
        let passed = inner.status.success() && said.contains("1 passed");
        let errors = String::from_utf8_lossy(&inner.stderr);
        assert!(passed, "{test} in its namespaces:\n{said}\n{errors}");
        eprint!("{errors}");
    }

    /// A second handle for another thread. Dropping it removes nothing.
    pub(super) fn share(&self) -> Self {
        Self { id: self.id.clone(), count: self.count, claim: None }
    }

    /// The address of host `n`, counting from 1.
    pub(crate) fn address(&self, n: u8) -> IpAddr {
        assert!((1..=self.count).contains(&n), "no host {n}");
        Ipv4Addr::new(10, 99, 0, n).into()
    }

    /// The number of hosts.
    pub(crate) fn count(&self) -> u8 {
        self.count
    }

    /// The name prefix of these hosts' namespaces and cgroups.
    pub(in crate::harness) fn name_prefix(&self) -> &str {
        &self.id
    }

    /// The command prefix that runs a program in the namespace of host `n`.
    pub(crate) fn exec_prefix(&self, n: u8) -> String {
        format!("ip netns exec {}", self.host_namespace(n))
    }

    /// Runs `body` on a thread in the network namespace of host `n`. Its own sockets and its child processes reach that
    /// host during any partition. The shared runtime stays outside.
    pub(crate) fn run_in_host<T: Send>(&self, n: u8, body: impl FnOnce() -> T + Send) -> T {
        let namespace = File::open(format!("/run/netns/{}", self.host_namespace(n))).unwrap();
        let enter_and_run = move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            body()
        };
        let result = thread::scope(|scope| scope.spawn(enter_and_run).join());
        result.unwrap_or_else(|payload| panic::resume_unwind(payload))
    }

    /// Drops peer traffic between host `n` and all other hosts. The test can still reach the host.
    pub(crate) fn cut_peer_port(&self, n: u8) {
        for other in (1..=self.count).filter(|other| *other != n) {
            let from = self.address(other).to_string();
            for side in ["--dport", "--sport"] {
                let rule = ["-A", "INPUT", "-s", &from, "-p", "tcp", side, PEER_PORT, "-j", "DROP"];
                iptables(&self.host_namespace(n), &rule);
            }
        }
    }

    /// Drops connections from host `from` to the peer port of host `to`. The opposite direction still works.
    pub(crate) fn cut_peer_one_way(&self, from: u8, to: u8) {
        let from = self.address(from).to_string();
        let rule = ["-A", "INPUT", "-s", &from, "-p", "tcp", "--dport", PEER_PORT, "-j", "DROP"];
        iptables(&self.host_namespace(to), &rule);
    }

    /// Rejects the test's connections to `port` on host `n`.
    pub(crate) fn refuse_port(&self, n: u8, port: &str) {
        let to = self.address(n).to_string();
        let rule = ["-A", "OUTPUT", "-d", &to, "-p", "tcp", "--dport", port, "-j", "REJECT"];
        iptables(&self.control_namespace(), &rule);
    }

    /// Sends the connections of host `n` to a virtual address to a port of its own, as kube-proxy does for a Service.
    pub(crate) fn redirect(&self, n: u8, (address, port): (Ipv4Addr, u16), to: u16) {
        let (namespace, own) = (self.host_namespace(n), self.address(n));
        run_checked(&[
            "ip",
            "-n",
            &namespace,
            "address",
            "add",
            &format!("{address}/32"),
            "dev",
            "lo",
        ]);
        let rule = format!(
            "-t nat -A OUTPUT -d {address} -p tcp --dport {port} -j DNAT --to-destination {own}:{to}"
        );
        iptables(&namespace, &rule.split(' ').collect::<Vec<_>>());
    }

    /// Drops all traffic from host `n` to the test.
    pub(crate) fn cut_from_control(&self, n: u8) {
        let from = self.address(n).to_string();
        iptables(&self.control_namespace(), &["-A", "INPUT", "-s", &from, "-j", "DROP"]);
    }

    /// Drops traffic from the client port of host `n` to the test. Its other ports and other clients are unaffected.
    pub(crate) fn cut_client_port(&self, n: u8) {
        let from = self.address(n).to_string();
        let rule = ["-A", "INPUT", "-s", &from, "-p", "tcp", "--sport", CLIENT_PORT, "-j", "DROP"];
        iptables(&self.control_namespace(), &rule);
    }

    /// Disconnects host `n` at the bridge. All of its traffic is dropped silently.
    pub(crate) fn disconnect(&self, n: u8) {
        self.set_bridge_port_state(n, "0");
    }

    /// Reconnects host `n` after `disconnect`.
    pub(crate) fn reconnect(&self, n: u8) {
        self.set_bridge_port_state(n, "3");
    }

    /// Sets the state of the bridge port of host `n`: 0 is disabled, 3 is forwarding.
    fn set_bridge_port_state(&self, n: u8, state: &str) {
        let port = format!("port{n}");
        run_checked(&[
            "bridge",
            "-n",
            &self.control_namespace(),
            "link",
            "set",
            "dev",
            &port,
            "state",
            state,
        ]);
    }

    /// Undoes `disconnect` and all `cut_*` methods, but not `refuse_port`.
    pub(crate) fn heal_partitions(&self) {
        (1..=self.count).for_each(|n| self.reconnect(n));
        iptables(&self.control_namespace(), &["-F", "INPUT"]);
        (1..=self.count).for_each(|n| iptables(&self.host_namespace(n), &["-F", "INPUT"]));
    }

    fn create(count: u8) -> Self {
        let claim = LabReservation::acquire();
        let hosts = Self { id: claim.name_prefix(), count, claim: Some(claim) };
        let control = hosts.control_namespace();
        run_checked(&["ip", "netns", "add", &control]);
        let inside = ["ip", "-n", &control];
        let in_control = |args: &[&str]| run_checked(&[&inside[..], args].concat());
        in_control(&["link", "set", "lo", "up"]);
        in_control(&["link", "add", "br0", "type", "bridge"]);
        in_control(&["addr", "add", "10.99.0.100/24", "dev", "br0"]);
        in_control(&["link", "set", "br0", "up"]);
        for n in 1..=count {
            let (host, port) = (hosts.host_namespace(n), format!("port{n}"));
            let address = format!("{}/24", hosts.address(n));
            run_checked(&["ip", "netns", "add", &host]);
            run_checked(&[
                "ip", "link", "add", &port, "netns", &control, "type", "veth", "peer", "name",
                "eth0", "netns", &host,
            ]);
            in_control(&["link", "set", &port, "master", "br0", "up"]);
            run_checked(&["ip", "-n", &host, "addr", "add", &address, "dev", "eth0"]);
            run_checked(&["ip", "-n", &host, "link", "set", "eth0", "up"]);
            run_checked(&["ip", "-n", &host, "link", "set", "lo", "up"]);
        }
        hosts
    }

    fn control_namespace(&self) -> String {
        format!("{}-control", self.id)
    }

    /// The namespace of host `n`.
    pub(crate) fn host_namespace(&self, n: u8) -> String {
        format!("{}-h{n}", self.id)
    }
}

impl Drop for HostNamespaces {
    fn drop(&mut self) {
        // This also removes whatever an interrupted inner process left behind.
        if let Some(claim) = &self.claim {
            claim.clean_up();
        }
    }
}

fn iptables(namespace: &str, rule: &[&str]) {
    run_checked(&[&["ip", "netns", "exec", namespace, "iptables", "-w"], rule].concat());
}

#[track_caller]
fn run_checked(argv: &[&str]) {
    let output = Command::new(argv[0]).args(&argv[1..]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {said} (network namespaces need root)", argv.join(" "));
}
