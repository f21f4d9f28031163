//! Tracks the ports that the host uses, so that load balancers at its addresses never take them.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::{Patch, PatchParams};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_ctrl::cloud::HOST_PORTS_ANNOTATION;
use kube_ctrl_informer::next_poll;
use kube_netproxy::Protocol;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until, timeout};

use crate::components::dns;
use crate::resolve::specs::ProxySpec;
use crate::state::membership;

type Ports = BTreeSet<(Protocol, u16)>;

const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The number of scans for which a port stays in use, so that a restarting server keeps it.
const REMEMBERED_SCANS: usize = 6;
const RESYNC_PERIOD: Duration = Duration::from_secs(60);
const MAX_PUBLISHED_PORTS: usize = 2000;

const VXLAN_PORT: u16 = 8472;
const WIREGUARD_IPV4_PORT: u16 = 51871;
const WIREGUARD_IPV6_PORT: u16 = 51872;
/// The ports of etcd, the tunnels and cluster DNS, which may be needed while nothing listens on them.
const RESERVED_TCP: [u16; 3] = [membership::CLIENT_PORT, membership::PEER_PORT, dns::PORT];
const RESERVED_UDP: [u16; 4] = [VXLAN_PORT, WIREGUARD_IPV4_PORT, WIREGUARD_IPV6_PORT, dns::PORT];

/// Follows the host's ports, and publishes them in the Node's annotation.
pub(super) fn watch(
    spec: &ProxySpec,
    assembly: &ComponentAssembler,
) -> Result<watch::Receiver<Ports>, Failure> {
    let reserved = reserved_ports(spec);
    let first =
        scan().map_err(|error| format!("--load-balancer-on-nodes: cannot list the host's ports: {error}"))?;
    let (sender, ports) = watch::channel(&first | &reserved);

    let supervisor = assembly.supervisor();
    supervisor.spawn_until_shutdown("host ports", follow(first, reserved, sender));
    supervisor
        .spawn_until_shutdown("host ports", publish(assembly.admin(), spec.node.name.clone(), ports.clone()));
    Ok(ports)
}

/// Returns the ports that count as used whether or not a scan finds them.
fn reserved_ports(spec: &ProxySpec) -> Ports {
    let mut ports = Ports::from(RESERVED_UDP.map(|port| (Protocol::Udp, port)));
    for &port in spec.configured_ports.iter().chain(&RESERVED_TCP) {
        // Port 0 disables a listener.
        if port != 0 {
            ports.insert((Protocol::Tcp, port));
        }
    }
    ports
}

/// Scans the host's sockets periodically, and sends the ports in use when they change.
async fn follow(first: Ports, reserved: Ports, sender: watch::Sender<Ports>) {
    let mut scans = VecDeque::from([first]);
    loop {
        sleep_until(next_poll(SCAN_INTERVAL)).await;

        // After a failed scan, the ports of the earlier ones stay in use.
        let Ok(Ok(found)) = tokio::task::spawn_blocking(scan).await else { continue };
        scans.push_front(found);
        scans.truncate(REMEMBERED_SCANS);

        let ports = &in_use(&scans) | &reserved;
        sender.send_if_modified(|current| {
            let has_changed = *current != ports;
            *current = ports;
            has_changed
        });
    }
}

/// Returns the ports of the servers that the recent scans have found.
fn in_use(scans: &VecDeque<Ports>) -> Ports {
    let mut ports: Ports = scans.iter().flatten().copied().collect();

    // A UDP socket that only one scan has found is probably a client's.
    ports.retain(|&(protocol, port)| {
        protocol == Protocol::Tcp || scans.iter().filter(|scan| scan.contains(&(protocol, port))).count() > 1
    });
    ports
}

/// Keeps the Node's annotation up to date, until the sender of `ports` is dropped.
async fn publish(client: Client, node: String, mut ports: watch::Receiver<Ports>) {
    let nodes = objects::all::<Node>(&client);
    loop {
        let value = annotation(&ports.borrow_and_update());
        let patch = Patch::Merge(json!({"metadata": {"annotations": {HOST_PORTS_ANNOTATION: value}}}));

        if let Err(error) = nodes.patch(&node, &PatchParams::default(), &patch).await {
            tracing::debug!(%error, "failed to publish the host's ports, retrying");
            sleep(SCAN_INTERVAL).await;
            continue;
        }

        if let Ok(Err(_closed)) = timeout(RESYNC_PERIOD, ports.changed()).await {
            return;
        }
    }
}

/// Formats ports like `22/TCP,53/UDP`.
fn annotation(ports: &Ports) -> String {
    let names: Vec<String> = ports
        .iter()
        .take(MAX_PUBLISHED_PORTS)
        .map(|(protocol, port)| format!("{port}/{protocol:?}").to_uppercase())
        .collect();
    names.join(",")
}

fn scan() -> io::Result<Ports> {
    const SOCKET_TABLES: [(&str, Protocol); 4] =
        [("tcp", Protocol::Tcp), ("tcp6", Protocol::Tcp), ("udp", Protocol::Udp), ("udp6", Protocol::Udp)];

    let mut ports = Ports::new();
    for (table, protocol) in SOCKET_TABLES {
        let file = match File::open(format!("/proc/thread-self/net/{table}")) {
            Ok(file) => file,
            // A kernel without IPv6 has no tables for it.
            Err(error) if error.kind() == io::ErrorKind::NotFound && table.ends_with('6') => continue,
            Err(error) => return Err(error),
        };
        ports.extend(listening(BufReader::new(file), protocol)?);
    }
    Ok(ports)
}

/// Returns the ports of a socket table that accept traffic from other hosts.
fn listening(table: impl BufRead, protocol: Protocol) -> io::Result<Ports> {
    const LISTEN: &str = "0A";
    const UNCONNECTED: &str = "07";

    let mut ports = Ports::new();
    for line in table.lines().skip(1) {
        let line = line?;
        let columns: Vec<&str> = line.split_whitespace().collect();

        match columns[..] {
            [_slot, local, _remote, LISTEN | UNCONNECTED, ..] => {
                if let Some(address) = parse_socket_address(local)
                    && !address.ip().to_canonical().is_loopback()
                {
                    ports.insert((protocol, address.port()));
                }
            }
            // The kernel lists all listeners before the connections, of which there may be very many.
            _ if protocol == Protocol::Tcp => break,
            _ => {}
        }
    }
    Ok(ports)
}

/// Parses the hexadecimal `ADDRESS:PORT` of a socket table.
fn parse_socket_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;

    // The kernel prints the address as 32-bit words in native byte order.
    let mut bytes = hex::decode(address).ok()?;
    let (words, _) = bytes.as_chunks_mut::<4>();
    for word in words {
        *word = u32::from_be_bytes(*word).to_ne_bytes();
    }

    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    let port = u16::from_str_radix(port, 16).ok()?;
    Some(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn host_ports_leave_out_loopback_and_connections() {
        let table = "header
            0: 00000000:0016 - 0A
            1: 3500007F:0035 - 0A
            2: 00000000000000000000000001000000:0019 - 0A
            3: 00000000000000000000000000000000:0050 - 0A
            4: 0A0200C0:8000 - 01";
        assert_eq!(annotation(&listening(table.as_bytes(), Protocol::Tcp).unwrap()), "22/TCP,80/TCP");
    }

    #[test]
    fn host_ports_include_restarting_servers_but_not_udp_clients() {
        let earlier = [(Protocol::Tcp, 22), (Protocol::Udp, 53)].into();
        let latest = [(Protocol::Udp, 53), (Protocol::Udp, 40000)].into();
        assert_eq!(annotation(&in_use(&[latest, earlier].into())), "22/TCP,53/UDP");
    }
}
