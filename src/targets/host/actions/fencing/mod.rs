//! Actions that take a member down and keep it down. The `data` actions then move its data aside.

pub(super) mod kill;
pub(in crate::host) mod mask;
pub(super) mod stop;
