//! A release of the chart with `monitoring.release`, whose server runs outside a pod. Only addresses and paths differ from
//! what `helm template` prints.

use std::{fs, path::PathBuf, process::Command};

use serde_json::json;

use super::{HelmTestShell, RenderedManifests, mount_volumes, start_server_as_pod};
use crate::harness::{Daemon, LabAlertmanager, LabEtcd, LabKubernetes, LabPrometheus, free_port};

pub(crate) struct ChartRelease {
    terminal: HelmTestShell,
    objects: RenderedManifests,
    port: u16,
}

impl ChartRelease {
    /// Renders the chart with these flags and the user's own rules, and creates the pod's service account.
    pub(crate) fn render(
        kubernetes: &LabKubernetes,
        flags: &str,
        rules: Option<&str>,
        (prometheus, alertmanager): (&LabPrometheus, &LabAlertmanager),
    ) -> Self {
        let terminal = HelmTestShell::new();
        fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
        let rules_flag = rules.map_or("", |rules| {
            fs::write(terminal.path("own.yaml"), rules).unwrap();
            "--set-file rules.own=own.yaml"
        });
        let objects =
            terminal.render_chart(&format!("--set monitoring.release=stack {flags} {rules_flag}"));
        let mut release = Self { terminal, objects, port: free_port() };
        release.redirect("http://prometheus-operated.monitoring.svc:9090", &prometheus.url());
        release.redirect("http://alertmanager-operated.monitoring.svc:9093", &alertmanager.url());
        release.create_account();
        release
    }

    /// Stands in for a preset's node: its loopback address leads to `m1`, and its files are etcd's client credentials.
    pub(crate) fn place_beside(&mut self, etcd: &LabEtcd) {
        self.redirect("https://127.0.0.1:2379", &etcd.member("m1").client);
        let set = self.objects.0.iter_mut().find(|object| object["kind"] == "StatefulSet").unwrap();
        let volumes = set["spec"]["template"]["spec"]["volumes"].as_array_mut().unwrap();
        volumes.retain(|volume| volume["hostPath"].is_null());
        let (certs, dir) = (etcd.certs().unwrap(), self.path("etc/quorate/etcd"));
        fs::create_dir_all(&dir).unwrap();
        for (name, file) in [
            ("ca_file", certs.ca()),
            ("cert_file", certs.file("client", "crt")),
            ("key_file", certs.file("client", "key")),
        ] {
            fs::copy(file, dir.join(name)).unwrap();
        }
    }

    pub(crate) fn start_server(&self, kubernetes: &LabKubernetes) -> Daemon {
        mount_volumes(&self.terminal, &self.objects, self.port);
        start_server_as_pod(&self.terminal, &self.objects, kubernetes)
    }

    /// Where a path of the pod is, given without its leading slash.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.terminal.path(name)
    }

    /// A shell like that of `kubectl exec` in the pod.
    pub(crate) fn shell(&self) -> Command {
        let mut shell = self.terminal.bash();
        shell.env("QUORATE_SERVER", format!("http://127.0.0.1:{}", self.port));
        shell.env("QUORATE_TOKEN_FILE", self.path("etc/quorate/tokens/oncall-token"));
        shell
    }

    /// Replaces an address in the server's configuration.
    fn redirect(&mut self, address: &str, url: &str) {
        let mut objects = self.objects.0.iter_mut();
        let text = objects.find_map(|object| object.pointer_mut("/data/quorate.yaml")).unwrap();
        let config = text.as_str().unwrap();
        assert!(config.contains(address), "{config}");
        *text = json!(config.replace(address, url));
    }

    fn create_account(&self) {
        let kinds = [
            "Namespace",
            "ServiceAccount",
            "Role",
            "RoleBinding",
            "ClusterRole",
            "ClusterRoleBinding",
        ];
        let items: Vec<_> =
            kinds.into_iter().flat_map(|kind| self.objects.all_of_kind(kind)).collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        fs::write(self.path("account.json"), list.to_string()).unwrap();
        self.terminal
            .run("kubectl create namespace quorate; kubectl create --filename account.json");
    }
}
