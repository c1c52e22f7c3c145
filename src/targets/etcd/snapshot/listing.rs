//! Lists a cluster's backups in every place that has some.

use std::time::Duration;

use futures::future::{join, join_all};
use serde::{Deserialize, Serialize};

use super::{
    backups::{BackupMetadata, MemberBackupStore, are_kept_on_server},
    transfer::HostBackups,
};
use crate::{
    etcd::bucket,
    host::{
        questions::find_member,
        remote::{HostRequest, Requirement},
        storage::files::blocking_read_with_timeout,
    },
};
use quorate_domain::{
    base::{id::MemberName, text},
    etcd::{
        backups::{BackupListing, BackupPlace, ListedBackup, Verification},
        retention::StoredBackup,
    },
    inventory::Cluster,
    rules::action::Failure,
};

/// How long one place may take.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The most backups that are read from a bucket.
const BUCKET_BACKUPS_MAX: usize = 1000;

pub(crate) fn listed_backup(
    stored: StoredBackup,
    path: String,
    note: Option<&BackupMetadata>,
) -> ListedBackup {
    let verified = note.map(|note| {
        let recorded = Verification::deserialize(&note.snapshot[BackupMetadata::VERIFIED_FIELD]);
        recorded.unwrap_or(Verification::Checksum)
    });
    ListedBackup { stored, path, snapshot_bytes: note.map(BackupMetadata::bytes), verified }
}

fn list_store(store: &MemberBackupStore) -> Result<Vec<ListedBackup>, Failure> {
    let notes = store.list_metadata()?;
    let listed = store.list()?.into_iter().map(|stored| {
        let path = store.backup_path(stored.run).to_string_lossy().into_owned();
        listed_backup(stored, path, notes.iter().find(|note| note.run == stored.run))
    });
    Ok(listed.collect())
}

async fn read_store(store: MemberBackupStore) -> Result<Vec<ListedBackup>, Failure> {
    blocking_read_with_timeout(&store.dir.clone(), LIST_TIMEOUT, move |_| list_store(&store)).await
}

pub(crate) async fn list_on_host(host: HostBackups<'_>) -> Result<Vec<ListedBackup>, Failure> {
    host.send(ListBackups { member: host.member.name.clone() }, LIST_TIMEOUT).await
}

async fn read_place(
    place: BackupPlace,
    list: impl Future<Output = Result<Vec<ListedBackup>, Failure>>,
) -> BackupListing {
    let backups = match tokio::time::timeout(LIST_TIMEOUT, list).await {
        Ok(listed) => listed.map_err(|failure| failure.message),
        Err(_) => Err(format!("no answer within {}", text::duration(LIST_TIMEOUT))),
    };
    BackupListing { place, backups }
}

/// Reads the server's disk or the members' hosts, and the bucket. A pod's volume is not read, because that would need a
/// helper pod.
pub(crate) async fn list_everywhere(cluster: &Cluster) -> Vec<BackupListing> {
    let local = async {
        if are_kept_on_server(cluster) {
            let list = read_store(MemberBackupStore::on_server(cluster));
            return vec![read_place(BackupPlace::Server, list).await];
        }
        let members =
            cluster.etcd.hosted_members().iter().filter(|_| cluster.etcd.has_host_access());
        join_all(members.map(|member| {
            let list = list_on_host(HostBackups { cluster, member });
            read_place(BackupPlace::Member(member.name.clone()), list)
        }))
        .await
    };
    let in_bucket = async {
        cluster.etcd.backups.s3.as_ref()?;
        let list = Box::pin(bucket::all_backups(cluster, BUCKET_BACKUPS_MAX));
        Some(read_place(BackupPlace::Bucket, list).await)
    };
    let (mut all, in_bucket) = join(local, in_bucket).await;
    all.extend(in_bucket);
    all
}

/// The agent request for a member's backups.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ListBackups {
    member: MemberName,
}

impl HostRequest for ListBackups {
    const NAME: &'static str = "list_backups";
    const REQUIREMENT: Requirement = Requirement::Never;
    type Answer = Vec<ListedBackup>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        _: Duration,
    ) -> Result<Self::Answer, Failure> {
        read_store(MemberBackupStore::for_member(cluster, find_member(cluster, &self.member)?))
            .await
    }
}
