//! Responses to the user's own alerts.

mod annotations;
mod confirmation;
mod diagnostics;
mod labels;
mod problems;
mod runs;

use crate::harness::{EngineHarness, HarnessConfig, shipped_rules};
use quorate_domain::{inventory::Mode, rules::scenario::ScriptedQuery};
use quorate_sim::FakeTarget;

const RULES: &str = r#"
apiVersion: quorate/v1
kind: Response
metadata: {name: disk}
spec:
  about: host
  subject: [cluster, instance, path]
  signals: {disk: '{alertname="DiskFull"}'}
  when: 'signals.disk.firing > 0'
  queries: {free: 'free{path="${subject.path}"}'}
  confirm: 'queries.free < 5.0'
  grace: {for: 1m, samples: 3, max_gap: 20s}
  ladder: [{playbook: clean, with: {host: "${host}", path: "${subject.path}"}}]
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: clean, description: For a test.}
spec:
  destroys: nothing
  timeout: 3h
  params: {host: {type: host, required: true}, path: {type: string, required: true}}
  steps:
    - name: clean
      host.run: {host: "${params.host}", argv: [/bin/clean, "${params.path}"], changes: data}
      undo: [{http.request: {method: POST, url: "http://api/undo/${params.path}", changes: service}}]
"#;

/// The shipped rules and these.
fn shipped_rules_plus(rules: &str) -> Vec<(String, String)> {
    [shipped_rules(), vec![("own.yaml".into(), rules.into())]].concat()
}

/// Starts an engine whose query confirms the alert.
async fn start(target: FakeTarget, mode: Mode, rules: &str) -> EngineHarness {
    let bed = EngineHarness::start_probed(
        target,
        HarnessConfig { rules: Some(shipped_rules_plus(rules)), ..HarnessConfig::new(mode) },
    )
    .await;
    set_query_result(&bed, Ok(2.0));
    bed
}

fn set_query_result(bed: &EngineHarness, result: Result<f64, &'static str>) {
    bed.target.script_query(ScriptedQuery {
        name: "free".into(),
        containing: String::new(),
        result,
    });
}

async fn send_disk_alert(bed: &EngineHarness, path: &str, firing: bool) {
    bed.send_alert("DiskFull", &[("instance", "h-m1:9100"), ("path", path)], firing).await;
}
