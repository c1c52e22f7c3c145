//! Findings that do not change the verdict: alarms, warnings, diagnoses and preflight results.

pub mod alarm;
pub mod certificate;
pub mod diagnosis;
pub mod preflight;
pub mod versions;
pub mod warnings;
