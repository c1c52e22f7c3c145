//! The tests' etcd client. Each call goes to one named member and has a timeout.
//!
//! Reads are serializable, so they return the member's local data with or without a quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    ops::RangeInclusive,
    time::Duration,
};

use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, Certificate, Client, ConnectOptions, Error, GetOptions,
    Identity, KeyValue, TlsOptions, UserAddOptions,
};

use super::LabEtcd;
use crate::harness::{
    GENEROUS_TIMEOUT, block_on_shared_runtime, eventually_some,
    report::table::SurvivingDataSummary,
    traffic::acknowledged::{AckedWrite, now},
};

/// The timeout for connecting and for each request.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A member's response to etcd's `Status` RPC.
#[derive(Clone, Debug)]
pub(crate) struct LabMemberStatus {
    /// The member's id.
    pub(crate) id: u64,
    /// The cluster's id.
    pub(crate) cluster: u64,
    /// The leader's id, if it sees one.
    pub(crate) leader: Option<u64>,
    /// Revision of its store.
    pub(crate) revision: i64,
    /// Raft index.
    pub(crate) index: u64,
    /// Raft term.
    pub(crate) term: u64,
    /// Whether it is a learner.
    pub(crate) learner: bool,
    /// The member's etcd version.
    pub(crate) version: String,
}

/// A row of the member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberListRow {
    /// The member's id.
    pub(crate) id: u64,
    /// Its name, empty before its first start.
    pub(crate) name: String,
    /// Whether it is a learner.
    pub(crate) learner: bool,
    /// Its peer URLs.
    pub(crate) peers: Vec<String>,
}

/// A hash over all keys at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KvHash {
    /// The hash itself.
    pub(crate) value: u32,
    /// The compact revision, which affects the hash.
    pub(crate) compact_revision: i64,
    /// The member's revision when it answered.
    pub(crate) revision: i64,
}

impl LabEtcd {
    /// The member's status, or `None` if it does not respond.
    pub(crate) fn status(&self, name: &str) -> Option<LabMemberStatus> {
        // Try without logging in first, which etcd 3.5 allows. A login needs a leader, and the caller may be checking
        // that there is none.
        let asked = async {
            let answer = self.connect(name, None).await?.status().await;
            let (Err(_), Some(user)) = (&answer, self.password()) else { return answer };
            self.connect(name, Some(user)).await?.status().await
        };
        // The client's own timeouts do not cover a stalled TLS handshake.
        let answer =
            block_on_shared_runtime(async { tokio::time::timeout(TIMEOUT * 2, asked).await });
        let answer = answer.ok()?.ok()?;
        let header = answer.header()?;
        Some(LabMemberStatus {
            id: header.member_id(),
            cluster: header.cluster_id(),
            leader: Some(answer.leader()).filter(|leader| *leader != 0),
            revision: header.revision(),
            index: answer.raft_index(),
            term: answer.raft_term(),
            learner: answer.is_learner(),
            version: answer.version().to_owned(),
        })
    }

    /// Waits until all members that run agree on a leader among them; returns its name.
    #[track_caller]
    pub(crate) fn wait_leader(&self) -> String {
        eventually_some(GENEROUS_TIMEOUT, "the running members agree on a leader", || {
            let running: Vec<&str> =
                self.member_names().filter(|name| self.pid(name).is_some()).collect();
            let mut leader = None;
            let mut seen = None;
            for name in running {
                let status = self.status(name)?;
                if *seen.get_or_insert(status.leader?) != status.leader? {
                    return None;
                }
                if status.leader == Some(status.id) {
                    leader = Some(name.to_owned());
                }
            }
            leader
        })
    }

    /// Waits until the member answers and sees no leader.
    #[track_caller]
    pub(crate) fn wait_leaderless(&self, name: &str) -> LabMemberStatus {
        eventually_some(GENEROUS_TIMEOUT, &format!("{name} sees no leader"), || {
            self.status(name).filter(|status| status.leader.is_none())
        })
    }

    /// Writes one key; returns its revision.
    pub(crate) fn put(&self, name: &str, key: &str, value: &str) -> Result<i64, Error> {
        block_on_shared_runtime(async {
            self.put_and_record(&mut self.connect(name, self.password()).await?, key, value).await
        })
        .map(|ack| ack.revision)
    }

    /// Writes one key. Returns the acknowledgement, or `None` if the write failed.
    pub(crate) fn try_write_key(&self, name: &str, key: &str) -> Option<AckedWrite> {
        block_on_shared_runtime(async {
            self.put_and_record(&mut self.connect(name, self.password()).await?, key, "v").await
        })
        .ok()
    }

    /// Writes one key and records whether the write was acknowledged.
    async fn put_and_record(
        &self,
        client: &mut Client,
        key: &str,
        value: &str,
    ) -> Result<AckedWrite, Error> {
        let sent = now();
        let answer = client.put(key, value, None).await;
        let acked = now();
        let answer = answer.inspect_err(|_| self.write_log().add_unacknowledged())?;
        let header = answer.header().expect("etcd always sends a header");
        let (cluster, revision) = (header.cluster_id(), header.revision());
        let ack = AckedWrite { key: key.to_owned(), cluster, revision, sent, acked };
        self.write_log().add(ack.clone());
        Ok(ack)
    }

    /// Every key with this prefix that the member has; `None` when it does not answer.
    pub(crate) fn keys(&self, name: &str, prefix: &str) -> Option<BTreeSet<String>> {
        let options = GetOptions::new().with_serializable().with_prefix().with_keys_only();
        let ask =
            self.with_client(name, async |mut client| client.get(prefix, Some(options)).await);
        let keys = ask.ok()?;
        Some(keys.kvs().iter().map(|pair| pair.key_str().unwrap().to_owned()).collect())
    }

    /// Compares the cluster's data with the acknowledged writes. Returns `None` if nothing was written, or if the
    /// cluster is not serving, since the data on its disks may still be recoverable.
    pub(super) fn surviving_data(&self) -> Option<SurvivingDataSummary> {
        let acks = self.write_log().acks();
        let leads = |name: &&str| self.status(name).is_some_and(|status| status.leader.is_some());
        let options = || GetOptions::new().with_prefix().with_keys_only();
        let kept =
            self.member_names().filter(|_| !acks.is_empty()).filter(leads).find_map(|name| {
                self.with_client(name, async |mut client| client.get("", Some(options())).await)
                    .ok()
            })?;
        // etcd reports only the revisions at which a key was created and last modified. An acknowledged write to that
        // key is considered to have survived if its revision is in that range.
        let kept = kept
            .kvs()
            .iter()
            .map(|pair| (pair.key_str().unwrap(), pair.create_revision()..=pair.mod_revision()));
        let kept: BTreeMap<&str, RangeInclusive<i64>> = kept.collect();
        let is_kept = |ack: &&AckedWrite| {
            kept.get(ack.key.as_str()).is_some_and(|written| written.contains(&ack.revision))
        };
        let keys: BTreeSet<&str> = acks.iter().map(|ack| ack.key.as_str()).collect();
        Some(SurvivingDataSummary {
            version: self.member_names().find_map(|name| self.status(name))?.version,
            keys_before: keys.len(),
            keys_after: keys.iter().filter(|key| kept.contains_key(*key)).count(),
            lost: acks.iter().filter(|ack| !is_kept(ack)).count(),
        })
    }

    /// Writes `count` keys named `prefix00000` and up, each in its own revision. Returns the last revision.
    #[track_caller]
    pub(crate) fn put_many(&self, name: &str, prefix: &str, count: u32) -> i64 {
        let value = "v".repeat(64);
        block_on_shared_runtime(async {
            let mut client = self.connect(name, self.password()).await.unwrap();
            let mut revision = 0;
            for n in 0..count {
                let key = format!("{prefix}{n:05}");
                revision = self.put_and_record(&mut client, &key, &value).await.unwrap().revision;
            }
            revision
        })
    }

    /// Writes 200 kB values, cycling through `keys` keys, until the quota is exceeded. Returns the last revision.
    #[track_caller]
    pub(crate) fn fill_to_quota(&self, name: &str, keys: usize) -> i64 {
        let value = "f".repeat(200_000);
        let mut revision = 0;
        for n in 0.. {
            match self.put(name, &format!("fill{}", n % keys), &value) {
                Ok(at) => revision = at,
                Err(error) if error.to_string().contains("space exceeded") => break,
                Err(error) => panic!("{name} takes no write: {error}"),
            }
        }
        revision
    }

    /// Adds this many megabytes in values of 10 kB, the size of a large Kubernetes object. Returns the revision.
    pub(crate) fn put_megabytes(&self, name: &str, megabytes: u32) -> i64 {
        self.put_megabytes_of(name, megabytes, || "b".repeat(10_000))
    }

    /// Does the same with other values of 10 kB.
    #[track_caller]
    pub(crate) fn put_megabytes_of(
        &self,
        name: &str,
        megabytes: u32,
        mut value: impl FnMut() -> String,
    ) -> i64 {
        use etcd_client::{Txn, TxnOp};
        let batch = |batch: u32| {
            let puts = (0..100).map(|n| TxnOp::put(format!("bulk{batch}/{n}"), value(), None));
            let txn = Txn::new().and_then(puts.collect::<Vec<_>>());
            let written = self.with_client(name, async |mut client: Client| client.txn(txn).await);
            written.unwrap().header().unwrap().revision()
        };
        (0..megabytes).map(batch).max().unwrap()
    }

    /// The size of the member's database file, and the bytes of it that are in use.
    #[track_caller]
    pub(crate) fn database_bytes(&self, name: &str) -> (i64, i64) {
        let status = self.with_client(name, async |mut client| client.status().await).unwrap();
        (status.db_size(), status.raft_used_db_size())
    }

    /// Adds this many megabytes, then deletes and compacts every other one, so that half of each database is free.
    #[track_caller]
    pub(crate) fn fragment_database(&self, name: &str, megabytes: u32) {
        self.put_megabytes(name, megabytes);
        for batch in (0..megabytes).step_by(2) {
            let options = etcd_client::DeleteOptions::new().with_prefix();
            let prefix = format!("bulk{batch}/");
            self.with_client(name, async |mut client| client.delete(prefix, Some(options)).await)
                .unwrap();
        }
        self.compact(name, self.status(name).unwrap().revision);
        // etcd counts freed pages only when it commits, so keep writing.
        eventually_some(GENEROUS_TIMEOUT * 5, "half of each database is free", || {
            self.put(name, "fragmented", "v").ok()?;
            let mut sizes = self.member_names().map(|member| self.database_bytes(member));
            sizes.all(|(size, used)| used < size / 100 * 54).then_some(())
        });
    }

    /// Raises a CORRUPT alarm for a member.
    #[track_caller]
    pub(crate) fn raise_corrupt_alarm(&self, name: &str) {
        self.raise_alarm(name, AlarmType::Corrupt);
    }

    /// Raises an alarm for a member.
    #[track_caller]
    pub(crate) fn raise_alarm(&self, name: &str, kind: AlarmType) {
        let mut about = AlarmOptions::new();
        about.with_member(self.status(name).unwrap().id);
        let raise =
            async |mut client: Client| client.alarm(AlarmAction::Activate, kind, Some(about)).await;
        self.with_client(name, raise).unwrap();
    }

    /// The number of active alarms that the member reports.
    pub(crate) fn alarm_count(&self, name: &str) -> usize {
        let ask =
            async |mut client: Client| client.alarm(AlarmAction::Get, AlarmType::None, None).await;
        self.with_client(name, ask).unwrap().alarms().len()
    }

    /// The value this member has for the key.
    pub(crate) fn get_serializable(&self, name: &str, key: &str) -> Option<String> {
        let options = GetOptions::new().with_serializable();
        let answer =
            self.with_client(name, async |mut client| client.get(key, Some(options)).await).ok()?;
        answer.kvs().first().map(|pair: &KeyValue| pair.value_str().unwrap().to_owned())
    }

    /// How many keys with this prefix the member has; `None` when it does not answer.
    pub(crate) fn count_keys(&self, name: &str, prefix: &str) -> Option<i64> {
        let options = GetOptions::new().with_serializable().with_prefix().with_count_only();
        let ask =
            self.with_client(name, async |mut client| client.get(prefix, Some(options)).await);
        ask.ok().map(|answer| answer.count())
    }

    /// The member list as this member has it, by id; `None` when it does not answer.
    pub(crate) fn member_list(&self, name: &str) -> Option<Vec<MemberListRow>> {
        let answer = self.with_client(name, async |mut client| client.member_list().await).ok()?;
        let mut members: Vec<MemberListRow> = answer
            .members()
            .iter()
            .map(|member| MemberListRow {
                id: member.id(),
                name: member.name().to_owned(),
                learner: member.is_learner(),
                peers: member.peer_urls().to_vec(),
            })
            .collect();
        members.sort_by_key(|member| member.id);
        Some(members)
    }

    /// The hash over all keys at `revision`, or at the member's newest for 0.
    pub(crate) fn hashkv(&self, name: &str, revision: i64) -> Option<KvHash> {
        let ask = self.with_client(name, async |mut client| client.hash_kv(revision).await);
        let answer = ask.ok()?;
        Some(KvHash {
            value: answer.hash(),
            compact_revision: answer.compact_version(),
            revision: answer.header()?.revision(),
        })
    }

    /// Compacts the history up to `revision`.
    #[track_caller]
    pub(crate) fn compact(&self, name: &str, revision: i64) {
        self.with_client(name, async |mut client| client.compact(revision, None).await).unwrap();
    }

    fn with_client<T, F: Future<Output = Result<T, Error>>>(
        &self,
        name: &str,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Error> {
        block_on_shared_runtime(async { call(self.connect(name, self.password()).await?).await })
    }

    /// Enables authentication with two administrators: `root` with `password`, and the passwordless user `certified`,
    /// identified by a certificate's common name. Later calls log in as `root`.
    #[track_caller]
    pub(crate) fn enable_auth(&self, password: &str, certified: &str) {
        block_on_shared_runtime(async {
            let mut client = self.connect("m1", None).await.unwrap();
            client.role_add("root").await.unwrap();
            client.user_add("root", password, None).await.unwrap();
            let by_certificate = UserAddOptions::new().with_no_pwd();
            client.user_add(certified, "", Some(by_certificate)).await.unwrap();
            for user in ["root", certified] {
                client.user_grant_role(user, "root").await.unwrap();
            }
            client.auth_enable().await.unwrap();
        });
        self.password.set(password.to_owned()).unwrap();
    }

    /// The names of all users, as `root` sees them.
    pub(crate) fn users(&self, name: &str) -> Vec<String> {
        let answer = self.with_client(name, async |mut client| client.user_list().await);
        answer.unwrap().users().to_vec()
    }

    /// Reads a key without logging in, and returns the number of matches.
    pub(crate) fn read_unauthenticated(&self, name: &str) -> Result<i64, Error> {
        let asked = async { self.connect(name, None).await?.get("k", None).await };
        block_on_shared_runtime(asked).map(|answer| answer.count())
    }

    fn password(&self) -> Option<&str> {
        self.password.get().map(String::as_str)
    }

    async fn connect(&self, name: &str, password: Option<&str>) -> Result<Client, Error> {
        let mut options = ConnectOptions::new().with_timeout(TIMEOUT).with_connect_timeout(TIMEOUT);
        if let Some(password) = password {
            options = options.with_user("root", password);
        }
        if let Some(certs) = self.certs() {
            let read = |name: &str, kind: &str| std::fs::read(certs.file(name, kind)).unwrap();
            let tls = TlsOptions::new()
                .ca_certificate(Certificate::from_pem(read("ca", "crt")))
                .identity(Identity::from_pem(read("client", "crt"), read("client", "key")));
            options = options.with_tls(tls);
        }
        Client::connect([self.member(name).client.as_str()], Some(options)).await
    }
}
