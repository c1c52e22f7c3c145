//! The seeds that run as tests.

use std::env;

use super::run_seed;
use crate::harness::SeededRng;

/// A whole campaign runs the seeds from 1 to this number.
pub(super) const CAMPAIGN_SEEDS: u64 = 100;

/// Declares a test for each `name: seed`.
macro_rules! seed_tests {
    ($($name:ident: $seed:literal,)*) => {$(
        #[test]
        #[ignore = "tier: full"]
        fn $name() {
            run_seed(concat!("campaign::seeds::", stringify!($name)), $seed);
        }
    )*};
}

seed_tests! {
    five_members_lose_three_machines: 3,
    power_loss_during_partition: 14,
    lagging_survivor_loses_power: 26,
}

// Seeds that once failed. Name each after the fault that it found.
seed_tests! {
    last_member_dies_during_start: 8,
    survivor_dies_during_start: 32,
    hidden_member_dies_during_start: 60,
    members_return_after_resumed_rebuild: 77,
}

/// Runs the seed in `QUORATE_CAMPAIGN_SEED`, which `tests/campaign` sets. By default, the test run's seed selects one.
#[test]
#[ignore = "tier: all"]
fn selected_seed() {
    let seed = match env::var("QUORATE_CAMPAIGN_SEED") {
        Ok(text) => text.parse().expect("QUORATE_CAMPAIGN_SEED is a number"),
        Err(_) => SeededRng::sample_run_seed() % CAMPAIGN_SEEDS + 1,
    };
    run_seed("campaign::seeds::selected_seed", seed);
}
