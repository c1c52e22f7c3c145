//! Tests of quorate on real components, such as etcd, Prometheus, Alertmanager and Kubernetes.
//!
//! `tests/run` installs the components, and `harness` starts and stops them.
#![expect(clippy::float_cmp, reason = "what counters hold are whole numbers")]

mod assumptions;
mod benchmarks;
mod campaign;
mod crash;
mod deployment;
mod fencing;
mod harness;
mod init;
mod kubernetes;
mod membership;
mod monitoring;
mod operations;
mod platforms;
mod power;
mod rebuild;
mod replicas;
mod setups;
mod steps;
#[path = "../support/seed.rs"]
mod test_seed;
#[path = "../support/upgrade_rules.rs"]
mod upgrade_rules;
mod upkeep;
mod verdicts;
mod web;
