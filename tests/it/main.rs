//! Tests of the server and the command line in one process, with a memory store and a modelled cluster.

mod api;
mod cli;
mod concurrency;
mod config;
mod docs;
mod harness;
mod intake;
mod notices;
mod outputs;
mod period;
mod releases;
mod serve;
mod ui;
#[path = "../support/upgrade_rules.rs"]
mod upgrade_rules;
