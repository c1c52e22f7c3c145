//! Starts real components, asks them, breaks them, and ends exactly what it started.
//!
//! Synchronous on purpose: a test reads as a list of things done, and `Drop` can clean up. Waiting
//! is always for a condition (`eventually`), never for a time. A whole way reads like this:
//!
//! ```text
//! let etcd = Layout::of(3).start();                       // also .with_tls(), .on(hosts)
//! let setup = Setup::of(&etcd, "lab").auto("30s").grace("{for: 3s, samples: 3, max_gap: 2s}");
//! let alertmanager = Alertmanager::posting_to(&setup.webhook()).start();
//! let prometheus = Prometheus::wanted().scrape_etcd(&etcd, "lab").shipped_rules("1s")
//!     .alert_to(&alertmanager).start();
//! let quorate = setup.prometheus(&prometheus).alertmanager(&alertmanager).start();
//! etcd.put_many("m1", "k", 500);
//! etcd.destroy("m1");
//! etcd.destroy("m2");
//! eventually(GENEROUS, "it is healed", || quorate.get("clusters/lab").json()["verdict"] == "healthy");
//! ```
#![allow(dead_code, reason = "a set of tools; which ones the tests of the day use varies")]

use std::{
    future::Future,
    sync::{LazyLock, Once},
    thread,
    time::{Duration, Instant},
};

use tokio::runtime::Runtime;

pub(crate) use self::{
    daemon::Daemon,
    dice::Random,
    dir::TestDir,
    hosts::{
        machines::Machines,
        netns::Hosts,
        ssh::Shell,
        volume::{Disk, Volume},
    },
    ports::{free_port, free_ports},
    report::table::tell,
    servers::{
        alertmanager::{Alertmanager, Generation},
        certs::Certs,
        control_planes::{By, Planes},
        etcd::{Etcd, Layout, Member, Unit},
        kubernetes::Kubernetes,
        pods::{Pods, SET},
        prometheus::Prometheus,
        quorate::{AGENT, PROGRAM, Quorate, Setup},
        s3::S3,
    },
    tools::{Tools, repository},
    traffic::{
        acknowledged::Ack, relay::Relay, slow_link::SlowLink, webhook::Webhook, writer::Client,
    },
};

mod daemon;
mod dice;
mod dir;
mod hosts;
mod ports;
pub(crate) mod report;
mod servers;
mod tools;
pub(crate) mod traffic;

/// Long enough for a slow machine with half a dozen clusters at once; a test that meets it has failed.
pub(crate) const GENEROUS: Duration = Duration::from_mins(3);

/// Waits until `condition` holds, asking 20 times a second at first; panics with `what` after `within`.
#[track_caller]
pub(crate) fn eventually(within: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    eventually_some(within, what, || condition().then_some(()));
}

/// Waits until `ask` gives a value, and returns it.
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
        // who has waited for long leaves the processors to what is waited for
        thread::sleep(
            (began.elapsed() / 20).clamp(Duration::from_millis(50), Duration::from_millis(150)),
        );
    }
}

/// Runs a future to its end on the runtime that all tests of this process share.
pub(crate) fn wait_for<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("a runtime needs nothing that a test machine lacks")
    });
    RUNTIME.block_on(future)
}

/// TLS in reqwest needs a process-wide provider, as quorate's own `main` sets one.
pub(crate) fn use_ring() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        rustls::crypto::ring::default_provider().install_default().expect("installed only here");
    });
}

/// The short form of a run, incident or loss id, as people see it.
pub(crate) fn short(id: &str) -> String {
    format!("{}_{}", id.split_once('_').unwrap().0, &id[id.len() - 8..])
}
