//! Tracks the ports that the host uses, so that load balancers at its addresses never take them.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::IpAddr;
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

type Ports = BTreeSet<(Protocol, u16)>;

const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The number of scans for which a port stays in use, so that a restarting server keeps it.
const REMEMBERED_SCANS: usize = 6;
const RESYNC_PERIOD: Duration = Duration::from_secs(60);
const MAX_PUBLISHED_PORTS: usize = 2000;
/// The ports of etcd and of the tunnels, which may be needed while nothing listens on them.
const RESERVED_TCP: [u16; 3] = [2379, 2380, dns::PORT];
const RESERVED_UDP: [u16; 4] = [8472, 51871, 51872, dns::PORT];

/// Follows the host's ports, and publishes them in the Node's annotation.
pub(super) fn watch(
    spec: &ProxySpec,
    assembly: &ComponentAssembler,
) -> Result<watch::Receiver<Ports>, Failure> {
    let tcp = spec.configured_ports.iter().chain(&RESERVED_TCP).filter(|port| **port != 0);
    let tcp = tcp.map(|port| (Protocol::Tcp, *port));
    let reserved = Ports::from_iter(tcp.chain(RESERVED_UDP.map(|port| (Protocol::Udp, port))));

    let first =
        scan().map_err(|error| format!("--load-balancer-on-nodes: cannot list the host's ports: {error}"))?;
    let (sender, ports) = watch::channel(&first | &reserved);

    let supervisor = assembly.supervisor();
    supervisor.spawn_until_shutdown("host ports", follow(first, reserved, sender));
    supervisor
        .spawn_until_shutdown("host ports", publish(assembly.admin(), spec.node.name.clone(), ports.clone()));
    Ok(ports)
}

async fn follow(first: Ports, reserved: Ports, sender: watch::Sender<Ports>) {
    let mut scans = VecDeque::from([first]);
    loop {
        sleep_until(next_poll(SCAN_INTERVAL)).await;
        let Ok(Ok(found)) = tokio::task::spawn_blocking(scan).await else { continue };
        scans.push_front(found);
        scans.truncate(REMEMBERED_SCANS);

        let ports = &in_use(&scans) | &reserved;
        sender.send_if_modified(|current| std::mem::replace(current, ports) != *current);
    }
}

/// A UDP socket that only one scan has found is probably a client's.
fn in_use(scans: &VecDeque<Ports>) -> Ports {
    let is_repeated = |port| scans.iter().filter(|scan| scan.contains(port)).count() > 1;
    scans.iter().flatten().filter(|port| port.0 == Protocol::Tcp || is_repeated(*port)).copied().collect()
}

async fn publish(client: Client, node: String, mut ports: watch::Receiver<Ports>) {
    let nodes = objects::all::<Node>(&client);
    loop {
        let value = annotation(&ports.borrow_and_update());
        let patch = Patch::Merge(json!({"metadata": {"annotations": {HOST_PORTS_ANNOTATION: value}}}));

        if let Err(error) = nodes.patch(&node, &PatchParams::default(), &patch).await {
            tracing::debug!(%error, "failed to publish the host's ports, retrying");
            sleep(SCAN_INTERVAL).await;
        } else if let Ok(Err(_)) = timeout(RESYNC_PERIOD, ports.changed()).await {
            return;
        }
    }
}

fn annotation(ports: &Ports) -> String {
    let name = |(protocol, port): &(Protocol, u16)| format!("{port}/{protocol:?}").to_uppercase();
    Vec::from_iter(ports.iter().take(MAX_PUBLISHED_PORTS).map(name)).join(",")
}

fn scan() -> io::Result<Ports> {
    let mut ports = Ports::new();
    for (table, protocol) in
        [("tcp", Protocol::Tcp), ("tcp6", Protocol::Tcp), ("udp", Protocol::Udp), ("udp6", Protocol::Udp)]
    {
        match File::open(format!("/proc/thread-self/net/{table}")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && table.ends_with('6') => {}
            file => ports.extend(listening(BufReader::new(file?), protocol)?),
        }
    }
    Ok(ports)
}

/// Returns the ports of a socket table that accept traffic from other hosts.
fn listening(table: impl BufRead, protocol: Protocol) -> io::Result<Ports> {
    const LISTEN: &str = "0A";
    const UNCONNECTED: &str = "07";

    let mut ports = Ports::new();
    for line in table.lines().skip(1) {
        match Vec::from_iter(line?.split_whitespace())[..] {
            [_, local, _, LISTEN | UNCONNECTED, ..] => {
                ports.extend(reachable_port(local).map(|port| (protocol, port)))
            }
            // The kernel lists all listeners before the connections, of which there may be very many.
            _ if protocol == Protocol::Tcp => break,
            _ => {}
        }
    }
    Ok(ports)
}

/// Parses a hexadecimal `ADDRESS:PORT`, unless the address is loopback.
fn reachable_port(local: &str) -> Option<u16> {
    let (address, port) = local.split_once(':')?;
    let word = |index: usize| u32::from_str_radix(address.get(index * 8..index * 8 + 8)?, 16).ok();
    let bytes = Vec::from_iter((0..4).filter_map(word).flat_map(u32::to_ne_bytes));

    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    u16::from_str_radix(port, 16).ok().filter(|_| !ip.to_canonical().is_loopback())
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
