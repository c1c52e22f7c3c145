//! Networking that all targets share: DNS, HTTP and TLS.

pub(crate) mod certificate;
pub mod connection_runtime;
pub mod crypto;
pub(crate) mod dns;
pub(crate) mod error_chain;
pub mod expiry;
pub mod http;
pub mod listener;
pub(crate) mod liveness;
pub(crate) mod peer;
pub(crate) mod pinned;
pub(crate) mod port_diagnosis;
pub mod tls_files;
