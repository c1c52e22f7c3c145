//! Changes to a host while an approval is pending or a run is parked.

use serde_json::{Value, json};

use crate::{
    fencing::unresponsive_hosts::DROP_INS,
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate,
        Machines, eventually,
    },
    kubernetes::rbac::{approve, propose_manual_run},
    membership::replacement::{etcdctl_member, long_grace_setup},
    steps::{
        CLUSTER, await_healthy_at_revision, await_run, await_verdict, cli_stdout, cluster_view,
        member_and_cluster_ids, member_pids, send_quorum_alert,
    },
    verdicts::doctor::await_failing_check,
};

const REPLACE_M3_ARGS: [&str; 3] = ["etcd-replace-member", "--set", "member=m3"];

/// This and the following pairs hold a shell command that changes a host, and the command that reverts it.
const MASK_UNIT_CHANGE: [&str; 2] = ["systemctl mask etcd", "systemctl unmask etcd"];
const DATA_DIR_CHANGE: [&str; 2] =
    ["echo ETCD_DATA_DIR=/srv/etcd >>/etc/default/etcd", "sed -i '$d' /etc/default/etcd"];
const FORCE_NEW_CLUSTER_CHANGE: [&str; 2] =
    ["echo ETCD_FORCE_NEW_CLUSTER=true >>/etc/default/etcd", DATA_DIR_CHANGE[1]];
const SMALL_QUOTA_CHANGE: [&str; 2] =
    ["echo ETCD_QUOTA_BACKEND_BYTES=4096 >>/etc/default/etcd", DATA_DIR_CHANGE[1]];

struct HostChangeHarness<'a> {
    quorate: LabQuorate,
    etcd: LabEtcd,
    machines: &'a Machines<'a>,
}

impl<'a> HostChangeHarness<'a> {
    fn start_on(machines: &'a Machines<'a>) -> Self {
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, machines).start();
        let setup = long_grace_setup(&etcd).on_machines(&etcd, machines);
        let quorate = setup.set("/clusters/0/mode", json!("propose")).start();
        await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
        Self { quorate, etcd, machines }
    }

    /// Makes a change on the hosts `on` while approval is pending. Asserts that the approved run fails with `said`, and
    /// starts or stops no member.
    #[track_caller]
    fn assert_refused_after_change(
        &self,
        playbook: &[&str],
        on: &[u8],
        [done, back]: [&str; 2],
        said: &str,
    ) {
        let type_in = |line| on.iter().for_each(|n| drop(self.machines.shell().run(*n, line)));
        let (asked, running) =
            (propose_manual_run(&self.quorate, playbook), member_pids(&self.etcd));
        type_in(done);
        approve(&self.quorate, &asked);
        let run = await_run(&self.quorate, &["failed"]);
        assert!(run["failure"].to_string().contains(said), "{run:#}");
        assert!(run["past_return"].is_null(), "{run:#}");
        assert_eq!(member_pids(&self.etcd), running);
        type_in(back);
    }

    /// Runs a playbook until it parks because the unit on host `n` fails to start, then fixes the unit. Returns the
    /// run's id.
    fn run_until_parked(&self, n: u8, playbook: &[&str]) -> String {
        self.park_with_pre_start(n, playbook, "/bin/false")
    }

    /// Like `run_until_parked`, with `first` as the unit's `ExecStartPre` command.
    fn park_with_pre_start(&self, n: u8, playbook: &[&str], first: &str) -> String {
        let (shell, file) = (self.machines.shell(), format!("{DROP_INS}/spoil.conf"));
        shell.write_file(n, &file, format!("[Service]\nExecStartPre={first}\n"));
        shell.run(n, "systemctl daemon-reload");
        approve(&self.quorate, &propose_manual_run(&self.quorate, playbook));
        let run = await_run(&self.quorate, &["parked"]);
        shell.run(n, &format!("rm {file} && systemctl daemon-reload"));
        run["id"].as_str().unwrap().to_owned()
    }

    #[track_caller]
    fn resume(&self, id: &str, until: &str) -> Value {
        cli_stdout(&self.quorate, &["resume", id, "--reason", "it is mended"]);
        await_run(&self.quorate, &[until])
    }

    fn save_snapshot_on(&self, n: u8) {
        let from = &self.etcd.member("m1").client;
        self.machines
            .shell()
            .run(n, &format!("etcdctl --endpoints {from} snapshot save /srv/saved"));
    }

    /// Acts as an operator who restores the saved snapshot into the member's data directory, as a one-member cluster.
    fn restore_snapshot_on(&self, n: u8) {
        let member = self.etcd.member(&format!("m{n}"));
        let (data, peer) = (member.data.display(), &member.peer);
        let line = format!(
            "etcdutl snapshot restore /srv/saved --data-dir /srv/new --name m{n} --initial-cluster m{n}={peer} \
             --initial-advertise-peer-urls {peer} && rm -rf {data}/member && mkdir -p {data} && mv /srv/new/member {data}/ \
             && chown etcd: {data} && chown -R etcd: {data}/member"
        );
        self.machines.shell().run(n, &line);
    }

    /// Parks a rebuild at the start of `m1`, then builds another cluster on `m2` by hand. Returns the run's id.
    fn park_beside_manual_cluster(&self) -> String {
        self.save_snapshot_on(2);
        self.destroy_member("m2");
        self.destroy_member("m3");
        await_verdict(&self.quorate, "lost");
        let id = self.run_until_parked(1, &["etcd-rebuild-hosts"]);
        self.restore_snapshot_on(2);
        self.machines.shell().run(
            2,
            &format!("rm {DROP_INS}/zzzz-*; systemctl daemon-reload; systemctl start etcd"),
        );
        eventually(GENEROUS_TIMEOUT, "m2 takes a write", || {
            self.etcd.put("m2", "by", "hand").is_ok()
        });
        id
    }

    fn destroy_member(&self, name: &str) {
        self.etcd.stop(name);
        self.etcd.wipe(name);
        eventually(GENEROUS_TIMEOUT, "its data is seen to be gone", || {
            let seen = cluster_view(&self.quorate);
            let mut members = seen["members"].as_array().into_iter().flatten();
            members.any(|one| one["name"] == name && one["permanence"].is_string())
        });
    }
}

/// Covers requirements E21, E25 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn member_masked_during_approval_is_untouched() {
    let test = "fencing::concurrent_changes::member_masked_during_approval_is_untouched";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bed = HostChangeHarness::start_on(&machines);
        let refused = |playbook, said| {
            bed.assert_refused_after_change(
                &[playbook, "--set", "member=m3"],
                &[3],
                MASK_UNIT_CHANGE,
                said,
            );
        };
        let id = member_and_cluster_ids(&bed.etcd)["m3"].0;
        bed.etcd.pause("m3");
        await_verdict(&bed.quorate, "degraded");
        refused("etcd-restart-member", "m3 could not be started again: someone has masked it");
        bed.etcd.resume("m3");
        bed.destroy_member("m3");
        refused("etcd-replace-member", "m3 is masked or disabled");
        etcdctl_member(&bed.etcd, &["remove", &format!("{id:x}")]);
        await_verdict(&bed.quorate, "healthy");
        refused("etcd-rejoin-member", "m3 is masked or disabled");
    });
}

/// Covers requirements E22, E25 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn unit_repointed_during_approval_blocks_rebuild() {
    let test = "fencing::concurrent_changes::unit_repointed_during_approval_blocks_rebuild";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bed = HostChangeHarness::start_on(&machines);
        cli_stdout(
            &bed.quorate,
            &["run", "etcd-backup", "--cluster", CLUSTER, "--reason", "it is due"],
        );
        await_run(&bed.quorate, &["succeeded"]);
        bed.destroy_member("m2");
        bed.destroy_member("m3");
        await_verdict(&bed.quorate, "lost");
        bed.assert_refused_after_change(
            &["etcd-rebuild-hosts"],
            &[1],
            DATA_DIR_CHANGE,
            "The survivor m1 could not be started again",
        );
        bed.assert_refused_after_change(
            &["etcd-rebuild-hosts"],
            &[1],
            MASK_UNIT_CHANGE,
            "someone has masked it since",
        );
        bed.assert_refused_after_change(
            &["etcd-rebuild-hosts"],
            &[3],
            DATA_DIR_CHANGE,
            "m3 may only have been moved",
        );
        bed.assert_refused_after_change(
            &["etcd-rebuild-hosts"],
            &[3],
            MASK_UNIT_CHANGE,
            "m3 may only have been moved",
        );
        bed.destroy_member("m1");
        bed.assert_refused_after_change(
            &["etcd-restore-backup"],
            &[1, 2, 3],
            DATA_DIR_CHANGE,
            "step can_still_start",
        );
        bed.assert_refused_after_change(
            &["etcd-restore-backup"],
            &[3],
            DATA_DIR_CHANGE,
            "m3 may only have been moved",
        );
        machines.shell().run(3, DATA_DIR_CHANGE[0]);
        let unasked = propose_manual_run(&bed.quorate, &["etcd-restore-backup"]);
        assert!(
            unasked["failure"].to_string().contains("m3 may only have been moved"),
            "{unasked:#}"
        );
    });
}

/// Covers requirements E6, E7, E21 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn manually_restored_member_is_not_started() {
    let test = "fencing::concurrent_changes::manually_restored_member_is_not_started";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let (bed, shell) = (HostChangeHarness::start_on(&machines), machines.shell());
        bed.save_snapshot_on(3);
        bed.etcd.stop("m3");
        await_verdict(&bed.quorate, "degraded");
        let disabled = ["systemctl disable etcd", "systemctl enable etcd"];
        bed.assert_refused_after_change(
            &["etcd-start-members"],
            &[3],
            disabled,
            "No member could be started",
        );
        let asked = propose_manual_run(&bed.quorate, &["etcd-start-members"]);
        bed.restore_snapshot_on(3);
        approve(&bed.quorate, &asked);
        await_run(&bed.quorate, &["cancelled"]);
        assert_eq!(bed.etcd.pid("m3"), None);

        bed.destroy_member("m3");
        let id = bed.run_until_parked(3, &REPLACE_M3_ARGS);
        bed.restore_snapshot_on(3);
        let run = bed.resume(&id, "parked");
        assert!(run["parked"].to_string().contains("`joiner-empty`"), "{run:#}");
        assert_eq!(bed.etcd.pid("m3"), None);

        let data = bed.etcd.member("m3").data.display();
        shell.run(3, &format!("mv {data} /srv/aside && mkdir {data}"));
        bed.resume(&id, "succeeded");
    });
}

/// Covers requirements E7, E21 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn parked_rebuild_starts_no_second_cluster() {
    let test = "fencing::concurrent_changes::parked_rebuild_starts_no_second_cluster";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bed = HostChangeHarness::start_on(&machines);
        let id = bed.park_beside_manual_cluster();
        let run = bed.resume(&id, "parked");
        assert!(run["parked"].to_string().contains("does not start a second one"), "{run:#}");
        machines.shell().run(1, "! systemctl start etcd");
        // Whether it is trusted depends on whether a probe saw it before its first write.
        eventually(GENEROUS_TIMEOUT, "the restored cluster has been read", || {
            let view = cluster_view(&bed.quorate);
            view["verdict"] == "single"
                || view["reason"].to_string().contains("a different history")
        });
        bed.etcd.stop("m2");
        let run = bed.resume(&id, "parked");
        assert!(run["parked"].to_string().contains("m2 has data again"), "{run:#}");
        assert_eq!(bed.etcd.pid("m1"), None);
        cli_stdout(&bed.quorate, &["abandon", &id, "--reason", "m2 stays"]);
        eventually(GENEROUS_TIMEOUT, "people are told to keep m1 down", || {
            cli_stdout(&bed.quorate, &["runs", &id])
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
                .contains("m1 would form a second cluster from its restored data")
        });
    });
}

/// Covers requirements E7, E25 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn unmounted_volume_blocks_join_until_attested() {
    let test = "fencing::concurrent_changes::unmounted_volume_blocks_join_until_attested";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let (bed, shell) = (HostChangeHarness::start_on(&machines), machines.shell());
        let data = bed.etcd.member("m3").data.display();
        let (unmount, mount) = (format!("umount {data}"), format!("mount --bind /mnt {data}"));
        bed.etcd.stop("m3");
        shell.run(3, &format!("mount -t tmpfs volume /mnt && mv {data}/member /mnt && {mount} && systemctl start etcd"));
        for key in ["on", "its volume"] {
            await_healthy_at_revision(&bed.quorate, bed.etcd.put_many("m3", key, 1));
        }
        bed.destroy_member("m3");
        let id = bed.run_until_parked(3, &REPLACE_M3_ARGS);
        shell.run(3, &unmount);
        let run = bed.resume(&id, "parked");
        assert!(run["parked"].to_string().contains("its data volume is missing"), "{run:#}");
        cli_stdout(
            &bed.quorate,
            &["attest", CLUSTER, "m3", "--gone", "--reason", "its disk is scrapped"],
        );
        bed.resume(&id, "succeeded");
    });
}

/// Covers requirements E6, E8 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn renamed_member_or_conflict_blocks_join() {
    let test = "fencing::concurrent_changes::renamed_member_or_conflict_blocks_join";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let (bed, shell) = (HostChangeHarness::start_on(&machines), machines.shell());
        bed.destroy_member("m3");
        let renamed = ["echo ETCD_NAME=third >>/etc/default/etcd", DATA_DIR_CHANGE[1]];
        bed.assert_refused_after_change(&REPLACE_M3_ARGS, &[3], renamed, "--name=third");
        bed.assert_refused_after_change(
            &REPLACE_M3_ARGS,
            &[3],
            FORCE_NEW_CLUSTER_CHANGE,
            "it has --force-new-cluster",
        );
        let data = bed.etcd.member("m3").data.display();
        let bare = format!(
            "install -d -o root -g root {data} && echo /dev/sdb {data} ext4 noauto >>/etc/fstab"
        );
        bed.assert_refused_after_change(
            &REPLACE_M3_ARGS,
            &[3],
            [&bare, "sed -i '$d' /etc/fstab"],
            "its volume in /etc/fstab is not mounted",
        );
        bed.assert_refused_after_change(
            &REPLACE_M3_ARGS,
            &[3],
            SMALL_QUOTA_CHANGE,
            "m3 has a quota of 4 KiB",
        );
        bed.destroy_member("m2");
        let rejoin_after = |line: &str| {
            shell.run(1, &format!("{line} && systemctl restart etcd"));
            let revision = Some(bed.etcd.put_many("m1", "alone", 1));
            eventually(GENEROUS_TIMEOUT, "it is read", || {
                cluster_view(&bed.quorate)["last_seen"]["revision"].as_i64() >= revision
            });
            propose_manual_run(&bed.quorate, &["etcd-rejoin-member", "--set", "member=m3"])
        };
        let run = rejoin_after(FORCE_NEW_CLUSTER_CHANGE[0]);
        assert!(run["failure"].to_string().contains("m1 has --force-new-cluster"), "{run:#}");
        approve(&bed.quorate, &rejoin_after(FORCE_NEW_CLUSTER_CHANGE[1]));
        await_run(&bed.quorate, &["succeeded"]);
    });
}

/// A reinstalled machine may get etcd tools of a newer minor version. They must block a rebuild only if they are on a
/// host that still has a member's data.
/// Covers requirement E14 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn mismatched_tools_block_only_beside_data() {
    let test = "fencing::concurrent_changes::mismatched_tools_block_only_beside_data";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let (bed, shell) = (HostChangeHarness::start_on(&machines), machines.shell());
        let upgrade = |n| {
            shell.write_file(n, "/srv/newer", "#!/bin/sh\necho 'etcdutl version: 3.99.0'\n");
            shell.run(n, "chmod +x /srv/newer && mount --bind /srv/newer /usr/bin/etcdutl");
        };
        upgrade(1);
        await_failing_check(&bed.quorate, &["h1", "is 3.99.0"]);
        bed.destroy_member("m1");
        bed.destroy_member("m2");
        await_verdict(&bed.quorate, "lost");
        let asked = propose_manual_run(&bed.quorate, &["etcd-rebuild-hosts"]);
        assert_eq!(asked["state"], "awaiting_approval", "{asked:#}");
        upgrade(3);
        cli_stdout(&bed.quorate, &["deny", asked["id"].as_str().unwrap(), "--reason", "not yet"]);
        await_run(&bed.quorate, &["cancelled"]);
        let how = ["--cluster", CLUSTER, "--reason", "now", "--override", "approval"];
        let said = bed.quorate.cli(&[&["run", "etcd-rebuild-hosts"][..], &how].concat());
        assert!(said.stderr.contains("h3: etcd.tools.etcdutl"), "{}{}", said.stdout, said.stderr);
    });
}

/// A rebuild parks because the restored member's `ExecStartPre` outlasts quorate's wait. The member starts later and is
/// then killed. Once the run is abandoned, quorate must start that member again.
/// Covers requirements E8, E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn slow_restored_member_restarts_after_exit() {
    let test = "fencing::concurrent_changes::slow_restored_member_restarts_after_exit";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let (bed, shell) = (HostChangeHarness::start_on(&machines), machines.shell());
        bed.destroy_member("m2");
        bed.destroy_member("m3");
        await_verdict(&bed.quorate, "lost");
        let waits = "sh -c 'until test -e /srv/ready; do sleep 0.2; done'";
        let id = bed.park_with_pre_start(1, &["etcd-rebuild-hosts"], waits);
        shell.run(1, &format!("ls {DROP_INS}/zzzz-* && touch /srv/ready"));
        await_verdict(&bed.quorate, "single");
        shell.run(1, "systemctl kill --signal KILL etcd");
        cli_stdout(&bed.quorate, &["abandon", &id, "--reason", "it has worked"]);
        await_run(&bed.quorate, &["failed"]);
        send_quorum_alert(&bed.quorate);
        eventually(GENEROUS_TIMEOUT, "it takes writes", || {
            bed.etcd.put("m1", "late", "yes").is_ok()
        });
        assert_eq!(await_run(&bed.quorate, &["succeeded"])["playbook"], "etcd-start-members");
    });
}

/// Operators have left `--force-new-cluster` in the settings of the survivor and of a lost member. The rebuild must
/// park instead of joining members, and finish once the settings are fixed.
/// Covers requirement E8 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn force_flag_blocks_rebuild_joins() {
    let test = "fencing::concurrent_changes::force_flag_blocks_rebuild_joins";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let (bed, shell) = (HostChangeHarness::start_on(&machines), machines.shell());
        bed.destroy_member("m2");
        bed.destroy_member("m3");
        await_verdict(&bed.quorate, "lost");
        shell.run(1, FORCE_NEW_CLUSTER_CHANGE[0]);
        shell.run(3, FORCE_NEW_CLUSTER_CHANGE[0]);
        shell.run(2, SMALL_QUOTA_CHANGE[0]);
        let asked = propose_manual_run(&bed.quorate, &["etcd-rebuild-hosts"]);
        assert!(asked.to_string().contains("quota-backend-bytes of m2 (4096 bytes)"), "{asked:#}");
        approve(&bed.quorate, &asked);
        let run = await_run(&bed.quorate, &["parked"]);
        assert!(run["parked"].to_string().contains("m1 has --force-new-cluster"), "{run:#}");
        let id = run["id"].as_str().unwrap();
        shell.run(1, &format!("{} && systemctl restart etcd", FORCE_NEW_CLUSTER_CHANGE[1]));
        let run = bed.resume(id, "parked");
        assert!(run["parked"].to_string().contains("m3 cannot join: it has --force"), "{run:#}");
        assert!(run["parked"].to_string().contains("m2 has a quota of 4 KiB"), "{run:#}");
        bed.etcd.put("m1", "still", "writable").unwrap();
        shell.run(2, SMALL_QUOTA_CHANGE[1]);
        shell.run(3, FORCE_NEW_CLUSTER_CHANGE[1]);
        bed.resume(id, "succeeded");
    });
}

/// The member that the parked run restored starts after all, with a higher revision than the cluster that operators
/// built on `m2`. quorate must still refuse to replace the data of `m2`.
/// Covers requirements E5, E21 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn manual_rebuild_is_not_considered_stale() {
    let test = "fencing::concurrent_changes::manual_rebuild_is_not_considered_stale";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bed = HostChangeHarness::start_on(&machines);
        let id = bed.park_beside_manual_cluster();
        await_verdict(&bed.quorate, "single");
        machines.shell().run(
            1,
            &format!("rm {DROP_INS}/zzzz-*; systemctl daemon-reload; systemctl start etcd"),
        );
        cli_stdout(&bed.quorate, &["abandon", &id, "--reason", "m2 stays"]);
        await_run(&bed.quorate, &["failed"]);
        let revision = Some(bed.etcd.put_many("m1", "late", 1));
        eventually(GENEROUS_TIMEOUT, "it is read", || {
            cluster_view(&bed.quorate)["last_seen"]["revision"].as_i64() >= revision
        });
        let run = propose_manual_run(&bed.quorate, &["etcd-rejoin-member", "--set", "member=m2"]);
        assert!(run["failure"].to_string().contains("another cluster is running"), "{run:#}");
    });
}
