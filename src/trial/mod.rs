//! Tests rules without touching a real cluster.
//!
//! [`run_scenario`] and [`simulate`] run the production engine with an in-memory store, a virtual clock and the cluster model
//! in [`quorate_sim`]. Their decisions are those that a server would make for the same readings. They cannot show
//! whether a step works on real hosts. [`Backtest`] needs no model: it re-evaluates responses against the journal.
//! The module `history` replays the alerts that Prometheus has recorded.

mod arguments;
mod backtest;
mod coverage;
pub(crate) mod history;
mod judge;
mod play;
mod simulate;
mod stage;

pub use self::{
    backtest::{Backtest, DivergentDecision},
    coverage::{Coverage, RuleElementKind},
    judge::UnmetExpectation,
    play::{ScenarioResult, run_scenario},
    simulate::{AssumedCondition, SimulationResult, simulate},
    stage::{IncidentTimelineLine, TrialError, inventory},
};
pub(crate) use self::{
    play::{configured_cluster, run_scenario_until},
    simulate::clusters_from_labels,
};
