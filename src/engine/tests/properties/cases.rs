//! The test cases: each shipped playbook, with a failure that calls for it.

use std::collections::BTreeMap;

use super::{RepairSimulation, member_states, probe_cluster_now};
use crate::harness::{EngineHarness, HarnessConfig, QUORUM_ALERT};
use quorate_domain::{inventory::Mode, rules::expr::Value};
use quorate_sim::{
    ControlPlaneState, FakeTarget, QuotaFullCause, SimulatedCertificateState,
    SimulatedMachineState, SimulatedMemberState, SimulatedNodeState,
};

/// One playbook, with the conditions under which it is tested.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlaybookCase {
    pub(super) playbook: &'static str,
    /// Whether the survivor was restarted and is unresponsive, so that it must be read from a scratch copy.
    silent: bool,
    mode: Mode,
}

const fn automatic(playbook: &'static str) -> PlaybookCase {
    PlaybookCase { playbook, silent: false, mode: Mode::Auto }
}

const fn proposed(playbook: &'static str) -> PlaybookCase {
    PlaybookCase { playbook, silent: false, mode: Mode::Propose }
}

pub(super) const REBUILD: PlaybookCase = automatic("etcd-rebuild-hosts");
pub(super) const REBUILD_FROM_UNRESPONSIVE: PlaybookCase = PlaybookCase { silent: true, ..REBUILD };
pub(super) const REBUILD_AFTER_APPROVAL: PlaybookCase = proposed("etcd-rebuild-hosts");
pub(super) const START_MEMBERS: PlaybookCase = proposed("etcd-start-members");
pub(super) const REPLACE_MEMBER: PlaybookCase = automatic("etcd-replace-member");
pub(super) const REPLACE_CORRUPT_MEMBER: PlaybookCase = automatic("etcd-replace-corrupt-member");
pub(super) const REJOIN_MEMBER: PlaybookCase = automatic("etcd-rejoin-member");
pub(super) const PROMOTE_MEMBER: PlaybookCase = automatic("etcd-promote-member");
pub(super) const RESTART_MEMBER: PlaybookCase = automatic("etcd-restart-member");
const RESTART_MAJORITY: PlaybookCase = automatic("etcd-restart-majority");
pub(super) const FREE_SPACE: PlaybookCase = automatic("etcd-free-space");
pub(super) const FORCE_NEW_CLUSTER: PlaybookCase = automatic("etcd-force-new-cluster");
pub(super) const LEADERLESS: PlaybookCase = proposed("etcd-leaderless");
pub(super) const MOVE_MEMBER: PlaybookCase = automatic("etcd-move-member");
pub(super) const NODE_RESTART_KUBELET: PlaybookCase = automatic("node-restart-kubelet");
pub(super) const API_SERVER_RESTART: PlaybookCase = automatic("api-server-restart");
pub(super) const NODE_DRAIN: PlaybookCase = automatic("node-drain");
pub(super) const NODE_REPLACE: PlaybookCase = automatic("node-replace");
pub(super) const NETWORK_RESTART: PlaybookCase = automatic("network-restart");
pub(super) const NETWORK_APPLY: PlaybookCase = automatic("network-apply");
pub(super) const BACKUP: PlaybookCase = automatic("etcd-backup");
pub(super) const DRILL: PlaybookCase = automatic("etcd-drill");
pub(super) const CONTROL_PLANE_RESTART: PlaybookCase = automatic("control-plane-restart");
pub(super) const NODE_JOIN_REVERT: PlaybookCase = automatic("node-join-revert");
pub(super) const NODE_JOIN: PlaybookCase = automatic("node-join");
pub(super) const RESTORE_BACKUP: PlaybookCase = automatic("etcd-restore-backup");
pub(super) const REBUILD_STATEFULSET: PlaybookCase = automatic("etcd-rebuild-statefulset");
pub(super) const GROW_STATEFULSET: PlaybookCase = automatic("etcd-grow-statefulset");
pub(super) const REPLACE_POD: PlaybookCase = automatic("etcd-replace-pod");
pub(super) const REJOIN_POD: PlaybookCase = automatic("etcd-rejoin-pod");
pub(super) const K3S_CLUSTER_RESET: PlaybookCase = automatic("k3s-cluster-reset");
pub(super) const RESTORE_STATEFULSET: PlaybookCase = automatic("etcd-restore-statefulset");
pub(super) const ROLL_BACK: PlaybookCase = automatic("etcd-roll-back");
pub(super) const ROLL_BACK_STATEFULSET: PlaybookCase = automatic("etcd-roll-back-statefulset");
pub(super) const NODE_FENCE: PlaybookCase = automatic("node-fence");
pub(super) const NODE_REBOOT: PlaybookCase = automatic("node-reboot");
pub(super) const NODE_DIAGNOSE: PlaybookCase = automatic("node-diagnose");
pub(super) const POWER_ON: PlaybookCase = automatic("etcd-power-on");
pub(super) const POWER_CYCLE: PlaybookCase = automatic("etcd-power-cycle");
const RENEW_CERTIFICATES: PlaybookCase = automatic("kubeadm-renew-certificates");
pub(super) const DEFRAGMENT: PlaybookCase = automatic("etcd-defragment");
const COMPACT: PlaybookCase = automatic("etcd-compact");
const MOVE_LEADER: PlaybookCase = automatic("etcd-move-leader");

pub(super) const CASES: [PlaybookCase; 43] = [
    REBUILD,
    REBUILD_FROM_UNRESPONSIVE,
    REBUILD_AFTER_APPROVAL,
    START_MEMBERS,
    REPLACE_MEMBER,
    REPLACE_CORRUPT_MEMBER,
    REJOIN_MEMBER,
    PROMOTE_MEMBER,
    RESTART_MEMBER,
    RESTART_MAJORITY,
    FREE_SPACE,
    FORCE_NEW_CLUSTER,
    LEADERLESS,
    MOVE_MEMBER,
    NODE_RESTART_KUBELET,
    API_SERVER_RESTART,
    NODE_DRAIN,
    NODE_REPLACE,
    NETWORK_RESTART,
    NETWORK_APPLY,
    BACKUP,
    DRILL,
    CONTROL_PLANE_RESTART,
    NODE_JOIN_REVERT,
    NODE_JOIN,
    RESTORE_BACKUP,
    REBUILD_STATEFULSET,
    GROW_STATEFULSET,
    REPLACE_POD,
    REJOIN_POD,
    K3S_CLUSTER_RESET,
    RESTORE_STATEFULSET,
    ROLL_BACK,
    ROLL_BACK_STATEFULSET,
    NODE_FENCE,
    NODE_REBOOT,
    NODE_DIAGNOSE,
    POWER_ON,
    POWER_CYCLE,
    RENEW_CERTIFICATES,
    DEFRAGMENT,
    COMPACT,
    MOVE_LEADER,
];

/// Playbooks about nodes and API servers.
const NODE_PLAYBOOKS: [&str; 13] = [
    "kubeadm-renew-certificates",
    "control-plane-restart",
    "node-join",
    "node-join-revert",
    "node-restart-kubelet",
    "api-server-restart",
    "node-drain",
    "node-replace",
    "node-fence",
    "node-reboot",
    "node-diagnose",
    "network-restart",
    "network-apply",
];

/// Playbooks that are only called by others, and are covered by their callers' cases.
pub(super) const CALLEE_PLAYBOOKS: [&str; 6] = [
    "etcd-check-joiners",
    "etcd-check-place",
    "etcd-join-member",
    "etcd-join-pod",
    "etcd-make-writable",
    "etcd-stop-blank-members",
];

impl PlaybookCase {
    /// The members' failure states, and the alert that fires. An empty alert name means that the playbook is run
    /// manually.
    pub(super) fn failures_and_alert(
        self,
    ) -> (&'static [(&'static str, SimulatedMemberState)], &'static str) {
        match self.playbook {
            "etcd-rebuild-hosts" => (
                &[("m2", SimulatedMemberState::Gone), ("m3", SimulatedMemberState::Gone)],
                QUORUM_ALERT,
            ),
            // m2 is left with an empty volume.
            "etcd-restore-statefulset" => (
                &[
                    ("m1", SimulatedMemberState::Gone),
                    ("m2", SimulatedMemberState::Amnesiac),
                    ("m2", SimulatedMemberState::Stopped),
                    ("m3", SimulatedMemberState::Gone),
                ],
                "",
            ),
            "etcd-restore-backup" => (
                &[
                    ("m1", SimulatedMemberState::Gone),
                    ("m2", SimulatedMemberState::Gone),
                    ("m3", SimulatedMemberState::Gone),
                ],
                "",
            ),
            "node-join" => {
                (&[("m3", SimulatedMemberState::LeftOut), ("m3", SimulatedMemberState::Gone)], "")
            }
            "etcd-grow-statefulset" | "etcd-rejoin-member" | "etcd-rejoin-pod" => {
                (&[("m3", SimulatedMemberState::LeftOut)], "")
            }
            "node-join-revert" => (&[("m3", SimulatedMemberState::Learner)], ""),
            "etcd-force-new-cluster" | "etcd-rebuild-statefulset" | "k3s-cluster-reset" => {
                (&[("m2", SimulatedMemberState::Gone), ("m3", SimulatedMemberState::Gone)], "")
            }
            "etcd-start-members" => (
                &[("m2", SimulatedMemberState::Stopped), ("m3", SimulatedMemberState::Stopped)],
                QUORUM_ALERT,
            ),
            "etcd-replace-member" | "etcd-replace-pod" => {
                (&[("m3", SimulatedMemberState::Gone)], "etcdMembersDown")
            }
            "etcd-replace-corrupt-member" => (&[], "etcdCorruptAlarm"),
            "etcd-promote-member" => (&[("m3", SimulatedMemberState::Learner)], "etcdMembersDown"),
            "etcd-restart-member" => (&[("m3", SimulatedMemberState::Hung)], "etcdMembersDown"),
            "etcd-restart-majority" => {
                (&[("m2", SimulatedMemberState::Hung), ("m3", SimulatedMemberState::Hung)], "")
            }
            "etcd-move-member" | "etcd-power-cycle" => (&[], "etcdMembersDown"),
            "etcd-power-on" => (&[], QUORUM_ALERT),
            "etcd-free-space" => (&[], "etcdDatabaseQuotaLowSpace"),
            "etcd-leaderless" => (&[], "etcdHighNumberOfLeaderChanges"),
            "node-drain"
            | "node-replace"
            | "node-fence"
            | "node-reboot"
            | "node-diagnose"
            | "network-restart"
            | "network-apply"
            | "etcd-backup"
            | "etcd-drill"
            | "etcd-roll-back"
            | "etcd-roll-back-statefulset"
            | "etcd-defragment"
            | "etcd-compact"
            | "etcd-move-leader"
            | "control-plane-restart" => (&[], ""),
            "node-restart-kubelet" => (&[], "KubeNodeNotReady"),
            "kubeadm-renew-certificates" => (&[], "etcdCertificateRenewalDue"),
            "api-server-restart" => (&[], "KubeAPIDown"),
            other => panic!("what calls for {other}?"),
        }
    }

    /// The members whose machines fail, each with its state. Only their hosts have power control.
    fn failed_machines(self) -> &'static [(&'static str, SimulatedMachineState)] {
        match self.playbook {
            "node-fence" | "etcd-power-cycle" => &[("m3", SimulatedMachineState::Hung)],
            "etcd-power-on" => {
                &[("m2", SimulatedMachineState::Off), ("m3", SimulatedMachineState::Off)]
            }
            _ => &[],
        }
    }

    pub(super) fn is_manual(self) -> bool {
        self.failures_and_alert().1.is_empty()
    }

    /// Starts an engine and breaks its cluster, without firing an alert yet.
    pub(super) async fn start_simulation(self, target: FakeTarget) -> RepairSimulation {
        self.start_simulation_among(target, Vec::new()).await
    }

    /// Like `start_simulation`, with additional clusters.
    pub(super) async fn start_simulation_among(
        self,
        target: FakeTarget,
        others: Vec<FakeTarget>,
    ) -> RepairSimulation {
        let on_pods = self.playbook.ends_with("-statefulset") || self.playbook.ends_with("-pod");
        let setup = HarnessConfig { others, on_pods, ..HarnessConfig::new(self.mode) };
        let bed = EngineHarness::start_with(self.equip(target), setup).await;
        bed.advance_secs(30).await;
        if self.playbook.starts_with("etcd-restore-") {
            bed.target.back_up("m2");
        }
        if self.playbook.starts_with("etcd-roll-back") {
            bed.target.back_up("m2");
            bed.target.write_as_client(5);
        }
        let (wrong, _) = self.failures_and_alert();
        for (member, state) in wrong {
            bed.target.set_member_state(member, *state);
        }
        for (member, state) in self.failed_machines() {
            bed.target.set_machine_state(member, *state);
        }
        if ["node-restart-kubelet", "node-replace"].contains(&self.playbook) {
            bed.target.set_node("n3", SimulatedNodeState::Dead);
        }
        if self.playbook == "node-join" {
            bed.target.delete_node("n3");
        }
        if self.playbook.starts_with("network-") || self.playbook == "node-join-revert" {
            bed.target.set_node("n3", SimulatedNodeState::NotReady);
        }
        if ["node-replace", "node-fence"].contains(&self.playbook) {
            bed.advance_secs(240).await;
        }
        if self.playbook == "api-server-restart" {
            bed.target.set_control_plane_state("h-m1", ControlPlaneState::Stopped);
            bed.target.set_control_plane_state("h-m2", ControlPlaneState::Stopped);
        }
        if self.playbook == "etcd-free-space" {
            drop(bed.target.clone().with_full_database(QuotaFullCause::History));
        }
        if self.playbook == "etcd-replace-corrupt-member" {
            bed.target.corrupt_member("m1");
        }
        if self.playbook == "etcd-move-member" {
            bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
            bed.target.replace_member_machine("m3", "m3");
            bed.advance_secs(60).await;
            bed.attest("http://m3:2380", 360_000).await.unwrap();
        }
        if self.silent {
            bed.target.set_member_state("m1", SimulatedMemberState::Silent);
        }
        if self.is_manual() {
            probe_cluster_now(&bed).await;
        }
        let before = member_states(&bed.target);
        RepairSimulation {
            case: self,
            before,
            commits: bed.gate.commit_count(),
            bed,
            parks: 0,
            mends: Vec::new(),
        }
    }

    /// Adds the nodes, certificates and power controllers that the playbook needs.
    fn equip(self, target: FakeTarget) -> FakeTarget {
        let target = if NODE_PLAYBOOKS.contains(&self.playbook) {
            target.nodes(["n1", "n2", "n3"]).with_control_planes(["h-m1", "h-m2"])
        } else {
            target
        };
        let target = if self.playbook == RENEW_CERTIFICATES.playbook {
            target.with_kubeadm_certificates(SimulatedCertificateState::Expiring)
        } else {
            target
        };
        self.failed_machines().iter().fold(target, |target, (name, _)| target.with_power([*name]))
    }

    /// The parameters for a manual run.
    pub(super) fn manual_run_params(self) -> BTreeMap<String, Value> {
        let given: &[(&str, &str)] = match self.playbook {
            "node-join" | "node-join-revert" => &[("node", "n3"), ("host", "h-m3")],
            "etcd-rejoin-member" | "etcd-rejoin-pod" => &[("member", "m3")],
            "node-drain" | "node-replace" | "node-fence" | "node-reboot" | "node-diagnose" => {
                &[("node", "n3")]
            }
            "etcd-move-leader" => &[("member", "m1")],
            "network-apply" => &[("file", "file"), ("sha256", "sha256")],
            _ => &[],
        };
        given.iter().map(|(name, value)| ((*name).to_owned(), Value::str(*value))).collect()
    }
}
