//! Probe results and verdicts for Kubernetes nodes.
//!
//! The API server reports only what the kubelet and the controllers last wrote. While it is down that data is stale,
//! and every node's verdict is `unknown`.
//!
//! | Module | Contents |
//! |---|---|
//! | [`evidence`] | The node fields that quorate uses, and leases |
//! | [`heartbeat`] | The observed lease renewals |
//! | [`others`] | Taints and annotations of other controllers that work on a node |
//! | [`place`] | The mapping from nodes to inventory hosts |
//! | [`verdict`] | `ready`, `not_ready`, `unreachable`, `excluded` or `unknown`, with a reason |

pub mod conditions;
pub mod discovered;
pub mod evidence;
pub mod heartbeat;
pub mod labels;
pub mod others;
pub mod place;
pub mod verdict;
