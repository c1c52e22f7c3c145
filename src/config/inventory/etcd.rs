//! Reads a cluster's `etcd` section: members, services and data directories.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    discovery,
    keep::{self, BACKUP_COUNT_RANGE, Keep, TierKeys},
    s3::{self, S3Keys},
    service::read_service,
    shared::ClusterReadContext,
    stateful_set,
};
use crate::config::{
    lints::local_checks,
    values::{
        field::{read_factor, read_host_path},
        forms::{ADDRESS, FILE, HOST_PATH, LISTEN_ADDRESS, NAME, PORT},
        resolve_path::resolve_paths,
    },
};
use quorate_domain::{
    base::id::{HostName, MemberName},
    inventory::{
        Auth, Backups, Etcd, EtcdToolPaths, Host, Member, Service, Tls, Transport,
        discovery::{DISTRIBUTIONS, Origin},
    },
    rules::{
        codes,
        form::ValueSchema,
        keys::{Keys as _, keys, require},
        vocabulary::LAYOUTS,
        yaml::{
            Node,
            read::{DiagnosticSink, first_line_span, list, read_keyword, suggest, text},
        },
    },
};

/// How long a backup may be kept: an hour at least, ten years at most.
pub(super) const BACKUP_AGE_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_hours(1)..=Duration::from_hours(24 * 3650);

keys! {
    pub(in crate::config) struct EtcdKeys<'n> {
        /// How the members are deployed. Required with `members`, and each member's `service` must match it.
        layout: Option<&'n Node> = optional(Unread(LAYOUTS));
        /// The members of the etcd cluster. One that is added later is discovered, and takes the defaults below if an
        /// entry of `hosts` has the address of its peer URL.
        members: Option<&'n Node> = alternative(NonEmpty(part("member")));
        /// Client URLs of members or of a load balancer. quorate reads the members from etcd and uses only its API, so
        /// `args` and `tools` do not apply. Nor do `data_dir`, `wal_dir` and `service`, unless there are `agents`.
        endpoints: Option<&'n Node> = alternative(NonEmpty(ADDRESS));
        /// With `endpoints`, the platform whose manual recovery procedure `quorate why` links to.
        distribution: Option<&'static str> = optional(DISTRIBUTIONS);
        /// With `endpoints`, the port on which Prometheus scrapes the members. Defaults to their client port.
        scrape_port: Option<u32> = optional(PORT);
        /// With `endpoints`, lets quorate start, restart and replace single members through agents that connect to it.
        /// Requires `tls`, `data_dir` and `service: {static_pod: FILE}`. The chart's preset `kubeadm` sets it.
        agents: Option<AgentsKeys> = optional(nested());
        /// The default data directory of the members. `${member}` is replaced with the member's name.
        data_dir: Option<&'n Node> = optional(Unread(HOST_PATH));
        /// The default WAL directory of the members, if the WAL is not in `data_dir`.
        wal_dir: Option<&'n Node> = optional(Unread(HOST_PATH));
        /// The default way to start and stop the members.
        service: Option<&'n Node> = optional(part("service"));
        /// How quorate passes extra arguments to etcd at startup. `command` appends them to `start`. A systemd unit
        /// receives them through `drop_in` (the default) or a file. Not supported for pods.
        args: Option<&'n Node> = optional(part("args"));
        /// TLS settings for quorate's connections to the members.
        tls: Option<&'n Node> = optional(ClientTlsKeys::schema);
        /// Credentials for etcd, if it uses password authentication.
        auth: Option<AuthKeys> = optional(nested());
        /// Programs on the members' hosts.
        tools: ToolKeys = section();
        /// Snapshots and data copies, which are stored on each member's own host, or on the server with `endpoints`.
        backups: BackupKeys<'n> = section();
        /// The maximum number of revisions per second that clients can write. Used to calculate an upper bound on lost
        /// revisions.
        write_rate_max: Option<u32> = optional(1..=1_000_000);
        /// Risks that you accept. `restore_without_bump` allows a restore with an `etcdutl` that cannot bump the
        /// revision. `force_new_cluster_below_fix` allows `--force-new-cluster` with an etcd version in which it has
        /// known bugs.
        allow: Option<Vec<&'static str>> =
            optional(List(["restore_without_bump", "force_new_cluster_below_fix"].as_slice()));
    }

    pub(in crate::config) struct MemberKeys<'n> {
        /// The value of etcd's `--name`. In a StatefulSet, the pod name.
        name: Option<String> = required(NAME);
        /// The member's client URL.
        client: Option<String> = required(ADDRESS);
        /// The member's peer URL, which identifies it in etcd's member list.
        peer: Option<String> = required(ADDRESS);
        /// The member's metrics URL, if it has a metrics listener.
        metrics: Option<String> = optional(ADDRESS);
        /// The member's `instance` label in Prometheus. Defaults to the address of `client` or `metrics`.
        instance: Option<String> = optional(TEXT);
        /// One of the cluster's `hosts`. Required except in a StatefulSet.
        host: Option<&'n Node> = optional(Unread(NAME));
        /// Overrides `etcd.data_dir`. One of the two is required.
        data_dir: Option<&'n Node> = optional(Unread(HOST_PATH));
        /// Overrides `etcd.wal_dir`.
        wal_dir: Option<&'n Node> = optional(Unread(HOST_PATH));
        /// Overrides `etcd.service`. One of the two is required.
        service: Option<&'n Node> = optional(part("service"));
        /// Overrides `etcd.args`.
        args: Option<&'n Node> = optional(part("args"));
    }

    pub(super) struct ClientTlsKeys {
        /// The CA certificates that signed the server's certificate.
        ca_file: Option<PathBuf> = required(FILE);
        /// quorate's client certificate. Requires `key_file`.
        cert_file: Option<PathBuf> = optional(FILE);
        /// The client certificate's private key.
        key_file: Option<PathBuf> = optional(FILE);
    }

    pub(in crate::config) struct AgentsKeys {
        /// The address on which the server accepts the agents. It must differ from the server's own `listen`.
        listen: Option<SocketAddr> = required(LISTEN_ADDRESS);
    }

    pub(in crate::config) struct AuthKeys {
        /// The etcd user.
        username: Option<String> = required(TEXT);
        /// The file that contains the password.
        password_file: Option<PathBuf> = required(FILE);
    }

    pub(in crate::config) struct ToolKeys {
        /// Restores snapshots. Defaults to `/usr/bin/etcdutl`, or `/usr/local/bin/etcdutl` in a StatefulSet.
        etcdutl: Option<PathBuf> = optional(HOST_PATH);
        /// The etcd binary used to read copies of member data. Defaults to `/usr/bin/etcd`, or `/usr/local/bin/etcd` in
        /// a StatefulSet.
        etcd: Option<PathBuf> = optional(HOST_PATH);
    }

    pub(in crate::config) struct BackupKeys<'n> {
        /// The directory for snapshots and data copies. Defaults to `/var/backups/etcd`, or `.quorate/copies` under
        /// `data_dir` in a StatefulSet. With `endpoints` it is on the server, and defaults to `backups/CLUSTER` beside
        /// the store, or `/var/lib/quorate/backups/CLUSTER` if the store is `/var/lib/quorate` or PostgreSQL. `agents`
        /// use the same path on their hosts for the files of a repair.
        dir: Option<PathBuf> = optional(HOST_PATH);
        /// The free disk space that a repair needs in `dir`, as a multiple of the data size.
        min_free: f64 = or(
            parsed(ValueSchema::Text("a factor, 1x to 100x", Some("^[0-9.]+x$")), read_factor),
            format!("{}x", Backups::defaults_for_dir("").min_free_factor),
        );
        /// The number of recent backups to keep per member, besides those that cover as many scheduled intervals. Also
        /// the number of repairs whose old data is kept, which is 7 if this has tiers instead of a number.
        keep: Keep = or(parsed(Either(BACKUP_COUNT_RANGE, TierKeys::schema), keep::read), Keep::default().count);
        /// Backups older than this are deleted, except for the newest one.
        max_age: Option<Duration> = optional(BACKUP_AGE_RANGE);
        /// An S3-compatible bucket to which `etcd-backup` uploads each verified backup.
        s3: Option<&'n Node> = optional(S3Keys::schema);
    }
}

pub(in crate::config) fn read(
    node: &Node,
    cluster: &str,
    hosts: &BTreeMap<HostName, Host>,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Etcd> {
    let keys = EtcdKeys::read(node, sink)?;
    let discovery = discovery::read(node, &keys, sink).map(Box::new);
    let tls = keys.tls.and_then(|node| read_tls(node, shared, sink));
    let auth = keys.auth.as_ref().and_then(|it| {
        Some(Auth { username: it.username.clone()?, password_file: it.password_file.clone()? })
    });
    let allow = keys.allow.iter().flatten().map(|risk| (*risk).to_owned()).collect();
    let write_rate_max = keys.write_rate_max.map(u64::from);
    if discovery.is_some() {
        let member_template = discovery::read_template_for_agents(node, &keys, sink).map(Box::new);
        let mut backups = read_backups(keys.backups, shared.backups_root.join(cluster), sink);
        backups.journal_dir = Some(shared.store.to_owned());
        let tools =
            member_template.as_ref().map_or_default(|_| EtcdToolPaths::from_image(&backups.dir));
        return Some(Etcd {
            discovery,
            member_template,
            tools,
            tls,
            auth,
            write_rate_max,
            backups,
            allow,
            ..Etcd::unconfigured()
        });
    }

    require(node, "layout", sink);
    require(node, "members", sink);
    let layout = keys.layout.and_then(|node| Some((node, read_keyword(node, LAYOUTS, sink)?)));
    let listed = keys.members?;
    let items = list(listed, sink)?;
    if items.is_empty() {
        sink.add(&codes::OUT_OF_RANGE, &listed.span, "expected at least one member");
    }
    let read = items.iter().filter_map(|item| {
        let member = read_member(item, &keys, hosts, sink)?;
        let machine = match &member.service {
            Service::StatefulSet(_) => Transport::Pod(vec![member.name.to_string()]),
            Service::Command(_)
            | Service::Systemd(_)
            | Service::StaticPod(_)
            | Service::External => hosts.get(&member.host)?.transport.clone(),
        };
        Some((item, machine, member))
    });
    let members = check_member_placement(read.collect(), shared, sink);
    if let Some((node, layout)) = layout {
        check_layout(&members, node, layout, sink);
    }
    stateful_set::check_members_are_pods(&members, listed, sink);
    let member_template = discovery::read_member_template(&keys, &members, sink).map(Box::new);
    let tools = tool_paths(keys.tools, &members);
    let backups = read_backups(keys.backups, default_backup_dir(&members), sink);
    Some(Etcd {
        members,
        member_template,
        discovery,
        tls,
        auth,
        tools,
        write_rate_max,
        backups,
        allow,
    })
}

/// Returns the members, after checking that none collides with another member or with quorate's store.
fn check_member_placement(
    read: Vec<(&Node, Transport, Member)>,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<Member> {
    let here = read.iter().filter(|(_, machine, _)| *machine == Transport::Local);
    let dirs: Vec<&Path> = here.flat_map(|(_, _, member)| member.dirs()).collect();
    let lies: BTreeMap<PathBuf, PathBuf> =
        dirs.iter().map(|dir| dir.to_path_buf()).zip(resolve_paths(dirs.iter().copied())).collect();
    let (mut members, mut places) = (Vec::new(), Vec::new());
    for (item, machine, member) in read {
        let is_here = machine == Transport::Local;
        let lies = |path: &Path| match lies.get(path) {
            Some(place) if is_here => place.clone(),
            Some(_) | None => path.to_owned(),
        };
        let place = lies(&member.data_dir);
        check_member_unique((&member, (&machine, &place)), &members, &places, item, sink);
        if is_here {
            local_checks::warn_if_member_not_local(&member, item, shared.names, sink);
        }
        if is_here && member.dirs().any(|dir| paths_overlap(shared.store, &lies(dir))) {
            let message =
                format!("quorate's own store is in the data directory of {}", member.name);
            let help = "the journal must outlive the cluster; set `store.embedded.path` to another location";
            sink.add_help(&codes::OWN_STORE, &item.span, message, help);
        }
        members.push(member);
        places.push((machine, place));
    }
    members
}

/// Checks that every member's kind of `service` fits `etcd.layout`, such as `static_pod` for `static_pods`. Playbooks
/// rely on the layout to know how members are run.
fn check_layout(members: &[Member], node: &Node, layout: &str, sink: &mut DiagnosticSink<'_>) {
    if let Some(other) = members.iter().find(|one| one.service.layout() != layout) {
        let message = format!("the service of {} does not match layout `{layout}`", other.name);
        let help = "for all members, `layout: static_pods` requires `service: {static_pod: FILE}`, \
            `layout: statefulset` requires `service: {statefulset: {…}}`, and `layout: hosts` \
            requires `systemd` or `command`; `layout: endpoints` has `endpoints` instead of `members`";
        sink.add_help(&codes::NOT_SUPPORTED, &node.span, message, help);
    }
}

/// Reads a member, which inherits some of the keys of `common`.
fn read_member(
    node: &Node,
    common: &EtcdKeys<'_>,
    hosts: &BTreeMap<HostName, Host>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Member> {
    let keys = MemberKeys::read(node, sink)?;
    let (data_dir, service) = (keys.data_dir.or(common.data_dir), keys.service.or(common.service));
    // A pod acts as its own host.
    let is_pod = service.is_some_and(|service| service.get("statefulset").is_some());
    if is_pod {
        MemberKeys::reject(node, "host", sink);
    } else {
        require(node, "host", sink);
    }
    let name = keys.name?;
    let host = if is_pod {
        Some(HostName::from(name.as_str()))
    } else {
        keys.host.and_then(|node| read_known_host(node, hosts, sink))
    };
    for (key, value) in [("data_dir", data_dir), ("service", service)] {
        if value.is_none() {
            let message = format!("{name} has no `{key}`, and `etcd.{key}` is not set");
            sink.add(&codes::MISSING_KEY, &first_line_span(sink.text(), &node.span), message);
        }
    }
    let data_dir = data_dir.and_then(|node| read_host_path(node, &name, sink));
    let wal_dir =
        keys.wal_dir.or(common.wal_dir).and_then(|node| read_host_path(node, &name, sink));
    let args = keys.args.or(common.args);
    let service = service.and_then(|node| read_service(node, args, &name, sink));
    Some(Member {
        name: MemberName::from(name),
        client: keys.client?,
        peer: keys.peer?,
        metrics: keys.metrics,
        instance: keys.instance,
        host: host?,
        data_dir: data_dir?,
        wal_dir,
        service: service?,
        origin: Origin::Listed,
    })
}

fn read_known_host(
    node: &Node,
    hosts: &BTreeMap<HostName, Host>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<HostName> {
    let got = text(node, sink)?;
    if let Some(host) = hosts.get(got) {
        if host.transport == Transport::NONE {
            sink.add(
                &codes::MISSING_KEY,
                &node.span,
                format!("the host `{got}` runs a member, so it needs a `transport`"),
            );
        }
        return Some(HostName::from(got));
    }
    let names: Vec<&str> = hosts.keys().map(HostName::as_str).collect();
    let message = format!("there is no host `{got}` in this cluster");
    sink.push(&codes::UNKNOWN_HOST, &node.span, message, suggest(got, &names));
    None
}

fn check_member_unique(
    (member, (machine, place)): (&Member, (&Transport, &Path)),
    before: &[Member],
    places: &[(Transport, PathBuf)],
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) {
    let same = |a: &Member, (on, lies): &(Transport, PathBuf)| {
        [
            (a.name == member.name, "name"),
            (a.client == member.client, "client"),
            (a.peer == member.peer, "peer"),
            (a.metrics.is_some() && a.metrics == member.metrics, "metrics"),
            // Compare transports, not host names: all local hosts are the same machine.
            (on == machine && paths_overlap(lies, place), "data_dir"),
            (
                on == machine && a.service == member.service && has_unit_or_manifest(member),
                "service",
            ),
        ]
    };
    for (other, lies) in before.iter().zip(places) {
        for (_, key) in same(other, lies).into_iter().filter(|(same, _)| *same) {
            let place = node.get(key).unwrap_or(node);
            let at = first_line_span(sink.text(), &place.span);
            let message = format!("{} has the same `{key}` as {}", member.name, other.name);
            sink.add(&codes::NOT_UNIQUE, &at, message);
        }
    }
}

/// Whether the member's service is a unit or manifest, which must be unique on its host.
fn has_unit_or_manifest(member: &Member) -> bool {
    member.service.platform().has_service_file
}

/// Whether one path is the other or lies inside it.
fn paths_overlap(a: &Path, b: &Path) -> bool {
    a.starts_with(b) || b.starts_with(a)
}

pub(in crate::config) fn read_tls(
    node: &Node,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Tls> {
    let ClientTlsKeys { ca_file, cert_file, key_file } = ClientTlsKeys::read(node, sink)?;
    if node.get("cert_file").is_some() != node.get("key_file").is_some() {
        let at = first_line_span(sink.text(), &node.span);
        sink.add(&codes::MISSING_KEY, &at, "`cert_file` and `key_file` must be set together");
    }
    if let (Some(path), Some(node)) = (&cert_file, node.get("cert_file")) {
        local_checks::warn_if_certificate_expiring(
            path,
            shared.certificates,
            "the server rejects quorate",
            node,
            sink,
        );
    }
    Some(Tls { ca_file: ca_file?, cert_file, key_file })
}

/// The first member, if the members are pods of a `StatefulSet`.
fn first_pod_member(members: &[Member]) -> Option<&Member> {
    members.first().filter(|member| matches!(member.service, Service::StatefulSet(_)))
}

/// The defaults are the paths used by distribution packages, or by etcd's image for pods.
fn tool_paths(keys: ToolKeys, members: &[Member]) -> EtcdToolPaths {
    let dir =
        Path::new(if first_pod_member(members).is_some() { "/usr/local/bin" } else { "/usr/bin" });
    EtcdToolPaths {
        etcdutl: keys.etcdutl.unwrap_or_else(|| dir.join("etcdutl")),
        etcd: keys.etcd.unwrap_or_else(|| dir.join("etcd")),
        is_from_image: false,
    }
}

/// The default of `backups.dir` for listed members. For pods, it is on the data volume, their only persistent storage.
fn default_backup_dir(members: &[Member]) -> PathBuf {
    let on_volume = first_pod_member(members).map(|member| member.data_dir.join(".quorate/copies"));
    on_volume.unwrap_or_else(|| "/var/backups/etcd".into())
}

fn read_backups(
    keys: BackupKeys<'_>,
    default_dir: PathBuf,
    sink: &mut DiagnosticSink<'_>,
) -> Backups {
    let mut backups = Backups {
        min_free_factor: keys.min_free,
        keep: keys.keep.count,
        tiers: keys.keep.tiers,
        max_age: keys.max_age,
        ..Backups::defaults_for_dir(keys.dir.unwrap_or(default_dir))
    };
    backups.s3 = keys.s3.and_then(|node| s3::read(node, &backups, sink)).map(Box::new);
    backups
}
