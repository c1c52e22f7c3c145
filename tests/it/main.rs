//! The server over HTTP and the command line, in one process: store in memory, modelled patient.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod api;
mod app;
mod auth;
mod builtin;
mod child;
mod cli;
mod config_files;
mod crowd;
mod deletions;
mod deploy;
mod documents;
mod explained;
mod notices;
mod pages;
mod question;
mod releases;
mod reload;
mod roles;
mod schemas;
mod senders;
mod serve;
mod store;
mod stream;
mod trial;
mod webhook;
