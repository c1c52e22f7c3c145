//! Reads the input as messages to and from an agent. Requests are decoded, but never performed.
#![no_main]

use std::time::Duration;

use futures::executor::block_on;
use libfuzzer_sys::fuzz_target;
use quorate_domain::{
    inventory::sample,
    rules::action::{ErrorKind, Failure},
};
use quorate_fuzz::write_seeds;
use quorate_targets::remote::{
    briefing::LoadedAgentCluster,
    frame::{self, MAGIC, MessageFromAgent, MessageToAgent},
};
use serde_json::json;

fn with_length_prefix(body: &[u8]) -> Vec<u8> {
    let mut bytes = u32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    bytes.extend_from_slice(body);
    bytes
}

/// Each message alone, and all of them as one stream.
fn seeds() -> Vec<Vec<u8>> {
    let (cluster, limit) = (sample::cluster(["m1", "m2"]), Duration::from_secs(3));
    let messages = [
        json!({"Hello": {
            "version": "0.3.0", "machine": "m", "boot": "b", "addresses": ["10.0.0.1", "::1"],
            "now": "2026-01-01T00:00:00.000Z", "protocol": 2, "features": ["free"],
        }}),
        json!(MessageFromAgent::Answer(1, Ok(json!({"a": [1, 0.5, null]})))),
        json!(MessageFromAgent::Answer(2, Err(Failure::new(ErrorKind::Other, "failed")))),
        json!(MessageFromAgent::Progress(3, 4096)),
        json!(MessageFromAgent::Beat),
        json!({"Briefing": {
            "name": cluster.name, "etcd": cluster.etcd, "hosts": cluster.hosts,
            "probe_timeout": limit, "files": [{"path": "/ca.pem", "text": "x"}],
        }}),
        json!({"Ask": {"id": 1, "cluster": "c1", "question": "free", "with": {}, "limit": limit}}),
        json!(MessageToAgent::Cancel(1)),
    ];
    let mut seeds = messages.map(|message| message.to_string().into_bytes()).to_vec();
    let frames = seeds.iter().flat_map(|body| with_length_prefix(body));
    let stream: Vec<u8> = MAGIC.iter().copied().chain(frames).collect();
    seeds.push(stream);
    seeds
}

/// Reads a stream to its first error, as the server would and as the agent would.
async fn read_messages(stream: &[u8]) {
    let mut rest = stream;
    while let Ok(Some(_)) = frame::read::<MessageFromAgent>(&mut rest).await {}
    rest = stream;
    while let Ok(Some(message)) = frame::read::<MessageToAgent>(&mut rest).await {
        if let MessageToAgent::Briefing(briefing) = message {
            drop(LoadedAgentCluster::from_config(*briefing));
        }
    }
}

fuzz_target!(init: write_seeds(seeds), |data: &[u8]| {
    let mut rest = data;
    if block_on(frame::read_until_magic(&mut rest)).unwrap() {
        block_on(read_messages(rest));
    }
    // Most mutations invalidate a length prefix, so also read the input as the body of one message.
    block_on(read_messages(&with_length_prefix(data)));
});
