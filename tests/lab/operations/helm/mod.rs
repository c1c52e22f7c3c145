//! The Helm chart, tested with real `helm`.

mod agent;
mod hardened;
mod host_network;
mod install;
pub(crate) mod kubeadm;
mod network;
pub(crate) mod pod;
pub(crate) mod presets;
mod render;
mod roles;
mod values;

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::PathBuf,
    process::{Command, Output},
};

use regex::Regex;
use serde::Deserialize as _;
use serde_json::Value;

use crate::harness::{LabTools, QUORATE_BINARY, TestDir, repo_path};

const HELM_TEMPLATE_COMMAND: &str = "helm template quorate deploy/helm/quorate --namespace quorate \
                        --set image.repository=quorate";
/// The chart of release ee616119, from `helm package`, without its alerts and dashboards.
const RELEASED_CHART: &str = "tests/fixtures/kubernetes/chart-ee616119.tgz";
const ALL_OPTIONS_FLAG: &str = "--values tests/fixtures/kubernetes/helm-values.yaml";

/// A user's shell in a checkout. It has no cluster until a test writes the file `kubeconfig`.
struct HelmTestShell {
    dir: TestDir,
}

impl HelmTestShell {
    fn new() -> Self {
        let dir = TestDir::new("helm");
        for folder in ["deploy", "tests"] {
            symlink(repo_path(folder), dir.join(folder)).unwrap();
        }
        fs::create_dir(dir.join("bin")).unwrap();
        symlink(LabTools::path("HELM"), dir.join("bin/helm")).unwrap();
        symlink(LabTools::kubernetes_bin_dir().join("kubectl"), dir.join("bin/kubectl")).unwrap();
        symlink(QUORATE_BINARY, dir.join("bin/quorate")).unwrap();
        Self { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn bash(&self) -> Command {
        let path = format!("{}:{}", self.path("bin").display(), env::var("PATH").unwrap());
        let mut bash = Command::new("bash");
        bash.args(["-eo", "pipefail"])
            .current_dir(self.dir.path())
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.dir.path())
            .env("KUBECONFIG", self.path("kubeconfig"));
        bash
    }

    fn try_run(&self, script: &str) -> Output {
        self.bash().args(["-c", script]).output().unwrap()
    }

    /// Runs a script that must succeed without a warning from the API server.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let Output { status, stdout, stderr } = self.try_run(script);
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(status.success() && !stderr.contains("Warning:"), "{script}\n{stdout}{stderr}");
        stdout
    }

    /// The objects in the YAML stream that a script prints.
    #[track_caller]
    fn run_for_objects(&self, script: &str) -> RenderedManifests {
        let text = self.run(script);
        let documents = serde_yaml::Deserializer::from_str(&text);
        RenderedManifests(documents.map(|document| Value::deserialize(document).unwrap()).collect())
    }

    #[track_caller]
    fn render_chart(&self, flags: &str) -> RenderedManifests {
        self.run_for_objects(&format!("{HELM_TEMPLATE_COMMAND} {flags}"))
    }

    /// Installs or upgrades the chart, and returns its objects. What Helm prints is in the file `notes`.
    #[track_caller]
    fn install_chart(&self, flags: &str) -> RenderedManifests {
        let install = HELM_TEMPLATE_COMMAND.replace("template", "upgrade --install");
        self.run_for_objects(&format!(
            "{install} --create-namespace {flags} >notes
             helm get manifest quorate --namespace quorate"
        ))
    }
}

struct RenderedManifests(Vec<Value>);

impl RenderedManifests {
    fn all_of_kind(&self, kind: &str) -> Vec<&Value> {
        self.0.iter().filter(|object| object["kind"] == kind).collect()
    }

    #[track_caller]
    fn only_of_kind(&self, kind: &str) -> &Value {
        let all = self.all_of_kind(kind);
        assert_eq!(all.len(), 1, "objects of kind {kind}");
        all[0]
    }

    #[track_caller]
    fn named(&self, kind: &str, name: &str) -> &Value {
        let found =
            self.all_of_kind(kind).into_iter().find(|object| object["metadata"]["name"] == name);
        found.unwrap_or_else(|| panic!("no {kind} is named {name}"))
    }

    fn pod_spec(&self, kind: &str) -> &Value {
        &self.only_of_kind(kind)["spec"]["template"]["spec"]
    }
}

fn read_repo_file(path: &str) -> String {
    fs::read_to_string(repo_path(path)).unwrap()
}

const PUBLISHED_CHART: &str = "oci://ghcr.io/REPOSITORY/charts/quorate";
const LOCAL_CHART: &str =
    "deploy/helm/quorate --set-string=image.repository=registry.example/quorate,image.tag=1";

/// The code blocks of docs/start/helm.md that begin with this text. The checkout's chart replaces the published one.
fn documented_code_blocks(prefix: &str) -> Vec<String> {
    let (page, fence) =
        (read_repo_file("docs/start/helm.md"), Regex::new(r"(?s)```\w+\n(.*?)```").unwrap());
    let blocks =
        fence.captures_iter(&page).map(|found| found[1].replace(PUBLISHED_CHART, LOCAL_CHART));
    let blocks: Vec<_> = blocks.filter(|block| block.starts_with(prefix)).collect();
    assert!(!blocks.is_empty(), "no block begins with {prefix}");
    blocks
}
