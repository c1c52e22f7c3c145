//! Tests whether a machine runs, without any access to it.

use std::{io, time::Duration};

use futures::future::select_ok;
use tokio::time::timeout;

use super::dns;

/// The ports of sshd and the kubelet, which a firewall is the most likely to allow.
const PORTS: [u16; 2] = [22, 10250];

/// Whether a name or IP address accepts or refuses a connection within `limit`. Either shows a running kernel, even
/// without any service.
pub(crate) async fn responds(address: &str, limit: Duration) -> bool {
    let attempts = PORTS.map(|port| Box::pin(reach_port(address, port)));
    matches!(timeout(limit, select_ok(attempts)).await, Ok(Ok(_)))
}

async fn reach_port(address: &str, port: u16) -> io::Result<()> {
    match dns::connect((address, port)).await {
        Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
