//! Real Patroni and `PostgreSQL` as etcd's clients, with Patroni's default timeouts.

use std::{
    fs,
    os::unix::fs::chown,
    process::Command,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use serde_json::json;
use tempfile::TempDir;

use super::{Operator, run_case};
use crate::{
    deployment::text_of,
    harness::{Daemon, LabEtcd, LabTools},
    steps::CLUSTER,
};

/// `PostgreSQL` refuses to run as root.
const NOBODY: u32 = 65534;
/// The test has its own network namespace.
const PORTS: [u16; 2] = [5441, 5442];
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// The leader key's TTL and one more cycle. A failover that a repair has caused begins within this time.
const LEADER_TTL: Duration = Duration::from_secs(40);

/// A primary and its replica.
struct Patroni {
    daemons: [Daemon; 2],
    _dir: TempDir,
}

impl Patroni {
    fn start(etcd: &LabEtcd) -> Self {
        let dir = tempfile::tempdir().unwrap();
        chown(dir.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        let hosts: Vec<_> =
            etcd.members().iter().map(|it| it.client.trim_start_matches("http://")).collect();
        let versions = fs::read_dir("/usr/lib/postgresql").unwrap();
        let bin_dir = versions.map(|version| version.unwrap().path().join("bin")).max();
        let daemons = PORTS.map(|port| {
            let [database, api] = [port, port + 3000].map(|port| format!("127.0.0.1:{port}"));
            let config = json!({
                "scope": "shop", "name": format!("pg{port}"), "etcd3": {"hosts": hosts},
                "restapi": {"listen": api, "connect_address": api},
                "bootstrap": {"dcs": {"ttl": 30}, "initdb": ["no-sync", {"auth": "trust"}]},
                "postgresql": {
                    "listen": database, "connect_address": database, "bin_dir": bin_dir,
                    "data_dir": dir.path().join(format!("data{port}")),
                    "pgpass": dir.path().join(format!("pgpass{port}")),
                    "parameters": {"unix_socket_directories": dir.path()},
                    "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replica"}},
                },
            });
            fs::write(dir.path().join(format!("{port}.yml")), config.to_string()).unwrap();
            // PostgreSQL leaves Patroni's session, so only the end of their PID namespace kills both.
            let patroni = format!(
                "setpriv --reuid={NOBODY} --regid={NOBODY} --clear-groups {} {port}.yml & wait",
                LabTools::path("PATRONI").display()
            );
            let mut daemon = Daemon::new(
                vec!["sh".into(), "-c".into(), patroni],
                dir.path(),
                &dir.path().join(format!("{port}.log")),
            );
            daemon.set_wrapper(&["unshare", "--pid", "--mount-proc", "--kill-child"]);
            daemon.set_env("HOME", dir.path().to_str().unwrap());
            daemon.start();
            daemon
        });
        Self { daemons, _dir: dir }
    }
}

impl Drop for Patroni {
    fn drop(&mut self) {
        if thread::panicking() {
            self.daemons.iter().for_each(|daemon| eprintln!("{}", daemon.log()));
        }
    }
}

/// The result of a statement, or `None` if it fails.
fn sql(port: u16, statement: &str) -> Option<String> {
    let address = format!("host=127.0.0.1 port={port} user=postgres connect_timeout=20");
    let output = Command::new("psql").args(["-XAtc", statement, &address]).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap().trim().to_owned())
}

/// The servers that accept writes.
fn primaries() -> Vec<u16> {
    let is_primary = |port: &u16| sql(*port, "SELECT pg_is_in_recovery()").as_deref() == Some("f");
    PORTS.into_iter().filter(is_primary).collect()
}

/// Each set of primaries, in order, that is seen during `repair` and until the leader key could have expired.
fn primaries_during(repair: impl FnOnce()) -> Vec<Vec<u16>> {
    let (stop, stopped) = mpsc::channel::<()>();
    let watcher = thread::spawn(move || {
        let mut seen = vec![primaries()];
        while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            seen.push(primaries());
        }
        seen.dedup();
        seen
    });
    repair();
    thread::sleep(LEADER_TTL);
    drop(stop);
    watcher.join().unwrap()
}

/// Creates a table on the only primary, and waits until both servers have it. Returns that primary.
fn await_replication(operator: &Operator<'_>, table: &str) -> u16 {
    let primary = operator.await_some("one primary accepts a write", || {
        let [primary] = primaries()[..] else { return None };
        sql(primary, &format!("CREATE TABLE IF NOT EXISTS {table} ()")).map(|_| primary)
    });
    operator.await_that("the replica follows", || {
        PORTS.iter().all(|port| sql(*port, &format!("TABLE {table}")).is_some())
    });
    primary
}

#[test]
#[ignore = "tier: all"]
fn repairs_never_leave_two_primaries() {
    run_case("patroni::repairs_never_leave_two_primaries", |operator, site| {
        let etcd = &site.etcd;
        etcd.fragment_database("m1", 240);
        let _patroni = Patroni::start(etcd);
        let primary = await_replication(operator, "before");

        let size = etcd.database_bytes("m1").0;
        let seen = primaries_during(|| {
            // The probes may have requested it already.
            operator.try_paste(&format!(
                "quorate run etcd-defragment --cluster {CLUSTER} --reason test"
            ));
            let request = operator.await_run("etcd-defragment", "awaiting_approval");
            operator.paste(&format!("quorate approve {} --reason test", text_of(&request["id"])));
            operator.await_run("etcd-defragment", "succeeded");
        });
        assert!(etcd.member_names().all(|name| etcd.database_bytes(name).0 < size / 10 * 7));
        assert_eq!(seen, [[primary]], "during the defragmentation");

        let seen = primaries_during(|| {
            etcd.destroy("m3");
            operator.await_run("etcd-replace-member", "awaiting_approval");
            operator.follow_advice("approve");
            operator.await_run("etcd-replace-member", "succeeded");
        });
        assert_eq!(seen, [[primary]], "during the replacement");

        // Patroni demotes its primary while etcd has no quorum.
        let seen = primaries_during(|| {
            etcd.destroy("m2");
            etcd.destroy("m3");
            operator.await_run("etcd-rebuild-hosts", "awaiting_approval");
            operator.follow_advice("approve");
            operator.await_run("etcd-rebuild-hosts", "succeeded");
            await_replication(operator, "after");
        });
        eprintln!("primaries during the rebuild: {seen:?}");
        assert!(seen.iter().all(|primaries| primaries.len() < 2), "{seen:?}");
        assert!(PORTS.iter().all(|port| sql(*port, "TABLE before").is_some()));
    });
}
