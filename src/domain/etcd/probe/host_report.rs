//! What a member's host reports about the member and its connections to its peers.
//!
//! `health::diagnosis` interprets these readings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    base::{id::MemberName, time::Time},
    etcd::health::certificate::Certificate,
};

/// A member, as its host sees it and what is around it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Surroundings {
    /// Whether its process runs; `None` where nobody can tell.
    pub runs: Option<bool>,
    /// Whether its directory was seen to hold no data.
    #[serde(default)]
    pub is_blank: bool,
    /// Why its process does not go on, where it hangs.
    pub hangs: Option<String>,
    /// The longest of some small writes to the disk of its log, in milliseconds.
    pub write_ms: Option<u64>,
    /// The certificate that it shows to the others; `whose` is its file.
    pub certificate: Option<Certificate>,
    /// The authority whose certificates it takes, where it knows one only.
    pub authority: Option<Certificate>,
    /// The peer URLs by which it calls the others, where it tells them.
    pub peers: BTreeMap<MemberName, String>,
    /// Its ways to the others.
    pub ways: BTreeMap<MemberName, Way>,
}

/// What comes of a connection from one member's host to the peer port of another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// Somebody answers, and both sides take each other's certificate.
    Open {
        /// How long it took to connect, in milliseconds.
        ms: u64,
    },
    /// No answer.
    Closed(Closed),
    /// The member does not take the other one's certificate.
    Distrusts(Doubt),
    /// The other one does not take the member's certificate.
    Refused(Doubt),
    /// It could not be tried to its end, and this is why. That is no fault of the way.
    Untold(String),
}

/// Why nobody answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Closed {
    /// The name in its URL leads to no address.
    Unresolved,
    /// Nothing comes back.
    Dropped,
    /// The connection is refused.
    Refused,
    /// There is no route.
    Unrouted,
    /// The connection is taken, and nobody says anything on it.
    #[serde(rename = "mute")]
    Silent,
    /// Who answers does not speak what the URL says.
    Foreign,
}

/// What is wrong with a certificate, for whoever looks at it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Doubt {
    /// By the clock there it is over, or has not begun; with its end or beginning, where that is told.
    Expired(Option<Time>),
    /// See above.
    NotYet(Option<Time>),
    /// Nobody knows who signed it.
    Issuer,
    /// It is not for the address that the member has or comes from.
    Address,
    /// It is not taken, without a word why.
    Unsaid,
}
