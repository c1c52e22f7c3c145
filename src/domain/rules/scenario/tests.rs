//! Tests the diagnostics of scenarios, especially for expectations that could never fail.

use crate::rules::{load, tests::catalogue};

const RESPONSE_YAML: &str = "apiVersion: quorate/v1
kind: Response
metadata: {name: r}
spec:
  about: etcd
  signals: {s: '{alertname=\"A\"}'}
  when: 'signals.s.firing > 0'
  grace: {for: 60s, samples: 6, max_gap: 15s}
  confirm: 'etcd.verdict == \"lost\"'
  ladder: []
";

/// Loads a scenario with this event and expectation, and compares each problem's ID and highlighted text.
#[track_caller]
fn assert_scenario_problems(event: &str, expectation: &str, problems: &[(&str, &str)]) {
    assert_problems_on_cluster("{mode: propose}", event, expectation, problems);
}

#[track_caller]
fn assert_problems_on_cluster(
    cluster: &str,
    event: &str,
    expectation: &str,
    problems: &[(&str, &str)],
) {
    let text = format!(
        "apiVersion: quorate/v1\nkind: Scenario\nmetadata: {{name: s}}\nspec:\n  response: r\n  \
         cluster: {cluster}\n  timeline: [{event}]\n  expect: [{expectation}]\n"
    );
    let files =
        [("s.yaml".to_owned(), text.clone()), ("r.yaml".to_owned(), RESPONSE_YAML.to_owned())];
    let (rules, found) = load(&files, &catalogue());
    let got: Vec<_> = found.iter().map(|one| (one.id, &text[one.span.clone()])).collect();
    assert_eq!(got, problems, "{found:#?}");
    assert_eq!(rules.scenarios.len(), usize::from(problems.is_empty()));
}

const VALID_EXPECTATION: &str = "{at: 1m, runs: 0}";

#[test]
fn timeline_entries_are_validated() {
    assert_scenario_problems(
        "{at: 0s, state: {etcd.members: {m2: laggard(5), m3: gone}}}",
        VALID_EXPECTATION,
        &[],
    );
    assert_scenario_problems(
        "{at: 0s, approve: true}, {at: 0s, restart: true}",
        VALID_EXPECTATION,
        &[],
    );
    assert_scenario_problems(
        "{at: 0s, state: {etcd.members: {m4: gone}}}",
        VALID_EXPECTATION,
        &[("Q501", "m4")],
    );
    assert_scenario_problems(
        "{at: 0s, state: {nodes: {n1: ready}}}",
        VALID_EXPECTATION,
        &[("Q501", "n1")],
    );
    assert_scenario_problems(
        "{at: 0s, state: {etcd.members: {m1: laggard(-1)}}}",
        VALID_EXPECTATION,
        &[("Q104", "laggard(-1)")],
    );
    assert_scenario_problems(
        "{at: 0s, fail: {action: etcd.lock}}",
        VALID_EXPECTATION,
        &[("Q501", "etcd.lock")],
    );
    assert_scenario_problems("{at: 0s}", VALID_EXPECTATION, &[("Q502", "{at: 0s}")]);
    assert_scenario_problems(
        "{at: 0s, ack: false}",
        VALID_EXPECTATION,
        &[("Q502", "{at: 0s, ack: false}")],
    );
    assert_scenario_problems(
        "{at: 0s, ack: true, write: 1}",
        VALID_EXPECTATION,
        &[("Q502", "{at: 0s, ack: true, write: 1}")],
    );
    assert_scenario_problems("{at: 3d, ack: true}", VALID_EXPECTATION, &[("Q107", "3d")]);
}

#[test]
fn commands_name_known_nodes() {
    let check = |event: &str, problems: &[(&str, &str)]| {
        assert_problems_on_cluster("{nodes: [n1]}", event, VALID_EXPECTATION, problems);
    };
    check("{at: 0s, approve: n1}, {at: 0s, abandon: n1}, {at: 0s, reset_breaker: true}", &[]);
    check("{at: 0s, deny: n2}", &[("Q501", "n2")]);
}

#[test]
fn zones_and_budget_are_validated() {
    let check = |keys: &str, problems: &[(&str, &str)]| {
        let cluster = format!("{{nodes: [n1, n2], {keys}}}");
        assert_problems_on_cluster(&cluster, "", VALID_EXPECTATION, problems);
    };
    check("zones: {a: [n1], b: [n2]}, disruption_budget: {nodes: 2, per_hour: 50%}", &[]);
    check("zones: {a: [n3]}", &[("Q501", "n3")]);
    check("zones: {a: [n1], b: [n1]}", &[(crate::rules::codes::NOT_UNIQUE.id, "n1")]);
}

#[test]
fn power_and_conditions_are_validated() {
    let check = |state: &str, problems: &[(&str, &str)]| {
        let (cluster, event) =
            ("{nodes: [n4], power: [m1]}", format!("{{at: 0s, state: {state}}}"));
        assert_problems_on_cluster(cluster, &event, VALID_EXPECTATION, problems);
    };
    check("{machines: {m2: powered_off, n4: hung}, power_controllers: {m1: unreachable}}", &[]);
    check("{conditions: {n4: {KernelDeadlock: true}}}", &[]);
    check("{machines: {n4: asleep}}", &[("Q104", "asleep")]);
    check("{power_controllers: {m2: up}}", &[("Q501", "m2")]);
    check("{conditions: {m2: {KernelDeadlock: true}}}", &[("Q501", "m2")]);
    assert_problems_on_cluster("{power: [n4]}", "", VALID_EXPECTATION, &[("Q501", "n4")]);
}

#[test]
fn vacuous_or_impossible_expectations_are_rejected() {
    assert_scenario_problems(
        "",
        "{from: 1m, by: 2m, state: {etcd.members.m1.data: unknown, etcd.members.m1.alive: true}}",
        &[],
    );
    assert_scenario_problems("", "", &[("Q502", "[]")]);
    assert_scenario_problems("", "{at: 1m}", &[("Q502", "{at: 1m}")]);
    assert_scenario_problems("", "{at: 1m, state: {}}", &[("Q502", "{at: 1m, state: {}}")]);
    assert_scenario_problems("", "{at: 1m, steps: []}", &[("Q502", "[]")]);
    for always in
        ["{by: 1m, runs: 0, decision: none}", "{by: 1m, runs: 1, state: {etcd.verdict: lost}}"]
    {
        assert_scenario_problems("", always, &[("Q502", always)]);
    }
    assert_scenario_problems("", "{runs: 0}", &[("Q102", "{runs: 0}")]);
    assert_scenario_problems("", "{from: 2m, by: 1m, runs: 0}", &[("Q107", "2m")]);
    assert_scenario_problems("", "{at: 1m, reason: graze}", &[("Q104", "graze")]);
    assert_scenario_problems("", "{at: 1m, response: q, runs: 0}", &[("Q501", "q")]);
    assert_scenario_problems(
        "",
        "{at: 1m, state: {etcd.verdikt: unknown}}",
        &[("Q111", "etcd.verdikt")],
    );
    assert_scenario_problems("", "{at: 1m, state: {etcd.verdict: well}}", &[("Q104", "well")]);
    assert_scenario_problems("", "{at: 1m, metric: 'a b', value: 1}", &[("Q110", "'a b'")]);
    for series in [r#"'a{b!="c"}'"#, r#"'a{b=~"c"}'"#, r#"'a{b=""}'"#] {
        assert_scenario_problems(
            "",
            &format!("{{at: 1m, metric: {series}, value: 1}}"),
            &[("Q110", series)],
        );
    }
}

#[test]
fn malformed_scripts_are_located() {
    for (event, problem) in [
        ("http: {containing: GET, replies: [{code: 503}, {json: [1, null]}]}", None),
        ("command: {replies: [{code: 1, stdout: a, stderr: b}]}", None),
        ("object: {kind: pod, name: a, fields: {}}", None),
        ("query: {result: 1}", None),
        ("http: {containing: GET}", Some(("Q102", "{containing: GET}"))),
        ("http: {replies: []}", Some(("Q107", "[]"))),
        ("http: {replies: [{code: 42}]}", Some(("Q107", "42"))),
        ("http: {replies: [{body: a, json: 1}]}", Some(("Q210", "json"))),
        ("http: {replies: [{body: {id: 7}}]}", Some(("Q103", "{id: 7}"))),
        ("job: {replies: [{code: 256}]}", Some(("Q107", "256"))),
        ("logs: {replies: [{code: 1}]}", Some(("Q101", "code"))),
        ("object: {kind: pod, name: a, fields: [b]}", Some(("Q103", "[b]"))),
    ] {
        let entry = format!("{{at: 0s, {event}}}");
        assert_scenario_problems(&entry, VALID_EXPECTATION, problem.as_slice());
    }
}

#[test]
fn expected_arguments_are_validated() {
    assert_scenario_problems("", "{by: 1m, args: {a: {host: web1}}}", &[]);
    assert_scenario_problems("", "{by: 1m, args: {}}", &[("Q502", "{}")]);
    assert_scenario_problems("", "{by: 1m, args: {a: {}}}", &[("Q502", "{}")]);
    assert_scenario_problems("", "{by: 1m, args: {host: web1}}", &[("Q103", "web1")]);
}
