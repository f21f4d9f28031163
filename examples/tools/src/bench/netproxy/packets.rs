//! Measures the round-trip time of a connection's first packet, and how evenly connections are balanced.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use kube_netproxy::Dataplane;
use tokio::time::Instant;

use super::netns::NetNamespace;
use super::objects::{GeneratedServices, endpoint_ip, loaded_compiler, service_ip};
use super::peer::{self, NftScript};
use super::{Measurement, dataplane};
use crate::{Failure, progress};

/// The Service counts, each with whether kube-proxy's rules are measured too.
const SIZES: [(usize, bool); 3] = [(100, true), (5_000, true), (44_000, false)];
const CONNECTIONS: usize = 3_000;

/// Network namespaces for a client, a node, and the first Service's endpoints.
struct TestTopology {
    client: NetNamespace,
    node: NetNamespace,
    _pods: NetNamespace,
}

impl TestTopology {
    fn new() -> Result<Self, Failure> {
        let client = NetNamespace::new()?;
        let node = NetNamespace::new()?;
        let pods = NetNamespace::new()?;
        node.sh("echo 1 > /proc/sys/net/ipv4/ip_forward")?;
        for (other, name, here, there) in
            [(&client, "client", "192.168.9.1", "192.168.9.2"), (&pods, "pods", "10.255.0.1", "10.255.0.2")]
        {
            node.sh(&format!("ip link add {name} type veth peer name eth0 netns {}", other.id))?;
            node.sh(&format!("ip link set {name} up && ip addr add {here}/24 dev {name}"))?;
            other.sh(&format!(
                "ip link set eth0 up && ip addr add {there}/24 dev eth0 && ip route add default via {here}"
            ))?;
        }
        for endpoint in 0..3 {
            let ip = endpoint_ip(endpoint);
            node.sh(&format!("ip route add {ip} via 10.255.0.2"))?;
            pods.sh(&format!("ip addr add {ip}/32 dev lo"))?;
            pods.run(move || echo(ip))??;
        }
        Ok(Self { client, node, _pods: pods })
    }

    /// Returns the sorted round-trip times in microseconds, and the number of replies from each endpoint.
    fn probe(&self) -> Result<(Vec<f64>, BTreeMap<u8, usize>), Failure> {
        self.client.run(|| probe_service(SocketAddr::new(service_ip(0), 80)))?.map_err(Into::into)
    }
}

/// Starts a UDP server that replies with the last octet of its address.
fn echo(ip: IpAddr) -> std::io::Result<()> {
    let socket = UdpSocket::bind((ip, 8080))?;
    std::thread::spawn(move || {
        let IpAddr::V4(ip) = ip else { return };
        let mut buffer = [0; 16];
        while let Ok((_, peer)) = socket.recv_from(&mut buffer) {
            // A lost reply is reported by the client as a timeout.
            let _ = socket.send_to(&ip.octets()[3..], peer);
        }
    });
    Ok(())
}

fn probe_service(service: SocketAddr) -> std::io::Result<(Vec<f64>, BTreeMap<u8, usize>)> {
    let mut times = Vec::new();
    let mut replies = BTreeMap::new();
    for _ in 0..CONNECTIONS {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect(service)?;
        socket.set_read_timeout(Some(Duration::from_secs(2)))?;
        let started = Instant::now();
        let mut reply = [0];
        socket.send(b"?")?;
        socket.recv(&mut reply)?;
        times.push(started.elapsed().as_secs_f64() * 1e6);
        *replies.entry(reply[0]).or_default() += 1;
    }
    times.sort_by(f64::total_cmp);
    Ok((times, replies))
}

/// Returns Pearson's chi-squared statistic against a uniform distribution. With three endpoints, 95% of fair
/// runs stay below 5.99.
fn chi_square(replies: &BTreeMap<u8, usize>) -> f64 {
    let expected = CONNECTIONS as f64 / 3.0;
    let missing = 3_usize.saturating_sub(replies.len()) as f64 * expected;
    replies.values().map(|count| (*count as f64 - expected).powi(2) / expected).sum::<f64>() + missing
}

pub(super) async fn run() -> Result<Vec<Measurement>, Failure> {
    let network = TestTopology::new()?;
    let mut figures = Vec::new();
    for (services, compared) in SIZES {
        progress::step(format!("first packets with {services} Services"));
        let dataplane = dataplane(&network.node).await?;
        let mut compiler = loaded_compiler(GeneratedServices::standard(services, "UDP"))?;
        dataplane.apply(compiler.refresh()).await?;
        let (times, replies) = network.probe()?;
        dataplane.cleanup().await?;
        let mut theirs = None;
        if compared && peer::has_nft() {
            NftScript::full_sync(services)?.load(&network.node)?;
            theirs = Some(network.probe()?.0);
            network.node.sh("nft delete table ip kube-proxy")?;
        }
        for (name, part) in [("p50", 0.5), ("p99", 0.99)] {
            let at = |times: &Vec<f64>| times[(times.len() as f64 * part) as usize];
            let figure =
                Measurement::new(format!("netproxy/first-packet-at-{services}-{name}-us"), at(&times));
            figures.push(theirs.iter().fold(figure, |figure, theirs| figure.with_peer(at(theirs))));
        }
        figures.push(Measurement::new(
            format!("netproxy/spread-at-{services}-chi-square"),
            chi_square(&replies),
        ));
    }
    Ok(figures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chi_square_detects_uneven_load_balancing() {
        let third = CONNECTIONS / 3;
        assert!(chi_square(&[(1, third), (2, third), (3, third)].into()) < 0.01);
        assert!(chi_square(&[(1, third + 100), (2, third - 100), (3, third)].into()) > 5.99);
        assert!(chi_square(&[(1, CONNECTIONS)].into()) > 5.99);
    }
}
