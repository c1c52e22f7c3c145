//! What quorate concludes from its probes, and when it refuses to act.

mod bootstrap;
mod disk_space;
pub(crate) mod doctor;
mod hung_majority;
pub(crate) mod leaderless;
mod partition;
pub(crate) mod probe_errors;
mod refusals;
mod returning_members;
mod source_trust;
