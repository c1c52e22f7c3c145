//! The protobuf messages of etcd's WAL, with only the fields that quorate reads.

use prost::{Message, bytes::Bytes};

/// Values of [`Record::kind`].
pub(super) const METADATA: u64 = 1;
pub(super) const ENTRY: u64 = 2;
pub(super) const HARD_STATE: u64 = 3;
pub(super) const SNAPSHOT: u64 = 5;
/// The [`Entry::kind`] of a membership change.
pub(super) const CONF_CHANGE: u64 = 1;
/// The [`ConfChange::kind`] of a removal.
pub(super) const REMOVE_NODE: u64 = 1;

/// The length and the padding of the record that follows this frame header.
pub(super) fn frame(header: [u8; 8]) -> (u64, u64) {
    let header = u64::from_le_bytes(header);
    let padding = if header >> 63 == 1 { (header >> 56) & 7 } else { 0 };
    (header & !(0xff << 56), padding)
}

#[derive(Message)]
pub(super) struct Record {
    #[prost(uint64, tag = "1")]
    pub(super) kind: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) data: Bytes,
}

#[derive(Message)]
pub(super) struct Metadata {
    #[prost(uint64, optional, tag = "1")]
    pub(super) member: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    pub(super) cluster: Option<u64>,
}

#[derive(Message)]
pub(super) struct Entry {
    #[prost(uint64, tag = "1")]
    pub(super) kind: u64,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

#[derive(Message)]
pub(super) struct HardState {
    #[prost(uint64, tag = "3")]
    pub(super) commit: u64,
}

#[derive(Message)]
pub(super) struct Snapshot {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
}

#[derive(Message)]
pub(super) struct ConfChange {
    /// The client's request ID. A change forced by `--force-new-cluster` has none.
    #[prost(uint64, tag = "1")]
    pub(super) request: u64,
    #[prost(uint64, tag = "2")]
    pub(super) kind: u64,
    #[prost(uint64, tag = "3")]
    pub(super) member: u64,
}
