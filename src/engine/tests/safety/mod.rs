//! The safety checks hold for playbooks that do not ask for them.

mod deleted_steps;
mod refusals;

use crate::harness::Setup;
use quorate_domain::inventory::Mode;
use quorate_sim::{FakeTarget, State};

const FIVE: [&str; 5] = ["m1", "m2", "m3", "m4", "m5"];

fn five() -> FakeTarget {
    FakeTarget::new(FIVE).named("c1").revision(100)
}

fn setup_of_five(rules: Vec<(String, String)>) -> Setup {
    Setup { members: FIVE.into(), rules: Some(rules), ..Setup::new(Mode::Auto) }
}

/// Leaves two running survivors, of which a rebuild must fence one.
fn lose_three(target: &FakeTarget) {
    for member in &FIVE[2..] {
        target.set(member, State::Gone);
    }
}
