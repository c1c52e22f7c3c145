//! The state of a host's services other than etcd: the kubelet, the container runtime and the API server. A restart
//! cannot lose their data, so the only question is whether it would help.
//!
//! | Module | Contents |
//! |---|---|
//! | [`evidence`] | Processes, disks, certificates and recent log lines |
//! | [`trouble`] | The root cause of a service's failure |

pub mod evidence;
pub mod machines;
pub mod power;
pub mod trouble;
pub(crate) mod voters;

/// The service name of the kubelet.
pub const KUBELET: &str = "kubelet";
/// The service name of the container runtime.
pub const RUNTIME: &str = "runtime";
/// The service name of the API server.
pub const API_SERVER: &str = "api_server";
