//! Starts an isolated copy of a member's data in order to read it.
//!
//! The copy has its own network namespace, because its peers would take it for the original. It is read through a
//! socket in its folder. Its process is found by its arguments, so nothing needs to survive a restart. Unlike a member,
//! it can safely be killed.

use std::{
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::Value as Json;
use tokio::net::TcpStream;

use super::scratch_tls;
use crate::{
    dispatch::deadline,
    etcd::client::{EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT},
    host::{
        process::{
            self,
            child::{self, ChildLifetime, ManagedChild},
            command::{DATA_DIR_TIMEOUT, last_line},
            netns,
        },
        storage::{
            files::{self, exists, run_blocking},
            lock,
            paths::MemberRunPaths,
        },
    },
    net::http,
};
use quorate_domain::{
    etcd::probe::{
        evidence::{MemberStatus, Process},
        reading::UnknownReadingCause,
    },
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// How long a copy may take to exit after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval while a copy starts or exits.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How many bytes at the end of a log are searched for the exit reason. A panic's stack trace can follow the reason.
const LOG_TAIL_BYTES: u64 = 64 * 1024;
/// The URL that a copy advertises. Nothing listens there.
const UNREACHABLE_URL: &str = "http://127.0.0.1:1";
/// A copy's client and peer sockets, in its working directory, the parent of its data directory. They are reached
/// through `/proc/<pid>/cwd`, because the full path may be too long for a socket.
const SOCKETS: [&str; 2] = ["client.sock", "peer.sock"];

/// A disposable data directory on which etcd is started in order to read it.
#[derive(Clone, Debug)]
pub(crate) struct ScratchCopy {
    pub(crate) name: String,
    pub(crate) data: PathBuf,
    pub(crate) wal: Option<PathBuf>,
    pub(crate) log: PathBuf,
    /// The lock file that the copy's process holds.
    pub(crate) lock: PathBuf,
    /// Whether to pass `--force-new-cluster`, because the data belongs to a larger cluster.
    pub(crate) force: bool,
    /// The `--initial-cluster` value, if this copy forms a cluster with others in the same folder.
    pub(crate) company: Option<String>,
}

/// A running copy that is its own leader. Dropping this stops it.
pub(crate) struct RunningScratchCopy {
    pub(crate) child: ManagedChild,
    pub(crate) process: Process,
    pub(crate) endpoint: String,
    pub(crate) status: MemberStatus,
}

/// The peer URL of a copy in a multi-copy cluster. It names a Unix socket, so that no port is open.
pub(crate) fn peer_url(name: &str) -> String {
    format!("unix://{name}:2380")
}

impl ScratchCopy {
    /// The scratch copy of a member.
    pub(crate) fn for_member(places: &MemberRunPaths, name: &str) -> Self {
        Self {
            name: name.into(),
            data: places.copied_data("scratch"),
            wal: places.copied_wal("scratch"),
            log: places.backup_dir().join("scratch.log"),
            lock: places.backup_dir().join("scratch.lock"),
            force: true,
            company: None,
        }
    }

    /// A single-member cluster whose data is in `dir`. Its log and its lock are beside that directory.
    pub(crate) fn in_dir(dir: &Path, name: &str) -> Self {
        Self {
            name: name.into(),
            data: dir.join("data"),
            wal: None,
            log: dir.with_extension("log"),
            lock: dir.with_extension("lock"),
            force: false,
            company: None,
        }
    }

    fn client_socket(&self) -> String {
        self.company.as_ref().map_or(SOCKETS[0].to_owned(), |_| format!("{}.sock", self.name))
    }

    fn data_argument(&self) -> String {
        format!("--data-dir={}", self.data.display())
    }

    /// The copy's etcd process and endpoint, if it is running.
    pub(crate) async fn running_process_and_endpoint(&self) -> Option<(Process, String)> {
        self.processes().await.into_iter().find_map(|process| {
            // Skip quorate's own launcher process (`quorate child`), which has the same arguments until it executes
            // etcd.
            let is_etcd = process.argv.get(1)? != "child";
            let is_open = !process.argv.iter().any(|word| word == "--client-cert-auth");
            let scheme = if is_open { "unix:" } else { scratch_tls::TLS_SOCKET_SCHEME };
            let endpoint = format!("{scheme}/proc/{}/cwd/{}", process.pid, self.client_socket());
            is_etcd.then_some((process, endpoint))
        })
    }

    /// Every process that has the copy's data directory among its arguments.
    async fn processes(&self) -> Vec<Process> {
        let argument = self.data_argument();
        run_blocking(move |_| Ok(process::find_by_argument(&argument))).await.unwrap_or_default()
    }

    /// Fails if the copy has no data.
    pub(crate) async fn ensure_data_exists(&self) -> Result<(), Failure> {
        let (data, name) = (self.data.join("member"), self.name.clone());
        run_blocking(move |_| {
            let message = || format!("there is no scratch copy of {name}");
            exists(&data)?.then_some(()).ok_or_else(|| Failure::new(ErrorKind::NotFound, message()))
        })
        .await
    }

    /// Takes the copy's lock, waiting for an earlier process to exit.
    pub(crate) async fn lock(&self) -> Result<File, Failure> {
        lock::acquire(&self.lock, EXIT_TIMEOUT).await
    }

    /// Starts etcd on the copied data, waits until it is the leader, and leaves it running. Its process holds the file
    /// lock `lock` until it exits. If it requires authentication and quorate has no password, it is restarted with TLS
    /// so that quorate can authenticate by certificate.
    pub(crate) async fn start(
        &self,
        cluster: &Cluster,
        lock: File,
    ) -> Result<(Process, String, MemberStatus), Failure> {
        let RunningScratchCopy { child, process, endpoint, status } =
            self.start_until_dropped(cluster, lock).await?;
        child.detach_from_effect(); // It runs until it is stopped or this process exits.
        Ok((process, endpoint, status))
    }

    /// Like `start`, but the copy stops when the result is dropped.
    pub(crate) async fn start_until_dropped(
        &self,
        cluster: &Cluster,
        lock: File,
    ) -> Result<RunningScratchCopy, Failure> {
        let again =
            lock.try_clone().map_err(|error| files::io_failure("locking", &self.lock, &error))?;
        if let Some(started) = self.start_with_tls_args(cluster, lock, None).await? {
            return Ok(started);
        }
        self.stop_process().await?;
        let tls_args = cluster.etcd.tls.as_ref().and_then(scratch_tls::server_tls_flags);
        let started = self.start_with_tls_args(cluster, again, tls_args).await?;
        started.ok_or_else(|| {
            let message =
                format!(
                    "the copy of {} requires authentication and does not accept quorate's certificate as a user",
                    self.name
                );
            Failure::new(ErrorKind::Denied, message)
        })
    }

    /// Starts the copy as a learner of `first`, with the same kind of authentication.
    pub(crate) async fn join_as_learner(
        &self,
        cluster: &Cluster,
        first: &RunningScratchCopy,
    ) -> Result<ManagedChild, Failure> {
        let tls = cluster
            .etcd
            .tls
            .as_ref()
            .filter(|_| first.endpoint.starts_with(scratch_tls::TLS_SOCKET_SCHEME));
        self.spawn(
            cluster,
            self.lock().await?,
            tls.and_then(scratch_tls::server_tls_flags),
            &self.log,
        )
        .await
    }

    /// Spawns the copy's process, without waiting for it to be ready.
    async fn spawn(
        &self,
        cluster: &Cluster,
        lock: File,
        tls_args: Option<Vec<String>>,
        log: &Path,
    ) -> Result<ManagedChild, Failure> {
        let alone = netns::check_isolation_available().await;
        if let Err(why) = &alone
            && self.force
        {
            self.ensure_no_peer_reachable(cluster, why).await?;
        }
        let (client, own) = (self.client_socket(), peer_url(&self.name));
        let (listens, known_as, members) = if let Some(members) = &self.company {
            (own.clone(), own, members.clone())
        } else {
            (
                format!("unix://{}", SOCKETS[1]),
                UNREACHABLE_URL.to_owned(),
                format!("{}={UNREACHABLE_URL}", self.name),
            )
        };
        let mut args = vec![
            format!("--name={}", self.name),
            self.data_argument(),
            format!(
                "--listen-client-urls={}://{client}",
                if tls_args.is_some() { "unixs" } else { "unix" }
            ),
            format!("--advertise-client-urls={UNREACHABLE_URL}"),
            format!("--listen-peer-urls={listens}"),
            format!("--initial-advertise-peer-urls={known_as}"),
            format!("--initial-cluster={members}"),
            "--logger=zap".into(),
        ];
        args.extend(self.wal.as_ref().map(|wal| format!("--wal-dir={}", wal.display())));
        args.extend(self.force.then(|| "--force-new-cluster".into()));
        args.extend(self.company.as_ref().map(|_| "--initial-cluster-state=existing".into()));
        args.extend(tls_args.into_iter().flatten());
        let etcd = &cluster.etcd.tools.etcd;
        args.insert(0, etcd.to_string_lossy().into_owned());
        let start = child::ChildSpawnOptions {
            argv: args,
            bond: ChildLifetime::Ours,
            limit: DATA_DIR_TIMEOUT,
            logs: Some(create_empty_log(log.to_owned()).await?),
            lock: Some(lock),
            // Keep etcd settings in quorate's environment from reaching the copy.
            bare: true,
            dir: self.data.parent().map(Path::to_owned),
            alone: alone.is_ok(),
        };
        ManagedChild::start(start).await.map_err(|error| {
            let message = format!(
                "{} cannot be started: {error}. Install it, or correct `etcd.tools.etcd`",
                etcd.display()
            );
            Failure::new(ErrorKind::Tool, message)
        })
    }

    /// Starts etcd on the copied data and waits until it is the leader. Returns `None` if it requires authentication
    /// and quorate has only a certificate, so that it must be restarted with TLS.
    async fn start_with_tls_args(
        &self,
        cluster: &Cluster,
        lock: File,
        tls_args: Option<Vec<String>>,
    ) -> Result<Option<RunningScratchCopy>, Failure> {
        // A restart with TLS logs to a second file. The first start's log must be kept, because it has the commit index
        // and discarded entries.
        let path =
            if tls_args.is_none() { self.log.clone() } else { self.log.with_extension("2.log") };
        // With a password, certificate authentication is not needed.
        let may_know_us =
            tls_args.is_none() && cluster.etcd.auth.is_none() && cluster.etcd.tls.is_some();
        let child = self.spawn(cluster, lock, tls_args, &path).await?;
        // Wait for most of the call's remaining time, because etcd reads the whole database before it serves, which
        // takes minutes for several gigabytes. The rest is reserved for stopping the copy.
        let left = deadline::effect_time_remaining().unwrap_or(DATA_DIR_TIMEOUT);
        let deadline = Instant::now() + left.saturating_sub((EXIT_TIMEOUT * 2).min(left / 4));
        loop {
            if child.has_exited() {
                return Err(self
                    .failure_from_log(&path, ErrorKind::Tool, "exited immediately")
                    .await);
            }
            if let Some((process, endpoint)) = self.running_process_and_endpoint().await {
                let status = status(cluster, &endpoint).await;
                if may_know_us && requires_authentication(cluster, &endpoint).await {
                    return Ok(None);
                }
                if !may_know_us
                    && status
                        .as_ref()
                        .is_err_and(|trouble| trouble.cause == UnknownReadingCause::Auth)
                {
                    self.ensure_login_accepted(cluster, &endpoint).await?;
                }
                if let Some(status) = status.ok().filter(is_own_leader) {
                    return Ok(Some(RunningScratchCopy { child, process, endpoint, status }));
                }
            }
            if Instant::now() >= deadline {
                // Read the log before stopping the copy, because the shutdown logs errors of its own.
                let late = self
                    .failure_from_log(
                        &path,
                        ErrorKind::Timeout,
                        "did not respond within this step's `timeout`",
                    )
                    .await;
                self.stop_process().await?;
                return Err(late);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails if the login is rejected, because waiting does not fix a wrong password. From 3.6 on, even the status
    /// needs a login.
    async fn ensure_login_accepted(
        &self,
        cluster: &Cluster,
        endpoint: &str,
    ) -> Result<(), Failure> {
        let asked = async {
            EtcdConnection::connect(&cluster.etcd, endpoint, true, RAFT_CALL_TIMEOUT)
                .await?
                .status()
                .await
        };
        let what = format!("logging in to the copy of {} (see `etcd.auth`)", self.name);
        let failure = asked.await.err().map(|trouble| trouble.to_failure(&what));
        failure.filter(|failure| !failure.may_be_transient()).map_or(Ok(()), Err)
    }

    /// Fails if any other member's peer port is open. Used when etcd must run on the copied data without network
    /// isolation, because those members would take it for the original.
    async fn ensure_no_peer_reachable(
        &self,
        cluster: &Cluster,
        why: &Failure,
    ) -> Result<(), Failure> {
        for other in cluster.etcd.members.iter().filter(|other| other.name.as_str() != self.name) {
            let connect = TcpStream::connect(http::authority(&other.peer));
            if matches!(tokio::time::timeout(cluster.probe_timeout, connect).await, Ok(Ok(_))) {
                let message = format!(
                    "a copy of {} could contact {}, which is running, and the copy cannot be isolated ({}). Run \
                     quorate as root, or allow it to create network namespaces",
                    self.name, other.name, why.message
                );
                return Err(Failure::new(ErrorKind::RefusedByGuard, message));
            }
        }
        Ok(())
    }

    /// A failure that says what happened to the copy, with the last error in its log.
    pub(crate) async fn failure_from_log(
        &self,
        log: &Path,
        kind: ErrorKind,
        what: &str,
    ) -> Failure {
        let path = log.to_owned();
        let said = run_blocking(move |_| {
            Ok(read_log_tail(&path).and_then(|log| exit_reason_from_log(&log)))
        })
        .await;
        let said = said.ok().flatten();
        let said = said.map_or_default(|said| format!(": {said}"));
        let log = log.display();
        Failure::new(kind, format!("the copy of {} {what}{said} (log: {log})", self.name))
    }

    /// Stops the copy's process. Returns whether there was one.
    pub(crate) async fn stop_process(&self) -> Result<bool, Failure> {
        let found = self.processes().await;
        for one in &found {
            process::signal(one.pid, Signal::TERM)?;
        }
        let deadline = Instant::now() + EXIT_TIMEOUT;
        loop {
            let left = self.processes().await;
            if left.is_empty() {
                return Ok(!found.is_empty());
            }
            if Instant::now() >= deadline {
                for one in &left {
                    process::signal(one.pid, Signal::KILL)?;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Creates an empty log file, with handles for stdout and stderr.
async fn create_empty_log(path: PathBuf) -> Result<[File; 2], Failure> {
    run_blocking(move |_| {
        let made = File::create(&path).and_then(|log| Ok([log.try_clone()?, log]));
        made.map_err(|error| files::io_failure("creating", &path, &error))
    })
    .await
}

/// The copy's status, if it is its own leader.
pub(crate) async fn status_if_leader(cluster: &Cluster, endpoint: &str) -> Option<MemberStatus> {
    status(cluster, endpoint).await.ok().filter(is_own_leader)
}

fn is_own_leader(status: &MemberStatus) -> bool {
    status.leader == Some(status.member_id)
}

async fn status(cluster: &Cluster, endpoint: &str) -> Result<MemberStatus, EtcdCallError> {
    let mut api =
        EtcdConnection::connect(&cluster.etcd, endpoint, false, Duration::from_secs(1)).await?;
    api.status_as_user().await
}

/// Whether the copy rejects a read for lack of authentication.
async fn requires_authentication(cluster: &Cluster, endpoint: &str) -> bool {
    let limit = Duration::from_secs(1);
    let Ok(mut api) = EtcdConnection::connect(&cluster.etcd, endpoint, false, limit).await else {
        return false;
    };
    api.linearizable_read().await.is_err_and(|trouble| trouble.cause == UnknownReadingCause::Auth)
}

/// The endpoint of a member's scratch copy. Starts the copy if it is not running, as after a restart of quorate.
pub(crate) async fn endpoint_starting_if_needed(
    cluster: &Cluster,
    places: &MemberRunPaths,
    name: &str,
) -> Result<String, Failure> {
    let copy = ScratchCopy::for_member(places, name);
    if let Some((_, endpoint)) = copy.running_process_and_endpoint().await {
        return Ok(endpoint);
    }
    copy.ensure_data_exists().await?;
    let (_, endpoint, _) = copy.start(cluster, copy.lock().await?).await?;
    Ok(endpoint)
}

/// The end of a log; `None` where it cannot be read.
fn read_log_tail(path: &Path) -> Option<String> {
    let mut log = File::open(path).ok()?;
    let length = log.metadata().ok()?.len();
    log.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES))).ok()?;
    let mut bytes = Vec::new();
    log.take(LOG_TAIL_BYTES).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Extracts etcd's exit reason from its log: the message and error of the last line above warning level, or else a
/// panic's first line, or else the last plain line.
///
/// Other fields and warnings are never used, because slow requests are logged with their keys.
fn exit_reason_from_log(log: &str) -> Option<String> {
    let told = log.lines().rev().find_map(|line| {
        let line: Json = serde_json::from_str(line).ok()?;
        let field = |name: &str| line.get(name).and_then(Json::as_str);
        matches!(field("level")?, "error" | "dpanic" | "panic" | "fatal").then_some(())?;
        let error = field("error").map_or_default(|error| format!(": {error}"));
        Some(field("msg")?.to_owned() + &error)
    });
    let plain = || log.lines().rev().map(str::trim).filter(|line| !line.starts_with('{'));
    let heads = ["panic: ", "fatal error: "];
    let panic = || plain().find(|line| heads.iter().any(|head| line.starts_with(head)));
    let said = told
        .or_else(|| panic().or_else(|| plain().find(|line| !line.is_empty())).map(str::to_owned))?;
    last_line(&said.replace(['\n', '\r'], " "))
}

/// The state of a copy's WAL before it was started with `--force-new-cluster`, according to etcd's log.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WalBeforeForcedStart {
    pub(crate) commit_index: Option<i64>,
    pub(crate) discarded: i64,
}

/// Parses the commit index and the number of discarded entries from etcd's log.
pub(crate) fn parse_wal_state(log: &str) -> WalBeforeForcedStart {
    let mut found = WalBeforeForcedStart::default();
    for line in log.lines().filter_map(|line| serde_json::from_str::<Json>(line).ok()) {
        let number = |field: &str| line.get(field).and_then(Json::as_i64);
        match line.get("msg").and_then(Json::as_str) {
            Some("discarding uncommitted WAL entries") => {
                found.discarded = number("number-of-discarded-entries").unwrap_or(0);
                found.commit_index = number("commit-index-from-wal").or(found.commit_index);
            }
            Some("forcing restart member") => {
                let index = number("wal-commit-index").or_else(|| number("commit-index"));
                found.commit_index = found.commit_index.or(index);
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_discarded_entries_from_log() {
        let log = r#"{"level":"info","msg":"discarding uncommitted WAL entries","entry-index":708,"commit-index-from-wal":707,"number-of-discarded-entries":1}
            not json
            {"level":"info","msg":"forcing restart member","cluster-id":"a","local-member-id":"b","wal-commit-index":707,"commit-index":709}"#;
        assert_eq!(
            parse_wal_state(log),
            WalBeforeForcedStart { commit_index: Some(707), discarded: 1 }
        );
        let log = r#"{"msg":"forcing restart member","commit-index":709}"#;
        assert_eq!(
            parse_wal_state(log),
            WalBeforeForcedStart { commit_index: Some(709), discarded: 0 }
        );
    }

    #[test]
    fn parses_exit_reason_from_log() {
        let check =
            |log: &str, told: Option<&str>| assert_eq!(exit_reason_from_log(log).as_deref(), told);
        let fatal = r#"{"level":"info","msg":"starting"}
            {"level":"fatal","caller":"etcdmain/etcd.go:204","msg":"discovery failed","error":"wal: crc mismatch","stacktrace":"go.etcd.io"}
            goroutine 1 [running]:"#;
        check(fatal, Some("discovery failed: wal: crc mismatch"));
        let panic = "{\"level\":\"warn\",\"msg\":\"slow\"}\npanic: freepages: failed to get all\n\ngoroutine 1 [running]:\nmain.main()";
        check(panic, Some("panic: freepages: failed to get all"));
        check(
            "flag provided but not defined: -enable-v2\n\n",
            Some("flag provided but not defined: -enable-v2"),
        );
        check(
            &format!(r#"{{"level":"panic","msg":"a\nb{}"}}"#, "x".repeat(500)),
            Some(&format!("a b{}", "x".repeat(297))),
        );
        check("\n \n", None);
        check(r#"{"level":"warn","msg":"slow","request":"key:\"secret\""}"#, None);
    }
}
