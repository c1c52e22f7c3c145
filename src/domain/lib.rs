//! quorate's decision logic, as pure functions: no async code, clock, environment, files, network or randomness.
//!
//! The time and all observations come in as arguments. Records and effects go out as values.
//!
//! | Module | Contents |
//! |---|---|
//! | [`base`] | Ids and time |
//! | [`alert`] | Alerts, labels and matchers |
//! | [`inventory`] | The validated configuration of each cluster |
//! | [`maintenance`] | Maintenance windows |
//! | [`rules`] | Responses, playbooks, scenarios and their expression language |
//! | [`incident`] | Correlation, grace periods, backoff and decisions |
//! | [`etcd`] | Probe results, verdicts and data loss for etcd |
//! | [`api_server`], [`node`] | Probe results and verdicts for Kubernetes |
//! | [`host`] | Host services other than etcd |
//! | [`run`] | A run's plan, records and state, and its next steps |
//! | [`safety`] | The safety checks that the engine enforces for every playbook |
//! | [`journal`] | Record formats, and the state that a cluster's records produce |
//! | [`cell`] | One cluster's state machine, which uses all of the above |
#![deny(clippy::disallowed_methods, clippy::disallowed_types, clippy::wildcard_enum_match_arm)]

pub mod alert;
pub mod api_server;
pub mod base;
pub mod cell;
pub mod etcd;
pub mod host;
pub mod incident;
pub mod inventory;
pub mod journal;
pub mod maintenance;
pub mod node;
pub mod rules;
pub mod run;
pub mod safety;
#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "tests read their seed from the environment")]
#[path = "../../tests/support/seed.rs"]
mod test_seed;
