//! Tests which changes a reload reports, and which files it rejects.

use std::{fs, path::Path};

use super::{Change, ConfigChangeKind, Reloaded, format_changes, reload};
use crate::config::{CheckResult, Config, open};
use quorate_domain::rules::Rules;
use quorate_targets::dispatch::catalogue::catalogue;

const CLUSTER: &str = r#"
match: '{cluster="NAME"}'
etcd:
  layout: hosts
  members: [{name: m1, client: "http://127.0.0.1:2379", peer: "http://127.0.0.1:2380", host: h1}]
  service: {command: {start: [/a], stop: [/b], status: [/c], mask: [/d], unmask: [/e]}}
  data_dir: /srv/etcd
hosts: {h1: {transport: local}}
prometheus: {url: "http://127.0.0.1:9090"}
"#;

/// A folder with a configuration, two clusters and the shipped rules, opened.
struct ReloadFixture {
    folder: tempfile::TempDir,
    config: Config,
    rules: Rules,
}

impl ReloadFixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("rules");
        for kind in ["responses", "playbooks"] {
            fs::create_dir_all(folder.path().join("rules").join(kind)).unwrap();
            for entry in fs::read_dir(root.join(kind)).unwrap().flatten() {
                let to = folder.path().join("rules").join(kind).join(entry.file_name());
                fs::copy(entry.path(), to).unwrap();
            }
        }
        fs::create_dir(folder.path().join("clusters.d")).unwrap();
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        write("quorate.yaml", "clusters: [clusters.d]\nwatch: {every: 10s}\n");
        for name in ["a", "b"] {
            let text = format!("name: {name}{}", CLUSTER.replace("NAME", name));
            write(&format!("clusters.d/{name}.yaml"), &text);
        }
        let file = folder.path().join("quorate.yaml");
        let opened = open(Some(&file), folder.path(), &catalogue());
        let (config, rules) = opened.valid.unwrap_or_else(|| panic!("{:#?}", opened.checked.found));
        Self { folder, config, rules }
    }

    /// Replaces a string in a file.
    #[track_caller]
    fn edit(&self, name: &str, from: &str, to: &str) -> &Self {
        let path = self.folder.path().join(name);
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(from), "{name} has no {from:?}");
        fs::write(path, text.replace(from, to)).unwrap();
        self
    }

    fn reload(&self) -> Result<Reloaded, Box<CheckResult>> {
        let file = self.folder.path().join("quorate.yaml");
        reload(Some(&file), self.folder.path(), &catalogue(), (&self.config, &self.rules))
    }

    #[track_caller]
    fn reload_change_lines(&self) -> Vec<String> {
        format_changes(
            &self.reload().unwrap_or_else(|checked| panic!("{:#?}", checked.found)).changes,
        )
    }
}

#[test]
fn equivalent_files_report_no_change() {
    let opened = ReloadFixture::new();
    assert_eq!(opened.reload_change_lines(), [""; 0]);
    opened.edit("quorate.yaml", "watch: {every: 10s}", "# the default\n");
    opened.edit("clusters.d/a.yaml", "match:", "# about it\nmatch:");
    assert_eq!(opened.reload_change_lines(), [""; 0]);
}

#[test]
fn cluster_changes_are_listed() {
    let opened = ReloadFixture::new();
    let text = format!("name: c{}", CLUSTER.replace("NAME", "c"));
    fs::write(opened.folder.path().join("clusters.d/c.yaml"), text).unwrap();
    fs::remove_file(opened.folder.path().join("clusters.d/b.yaml")).unwrap();
    opened.edit("clusters.d/a.yaml", "127.0.0.1:2379", "127.0.0.9:2379");
    opened.edit(
        "clusters.d/a.yaml",
        "hosts: {",
        "mode: auto\nloss_budget: {revisions: 1}\nhosts: {",
    );
    let told = opened.reload_change_lines();
    assert_eq!(
        told,
        ["cluster a changed: etcd, mode, loss_budget", "cluster c added", "cluster b removed"]
    );
    let reloaded = opened.reload().unwrap();
    assert_eq!(reloaded.config.clusters.len(), 2);
    assert_eq!(reloaded.changes[2], Change::Cluster("b".into(), ConfigChangeKind::Removed));
}

#[test]
fn power_and_condition_changes_are_listed() {
    let opened = ReloadFixture::new();
    let power = "{transport: local, power: {fence_agent: {program: /a}}}";
    opened.edit("clusters.d/a.yaml", "{transport: local}", power);
    let section = "kubernetes: {in_cluster: true, conditions: {DiskPressure: ignore}}\nhosts: {";
    opened.edit("clusters.d/b.yaml", "hosts: {", section);
    let lines = opened.reload_change_lines();
    assert_eq!(lines[0], "cluster a changed: hosts");
    assert!(lines[1].ends_with("kubernetes, kubernetes.conditions"), "{lines:?}");
}

#[test]
fn setting_changes_show_values_and_restart() {
    let opened = ReloadFixture::new();
    opened.edit("quorate.yaml", "every: 10s", "every: 1m");
    opened.edit(
        "quorate.yaml",
        "clusters:",
        "listen: 127.0.0.1:1\nstore: {embedded: {path: other}}\nwebhook: {bodies_max: 1GiB}\nclusters:",
    );
    let other = opened.folder.path().join("other").display().to_string();
    let data = opened.folder.path().join("data").display().to_string();
    assert_eq!(
        opened.reload_change_lines(),
        [
            "listen: changed from 127.0.0.1:9912 to 127.0.0.1:1; requires a restart".to_owned(),
            format!("store: changed from {data} to {other}; requires a restart"),
            "webhook.bodies_max: changed from 64MiB to 1GiB".to_owned(),
            "watch.every: changed from 10s to 1m".to_owned(),
        ]
    );
    assert_eq!(opened.reload().unwrap().config.poll.every.as_secs(), 60);
}

#[test]
fn rule_changes_are_listed() {
    let opened = ReloadFixture::new();
    opened.edit("rules/responses/etcd-quorum-lost.yaml", "samples: ", "samples: 1");
    fs::remove_file(opened.folder.path().join("rules/responses/node-not-ready.yaml")).unwrap();
    let reloaded = opened.reload().unwrap();
    assert_eq!(
        format_changes(&reloaded.changes),
        ["response etcd-quorum-lost changed", "response node-not-ready removed"]
    );
    assert_eq!(reloaded.rules.responses.len(), opened.rules.responses.len() - 1);
}

#[test]
fn any_error_rejects_the_reload() {
    for (file, from, to) in [
        ("quorate.yaml", "watch:", "wacht:"),
        ("clusters.d/a.yaml", "layout: hosts", "layout: host"),
        ("rules/responses/etcd-quorum-lost.yaml", "kind: Response", "kind: Responce"),
    ] {
        let opened = ReloadFixture::new();
        opened.edit("clusters.d/b.yaml", "127.0.0.1:2379", "127.0.0.9:2379").edit(file, from, to);
        let checked = opened.reload().unwrap_err();
        let of_it = checked.found.iter().any(|one| one.file.ends_with(file) && one.line > 0);
        assert!(of_it, "{file}: {:#?}", checked.found);
        assert!(!checked.text(&checked.found[0].file).is_empty(), "its frame can be shown");
    }
}

#[test]
fn long_change_list_is_truncated() {
    let many: Vec<_> =
        (0..250).map(|n| Change::Cluster(n.to_string(), ConfigChangeKind::Added)).collect();
    let lines = format_changes(&many);
    assert_eq!((lines.len(), lines[100].as_str()), (101, "and 150 more"));
}

#[test]
fn lost_file_affects_only_its_cluster() {
    let mut opened = ReloadFixture::new();
    let (folder, with_token) =
        (opened.folder.path().to_owned(), |name| format!("9090\", auth: {{bearer_file: {name}}}"));
    let file = folder.join("quorate.yaml");
    let serve =
        || crate::config::open_for_serving(Some(&file), &folder, &catalogue(), |_| true).valid;
    opened.edit("clusters.d/a.yaml", "9090\"", &with_token("lost"));
    assert!(opened.reload().is_err(), "an edited entry may have a mistyped path");
    assert!(open(Some(&file), &folder, &catalogue()).valid.is_none());

    (opened.config, opened.rules) = serve().unwrap();
    assert_eq!(opened.config.clusters.len(), 2);
    opened.edit("quorate.yaml", "every: 10s", "every: 5s");
    assert!(opened.reload().unwrap().warnings.iter().any(|one| one.id == "Q404"));
    opened.edit("clusters.d/b.yaml", "9090\"", &with_token("gone"));
    assert!(serve().is_none(), "no cluster is usable");
}
