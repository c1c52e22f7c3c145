//! Deterministic simulation of one quorate server and its clusters, in virtual time.
//!
//! The simulation calls [`Cell::step`](quorate_domain::cell::Cell::step) as the engine does, but without a runtime,
//! disk or threads. Commits, effects, operators, alerts and machine faults are events in one queue. A [`Script`] lists
//! the faults in advance, and everything else is derived from its seed, so a script always gives the same result.
//! Invariants are checked after every commit and before every action. At the end, every incident and run must have
//! finished or be waiting for a valid reason.

mod deliver;
mod dice;
mod draw;
mod driver;
mod effects;
mod faults;
mod intake;
mod laws;
mod life;
mod people;
mod process;
mod report;
mod rest;
pub(crate) mod script;
mod shrink;
mod tests;

pub(crate) use self::{
    driver::run_simulation,
    faults::Fault,
    report::{InjectedEngineBug, Report},
    script::Script,
    shrink::shrink,
};
