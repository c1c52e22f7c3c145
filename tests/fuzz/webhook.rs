//! Parses the input as the body of a webhook, or of a post from Prometheus.
#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_domain::{alert::labels::Labels, base::time::Time};
use quorate_fuzz::{read_files, write_seeds};
use quorate_http::parse_recorded_body;
use serde_json::Value as Json;

/// A body with surrogates and a number that overflows.
const UNDECODABLE_SEED: &str = r#"[{"labels": {"a": "\ud83d", "b": 1e999, "c": "\ud83e\udd80"}}]"#;

fn seeds() -> Vec<String> {
    let webhooks = read_files("tests/fixtures/alertmanager", "json");
    let bodies = webhooks.iter().filter_map(|body| serde_json::from_str::<Json>(body).ok());
    let lists: Vec<String> = bodies.map(|body| body["alerts"].to_string()).collect();
    [webhooks, lists, vec![UNDECODABLE_SEED.to_owned()]].concat()
}

fuzz_target!(init: write_seeds(seeds), |data: &[u8]| {
    match parse_recorded_body(data, Time(1_795_000_000_000)) {
        // An accepted alert is journalled, so it must read back unchanged.
        Ok(alerts) => {
            for alert in alerts {
                let fields = (alert.labels, alert.starts_at, alert.ends_at);
                let json = serde_json::to_string(&fields).unwrap();
                let stored: (Labels, Time, Option<Time>) = serde_json::from_str(&json).unwrap();
                assert_eq!(stored, fields);
            }
        }
        Err(refusal) => assert!(!refusal.message().is_empty()),
    }
});
