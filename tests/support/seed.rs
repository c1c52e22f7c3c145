//! The seed of randomised tests, shared by the unit tests and the lab.

/// `QUORATE_TEST_SEED`, which `tests/run` derives from the commit, or a fixed default.
pub(crate) fn seed() -> u64 {
    let text = std::env::var("QUORATE_TEST_SEED");
    text.map_or(1, |text| text.parse::<u32>().expect("QUORATE_TEST_SEED is a 32-bit number")).into()
}
