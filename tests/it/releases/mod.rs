//! Everything that an earlier release stored or offered still works. `tests/fixtures/releases/record` makes the
//! fixtures.

mod database;
mod stores;
mod surface;

use std::{fs, process::Command};

use quorate::{
    domain::base::time::Time,
    sim::{FakeTarget, SimulatedMemberState},
};
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{TestApp, repo_path};

const RELEASES: [&str; 5] = ["35097a75", "f74fbeb2", "d1308e97", "ee616119", "f664d35a"];
const RECORDED_STATES: [&str; 3] = ["at-rest", "awaiting-approval", "past-no-return"];

/// One recorded state of a release, unpacked beside that release's configuration and rules.
struct ReleaseFixture {
    dir: TempDir,
    /// The time at which the earlier release's server was killed, and its last response for each API path.
    recorded: Value,
    state: &'static str,
}

impl ReleaseFixture {
    /// Unpacks a state, and applies the documented upgrade steps to its rules.
    fn unpack(release: &str, state: &'static str) -> Self {
        let fixture = Self::unpack_as_released(release, state);
        crate::upgrade_rules::upgrade_rules(release, fixture.dir.path());
        fixture
    }

    fn unpack_as_released(release: &str, state: &'static str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let archive = repo_path(&format!("tests/fixtures/releases/{release}.tar.gz"));
        let tar = Command::new("tar")
            .args(["--no-same-owner", "-xf"])
            .arg(archive)
            .current_dir(dir.path())
            .status();
        assert!(tar.unwrap().success());
        for entry in fs::read_dir(dir.path().join(state)).unwrap().map(Result::unwrap) {
            fs::rename(entry.path(), dir.path().join(entry.file_name())).unwrap();
        }
        let recorded = fs::read(dir.path().join("recorded.json")).unwrap();
        Self { dir, recorded: serde_json::from_slice(&recorded).unwrap(), state }
    }

    /// Starts today's server at the recorded time, on a modelled cluster. Returns it and the recorded responses.
    async fn serve(self) -> (TestApp, serde_json::Map<String, Value>) {
        let cluster = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1");
        cluster.set_member_state("m3", SimulatedMemberState::Gone);
        if !self.state.ends_with("at-rest") {
            cluster.set_member_state("m2", SimulatedMemberState::Gone);
        }
        let at: Time = self.recorded["at"].as_str().unwrap().parse().unwrap();
        let views = self.recorded["views"].as_object().unwrap().clone();
        (TestApp::start_from_folder(self.dir, at, cluster).await, views)
    }
}
