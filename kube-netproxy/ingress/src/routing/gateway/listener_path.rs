//! The path from a Gateway's dedicated addresses to one of its sockets.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::config::ForwardedPort;
use crate::protocol::listener_key::ListenerKey;

/// The path from a Gateway's dedicated addresses to one of its sockets.
#[derive(Debug)]
pub(crate) struct ListenerPath {
    pub(crate) listener_key: ListenerKey,
    pub(crate) target_port: u16,
    /// The ports at virtual IPs, which every node forwards.
    pub(crate) virtual_ports: Vec<ForwardedPort>,
    /// The ports at addresses with `ipMode: Proxy`, which only the host with that address forwards.
    pub(crate) proxy_ports: Vec<ForwardedPort>,
}

impl ListenerPath {
    /// Whether the node with the address `node_ip` forwards all the ports that it has to.
    pub(crate) fn is_forwarded(&self, node_ip: IpAddr, forwarded: &BTreeSet<ForwardedPort>) -> bool {
        let own = self.proxy_ports.iter().filter(|port| port.address.ip() == node_ip);
        self.virtual_ports.iter().chain(own).all(|port| forwarded.contains(port))
    }
}
