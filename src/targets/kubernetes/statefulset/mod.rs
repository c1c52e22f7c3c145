//! Probes and actions for an etcd that runs as a `StatefulSet`.
//!
//! # Design
//!
//! A member's files are reached through a helper pod on its volume, which runs the same agent as a host. Snapshots,
//! copies and restores therefore work as on hosts, and no `PersistentVolumeClaim` is ever deleted.
//!
//! A `StatefulSet` cannot stop a single pod, but it can run any range of ordinals (`spec.ordinals.start`, Kubernetes
//! 1.27). The survivor therefore keeps its ordinal: the range shrinks to it from both ends, then grows again. Copying
//! its data to ordinal 0 would need two volumes in one pod, and they may be in different zones. Binding its volume to
//! another claim would need permission to change volumes, and a failed step would lose the data under the `Delete`
//! reclaim policy.
//!
//! The repair of a single member does not scale the set at all; see the `in_place` module.

pub(crate) mod actions;
mod entry_point;
pub(crate) mod fit;
mod hold;
mod in_place;
pub(crate) mod lease;
pub(crate) mod look;
pub(crate) mod patience;
mod set;
pub(crate) mod status;
mod template;
pub(crate) mod volume;

pub(super) use self::set::{array_items, statefulset_api_path, why_not_running};
