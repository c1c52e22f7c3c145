//! Whether a member's data disk has enough free space.

use super::warnings::{Warning, WarningKind};
use crate::etcd::probe::evidence::{DataState, EtcdEvidence, MemberEvidence};

/// The size of one WAL file. etcd reserves the next one in advance, and exits if it cannot.
const WAL_FILE_BYTES: u64 = 64_000_000;

/// How many more WAL files must fit beside a copy of the database.
const SPARE_WAL_FILES: u64 = 4;

/// How short of space a member's disk is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskShortage {
    /// A defragmentation and a few WAL files would fill it.
    Low,
    /// Not even one more WAL file fits.
    Full,
}

impl DiskShortage {
    /// `None` if there is enough space, or that is unknown. A member without data is checked when it joins.
    pub(crate) fn of(readings: &MemberEvidence) -> Option<Self> {
        let has_data = readings.data.value().is_none_or(|it| it.state == DataState::Present);
        let free = readings.free_bytes().filter(|_| has_data)?;
        let used = readings.client.value().map_or(0, |it| it.db_used.unwrap_or(it.db_size));
        if free < WAL_FILE_BYTES {
            return Some(Self::Full);
        }
        (free < used.unsigned_abs() + SPARE_WAL_FILES * WAL_FILE_BYTES).then_some(Self::Low)
    }
}

/// Warns of each disk that is short of space. The text has no figure, so that it stays the same between probes.
pub(super) fn disk_space_warnings(evidence: &EtcdEvidence) -> impl Iterator<Item = Warning> {
    evidence.members.iter().filter_map(|(name, readings)| {
        let state = match DiskShortage::of(readings)? {
            DiskShortage::Low => "is almost full, and etcd exits when it runs out of space",
            DiskShortage::Full => "is full, so etcd cannot keep running or start",
        };
        let text = format!(
            "The data disk of {name} {state}. Enlarge the volume, or free space on it without deleting anything in \
             `member/`."
        );
        Some(Warning { kind: WarningKind::DiskSpace, text })
    })
}
