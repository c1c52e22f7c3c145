//! Records the ID of the cluster that a run built, in a file beside the member's data. The run sends its membership
//! changes only to that cluster, even if the old one returns at the same addresses.

use std::{
    io::ErrorKind::{NotADirectory, NotFound},
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};

use crate::host::{
    questions::find_member,
    remote::{AgentRequestError, HostRequest, try_request_on_host},
    storage::{files, paths::MemberRunPaths},
};
use quorate_domain::{
    base::id::{EtcdId, MemberName, RunId},
    inventory::Cluster,
    rules::action::{Call, Failure},
};

/// The file in which a run records the cluster ID.
fn cluster_id_path(places: &MemberRunPaths) -> PathBuf {
    places.run_dir("cluster_id")
}

/// Records the ID of the cluster that this run built.
pub(crate) fn record_cluster_id(places: &MemberRunPaths, id: EtcdId) -> Result<(), Failure> {
    files::write_atomic(&cluster_id_path(places), &format!("{id}\n"))
}

/// The agent request that reads the cluster ID that a run recorded beside a member's data.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadBuiltClusterId(MemberName, RunId);

impl HostRequest for ReadBuiltClusterId {
    const NAME: &'static str = "built";
    type Answer = Option<EtcdId>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.0.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<Self::Answer, Failure> {
        let member = find_member(cluster, &self.0)?;
        let note = cluster_id_path(&MemberRunPaths::new(cluster, member, self.1));
        files::blocking_read_with_timeout(&member.data_dir, limit, move |_| {
            read_recorded_cluster_id(&note)
        })
        .await
    }
}

/// The ID of the cluster that this run built, if any. The caller can supply it in the `built` argument.
///
/// Otherwise the ID is read from the file that the run wrote beside a member's data. If a host is reached but cannot
/// read that file, as on a hung disk, this fails unless another member has it. An unreachable host is ignored, because
/// a run that built a cluster there passes the ID in `built`.
pub(crate) async fn built_cluster_id(
    cluster: &Cluster,
    call: &Call,
) -> Result<Option<EtcdId>, Failure> {
    if let Some(id) = call.text("built").and_then(EtcdId::parse) {
        return Ok(Some(id));
    }
    if !cluster.etcd.has_host_access() {
        return Ok(None); // The members' data is not accessible here.
    }
    let asked = cluster.etcd.members.iter().map(|member| {
        let question = ReadBuiltClusterId(member.name.clone(), call.run);
        try_request_on_host(cluster, &member.host, question, cluster.probe_timeout)
    });
    let mut notes: FuturesUnordered<_> = asked.collect();
    let mut untold = None;
    while let Some(note) = notes.next().await {
        match note {
            Ok(Some(id)) => return Ok(Some(id)),
            Ok(None) | Err(AgentRequestError::Unasked(_)) => {}
            Err(unanswered) => untold = Some(unanswered.into_failure()),
        }
    }
    untold.map_or(Ok(None), Err)
}

fn read_recorded_cluster_id(note: &Path) -> Result<Option<EtcdId>, Failure> {
    match std::fs::read_to_string(note) {
        Ok(text) => Ok(EtcdId::parse(text.trim())),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        Err(error) => Err(files::io_failure("reading", note, &error)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;
    use crate::testing::{missing_tools, mk_call, mk_cluster};

    /// Covers requirements E6, E20 (tests/README.md).
    #[tokio::test]
    async fn hung_disk_neither_hides_nor_disproves() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = mk_cluster(dir.path(), &[1, 2, 3, 4, 5, 6], missing_tools());
        cluster.probe_timeout = Duration::from_millis(200);
        let call = mk_call("etcd.member_promote", &[]);
        assert_eq!(built_cluster_id(&cluster, &call).await, Ok(None));
        let places = |n: usize| MemberRunPaths::new(&cluster, &cluster.etcd.members[n], call.run);
        let hangs = cluster_id_path(&places(0));
        fs::create_dir_all(hangs.parent().unwrap()).unwrap();
        // Opening a FIFO without a writer blocks, like a hung disk.
        mknodat(CWD, &hangs, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        assert!(built_cluster_id(&cluster, &call).await.is_err(), "it may have the note");
        record_cluster_id(&places(1), EtcdId(7)).unwrap();
        assert_eq!(built_cluster_id(&cluster, &call).await, Ok(Some(EtcdId(7))));
        fs::File::options().write(true).open(&hangs).unwrap(); // Unblocks the reader.
    }
}
