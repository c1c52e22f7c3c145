//! The fault domain etcd: what is read of a cluster's members, what it says of their quorum, what a
//! rebuild would lose, and what a person's approval of one is bound to.

pub mod health;
pub mod probe;
pub mod recovery;
pub mod verdict;
