//! Tests of inventories that span several files.

use std::{fmt::Write, fs, path::Path, time::Duration};

use rustix::time::{ClockId, clock_gettime};

use crate::config::{Loaded, check_paths, load, open};
use quorate_targets::dispatch::catalogue::catalogue;

/// A cluster entry with three members, which use `port` for clients and the next port for peers.
fn cluster_entry_yaml(name: &str, port: usize) -> String {
    let (client, peer) = (port, port + 1);
    format!(
        "name: {name}
match: '{{cluster=\"{name}\"}}'
etcd:
  layout: hosts
  members:
    - {{name: m1, client: http://127.0.0.1:{client}, peer: http://127.0.0.1:{peer}, host: h1}}
    - {{name: m2, client: http://127.0.0.2:{client}, peer: http://127.0.0.2:{peer}, host: h2}}
    - {{name: m3, client: http://127.0.0.3:{client}, peer: http://127.0.0.3:{peer}, host: h3}}
  service:
    command: {{start: [/a], stop: [/b], status: [/c], mask: [/d], unmask: [/e]}}
  data_dir: /srv/{name}/${{member}}
hosts: {{h1: {{transport: local}}, h2: {{transport: local}}, h3: {{transport: local}}}}
prometheus: {{url: \"http://127.0.0.1:9090\"}}
"
    )
}

/// Formats the entries as a `clusters` list.
fn cluster_list_yaml(entries: &[String]) -> String {
    let mut text = "clusters:\n".to_owned();
    for entry in entries {
        for (number, line) in entry.lines().enumerate() {
            writeln!(text, "  {} {line}", if number == 0 { "-" } else { " " }).unwrap();
        }
    }
    text
}

struct InventoryFixture(tempfile::TempDir);

impl InventoryFixture {
    fn new(files: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Self(folder)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn load(&self) -> Loaded {
        let text = fs::read_to_string(self.path().join("quorate.yaml")).unwrap();
        load("quorate.yaml", &text, self.path())
    }

    /// Loads the inventory, and asserts the id, file, line and column of every diagnostic.
    #[track_caller]
    fn assert_diagnostics(&self, expected: &[(&str, &str, usize, usize)]) -> Loaded {
        let loaded = self.load();
        let root = format!("{}/", self.path().display());
        let places = loaded.found.iter().map(|one| {
            let file = one.file.strip_prefix(&root).unwrap_or(&one.file);
            (one.id, file, one.line, one.column)
        });
        assert_eq!(places.collect::<Vec<_>>(), expected, "{:#?}", loaded.found);
        loaded
    }
}

fn cluster_names(loaded: &Loaded) -> Vec<&str> {
    let config = loaded.config.as_ref().expect("no errors");
    config.clusters.iter().map(|cluster| cluster.name.as_str()).collect()
}

#[test]
fn cluster_files_load_in_order() {
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| cluster_entry_yaml(name, 2379));
    let here = cluster_list_yaml(&[cluster_entry_yaml("here", 2379)]).replace("clusters:\n", "");
    let inventory = InventoryFixture::new(&[
        ("quorate.yaml", &format!("clusters:\n  - one.yaml\n{here}  - clusters.d\n")),
        ("one.yaml", &cluster_list_yaml(&[c, d])),
        ("clusters.d/20.yml", &a),
        ("clusters.d/10.yaml", &b),
        ("clusters.d/.hidden.yaml", "["),
        ("clusters.d/notes.txt", "["),
        ("clusters.d/empty.yaml", "# nothing\n"),
        ("clusters.d/below/x.yaml", "["),
    ]);
    let loaded = inventory.assert_diagnostics(&[]);
    assert_eq!(cluster_names(&loaded), ["c", "d", "here", "b", "a"]);
    assert_eq!(loaded.files.len(), 4);
}

#[test]
fn paths_are_relative_to_their_file() {
    let tls = "etcd:\n  tls: {ca_file: ca.crt}";
    let text = cluster_entry_yaml("a", 2379).replace("etcd:", tls);
    let inventory = InventoryFixture::new(&[
        ("quorate.yaml", "clusters: [clusters.d]\n"),
        ("clusters.d/a.yaml", &text),
        ("clusters.d/ca.crt", "x"),
    ]);
    let config = inventory.assert_diagnostics(&[]).config.unwrap();
    let ca = &config.clusters[0].etcd.tls.as_ref().unwrap().ca_file;
    assert_eq!(*ca, inventory.path().join("clusters.d/ca.crt"));
}

#[test]
fn diagnostics_point_into_cluster_files() {
    let inventory = InventoryFixture::new(&[
        ("quorate.yaml", "clusters: [clusters.d, a.yaml, nowhere, clusters.d/b.yaml]\nlisen: x\n"),
        ("clusters.d/a.yaml", &cluster_entry_yaml("a", 2379).replace("hosts:", "host:")),
        (
            "clusters.d/b.yaml",
            &cluster_list_yaml(&[cluster_entry_yaml("b", 2379).replace("127.0.0.2:2379", "x")]),
        ),
        ("clusters.d/c.yaml", "clusters: [more.yaml]\nlisten: x\n"),
        ("clusters.d/d.yaml", "- name: d\n"),
        ("clusters.d/e.yaml", &format!("{}---\nb: 1\n", cluster_entry_yaml("e", 2379))),
        (
            "clusters.d/f.yaml",
            &format!(
                "{}labels: {{<<: *f}}\n",
                cluster_entry_yaml("&f f", 2379).replace("cluster=\"&f f\"", "")
            ),
        ),
        ("a.yaml", "name: [\n"),
    ]);
    inventory.assert_diagnostics(&[
        ("Q404", "quorate.yaml", 1, 32),
        ("Q402", "quorate.yaml", 1, 41),
        ("Q101", "quorate.yaml", 2, 1),
        ("Q401", "clusters.d/a.yaml", 6, 84),
        ("Q401", "clusters.d/a.yaml", 7, 84),
        ("Q401", "clusters.d/a.yaml", 8, 84),
        ("Q101", "clusters.d/a.yaml", 12, 1),
        ("Q403", "clusters.d/b.yaml", 8, 30),
        ("Q103", "clusters.d/c.yaml", 1, 12),
        ("Q101", "clusters.d/c.yaml", 2, 1),
        ("Q103", "clusters.d/d.yaml", 1, 1),
        ("Q103", "clusters.d/e.yaml", 15, 1),
        ("Q003", "clusters.d/f.yaml", 14, 10),
        ("Q001", "a.yaml", 1, 7),
    ]);
}

#[test]
fn duplicate_cluster_reports_both_positions() {
    let here = cluster_list_yaml(&[cluster_entry_yaml("a", 2379), cluster_entry_yaml("b", 2379)]);
    let inventory = InventoryFixture::new(&[
        ("quorate.yaml", &format!("{here}  - x.yaml\n  - y.yaml\n")),
        (
            "x.yaml",
            &cluster_list_yaml(&[
                cluster_entry_yaml("c", 2379),
                cluster_entry_yaml("a", 2379),
                cluster_entry_yaml("c", 2379),
            ]),
        ),
        ("y.yaml", &cluster_entry_yaml("c", 2379)),
    ]);
    let loaded = inventory.assert_diagnostics(&[
        ("Q402", "x.yaml", 15, 11),
        ("Q402", "x.yaml", 28, 11),
        ("Q402", "y.yaml", 1, 7),
    ]);
    let x = inventory.path().join("x.yaml").display().to_string();
    let said: Vec<_> = loaded.found.iter().map(|one| one.message.clone()).collect();
    assert_eq!(
        said,
        [
            "cluster `a` is already defined at quorate.yaml:2:11".to_owned(),
            format!("cluster `c` is already defined at {x}:2:11"),
            format!("cluster `c` is already defined at {x}:2:11"),
        ]
    );
}

#[test]
fn several_clusters_require_match() {
    let plain = cluster_entry_yaml("a", 2379).replace("match: '{cluster=\"a\"}'\n", "");
    let config = ("quorate.yaml", "clusters: [clusters.d]\n");
    InventoryFixture::new(&[config, ("clusters.d/a.yaml", &plain)]).assert_diagnostics(&[]);
    let second = cluster_entry_yaml("b", 2379);
    InventoryFixture::new(&[config, ("clusters.d/a.yaml", &plain), ("clusters.d/b.yaml", &second)])
        .assert_diagnostics(&[("Q102", "clusters.d/a.yaml", 1, 1)]);
    InventoryFixture::new(&[config, ("clusters.d/a.yaml", &cluster_list_yaml(&[plain, second]))])
        .assert_diagnostics(&[("Q102", "clusters.d/a.yaml", 2, 5)]);
}

/// Checks a folder, its configuration, its `clusters.d` and one cluster file. Each check must read every file that it
/// covers once, and report the one invalid entry once if it covers that file.
#[test]
fn folder_check_reads_each_file_once() {
    let wrong =
        cluster_list_yaml(
            &[cluster_entry_yaml("b", 2379).replace("layout: hosts", "layout: host")],
        );
    let inventory = InventoryFixture::new(&[
        ("quorate.yaml", "clusters: [clusters.d]\ncontrol_targets: [\"127.9.9.9:1\"]\n"),
        ("clusters.d/a.yaml", &cluster_entry_yaml("a", 2379).replace("127.0.0.1", "127.9.9.9")),
        ("clusters.d/b.yaml", &wrong),
    ]);
    let ids = |path: &Path| {
        let checked = check_paths(&[path.to_path_buf()], Path::new("."), &catalogue());
        let found = checked.found.into_iter().map(|one| (one.id, one.line));
        (checked.files.len(), found.collect::<Vec<_>>())
    };
    assert_eq!(ids(inventory.path()), (3, vec![("Q104", 5)]));
    assert_eq!(ids(&inventory.path().join(".")), (3, vec![("Q104", 5)]), "written otherwise");
    assert_eq!(ids(&inventory.path().join("quorate.yaml")), (3, vec![("Q104", 5)]));
    assert_eq!(ids(&inventory.path().join("clusters.d")), (2, vec![("Q104", 5)]));
    assert_eq!(ids(&inventory.path().join("clusters.d/a.yaml")), (1, vec![]));
}

/// A configuration with 400 inline clusters exceeds the limit for one file, which fits about 240. The error must
/// suggest a `clusters.d` folder.
#[test]
fn oversized_file_suggests_cluster_folder() {
    let entries: Vec<String> =
        (0..400).map(|n| cluster_entry_yaml(&format!("c{n}"), 2379)).collect();
    let loaded = load("quorate.yaml", &cluster_list_yaml(&entries), Path::new("/nowhere"));
    let full = loaded.found.iter().find(|one| one.id == "Q006").unwrap();
    assert!(full.help.as_ref().unwrap().contains("clusters.d"), "{full:?}");
}

/// The CPU time of this thread, which other load on the machine does not affect.
fn thread_cpu_time() -> Duration {
    let worked = clock_gettime(ClockId::ThreadCPUTime);
    Duration::from_secs(u64::try_from(worked.tv_sec).unwrap())
}

/// An inventory of 10,000 clusters loads within the time limit. Each takes 0.1 ms in a release build, but the limit
/// allows for a debug build.
#[test]
#[ignore = "tier: full"]
fn ten_thousand_clusters_load_in_time() {
    let files: Vec<(String, String)> = (0..10_000)
        .map(|n| (format!("clusters.d/{n:05}.yaml"), cluster_entry_yaml(&format!("c{n}"), 2379)))
        .collect();
    let mut named: Vec<(&str, &str)> =
        files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    named.push(("quorate.yaml", "clusters: [clusters.d]\n"));
    let inventory = InventoryFixture::new(&named);
    let began = thread_cpu_time();
    let file = inventory.path().join("quorate.yaml");
    let opened = open(Some(&file), inventory.path(), &catalogue());
    assert_eq!(opened.valid.unwrap().0.clusters.len(), 10_000);
    let checked = check_paths(&[inventory.path().into()], Path::new("."), &catalogue());
    let builtin = crate::config::builtin::rule_files().len();
    assert_eq!((checked.files.len(), checked.found.len()), (10_001 + builtin, 0));
    let took = thread_cpu_time().saturating_sub(began);
    assert!(took < Duration::from_mins(3), "{took:?}");
}

#[test]
fn entries_know_other_etcd_statefulsets() {
    let config = "\
clusters:
  - {name: apps, match: '{cluster=\"apps\"}', kubernetes: {in_cluster: true}}
  - name: store
    match: '{cluster=\"store\"}'
    kubernetes: {in_cluster: true}
    etcd:
      layout: statefulset
      service: {statefulset: {namespace: db, name: etcd, agent_image: quorate}}
      data_dir: /data/etcd
      members: [{name: etcd-0, client: 'http://127.0.0.1:2379', peer: 'http://127.0.0.1:2380'}]
";
    let loaded = InventoryFixture::new(&[("quorate.yaml", config)]).load();
    let clusters = loaded.config.unwrap().clusters;
    let sets = clusters[0].etcd_stateful_sets.as_deref().unwrap();
    assert_eq!(sets.iter().collect::<Vec<_>>(), [&("db".to_owned(), "etcd".to_owned())]);
}

#[test]
fn bad_triggers_are_rejected_at_their_line() {
    for (triggers, column) in [("[]", 11), ("[alerts, probe]", 20)] {
        let text = format!("triggers: {triggers}\n{}", cluster_entry_yaml("a", 2379));
        let inventory =
            InventoryFixture::new(&[("quorate.yaml", "clusters: [a.yaml]\n"), ("a.yaml", &text)]);
        let code = if triggers == "[]" { "Q107" } else { "Q104" };
        inventory.assert_diagnostics(&[(code, "a.yaml", 1, column)]);
    }
}
