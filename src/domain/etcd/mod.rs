//! The fault domain etcd: what is read of a cluster's members, what it says of their quorum, what a
//! rebuild would lose, and what a person's approval of one is bound to.

pub mod alarm;
pub mod capability;
pub mod certificate;
pub mod claim;
pub mod diagnosis;
pub mod digest;
pub mod earned;
pub mod election;
pub mod end;
pub mod ended;
pub mod evidence;
pub mod history;
pub mod loss;
pub mod observation;
mod permanence;
mod promotion;
pub mod reading;
pub mod reads;
pub mod standing;
pub mod surroundings;
pub mod verdict;
pub mod versions;
pub mod warnings;
