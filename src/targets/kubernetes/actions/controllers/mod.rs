//! Pauses other controllers, so that they do not interfere with a repair.

mod check_status;
pub(in crate::kubernetes) mod gitops;
pub(super) mod health_checks;
mod hold;
pub(super) mod kured;
mod lease;
pub(super) mod machine;
pub(super) mod machine_check;
pub(in crate::kubernetes) mod marks;
mod node_check;
pub(super) mod remediation;
mod upgrade;
