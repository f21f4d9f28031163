//! The address, scheme and port with which a client reached the proxy, or a trusted proxy in front of it.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderValue};
use ipnet::IpNet;

use super::request_target::RequestAuthority;

#[derive(Debug, Clone)]
pub(crate) struct ClientOrigin {
    /// The client's address. Its port is 0 if a proxy has not told it.
    pub(crate) peer: SocketAddr,
    pub(crate) is_https: bool,
    pub(crate) port: u16,
    /// The host that the client requested from a trusted proxy.
    pub(crate) forwarded_host: Option<HeaderValue>,
    /// The client's IP address and `port`, formatted once for all requests of a connection.
    pub(crate) address_header: HeaderValue,
    pub(crate) port_header: HeaderValue,
}

impl ClientOrigin {
    pub(crate) fn new(mut peer: SocketAddr, is_https: bool, port: u16) -> Self {
        peer.set_ip(peer.ip().to_canonical());
        let address_header = peer.ip().to_string().parse().expect("an address is plain text");
        Self { peer, is_https, port, forwarded_host: None, address_header, port_header: port.into() }
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    pub(crate) fn is_in(&self, networks: &[IpNet]) -> bool {
        contains(networks, self.peer.ip())
    }

    /// Returns the origin that this peer, a trusted proxy, states in its `X-Forwarded-*` headers.
    pub(crate) fn forwarded(&self, headers: &HeaderMap, trusted_proxies: &[IpNet]) -> Self {
        // Each proxy may append its own value, so the first is the client's.
        let scheme = values(headers, "x-forwarded-proto").next().map(str::to_ascii_lowercase);
        let (is_https, default_port) = match scheme.as_deref() {
            Some("https" | "wss") => (true, 443),
            Some("http" | "ws") => (false, 80),
            _ => (self.is_https, self.port),
        };
        let port = values(headers, "x-forwarded-port").next().and_then(|port| port.parse().ok());
        let host = values(headers, "x-forwarded-host").next().and_then(RequestAuthority::parse);

        let peer = self.forwarded_peer(headers, trusted_proxies);
        let mut origin = Self::new(peer, is_https, port.unwrap_or(default_port));
        origin.forwarded_host = host.map(|host| host.header().clone());
        origin
    }

    /// Each proxy appends its own peer to `X-Forwarded-For`, so the client is the last address that is not a
    /// trusted proxy. The client may have invented everything before that.
    fn forwarded_peer(&self, headers: &HeaderMap, trusted_proxies: &[IpNet]) -> SocketAddr {
        let mut peer = self.peer;
        for hop in values(headers, "x-forwarded-for").rev().map_while(parse_hop) {
            peer = hop;
            if !contains(trusted_proxies, hop.ip()) {
                break;
            }
        }
        peer
    }
}

/// Parses an item of `X-Forwarded-For`, to which some proxies add the port.
fn parse_hop(hop: &str) -> Option<SocketAddr> {
    match hop.parse() {
        Ok(ip) => Some(SocketAddr::new(ip, 0)),
        Err(_) => hop.parse().ok(),
    }
}

fn contains(networks: &[IpNet], ip: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(&ip.to_canonical()))
}

/// Returns the items of a comma-separated header. An item that is not UTF-8 is empty, and spoils no other.
fn values<'h>(headers: &'h HeaderMap, name: &'static str) -> impl DoubleEndedIterator<Item = &'h str> {
    let items =
        headers.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    items.map(|item| std::str::from_utf8(item).unwrap_or_default().trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_client_is_last_untrusted_address() {
        let proxy = ClientOrigin::new(([10, 0, 0, 1], 1).into(), false, 80);
        for (lines, expected) in [
            (&[][..], "10.0.0.1"),
            (&["6.6.6.6, 192.0.2.1"], "192.0.2.1"),
            (&["6.6.6.6", "192.0.2.1:4711, 10.0.0.2"], "192.0.2.1"),
            (&["\u{e9}, ::ffff:192.0.2.1"], "192.0.2.1"),
            (&["6.6.6.6, unknown, 10.0.0.2"], "10.0.0.2"),
            (&["[2001:db8::1]:4711"], "2001:db8::1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", HeaderValue::from_bytes(line.as_bytes()).unwrap());
            }
            assert_eq!(proxy.forwarded(&headers, &["10.0.0.0/24".parse().unwrap()]).address_header, expected);
        }
    }
}
