//! quorate receives Prometheus alerts about etcd quorum and node readiness, confirms them with its own probes, and runs
//! a repair playbook or explains why it does not.
//!
//! `docs/development/architecture.md` describes the design and shows where the main features are.
//! `docs/reference/glossary.md` defines the terms.
//!
//! # Crates
//!
//! The folder `src/domain` is the package `quorate-domain`, and so on. This package re-exports them all.
//!
//! | Crate | Responsibility | Depends on |
//! |---|---|---|
//! | [`domain`] | Rules, verdicts, incidents and runs, without I/O | |
//! | [`store`] | The durable journal | domain |
//! | [`telemetry`] | Logs and metrics | domain |
//! | [`targets`] | Probes and actions for etcd, Kubernetes and hosts; the host agent | domain |
//! | [`sim`] | A model of the targets | domain, targets |
//! | [`engine`] | Alert intake, commits and effects | domain, store, telemetry, targets |
//! | [`explain`] | Views, advice and reports | domain, telemetry, engine |
//! | [`http`] | The webhook, the API, the web UI and authentication | domain, telemetry, engine, explain |
//! | [`notify`] | Notifications, from conditions to channels | all but sim |
//!
//! This package adds [`config`] (loading files), [`app`] (startup and shutdown), [`trial`] (scenarios and backtests)
//! and [`cli`].
//!
//! # The path of an alert
//!
//! 1. `http::routes::webhook` passes the alert to [`engine::alerts`], which commits it before the request is answered.
//! 2. The cluster's [`domain::cell::Cell`] opens an incident and asks for probes.
//! 3. [`targets::Target::assess`] probes the cluster, and [`domain::etcd::verdict::judge`] gives the verdict.
//! 4. After the grace period, [`domain::cell::admit::decision::decide`] applies the guards and gives a reason.
//! 5. [`domain::run::plan`] resolves the playbook, and [`domain::cell::executor`] executes it step by step.
//!
//! The cell only decides. The engine commits its records and then performs its effects. After a crash,
//! [`engine::Engine::start`] replays the records with the same code, and checks whether an unfinished step took effect
//! before it repeats anything.
//!
//! # Invariants
//!
//! 1. `domain` takes the time as an argument and performs no I/O.
//! 2. An alert is acknowledged only after it is durable. Otherwise the webhook answers 503.
//! 3. A run changes only through [`domain::run::apply::apply`]. A step is journalled before it acts, and its result
//!    before the next step starts.
//! 4. Every append names the process that owns the journal, so the store refuses a former owner.
//! 5. No two runs hold the same lock, so at most one at a time changes etcd or the control plane.
//! 6. An unknown reading never counts as healthy, and never satisfies a condition for an irreversible step.
//! 7. The journal is never stored in the cluster that it describes.
//! 8. After an irreversible step there is no rollback, only further steps and `finally` entries.
//! 9. Every queue, retry and loop has a named bound. Every skip has a reason that is counted.
//! 10. Text from a label, an annotation or a request body never reaches a shell.
//! 11. All problems of a file are reported together, and an invalid file never replaces a valid one.
//!
//! # Extending quorate
//!
//! - **An action:** follow the steps in `CONTRIBUTING.md`.
//! - **A verdict:** add a case to `domain/etcd/verdict/quorum.rs`, and a row to `tests/table.rs` beside it.
//! - **An input:** add a variant of [`domain::cell::input::Input`] and handle it in `domain/cell/draft.rs`. It comes
//!   from `engine/shell`, or answers a [`domain::cell::effect::Effect`], which both `engine/effects` and
//!   `sim/tests/lives/effects.rs` must perform.
//! - **A new kind of system to repair:** add a `domain` module with its evidence and verdict, an implementation of
//!   [`domain::cell::respond::fault::Component`], and a variant of [`domain::rules::response::RepairComponent`] that is listed
//!   in its `ALL`. The compiler finds the matches to extend. Search for `RepairComponent::` to find rules that apply to
//!   only one domain. New evidence needs an input and a method of [`targets::Target`], as in
//!   `domain/cell/observe/nodes.rs`, a model in `sim/target.rs`, and variables in
//!   `domain/rules/bindings`. Then run `docs/generate`.
pub mod app;
pub mod cli;
pub mod config;
mod editor;
pub mod trial;

pub use quorate_domain as domain;
pub use quorate_engine as engine;
pub use quorate_explain as explain;
pub use quorate_http as http;
pub use quorate_notify as notify;
pub use quorate_sim as sim;
pub use quorate_store as store;
pub use quorate_targets as targets;
pub use quorate_telemetry as telemetry;

/// Large fleets hold many small, long-lived allocations from many threads. glibc's allocator needs a fifth more
/// memory for them, and half as much time again for a probe.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
