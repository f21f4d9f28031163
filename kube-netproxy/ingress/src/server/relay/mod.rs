//! Relays the connections and datagrams of TLSRoutes, TCPRoutes and UDPRoutes.

mod activity;
mod client_hello;
mod limits;
mod tcp;
mod udp;

pub(crate) use client_hello::peek_server_name;
pub(crate) use limits::RelayLimits;
pub(crate) use tcp::TcpRelay;
pub(crate) use udp::UdpRelay;
