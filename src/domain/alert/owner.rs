//! Whose an alert is.

/// Which cluster owns an alert, as the table's keeper numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnerId(pub u32);

impl OwnerId {
    /// No cluster, or several: what is about none of them.
    pub const NONE: Self = Self(u32::MAX);

    /// Where it is counted: what has an owner, and what has none.
    pub(super) fn share(self) -> usize {
        usize::from(self == Self::NONE)
    }
}
