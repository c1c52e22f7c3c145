//! The fault domain of nodes: what Kubernetes has of them, and a verdict on each.
//!
//! What the API server says of a node is what its kubelet and the controllers last wrote down. While that
//! server is down all of it stands still, and so do the verdicts.
//!
//! | file | what |
//! |---|---|
//! | [`evidence`] | a node as the API server has it, without what nobody here asks for; leases |
//! | [`heartbeat`] | which leases were seen to move |
//! | [`others`] | marks of those who are at work on a node themselves |
//! | [`place`] | which host of the inventory a node stands on |
//! | [`verdict`] | `ready`, `not_ready`, `unreachable`, `excluded` or `unknown`, and why |

#[doc(hidden)]
pub mod discovered;
pub mod evidence;
pub mod heartbeat;
pub mod others;
pub mod place;
pub mod verdict;
