//! Actions that examine a cluster and its members' data.

pub(super) mod assess;
pub(super) mod compare;
pub(super) mod corruption;
pub(super) mod diagnose;
pub(super) mod divergence;
pub(super) mod key_usage;
pub(super) mod space;
