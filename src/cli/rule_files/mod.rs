//! The subcommands that work on rule files, without a server.

pub(super) mod check;
pub(super) mod explain;
pub(super) mod rbac;
pub(super) mod rules;
pub(super) mod schema;
