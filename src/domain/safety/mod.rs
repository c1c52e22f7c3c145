//! The safety checks that the engine enforces for every playbook.
//!
//! A check is a pure function of the run's journal, a fresh probe and fresh readings from hosts. When it lacks one of
//! these, it asks the executor for it. Missing evidence never passes. Which checks apply follows from the action that
//! a step is about to perform, so deleting a step from a playbook cannot remove a check.

mod corruption;
mod data;
mod expendable;
mod facts;
mod fencing;
mod history;
mod killed;
mod membership;
mod power;
mod required;
mod roll_back;
mod services;
mod space;

use serde::{Deserialize, Serialize};

pub(crate) use self::{
    corruption::cleanup_refusal,
    facts::{CheckSubject, SafetyCheckInput, SafetyRead, SafetyReadResults, UnmetCheck},
    history::ActionHistory,
    required::{checks_before_action, checks_before_success, member_needing_wal_position},
};

macro_rules! checks {
    ($($variant:ident $name:literal $rule:path, $about:literal;)*) => {
        /// A safety check.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Check {
            $(#[doc = $about] #[serde(rename = $name)] $variant,)*
        }

        impl Check {
            /// Every check.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$variant),*];

            /// Its name in YAML and in messages.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// What it requires, and when the engine enforces it.
            pub fn description(self) -> &'static str {
                match self { $(Self::$variant => $about,)* }
            }

            fn rule(self) -> fn(&SafetyCheckInput<'_>) -> SafetyCheckResult {
                match self { $(Self::$variant => $rule,)* }
            }
        }
    };
}

checks! {
    OthersFenced "others-fenced" fencing::check_others_fenced,
        "Before a restored member starts: every other member is stopped, masked and has no data, or is attested and its host never answered during the run. An attestation never excuses a member that answers.";
    StillFenced "still-fenced" fencing::check_still_fenced,
        "Before a rebuild repeats the start of a member of its new cluster: the fenced members that have not rejoined are still stopped, masked and without data, if their hosts answer.";
    QuorumStillLost "quorum-still-lost" fencing::check_quorum_still_lost,
        "Before a restored member starts: the old cluster has no quorum. For a restore from a backup, every voter is permanently lost. A roll-back has the next two checks instead.";
    PlannedStop "planned-stop" roll_back::check_planned_stop,
        "Before a roll-back takes its first member down: an operator has approved, the cluster has a quorum, every running member could be started again, and every member is on a reachable host or attested.";
    StateKept "state-kept" roll_back::check_state_kept,
        "Before a roll-back starts its restored member: the learners are fenced too, the run has kept a backup with every acknowledged write, and the restored revision is higher than that backup's.";
    StartIsFinal "start-is-final" fencing::check_start_is_irreversible,
        "Before a restored member starts: the step is the point of no return, or follows it.";
    ForceIsSafe "force-is-safe" fencing::check_force_is_safe,
        "Before a rebuild that keeps the cluster ID: the members that could return with old data are not a quorum, and the survivor has its old peer URL and no `--force-new-cluster` flag.";
    LogsUnchanged "logs-unchanged" data::check_wals_unchanged,
        "Before restored data is put in place or started: no member's WAL has changed since its data was read.";
    DataInPlace "data-in-place" data::check_data_in_place,
        "Before a rebuild starts a survivor whose data it has moved aside: other data has been put in its place.";
    DataAccountedFor "data-accounted-for" data::check_data_accounted_for,
        "Before a rebuild moves a member's data aside: the run has tried to read that data, and data that seems lost was not just moved.";
    DataExpendable "data-expendable" expendable::check_data_expendable,
        "Only where a playbook requires it, before a joining member's old data is moved aside: that data has no keys, belongs to a member that a repair has replaced, or is this cluster's and lists no quorum of other members.";
    OwnData "own-data" data::check_data_not_replaced,
        "Before a voter is started or restarted: its data is the data that it last served with.";
    MembersAgree "members-agree" data::check_members_agree,
        "Before a rebuild succeeds: all voters have the same data.";
    HashMajority "hash-majority" corruption::check_hash_majority,
        "Before a voter is removed during a `CORRUPT` alarm or after `etcd.find_corrupt`: it alone differs from a majority of the voters, and has no higher revision. A voter that is permanently lost or never started is exempt.";
    NoCorruptVoter "no-corrupt-voter" corruption::check_no_corrupt_voter,
        "Before a `CORRUPT` alarm is disarmed, or a member is added during one: there are at least two voters, and all have the same data. A cluster that the run has rebuilt is exempt.";
    Restartable "restartable" services::check_restartable,
        "Before a member that must return is taken down: its service can start again, and its files have not been deleted.";
    NoEmptyBootstrap "no-empty-bootstrap" services::check_no_empty_bootstrap,
        "Before a rebuild stops the last responsive survivor: no member without data can start and form an empty cluster.";
    NodeStillDown "node-still-down" services::check_node_still_down,
        "Before a node or its machine is deleted: the node is not ready, or has a condition whose remedy is `replace`.";
    RightMachine "right-machine" power::check_right_machine,
        "Before a host is switched off: its controller belongs to it alone and reports the same machine as before. If nothing identifies the machine, an operator has approved. An etcd host in a cloud has persistent disks.";
    HostExpendable "host-expendable" power::check_host_expendable,
        "Before a host is switched off or rebooted: neither quorate nor its database runs there, etcd keeps its quorum, and another API server is ready. While etcd has no quorum, an operator has approved, unless the host's member is permanently lost.";
    FencedNodeDown "fenced-node-down" power::check_fenced_node_down,
        "Before a node's host is switched off at the point of no return: the node is not ready.";
    MachineOff "machine-off" power::check_machine_off,
        "Before a node gets the out-of-service taint: its power controller, if it has one, does not report it as on. If the run switched it off, the controller confirms that.";
    AttestedOff "attested-off" power::check_attested_off,
        "Only where a playbook requires it: an approver has answered the run's request with `quorate attest --off`, the node's kubelet is silent, and its power controller does not report it as on. No other command approves such a run.";
    MayPowerOn "may-power-on" power::check_may_power_on,
        "Before a host is switched on: its controller is not known to belong to another machine, its member has not been given up, its node has no out-of-service taint, and nobody has switched it off for maintenance.";
    QuorumPreserved "quorum-preserved" membership::check_quorum_preserved,
        "Before a voter is stopped: the other voters are a quorum. A healthy cluster of one or two is exempt, because it cannot be restarted otherwise. So is a hung member while too many hang for a quorum.";
    NotAVoter "not-a-voter" membership::check_not_a_voter,
        "Before a member's data is moved aside for good: the member is not a voter.";
    SingleCluster "single-cluster" membership::check_single_cluster,
        "Before a member is added or promoted, and before a rebuilt cluster stops a member or counts as repaired: the verdict is known, so only one cluster answers.";
    NoForceFlag "no-force-flag" membership::check_no_force_flag,
        "Before a member is added or promoted: neither it nor a sole voter runs with `--force-new-cluster`.";
    JoinerEmpty "joiner-empty" membership::check_joiner_empty,
        "Before a member on a host is added: it has no data.";
    JoinerFits "joiner-fits" space::check_joiner_disk_space,
        "Before a member on a host is added: its disk and its quota can hold the database.";
    EnoughSpace "enough-space" space::check_enough_disk_space,
        "Before a member's data is first copied: its disks have `etcd.backups.min_free` available. Before a restore: the data disk can hold the database.";
}

type SafetyCheckResult = Result<(), UnmetCheck>;

impl Check {
    /// The check with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|check| check.name() == name)
    }

    /// Evaluates the check. A refusal ends with the check's name.
    pub(crate) fn evaluate(self, facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
        self.rule()(facts).map_err(|unmet| unmet.with_check_name(self.name()))
    }

    /// The arguments that a `require` step can give it.
    pub(crate) fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::JoinerFits | Self::EnoughSpace => &["member", "database"],
            Self::NodeStillDown | Self::MachineOff | Self::AttestedOff => &["node"],
            Self::RightMachine | Self::HostExpendable | Self::FencedNodeDown | Self::MayPowerOn => {
                &["host"]
            }
            Self::OwnData
            | Self::DataExpendable
            | Self::Restartable
            | Self::QuorumPreserved
            | Self::NotAVoter
            | Self::HashMajority
            | Self::JoinerEmpty => &["member"],
            Self::OthersFenced
            | Self::StillFenced
            | Self::QuorumStillLost
            | Self::PlannedStop
            | Self::StateKept
            | Self::StartIsFinal
            | Self::ForceIsSafe
            | Self::LogsUnchanged
            | Self::DataInPlace
            | Self::DataAccountedFor
            | Self::MembersAgree
            | Self::NoCorruptVoter
            | Self::NoEmptyBootstrap
            | Self::SingleCluster
            | Self::NoForceFlag => &[],
        }
    }

    /// The argument that a `require` step must give it.
    pub(crate) fn required_argument(self) -> Option<&'static str> {
        self.arguments().first().copied()
    }
}

/// Fails with a message that gives the cause and the next step.
fn refuse(message: impl Into<String>) -> SafetyCheckResult {
    Err(UnmetCheck::Violated(message.into()))
}
