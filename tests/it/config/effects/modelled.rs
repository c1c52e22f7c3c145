//! Starts a server for modelled clusters from a configuration file, in virtual time.

use std::{sync::Arc, time::Duration};

use quorate::{
    app::{App, AppParts, Origin, TargetFactory},
    config::{self, WatchedConfigFiles},
    domain::{base::time::Time, inventory::Cluster},
    engine::clock::Clock,
    sim::FakeTarget,
    store::memory,
    targets::{Target, dispatch::catalogue::catalogue},
};

use super::doctor::ConfigDir;
use crate::harness::cluster_entry_yaml;

/// Sunday, 17 March 2030, 17:46:40 UTC.
pub(super) const START_TIME: Time = Time(1_900_000_000_000);
/// The action of both playbooks.
pub(super) const ACTION: &str = "host.run";

const PLAYBOOKS: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: inspect, description: For a test.}
spec:
  destroys: nothing
  steps: [{name: read, timeout: 5m, host.run: {host: h-m1, argv: [/srv/inspect], changes: nothing}}]
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: inspect-gold, description: For a test.}
spec:
  destroys: nothing
  steps:
    - name: read
      when: 'cluster.labels["tier"] == "gold" && cluster.hosts["h-m1"].zone == "a"'
      host.run: {host: h-m1, argv: [/srv/inspect], changes: nothing}
"#;

/// A server with the playbooks `inspect` and `inspect-gold`. Its test must have paused the clock.
pub(super) struct ModelledServer {
    pub(super) app: App,
    /// The clusters `c0`, `c1` and so on.
    pub(super) models: Vec<FakeTarget>,
    _dir: ConfigDir,
}

/// The entry of the cluster with this index, with further lines.
pub(super) fn entry_with(index: usize, settings: &str) -> String {
    format!("{}{settings}\n", cluster_entry_yaml(&format!("c{index}")))
}

/// Writes a configuration with these top-level lines and cluster entries.
fn write_config(dir: &ConfigDir, settings: &str, entries: &[String]) {
    dir.write("mine.yaml", PLAYBOOKS);
    for (index, entry) in entries.iter().enumerate() {
        dir.write(&format!("clusters.d/{index:02}.yaml"), entry);
    }
    let fixed = "listen: 127.0.0.1:0\nstore: {embedded: {path: .}}\nrules: [mine.yaml]\nclusters: [clusters.d]";
    dir.write("quorate.yaml", &format!("{fixed}\n{settings}\n"));
}

/// Lets virtual time pass.
pub(super) async fn pass_seconds(seconds: u64) {
    let span = Duration::from_secs(seconds);
    tokio::time::sleep(span).await;
}

impl ModelledServer {
    /// `prepare` changes each cluster's model before the start.
    pub(super) async fn start(
        settings: &str,
        entries: &[String],
        prepare: fn(FakeTarget) -> FakeTarget,
    ) -> Self {
        quorate_targets::net::crypto::install_provider();
        let dir = ConfigDir::new();
        write_config(&dir, settings, entries);
        let (file, folder) = (dir.path("quorate.yaml"), dir.path(""));
        let opened = config::open(Some(&file), &folder, &catalogue());
        let (config, rules) = opened.valid.unwrap_or_else(|| panic!("{:#?}", opened.checked.found));
        let mut models = Vec::new();
        let mut clusters = Vec::new();
        for cluster in &config.clusters {
            let model =
                FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name(cluster.name.as_str());
            let model = prepare(model.revision(100));
            let target: Arc<dyn Target> = Arc::new(model.clone());
            clusters.push((cluster.clone(), target));
            models.push(model);
        }
        let targets = |_: Arc<Cluster>| -> Arc<dyn Target> { panic!("no entry is reloaded") };
        let app = App::start(AppParts {
            catalogue: catalogue(),
            store: memory(),
            clusters,
            targets: TargetFactory(Arc::new(targets)),
            sources: WatchedConfigFiles::from_config(Some(&file), &config),
            origin: Origin { file: Some(file.clone()), folder },
            clock: Clock::at(START_TIME),
            config,
            rules,
        });
        Self { app: app.await.unwrap(), models, _dir: dir }
    }

    /// For each cluster, whether a playbook has called its action.
    pub(super) fn called(&self) -> Vec<bool> {
        let is_called = |model: &FakeTarget| model.calls().iter().any(|call| call.0 == ACTION);
        self.models.iter().map(is_called).collect()
    }

    /// Whether a cluster's last probe found it healthy. `None` before the first one.
    pub(super) fn is_healthy(&self, index: usize) -> Option<bool> {
        let cell = self.app.handle().state().cell(&format!("c{index}")).unwrap();
        cell.last_observation().map(|probe| probe.judgement.is_healthy())
    }

    /// The number of runs that the first cluster remembers.
    pub(super) fn run_count(&self) -> usize {
        self.app.handle().state().cell("c0").unwrap().state.runs.values().count()
    }
}
