//! Parses the input as a matcher list, and applies it to an alert.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_domain::alert::labels::{Labels, Matchers};
use quorate_fuzz::{rule_strings, write_seeds};

/// The RE2 syntax that is translated for the `regex` crate, which the shipped rules hardly use.
const RE2_SEED: &str = r#"{"é"!~"\Qa.\E\w\b\<[^][:digit:]&~[]+", job!="\n\"\\",}"#;

fn seeds() -> Vec<String> {
    let shipped = rule_strings().into_iter().filter(|text| Matchers::parse(text).is_ok());
    shipped.chain([RE2_SEED.to_owned()]).collect()
}

fuzz_target!(init: write_seeds(seeds), |data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    match Matchers::parse(&text) {
        Ok(matchers) => {
            matchers.matches(&Labels::new(matchers.names().map(|name| (name, "etcdNoLeader é"))));
        }
        Err(error) => assert!(text.is_char_boundary(error.at), "{error:?}"),
    }
});
