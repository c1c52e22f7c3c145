//! What a member's host reports about the member and its connections to its peers.
//!
//! `health::diagnosis` interprets these readings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    base::{id::MemberName, time::Time},
    etcd::health::certificate::CertificateValidity,
};

/// A host's readings of a member's process, disk, certificates and peer connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReport {
    /// Whether its process is running. `None` if unknown.
    #[serde(rename = "runs")]
    pub is_running: Option<bool>,
    /// Whether its directory was seen to hold no data.
    #[serde(default)]
    #[serde(rename = "is_blank")]
    pub has_no_data: bool,
    /// Why its process hangs, if it does.
    #[serde(rename = "hangs")]
    pub hang_cause: Option<String>,
    /// The slowest of a few small writes to its WAL disk, in milliseconds.
    pub write_ms: Option<u64>,
    /// Its peer certificate. `owner` is the file path.
    pub certificate: Option<CertificateValidity>,
    /// The CA certificate that it trusts for peers, if it trusts exactly one.
    #[serde(rename = "authority")]
    pub peer_ca: Option<CertificateValidity>,
    /// The peer URLs that it uses for the other members, if it reports them.
    pub peers: BTreeMap<MemberName, String>,
    /// The result of connecting to each other member.
    #[serde(rename = "ways")]
    pub peer_connections: BTreeMap<MemberName, PeerConnectResult>,
}

/// The result of connecting from one member's host to another member's peer port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerConnectResult {
    /// The peer answers, and both sides accept each other's certificate.
    Open {
        /// How long it took to connect, in milliseconds.
        ms: u64,
    },
    /// The connection failed.
    Closed(PeerConnectFailure),
    /// This member rejects the peer's certificate.
    Distrusts(CertificateRejection),
    /// The peer rejects this member's certificate.
    Refused(CertificateRejection),
    /// The test could not be completed, for this reason. This does not indicate a faulty connection.
    #[serde(rename = "untold")]
    Unchecked(String),
}

/// Why a peer connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerConnectFailure {
    /// The hostname in the peer URL does not resolve.
    Unresolved,
    /// The connection timed out.
    Dropped,
    /// The connection is refused.
    Refused,
    /// There is no route.
    Unrouted,
    /// The connection is accepted, but there is no response.
    #[serde(rename = "mute")]
    Unresponsive,
    /// The listener does not use the protocol of the peer URL.
    #[serde(rename = "foreign")]
    WrongProtocol,
}

/// Why a certificate was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateRejection {
    /// The certificate has expired by the clock of the side that checked it. Holds the expiry time, if known. Without a
    /// time, the certificate may instead be not yet valid.
    Expired(Option<Time>),
    /// The certificate is not valid yet by the clock of the side that checked it. Holds its start time, if known.
    #[serde(rename = "not_yet")]
    NotYetValid(Option<Time>),
    /// Its issuer is not trusted.
    Issuer,
    /// It does not cover the member's address or the connection's source address.
    Address,
    /// No reason was given.
    #[serde(rename = "unsaid")]
    Unspecified,
}
