//! What an action means to the safety checks.

/// The part that an action plays in a repair. The catalogue declares it, so it also applies to plans that an earlier
/// version stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Reads a member's service and data directory.
    ReadService,
    /// Reads the last entry of a member's WAL.
    ReadWal,
    /// Reads a member's free disk space.
    ReadSpace,
    /// Reads the size of the live database.
    ReadDatabase,
    /// Defragments a member's database.
    Defragment,
    /// Compares the voters' data.
    Compare,
    /// Takes a snapshot of a member.
    Snapshot,
    /// Selects a backup to restore.
    TakeBackup,
    /// Starts etcd on a disposable copy of that backup.
    TryBackup,
    /// Keeps a stopped member's data as a backup, so that a running cluster can be replaced.
    KeepState,
    /// Copies a member's data directory.
    CopyData,
    /// Tries to open a copy of a member's data.
    CheckData,
    /// Moves a member's data aside.
    MoveOut,
    /// Puts data in a member's data directory.
    MoveIn,
    /// Builds the data of a new cluster.
    Restore,
    /// Starts a restore in the background.
    PrepareRestore,
    /// Adds a learner.
    AddLearner,
    /// Promotes a learner.
    Promote,
    /// Starts a member's service.
    Start,
    /// Ends a member's process.
    Stop,
    /// Blocks a member's service from starting.
    Mask,
    /// Removes that block.
    Unmask,
    /// Gives access to the volume of a pod.
    OpenVolume,
    /// Deletes a node or its machine.
    DeleteNode,
    /// Reads a host's power state.
    ReadPower,
    /// Reads whether quorate or its database runs on a host.
    ReadProtection,
    /// Switches a host off.
    PowerOff,
    /// Switches a host on.
    PowerOn,
    /// Reboots a host.
    Reboot,
    /// Adds a taint to a node.
    Taint,
    /// Finds the voter whose data differs from a majority.
    FindCorrupt,
    /// Removes a member from the cluster.
    RemoveMember,
    /// Disarms an alarm.
    DisarmAlarm,
    /// Finds the voters whose data differs from a majority without an alarm.
    FindDivergent,
    /// Marks a node as unschedulable.
    Cordon,
    /// Waits until the out-of-service taint has removed a node's pods.
    AwaitPodsGone,
}

impl Role {
    /// Whether the action switches or reboots a whole machine. Safety checks apply only to steps, so such an action is
    /// not allowed in `undo` or `finally`.
    pub(crate) fn controls_power(self) -> bool {
        matches!(self, Self::PowerOff | Self::PowerOn | Self::Reboot)
    }
}
