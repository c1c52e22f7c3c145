//! Configures and starts etcd clusters for tests.

use std::{
    fmt::Write as _,
    fs,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use jiff::civil::Date;

use super::{BOOTSTRAP_LINE, EtcdInstallKind, LabEtcd, LabEtcdMember, units::EtcdSystemdUnits};
use crate::harness::{
    Certs, HostNamespaces, LabTools, Machines, TestDir, free_ports, report::table::SummaryTableRow,
    traffic::acknowledged::TestWriteLog,
};

/// A builder for a `LabEtcd` cluster.
#[derive(Debug)]
pub(crate) struct LabEtcdBuilder<'h> {
    members: u8,
    name: fn(u8) -> String,
    #[expect(clippy::option_option, reason = "without TLS; with it; with it until a day")]
    tls: Option<Option<Date>>,
    hosts: Option<&'h HostNamespaces>,
    units: Option<(EtcdInstallKind, &'h Machines<'h>)>,
    args: Vec<String>,
    program: Option<PathBuf>,
}

impl<'h> LabEtcdBuilder<'h> {
    /// A cluster of this many members (`m1`, `m2` and so on) on free loopback ports, without TLS.
    pub(crate) fn with_members(members: u8) -> Self {
        let name = |n| format!("m{n}");
        Self { members, name, tls: None, hosts: None, units: None, args: Vec::new(), program: None }
    }

    /// Names each member by its number, which starts at 1.
    pub(crate) fn with_member_names(mut self, name: fn(u8) -> String) -> Self {
        self.name = name;
        self
    }

    /// Mutual TLS on client and peer ports.
    pub(crate) fn with_tls(mut self) -> Self {
        self.tls = Some(None);
        self
    }

    /// Like `with_tls`, with certificates that expire at `end`.
    pub(crate) fn with_tls_until(mut self, end: Date) -> Self {
        self.tls = Some(Some(end));
        self
    }

    /// Runs `m1` on the first host, `m2` on the second and so on, with etcd's standard ports.
    pub(crate) fn on_hosts(mut self, hosts: &'h HostNamespaces) -> Self {
        self.hosts = Some(hosts);
        self
    }

    /// Runs one member on each machine, managed as `unit` specifies.
    pub(crate) fn by_systemd(mut self, unit: EtcdInstallKind, machines: &'h Machines<'h>) -> Self {
        self.units = Some((unit, machines));
        self.on_hosts(machines.hosts())
    }

    /// Runs this etcd instead of the installed one.
    pub(crate) fn with_binary(mut self, path: &Path) -> Self {
        self.program = Some(path.to_owned());
        self
    }

    /// Adds a flag for every member.
    pub(crate) fn arg(mut self, flag: &str) -> Self {
        self.args.push(flag.to_owned());
        self
    }

    /// Starts all members and waits for a leader.
    #[track_caller]
    pub(crate) fn start(self) -> LabEtcd {
        let row = Arc::new(SummaryTableRow::new());
        let dir = TestDir::new("etcd");
        let members: Vec<LabEtcdMember> =
            (1..=self.members).map(|n| self.describe_member(n, &dir)).collect();
        let certs = self.tls.map(|end| {
            let mut addresses: Vec<IpAddr> = members.iter().map(|member| member.address).collect();
            addresses.push(Ipv4Addr::LOCALHOST.into());
            Certs::write(&dir.join("tls"), &addresses, end)
        });
        let units = self.units.map(|(unit, machines)| {
            EtcdSystemdUnits::install(
                unit,
                machines,
                &members,
                certs.as_ref(),
                &self.args,
                &dir.join("units"),
            )
        });
        let mut args = self.args;
        args.extend(certs.iter().flat_map(Certs::etcd_args));
        let program = self.program.as_ref().unwrap_or(&LabTools::find().etcd);
        fs::write(dir.join("members.env"), members_env(program, &members, &args)).unwrap();
        let (password, written) = (OnceLock::new(), TestWriteLog::default());
        let etcd = LabEtcd { dir, members, args, certs, password, written, row, units };
        etcd.start_all();
        etcd.wait_leader();
        etcd
    }

    /// Describes members `etcd-0`, `etcd-1` and so on at `address`, without starting them. Each port's last digit is
    /// the pod's ordinal.
    pub(in crate::harness) fn describe_pod_members(&self, address: IpAddr) -> LabEtcd {
        let (dir, scheme) =
            (TestDir::new("pods"), if self.tls.is_some() { "https" } else { "http" });
        let certs = self.tls.map(|end| Certs::write(&dir.join("tls"), &[address], end));
        let member = |n| LabEtcdMember {
            name: format!("etcd-{n}"),
            client: format!("{scheme}://{address}:301{n}"),
            peer: format!("{scheme}://{address}:302{n}"),
            metrics: format!("http://{address}:303{n}"),
            data: "/data/etcd".into(),
            host: format!("etcd-{n}"),
            address,
            prefix: String::new(),
        };
        unstarted_cluster(dir, (0..self.members).map(member).collect(), certs)
    }

    /// Describes members that are embedded in another program, without starting them. The test replaces the generated
    /// certificates with that program's.
    pub(crate) fn describe_embedded_members(self) -> LabEtcd {
        let dir = TestDir::new("embedded");
        let members = (1..=self.members).map(|n| self.describe_member(n, &dir)).collect();
        let certs = Certs::write(&dir.join("tls"), &[Ipv4Addr::LOCALHOST.into()], None);
        unstarted_cluster(dir, members, Some(certs))
    }

    fn describe_member(&self, n: u8, dir: &TestDir) -> LabEtcdMember {
        let name = (self.name)(n);
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let (address, port, prefix) = match self.hosts {
            Some(hosts) => (hosts.address(n), 2379, hosts.exec_prefix(n)),
            None => (Ipv4Addr::LOCALHOST.into(), free_ports(3), String::new()),
        };
        LabEtcdMember {
            client: format!("{scheme}://{address}:{port}"),
            peer: format!("{scheme}://{address}:{}", port + 1),
            metrics: format!("http://{address}:{}", port + 2),
            data: match self.units {
                Some((unit, _)) => unit.data_dir().into(),
                None => dir.join(&name).join("data"),
            },
            host: format!("h{n}"),
            name,
            address,
            prefix,
        }
    }
}

fn unstarted_cluster(dir: TestDir, members: Vec<LabEtcdMember>, certs: Option<Certs>) -> LabEtcd {
    let (password, written, row) =
        (OnceLock::new(), TestWriteLog::default(), Arc::new(SummaryTableRow::new()));
    LabEtcd { dir, members, args: Vec::new(), certs, password, written, row, units: None }
}

fn members_env(program: &Path, members: &[LabEtcdMember], args: &[String]) -> String {
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    let etcd = program.display();
    let mut text = format!("etcd={etcd}\ntoken=lab\nmembers=({})\n", names.join(" "));
    for member in members {
        let LabEtcdMember { name, client, peer, metrics, data, prefix, .. } = member;
        let data = data.display();
        writeln!(text, "client[{name}]={client}\npeer[{name}]={peer}").unwrap();
        writeln!(text, "metrics[{name}]={metrics}\ndata[{name}]={data}").unwrap();
        writeln!(text, "prefix[{name}]='{prefix}'").unwrap();
    }
    writeln!(text, "args=({})\n{BOOTSTRAP_LINE}", args.join(" ")).unwrap();
    text
}
