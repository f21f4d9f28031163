//! Tests of pod traffic between two nodes, each simulated by a network namespace.

mod probing;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube_api::{ApiServer, User};
use kube_node::internal::network::mesh::{Mesh, MeshConfig, MeshNode, Mode, Router};
use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::seam::{NetworkPlugin, PodNetwork, SandboxId};
use serde_json::json;
use test_support::retry_on_interrupt;
use tokio_util::sync::CancellationToken;

use super::node::{TestNetns, in_netns};

/// A transfer size larger than any packet and than one TCP window.
const PAYLOAD_SIZE: usize = 1 << 20;

fn skip() -> bool {
    super::node::skip() || !test_support::require_programs(&["ip"])
}

/// Runs `ip` with the given arguments in a network namespace.
fn ip(netns: &TestNetns, args: &str) -> String {
    let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
    let output = in_netns(&netns.path, move || Command::new("ip").args(args).output().unwrap());
    let output = output.join().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Connects two network namespaces with a veth pair, and assigns an address to each end.
fn connect(one: (&TestNetns, &str, &str), other: (&TestNetns, &str, &str)) {
    let thread = other.0.path.to_string_lossy().split('/').nth(4).unwrap().to_owned();
    ip(one.0, &format!("link add {} type veth peer name {} netns {thread}", one.1, other.1));
    for (netns, name, address) in [one, other] {
        ip(netns, &format!("address add {address} dev {name}"));
        ip(netns, &format!("link set {name} up"));
    }
}

/// A simulated node with one pod.
struct MeshNodeFixture {
    netns: TestNetns,
    router: Router,
    pod: TestNetns,
    pod_address: IpAddr,
    _state: tempfile::TempDir,
}

impl MeshNodeFixture {
    /// Sets up the node `name` in a network namespace that already has its address.
    async fn new(netns: TestNetns, name: &str, machine: &MeshNode, mode: Mode) -> Self {
        let state = tempfile::tempdir().unwrap();
        let pod = TestNetns::new();
        let router = Router::new(config(&netns, name, mode)).unwrap();
        let mut network = NetworkConfig::new(state.path().to_owned());
        network.host_netns = Some(netns.path.clone());
        network.cluster_cidrs = vec!["10.98.0.0/16".parse().unwrap()];
        network.mtu = router.pod_mtu(machine.address.into()).unwrap();
        let network = RoutedNetwork::open(network).unwrap();
        network.configure(&[machine.ranges[0].into()]).await.unwrap();
        let pod_network = PodNetwork {
            sandbox: SandboxId(name.into()),
            netns: pod.path.clone(),
            interface: "eth0".into(),
            ..PodNetwork::default()
        };
        let pod_address = network.add(&pod_network).await.unwrap().ips[0].addr();
        Self { netns, router, pod, pod_address, _state: state }
    }
}

fn config(netns: &TestNetns, name: &str, mode: Mode) -> MeshConfig {
    let mut config = MeshConfig::new(name);
    config.mode = mode;
    config.host_netns = Some(netns.path.clone());
    config.cluster_cidrs = vec!["10.98.0.0/16".parse().unwrap()];
    config
}

fn machine(address: &str, range: &str) -> MeshNode {
    MeshNode::new(address.parse().unwrap(), vec![range.parse().unwrap()])
}

/// Transfers a large payload from one namespace to an address in another, and returns the source IP that the
/// server saw.
fn observed_source_ip(from: &Path, to: (&Path, IpAddr)) -> String {
    let listener = in_netns(to.0, || TcpListener::bind("0.0.0.0:0").unwrap()).join().unwrap();
    let target = SocketAddr::new(to.1, listener.local_addr().unwrap().port());
    let server = std::thread::spawn(move || {
        let (mut socket, peer) = listener.accept().unwrap();
        let received = std::io::copy(&mut socket, &mut std::io::sink()).unwrap();
        socket.write_all(&vec![b'.'; PAYLOAD_SIZE]).unwrap();
        (received, peer.ip().to_string())
    });
    let client = move || {
        let timeout = Duration::from_secs(10);
        let mut socket = TcpStream::connect_timeout(&target, timeout).unwrap();
        socket.set_read_timeout(Some(timeout)).unwrap();
        socket.set_write_timeout(Some(timeout)).unwrap();
        socket.write_all(&vec![b'.'; PAYLOAD_SIZE]).unwrap();
        socket.shutdown(Shutdown::Write).unwrap();
        socket.read_to_end(&mut Vec::new()).unwrap()
    };
    assert_eq!(in_netns(from, client).join().unwrap(), PAYLOAD_SIZE);
    let (received, peer) = server.join().unwrap();
    assert_eq!(received, PAYLOAD_SIZE as u64);
    peer
}

/// Checks that the pods reach each other in both directions without NAT.
fn check_pods(one: &MeshNodeFixture, other: &MeshNodeFixture) {
    for (from, to) in [(one, other), (other, one)] {
        let peer = observed_source_ip(&from.pod.path, (&to.pod.path, to.pod_address));
        assert_eq!(peer, from.pod_address.to_string());
    }
}

#[tokio::test]
async fn as_root_mesh_routes_directly_between_nodes_on_one_link() {
    if skip() {
        return;
    }
    let a = machine("192.0.2.10", "10.98.0.0/24");
    let b = machine("192.0.2.11", "10.98.1.0/24");
    let one = TestNetns::new();
    let other = TestNetns::new();
    connect((&one, "eth0", "192.0.2.10/24"), (&other, "eth0", "192.0.2.11/24"));
    let one = MeshNodeFixture::new(one, "a", &a, Mode::Auto).await;
    let other = MeshNodeFixture::new(other, "b", &b, Mode::Auto).await;
    // Add a manual route to a third node's pod CIDR, with a metric that other routes can override.
    ip(&one.netns, "route add 10.98.2.0/24 via 192.0.2.11 metric 100");
    let c = machine("192.0.2.12", "10.98.2.0/24");
    let mut all = BTreeMap::from([("a".to_owned(), a), ("b".to_owned(), b), ("c".to_owned(), c)]);
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    check_pods(&one, &other);
    assert_eq!(
        observed_source_ip(&one.netns.path, (&other.pod.path, other.pod_address)),
        "192.0.2.10",
        "the machine itself"
    );
    assert!(!ip(&one.netns, "link").contains("vxlan"), "nobody needs a tunnel");
    let again = one.router.apply(&all).await.unwrap();
    assert_eq!((again.added, again.removed), (0, 0), "what is right stays");
    assert_eq!(again.foreign, ["10.98.2.0/24".parse().unwrap()]);
    all.remove("b");
    assert_eq!(one.router.apply(&all).await.unwrap().removed, 1);
    one.router.cleanup().await.unwrap();
    let routes = ip(&one.netns, "route");
    assert!(!routes.contains("10.98.1.0/24") && routes.contains("10.98.2.0/24 via 192.0.2.11"), "{routes}");
}

/// Sets up two nodes that are separated by a router without routes to pod CIDRs.
async fn nodes_behind_router(
    mode: Mode,
) -> (TestNetns, MeshNodeFixture, MeshNodeFixture, BTreeMap<String, MeshNode>) {
    let a = machine("192.0.2.10", "10.98.0.0/24");
    let b = machine("198.51.100.10", "10.98.1.0/24");
    let between = TestNetns::new();
    let one = TestNetns::new();
    let other = TestNetns::new();
    connect((&between, "one", "192.0.2.1/24"), (&one, "eth0", "192.0.2.10/24"));
    connect((&between, "other", "198.51.100.1/24"), (&other, "eth0", "198.51.100.10/24"));
    ip(&one, "route add default via 192.0.2.1");
    ip(&other, "route add default via 198.51.100.1");
    let forward = || std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
    in_netns(&between.path, forward).join().unwrap();
    let one = MeshNodeFixture::new(one, "a", &a, mode).await;
    let other = MeshNodeFixture::new(other, "b", &b, mode).await;
    (between, one, other, BTreeMap::from([("a".to_owned(), a), ("b".to_owned(), b)]))
}

#[tokio::test]
async fn as_root_mesh_uses_vxlan_between_nodes_behind_router() {
    if skip() {
        return;
    }
    let (between, one, other, mut all) = nodes_behind_router(Mode::Auto).await;
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    check_pods(&one, &other);
    assert_eq!(
        observed_source_ip(&one.netns.path, (&other.pod.path, other.pod_address)),
        "10.98.0.0",
        "the tunnel's end"
    );
    let outside = (between.path.as_path(), IpAddr::from([192, 0, 2, 1]));
    assert_eq!(
        observed_source_ip(&one.pod.path, outside),
        "192.0.2.10",
        "what leaves the cluster is masqueraded"
    );
    let before = ip(&one.netns, "link show kube-vxlan");
    let again = one.router.apply(&all).await.unwrap();
    assert_eq!((again.added, again.removed), (0, 0), "what is right stays");
    assert_eq!(ip(&one.netns, "link show kube-vxlan"), before);
    // The other node changes its address, and the tunnel must follow.
    ip(&other.netns, "address flush dev eth0");
    ip(&other.netns, "address add 198.51.100.20/24 dev eth0");
    ip(&other.netns, "route add default via 198.51.100.1");
    all.get_mut("b").unwrap().address = Ipv4Addr::new(198, 51, 100, 20);
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    check_pods(&one, &other);
    all.remove("b");
    one.router.apply(&all).await.unwrap();
    assert!(!ip(&one.netns, "link").contains("vxlan"), "the last one took the tunnel along");
}

/// Builds a VXLAN packet with a spoofed source address and a short UDP payload for the second node's pod.
fn forged_vxlan_packet(to: Ipv4Addr, port: u16) -> Vec<u8> {
    let text = b"forged";
    let numbers =
        |numbers: &[u16]| numbers.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<_>>();
    let length = 8 + text.len() as u16;
    let [a, b, c, d] = to.octets();
    let words = [u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d])];
    // The IPv4 header: version and length, no fragmentation, protocol UDP, source 10.98.0.77.
    let mut head = [0x4500, 20 + length, 0, 0, 64 << 8 | 17, 0, 10 << 8 | 98, 77, words[0], words[1]];
    let sum: u32 = head.iter().map(|word| u32::from(*word)).sum();
    head[5] = !((sum & 0xffff) + (sum >> 16)) as u16;
    // The VXLAN header with VNI 1, then the inner Ethernet header with the MAC addresses for 10.98.1.0 and
    // 10.98.0.0.
    let encapsulation = [0x0800, 0, 0, 1 << 8, 0x0e58, 0x0a62, 0x0100, 0x0e58, 0x0a62, 0, 0x0800];
    [numbers(&encapsulation), numbers(&head), numbers(&[9, port, length, 0]), text.to_vec()].concat()
}

/// A UDP socket that listens in a pod.
struct PodUdpListener {
    socket: UdpSocket,
    pod: Ipv4Addr,
    port: u16,
}

impl PodUdpListener {
    fn new(host: &MeshNodeFixture) -> Self {
        let socket = in_netns(&host.pod.path, || UdpSocket::bind("0.0.0.0:0").unwrap()).join().unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let IpAddr::V4(pod) = host.pod_address else { panic!("pods have IPv4") };
        Self { pod, port: socket.local_addr().unwrap().port(), socket }
    }

    /// Sends a spoofed packet to the VXLAN port at a node's address.
    fn send_forged(&self, from: &TestNetns, machine: [u8; 4]) {
        send(from, (machine, 8472).into(), forged_vxlan_packet(self.pod, self.port));
    }

    /// Receives the next datagram, and returns its payload and source IP.
    fn receive(&self) -> (String, String) {
        let mut buffer = [0; 16];
        let (length, from) = retry_on_interrupt(|| self.socket.recv_from(&mut buffer)).unwrap();
        (String::from_utf8_lossy(&buffer[..length]).into_owned(), from.ip().to_string())
    }

    /// Sends a legitimate packet from the pod of `host`, and asserts that nothing arrives before it.
    #[track_caller]
    fn assert_nothing_received(&self, host: &MeshNodeFixture) {
        send(&host.pod, (self.pod, self.port).into(), b"honest".to_vec());
        assert_eq!(self.receive(), ("honest".into(), host.pod_address.to_string()));
    }
}

fn send(from: &TestNetns, to: SocketAddr, packet: Vec<u8>) {
    let send = move || UdpSocket::bind("0.0.0.0:0").unwrap().send_to(&packet, to).unwrap();
    in_netns(&from.path, send).join().unwrap();
}

#[tokio::test]
async fn as_root_mesh_vxlan_accepts_packets_only_from_cluster_nodes() {
    if skip() {
        return;
    }
    let (between, one, other, mut all) = nodes_behind_router(Mode::Auto).await;
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    let listener = PodUdpListener::new(&other);
    let end = [198, 51, 100, 10];
    listener.send_forged(&between, end);
    listener.assert_nothing_received(&one);
    // Add the sender as a cluster node, to prove that the spoofed VXLAN packet is well-formed, and then
    // remove it again.
    all.insert("c".to_owned(), machine("198.51.100.1", "10.98.2.0/24"));
    other.router.apply(&all).await.unwrap();
    listener.send_forged(&between, end);
    assert_eq!(listener.receive(), ("forged".into(), "10.98.0.77".into()));
    all.remove("c");
    other.router.apply(&all).await.unwrap();
    listener.send_forged(&between, end);
    listener.assert_nothing_received(&one);
}

#[tokio::test]
async fn as_root_mesh_vxlan_rejects_packets_sent_by_pods() {
    if skip() {
        return;
    }
    let (_between, one, other, all) = nodes_behind_router(Mode::Auto).await;
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    let listener = PodUdpListener::new(&other);
    // The spoofed VXLAN packet is delivered when a node sends it, which proves that it is well-formed.
    listener.send_forged(&one.netns, [198, 51, 100, 10]);
    assert_eq!(listener.receive(), ("forged".into(), "10.98.0.77".into()));
    // From a pod, send the spoofed packet to the other node's IP and to that node's two addresses in its pod CIDR.
    for address in [[198, 51, 100, 10], [10, 98, 1, 0], [10, 98, 1, 1]] {
        listener.send_forged(&one.pod, address);
    }
    listener.send_forged(&other.pod, [198, 51, 100, 10]);
    listener.assert_nothing_received(&one);
    // Flushing nftables removes the rules until the next sync restores them.
    let rules = || {
        in_netns(&one.netns.path, || Command::new("nft").args(["list", "tables"]).output()).join().unwrap()
    };
    if rules().is_ok() {
        in_netns(&one.netns.path, || Command::new("nft").args(["flush", "ruleset"]).status())
            .join()
            .unwrap()
            .unwrap();
        one.router.apply(&all).await.unwrap();
        assert!(String::from_utf8_lossy(&rules().unwrap().stdout).contains("kube-mesh"));
    }
}

/// Creates a Node object with the fields that its kubelet and the controllers would set.
async fn register(nodes: &kube::Api<Node>, name: &str, address: &str, range: &str) {
    let node = json!({"metadata": {"name": name}, "spec": {"podCIDR": range, "podCIDRs": [range]}});
    nodes.create(&PostParams::default(), &serde_json::from_value(node).unwrap()).await.unwrap();
    let status = json!({"status": {"addresses": [{"type": "InternalIP", "address": address}]}});
    nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
}

/// Waits until the node's routing table contains `route`, or no longer does.
async fn wait_for_route(netns: &TestNetns, route: &str, there: bool) {
    let changed = async {
        while ip(netns, "route").contains(route) != there {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), changed)
        .await
        .unwrap_or_else(|_| panic!("{route}: not {there}"));
}

#[tokio::test]
async fn as_root_mesh_routes_follow_node_objects() {
    if skip() {
        return;
    }
    let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await.unwrap();
    let client = kube::Client::new(server.as_user(User::admin()), "default");
    let nodes = kube::Api::<Node>::all(client.clone());
    let netns = TestNetns::new();
    let beside = TestNetns::new();
    connect((&netns, "eth0", "192.0.2.10/24"), (&beside, "eth0", "192.0.2.11/24"));
    register(&nodes, "a", "192.0.2.10", "10.98.0.0/24").await;
    register(&nodes, "b", "192.0.2.11", "10.98.1.0/24").await;
    let shutdown = CancellationToken::new();
    let mut settings = config(&netns, "a", Mode::Auto);
    settings.audit = Duration::from_millis(100);
    let mesh = Mesh::new(client.clone(), settings.clone()).unwrap();
    let mut ready = mesh.ready();
    let running = tokio::spawn(mesh.run(shutdown.clone()));
    ready.wait_for(|ready| *ready).await.unwrap();
    let route = "10.98.1.0/24 via 192.0.2.11";
    assert!(ip(&netns, "route").contains(route));
    // The kernel drops the routes of a link that goes down.
    ip(&netns, "link set eth0 down");
    ip(&netns, "link set eth0 up");
    wait_for_route(&netns, route, true).await;
    register(&nodes, "c", "192.0.2.12", "10.98.2.0/24").await;
    wait_for_route(&netns, "10.98.2.0/24 via 192.0.2.12", true).await;
    nodes.delete("b", &DeleteParams::default()).await.unwrap();
    wait_for_route(&netns, route, false).await;
    shutdown.cancel();
    running.await.unwrap().unwrap();
    assert!(ip(&netns, "route").contains("10.98.2.0/24"), "the ways outlive the process");
    // Restarted with `Mode::None`, the mesh removes the routes it created.
    settings.mode = Mode::None;
    let mesh = Mesh::new(client, settings).unwrap();
    let shutdown = CancellationToken::new();
    let mut ready = mesh.ready();
    let running = tokio::spawn(mesh.run(shutdown.clone()));
    ready.wait_for(|ready| *ready).await.unwrap();
    assert!(!ip(&netns, "route").contains("10.98.2.0/24"));
    shutdown.cancel();
    running.await.unwrap().unwrap();
}

#[tokio::test]
async fn as_root_mesh_masquerades_egress_of_third_party_pod_network() {
    if skip() {
        return;
    }
    let host = TestNetns::new();
    let pod = TestNetns::new();
    let outside = TestNetns::new();
    connect((&host, "pod", "10.98.0.1/24"), (&pod, "eth0", "10.98.0.2/24"));
    connect((&host, "eth0", "192.0.2.10/24"), (&outside, "eth0", "192.0.2.1/24"));
    ip(&pod, "route add default via 10.98.0.1");
    ip(&outside, "route add 10.98.0.0/24 via 192.0.2.10");
    ip(&outside, "address add 10.98.1.1/32 dev eth0");
    ip(&host, "route add 10.98.1.0/24 via 192.0.2.1");
    let forward = || std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
    in_netns(&host.path, forward).join().unwrap();
    let mut config = config(&host, "a", Mode::Direct);
    config.masquerade = true;
    let router = Router::new(config).unwrap();
    let all = BTreeMap::from([("a".to_owned(), machine("192.0.2.10", "10.98.0.0/24"))]);
    let from = |address: [u8; 4]| observed_source_ip(&pod.path, (&outside.path, IpAddr::from(address)));
    assert_eq!(from([192, 0, 2, 1]), "10.98.0.2");
    router.apply(&all).await.unwrap();
    assert_eq!(from([192, 0, 2, 1]), "192.0.2.10");
    assert_eq!(from([10, 98, 1, 1]), "10.98.0.2", "another machine's pod sees who it is");
    router.cleanup().await.unwrap();
    assert_eq!(from([192, 0, 2, 1]), "10.98.0.2");
}
