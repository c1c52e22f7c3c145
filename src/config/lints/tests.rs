//! One small file for each thing that is hardly meant.

use super::{Rule, check};
use crate::{
    domain::rules::{self, diagnostic::Diagnostic},
    targets::catalogue::catalogue,
};

const PLAYBOOK: &str = "apiVersion: quorate/v1
kind: Playbook
metadata: {name: look}
spec:
  params: {note: {type: string, default: a}}
  steps:
    - {name: tell, record: {note: '${params.note}'}}
";

const RESPONSE: &str = r#"apiVersion: quorate/v1
kind: Response
metadata: {name: one}
spec:
  about: etcd
  signals:
    first: '{alertname="A", severity="critical"}'
    second: '{alertname="B"}'
  when: 'signals.first.firing > 0'
  memory: 10m
  grace: {for: 60s, samples: 6, max_gap: 15s}
  confirm: 'etcd.verdict == "lost"'
  ladder: [{playbook: look}]
"#;

fn found(texts: &[&str], alerts: Option<&str>) -> Vec<Diagnostic> {
    let files: Vec<_> =
        (0..).zip(texts).map(|(n, text)| (format!("{n}"), (*text).to_owned())).collect();
    let ((rules, found), alerts) = (rules::load(&files, &catalogue()), alerts.map(Rule::all_of));
    let more = files.iter().flat_map(|(name, text)| check(name, text, &rules, alerts.as_deref()));
    found.into_iter().chain(more).collect()
}

#[track_caller]
fn assert_found(texts: &[&str], alerts: Option<&str>, wanted: &[(&str, usize)]) {
    let found = found(texts, alerts);
    assert_eq!(
        found.iter().map(|one| (one.id, one.line)).collect::<Vec<_>>(),
        wanted,
        "{found:#?}"
    );
}

#[test]
fn what_does_nothing_is_told() {
    assert_found(&[PLAYBOOK, RESPONSE], None, &[]);
    assert_found(&[&PLAYBOOK.replace("${params.note}", "params.notes")], None, &[("Q222", 5)]);
    assert_found(
        &[PLAYBOOK, &RESPONSE.replace("look}", "look, when: false}")],
        None,
        &[("Q308", 13)],
    );
}

#[test]
fn signals_are_held_against_the_rules_of_prometheus() {
    let with = |first: &str, second: &str, wanted| {
        let alerts = format!(
            "groups: [{{name: g, rules: [{{alert: A, {first}}}, {{alert: B, {second}}}]}}]"
        );
        assert_found(&[PLAYBOOK, RESPONSE], Some(&alerts), wanted);
    };
    with("labels: {severity: '{{ $x }}'}", "for: 10m", &[]);
    with("labels: {severity: warning}", "for: 11m", &[("Q309", 7), ("Q310", 8)]);
    assert_found(&[PLAYBOOK, RESPONSE], Some("groups: []"), &[("Q309", 7), ("Q309", 8)]);
}

#[test]
fn responses_do_not_inhibit_each_other() {
    let of = |own: &str, other: &str| {
        format!("{}  inhibits: [{other}]\n", RESPONSE.replace("name: one", &format!("name: {own}")))
    };
    assert_found(&[PLAYBOOK, RESPONSE, &of("a", "b"), &of("b", "one")], None, &[]);
    assert_found(
        &[PLAYBOOK, &of("a", "b"), &of("b", "c"), &of("c", "a")],
        None,
        &[("Q307", 14); 3],
    );
}

#[test]
fn a_file_that_is_no_yaml_is_one_problem_and_its_cure_is_named() {
    for (from, to, cure) in [
        ("  steps:", "\tsteps:", "only spaces"),
        ("  steps:", " steps:", "number of spaces"),
        ("default: a", r#"default: "10\.0""#, "single quotes"),
        (
            "record: {note: '${params.note}'}",
            "etcd.assess: {}, retry: {attempts: 2, true: [timeout]}",
            "YAML 1.1",
        ),
    ] {
        let found = found(&[&PLAYBOOK.replace(from, to), RESPONSE], None);
        assert!(found.len() == 1 && found[0].to_string().contains(cure), "{found:#?}");
    }
    for map in [r#"{alertname="B"}"#, "{match: {alertname: B}}"] {
        let found = found(&[PLAYBOOK, &RESPONSE.replace(r#"'{alertname="B"}'"#, map)], None);
        assert!(found.len() == 1 && found[0].to_string().contains("in quotes"), "{found:#?}");
    }
}

#[test]
fn a_cluster_without_an_alertmanager_is_told_what_it_lacks() {
    let ids = |text| {
        check("a", text, &rules::Rules::default(), None)
            .iter()
            .map(|one| one.id)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        ids("clusters: [{name: a, etcd: {}}, {name: b, etcd: {}, alertmanager: {}}, c.d]"),
        ["Q418"]
    );
    assert_eq!(ids("{name: a, etcd: {}}"), ["Q418"]);
}
