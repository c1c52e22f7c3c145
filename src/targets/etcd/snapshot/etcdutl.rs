//! Runs `etcdutl`: the version check, `snapshot status` and `snapshot restore`.
//!
//! Only finished snapshots are read, because `status` blocks for ever on a live database. Every call has a timeout.

use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use serde_json::Value as Json;

use crate::{
    Tool, Toolset,
    host::{
        process::{
            child::ChildLifetime,
            command::{FinishedCommand, run},
        },
        storage::{
            database::DATABASE_PATH,
            files::{blocking_read_with_timeout, with_writeback},
        },
    },
};
use quorate_domain::{
    base::id::EtcdId,
    etcd::health::versions::{MEMBER_IMAGE_VERSION, check_force_new_cluster},
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The timeout of a call that reads or writes a whole database.
const FULL_DATABASE_TIMEOUT: Duration = Duration::from_mins(8);

/// The first etcdutl version that can raise the revision during a restore.
const MIN_REVISION_BUMP_VERSION: (u32, u32, u32) = (3, 5, 10);
/// The `etcd.allow` entry that permits an etcdutl that cannot raise the revision.
const ALLOW_RESTORE_WITHOUT_BUMP: &str = "restore_without_bump";
/// The `etcd.allow` entry that permits `--force-new-cluster` with an etcd version that has known bugs in it.
const ALLOW_BUGGY_FORCE_NEW_CLUSTER: &str = "force_new_cluster_below_fix";

async fn run_etcdutl(
    cluster: &Cluster,
    words: Vec<String>,
    limit: Duration,
) -> Result<FinishedCommand, Failure> {
    let mut argv = vec![cluster.etcd.tools.etcdutl.to_string_lossy().into_owned()];
    argv.extend(words);
    run(&argv, ChildLifetime::Ours, limit).await?.require_success(&argv)
}

/// The timeout of a version query.
pub(in crate::etcd) const VERSION_QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The tools and their versions. Fails for an unsupported etcd, or if etcdutl cannot raise the revision and
/// `etcd.allow` does not accept that.
pub(crate) async fn toolset(cluster: &Cluster) -> Result<Toolset, Failure> {
    let tools = &cluster.etcd.tools;
    let etcd = tool_with_cached_version(&tools.etcd, async {
        Ok(query_etcd_version(cluster).await?.0.version)
    })
    .await?;
    if let Some((major, minor, _)) = parse_version(&etcd.version) {
        let supported = quorate_domain::etcd::health::versions::check_rebuildable((major, minor));
        supported.map_err(|why| Failure::new(ErrorKind::Tool, why))?;
    }
    if tools.is_from_image {
        let etcdutl = Tool { path: PathBuf::new(), version: MEMBER_IMAGE_VERSION.into() };
        return Ok(Toolset { etcd, etcdutl });
    }
    let etcdutl = tool_with_cached_version(&tools.etcdutl, etcdutl_version(cluster)).await?;
    version_can_bump_revision(cluster, &etcdutl.version)?;
    Ok(Toolset { etcd, etcdutl })
}

/// How long the version of an unchanged file is cached. It must expire, because the file may be a wrapper script.
const VERSION_CACHE_TTL: Duration = Duration::from_mins(1);

/// A file's device, inode, size and ctime, to detect changes.
type ToolFileStamp = (u64, u64, u64, i64, i64);

/// A tool with its cached version. An unhealthy cluster is probed every few seconds, and starting both tools would cost
/// its hosts more than the rest of the probe. Code that uses a tool queries its version again.
async fn tool_with_cached_version(
    path: &Path,
    ask: impl Future<Output = Result<String, Failure>>,
) -> Result<Tool, Failure> {
    static VERSION_CACHE: Mutex<BTreeMap<PathBuf, (Instant, ToolFileStamp, String)>> =
        Mutex::new(BTreeMap::new());
    let told = || VERSION_CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    let at = path.to_owned();
    let file =
        blocking_read_with_timeout(path, VERSION_QUERY_TIMEOUT, move |_| Ok(at.metadata().ok()))
            .await?;
    let stamp =
        file.map(|file| (file.dev(), file.ino(), file.len(), file.ctime(), file.ctime_nsec()));
    let known = told().get(path).cloned();
    let known =
        known.filter(|(at, then, _)| at.elapsed() < VERSION_CACHE_TTL && Some(*then) == stamp);
    if let Some((_, _, version)) = known {
        return Ok(Tool { path: path.to_owned(), version });
    }
    let version = ask.await?;
    if let Some(stamp) = stamp.filter(|_| parse_version(&version).is_some()) {
        told().insert(path.to_owned(), (Instant::now(), stamp, version.clone()));
    }
    Ok(Tool { path: path.to_owned(), version })
}

pub(crate) async fn query_etcd_version(
    cluster: &Cluster,
) -> Result<(Tool, (u32, u32, u32)), Failure> {
    let path = &cluster.etcd.tools.etcd;
    let argv = [path.to_string_lossy().into_owned(), "--version".to_owned()];
    let ran =
        run(&argv, ChildLifetime::Ours, VERSION_QUERY_TIMEOUT).await?.require_success(&argv)?;
    let version = parse_labelled_version(&ran.stdout, "etcd Version:");
    let parsed =
        parse_version(&version).ok_or_else(|| unrecognized_version_failure(path, &version))?;
    Ok((Tool { path: path.clone(), version }, parsed))
}

/// Fails if this etcd version has known `--force-new-cluster` bugs and `etcd.allow` does not accept them.
pub(crate) async fn ensure_force_allowed(cluster: &Cluster) -> Result<(), Failure> {
    let (etcd, version) = query_etcd_version(cluster).await?;
    let is_accepted = cluster.etcd.allow.iter().any(|risk| risk == ALLOW_BUGGY_FORCE_NEW_CLUSTER);
    match check_force_new_cluster(version) {
        Err(why) if !is_accepted => {
            let message = format!(
                "{why}. The affected binary is {}. Install a newer patch release and set `etcd.tools.etcd` to it, \
                 accept the risk with `etcd.allow: [{ALLOW_BUGGY_FORCE_NEW_CLUSTER}]`, or rebuild from a snapshot with the playbook \
                 etcd-rebuild-hosts, which is not affected",
                etcd.path.display()
            );
            Err(Failure::new(ErrorKind::RefusedByGuard, message))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Whether this host's etcd has the known `--force-new-cluster` bugs.
pub(crate) async fn has_force_new_cluster_bugs(cluster: &Cluster) -> Result<bool, Failure> {
    Ok(check_force_new_cluster(query_etcd_version(cluster).await?.1).is_err())
}

/// Whether a restore can raise the revision. Fails if it cannot and `etcd.allow` does not accept that.
pub(crate) async fn can_bump_revision(cluster: &Cluster) -> Result<bool, Failure> {
    version_can_bump_revision(cluster, &etcdutl_version(cluster).await?)
}

async fn etcdutl_version(cluster: &Cluster) -> Result<String, Failure> {
    let ran = run_etcdutl(cluster, vec!["version".into()], VERSION_QUERY_TIMEOUT).await?;
    Ok(parse_labelled_version(&ran.stdout, "etcdutl version:"))
}

/// The version that follows `label` in a tool's output.
fn parse_labelled_version(printed: &str, label: &str) -> String {
    let version = printed.lines().find_map(|line| line.strip_prefix(label));
    version.map_or_default(str::trim).to_owned()
}

fn unrecognized_version_failure(path: &Path, version: &str) -> Failure {
    let message = format!("{} reports an unrecognized version: {version:?}", path.display());
    Failure::new(ErrorKind::Tool, message)
}

fn version_can_bump_revision(cluster: &Cluster, version: &str) -> Result<bool, Failure> {
    let Some(parsed) = parse_version(version) else {
        return Err(unrecognized_version_failure(&cluster.etcd.tools.etcdutl, version));
    };
    if parsed >= MIN_REVISION_BUMP_VERSION {
        return Ok(true);
    }
    if cluster.etcd.allow.iter().any(|risk| risk == ALLOW_RESTORE_WITHOUT_BUMP) {
        return Ok(false);
    }
    let message = format!(
        "etcdutl {version} cannot raise the revision during a restore, so client caches would be ahead of the restored \
         cluster. Install 3.5.10 or newer, or accept the risk with `etcd.allow: [{ALLOW_RESTORE_WITHOUT_BUMP}]`"
    );
    Err(Failure::new(ErrorKind::RefusedByGuard, message))
}

/// Parses a version such as `3.5.16` or `3.6.0-rc.1`.
pub(crate) fn parse_version(text: &str) -> Option<(u32, u32, u32)> {
    let mut numbers = text.trim_start_matches('v').splitn(3, '.');
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    let patch = numbers.next()?;
    let digits = patch.find(|c: char| !c.is_ascii_digit()).unwrap_or(patch.len());
    Some((major, minor, patch[..digits].parse().ok()?))
}

/// The result of `etcdutl snapshot status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotStatus {
    pub(crate) hash: String,
    pub(crate) revision: i64,
    pub(crate) keys: i64,
}

/// Reads a finished snapshot.
pub(crate) async fn snapshot_status(
    cluster: &Cluster,
    path: &Path,
) -> Result<SnapshotStatus, Failure> {
    let words = ["snapshot", "status", &path.to_string_lossy(), "-w", "json"].map(str::to_owned);
    let ran = run_etcdutl(cluster, words.to_vec(), FULL_DATABASE_TIMEOUT).await?;
    let found: Json = serde_json::from_str(ran.stdout.trim()).unwrap_or_default();
    let number = |field: &str| {
        found.get(field).and_then(Json::as_i64).ok_or_else(|| {
            Failure::new(
                ErrorKind::Tool,
                format!(
                    "the output of `etcdutl snapshot status` for {} has no `{field}`",
                    path.display()
                ),
            )
        })
    };
    Ok(SnapshotStatus {
        hash: format!("{:08x}", number("hash")?),
        revision: number("revision")?,
        keys: number("totalKey")?,
    })
}

/// The parameters of `etcdutl snapshot restore`.
#[derive(Debug)]
pub(crate) struct EtcdutlRestoreParams<'a> {
    pub(crate) snapshot: &'a Path,
    pub(crate) name: &'a str,
    pub(crate) peers: &'a [&'a str],
    pub(crate) token: &'a str,
    pub(crate) data: &'a Path,
    pub(crate) wal: Option<&'a Path>,
    pub(crate) bump: Option<i64>,
}

impl EtcdutlRestoreParams<'_> {
    /// The arguments of etcdutl.
    pub(crate) fn to_args(&self) -> Vec<String> {
        let own: Vec<String> =
            self.peers.iter().map(|peer| format!("{}={peer}", self.name)).collect();
        let mut words = vec![
            "snapshot".into(),
            "restore".into(),
            self.snapshot.to_string_lossy().into_owned(),
            format!("--name={}", self.name),
            format!("--initial-cluster={}", own.join(",")),
            format!("--initial-advertise-peer-urls={}", self.peers.join(",")),
            format!("--initial-cluster-token={}", self.token),
            format!("--data-dir={}", self.data.display()),
        ];
        words.extend(self.wal.map(|wal| format!("--wal-dir={}", wal.display())));
        if let Some(bump) = self.bump {
            words.extend([format!("--bump-revision={bump}"), "--mark-compacted".into()]);
        }
        words
    }
}

/// Restores a snapshot. Returns the new member ID and cluster ID.
pub(crate) async fn restore(
    cluster: &Cluster,
    restore: &EtcdutlRestoreParams<'_>,
) -> Result<(EtcdId, EtcdId), Failure> {
    // etcdutl copies the database, hashes the copy, and only then syncs it.
    let database = restore.data.join(DATABASE_PATH);
    let restoring = Box::pin(run_etcdutl(cluster, restore.to_args(), FULL_DATABASE_TIMEOUT));
    let ran = with_writeback(&database, restoring).await?;
    let said = format!("{}\n{}", ran.stderr, ran.stdout);
    let id = |field: &str| {
        parse_id_from_log(&said, field).ok_or_else(|| {
            Failure::new(
                ErrorKind::Tool,
                format!("the output of `etcdutl snapshot restore` has no `{field}`"),
            )
        })
    };
    Ok((id("added-peer-id")?, id("cluster-id")?))
}

/// Extracts an ID field from etcd's log, in JSON or console format.
fn parse_id_from_log(log: &str, field: &str) -> Option<EtcdId> {
    let (_, rest) = log.split_once(&format!("\"{field}\":"))?;
    EtcdId::parse(rest.trim_start().strip_prefix('"')?.split('"').next()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        assert!(parse_version("3.5.9").unwrap() < MIN_REVISION_BUMP_VERSION);
        assert!(parse_version("3.5.10").unwrap() >= MIN_REVISION_BUMP_VERSION);
        assert!(parse_version("3.6.0-rc.1").unwrap() >= MIN_REVISION_BUMP_VERSION);
        assert_eq!(parse_version("unknown"), None);
    }

    #[tokio::test]
    async fn changed_file_invalidates_cached_version() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcdutl");
        let version = async |says: &str| {
            tool_with_cached_version(&path, async { Ok(says.into()) }).await.unwrap().version
        };
        std::fs::write(&path, "old").unwrap();
        assert_eq!([version("3.5.9").await, version("3.5.16").await], ["3.5.9", "3.5.9"]);
        std::fs::write(&path, "newer").unwrap();
        assert_eq!(version("3.5.16").await, "3.5.16");
        std::fs::remove_file(&path).unwrap();
        assert!(
            tool_with_cached_version(&path, async { Err(unrecognized_version_failure(&path, "")) })
                .await
                .is_err()
        );
    }

    #[test]
    fn parses_version_after_label() {
        assert_eq!(
            parse_labelled_version("etcd Version: 3.5.16\nGit SHA: 1.2\n", "etcd Version:"),
            "3.5.16"
        );
        assert_eq!(
            parse_labelled_version(
                "etcdutl version: 3.6.0-rc.1\nAPI version: 3.6",
                "etcdutl version:"
            ),
            "3.6.0-rc.1"
        );
        assert_eq!(parse_labelled_version("usage: …", "etcd Version:"), "");
    }

    #[test]
    fn parses_ids_in_both_formats() {
        for log in [
            "info\tmembership/cluster.go:421\tadded member\t{\"cluster-id\": \"81238c818de1b3de\", \"local-member-id\": \"0\", \"added-peer-id\": \"854aeda7ca0c43cd\"}",
            r#"{"msg":"added member","cluster-id":"81238c818de1b3de","local-member-id":"0","added-peer-id":"854aeda7ca0c43cd"}"#,
        ] {
            assert_eq!(parse_id_from_log(log, "cluster-id"), EtcdId::parse("81238c818de1b3de"));
            assert_eq!(parse_id_from_log(log, "added-peer-id"), EtcdId::parse("854aeda7ca0c43cd"));
        }
        assert_eq!(parse_id_from_log("nothing", "cluster-id"), None);
    }
}
