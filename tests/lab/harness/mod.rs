//! Starts, queries and breaks real components, and stops exactly the processes that it started.
//!
//! The harness is synchronous, so that a test reads as a list of steps and `Drop` can clean up. Tests wait for a
//! condition (`eventually`), never for a fixed time. A typical end-to-end test:
//!
//! ```text
//! let etcd = LabEtcdBuilder::with_members(3).start(); // also .with_tls(), .on_hosts(hosts)
//! let setup = QuorateSetup::for_cluster(&etcd, "lab").with_auto_mode("30s")
//!     .with_grace_period("{for: 3s, samples: 3, max_gap: 2s}");
//! let alertmanager = LabAlertmanager::builder_posting_to(&setup.webhook_url()).start();
//! let prometheus = LabPrometheus::builder().scrape_etcd(&etcd, "lab").shipped_rules("1s")
//!     .alert_to(&alertmanager).start();
//! let quorate = setup.prometheus(&prometheus).alertmanager(&alertmanager).start();
//! etcd.put_many("m1", "k", 500);
//! etcd.destroy("m1");
//! etcd.destroy("m2");
//! eventually(GENEROUS_TIMEOUT, "it is healed", || quorate.get("clusters/lab").json()["verdict"] == "healthy");
//! ```
#![allow(dead_code, reason = "a set of tools; which ones the tests of the day use varies")]

use std::{
    future::Future,
    sync::LazyLock,
    thread,
    time::{Duration, Instant},
};

use tokio::runtime::Runtime;

pub(crate) use self::{
    cores::CoreSlot,
    daemon::Daemon,
    dice::SeededRng,
    dir::TestDir,
    hosts::{
        machines::Machines,
        netns::HostNamespaces,
        power::PowerSwitch,
        ssh::LabSshClient,
        volume::{LoopDataDisk, TmpfsDataVolume},
    },
    ports::{free_port, free_ports},
    report::table::add_summary_note,
    servers::{
        alertmanager::{AlertmanagerVersion, LabAlertmanager},
        certs::Certs,
        control_planes::{ApiServerRunner, LabControlPlanes},
        etcd::{EtcdInstallKind, LabEtcd, LabEtcdBuilder, LabEtcdMember},
        kubernetes::LabKubernetes,
        pods::{LabEtcdPods, STATEFULSET_PATH},
        power_controllers::{LabPowerController, POWER_PASSWORD},
        prometheus::LabPrometheus,
        quorate::{AGENT_BINARY, LabQuorate, QUORATE_BINARY, QuorateSetup, program_under_test},
        s3::LabS3Server,
        stock_monitoring,
        workers::{LabWorkers, create_healthy_lease},
    },
    tools::{LabTools, repo_path},
    traffic::{
        acknowledged::AckedWrite, relay::RecordingRelay, slow_link::SlowLink,
        webhook::LabWebhookBody, writer::BackgroundEtcdWriter,
    },
};

mod cores;
mod daemon;
mod dice;
mod dir;
mod hosts;
mod ports;
pub(crate) mod report;
mod servers;
mod tools;
pub(crate) mod traffic;

/// The default timeout. It is long enough for a slow machine that runs six clusters at once.
pub(crate) const GENEROUS_TIMEOUT: Duration = Duration::from_mins(3);

/// Polls until `condition` holds, at first 20 times a second. Panics with the message `what` after `within`.
#[track_caller]
pub(crate) fn eventually(within: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    eventually_some(within, what, || condition().then_some(()));
}

/// Polls until `ask` returns a value, and returns that value.
#[track_caller]
pub(crate) fn eventually_some<T>(
    within: Duration,
    what: &str,
    mut ask: impl FnMut() -> Option<T>,
) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = ask() {
            return value;
        }
        assert!(began.elapsed() < within, "not within {within:?}: {what}");
        // Poll less often as time passes, to leave CPU for the processes under test.
        thread::sleep(
            (began.elapsed() / 20).clamp(Duration::from_millis(50), Duration::from_millis(150)),
        );
    }
}

/// Runs a future to completion on the runtime shared by all tests in this process.
pub(crate) fn block_on_shared_runtime<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("a runtime needs nothing that a test machine lacks")
    });
    RUNTIME.block_on(future)
}

/// The short form of a run, incident or loss id, as shown to users.
pub(crate) fn short_id(id: &str) -> String {
    format!("{}_{}", id.split_once('_').unwrap().0, &id[id.len() - 8..])
}
