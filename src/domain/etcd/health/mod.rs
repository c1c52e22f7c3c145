//! Health findings besides the quorum: alarms, warnings, diagnoses, version checks and preflight results.

pub mod alarm;
pub mod certificate;
#[doc(hidden)]
pub mod corruption;
#[doc(hidden)]
pub mod damage;
pub mod diagnosis;
#[doc(hidden)]
pub mod divergence;
pub mod preflight;
#[doc(hidden)]
pub mod storage;
pub mod versions;
pub mod warnings;
