//! Reads the input as YAML, and locates each string in the file.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_domain::rules::yaml::{documents, locate};
use quorate_fuzz::{read_files, rule_files, scalars, write_seeds};

/// Anchors, merge keys and escapes, which the shipped rules hardly use.
const SYNTAX_SEED: &str =
    "a: &x {b: \"\\u00e9\\\n  c\"}\nd: {<<: [*x], ? e : 'f''g'}\n...\n--- !h |+\n é\n";

fn seeds() -> Vec<String> {
    [rule_files(), read_files("deploy/examples", "yaml"), vec![SYNTAX_SEED.to_owned()]].concat()
}

fuzz_target!(init: write_seeds(seeds), |data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    for document in documents(&text).0 {
        assert!(text.get(document.span.clone()).is_some(), "{:?}", document.span);
        for node in scalars(&document.root) {
            locate(&text, node, &(0..node.as_str().map_or(0, str::len)));
        }
    }
});
