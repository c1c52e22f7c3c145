//! Responses to the user's own alerts.

mod confirmation;
mod labels;
mod runs;

use crate::harness::{Setup, TestBed, as_shipped};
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
fn files(rules: &str) -> Vec<(String, String)> {
    [as_shipped(), vec![("own.yaml".into(), rules.into())]].concat()
}

/// Starts an engine whose query confirms the alert.
async fn start(target: FakeTarget, mode: Mode, rules: &str) -> TestBed {
    let bed = TestBed::seen(target, Setup { rules: Some(files(rules)), ..Setup::new(mode) }).await;
    set_result(&bed, Ok(2.0));
    bed
}

fn set_result(bed: &TestBed, result: Result<f64, &'static str>) {
    bed.target.script_query(ScriptedQuery {
        name: "free".into(),
        containing: String::new(),
        result,
    });
}

async fn alert(bed: &TestBed, path: &str, firing: bool) {
    bed.alert("DiskFull", &[("instance", "h-m1:9100"), ("path", path)], firing).await;
}
