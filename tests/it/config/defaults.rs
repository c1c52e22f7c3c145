//! `cluster_defaults` applies to inline entries and to cluster files.

use std::{fs, path::Path};

use quorate::{
    config::{self, Loaded},
    domain::inventory::{LossBudget, Mode, Transport},
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::run_quorate;

const CLUSTER_DEFAULTS_YAML: &str = "\
cluster_defaults:
  mode: observe
  labels: {team: storage, tier: low}
  loss_budget: {window: 30s}
  alertmanager: {url: 'http://alerts.example:9093'}
  ssh: {user: quorate, key_file: key}
  host: {transport: ssh, become: [sudo, -n]}
  etcd:
    layout: hosts
    service: {systemd: etcd.service}
    data_dir: /var/lib/etcd
    backups: {dir: /backups, keep: 3}
";

fn cluster_entry(name: &str) -> Value {
    let [client, peer] = [2379, 2380].map(|port| format!("http://{name}.example:{port}"));
    json!({
        "name": name, "match": format!("{{cluster=\"{name}\"}}"), "hosts": {"h": {"address": name}},
        "etcd": {"members": [{"name": "m", "host": "h", "client": client, "peer": peer}]},
    })
}

/// Loads a configuration with the top-level settings `shared` and three clusters: `a` inline, the entry `own` from its
/// own file, and `c` from a list in another file.
fn load_with_defaults(shared: &str, own: &Value) -> (TempDir, Loaded) {
    let dir = tempfile::tempdir().unwrap();
    let main = format!("{shared}clusters: [{}, clusters.d]\n", cluster_entry("a"));
    fs::create_dir(dir.path().join("clusters.d")).unwrap();
    for (name, text) in [
        ("key", ""),
        ("quorate.yaml", &main),
        ("clusters.d/b.yaml", &own.to_string()),
        ("clusters.d/c.yaml", &json!({"clusters": [cluster_entry("c")]}).to_string()),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let loaded = config::load("quorate.yaml", &main, dir.path());
    (dir, loaded)
}

#[tokio::test]
async fn every_entry_inherits() {
    let (dir, loaded) = load_with_defaults(CLUSTER_DEFAULTS_YAML, &cluster_entry("b"));
    let clusters = loaded.config.unwrap().clusters;
    assert_eq!(clusters.len(), 3);
    for cluster in clusters {
        assert_eq!((cluster.mode, cluster.etcd.backups.keep), (Mode::Observe, 3));
        let Transport::Agent(ssh) = &cluster.hosts.get("h").unwrap().transport else { panic!() };
        assert!(ssh.contains(&dir.path().join("key").display().to_string()), "{ssh:?}");
        assert!(ssh.contains(&"sudo".to_owned()), "{ssh:?}");
    }
    let checked = run_quorate(&["check", "--strict", dir.path().to_str().unwrap()], &[]).await;
    assert_eq!(checked.code, 0, "{checked:?}");
}

#[test]
fn cluster_files_find_shared_s3_credentials() {
    let s3 = "s3: {bucket: backups, credentials: {access_key_id_file: key, secret_access_key_file: key}}";
    let (_, loaded) =
        load_with_defaults(&CLUSTER_DEFAULTS_YAML.replace("keep: 3", s3), &cluster_entry("b"));
    assert!(loaded.config.is_some(), "{:#?}", loaded.found);
}

#[test]
fn entry_overrides_and_removes_defaults() {
    let mut own = cluster_entry("b");
    own["labels"] = json!({"tier": "high"});
    own["alertmanager"] = Value::Null;
    own["loss_budget"] = json!({"revisions": 5});
    own["etcd"]["write_rate_max"] = json!(10);
    own["etcd"]["backups"] = json!({"keep": 9});
    own["etcd"]["layout"] = json!("static_pods");
    own["etcd"]["service"] = json!({"static_pod": "/etcd.yaml"});
    let cluster =
        load_with_defaults(CLUSTER_DEFAULTS_YAML, &own).1.config.unwrap().clusters.remove(1);
    assert_eq!(json!(cluster.labels), json!({"team": "storage", "tier": "high"}));
    assert!(cluster.alertmanager.is_none());
    assert_eq!(cluster.loss_budget, Some(LossBudget::Revisions(5)));
    assert_eq!((&*cluster.etcd.backups.dir, cluster.etcd.backups.keep), (Path::new("/backups"), 9));
    assert_eq!(cluster.etcd.layout(), "static_pods");
}

#[test]
fn entry_inherits_only_declared_systems() {
    let shared = format!("{CLUSTER_DEFAULTS_YAML}  kubernetes: {{in_cluster: true}}\n");
    let managed = json!({"name": "b", "match": "{cluster=\"b\"}", "kubernetes": {}});
    let clusters = load_with_defaults(&shared, &managed).1.config.unwrap().clusters;
    assert!(clusters[0].kubernetes.is_none());
    assert!(clusters[1].kubernetes.is_some() && clusters[1].etcd.members.is_empty());
}

#[test]
fn error_is_reported_once_at_source() {
    for (right, wrong, line, marked) in [
        ("observe", "obsreve", 2, "obsreve"),
        ("mode: observe", "name: all", 2, "name"),
        ("key_file: key", "key_file: lost", 6, "lost"),
        ("become", "becmoe", 7, "becmoe"),
        ("/var/lib/etcd", "relative", 11, "relative"),
        ("keep: 3", "keep: 0", 12, "0"),
    ] {
        let shared = CLUSTER_DEFAULTS_YAML.replace(right, wrong);
        let found = load_with_defaults(&shared, &cluster_entry("b")).1.found;
        let [one] = &found[..] else { panic!("{found:#?}") };
        assert_eq!(
            (&*one.file, one.line, &shared[one.span.clone()]),
            ("quorate.yaml", line, marked)
        );
    }
    let mut own = cluster_entry("b");
    own["etcd"]["backups"] = json!({"keep": 0});
    let found = load_with_defaults(CLUSTER_DEFAULTS_YAML, &own).1.found;
    assert!(found.len() == 1 && found[0].file.ends_with("b.yaml"), "{found:#?}");
}

#[tokio::test]
async fn check_opens_shared_certificates() {
    let (dir, _) = load_with_defaults(
        &format!("{CLUSTER_DEFAULTS_YAML}    tls: {{ca_file: key}}\n"),
        &cluster_entry("b"),
    );
    let checked = run_quorate(&["check", dir.path().to_str().unwrap()], &[]).await;
    assert!(checked.stdout.contains("contains no certificate"), "{checked:?}");
}

#[tokio::test]
async fn schema_requires_defaults_for_partial_entries() {
    let schema =
        serde_json::from_str(&run_quorate(&["schema", "config"], &[]).await.stdout).unwrap();
    let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
    compiler.add_resource("file:///config.json", schema).unwrap();
    let index = compiler.compile("file:///config.json", &mut schemas).unwrap();
    let accepts = |shared: &str| {
        let mut entry = cluster_entry("a");
        entry["alertmanager"] = json!({"tenant_id": "a"}); // The URL is inherited.
        let file = serde_yaml::from_str(&format!("{shared}clusters: [{entry}]")).unwrap();
        schemas.validate(&file, index).is_ok()
    };
    assert!(accepts(CLUSTER_DEFAULTS_YAML));
    assert!(!accepts("") && !accepts(&CLUSTER_DEFAULTS_YAML.replace("data_dir", "datadir")));
}

#[test]
fn key_without_value_does_not_remove_default() {
    let mode_of = |line: &str| {
        let text = format!(
            "cluster_defaults:\n  mode: observe\nclusters:\n  - name: prod\n    {line}\n    \
             etcd: {{endpoints: ['http://127.0.0.1:2379']}}\n"
        );
        let Loaded { config, found, .. } = config::load("quorate.yaml", &text, Path::new("."));
        let places: Vec<_> = found.iter().map(|one| (one.id, one.line)).collect();
        config.map(|config| config.clusters[0].mode).ok_or(places)
    };
    assert_eq!(mode_of(""), Ok(Mode::Observe));
    assert_eq!(mode_of("mode: null"), Ok(Mode::Propose));
    for line in ["mode:", "mode: # auto"] {
        assert_eq!(mode_of(line), Err(vec![("Q103", 5)]), "{line}");
    }
}
