//! A member's ports and connections, as its host sees them.

pub(super) mod clients;
pub(super) mod close;
pub(super) mod port;
