//! etcd as a stateful set: what Kubernetes says of its pods and volumes, and what is done to them.
//!
//! # Design
//!
//! A pod's files are reached by another pod on its volume, in which an agent answers as on any host: so snapshots,
//! copies and restores are those of hosts, and no claim is ever deleted.
//!
//! A set cannot stop one of its pods, but it runs any range of ordinals (`spec.ordinals.start`, Kubernetes 1.27). So
//! the survivor stays where it is, whatever its ordinal: the range shrinks to it from both ends, and grows again.
//! Copying its data to ordinal 0 would need two volumes in one pod, which may lie in two zones; binding its volume to
//! another claim would need the right to change volumes, and loses the data where a step fails under `Delete`.

pub(crate) mod actions;
mod entry_point;
pub(crate) mod fit;
mod hold;
pub(crate) mod lease;
pub(crate) mod look;
pub(crate) mod patience;
mod set;
pub(crate) mod status;
mod template;
pub(crate) mod volume;

pub(super) use self::set::path;
