//! Checks that the demo's rules differ from the shipped ones only in their wait times.
//!
//! `tests/run demo` runs the demo itself. These tests only use its `--print-copies` option.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_yaml::Value;
use tempfile::TempDir;

const COPIED_RULE_FILES: [&str; 9] = [
    "alerts/etcd.yaml",
    "responses/api-server-degraded.yaml",
    "responses/api-server-down.yaml",
    "responses/etcd-leaderless.yaml",
    "responses/etcd-member-down.yaml",
    "responses/etcd-no-space.yaml",
    "responses/etcd-quorum-lost.yaml",
    "responses/network-down.yaml",
    "responses/node-not-ready.yaml",
];

#[test]
fn copies_differ_only_in_wait_times() {
    let copies = demo_rules_dir();
    let mut differing = Vec::new();
    for file in COPIED_RULE_FILES {
        let (shipped, copy) = (load_shipped_rule(file), parse_yaml_file(&copies.path().join(file)));
        collect_differing_paths(&shipped, &copy, &format!("{file}:"), &mut differing);
    }
    let alert = |rule: usize| format!("alerts/etcd.yaml:.groups[0].rules[{rule}].for");
    let grace = |key: &str| format!("responses/etcd-quorum-lost.yaml:.spec.grace.{key}");
    // Rule 5, `etcdCorruptAlarm`, has no wait time.
    let expected = [
        alert(0),
        alert(1),
        alert(2),
        alert(3),
        alert(4),
        alert(6),
        alert(7),
        alert(8),
        alert(9),
        grace("for"),
        grace("samples"),
        grace("max_gap"),
    ];
    assert_eq!(differing, expected);
}

#[test]
fn copies_preserve_other_lines() {
    let copies = demo_rules_dir();
    for file in COPIED_RULE_FILES {
        let shipped = fs::read_to_string(repo_root().join("rules").join(file)).unwrap();
        let copy = fs::read_to_string(copies.path().join(file)).unwrap();
        assert_eq!(shipped.lines().count(), copy.lines().count(), "{file}");
        for (number, (shipped, copy)) in shipped.lines().zip(copy.lines()).enumerate() {
            let (before, after) = (shipped.trim_start(), copy.trim_start());
            let may = |key: &str| before.starts_with(key) && after.starts_with(key);
            let same = before == after || may("for: ") || may("grace: {");
            assert!(same, "{file}:{}: {shipped:?} became {copy:?}", number + 1);
        }
    }
}

#[test]
fn copies_cover_all_alerts_and_responses() {
    let copies = demo_rules_dir();
    for kind in ["alerts", "responses"] {
        let names = |dir: &Path| {
            let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
            let files = entries.filter(|entry| entry.path().extension() == Some("yaml".as_ref()));
            let mut names: Vec<_> = files.map(|entry| entry.file_name()).collect();
            names.sort();
            names
        };
        assert_eq!(names(&repo_root().join("rules").join(kind)), names(&copies.path().join(kind)));
    }
}

#[test]
fn copies_pass_strict_check() {
    let copies = demo_rules_dir();
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["check", "--strict"])
        .args([copies.path().join("responses"), repo_root().join("rules/playbooks")])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

/// A temporary folder with the demo's copies of the rules.
fn demo_rules_dir() -> TempDir {
    let dir = TempDir::new().unwrap();
    let script = repo_root().join("deploy/demo/run");
    let output = Command::new(script).arg("--print-copies").arg(dir.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    dir
}

fn load_shipped_rule(file: &str) -> Value {
    parse_yaml_file(&repo_root().join("rules").join(file))
}

fn parse_yaml_file(path: &PathBuf) -> Value {
    serde_yaml::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

/// Appends to `differing` the path of every value that differs between `a` and `b`.
fn collect_differing_paths(a: &Value, b: &Value, at: &str, differing: &mut Vec<String>) {
    match (a, b) {
        (Value::Mapping(a), Value::Mapping(b)) if a.keys().eq(b.keys()) => {
            for ((key, a), b) in a.iter().zip(b.values()) {
                collect_differing_paths(
                    a,
                    b,
                    &format!("{at}.{}", key.as_str().unwrap()),
                    differing,
                );
            }
        }
        (Value::Sequence(a), Value::Sequence(b)) if a.len() == b.len() => {
            for (index, (a, b)) in a.iter().zip(b).enumerate() {
                collect_differing_paths(a, b, &format!("{at}[{index}]"), differing);
            }
        }
        _ if a == b => {}
        _ => differing.push(at.to_owned()),
    }
}

fn repo_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}
