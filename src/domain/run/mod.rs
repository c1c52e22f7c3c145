//! Playbook runs: their journal records, their state and the choice of the next step.
//!
//! # Design
//!
//! A run's entire state is built from its journal by [`apply::apply`], and [`next::next_work`] reads only that state.
//! Live and recovered runs therefore share all their code. A crash leaves a prefix of the journal, which is itself a
//! valid run. There is no separate recovery path, because such code is rarely exercised.
//!
//! | Module | Contents |
//! |---|---|
//! | [`path`] | The position of a step in a run |
//! | [`plan`] | The resolved playbook, stored with the run |
//! | `scope` | The run's locks, and the nodes that it may disrupt |
//! | `change` | What a step does to Kubernetes objects |
//! | [`event`] | The journal records |
//! | [`state`] | The state built from the records |
//! | [`apply`] | Validating and applying a record |
//! | [`mod@todo`], [`mod@next`] | The work that can be done now |
//! | [`resume`] | The steps that `quorate resume` retries |
//! | [`summary`] | The compact form of a finished run |
//! | [`forecast`] | The estimated duration after approval |
//! | `transcript` | The output of a diagnostic, as text |
//! | [`values`] | The run's variables in expressions |

pub mod alert;
pub mod apply;
pub mod change;
pub mod event;
mod facts;
pub mod forecast;
mod legal;
pub mod listing;
pub mod next;
pub mod parking;
pub mod path;
pub mod plan;
pub mod reasons;
pub mod resume;
pub mod scope;
pub mod state;
pub(crate) mod stop;
pub mod summary;
pub mod todo;
pub mod values;
mod walk;

#[cfg(test)]
mod tests;

pub(crate) use self::facts::transcript;
use self::walk::forward;
pub(super) use self::walk::lists;
