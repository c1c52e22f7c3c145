//! What the writer thread makes durable.

use crate::{Batch, StreamName};

/// What can share a sync.
pub(super) enum Write {
    /// A batch.
    Batch(Batch),
    /// A claim.
    Claim(StreamName),
}
