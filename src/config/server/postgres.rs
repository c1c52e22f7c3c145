//! Reads `store.postgres`, and checks that the rest of the configuration suits replicas.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

use crate::config::{
    Config, RetainedConfig,
    values::{field::host_of, forms::FILE},
};
use quorate_domain::{
    inventory::{Cluster, Transport},
    rules::{
        codes,
        form::ValueSchema,
        keys::{Keys as _, keys},
        yaml::{
            Node,
            read::{DiagnosticSink, first_line_span, text},
        },
    },
};
use quorate_store::postgres::{Durability, Options, Url};

/// The settings of a shared store.
#[derive(Clone, Debug)]
pub struct Postgres {
    pub(crate) options: Options,
    /// The host, and optionally the port, at which other replicas reach this one.
    pub(crate) advertise: Option<String>,
    /// The text of every configuration file, which a replica loads again when it restarts itself as a standby.
    pub(crate) retained: Option<Arc<RetainedConfig>>,
}

impl fmt::Display for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { url, password_file, ca_file, schema, durability, .. } = &self.options;
        write!(f, "{url} (schema {schema}, {}", durability.as_str())?;
        let files = password_file.iter().chain(ca_file).map(|file| file.display().to_string());
        files.chain(self.advertise.clone()).try_for_each(|detail| write!(f, ", {detail}"))?;
        f.write_str(")")
    }
}

impl Postgres {
    /// Turns `HOST` or `HOST:PORT` into `HOST:PORT`.
    pub(crate) fn with_default_port(text: &str, default_port: u16) -> Option<String> {
        let literal =
            text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, default_port)));
        if let Ok(address) = literal {
            return (!address.ip().is_unspecified()).then(|| address.to_string());
        }
        let (host, port) = match text.split_once(':') {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (text, default_port),
        };
        let is_name = !host.is_empty()
            && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        is_name.then(|| format!("{host}:{port}"))
    }
}

keys! {
    pub(super) struct PostgresKeys {
        /// `postgres://USER@HOST[:PORT][,HOST[:PORT]]/DATABASE`. The writable host is used. The certificate and its
        /// host name are verified. `?sslmode=verify-ca` skips the name, and `?sslmode=disable` turns TLS off.
        url: Option<Url> =
            required(parsed(ValueSchema::Text("a PostgreSQL URL", Some("^postgres(ql)?://")), read_url));
        /// The file that contains the password.
        password_file: Option<PathBuf> = optional(FILE);
        /// The CA certificates that verify the server, or the server's own certificate. Default: the system's CAs.
        ca_file: Option<PathBuf> = optional(FILE);
        /// The SQL schema for quorate's tables.
        schema: String = or(TEXT, "quorate");
        /// `synchronous` requires a synchronous standby. Use `single` for one server without failover, and `external`
        /// for replicated storage.
        durability: Durability = or(one_of(Durability::ALL, Durability::as_str), Durability::default().as_str());
        /// `HOST` or `HOST:PORT` at which other replicas reach this one. `QUORATE_ADVERTISE` overrides it. Default: the
        /// `listen` address, or the host name if that is a wildcard.
        advertise: Option<String> = optional(parsed(TEXT, read_advertised_host));
    }
}

pub(super) fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Postgres> {
    let PostgresKeys { url, password_file, ca_file, schema, durability, advertise } =
        PostgresKeys::read(node, sink)?;
    let options = Options { password_file, ca_file, schema, durability, ..Options::new(url?) };
    if let Err(error) = options.validate() {
        sink.add(&codes::REPLICAS, &first_line_span(sink.text(), &node.span), error.to_string());
    }
    Some(Postgres { options, advertise, retained: None })
}

fn read_url(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Url> {
    let url = text(node, sink)?.parse::<Url>();
    url.map_err(|error| sink.add(&codes::BAD_URL, &node.span, error.to_string())).ok()
}

fn read_advertised_host(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let host = text(node, sink)?;
    if Postgres::with_default_port(host, 0).is_none() {
        let message = "`advertise` must be this replica's HOST or HOST:PORT";
        sink.add(&codes::BAD_URL, &node.span, message);
    }
    Some(host.to_owned())
}

pub(in crate::config) fn check(root: &Node, config: &Config, sink: &mut DiagnosticSink<'_>) {
    let Some(postgres) = &config.postgres else { return };
    let span = root.get("store").map_or(0..0, |node| first_line_span(sink.text(), &node.span));
    if config.tokens.is_empty() && config.proxy.is_none() {
        let help = "add `api: {tokens: [{name: …, role: approver, file: …}]}`";
        sink.add_help(
            &codes::REPLICAS,
            &span,
            "replicas have no local token, so they need `api.tokens` or `api.proxy`",
            help,
        );
    }
    let has_local_host =
        |cluster: &Cluster| cluster.hosts.values().any(|host| host.transport == Transport::Local);
    if let Some(cluster) = config.clusters.iter().find(|cluster| has_local_host(cluster)) {
        let message = format!(
            "cluster {} uses `transport: local`, which would mean another machine after a failover",
            cluster.name
        );
        sink.add_help(&codes::REPLICAS, &span, message, "reach its hosts with `transport: ssh`");
    }
    for (server, _) in postgres.options.url.hosts() {
        if let Some(cluster) =
            config.clusters.iter().find(|cluster| is_cluster_host(cluster, &server))
        {
            let message = format!(
                "the database server {server} is a host of cluster {}, and would fail together with it",
                cluster.name
            );
            sink.add_help(
                &codes::REPLICAS,
                &span,
                message,
                "run PostgreSQL outside the clusters that quorate repairs",
            );
        }
    }
}

/// Whether the database server is one of the cluster's hosts. A loopback address may be a tunnel or a pooler, so it
/// never counts.
fn is_cluster_host(cluster: &Cluster, server: &str) -> bool {
    if server == "localhost" || server.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
        return false;
    }
    let hosts = cluster
        .hosts
        .iter()
        .map(|(name, host)| host.address.clone().unwrap_or_else(|| name.to_string()));
    let members = cluster.etcd.members.iter().filter_map(|member| host_of(&member.peer));
    let endpoints = cluster.etcd.discovery.iter().flat_map(|discovery| &discovery.endpoints);
    let members = members.chain(endpoints.filter_map(|url| host_of(url)));
    hosts.chain(members).any(|host| host.eq_ignore_ascii_case(server))
}
