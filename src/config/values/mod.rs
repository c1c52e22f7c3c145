//! Reads and resolves single configuration values.

pub(super) mod dns;
pub(super) mod field;
pub(super) mod forms;
pub(super) mod resolve_path;
