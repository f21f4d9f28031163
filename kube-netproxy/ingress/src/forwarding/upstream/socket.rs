//! Opens sockets to endpoints, tagged so that NetworkPolicies can tell the proxy from the rest of its node.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use kube_shared_transport::host_network;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

pub(super) async fn connect_tcp(endpoint: SocketAddr) -> io::Result<TcpStream> {
    let connect = async move {
        let socket = if endpoint.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        tag(&SockRef::from(&socket), endpoint)?;
        // A sandbox may not know the option.
        _ = limit_unsent_data(&SockRef::from(&socket));
        socket.connect(endpoint).await
    };
    host_network::run_for(endpoint.ip(), connect).await
}

pub(crate) async fn connect_udp(endpoint: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if endpoint.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };

    let connect = async move {
        let socket = UdpSocket::bind((any, 0)).await?;
        tag(&SockRef::from(&socket), endpoint)?;
        socket.connect(endpoint).await?;
        Ok(socket)
    };
    host_network::run_for(endpoint.ip(), connect).await
}

/// Bounds the data that the kernel holds for a peer that does not read, which counts toward this process's memory and
/// would reach megabytes. Data in flight is not limited. Accepted sockets inherit the option from their listener.
#[cfg(target_os = "linux")]
pub(crate) fn limit_unsent_data(socket: &SockRef<'_>) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(128 * 1024)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn limit_unsent_data(_: &SockRef<'_>) -> io::Result<()> {
    Ok(())
}

/// Sets the tags that `kube_netproxy::policy::IngressProxyRules` defines.
#[cfg(target_os = "linux")]
fn tag(socket: &SockRef<'_>, endpoint: SocketAddr) -> io::Result<()> {
    const SOCKET_PRIORITY: u32 = 0x6b69_0000;
    const TTL: u32 = 255;

    // A proxy without the privilege is no part of a node, or this socket is outside a rootless node's network.
    if socket.set_priority(SOCKET_PRIORITY).is_err() {
        return Ok(());
    }
    if endpoint.ip().to_canonical().is_ipv4() {
        socket.set_ttl_v4(TTL)
    } else {
        socket.set_unicast_hops_v6(TTL)
    }
}

#[cfg(not(target_os = "linux"))]
fn tag(_: &SockRef<'_>, _: SocketAddr) -> io::Result<()> {
    Ok(())
}
