//! Why a start may fail.

use quorate_domain::{journal::record::DecodeError, run::apply::Illegal};
use quorate_store::{StoreError, StreamName};

/// Why the engine cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The store cannot be read.
    #[error("the store cannot be read")]
    Store(#[from] StoreError),
    /// A record cannot be read.
    #[error(
        "the journal of {stream} cannot be read at entry {n} (last written by quorate {written_by})"
    )]
    Journal {
        /// The stream.
        stream: StreamName,
        /// The position.
        n: u64,
        /// The version that wrote last.
        written_by: String,
        /// What is wrong.
        #[source]
        source: DecodeError,
    },
    /// A record says what cannot have happened.
    #[error(
        "the journal of {stream} is inconsistent at entry {n} (run `quorate store check` for details)"
    )]
    Illegal {
        /// The stream.
        stream: StreamName,
        /// The position.
        n: u64,
        /// What is wrong.
        #[source]
        source: Illegal,
    },
}
