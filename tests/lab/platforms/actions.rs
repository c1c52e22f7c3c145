//! Single actions on real members, in cases that no shipped playbook reaches.

use std::{collections::BTreeMap, process::Command, sync::Arc};

use quorate::{
    domain::{
        base::{id::RunId, time::Time},
        etcd::probe::evidence::EtcdEvidence,
        inventory::{Cluster, Commands, EtcdToolPaths as Paths, Member, Service, Tls, sample},
        rules::{
            action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus, OnResume},
            expr::Value,
        },
    },
    targets::{
        Deadline, Depth, Target, cluster::create_target, dispatch::catalogue::catalogue,
        set_supervisor_program,
    },
};

use crate::harness::{
    GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabTools, block_on_shared_runtime,
    eventually, eventually_some,
};

/// An etcd cluster on which tests perform actions directly, without a quorate server.
struct EtcdActionHarness {
    etcd: LabEtcd,
    /// The interface through which quorate probes and changes the cluster.
    patient: Arc<dyn Target>,
    run: RunId,
}

impl EtcdActionHarness {
    fn from_layout(layout: LabEtcdBuilder<'_>) -> Self {
        let etcd = layout.start();
        quorate_targets::net::crypto::install_provider();
        set_supervisor_program(env!("CARGO_BIN_EXE_quorate").into());
        let patient = create_target(Arc::new(inventory(&etcd)));
        Self { etcd, patient, run: RunId(uuid::Uuid::now_v7()) }
    }

    fn build_call(&self, action: &str, args: &[(&str, Value)]) -> Call {
        let args: BTreeMap<String, Value> =
            args.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        Call::new(action, args, self.run, Time(0))
    }

    /// Performs an action. For an action whose outcome quorate would check after an interruption, also asserts that
    /// this check reports it as done.
    fn try_action(&self, action: &str, args: &[(&str, Value)]) -> Result<CallSuccess, Failure> {
        let call = self.build_call(action, args);
        block_on_shared_runtime(async {
            let before = self.patient.before(&call).await?;
            let done = self.patient.act(&call, &before, &Deadline::after(GENEROUS_TIMEOUT)).await?;
            if catalogue()[action].on_resume == OnResume::Probe {
                let probed = self.patient.probe(&call, &before).await;
                assert_eq!(probed, InterruptedCallStatus::Done(done.clone()), "{action}");
            }
            Ok(done)
        })
    }

    #[track_caller]
    fn act_on_member(&self, action: &str, member: &str, more: &[(&str, Value)]) -> Value {
        self.try_on_member(action, member, more).unwrap().output
    }

    fn try_on_member(
        &self,
        action: &str,
        member: &str,
        more: &[(&str, Value)],
    ) -> Result<CallSuccess, Failure> {
        let mut args = vec![("member", Value::str(member))];
        args.extend(more.iter().cloned());
        self.try_action(action, &args)
    }

    fn probe_cluster(&self) -> EtcdEvidence {
        block_on_shared_runtime(self.patient.assess(Depth::Full, &|| Time(0)))
    }

    /// Reads a stopped member through a scratch copy, and returns the input that `etcd.choose_survivor` needs. `write`
    /// gets the copy's endpoint, and may change it before the snapshot.
    fn read_via_scratch_copy(&self, member: &str, write: impl FnOnce(&str)) -> Value {
        self.act_on_member("etcd.data_copy", member, &[("to", Value::str("scratch"))]);
        let scratch = self.act_on_member("etcd.scratch_start", member, &[]);
        write(str_field(&scratch, "endpoint"));
        let snapshot =
            self.act_on_member("etcd.snapshot", member, &[("of", Value::str("scratch"))]);
        self.act_on_member("etcd.scratch_stop", member, &[]);
        Value::map([("scratch", scratch), ("snapshot", snapshot)])
    }

    /// Restores a snapshot into a stopped member's data directory.
    fn restore(&self, member: &str, snapshot: &Value) -> Value {
        let path = ("snapshot", snapshot.get("path").unwrap().clone());
        let restore = [path, ("to", Value::str("new")), ("bump", Value::Int(1_000_000))];
        let restored = self.act_on_member("etcd.restore", member, &restore);
        assert_eq!(
            self.act_on_member("etcd.restore", member, &restore),
            restored,
            "one token, one id"
        );
        self.act_on_member("etcd.data_out", member, &[("to", Value::str("old"))]);
        self.act_on_member("etcd.data_in", member, &[("from", Value::str("new"))]);
        restored
    }

    /// Like `restore`, but also starts the member and waits until it is leader.
    fn rebuild(&self, member: &str, snapshot: &Value) -> Value {
        let restored = self.restore(member, snapshot);
        self.act_on_member("host.service.start", member, &[]);
        eventually(GENEROUS_TIMEOUT, "the restored member leads itself", || {
            self.probe_cluster().quorum_read.is_some()
        });
        restored
    }
}

fn str_field<'v>(value: &'v Value, field: &str) -> &'v str {
    value.get(field).and_then(Value::as_str).unwrap()
}

fn inventory(etcd: &LabEtcd) -> Cluster {
    let script = LabEtcd::service_script().display().to_string();
    let member = |member: &crate::harness::LabEtcdMember| {
        let command = |verb: &str| {
            vec![
                script.clone(),
                etcd.dir().display().to_string(),
                verb.to_owned(),
                member.name.clone(),
            ]
        };
        Member {
            client: member.client.clone(),
            peer: member.peer.clone(),
            metrics: Some(member.metrics.clone()),
            host: member.host.as_str().into(),
            data_dir: member.data.clone(),
            service: Service::Command(Commands {
                start: command("start"),
                stop: command("stop"),
                status: command("status"),
                mask: Some(command("mask")),
                unmask: Some(command("unmask")),
                is_masked: None,
            }),
            ..sample::member(&member.name)
        }
    };
    let mut cluster =
        sample::cluster_with_members("lab", etcd.members().iter().map(member).collect());
    cluster.etcd.tls = etcd.certs().map(|certs| Tls {
        ca_file: certs.ca(),
        cert_file: Some(certs.file("client", "crt")),
        key_file: Some(certs.file("client", "key")),
    });
    let tools = LabTools::find();
    cluster.etcd.tools =
        Paths { etcdutl: tools.etcdutl.clone(), etcd: tools.etcd.clone(), is_from_image: false };
    cluster.etcd.backups.dir = etcd.dir().join("backups");
    cluster.control_targets.clear();
    cluster
}

/// Uses mutual TLS, with which the peer port offers HTTP/2 but serves only gRPC over it.
/// Covers requirement E2 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unresponsive_survivor_is_read_from_copy() {
    let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3).with_tls());
    let written = bench.etcd.put_many("m2", "k", 40);
    bench.etcd.kill9("m1");
    bench.etcd.kill9("m3");
    bench.etcd.wait_leaderless("m2");
    bench.act_on_member("host.service.stop", "m2", &[]);
    bench.act_on_member("host.service.start", "m2", &[]);
    eventually(GENEROUS_TIMEOUT, "m2 speaks on its peer port only", || {
        let seen = bench.probe_cluster();
        let m2 = &seen.members["m2"];
        m2.client.value().is_none() && m2.peer.value().is_some() && m2.metrics.value().is_some()
    });
    bench.act_on_member("host.service.stop", "m2", &[]);
    let read = bench.read_via_scratch_copy("m2", |_| ());
    let snapshot = read.get("snapshot").unwrap().clone();
    assert_eq!(snapshot.get("revision"), Some(&Value::Int(written)));
    let among = Value::map([("m2", read)]);
    let chosen = bench.try_action("etcd.choose_survivor", &[("among", among)]).unwrap().output;
    assert_eq!(str_field(&chosen, "member"), "m2");
    bench.rebuild("m2", &snapshot);
    assert_eq!(bench.etcd.count_keys("m2", "k"), Some(40));
}

/// Covers requirements E22, E23 (tests/README.md).
/// The probe of an interrupted start must not report "not done" for a member that may have acknowledged writes. The
/// process has exited and the file timestamps are reset, so only the WAL's content shows that the member ran.
#[test]
#[ignore = "tier: full"]
fn start_that_served_is_never_disproved() {
    let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3));
    bench.etcd.put_many("m1", "k", 10);
    bench.etcd.kill9("m2");
    bench.etcd.kill9("m3");
    bench.etcd.wait_leaderless("m1");
    let snapshot = bench.act_on_member("etcd.snapshot", "m1", &[]);
    bench.act_on_member("host.service.stop", "m1", &[]);
    bench.restore("m1", &snapshot);
    let call = bench.build_call("host.service.start", &[("member", Value::str("m1"))]);
    let before = block_on_shared_runtime(bench.patient.before(&call)).unwrap();
    let probe = || block_on_shared_runtime(bench.patient.probe(&call, &before));
    assert!(matches!(probe(), InterruptedCallStatus::NotDone { .. }), "{:?}", probe());
    block_on_shared_runtime(bench.patient.act(&call, &before, &Deadline::after(GENEROUS_TIMEOUT)))
        .unwrap();
    eventually(GENEROUS_TIMEOUT, "the restored member takes a write", || {
        bench.etcd.put("m1", "acknowledged", "v").is_ok()
    });
    bench.etcd.kill9("m1");
    let wal = bench.etcd.member("m1").data.join("member/wal");
    for entry in std::fs::read_dir(&wal).unwrap() {
        let file = std::fs::File::options().write(true).open(entry.unwrap().path()).unwrap();
        file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    }
    assert!(matches!(probe(), InterruptedCallStatus::Unknown(_)), "{:?}", probe());
    std::fs::rename(&wal, wal.with_extension("away")).unwrap();
    assert!(matches!(probe(), InterruptedCallStatus::Unknown(_)), "{:?}", probe());
}

/// Covers requirements E13, E14 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn tool_versions_and_corruption_are_reported() {
    let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3));
    bench.etcd.put_many("m1", "k", 20);
    let serving = bench.probe_cluster().members["m2"].client.value().unwrap().version.clone();
    let tools = block_on_shared_runtime(bench.patient.tools()).unwrap();
    let tools = &tools["m1"];
    assert_eq!((&tools.etcd.version, &tools.etcdutl.version), (&serving, &serving));
    bench.act_on_member("host.service.stop", "m2", &[]);
    let database = bench.etcd.dir().join("m2/data/member/snap/db");
    let file = std::fs::File::options().write(true).open(&database).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[0; 8192], 0).unwrap();
    bench.act_on_member("etcd.data_copy", "m2", &[("to", Value::str("scratch"))]);
    let said = bench.try_on_member("etcd.scratch_start", "m2", &[]).unwrap_err();
    for told in ["the copy of m2 exited immediately: ", "invalid database", "scratch.log"] {
        assert!(said.message.contains(told), "{told}: {said}");
    }
}

/// Two copies have different values at the same revision, so choosing a survivor must be refused. The copy with the
/// lower revision is compared as it is, and the higher one through its snapshot.
/// Covers requirement E13 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn diverged_histories_are_refused() {
    let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3));
    bench.etcd.put_many("m1", "k", 20);
    for member in ["m1", "m2"] {
        bench.act_on_member("host.service.stop", member, &[]);
    }
    let put = |endpoint: &str, values: &[&str]| {
        for value in values {
            let endpoint = endpoint.replace("unix:", "unix://");
            let words = ["--endpoints", &endpoint, "put", "fork", value];
            let put = Command::new(&LabTools::find().etcdctl).args(words).status().unwrap();
            assert!(put.success());
        }
    };
    let m1 = bench.read_via_scratch_copy("m1", |at| put(at, &["one"]));
    let m2 = bench.read_via_scratch_copy("m2", |at| put(at, &["other", "more"]));
    let choose = |m1: Value, m2: Value| {
        bench.try_action("etcd.choose_survivor", &[("among", Value::map([("m1", m1), ("m2", m2)]))])
    };
    let refused = choose(m1.clone(), m2).unwrap_err();
    assert_eq!(refused.kind, ErrorKind::RefusedByGuard, "{refused}");
    let m2 = bench.read_via_scratch_copy("m2", |at| put(at, &["one", "more"]));
    let chosen = choose(m1, m2).unwrap().output;
    assert_eq!(str_field(&chosen, "member"), "m2");
}

/// After a rebuild, the two old members return at their old addresses and form the old cluster again. The run's
/// comparisons and membership changes must still go to the rebuilt cluster.
/// Covers requirements E4, E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn membership_changes_target_rebuilt_cluster() {
    let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3));
    bench.etcd.put_many("m1", "k", 10);
    bench.etcd.kill9("m2");
    bench.etcd.kill9("m3");
    bench.etcd.wait_leaderless("m1");
    let snapshot = bench.act_on_member("etcd.snapshot", "m1", &[]);
    bench.act_on_member("host.service.stop", "m1", &[]);
    let restored = bench.rebuild("m1", &snapshot);
    bench.etcd.start("m2");
    bench.etcd.start("m3");
    eventually(GENEROUS_TIMEOUT, "the old pair has a leader", || {
        bench.etcd.status("m2").is_some_and(|status| status.leader.is_some())
    });
    eventually(GENEROUS_TIMEOUT, "two clusters name leaders", || {
        bench.probe_cluster().quorum_read.is_none()
    });
    let compared = bench.try_action("etcd.compare", &[]).unwrap().output;
    let ids = compared.get("cluster_ids").and_then(Value::as_list).unwrap();
    assert_eq!(ids, [restored.get("cluster_id").unwrap().clone()]);
    let added = bench.act_on_member("etcd.member_add_learner", "m2", &[]);
    let id = ("id", added.get("id").unwrap().clone());
    let second = bench.try_on_member("etcd.member_add_learner", "m3", &[]).unwrap_err();
    assert_eq!(second.kind, ErrorKind::TooManyLearners);
    assert!(bench.try_action("etcd.member_remove", std::slice::from_ref(&id)).unwrap().changed);
    assert!(!bench.try_action("etcd.member_remove", &[id]).unwrap().changed);
    let taken =
        bench.try_on_member("etcd.data_out", "m2", &[("to", Value::str("old"))]).unwrap_err();
    assert_eq!(taken.kind, ErrorKind::Conflict, "it runs");
    let other = EtcdActionHarness { run: RunId(uuid::Uuid::now_v7()), ..bench };
    assert_eq!(other.try_action("etcd.compare", &[]).unwrap_err().kind, ErrorKind::Conflict);
}

#[test]
#[ignore = "tier: full"]
fn live_voter_is_not_removed_as_lost() {
    let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3));
    bench.etcd.put_many("m1", "k", 10);
    let id = Value::str(format!("{:016x}", bench.etcd.status("m3").unwrap().id));
    let args = [("id", id), ("live", Value::str("refuse"))];
    let refusal = bench.try_action("etcd.member_remove", &args).unwrap_err();
    assert!(refusal.message.contains("m3 is following the leader again"), "{refusal}");
    assert_eq!(bench.etcd.member_list("m1").map(|list| list.len()), Some(3));
}

/// Covers requirements A20, A21, A24, A25 (tests/README.md).
/// Repeating a change that has taken effect succeeds and changes nothing. A member that never
/// started has no name, so it is identified by its id.
#[test]
#[ignore = "tier: full"]
fn membership_changes_are_idempotent() {
    let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3));
    bench.etcd.put_many("m1", "k", 10);
    let id = format!("{:016x}", bench.etcd.status("m3").unwrap().id);
    bench.etcd.destroy("m3");
    eventually(GENEROUS_TIMEOUT, "another one leads", || bench.etcd.put("m1", "led", "v").is_ok());
    let by_id = |action: &str, id: &Value| bench.try_action(action, &[("id", id.clone())]);
    let again = |action: &str, id: &Value| {
        let first = eventually_some(GENEROUS_TIMEOUT, action, || match by_id(action, id) {
            Ok(done) => Some(done.changed),
            Err(failure) => {
                let waits = [ErrorKind::NotInSync, ErrorKind::UnhealthyCluster];
                assert!(waits.contains(&failure.kind), "{action}: {failure}");
                None
            }
        });
        (first, by_id(action, id).unwrap().changed)
    };
    assert_eq!(again("etcd.member_remove", &Value::str(id)), (true, false));
    let add = || {
        eventually_some(GENEROUS_TIMEOUT, "it is added", || {
            bench.try_on_member("etcd.member_add_learner", "m3", &[]).ok()
        })
    };
    let unstarted = add().output.get("id").unwrap().clone();
    assert_eq!(again("etcd.member_remove", &unstarted), (true, false));
    let added = add().output;
    assert_eq!(add().output, added, "the one that is there is taken");
    let arguments = Value::map([
        ("initial-cluster-state", Value::str("existing")),
        ("initial-cluster", added.get("initial_cluster").unwrap().clone()),
    ]);
    bench.act_on_member("host.service.set_args", "m3", &[("args", arguments)]);
    bench.act_on_member("host.service.start", "m3", &[]);
    // The learner has nearly the whole log, so etcd itself would promote it even while it is down.
    crate::steps::await_member_at(&bench.etcd, "m3", bench.etcd.put_many("m1", "more", 200));
    bench.etcd.kill9("m3");
    let down = by_id("etcd.member_promote", added.get("id").unwrap()).unwrap_err();
    assert!(down.message.contains("m3 does not respond"), "{down}");
    bench.act_on_member("host.service.start", "m3", &[]);
    assert_eq!(again("etcd.member_promote", added.get("id").unwrap()), (true, false));
    assert_eq!(bench.probe_cluster().quorum_read.unwrap().voters().count(), 3);
}

/// Behind a load balancer, another member than the intended one can answer.
#[test]
#[ignore = "tier: full"]
fn defragmentation_refuses_other_member() {
    let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3));
    let id_of =
        |name: &str| [("id", Value::str(format!("{:016x}", bench.etcd.status(name).unwrap().id)))];
    let refused = bench.try_on_member("etcd.defragment", "m3", &id_of("m2")).unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Conflict, "{refused}");
    assert!(!bench.etcd.log("m3").contains("starting defrag"));
    bench.act_on_member("etcd.defragment", "m3", &id_of("m3"));
}

/// A lagging member can receive a full snapshot at any moment. Together with a defragmentation, that corrupts its data.
/// Covers requirements E13, E14 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn defragmentation_waits_for_lagging_member() {
    let test = "platforms::actions::defragmentation_waits_for_lagging_member";
    HostNamespaces::run_test(3, test, |hosts| {
        let bench = EtcdActionHarness::from_layout(LabEtcdBuilder::with_members(3).on_hosts(hosts));
        bench.etcd.put_many("m1", "k", 10);
        bench.act_on_member("etcd.defragment", "m3", &[]);
        hosts.cut_peer_port(3);
        eventually(GENEROUS_TIMEOUT, "the others go on", || {
            bench.etcd.put("m1", "more", "v").is_ok()
        });
        let refused = bench.try_on_member("etcd.defragment", "m3", &[]).unwrap_err();
        assert_eq!(refused.kind, ErrorKind::NotInSync, "{refused}");
        assert!(refused.message.contains("Wait for it to catch up"), "{refused}");
        hosts.heal_partitions();
        eventually(GENEROUS_TIMEOUT, "it has caught up", || {
            bench.try_on_member("etcd.defragment", "m3", &[]).is_ok()
        });
    });
}
