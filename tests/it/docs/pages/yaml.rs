//! Runs `quorate check` on the YAML in the docs. A fragment is merged into a complete file, at the level that its
//! indentation implies.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::{all_code_blocks, assert_no_faults, repo_file_contains};
use crate::harness::{repo_path, run_quorate, write_credential_file};

/// Files that promtool and amtool check in `tests/run alerts`. A block for those tools must be a verbatim excerpt of
/// one.
const THIRD_PARTY_CONFIG_FILES: [&str; 4] = [
    "deploy/examples/alertmanager.yml",
    "deploy/examples/prometheus.yml",
    "rules/alerts/etcd.yaml",
    "rules/alerts/kubernetes.yaml",
];

const KUBECONFIG: &str = r#"{"clusters": [{"name": "c", "cluster": {"server": "https://10.0.0.1:6443"}}], "current-context": "c",
    "users": [{"name": "u", "user": {"token": "t"}}], "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]}"#;

/// The shipped example configuration, with `part` merged in at the level that `indent` implies.
fn example_config_with(part: &Value, indent: usize) -> Result<Value, String> {
    let example = fs::read_to_string(repo_path("deploy/examples/quorate.yaml")).unwrap();
    let mut whole: Value = serde_yaml::from_str(&example).unwrap();
    let place = match indent {
        0 => &mut whole,
        4 => &mut whole["clusters"][0],
        6 => &mut whole["clusters"][0]["etcd"],
        _ => {
            return Err(
                "indent it as in quorate.yaml: by 0, by 4 in a cluster, by 6 in its `etcd`".into(),
            );
        }
    };
    let place = place.as_object_mut().unwrap();
    place.extend(part.as_object().ok_or("it is neither a map nor steps")?.clone());
    if part["etcd"]["layout"] == "statefulset" {
        place.retain(|key, _| !["hosts", "ssh"].contains(&key.as_str()));
    }
    Ok(whole)
}

/// Creates in `dir` the files that a configuration names, and rewrites its paths to point to them.
fn create_referenced_files(value: &mut Value, dir: &Path) {
    for item in value.as_array_mut().into_iter().flatten() {
        create_referenced_files(item, dir);
    }
    for (key, inner) in value.as_object_mut().into_iter().flatten() {
        match inner.as_str() {
            Some(name)
                if ["kubeconfig", "file"].contains(&key.as_str())
                    || (key.ends_with("_file") && key != "config_file") =>
            {
                let file = dir.join(Path::new(name).file_name().unwrap());
                write_credential_file(&file);
                if key == "kubeconfig" {
                    fs::write(&file, KUBECONFIG).unwrap();
                }
                *inner = json!(file);
            }
            _ => create_referenced_files(inner, dir),
        }
    }
}

/// Fills `dir` with the shipped rules and a configuration that includes `part`. Returns the configuration's path.
pub(super) fn write_configuration(
    part: &Value,
    indent: usize,
    dir: &Path,
) -> Result<String, String> {
    let mut whole = example_config_with(part, indent)?;
    create_referenced_files(&mut whole, dir);
    std::os::unix::fs::symlink(repo_path("rules"), dir.join("rules")).unwrap();
    let file = dir.join("quorate.yaml");
    fs::write(&file, serde_yaml::to_string(&whole).unwrap()).unwrap();
    Ok(file.display().to_string())
}

async fn check_yaml_block(text: &str) -> Result<(), String> {
    // `tests/run rules` checks and plays these files.
    let examples = [
        "deploy/examples/own-alerts/disk-cleanup.yaml",
        "deploy/examples/own-alerts/scenarios/disk-cleanup.yaml",
    ];
    if examples.iter().any(|file| repo_file_contains(file, text)) {
        return Ok(());
    }
    if THIRD_PARTY_CONFIG_FILES.iter().any(|file| repo_file_contains(file, text)) {
        return Ok(());
    }
    let dir = tempfile::tempdir().unwrap();
    let own = dir.path().join("block.yaml");
    let first_document = text.split_once("\n---\n").map_or(text, |(first, _)| first);
    let part: Value = serde_yaml::from_str(first_document).map_err(|error| error.to_string())?;
    if ["units", "paths", "programs"].iter().any(|key| part.get(key).is_some()) {
        fs::write(&own, text).unwrap();
        return quorate::config::read_agent_limits(&own)
            .map(drop)
            .map_err(|found| format!("{found:#?}"));
    }
    let file = if part.get("kind").is_some() {
        fs::write(&own, text).unwrap();
        own.display().to_string()
    } else if part.is_array() {
        let head = "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {name: page, description: Of a page.}\n\
                    spec:\n  destroys: nothing\n  params: {member: {type: member}}\n  steps:\n";
        fs::write(&own, format!("{head}{text}")).unwrap();
        own.display().to_string()
    } else {
        write_configuration(&part, text.len() - text.trim_start_matches(' ').len(), dir.path())?
    };
    let is_scenario = part["kind"] == "Scenario";
    let verb: &[&str] = if is_scenario {
        &["test", "rules/responses", "rules/playbooks"]
    } else if part["kind"] == "Response" {
        &["check", "--format", "concise", "rules/playbooks"]
    } else {
        &["check", "--format", "concise"]
    };
    let checked = run_quorate(&[verb, &[file.as_str()]].concat(), &[]).await;
    let is_good = checked.code == 0 && !checked.stderr.contains("is not checked");
    if is_good { Ok(()) } else { Err(checked.stdout + &checked.stderr) }
}

#[tokio::test]
async fn documented_yaml_is_valid() {
    let (mut faults, mut count) = (Vec::new(), 0);
    for block in all_code_blocks().filter(|block| block.language == "yaml") {
        // tests/lab/operations/helm renders these blocks with Helm and checks the result.
        if block.place.starts_with("docs/start/helm.md:") && block.text.starts_with("# values.yaml")
        {
            continue;
        }
        count += 1;
        faults.extend(
            check_yaml_block(&block.text).await.err().map(|why| format!("{}: {why}", block.place)),
        );
    }
    assert_no_faults(&faults);
    assert!(count >= 9, "{count}");
}

#[tokio::test]
async fn wrong_key_fails_every_block_kind() {
    for text in [
        "lisen: 127.0.0.1:1\n",
        "    mod: auto\n",
        "      data_dirs: /var/lib/etcd\n",
        "units: [etcd.service]\npath: [/var]\n",
        "    - {name: a, host.rum: {}}\n",
        "route: {receiver: nobody}\n",
        "groups: []\n",
    ] {
        assert!(check_yaml_block(text).await.is_err(), "{text}");
    }
}
