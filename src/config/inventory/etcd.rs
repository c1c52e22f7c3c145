//! Reads a cluster's `etcd` section: members, services and data directories.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{discovery, s3, service::read_service, shared::ClusterReadContext, stateful_set};
use crate::config::{
    lints::local_checks,
    values::{
        field::{BaseDir, check_name, read_factor, read_host_path, read_url},
        resolve_path::resolve_paths,
    },
};
use quorate_domain::{
    base::id::{HostName, MemberName},
    inventory::{Auth, Backups, Etcd, EtcdToolPaths, Host, Member, Service, Tls, Transport},
    rules::{
        codes,
        vocabulary::LAYOUTS,
        yaml::{
            Node,
            read::{
                DiagnosticSink, MapReader, count, duration, first_line_span, int, list,
                read_keyword, suggest, text,
            },
        },
    },
};

/// The range of `write_rate_max`, in revisions per second. No etcd reaches the upper bound.
pub(in crate::config) const WRITE_RATE_RANGE: std::ops::RangeInclusive<i64> = 1..=1_000_000;
/// How long a backup may be kept: an hour at least, ten years at most.
pub(in crate::config) const BACKUP_AGE_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_hours(1)..=Duration::from_hours(24 * 3650);
/// The range of `keep`, the number of backups per member.
pub(in crate::config) const BACKUP_COUNT_RANGE: std::ops::RangeInclusive<u32> = 1..=1000;
/// The risks that `etcd.allow` can accept.
pub(in crate::config) const ALLOWABLE_RISKS: &[&str] =
    &["restore_without_bump", "force_new_cluster_below_fix"];

/// The settings that can be given for all members and overridden for one.
#[derive(Clone, Copy, Default)]
struct MemberSettingNodes<'n> {
    data_dir: Option<&'n Node>,
    wal_dir: Option<&'n Node>,
    service: Option<&'n Node>,
    args: Option<&'n Node>,
}

impl<'n> MemberSettingNodes<'n> {
    fn read(fields: &mut MapReader<'n>) -> Self {
        Self {
            data_dir: fields.get("data_dir"),
            wal_dir: fields.get("wal_dir"),
            service: fields.get("service"),
            args: fields.get("args"),
        }
    }

    fn or(self, other: Self) -> Self {
        Self {
            data_dir: self.data_dir.or(other.data_dir),
            wal_dir: self.wal_dir.or(other.wal_dir),
            service: self.service.or(other.service),
            args: self.args.or(other.args),
        }
    }
}

pub(in crate::config) fn read(
    node: &Node,
    cluster: &str,
    hosts: &BTreeMap<HostName, Host>,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Etcd> {
    let mut fields = MapReader::of(node, sink)?;
    let discovery = discovery::read(node, &mut fields, sink).map(Box::new);
    let [layout, listed] = ["layout", "members"]
        .map(|key| if discovery.is_some() { fields.get(key) } else { fields.require(key, sink) });
    let tls = fields.get("tls").and_then(|node| read_tls(node, shared, sink));
    let auth = fields.get("auth").and_then(|node| read_auth(node, shared.folder, sink));
    let common = MemberSettingNodes::read(&mut fields);
    let (tools_at, backups_at) = (fields.get("tools"), fields.get("backups"));
    let rate = fields.get("write_rate_max").and_then(|node| int(node, &WRITE_RATE_RANGE, sink));
    let allow = fields.get("allow").and_then(|node| list(node, sink)).unwrap_or_default();
    fields.finish(sink);
    let allow = allow
        .iter()
        .filter_map(|item| read_keyword(item, ALLOWABLE_RISKS, sink))
        .map(str::to_owned)
        .collect();
    let write_rate_max = rate.and_then(|rate| u64::try_from(rate).ok());
    if discovery.is_some() {
        let mut backups =
            read_backups(backups_at, shared.backups_root.join(cluster), shared.folder, sink);
        backups.journal_dir = Some(shared.store.to_owned());
        return Some(Etcd {
            discovery,
            tls,
            auth,
            write_rate_max,
            backups,
            allow,
            ..Etcd::unconfigured()
        });
    }

    let layout = layout.and_then(|node| Some((node, read_keyword(node, LAYOUTS, sink)?)));
    let listed = listed?;
    let items = list(listed, sink)?;
    if items.is_empty() {
        sink.add(&codes::OUT_OF_RANGE, &listed.span, "expected at least one member");
    }
    let read = items.iter().filter_map(|item| {
        let member = read_member(item, common, hosts, sink)?;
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
    let tools = read_tools(tools_at, &members, sink);
    let backups = read_backups(backups_at, default_backup_dir(&members), shared.folder, sink);
    Some(Etcd { members, discovery, tls, auth, tools, write_rate_max, backups, allow })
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

fn read_member(
    node: &Node,
    common: MemberSettingNodes<'_>,
    hosts: &BTreeMap<HostName, Host>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Member> {
    let mut fields = MapReader::of(node, sink)?;
    let named = fields.require("name", sink);
    let client = fields.require("client", sink).and_then(|node| read_url(node, true, sink));
    let peer = fields.require("peer", sink).and_then(|node| read_url(node, true, sink));
    let metrics = fields.get("metrics").map(|node| read_url(node, true, sink));
    let instance = fields.get("instance").and_then(|node| text(node, sink)).map(str::to_owned);
    let own = MemberSettingNodes::read(&mut fields).or(common);
    // A pod acts as its own host, so it needs no `host` key.
    let is_pod = own.service.is_some_and(|service| service.get("statefulset").is_some());
    let host = if is_pod { None } else { fields.require("host", sink) };
    let span = fields.span.clone();
    fields.finish(sink);
    let named = named?;
    let member_name = text(named, sink).filter(|got| check_name(got, &named.span, sink))?;
    let host = host.and_then(|node| read_known_host(node, hosts, sink));
    let host = if is_pod { Some(HostName::from(member_name)) } else { host };
    for (key, node) in [("data_dir", own.data_dir), ("service", own.service)] {
        if node.is_none() {
            let at = first_line_span(sink.text(), &span);
            let message = format!("{member_name} has no `{key}`, and `etcd.{key}` is not set");
            sink.add(&codes::MISSING_KEY, &at, message);
        }
    }
    let data_dir = own.data_dir.and_then(|node| read_host_path(node, member_name, sink));
    let wal_dir = own.wal_dir.map(|node| read_host_path(node, member_name, sink));
    let service = own.service.and_then(|node| read_service(node, own.args, member_name, sink));
    Some(Member {
        name: MemberName::from(member_name),
        client: client?,
        peer: peer?,
        metrics: match metrics {
            Some(read) => Some(read?),
            None => None,
        },
        instance,
        host: host?,
        data_dir: data_dir?,
        wal_dir: match wal_dir {
            Some(read) => Some(read?),
            None => None,
        },
        service: service?,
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
    let mut fields = MapReader::of(node, sink)?;
    let ca_file =
        fields.require("ca_file", sink).and_then(|node| shared.folder.read_file_path(node, sink));
    let own = ["cert_file", "key_file"].map(|key| fields.get(key));
    let at = first_line_span(sink.text(), &fields.span);
    fields.finish(sink);
    if own[0].is_some() != own[1].is_some() {
        sink.add(&codes::MISSING_KEY, &at, "`cert_file` and `key_file` must be set together");
    }
    let [cert_file, key_file] =
        own.map(|node| node.and_then(|node| shared.folder.read_file_path(node, sink)));
    if let (Some(path), Some(node)) = (&cert_file, own[0]) {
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

fn read_auth(node: &Node, folder: &BaseDir<'_>, sink: &mut DiagnosticSink<'_>) -> Option<Auth> {
    let mut fields = MapReader::of(node, sink)?;
    let username = fields.require("username", sink).and_then(|node| text(node, sink));
    let file =
        fields.require("password_file", sink).and_then(|node| folder.read_file_path(node, sink));
    fields.finish(sink);
    Some(Auth { username: username?.to_owned(), password_file: file? })
}

/// The first member, if the members are pods of a `StatefulSet`.
fn first_pod_member(members: &[Member]) -> Option<&Member> {
    members.first().filter(|member| matches!(member.service, Service::StatefulSet(_)))
}

/// Reads `tools`. The defaults are the paths used by distribution packages, or by etcd's image for pods.
fn read_tools(
    node: Option<&Node>,
    members: &[Member],
    sink: &mut DiagnosticSink<'_>,
) -> EtcdToolPaths {
    let dir =
        Path::new(if first_pod_member(members).is_some() { "/usr/local/bin" } else { "/usr/bin" });
    let mut tools = EtcdToolPaths { etcdutl: dir.join("etcdutl"), etcd: dir.join("etcd") };
    let Some(mut fields) = node.and_then(|node| MapReader::of(node, sink)) else { return tools };
    let etcdutl = fields.get("etcdutl").and_then(|node| read_host_path(node, "", sink));
    let etcd = fields.get("etcd").and_then(|node| read_host_path(node, "", sink));
    fields.finish(sink);
    tools.etcdutl = etcdutl.unwrap_or(tools.etcdutl);
    tools.etcd = etcd.unwrap_or(tools.etcd);
    tools
}

/// The default of `backups.dir` for listed members. For pods, it is on the data volume, their only persistent storage.
fn default_backup_dir(members: &[Member]) -> PathBuf {
    let on_volume = first_pod_member(members).map(|member| member.data_dir.join(".quorate/copies"));
    on_volume.unwrap_or_else(|| "/var/backups/etcd".into())
}

fn read_backups(
    node: Option<&Node>,
    default_dir: PathBuf,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Backups {
    let mut backups = Backups::defaults_for_dir(default_dir);
    let Some(mut fields) = node.and_then(|node| MapReader::of(node, sink)) else { return backups };
    let dir = fields.get("dir").and_then(|node| read_host_path(node, "", sink));
    let min_free = fields.get("min_free").and_then(|node| read_factor(node, sink));
    let keep = fields.get("keep").and_then(|node| count(node, &BACKUP_COUNT_RANGE, sink));
    backups.max_age =
        fields.get("max_age").and_then(|node| duration(node, &BACKUP_AGE_RANGE, sink));
    let bucket = fields.get("s3");
    fields.finish(sink);
    backups.keep = keep.map_or(backups.keep, |keep| keep as usize);
    backups.dir = dir.unwrap_or(backups.dir);
    backups.min_free_factor = min_free.unwrap_or(backups.min_free_factor);
    backups.s3 = bucket.and_then(|node| s3::read(node, &backups, folder, sink)).map(Box::new);
    backups
}
