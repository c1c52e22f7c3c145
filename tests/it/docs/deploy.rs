//! The manifests in `deploy/kubernetes` and the examples match the rest of the repository.

use std::{collections::BTreeSet, fs, path::Path};

use regex::Regex;
use serde_yaml::Value;

use crate::harness::{run_quorate, write_credential_file};

fn read_repo_file(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

#[test]
fn example_playbooks_fit_thirty_lines() {
    for name in [
        "own-alerts/expand-volume",
        "own-alerts/poll-job",
        "plain-hosts/rules/collect-diagnostics",
        "plain-hosts/rules/restart-service",
    ] {
        let text = read_repo_file(&format!("deploy/examples/{name}.yaml"));
        let playbook = text.split("---\n").find(|part| part.contains("kind: Playbook")).unwrap();
        assert!(playbook.lines().count() <= 30, "{name}");
    }
}

#[test]
fn manifest_alerts_match_shipped_alerts() {
    let groups = |path: &str| {
        let read = serde_yaml::from_str::<Value>(&read_repo_file(path)).unwrap();
        let groups = read.get("groups").or_else(|| read["spec"].get("groups"));
        groups.and_then(Value::as_sequence).unwrap().clone()
    };
    let folder = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("rules/alerts")).unwrap();
    let names = folder.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let names: BTreeSet<_> = names.filter(|name| name != "tests").collect();
    let shipped = names.iter().flat_map(|name| groups(&format!("rules/alerts/{name}")));
    let made = groups("deploy/kubernetes/alerts.yaml");
    assert!(made == shipped.collect::<Vec<_>>(), "run deploy/kubernetes/alerts");
}

#[test]
fn images_use_required_rust_version() {
    let (cargo, image) = (read_repo_file("Cargo.toml"), read_repo_file("deploy/Containerfile"));
    let version = Regex::new(r#"rust-version = "(.*)""#).unwrap().captures(&cargo).unwrap();
    assert!(image.contains(&format!("/rust:{}-", &version[1])), "{}", &version[1]);
    for name in ["advisories", "ci", "release"] {
        let workflow = read_repo_file(&format!(".github/workflows/{name}.yaml"));
        assert!(workflow.contains(&format!(" rust:{}-", &version[1])), "{name}");
    }
}

/// Every file that the configuration names must come from the image or the Secret.
#[tokio::test]
async fn pod_configuration_passes_check() {
    const SECRET_MOUNT_DIR: &str = "/etc/quorate/secret/";
    let text = read_repo_file("deploy/kubernetes/quorate.yaml");
    let dir = tempfile::tempdir().unwrap();
    let names = Regex::new(&format!("{SECRET_MOUNT_DIR}([a-z0-9_.-]+)")).unwrap();
    let names: BTreeSet<_> = names.captures_iter(&text).map(|found| found[1].to_owned()).collect();
    assert!(names.len() > 5, "{names:?}");
    for name in names {
        let leads = r#"{"clusters": [{"name": "c", "cluster": {"server": "https://10.0.0.1:6443"}}], "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}], "current-context": "c"}"#;
        write_credential_file(&dir.path().join(&name));
        if name.ends_with("kubeconfig") {
            fs::write(dir.path().join(name), leads).unwrap();
        }
    }
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/rules/");
    let text = text.replace(SECRET_MOUNT_DIR, &format!("{}/", dir.path().display()));
    let text = text
        .replace("[/usr/share/quorate/rules]", &format!("[{rules}responses, {rules}playbooks]"));
    let path = dir.path().join("quorate.yaml");
    fs::write(&path, text).unwrap();
    let checked = run_quorate(&["check", "--strict", path.to_str().unwrap()], &[]).await;
    assert_eq!(checked.code, 0, "{}{}", checked.stdout, checked.stderr);
}
