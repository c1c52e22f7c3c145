//! Opens the server's listening sockets.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use rustix::io::Errno;
use tokio::net::TcpListener;

/// Listens on `address`. `[::]` normally accepts IPv4 too, so on a host without IPv6 it falls back to `0.0.0.0`.
pub async fn bind(mut address: SocketAddr) -> io::Result<TcpListener> {
    let mut bound = TcpListener::bind(address).await;
    let errno = bound.as_ref().err().and_then(Errno::from_io_error);
    let lacks_ipv6 =
        matches!(errno, Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL));
    if lacks_ipv6 && address.ip() == Ipv6Addr::UNSPECIFIED {
        tracing::info!("IPv6 is not available, so the server listens on IPv4 only");
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        bound = TcpListener::bind(address).await;
    }
    bound.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))
    })
}
