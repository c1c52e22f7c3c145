//! Acknowledged alerts and commands survive any exit.
//!
//! The store is tested from outside: with SIGKILL, a system call trace and a full disk.

use std::{
    collections::BTreeSet,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::json;

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcdBuilder, LabQuorate, LabWebhookBody, QuorateSetup, RecordingRelay,
        TestDir, eventually, report::store, traffic::http,
    },
    steps::{
        CLUSTER, await_healthy_at_revision, await_verdict, cluster_view, incidents, write_script,
    },
};

/// A configuration with a store but no clusters.
fn setup_without_clusters() -> QuorateSetup {
    let etcd = LabEtcdBuilder::with_members(1).start();
    QuorateSetup::for_cluster(&etcd, CLUSTER).set("/clusters", json!([]))
}

fn firing_webhook(name: &str) -> LabWebhookBody {
    LabWebhookBody::firing(name, "2026-11-21T03:33:52.24Z")
}

/// The names of all alerts that quorate knows, over all pages.
fn known_alert_names(quorate: &LabQuorate) -> BTreeSet<String> {
    let (mut names, mut after) = (BTreeSet::new(), String::new());
    loop {
        let page = quorate.get(&format!("alerts?limit=1000{after}")).json();
        for alert in page["items"].as_array().unwrap() {
            names.insert(alert["labels"]["alertname"].as_str().unwrap().to_owned());
        }
        let Some(next) = page["next"].as_str() else { return names };
        after = format!("&after={next}");
    }
}

/// Covers requirement E22 (tests/README.md), for alerts.
#[test]
fn acknowledged_alerts_survive_sigkill() {
    let mut quorate = setup_without_clusters().start();
    let acknowledged = Mutex::new(BTreeSet::new());
    let sent = AtomicU32::new(0);
    for round in 1..=10 {
        let webhook = quorate.webhook_url();
        let enough = acknowledged.lock().unwrap().len() + 20;
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    loop {
                        let name = format!("Alert{}", sent.fetch_add(1, Ordering::Relaxed));
                        if http::post(&webhook, firing_webhook(&name).body()).code != 200 {
                            break;
                        }
                        acknowledged.lock().unwrap().insert(name);
                    }
                });
            }
            eventually(GENEROUS_TIMEOUT, "20 answers", || {
                acknowledged.lock().unwrap().len() >= enough
            });
            quorate.kill9();
        });
        quorate.start();
        let (acknowledged, known) = (acknowledged.lock().unwrap(), known_alert_names(&quorate));
        let lost: Vec<_> = acknowledged.difference(&known).collect();
        assert!(lost.is_empty(), "lost in round {round}: {lost:?}");
    }
}

/// Traces the order of the system calls while one webhook is handled.
/// Covers requirement E22 (tests/README.md), for alerts.
#[test]
#[ignore = "tier: full"]
fn wal_is_synced_before_response() {
    let mut quorate = setup_without_clusters().write_without_starting();
    let trace = quorate.path("trace");
    let calls = "trace=fsync,fdatasync,pwrite64,write,writev,sendto,sendmsg,read,recvfrom";
    let out = trace.to_str().unwrap();
    quorate
        .daemon()
        .set_wrapper(&["strace", "-D", "-f", "-y", "-s", "20000", "-o", out, "-e", calls]);
    quorate.start();
    assert_eq!(quorate.post_webhook(&firing_webhook("TracedAlert")).code, 200);
    quorate.kill9();
    let text = fs::read_to_string(&trace).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let find = |from: usize, is: &dyn Fn(&str) -> bool| {
        lines[from..].iter().position(|line| is(line)).map(|at| from + at)
    };
    let is_log = |line: &str| line.contains("journal.db-wal>");
    let asked = find(0, &|line| {
        line.contains("TracedAlert") && (line.contains("recvfrom(") || line.contains("read("))
    });
    let asked = asked.or_else(|| find(0, &|line| line.contains("TracedAlert")));
    let asked = asked.expect("the request was read");
    let answered = find(asked, &|line| line.contains("HTTP/1.1 200")).expect("it was answered");
    // Find the last write before the response. When SQLite restarts its WAL, it first writes and syncs the header, and
    // that earlier sync does not cover the alert.
    let is_write = |line: &&str| line.contains("pwrite64(") && is_log(line);
    let written = lines[asked..answered].iter().rposition(is_write);
    let written = asked + written.expect("the log was written");
    let synced = find(written, &|line| line.contains("sync(") && is_log(line));
    let synced = synced.expect("the log was synced");
    let synced = if lines[synced].ends_with("<unfinished ...>") {
        let thread = lines[synced].split_whitespace().next().unwrap();
        let resumed = |line: &str| line.starts_with(thread) && line.contains("sync resumed");
        find(synced, &resumed).expect("the sync ended")
    } else {
        synced
    };
    assert!(lines[synced].ends_with("= 0"), "{}", lines[synced]);
    let around = lines[asked..=answered.max(synced)].join("\n");
    assert!(written < synced && synced < answered, "{around}");
    let later = find(synced, &|line| line.contains("pwrite64(") && is_log(line));
    assert!(later.is_none_or(|later| later > answered), "written after the sync:\n{around}");
}

/// A small file system. Dropping it unmounts it.
struct SmallFileSystem {
    dir: TestDir,
}

impl SmallFileSystem {
    fn new(size: &str) -> Self {
        let dir = TestDir::new("disk");
        let options = format!("size={size}");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &options, "quorate-lab"]).arg(dir.path());
        assert!(mount.status().unwrap().success(), "mounting needs root");
        Self { dir }
    }

    /// Uses up all free space.
    fn fill(&self) {
        let ballast = self.dir.join("ballast");
        let mut file = fs::File::create(ballast).unwrap();
        let is_full = (0..1 << 16).any(|_| file.write_all(&[0; 4096]).is_err());
        assert!(is_full, "the disk has no end");
    }

    fn free_disk_space(&self) {
        fs::remove_file(self.dir.join("ballast")).unwrap();
    }
}

impl Drop for SmallFileSystem {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(self.dir.path()).status());
    }
}

/// Covers requirement E15 (tests/README.md), for our own disk.
#[test]
#[ignore = "tier: full"]
fn full_disk_returns_503_without_loss() {
    let disk = SmallFileSystem::new("8m");
    let data = disk.dir.join("data");
    let setup = setup_without_clusters().set("/store/embedded/path", json!(data));
    let mut quorate = setup.start();
    assert_eq!(quorate.post_webhook(&firing_webhook("Before")).code, 200);
    disk.fill();
    let mut acknowledged = BTreeSet::from(["Before".to_owned()]);
    // Pages already allocated to the WAL may hold a few more alerts.
    let refused = (0..2000).find_map(|n| {
        let name = format!("Full{n}");
        let answer = quorate.post_webhook(&firing_webhook(&name));
        match answer.code {
            200 => drop(acknowledged.insert(name)),
            503 => return Some(name),
            code => panic!("{code}: {}", answer.text),
        }
        None
    });
    let refused = refused.expect("a full disk is noticed");
    assert_eq!(
        quorate.post_webhook(&firing_webhook(&refused)).code,
        503,
        "a repeat is not taken for known"
    );
    assert!(!known_alert_names(&quorate).contains(&refused), "what is not durable is not shown");
    assert_eq!(http::get(&format!("{}/-/healthy", quorate.url())).code, 200);
    disk.free_disk_space();
    eventually(GENEROUS_TIMEOUT, "the repeat is taken", || {
        quorate.post_webhook(&firing_webhook(&refused)).code == 200
    });
    acknowledged.insert(refused);
    quorate.kill9();
    quorate.start();
    assert_eq!(known_alert_names(&quorate), acknowledged);
}

/// Covers requirement E21 (tests/README.md), for two servers on one store.
#[test]
#[ignore = "tier: full"]
fn locked_store_rejects_second_server() {
    let mut first = setup_without_clusters().start();
    let pid = first.daemon().pid().unwrap();
    assert_eq!(first.post_webhook(&firing_webhook("Held")).code, 200);
    let path = first.path("data");
    let mut second =
        setup_without_clusters().set("/store/embedded/path", json!(path)).write_without_starting();
    second.daemon().start();
    assert_eq!(second.daemon().wait().code(), Some(1));
    let said = second.log();
    assert!(said.contains("locked by") && said.contains(&pid.to_string()), "{pid}: {said}");
    assert_eq!(
        first.post_webhook(&firing_webhook("StillHeld")).code,
        200,
        "the first one is not disturbed"
    );
    // An idle server stops promptly and releases the store. The next server sees all of its alerts.
    let began = Instant::now();
    assert_eq!(first.sigterm().code(), Some(0), "{}", first.log());
    assert!(began.elapsed() < Duration::from_secs(10), "an idle server has nothing to wait for");
    second.start();
    assert_eq!(
        known_alert_names(&second),
        BTreeSet::from(["Held".to_owned(), "StillHeld".to_owned()])
    );
}

/// Writes a wrapper for starting quorate. If the file `slow` exists at startup, every `pwrite64` is delayed by 100 ms.
fn write_slow_io_wrapper(dir: &Path, slow: &Path) -> PathBuf {
    let body = format!(
        "[ -e '{}' ] || exec \"$@\"\nexec strace -D -f -qq -o '{}' -e trace=pwrite64 \
         -e inject=pwrite64:delay_enter=100000 \"$@\"",
        slow.display(),
        dir.join("trace").display()
    );
    write_script(dir, "slow-writes", &body)
}

/// Kills quorate after it has stored an alert, but before it has stored the incident. The incident must open after the
/// restart, although the alert is never sent again.
/// Covers requirement E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn stored_alert_opens_incident_after_crash() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let mut quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).write_without_starting();
    let slow = quorate.path("slow");
    let through = write_slow_io_wrapper(&quorate.path(""), &slow);
    quorate.daemon().set_wrapper(&[through.to_str().unwrap()]);
    let node = firing_webhook("KubeNodeNotReady").label("cluster", CLUSTER).label("node", "n1");
    let quorum = firing_webhook("etcdInsufficientMembers").label("cluster", CLUSTER);
    for (alert, response) in [(node, "node-not-ready"), (quorum, "etcd-quorum-lost")] {
        fs::write(&slow, "").unwrap();
        quorate.start();
        assert_eq!(quorate.post_webhook(&alert).code, 200);
        quorate.kill9();
        let rows = store::read_table_rows(&quorate.path("data"));
        let name = alert.body()["alerts"][0]["labels"]["alertname"].as_str().unwrap();
        assert!(rows.alerts.iter().any(|row| row.contains(name)), "{:#?}", rows.alerts);
        let opened = rows.journal.iter().any(|row| row.contains(response));
        assert!(!opened, "killed too late: {:#?}", rows.journal);
        fs::remove_file(&slow).unwrap();
        quorate.start();
        eventually(GENEROUS_TIMEOUT, &format!("an incident of {response} opens"), || {
            !incidents(&quorate, response).is_empty()
        });
        assert_eq!(incidents(&quorate, response).len(), 1);
        quorate.kill9();
    }
}

#[test]
#[ignore = "tier: full"]
fn unwritable_store_pages_and_shows_no_stale_verdict() {
    let (etcd, pager) = (LabEtcdBuilder::with_members(3).start(), RecordingRelay::start());
    let (disk, setup) = (SmallFileSystem::new("8m"), QuorateSetup::for_cluster(&etcd, CLUSTER));
    let key = setup.dir().join("routing-key");
    fs::write(&key, "r0ut1ng").unwrap();
    let quorate = setup
        .set("/store/embedded/path", json!(disk.dir.join("data")))
        .set("/notify", json!({"pagerduty": {"routing_key_file": key, "url": pager.url()}}))
        .start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
    let has_event = |action: &str| {
        let mut events = pager.received_requests().into_iter().map(|request| request.body);
        events.any(|it| it["payload"]["class"] == "database" && it["event_action"] == action)
    };
    disk.fill();
    // Pages already allocated to the WAL hold a few more alerts, also after a checkpoint.
    let mut alerts = (0..u32::MAX).map(|n| firing_webhook(&format!("Full{n}")));
    eventually(GENEROUS_TIMEOUT, "the store pages", || {
        assert!(alerts.by_ref().take(2000).any(|alert| quorate.post_webhook(&alert).code == 503));
        has_event("trigger")
    });
    assert_eq!(cluster_view(&quorate)["verdict"], "unknown");
    disk.free_disk_space();
    eventually(GENEROUS_TIMEOUT, "an alert is stored", || {
        quorate.post_webhook(&firing_webhook("After")).code == 200
    });
    await_verdict(&quorate, "healthy");
    eventually(GENEROUS_TIMEOUT, "the page resolves", || has_event("resolve"));
}

#[test]
#[ignore = "tier: full"]
fn server_starts_on_a_full_disk_and_pages() {
    let (etcd, pager) = (LabEtcdBuilder::with_members(1).start(), RecordingRelay::start());
    let (disk, setup) = (SmallFileSystem::new("8m"), QuorateSetup::for_cluster(&etcd, CLUSTER));
    let (key, data) = (setup.dir().join("routing-key"), disk.dir.join("data"));
    fs::write(&key, "r0ut1ng").unwrap();
    let mut quorate = setup
        .set("/store/embedded/path", json!(data))
        .set("/notify", json!({"pagerduty": {"routing_key_file": key, "url": pager.url()}}))
        .start();
    assert_eq!(quorate.post_webhook(&firing_webhook("Before")).code, 200);
    // A clean stop deletes the WAL and its index, so the next start has no disk space at all.
    assert_eq!(quorate.sigterm().code(), Some(0));
    disk.fill();
    quorate.start();
    assert_eq!(known_alert_names(&quorate), BTreeSet::from(["Before".to_owned()]));
    eventually(GENEROUS_TIMEOUT, "the store pages", || {
        pager.received_requests().iter().any(|it| it.body["payload"]["class"] == "database")
    });

    disk.free_disk_space();
    eventually(GENEROUS_TIMEOUT, "an alert is stored", || {
        quorate.post_webhook(&firing_webhook("After")).code == 200
    });
    let mut check = Command::new(crate::harness::QUORATE_BINARY);
    check.args(["store", "check"]).arg(&data);
    assert!(check.status().unwrap().success(), "other processes can read the store again");
    quorate.kill9();
    quorate.start();
    assert_eq!(known_alert_names(&quorate), ["After", "Before"].map(str::to_owned).into());
}
