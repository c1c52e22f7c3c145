//! Decides whether a repair may start. Every rule that holds one back belongs here.
//!
//! | A rule about | Belongs in |
//! |---|---|
//! | Any repair: a pause, the grace period, backoff | [`decision`], which also fixes the order of the guards |
//! | What a playbook destroys, or its repair component | [`guard`] for the decision, [`guards`] for the evidence |
//! | Whether a run needs approval, or is turned off | [`policy`] |
//! | Other runs: locks, concurrency, the disruption budget | [`queue`] |
//! | What the cluster's platform can do | [`suitability`] |
//! | Which cluster an alert is from | `alert_origin` |
//!
//! Once a run has started, only the executor's gates and the checks in [`crate::safety`] stop a step.

pub(super) mod alert_origin;
pub mod coverage;
pub mod decision;
pub mod guard;
pub mod guard_report;
pub mod guards;
mod hindsight;
pub mod policy;
pub mod queue;
pub mod suitability;
