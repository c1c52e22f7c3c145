//! Health findings besides the quorum: alarms, warnings, diagnoses, version checks and preflight results.

pub mod alarm;
pub mod certificate;
pub mod corruption;
pub mod damage;
pub mod diagnosis;
pub(crate) mod disk;
pub mod divergence;
pub mod preflight;
pub mod storage;
pub mod versions;
pub mod warnings;
