//! The states of a simulated cluster's components, and their names in scenario files.

/// The simulated state of an etcd member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SimulatedMemberState {
    /// The member is running with its data.
    Up,
    /// The process has exited, and the data is intact.
    Stopped,
    /// The member was restarted without a quorum. It is running, but its client port does not respond.
    Silent,
    /// The process is suspended by a signal. It exists, but does not respond.
    Hung,
    /// The process and the data directory are gone.
    Gone,
    /// The host has rebooted, and the data volume is not mounted.
    Unmounted,
    /// The process is running on an emptied data directory.
    Amnesiac,
    /// The member's host is unreachable.
    Unreachable,
    /// The host is unreachable, and Prometheus has no sample for the member either.
    Unknown,
    /// The member is running, but is this many revisions behind.
    Laggard(i64),
    /// The member was removed from the cluster. Its process has exited, and its data is intact.
    LeftOut,
    /// The member is running as a learner.
    Learner,
    /// The member is running on the data that it had at the start of the simulation.
    Old,
    /// The member was removed, then added as a learner that has not started. It still has its old data.
    Added,
    /// The member was removed, then added as a voter that has not started. It has no data.
    Unstarted,
}

/// The cause of a full etcd storage quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QuotaFullCause {
    /// The quota is not exhausted.
    #[default]
    No,
    /// Old revisions of keys.
    History,
    /// Free pages in a fragmented database file.
    Pages,
    /// Live keys, which cannot be reclaimed.
    Keys,
}

/// The simulated state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulatedNodeState {
    /// The node is ready.
    Ready,
    /// The kubelet reports that the node is not ready.
    NotReady,
    /// The kubelet has exited.
    Dead,
}

/// The simulated state of the kubeconfig's API endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SimulatedApiState {
    /// The API server is running.
    #[default]
    Runs,
    /// The API server accepts connections, but never responds.
    Hangs,
    /// The API server reports that it is not ready, regardless of etcd.
    Fails,
}

/// The simulated state of the API server on one control plane host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlPlaneState {
    /// The API server is running.
    Up,
    /// The API server has exited, and is not restarted automatically.
    Stopped,
    /// The API server exits after every start.
    Broken,
}

/// The simulated state of the machine under a member or node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SimulatedMachineState {
    /// The machine is running.
    #[default]
    Up,
    /// The machine has power, but nothing on it answers until it is switched off and on.
    Hung,
    /// The machine hangs, and does so again at every boot.
    Broken,
    /// The machine has no power.
    Off,
}

/// The simulated state of a power controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulatedControllerState {
    /// The controller answers, and reports its machine's system UUID.
    Up,
    /// The controller answers, but does not identify its machine.
    Unidentified,
    /// The controller does not answer.
    Unreachable,
}

/// The simulated state of kubeadm's certificates on a member's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulatedCertificateState {
    /// They were just issued.
    Valid,
    /// They expire in ten days.
    Expiring,
    /// They have expired, so quorate cannot query the member. Its open peer connections still work.
    Expired,
}

/// A change to one component of the simulated cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SimulatedChange {
    /// Sets a member's state.
    Member(String, SimulatedMemberState),
    /// Sets whether the members are partitioned from one another.
    Partitioned(bool),
    /// Sets what fills the storage quota. Any value but `No` raises the `NOSPACE` alarm.
    Full(QuotaFullCause),
    /// Sets the version of etcd's tools on the hosts.
    Tools(String),
    /// Sets a node's state.
    Node(String, SimulatedNodeState),
    /// An operator cordons a node.
    Cordoned(String),
    /// Sets the state of the kubeconfig's API endpoint.
    Api(SimulatedApiState),
    /// Sets the state of the API server on a member's host.
    Plane(String, ControlPlaneState),
    /// Sets whether quorate itself is network-isolated.
    Isolated(bool),
    /// Sets the state of a member's or node's machine.
    Machine(String, SimulatedMachineState),
    /// Sets the state of the power controller of a member's or node's host.
    Controller(String, SimulatedControllerState),
    /// Sets whether a node (the first name) has a condition (the second).
    Condition(String, String, bool),
    /// Raises the `CORRUPT` alarm, and sets whether a member's data is corrupt.
    Corrupt(String, bool),
    /// Sets what takes up 85% of the storage quota, without an alarm.
    NearlyFull(QuotaFullCause),
    /// Sets whether a member's disk is slow.
    SlowDisk(String, bool),
    /// Sets whether a member's WAL is damaged, so that etcd exits at every start.
    DamagedWal(String, bool),
    /// Sets whether a node has a pod that cannot end while the node is unreachable or broken.
    StatefulPod(String, bool),
    /// Sets the state of the certificates on a member's host.
    Certificates(String, SimulatedCertificateState),
    /// Sets whether quorate's own client certificate has expired.
    OwnCertificateExpired(bool),
}

/// The values of `etcd.members` in a scenario, apart from `laggard(N)`.
pub const MEMBER_WORDS: [(&str, SimulatedMemberState); 13] = [
    ("up", SimulatedMemberState::Up),
    ("stopped", SimulatedMemberState::Stopped),
    ("silent", SimulatedMemberState::Silent),
    ("hung", SimulatedMemberState::Hung),
    ("gone", SimulatedMemberState::Gone),
    ("unmounted", SimulatedMemberState::Unmounted),
    ("emptied", SimulatedMemberState::Amnesiac),
    ("unreachable", SimulatedMemberState::Unreachable),
    ("unknown", SimulatedMemberState::Unknown),
    ("removed", SimulatedMemberState::LeftOut),
    ("learner", SimulatedMemberState::Learner),
    ("added", SimulatedMemberState::Added),
    ("unstarted", SimulatedMemberState::Unstarted),
];

/// The values of `etcd.full` in a scenario.
pub const FULL_WORDS: [(&str, QuotaFullCause); 4] = [
    ("nothing", QuotaFullCause::No),
    ("history", QuotaFullCause::History),
    ("pages", QuotaFullCause::Pages),
    ("keys", QuotaFullCause::Keys),
];

/// The values of `nodes` in a scenario. `None` means that an operator cordons the node.
pub const NODE_WORDS: [(&str, Option<SimulatedNodeState>); 4] = [
    ("ready", Some(SimulatedNodeState::Ready)),
    ("not_ready", Some(SimulatedNodeState::NotReady)),
    ("unreachable", Some(SimulatedNodeState::Dead)),
    ("cordoned", None),
];

/// The values of `api` in a scenario.
pub const API_WORDS: [(&str, SimulatedApiState); 3] = [
    ("up", SimulatedApiState::Runs),
    ("hangs", SimulatedApiState::Hangs),
    ("fails", SimulatedApiState::Fails),
];

/// The values of `control_planes` in a scenario.
pub const PLANE_WORDS: [(&str, ControlPlaneState); 3] = [
    ("up", ControlPlaneState::Up),
    ("stopped", ControlPlaneState::Stopped),
    ("broken", ControlPlaneState::Broken),
];

/// The values of `machines` in a scenario.
pub(super) const MACHINE_WORDS: [(&str, SimulatedMachineState); 4] = [
    ("up", SimulatedMachineState::Up),
    ("hung", SimulatedMachineState::Hung),
    ("broken", SimulatedMachineState::Broken),
    ("powered_off", SimulatedMachineState::Off),
];

/// The values of `power_controllers` in a scenario.
pub(super) const CONTROLLER_WORDS: [(&str, SimulatedControllerState); 3] = [
    ("up", SimulatedControllerState::Up),
    ("unidentified", SimulatedControllerState::Unidentified),
    ("unreachable", SimulatedControllerState::Unreachable),
];

/// The values of `certificates` in a scenario.
pub(super) const CERTIFICATE_WORDS: [(&str, SimulatedCertificateState); 3] = [
    ("valid", SimulatedCertificateState::Valid),
    ("expiring", SimulatedCertificateState::Expiring),
    ("expired", SimulatedCertificateState::Expired),
];
