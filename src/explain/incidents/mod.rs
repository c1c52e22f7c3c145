//! Views of incidents, their causes and their losses.

mod chain;
pub(super) mod diagnostic;
pub(super) mod incident;
pub(super) mod loss;
pub(super) mod outage;
