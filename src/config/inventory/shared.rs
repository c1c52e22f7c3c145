//! State that all cluster entries share while they are read.

use std::{collections::BTreeSet, path::Path, sync::Mutex, time::Duration};

use quorate_domain::base::id::ClusterName;

use crate::config::{
    defaults::ClusterDefaults, lints::local_checks::CertificateCache, values::dns::DnsResolver,
};

/// The clusters that lack a file, such as a kubeconfig or a key. Cluster files are read by several threads.
pub(in crate::config) type UnusableClusters = Mutex<BTreeSet<ClusterName>>;

/// The settings and caches needed to read any cluster entry.
pub(in crate::config) struct ClusterReadContext<'s> {
    /// The directory of the main configuration file. Relative paths in a cluster file start at its own.
    pub(in crate::config) config_dir: &'s Path,
    /// The global `control_targets`. `None` when a cluster file is checked without its configuration.
    pub(in crate::config) control_targets: Option<&'s [String]>,
    pub(in crate::config) probe_timeout: Duration,
    pub(in crate::config) names: &'s DnsResolver,
    pub(in crate::config) certificates: &'s CertificateCache,
    /// The path of quorate's own store, with symlinks resolved.
    pub(in crate::config) store: &'s Path,
    /// The parent of the default backup directories of clusters with only `etcd.endpoints`.
    pub(in crate::config) backups_root: &'s Path,
    /// True if the configuration has only one cluster, whose entry may then omit `match`.
    pub(in crate::config) alone: bool,
    pub(in crate::config) defaults: Option<&'s ClusterDefaults<'s>>,
    /// If set, a cluster's missing or unusable files are warnings, and its name is added here.
    pub(in crate::config) unusable: Option<&'s UnusableClusters>,
    /// The texts of an earlier load, to be read instead of the files when a replica restarts itself.
    pub(in crate::config) retained: Option<&'s crate::config::RetainedConfig>,
}
