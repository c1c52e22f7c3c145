//! The seeds that run as tests.

use std::env;

use super::{plan::Plan, run_plan};
use crate::harness::SeededRng;

/// A whole campaign runs the seeds from 1 to this number.
pub(super) const CAMPAIGN_SEEDS: u64 = 100;

/// Declares a test for each `name: plan`.
macro_rules! seed_tests {
    ($($name:ident: $plan:expr,)*) => {$(
        #[test]
        #[ignore = "tier: full"]
        fn $name() {
            run_plan(concat!("campaign::seeds::", stringify!($name)), &$plan);
        }
    )*};
}

seed_tests! {
    five_members_lose_three_machines: Plan::from_seed(3),
    power_loss_during_partition: Plan::from_seed(14),
    lagging_survivor_loses_power: Plan::from_seed(26),
}

// Seeds that once failed. Name each after the fault that it found.
seed_tests! {
    last_member_dies_during_start: Plan::from_seed(8),
    survivor_dies_during_start: Plan::from_seed(32),
    hidden_member_dies_during_start: Plan::from_seed(60),
    members_return_after_resumed_rebuild: Plan::from_seed(77).with_monitoring(),
}

/// Runs the seed in `QUORATE_CAMPAIGN_SEED`, which `tests/campaign` sets. By default, the test run's seed selects one.
#[test]
#[ignore = "tier: all"]
fn selected_seed() {
    let seed = match env::var("QUORATE_CAMPAIGN_SEED") {
        Ok(text) => text.parse().expect("QUORATE_CAMPAIGN_SEED is a number"),
        Err(_) => SeededRng::sample_run_seed() % CAMPAIGN_SEEDS + 1,
    };
    run_plan("campaign::seeds::selected_seed", &Plan::from_seed(seed));
}
