//! The engine on modelled targets, a memory store and a paused clock.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]
#![expect(clippy::print_stdout, reason = "a failed test prints its incidents and runs")]

mod concurrency;
mod crash;
mod decisions;
mod harness;
mod kubernetes;
mod membership;
mod own_alerts;
mod persistence;
mod playbooks;
mod power;
mod progress;
mod properties;
mod rebuild;
mod reload;
mod safety;
#[path = "../../../tests/support/seed.rs"]
mod test_seed;
mod upkeep;

// The simulations spend much of their time allocating.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
