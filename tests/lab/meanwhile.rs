//! What people do to a host while a question stands. The yes was for the host as it had been.

use serde_json::json;

use crate::{
    harness::{Etcd, GENEROUS, Hosts, Layout, Machines, Quorate, Unit, eventually},
    members::{change, patient},
    roles::{approve, propose},
    story::{CLUSTER, await_run, await_seen, await_verdict, cli, cluster, identities, pids},
};

/// What is done, and what takes it back.
const MASKED: [&str; 2] = ["systemctl mask etcd", "systemctl unmask etcd"];
const REPOINTED: [&str; 2] =
    ["echo ETCD_DATA_DIR=/srv/etcd >>/etc/default/etcd", "sed -i '$d' /etc/default/etcd"];

struct Bed<'a> {
    quorate: Quorate,
    etcd: Etcd,
    machines: &'a Machines<'a>,
}

impl<'a> Bed<'a> {
    fn on(machines: &'a Machines<'a>) -> Self {
        let etcd = Layout::of(3).by_systemd(Unit::Debian, machines).start();
        let setup = patient(&etcd).on_machines(&etcd, machines);
        let quorate = setup.set("/clusters/0/mode", json!("propose")).start();
        await_seen(&quorate, etcd.put_many("m1", "k", 5));
        Self { quorate, etcd, machines }
    }

    /// With this done on these hosts between question and yes, the run fails with these words and has touched nobody.
    #[track_caller]
    fn assert_refused(&self, playbook: &[&str], on: &[u8], [done, back]: [&str; 2], said: &str) {
        let type_in = |line| on.iter().for_each(|n| drop(self.machines.shell().run(*n, line)));
        let (asked, running) = (propose(&self.quorate, playbook), pids(&self.etcd));
        type_in(done);
        approve(&self.quorate, &asked);
        let run = await_run(&self.quorate, &["failed"]);
        assert!(run["failure"].to_string().contains(said), "{run:#}");
        assert!(run["past_return"].is_null(), "{run:#}");
        assert_eq!(pids(&self.etcd), running);
        type_in(back);
    }

    fn lose(&self, name: &str) {
        self.etcd.stop(name);
        self.etcd.wipe(name);
        eventually(GENEROUS, "its data is seen to be gone", || {
            let seen = cluster(&self.quorate);
            let mut members = seen["members"].as_array().into_iter().flatten();
            members.any(|one| one["name"] == name && one["permanence"].is_string())
        });
    }
}

/// Rows: E21, E25.
#[test]
fn a_member_that_is_masked_during_the_question_is_left_alone() {
    let test = "meanwhile::a_member_that_is_masked_during_the_question_is_left_alone";
    Hosts::with(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bed = Bed::on(&machines);
        let refused = |playbook, said| {
            bed.assert_refused(&[playbook, "--set", "member=m3"], &[3], MASKED, said)
        };
        let id = identities(&bed.etcd)["m3"].0;
        bed.etcd.pause("m3");
        await_verdict(&bed.quorate, "degraded");
        refused("etcd-restart-member", "Since the question m3 was stopped or masked");
        bed.etcd.resume("m3");
        bed.lose("m3");
        refused("etcd-replace-member", "m3 is masked or disabled");
        change(&bed.etcd, &["remove", &format!("{id:x}")]);
        await_verdict(&bed.quorate, "healthy");
        refused("etcd-rejoin-member", "m3 is masked or disabled");
    });
}

/// Rows: E22, E25.
#[test]
fn no_cluster_is_built_on_a_unit_that_is_repointed_during_the_question() {
    let test = "meanwhile::no_cluster_is_built_on_a_unit_that_is_repointed_during_the_question";
    Hosts::with(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let bed = Bed::on(&machines);
        cli(&bed.quorate, &["run", "etcd-backup", "--cluster", CLUSTER, "--reason", "it is due"]);
        await_run(&bed.quorate, &["succeeded"]);
        bed.lose("m2");
        bed.lose("m3");
        await_verdict(&bed.quorate, "lost");
        bed.assert_refused(
            &["etcd-rebuild-hosts"],
            &[1],
            REPOINTED,
            "m1 has changed since the question",
        );
        bed.lose("m1");
        bed.assert_refused(&["etcd-restore-backup"], &[1, 2, 3], REPOINTED, "step can_still_start");
    });
}
