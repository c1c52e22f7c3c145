//! Diagnostics of responses, alone and with playbooks.

use std::time::Duration;

use super::{assert_load_problems, catalogue, playbooks::playbook_with_steps};
use crate::{
    alert::labels::Labels,
    inventory::Mode,
    rules::{Rules, load, response::Role},
};

const VALID_RESPONSE: &str = r#"apiVersion: quorate/v1
kind: Response
metadata: {name: r, description: For tests.}
spec:
  subject: [cluster, node]
  signals:
    quorum: ['{alertname="A", pod=""}', '{alertname="B"}']
  when: 'signals.quorum.firing > 0'
  grace: {for: 60s, samples: 6, max_gap: 15s}
  confirm: 'etcd.verdict == "lost"'
  ladder:
    - {playbook: p, after: 3m, when: 'cluster.mode == "auto"', with: {m: "${subject.node}"}}
  about: node
"#;

/// Checks the diagnostics of `VALID_RESPONSE` with `from` replaced by `to`, loaded together with the playbook `p`.
#[track_caller]
fn assert_replacement_problems(from: &str, to: &str, expected: &[(&str, usize, usize)]) {
    assert!(VALID_RESPONSE.contains(from), "{from}");
    let playbook = playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    assert_load_problems(&format!("{}---\n{playbook}", VALID_RESPONSE.replace(from, to)), expected);
}

/// Checks the diagnostics of `VALID_RESPONSE` with `added` inserted at line 10, before `confirm`.
#[track_caller]
fn assert_added_line_problems(added: &str, expected: &[(&str, usize, usize)]) {
    assert_replacement_problems("  confirm", &format!("  {added}\n  confirm"), expected);
}

#[test]
fn valid_response_gets_defaults() {
    let playbook = playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    let rules = assert_load_problems(&format!("{VALID_RESPONSE}---\n{playbook}"), &[]);
    let response = &rules.responses["r"];
    assert_eq!(response.guards.backoff.max, Duration::from_hours(1));
    assert_eq!((response.guards.attempts.max, response.guards.cooldown.as_secs()), (3, 300));
    assert_eq!(response.stale_after, Duration::from_mins(485));
    assert_eq!(response.approval.role, Role::Approver);
    assert_eq!(response.approval.timeout.as_secs(), 900);
    assert_eq!(response.ladder[0].after.as_secs(), 180);
    let of = |labels: &[(&str, &str)]| {
        let labels = Labels::new(labels.iter().copied());
        response.matching_signals(&labels).map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(of(&[("alertname", "B"), ("pod", "x")]), ["quorum"]);
    assert!(of(&[("alertname", "A"), ("pod", "x")]).is_empty());
}

#[test]
fn response_fields_are_validated() {
    assert_replacement_problems("alertname=\"A\"", "alertname=A", &[("Q110", 7, 26)]);
    assert_replacement_problems("quorum: [", "Quorum: [", &[("Q105", 7, 5), ("Q111", 8, 10)]);
    assert_replacement_problems(
        "'signals.quorum.firing > 0'",
        "'etcd.verdict == \"lost\"'",
        &[("Q111", 8, 10)],
    );
    assert_replacement_problems("== \"lost\"", "== \"dead\"", &[("Q111", 10, 29)]);
    assert_replacement_problems("[cluster, node]", "[node]", &[("Q107", 5, 12)]);
    assert_replacement_problems(
        "[cluster, node]",
        "[cluster, a-b]",
        &[("Q105", 5, 12), ("Q111", 12, 77)],
    );
    assert_replacement_problems("max_gap: 15s", "max_gap: 90s", &[("Q107", 9, 42)]);
    assert_replacement_problems("samples: 6", "samples: 1", &[("Q107", 9, 30)]);
    assert_replacement_problems("  about: node\n", "", &[("Q102", 5, 3)]);
    let unnamed =
        VALID_RESPONSE.replace("  subject: [cluster, node]\n", "").replace(".node", ".cluster");
    assert_load_problems(&unnamed, &[("Q102", 5, 3)]);
    assert_replacement_problems("about: node", "about: nodes", &[("Q104", 13, 10)]);
    assert_replacement_problems(
        "[cluster, node]",
        "[cluster]",
        &[("Q107", 5, 12), ("Q111", 12, 77)],
    );
    assert_added_line_problems("gards: {}", &[("Q101", 10, 3)]);
    assert_added_line_problems("guards: {max_unhealthy_nodes: 40}", &[]);
    assert_added_line_problems("guards: {max_unhealthy_nodes: {cluster: 40%, zone: 2}}", &[]);
    assert_added_line_problems("guards: {max_unhealthy_nodes: {zones: 2}}", &[("Q101", 10, 34)]);
    assert_added_line_problems("guards: {max_unhealthy_nodes: -1}", &[("Q107", 10, 33)]);
    assert_added_line_problems("guards: {max_unhealthy_nodes: 140%}", &[("Q106", 10, 33)]);
    let backoff = "guards: {backoff: {initial: 2h, max: 1h, factor: 0.5}}";
    assert_added_line_problems(backoff, &[("Q107", 10, 40), ("Q107", 10, 52)]);
    let quarantine = "quarantine: {until: 'true', at_least: 2m, at_most: 1m}\n  inhibits: [r]";
    assert_added_line_problems(quarantine, &[("Q107", 10, 54)]);
}

#[test]
fn response_references_are_validated() {
    let m = "m: \"${subject.node}\"";
    assert_replacement_problems("playbook: p,", "playbook: pp,", &[("Q301", 12, 18)]);
    assert_replacement_problems(m, "", &[("Q304", 12, 18)]);
    assert_replacement_problems(m, "m: m1, k: 1", &[("Q304", 12, 81)]);
    assert_replacement_problems(m, "m: m1, n: x", &[("Q304", 12, 81)]);
    assert_replacement_problems(m, "m: '${signals.quorum.firing}'", &[("Q304", 12, 74)]);
    assert_added_line_problems("silenced_by: {A: 'true', B: 'size(etcd.alarms) > 0'}", &[]);
    assert_added_line_problems("silenced_by: {C: 'true'}", &[("Q105", 10, 17)]);
    assert_added_line_problems("inhibits: [rr]", &[("Q302", 10, 14)]);
    assert_added_line_problems("quarantine: {until: 'true', at_most: 1m}", &[("Q305", 10, 3)]);
}

#[test]
fn auto_rung_must_destroy_nothing() {
    assert_replacement_problems("after: 3m", "after: 3m, mode: observe", &[("Q104", 12, 38)]);
    let playbook = playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    let response = VALID_RESPONSE.replace("after: 3m", "after: 3m, mode: auto");
    let rules = assert_load_problems(&format!("{response}---\n{playbook}"), &[]);
    assert_eq!(rules.responses["r"].ladder[0].mode, Some(Mode::Auto));
    let harmful = playbook.replace("destroys: nothing", "destroys: member\n  verify: 'true'");
    assert_load_problems(&format!("{response}---\n{harmful}"), &[("Q306", 12, 38)]);
}

#[test]
fn an_empty_ladder_is_allowed() {
    let (head, _) = VALID_RESPONSE.split_once("  ladder:").unwrap();
    assert_load_problems(&format!("{head}  about: etcd\n  ladder: []\n"), &[]);
}

/// Loads a response whose rung has these keys, a playbook with this step, and an override with these keys, if any.
/// Returns the rules, and each problem as its code and message.
fn load_diagnostic(rung: &str, step: &str, change: &str) -> (Rules, Vec<String>) {
    let response = VALID_RESPONSE.replace("after: 3m", rung);
    let mut documents = vec![response, playbook_with_steps(&format!("    - {step}\n"))];
    documents.extend((!change.is_empty()).then(|| {
        format!("apiVersion: quorate/v1\nkind: Override\nmetadata: {{name: o}}\nspec: {{response: r, {change}}}\n")
    }));
    let (rules, found) = load(&[("a.yaml".to_owned(), documents.join("---\n"))], &catalogue());
    (rules, found.iter().map(|one| format!("{} {}", one.id, one.message)).collect())
}

const READING_STEP: &str = "{name: s, etcd.look: {}}";

#[test]
fn diagnostic_must_only_read() {
    for (step, fault) in [
        ("{name: s, etcd.add: {member: m1}}", "makes changes with etcd.add"),
        (
            "{name: each, foreach: {in: 'etcd.voters', as: v, do: [{name: s, etcd.add: {member: m1}}]}}",
            "makes changes with etcd.add",
        ),
        ("{name: s, approve: {show: [evidence]}}", "requests approval"),
        (
            "{name: s, etcd.look: {}, finally: [{etcd.add: {member: m1}}]}",
            "has `undo` or `finally`",
        ),
    ] {
        let (_, found) = load_diagnostic("diagnostic: true", step, "");
        let expected = format!("Q314 p cannot be a diagnostic: its step `s` {fault}");
        assert!(found.contains(&expected), "{found:?}");
    }
    assert!(load_diagnostic("diagnostic: true", READING_STEP, "").1.is_empty());
}

#[test]
fn diagnostic_must_destroy_nothing() {
    let response = VALID_RESPONSE.replace("after: 3m", "diagnostic: true");
    let playbook = playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    let harmful = playbook.replace("destroys: nothing", "destroys: member\n  verify: 'true'");
    assert_load_problems(&format!("{response}---\n{harmful}"), &[("Q314", 12, 18)]);
}

#[test]
fn unsuitable_optional_diagnostic_is_dropped() {
    let step = "{name: s, etcd.add: {member: m1}}";
    let (rules, found) = load_diagnostic("diagnostic: true, optional: true", step, "");
    assert!(
        found.len() == 1 && found[0].starts_with("Q308 this optional rung is skipped"),
        "{found:?}"
    );
    assert!(rules.responses["r"].ladder.is_empty());
}

#[test]
fn diagnostic_playbook_must_be_unique() {
    let twice = "diagnostic: true, with: {m: m1}}\n    - {playbook: p, diagnostic: true";
    let (_, found) = load_diagnostic(twice, READING_STEP, "");
    assert_eq!(found, ["Q314 p is already a diagnostic rung, and runs only once per incident"]);
}

#[test]
fn diagnostic_cannot_request_approval() {
    assert_replacement_problems(
        "after: 3m",
        "diagnostic: true, mode: propose",
        &[("Q314", 12, 45)],
    );
    let (_, found) =
        load_diagnostic("diagnostic: true", READING_STEP, "playbook: p, mode: propose");
    assert_eq!(found, ["Q314 a diagnostic rung never requests approval"]);
}

#[test]
fn override_must_name_a_diagnostic() {
    for (change, mode) in [
        ("mode: propose", Mode::Auto),
        ("mode: observe", Mode::Auto),
        ("playbook: p, mode: observe", Mode::Observe),
    ] {
        let (rules, found) = load_diagnostic("diagnostic: true", READING_STEP, change);
        assert!(found.is_empty(), "{found:?}");
        assert_eq!(rules.responses["r"].ladder[0].mode, Some(mode), "{change}");
    }
}

#[test]
fn override_sets_the_timeout_of_a_run() {
    let (rules, found) = load_diagnostic("after: 3m", READING_STEP, "timeout: 3h");
    assert_eq!((found, rules.playbooks["p"].timeout.as_secs()), (Vec::new(), 3 * 3600));
}
