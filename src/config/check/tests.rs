//! `quorate check` on folders, files and broken texts.

use std::{fs, path::Path};

use super::{check_paths, check_paths_with_resolver};
use crate::config::{Loaded, open, values::dns::DnsResolver};
use quorate_domain::{
    rules::{
        self,
        diagnostic::Severity,
        expr::Value,
        playbook::{arguments::check_call, traits::ActionTraits},
    },
    run::plan::Plan,
};
use quorate_targets::dispatch::catalogue::catalogue;

const INVENTORY: &str = r#"
clusters:
  - name: demo
    etcd:
      layout: hosts
      members: [{name: m1, client: "http://127.0.0.1:12379", peer: "http://127.0.0.1:12380", host: h1}]
      service: {command: {start: [/a], stop: [/b], status: [/c], mask: [/d], unmask: [/e]}}
      data_dir: /opt/demo
    hosts: {h1: {transport: local}}
    prometheus: {url: "http://127.0.0.1:9090"}
"#;

fn shipped_rules() -> rules::Rules {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("rules");
    let paths = ["responses", "playbooks"].map(|folder| root.join(folder));
    let (files, missing) = crate::config::rules_files(&paths);
    assert!(missing.is_empty(), "{missing:?}");
    let (rules, found) = rules::load(&files, &catalogue());
    assert!(found.is_empty(), "{found:#?}");
    rules
}

#[test]
fn shipped_playbooks_derive_their_needs() {
    let rules = shipped_rules();
    for (playbook, expected) in [
        ("etcd-backup", ""),
        ("etcd-save-survivor", ""),
        ("etcd-leaderless", ""),
        ("etcd-promote-member", ""),
        ("node-restart-kubelet", ""),
        ("etcd-rebuild-statefulset", "control_members read_data"),
        ("etcd-restore-statefulset", "control_members read_data"),
        ("etcd-replace-pod", "control_members read_data"),
        ("etcd-rejoin-pod", "control_members read_data"),
        ("etcd-rebuild-hosts", "control_members read_data host_access"),
        ("etcd-start-members", "control_members read_data host_access"),
    ] {
        let needs = rules.playbooks[playbook].platform_needs(&catalogue()).capabilities;
        let labels: Vec<_> = needs.iter().map(ToString::to_string).collect();
        assert_eq!(labels.join(" "), expected, "{playbook}");
    }
}

#[test]
fn the_shipped_rules_have_no_problem() {
    let rules = shipped_rules();
    assert!(rules.responses.contains_key("etcd-quorum-lost"));
    assert_eq!(rules.responses["node-not-ready"].ladder.len(), 6);
    assert!(rules.playbooks.contains_key("etcd-rebuild-hosts"));
    let checked = check_paths(&[], Path::new(env!("CARGO_MANIFEST_DIR")), &catalogue());
    assert_eq!(checked.found, []);
}

#[test]
fn stored_plan_round_trips() {
    let Loaded { config, found, .. } =
        crate::config::load("quorate.yaml", INVENTORY, Path::new("/nowhere"));
    assert_eq!(found, []);
    let cluster = config.unwrap().clusters.remove(0);
    let playbook = shipped_rules().playbooks["etcd-rebuild-hosts"].clone();
    let given = |name: &str, value: Value| [(name.to_owned(), value)].into();
    let plan = Plan::new(&playbook, given("max_lag", Value::str("7")), &cluster, None).unwrap();
    assert_eq!(plan.params["max_lag"].as_int(), Some(7));
    assert_eq!(plan.params["bump"].as_int(), Some(1_000_000_000));
    let stored = serde_json::to_string(&plan).unwrap();
    let back: Plan = serde_json::from_str(&stored).unwrap();
    assert_eq!(serde_json::to_string(&back).unwrap(), stored);
    assert_eq!(back, plan);
    assert_eq!((&back.steps, &back.digest), (&playbook.steps, &playbook.digest));

    let wrong =
        |name: &str, value| Plan::new(&playbook, given(name, value), &cluster, None).unwrap_err();
    assert_eq!(wrong("bump", Value::Int(5)), ["`bump` is 5, but the minimum is 1000000"]);
    assert_eq!(wrong("bump", Value::str("x")), ["`bump` must be of type int"]);
    assert_eq!(wrong("bmp", Value::Int(5)), ["etcd-rebuild-hosts has no parameter `bmp`"]);
}

#[test]
fn call_arguments_are_checked_against_plan() {
    let Loaded { config, .. } =
        crate::config::load("quorate.yaml", INVENTORY, Path::new("/nowhere"));
    let cluster = config.unwrap().clusters.remove(0);
    let playbook = shipped_rules().playbooks["etcd-rebuild-hosts"].clone();
    let plan = Plan::new(&playbook, [].into(), &cluster, None).unwrap();
    let catalogue = catalogue();
    let check = |action: &str, args: &[(&str, Value)]| {
        let args = args.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        check_call(action, &ActionTraits::from(&catalogue[action]), &args, &plan)
    };
    let member = |name: &str| ("member", Value::str(name));
    assert_eq!(check("etcd.data_out", &[member("m1"), ("to", Value::str("old"))]), Ok(()));
    let stranger = check("etcd.data_out", &[member("m9"), ("to", Value::str("old"))]);
    assert_eq!(stranger.unwrap_err(), "etcd.data_out: member: \"m9\" is not a member of this run");
    assert!(check("etcd.data_out", &[member("m1"), ("to", Value::str("/var"))]).is_err());
    assert!(check("etcd.data_out", &[member("m1")]).is_err());
    assert!(check("etcd.member_promote", &[("id", Value::str("00000000000000ab"))]).is_ok());
    assert!(check("etcd.member_promote", &[("id", Value::str("ab"))]).is_err());
    assert!(check("etcd.member_promote", &[("id", Value::Int(5))]).is_err());
    assert!(check("etcd.assess", &[("x", Value::Int(5))]).is_err());
}

#[test]
fn configuration_opens_with_its_rules() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("quorate.yaml");
    let root = env!("CARGO_MANIFEST_DIR");
    let text = format!("rules: [{root}/rules/responses, {root}/rules/playbooks]{INVENTORY}");
    fs::write(&file, &text).unwrap();
    let opened = open(Some(&file), folder.path(), &catalogue());
    assert_eq!(opened.checked.found, []);
    let (config, rules) = opened.valid.unwrap();
    assert_eq!(config.clusters.len(), 1);
    assert!(rules.responses.contains_key("etcd-quorum-lost"));
    assert_eq!(config.store, folder.path().join("data"));

    fs::write(&file, text.replace("playbooks]", "playbook]")).unwrap();
    let opened = open(Some(&file), folder.path(), &catalogue());
    assert!(opened.valid.is_none());
    let ids: Vec<_> = opened.checked.found.iter().map(|found| found.id).collect();
    assert_eq!(ids, ["Q404"], "one mistake is one problem");

    let plain = open(None, folder.path(), &catalogue()).valid.unwrap();
    assert!(plain.0.rules.is_empty() && plain.1.responses.keys().eq(rules.responses.keys()));
}

#[test]
fn store_symlinked_into_data_dir_fails() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("etcd");
    fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(&data, folder.path().join("data")).unwrap();
    let text = INVENTORY.replace("/opt/demo", data.to_str().unwrap());
    let Loaded { found, .. } = crate::config::load("quorate.yaml", &text, folder.path());
    assert_eq!(found.iter().map(|found| found.id).collect::<Vec<_>>(), ["Q406"]);
}

#[test]
#[ignore = "tier: full"]
fn corrupted_files_never_panic() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("rules");
    let (mut files, _) =
        crate::config::rules_files(&["responses", "playbooks"].map(|f| root.join(f)));
    files.push(("quorate.yaml".into(), INVENTORY.into()));
    let catalogue = catalogue();
    let mut hurt = 0;
    for (name, text) in files {
        let steps = (text.len() / 40).max(1);
        for at in (0..text.len()).step_by(steps).filter(|at| text.is_char_boundary(*at)) {
            let cut = text[..at].to_owned();
            let (before, after) = (&text[..at], &text[at..]);
            let holes = ["\u{0}", "\"", "{", "- ", "\n", ": ", "&a *a", "${", "ä"];
            let mut variants = vec![cut];
            variants.push(format!("{before}{}{after}", holes[at % holes.len()]));
            for variant in variants {
                let found = if name == "quorate.yaml" {
                    crate::config::load(&name, &variant, Path::new("/nowhere")).found
                } else {
                    rules::load(&[(name.clone(), variant.clone())], &catalogue).1
                };
                assert!(found.iter().all(|one| one.span.end <= variant.len()), "{variant}");
                hurt += usize::from(!found.is_empty());
            }
        }
    }
    assert!(hurt > 200, "{hurt}");
}

#[test]
fn files_are_classified_by_content() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    fs::create_dir(folder.path().join("rules")).unwrap();
    write("rules/a.yaml", "kind: Playbook\n");
    write("rules/b.yml", "groups: []\n");
    write("rules/.c.yaml", "[");
    write("quorate.yaml", "lisen: x\nclusters: []\n");
    let checked = check_paths(&[], folder.path(), &catalogue());
    let found: Vec<_> = checked.found.iter().map(|found| (found.id, found.line)).collect();
    assert_eq!(found, [("Q101", 1), ("Q102", 1), ("Q102", 1), ("Q102", 1)]);
    assert_eq!(checked.count(Severity::Error), 4);
    let missing = check_paths(&[folder.path().join("no")], folder.path(), &catalogue());
    assert_eq!(missing.found[0].id, "Q008");
}

/// `check` warns if a member with `transport: local` has a host name that resolves only to another machine, both in a
/// configuration and in a separate cluster file. A name with a local address, or with none, gives no warning.
/// Covers requirement E9 (tests/README.md).
#[test]
fn local_member_resolving_elsewhere_warns() {
    let folder = tempfile::tempdir().unwrap();
    let entry = INVENTORY.split_once("  - ").unwrap().1.replace("\n    ", "\n");
    let names = DnsResolver::with_lookup(|name| match name {
        "here.example" => vec![[203, 0, 113, 2].into(), [127, 0, 0, 1].into()],
        "there.example" => vec![[203, 0, 113, 2].into()],
        _ => Vec::new(),
    });
    for (host, expected) in [("here.example", 0), ("there.example", 2), ("nowhere.example", 0)] {
        for (file, text) in [("quorate.yaml", INVENTORY), ("demo.yaml", &entry)] {
            let text = text.replace("127.0.0.1:12380", &format!("{host}:12380"));
            fs::write(folder.path().join(file), text).unwrap();
        }
        let paths = [folder.path().to_owned()];
        let found = check_paths_with_resolver(&paths, folder.path(), &catalogue(), &names).found;
        assert_eq!(found.len(), expected, "{found:#?}");
        for found in found {
            assert_eq!(found.id, "Q412");
            let place = "m1 is at there.example (203.0.113.2), which";
            assert!(found.message.starts_with(place), "{}", found.message);
        }
    }
}

/// A `watch.timeout` as long as a response's `max_gap` gives a warning, and a shorter one does not. With the long
/// timeout, each slow probe would restart the grace period, so a lost quorum would never be confirmed.
/// Covers requirement B6 (tests/README.md).
#[test]
fn probe_timeout_reaching_max_gap_warns() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("quorate.yaml");
    let root = env!("CARGO_MANIFEST_DIR");
    let write = |timeout: &str| {
        let rules = format!("rules: [{root}/rules/responses, {root}/rules/playbooks]");
        fs::write(&file, format!("watch: {{timeout: {timeout}}}\n{rules}{INVENTORY}")).unwrap();
    };
    write("14s");
    assert_eq!(check_paths(std::slice::from_ref(&file), folder.path(), &catalogue()).found, []);
    write("15s");
    let found = check_paths(std::slice::from_ref(&file), folder.path(), &catalogue()).found;
    assert_eq!(found.iter().map(|one| (one.id, one.line)).collect::<Vec<_>>(), [("Q417", 1)]);
    assert!(found[0].message.contains("etcd-quorum-lost"), "{}", found[0].message);
    assert_eq!(found[0].severity, Severity::Warning);
    let opened = open(Some(&file), folder.path(), &catalogue());
    assert_eq!((opened.checked.found, opened.valid.is_some()), (found, true));
}

/// Returns how many responses `serve` loads from `dir`, and whether it warns of having none. Asserts that `check`
/// agrees.
fn count_loaded_responses(dir: &Path, rules_key: &str) -> (usize, bool) {
    let file = dir.join("quorate.yaml");
    fs::write(&file, format!("{rules_key}{INVENTORY}")).unwrap();
    let opened = open(Some(&file), dir, &catalogue());
    let warns = |checked: &super::CheckResult| checked.found.iter().any(|one| one.id == "Q425");
    let served = (opened.valid.unwrap().1.responses.len(), warns(&opened.checked));
    let checked = check_paths(&[file], dir, &catalogue());
    assert_eq!((checked.rules.responses.len(), warns(&checked)), served);
    served
}

#[test]
fn builtin_rules_apply_by_default() {
    let (dir, all) = (tempfile::tempdir().unwrap(), shipped_rules().responses.len());
    assert_eq!(count_loaded_responses(dir.path(), ""), (all, false));
    assert_eq!(count_loaded_responses(dir.path(), "rules: []"), (0, true));
    fs::create_dir(dir.path().join("rules")).unwrap();
    assert_eq!(count_loaded_responses(dir.path(), ""), (0, true));
    assert_eq!(count_loaded_responses(dir.path(), "rules: builtin"), (all, false));
}

#[tokio::test]
async fn older_store_needs_builtin_opt_in() {
    let dir = tempfile::tempdir().unwrap();
    quorate_store::open_embedded(&dir.path().join("data"), "0.1.0").unwrap().close().await.unwrap();
    assert_eq!(count_loaded_responses(dir.path(), ""), (0, true));
    assert_eq!(
        count_loaded_responses(dir.path(), "rules: builtin"),
        (shipped_rules().responses.len(), false)
    );
}
