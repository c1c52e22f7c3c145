//! The variable `cluster`.

use strum::VariantNames;

use super::record::{list, map, records};
use crate::{
    inventory::{Cluster, Etcd, Host, Mode, Triggers, platform::PlatformCapability},
    rules::{expr::Value, vocabulary::LAYOUTS},
};

records! {
    /// Builds the variable `cluster` from the inventory entry.
    CLUSTER = pub fn cluster_value(cluster: &Cluster) {
        /// The name of the cluster.
        name: Str => cluster.name.as_str();
        /// A value from the cluster's `labels`.
        labels: Map(&Str) => map(cluster.labels.iter().map(|(name, value)| (name.as_str(), value)));
        /// The cluster's `mode`, which determines what runs without approval.
        mode: Word(Mode::VARIANTS) => cluster.mode.label();
        /// The cluster's `triggers`.
        triggers: List(&Word(Triggers::WORDS)) => list(cluster.triggers.words().iter().copied());
        /// Whether a host, a node or the node template has `power`.
        has_power: Bool => cluster.has_power();
        etcd: Record(ETCD) => etcd_value(&cluster.etcd);
        hosts: Map(&Record(HOST)) => map(cluster.hosts.iter().map(|(name, host)| (name.as_str(), host_value(host))));
    }

    ETCD = fn etcd_value(etcd: &Etcd) {
        /// The S3 bucket for backups, if one is configured.
        bucket: Str => etcd.backups.s3.as_ref().map(|s3| &s3.bucket);
        /// What the members' platform lets quorate do. `control_members`: start, stop and block members, and set their
        /// join arguments. `read_data`: inspect, copy and move data directories. `host_access`: run commands and edit
        /// files on the members' hosts. `repair_members`: with `etcd.agents`, start, restart and replace members.
        capabilities: List(&Word(PlatformCapability::VARIANTS)) => capabilities_value(etcd.capabilities());
        /// How the etcd members are deployed.
        layout: Word(LAYOUTS) => etcd.layout();
    }

    HOST = fn host_value(host: &Host) {
        /// The host's `address`.
        address: Str => host.address.as_ref();
        /// The host's `zone`.
        zone: Str => host.zone.as_ref();
        /// The host's `control_plane`.
        control_plane: Bool => host.control_plane;
    }
}

pub(super) fn capabilities_value(capabilities: &[PlatformCapability]) -> Value {
    list(capabilities.iter().map(|capability| capability.label()))
}
