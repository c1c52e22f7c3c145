//! Loads the input as a rule file, as `quorate check` and the playbook editor do.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use quorate_domain::rules::{action::Catalogue, load};
use quorate_fuzz::{rule_files, write_seeds};
use quorate_targets::dispatch::catalogue::catalogue;

static CATALOGUE: LazyLock<Catalogue> = LazyLock::new(catalogue);

fuzz_target!(init: write_seeds(rule_files), |data: &[u8]| {
    let text = String::from_utf8_lossy(data).into_owned();
    load(&[("fuzz.yaml".to_owned(), text)], &CATALOGUE);
});
