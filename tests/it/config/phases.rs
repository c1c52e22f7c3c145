//! The shipped playbooks are short lists of phases, and `check` reports a phase that is missing or out of order.

use std::fs;

use quorate_domain::rules::{self, playbook::phases};
use quorate_targets::dispatch::catalogue::catalogue;

use crate::harness::{repo_path, run_quorate};

fn shipped_playbooks() -> Vec<(String, String)> {
    let paths =
        fs::read_dir(repo_path("rules/playbooks")).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.display().to_string(), fs::read_to_string(path).unwrap())).collect()
}

/// The diagnostic codes of a playbook, loaded together with the playbooks that it calls.
fn diagnostic_codes(name: &str, text: &str) -> Vec<&'static str> {
    let all = shipped_playbooks();
    let mut files = vec![(name.to_owned(), text.to_owned())];
    let is_called = |file: &(String, String), by: &[(String, String)]| {
        let callee = file.0.rsplit('/').next().unwrap().trim_end_matches(".yaml");
        by.iter().all(|(name, _)| *name != file.0)
            && by.iter().any(|(_, text)| {
                phases::inline_phases(text).contains(&format!("playbook: {callee}"))
            })
    };
    while let Some(file) = all.iter().find(|file| is_called(file, &files)) {
        files.push(file.clone());
    }
    rules::load(&files, &catalogue()).1.iter().map(|found| found.id).collect()
}

fn rebuild_playbook() -> (String, String) {
    shipped_playbooks()
        .into_iter()
        .find(|(name, _)| name.ends_with("etcd-rebuild-hosts.yaml"))
        .unwrap()
}

#[test]
fn shipped_playbooks_fit_80_lines() {
    for (name, text) in shipped_playbooks() {
        assert!(text.lines().count() <= 80, "{name}");
        assert_eq!(diagnostic_codes(&name, &text), [""; 0], "{name}");
    }
}

#[test]
fn shipped_conditions_have_messages() {
    fn assert_checks_have_messages(node: &serde_yaml::Value, name: &str) {
        for key in ["wait", "expect", "verify"].iter().filter(|key| node.get(key).is_some()) {
            assert!(node[key]["message"].is_string(), "{name}: {node:?}");
        }
        let entries = node.as_mapping().into_iter().flat_map(|map| map.values());
        for child in entries.chain(node.as_sequence().into_iter().flatten()) {
            assert_checks_have_messages(child, name);
        }
    }
    for (name, text) in shipped_playbooks() {
        assert_checks_have_messages(
            &serde_yaml::from_str(&phases::inline_phases(&text)).unwrap(),
            &name,
        );
    }
}

#[test]
fn deleted_or_swapped_phase_is_reported() {
    let mut unreported = Vec::new();
    for (name, text) in shipped_playbooks() {
        let lines: Vec<_> = text.lines().collect();
        let uses: Vec<_> =
            (0..lines.len()).filter(|at| lines[*at].starts_with("    - use: ")).collect();
        for (nth, at) in uses.iter().enumerate() {
            let mut deleted = lines.clone();
            deleted.remove(*at);
            let swapped = uses.get(nth + 1).map(|next| {
                let mut swapped = lines.clone();
                swapped.swap(*at, *next);
                ("swapped", swapped)
            });
            for (how, changed) in [("deleted", deleted)].into_iter().chain(swapped) {
                if diagnostic_codes(&name, &changed.join("\n")).is_empty() {
                    unreported.push(format!("{name}: {how} {}", lines[*at]));
                }
            }
        }
    }
    assert_eq!(unreported, [""; 0]);
}

#[test]
fn phase_errors_have_their_own_codes() {
    let (name, text) = rebuild_playbook();
    assert_eq!(
        diagnostic_codes(&name, &text.replace("use: fence-others", "use: fence-other")),
        ["Q229"]
    );
    assert_eq!(diagnostic_codes(&name, &text.replace("    - use: fence-others\n", "")), ["Q230"]);
}

#[tokio::test]
async fn check_warns_of_rebuild_without_fence() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("rebuild.yaml");
    // Under its own name, it would replace a built-in playbook whose callers pass parameters.
    let playbook = fs::read_to_string("tests/fixtures/unfenced-rebuild.yaml").unwrap();
    fs::write(&file, playbook.replace("name: etcd-rebuild-hosts", "name: mine")).unwrap();
    let checked = run_quorate(&["check", file.to_str().unwrap()], &[]).await;
    assert!(checked.code == 0 && format!("{checked:?}").contains("Q228"), "{checked:?}");
}

#[tokio::test]
async fn export_and_explain_expand_phases() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    assert_eq!(run_quorate(&["rules", "export", "--inline", path], &[]).await.code, 0);
    let checked = run_quorate(&["check", "--strict", path], &[]).await;
    assert_eq!(checked.code, 0, "{checked:?}");
    let inlined = fs::read_to_string(dir.path().join("playbooks/etcd-rebuild-hosts.yaml")).unwrap();
    let explained = run_quorate(&["explain", "fence-others"], &[]).await.stdout;
    for text in [inlined, explained] {
        assert!(text.contains("    - name: fenced\n") && !text.contains("\n    - use: "), "{text}");
    }
}

#[tokio::test]
async fn check_suggests_double_for_untyped_operand() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("raise.yaml");
    let example = fs::read_to_string("deploy/examples/own-alerts/raise-autoscaler.yaml").unwrap();
    fs::write(&file, example.replace("double(maximum)", "maximum")).unwrap();
    let checked = format!("{:?}", run_quorate(&["check", file.to_str().unwrap()], &[]).await);
    assert!(checked.contains("Q233") && checked.contains("write double(maximum)"), "{checked}");
}
