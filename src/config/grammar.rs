//! Assembles the declared keys into the schema of a configuration file.

use super::{
    inventory::{cluster, endpoint, etcd, hosts, power, service},
    server::root::RootKeys,
};
use quorate_domain::rules::{form::FileSchema, keys::Keys as _};

/// The grammar of a configuration file.
pub fn grammar() -> FileSchema {
    let parts = vec![
        ("cluster", cluster::ClusterKeys::schema()),
        ("host", hosts::HostKeys::schema()),
        ("power", power::PowerKeys::schema()),
        ("node_power", power::by_node::schema()),
        ("etcd", etcd::EtcdKeys::schema()),
        ("member", etcd::MemberKeys::schema()),
        ("service", service::ServiceKeys::schema()),
        ("args", service::args_schema()),
        ("prometheus", endpoint::PrometheusKeys::schema()),
        ("alertmanager", endpoint::AlertmanagerKeys::schema()),
    ];
    FileSchema { title: "Configuration", root: RootKeys::schema(), parts }
}
