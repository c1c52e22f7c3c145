//! quorate on real components: etcd, Prometheus and Alertmanager as real processes on loopback.
//!
//! Does not install anything (`tests/run` does). `harness` starts and ends the processes; `parts`
//! holds the facts about them that everything else relies on.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]
#![expect(clippy::print_stderr, reason = "what a failed test kept on disk has to be found")]
#![expect(clippy::float_cmp, reason = "what counters hold are whole numbers")]

mod assumptions;
mod benchmarks;
mod crash;
mod fencing;
mod harness;
mod kubernetes;
mod membership;
mod monitoring;
mod operations;
mod platforms;
mod rebuild;
mod steps;
#[path = "../support/seed.rs"]
mod test_seed;
mod verdicts;
