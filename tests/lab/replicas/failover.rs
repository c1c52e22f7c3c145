//! Faults during a rebuild over SSH and an alert storm, with the lease's production timing.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::{
    await_leading, await_standing_by,
    checker::FailoverHistory,
    postgres::{TestPostgres, connection_url},
    start_leader, start_replica,
    storm::AlertStormSender,
    with_database,
};
use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabQuorate,
        LabWebhookBody, Machines, SlowLink, eventually,
    },
    steps::{
        REPAIR_TIMEOUT, assert_rebuilt, auto_mode_setup, await_healthy_at_revision, await_run,
        runs, send_quorum_alert, step_state_at,
    },
};

const KEY_COUNT: u16 = 100;

struct FailoverDeployment {
    leader: LabQuorate,
    standby: LabQuorate,
    /// The proxy between the first leader and the first primary database.
    link: SlowLink,
    primary: TestPostgres,
    secondary: TestPostgres,
    /// A primary that has been replaced. Its folder holds the replicas' password file.
    retired: Option<TestPostgres>,
}

/// Injects a fault once the rebuild has reached a step. At least `leaders` leaders must have acted by the end.
fn assert_rebuild_survives(
    test: &str,
    at_step: &str,
    leaders: usize,
    fault: impl FnOnce(&mut FailoverDeployment),
) {
    HostNamespaces::run_test(3, &format!("replicas::failover::{test}"), |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let revision = etcd.put_many("m1", "k", KEY_COUNT.into());
        let primary = TestPostgres::start();
        let secondary = primary.add_standby();
        let link = SlowLink::proxy_to(&format!("127.0.0.1:{}", primary.port));
        let setup = |port| {
            with_database(auto_mode_setup(&etcd).on_machines(&etcd, &machines), &primary)
                .set("/store/postgres/url", json!(connection_url(&[port, secondary.port])))
                .unset("/store/postgres/durability")
        };
        let leader = start_leader(setup(link.url().rsplit_once(':').unwrap().1.parse().unwrap()));
        let standby = start_replica(setup(primary.port));
        let storm = AlertStormSender::start([&leader, &standby]);
        await_healthy_at_revision(&standby, revision);
        for member in ["m2", "m3"] {
            etcd.stop(member);
            etcd.wipe(member);
        }
        send_quorum_alert(&standby);
        eventually(REPAIR_TIMEOUT, "the rebuild reaches the step", || {
            runs(&leader)
                .iter()
                .any(|run| ["running", "done"].contains(&&*step_state_at(run, at_step)))
        });

        let mut deployment =
            FailoverDeployment { leader, standby, link, primary, secondary, retired: None };
        fault(&mut deployment);

        let before = storm.acknowledged_alert_ids().len();
        eventually(GENEROUS_TIMEOUT, "intake resumes", || {
            storm.acknowledged_alert_ids().len() > before
        });
        await_run(&deployment.standby, &["succeeded"]);
        assert_rebuilt(&etcd, &deployment.standby, KEY_COUNT.into());
        let evidence = FailoverHistory::read(storm.stop(), &deployment.primary, machines.shell());
        assert_eq!(evidence.violations(), [""; 0]);
        assert!(evidence.acting_leader_count() >= leaders, "the fault came too late");
    });
}

#[test]
#[ignore = "tier: ci"]
fn killed_leader() {
    assert_rebuild_survives("killed_leader", "start", 2, |deployment| {
        deployment.leader.kill9();
        await_leading(&deployment.standby);
    });
}

#[test]
#[ignore = "tier: full"]
fn leader_paused_past_its_lease() {
    assert_rebuild_survives("leader_paused_past_its_lease", "start", 2, |deployment| {
        deployment.leader.daemon().signal(Signal::STOP);
        await_leading(&deployment.standby);
        eventually(REPAIR_TIMEOUT, "the new leader continues the run", || {
            runs(&deployment.standby)
                .iter()
                .any(|run| step_state_at(run, "rejoin[m2].join.add") == "done")
        });
        deployment.leader.daemon().signal(Signal::CONT);
        await_standing_by(&deployment.leader);
    });
}

#[test]
#[ignore = "tier: full"]
fn leader_partitioned_from_the_database() {
    assert_rebuild_survives("leader_partitioned_from_the_database", "start", 2, |deployment| {
        deployment.link.set_delay(Duration::from_hours(1));
        await_standing_by(&deployment.leader);
        assert_eq!(
            deployment
                .leader
                .post_webhook(&LabWebhookBody::firing("Late", "2026-11-21T03:00:00Z"))
                .code,
            503
        );
        await_leading(&deployment.standby);
        deployment.link.set_delay(Duration::ZERO);
        eventually(GENEROUS_TIMEOUT, "the former leader forwards", || {
            deployment.leader.get("runs").code == 200
        });
    });
}

/// The primary database crashes during a rebuild, and its standby is promoted. The rebuild must complete. No change of
/// leader is required, because a quick promotion lets the leader keep its lease.
#[test]
#[ignore = "tier: full"]
fn database_standby_promoted() {
    assert_rebuild_survives("database_standby_promoted", "start", 1, |deployment| {
        deployment.primary.crash();
        deployment.secondary.promote();
        let next = deployment.secondary.add_standby();
        let promoted = std::mem::replace(&mut deployment.secondary, next);
        deployment.retired = Some(std::mem::replace(&mut deployment.primary, promoted));
    });
}

#[test]
#[ignore = "tier: full"]
fn rolling_restart() {
    assert_rebuild_survives("rolling_restart", "start", 2, |deployment| {
        for replica in [&mut deployment.leader, &mut deployment.standby] {
            await_leading(replica);
            assert!(replica.sigterm().success(), "{}", replica.log());
            eventually(GENEROUS_TIMEOUT, "the other replica acquires the lease", || {
                deployment.primary.sql("SELECT count(holder) FROM quorate.shard") == "1"
            });
            replica.start();
        }
    });
}
