//! The JSON schemas are current, accept every shipped file and reject common mistakes.

mod drift;

use std::{
    fs,
    path::{Path, PathBuf},
};

use boon::{Compiler, SchemaIndex, Schemas};
use serde_json::Value;

use crate::harness::{repo_path, run_quorate};

const MODELINE: &str = "# yaml-language-server: $schema=";
pub(crate) const EXAMPLE_CONFIG_FILES: [&str; 2] =
    ["deploy/examples/quorate.yaml", "deploy/kubernetes/quorate.yaml"];

/// The paths in a folder, sorted by name.
pub(crate) fn files_in(folder: &Path) -> Vec<PathBuf> {
    let mut all: Vec<_> = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()).collect();
    all.sort();
    all
}

/// Validates YAML against the schema in its modeline, as an editor does.
#[derive(Default)]
struct ModelineValidator {
    compiler: Compiler,
    schemas: Schemas,
}

impl ModelineValidator {
    /// Compiles the schema that a file names. Compiling also validates it against its draft's metaschema.
    fn schema_of(&mut self, file: &Path, text: &str) -> SchemaIndex {
        let named = text.lines().next().and_then(|line| line.strip_prefix(MODELINE));
        let named = named.unwrap_or_else(|| panic!("{} names no schema", file.display()));
        let path = file.parent().unwrap().join(named).canonicalize().unwrap();
        self.compiler.compile(path.to_str().unwrap(), &mut self.schemas).unwrap()
    }

    fn validate(&mut self, file: &Path, text: &str) -> Result<(), String> {
        let schema = self.schema_of(file, text);
        serde_yaml::Deserializer::from_str(text).try_for_each(|document| {
            let value: Value = serde::Deserialize::deserialize(document).unwrap();
            self.schemas.validate(&value, schema).map_err(|error| format!("{error:#}"))
        })
    }
}

#[tokio::test]
async fn schemas_and_config_reference_are_current() {
    let kept = files_in(&repo_path("rules/schemas"));
    assert!(kept.len() >= 3, "{kept:?}");
    for file in kept {
        let name = file.file_name().unwrap().to_str().unwrap();
        let kind = name.strip_suffix(".schema.json").unwrap();
        let is_same =
            run_quorate(&["schema", kind], &[]).await.stdout == fs::read_to_string(&file).unwrap();
        assert!(is_same, "run `quorate schema {kind} >rules/schemas/{name}`");
    }
    let page = fs::read_to_string(repo_path("docs/reference/configuration.md")).unwrap();
    let is_same = run_quorate(&["schema", "config", "--markdown"], &[]).await.stdout == page;
    assert!(is_same, "run `quorate schema config --markdown >docs/reference/configuration.md`");
    for told in
        ["(a duration, 1s to 5m; default `10s`)", "(a size, 1KiB to 256MiB; default `10MiB`)"]
    {
        assert!(page.contains(told), "{told}");
    }
}

#[test]
fn shipped_files_match_their_schemas() {
    let is_of_rules = |path: &PathBuf| !path.ends_with("alerts") && !path.ends_with("schemas");
    let folders = files_in(&repo_path("rules")).into_iter().filter(|path| path.is_dir());
    let rules = folders.filter(is_of_rules).flat_map(|folder| files_in(&folder));
    let rules = rules.filter(|path| !path.ends_with("README.md"));
    let files: Vec<_> = rules.chain(EXAMPLE_CONFIG_FILES.map(repo_path)).collect();
    assert!(files.len() > 30, "{files:?}");
    let mut editor = ModelineValidator::default();
    for file in files {
        let validated = editor.validate(&file, &fs::read_to_string(&file).unwrap());
        assert_eq!(validated, Ok(()), "{}", file.display());
    }
}

#[test]
fn schemas_reject_common_mistakes() {
    let response = "rules/responses/etcd-quorum-lost.yaml";
    let (playbook, config) =
        ("rules/playbooks/etcd-rebuild-hosts.yaml", "deploy/examples/quorate.yaml");
    let mut editor = ModelineValidator::default();
    for (file, right, wrong) in [
        (response, "kind: Response", "kind: Playbook"),
        (response, "about: etcd", "about: etdc"),
        (response, "  confirm:", "  confrim:"),
        (response, "samples: 6", "samples: 1"),
        (response, "max_gap: 15s", "max_gap: 15"),
        (response, "max_gap: 15s", "max_gap: 1.5s"),
        (response, "    nodes: '", "    Nodes: '"),
        (response, "    nodes: '{", "    nodes: '"),
        (playbook, "etcd.restore:", "etcd.restor:"),
        (playbook, "etcd.restore:", "etcd.assess: {}\n      etcd.restore:"),
        (playbook, "to: old", "to: older"),
        (playbook, ", to: old", ""),
        (playbook, "to: old", "to: old, force: true"),
        (playbook, "irreversible: true", "irreversible: yes please"),
        (playbook, "  destroys: data", "  destroys: all"),
        (config, "mode: observe", "mode: automatic"),
        (config, "transport: ssh", "transport: telnet"),
        (config, "client: https://10.0.0.1:2379", "client: 10.0.0.1:2379"),
        (config, "{systemd: etcd.service}", "{systemd: etcd}"),
        (config, "{systemd: etcd.service}", "{systemd: etcd.service, static_pod: /etcd.yaml}"),
        (config, "data_dir: /var", "data_dir: var"),
        (config, "      layout: hosts\n", "      endpoints: [https://10.0.0.1:2379]\n"),
        (config, "ca_file: ", "ca: "),
        (config, "listen:", "webhook: {max_body: 10MB}\nlisten:"),
    ] {
        let (file, text) = (repo_path(file), fs::read_to_string(repo_path(file)).unwrap());
        let text = quorate_domain::rules::playbook::phases::inline_phases(&text);
        assert!(text.contains(right), "{right}");
        assert!(editor.validate(&file, &text.replacen(right, wrong, 1)).is_err(), "{wrong}");
    }
}

#[tokio::test]
async fn check_ignores_schema_files() {
    let checked = run_quorate(&["check", "rules"], &[]).await;
    assert!(checked.code == 0 && !checked.stderr.contains("schema"), "{checked:?}");
}
