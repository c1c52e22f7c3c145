//! What quorate knows about an etcd cluster: probe results, the verdict on its quorum, and the rules of a recovery.

pub mod backups;
pub mod health;
pub mod probe;
pub mod recovery;
pub mod retention;
pub mod verdict;
