//! Ports for servers that a test starts as child processes.

use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::ops::Range;

/// Below the kernel's ephemeral ports, so that neither a bind to port 0 nor an outgoing connection takes one.
const PORTS: Range<u16> = 24_000..30_000;

/// Returns a TCP port that is free on loopback, and that no other call returns while this process lives.
///
/// # Panics
/// Panics if all ports of the range are in use.
pub fn reserve_port() -> u16 {
    let reserve = |port| {
        // The UDP port of the same number serves as a lock among test processes.
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        // Connecting is the probe, since a listener could stay open in a child that another thread forks.
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err().then(|| std::mem::forget(lock))
    };
    PORTS.into_iter().find(|&port| reserve(port).is_some()).expect("a port for tests is free")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_differ_and_can_be_bound() {
        let ports = [reserve_port(), reserve_port()];
        assert_ne!(ports[0], ports[1]);
        for port in ports {
            std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        }
    }
}
