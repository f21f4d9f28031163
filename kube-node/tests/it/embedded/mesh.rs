//! Pods on two machines, each a network namespace, with packets between them.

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
use kube_node::network::mesh::{Machine, Mesh, MeshConfig, Mode, Router};
use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::seam::{NetworkPlugin, PodNetwork, SandboxId};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::node::{HostNetwork, in_network};

/// Longer than any packet, and than what fits into one window.
const LONG: usize = 1 << 20;

fn skip() -> bool {
    super::node::skip() || !test_support::require_programs(&["ip"])
}

/// Runs `ip` with these words in a network namespace.
fn ip(netns: &HostNetwork, words: &str) -> String {
    let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
    let output = in_network(&netns.path, move || Command::new("ip").args(words).output().unwrap());
    let output = output.join().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Puts a cable between two namespaces, with an address at each end.
fn connect(one: (&HostNetwork, &str, &str), other: (&HostNetwork, &str, &str)) {
    let thread = other.0.path.to_string_lossy().split('/').nth(4).unwrap().to_owned();
    ip(one.0, &format!("link add {} type veth peer name {} netns {thread}", one.1, other.1));
    for (netns, name, address) in [one, other] {
        ip(netns, &format!("address add {address} dev {name}"));
        ip(netns, &format!("link set {name} up"));
    }
}

/// A machine with one pod.
struct Host {
    netns: HostNetwork,
    router: Router,
    pod: HostNetwork,
    pod_address: IpAddr,
    _state: tempfile::TempDir,
}

impl Host {
    /// The machine called `name` in its namespace, where it has its address already.
    async fn new(netns: HostNetwork, name: &str, machine: &Machine, mode: Mode) -> Self {
        let (state, pod) = (tempfile::tempdir().unwrap(), HostNetwork::new());
        let router = Router::new(config(&netns, name, mode)).unwrap();
        let mut network = NetworkConfig::new(state.path().to_owned());
        network.host_netns = Some(netns.path.clone());
        network.cluster_cidrs = vec!["10.98.0.0/16".parse().unwrap()];
        network.mtu = router.pod_mtu(machine.address.into()).unwrap();
        let network = RoutedNetwork::open(network).unwrap();
        network.configure(&[machine.ranges[0].into()]).await.unwrap();
        let wanted = PodNetwork {
            sandbox: SandboxId(name.into()),
            netns: pod.path.clone(),
            interface: "eth0".into(),
            ..PodNetwork::default()
        };
        let pod_address = network.add(&wanted).await.unwrap().ips[0].addr();
        Self { netns, router, pod, pod_address, _state: state }
    }
}

fn config(netns: &HostNetwork, name: &str, mode: Mode) -> MeshConfig {
    let mut config = MeshConfig::new(name);
    (config.mode, config.host_netns) = (mode, Some(netns.path.clone()));
    config.cluster_cidrs = vec!["10.98.0.0/16".parse().unwrap()];
    config
}

fn machine(address: &str, range: &str) -> Machine {
    Machine::new(address.parse().unwrap(), vec![range.parse().unwrap()])
}

/// Sends much from one namespace to an address in another, and says whom the other side saw.
fn seen(from: &Path, to: (&Path, IpAddr)) -> String {
    let listener = in_network(to.0, || TcpListener::bind("0.0.0.0:0").unwrap()).join().unwrap();
    let target = SocketAddr::new(to.1, listener.local_addr().unwrap().port());
    let server = std::thread::spawn(move || {
        let (mut socket, peer) = listener.accept().unwrap();
        let received = std::io::copy(&mut socket, &mut std::io::sink()).unwrap();
        socket.write_all(&vec![b'.'; LONG]).unwrap();
        (received, peer.ip().to_string())
    });
    let ask = move || {
        let patience = Duration::from_secs(10);
        let mut socket = TcpStream::connect_timeout(&target, patience).unwrap();
        socket.set_read_timeout(Some(patience)).unwrap();
        socket.set_write_timeout(Some(patience)).unwrap();
        socket.write_all(&vec![b'.'; LONG]).unwrap();
        socket.shutdown(Shutdown::Write).unwrap();
        socket.read_to_end(&mut Vec::new()).unwrap()
    };
    assert_eq!(in_network(from, ask).join().unwrap(), LONG);
    let (received, peer) = server.join().unwrap();
    assert_eq!(received, LONG as u64);
    peer
}

/// Pods reach pods and keep their addresses, whichever side begins.
fn check_pods(one: &Host, other: &Host) {
    for (from, to) in [(one, other), (other, one)] {
        let peer = seen(&from.pod.path, (&to.pod.path, to.pod_address));
        assert_eq!(peer, from.pod_address.to_string());
    }
}

#[tokio::test]
async fn root_pods_of_machines_on_one_link_reach_each_other_directly() {
    if skip() {
        return;
    }
    let (a, b) = (machine("192.0.2.10", "10.98.0.0/24"), machine("192.0.2.11", "10.98.1.0/24"));
    let (one, other) = (HostNetwork::new(), HostNetwork::new());
    connect((&one, "eth0", "192.0.2.10/24"), (&other, "eth0", "192.0.2.11/24"));
    let one = Host::new(one, "a", &a, Mode::Auto).await;
    let other = Host::new(other, "b", &b, Mode::Auto).await;
    // Somebody typed a route to a third machine's pods, as one that others may overrule.
    ip(&one.netns, "route add 10.98.2.0/24 via 192.0.2.11 metric 100");
    let c = machine("192.0.2.12", "10.98.2.0/24");
    let mut all = BTreeMap::from([("a".to_owned(), a), ("b".to_owned(), b), ("c".to_owned(), c)]);
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    check_pods(&one, &other);
    assert_eq!(
        seen(&one.netns.path, (&other.pod.path, other.pod_address)),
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

/// Two machines with a router between them that knows nothing of pods.
async fn apart(mode: Mode) -> (HostNetwork, Host, Host, BTreeMap<String, Machine>) {
    let (a, b) = (machine("192.0.2.10", "10.98.0.0/24"), machine("198.51.100.10", "10.98.1.0/24"));
    let (between, one, other) = (HostNetwork::new(), HostNetwork::new(), HostNetwork::new());
    connect((&between, "one", "192.0.2.1/24"), (&one, "eth0", "192.0.2.10/24"));
    connect((&between, "other", "198.51.100.1/24"), (&other, "eth0", "198.51.100.10/24"));
    ip(&one, "route add default via 192.0.2.1");
    ip(&other, "route add default via 198.51.100.1");
    let forward = || std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
    in_network(&between.path, forward).join().unwrap();
    let one = Host::new(one, "a", &a, mode).await;
    let other = Host::new(other, "b", &b, mode).await;
    (between, one, other, BTreeMap::from([("a".to_owned(), a), ("b".to_owned(), b)]))
}

#[tokio::test]
async fn root_pods_behind_a_router_reach_each_other_through_the_tunnel() {
    if skip() {
        return;
    }
    let (between, one, other, mut all) = apart(Mode::Auto).await;
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    check_pods(&one, &other);
    assert_eq!(seen(&one.netns.path, (&other.pod.path, other.pod_address)), "10.98.0.0", "the tunnel's end");
    let outside = (between.path.as_path(), IpAddr::from([192, 0, 2, 1]));
    assert_eq!(seen(&one.pod.path, outside), "192.0.2.10", "what leaves the cluster is masqueraded");
    let before = ip(&one.netns, "link show kube-vxlan");
    let again = one.router.apply(&all).await.unwrap();
    assert_eq!((again.added, again.removed), (0, 0), "what is right stays");
    assert_eq!(ip(&one.netns, "link show kube-vxlan"), before);
    // The other machine moves, which the tunnel has to follow.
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

/// A packet as it is in the tunnel, with a few bytes for a port of the second machine's pod, that claims to be from somebody else.
fn forged(to: Ipv4Addr, port: u16) -> Vec<u8> {
    let text = b"forged";
    let numbers =
        |numbers: &[u16]| numbers.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<_>>();
    let length = 8 + text.len() as u16;
    let [a, b, c, d] = to.octets();
    let words = [u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d])];
    // Version and length, no fragment, and UDP; from 10.98.0.77.
    let mut head = [0x4500, 20 + length, 0, 0, 64 << 8 | 17, 0, 10 << 8 | 98, 77, words[0], words[1]];
    let sum: u32 = head.iter().map(|word| u32::from(*word)).sum();
    head[5] = !((sum & 0xffff) + (sum >> 16)) as u16;
    // The tunnel's number 1; then who has 10.98.1.0, and who has 10.98.0.0.
    let around = [0x0800, 0, 0, 1 << 8, 0x0e58, 0x0a62, 0x0100, 0x0e58, 0x0a62, 0, 0x0800];
    [numbers(&around), numbers(&head), numbers(&[9, port, length, 0]), text.to_vec()].concat()
}

/// A port of a pod.
struct Ear {
    socket: UdpSocket,
    pod: Ipv4Addr,
    port: u16,
}

impl Ear {
    fn new(host: &Host) -> Self {
        let socket = in_network(&host.pod.path, || UdpSocket::bind("0.0.0.0:0").unwrap()).join().unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let IpAddr::V4(pod) = host.pod_address else { panic!("pods have IPv4") };
        Self { pod, port: socket.local_addr().unwrap().port(), socket }
    }

    /// Puts a packet into the tunnel's end at a machine's address.
    fn forge(&self, from: &HostNetwork, machine: [u8; 4]) {
        send(from, (machine, 8472).into(), forged(self.pod, self.port));
    }

    /// What comes next, and from whom.
    fn heard(&self) -> (String, String) {
        let mut buffer = [0; 16];
        let (length, from) = self.socket.recv_from(&mut buffer).unwrap();
        (String::from_utf8_lossy(&buffer[..length]).into_owned(), from.ip().to_string())
    }

    /// Nothing was on its way before a packet of this pod, sent now.
    #[track_caller]
    fn heard_nothing_before(&self, host: &Host) {
        send(&host.pod, (self.pod, self.port).into(), b"honest".to_vec());
        assert_eq!(self.heard(), ("honest".into(), host.pod_address.to_string()));
    }
}

fn send(from: &HostNetwork, to: SocketAddr, packet: Vec<u8>) {
    let send = move || UdpSocket::bind("0.0.0.0:0").unwrap().send_to(&packet, to).unwrap();
    in_network(&from.path, send).join().unwrap();
}

#[tokio::test]
async fn root_nobody_but_the_clusters_machines_gets_into_the_tunnel() {
    if skip() {
        return;
    }
    let (between, one, other, mut all) = apart(Mode::Auto).await;
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    let (ear, end) = (Ear::new(&other), [198, 51, 100, 10]);
    ear.forge(&between, end);
    ear.heard_nothing_before(&one);
    // It joins the cluster, which shows that the packet is right, and leaves again.
    all.insert("c".to_owned(), machine("198.51.100.1", "10.98.2.0/24"));
    other.router.apply(&all).await.unwrap();
    ear.forge(&between, end);
    assert_eq!(ear.heard(), ("forged".into(), "10.98.0.77".into()));
    all.remove("c");
    other.router.apply(&all).await.unwrap();
    ear.forge(&between, end);
    ear.heard_nothing_before(&one);
}

#[tokio::test]
async fn root_pods_do_not_get_into_the_tunnel_by_themselves() {
    if skip() {
        return;
    }
    let (_between, one, other, all) = apart(Mode::Auto).await;
    for host in [&one, &other] {
        host.router.apply(&all).await.unwrap();
    }
    let ear = Ear::new(&other);
    // The machine itself may, which shows that the packet is right.
    ear.forge(&one.netns, [198, 51, 100, 10]);
    assert_eq!(ear.heard(), ("forged".into(), "10.98.0.77".into()));
    // The machine's address, and the two that it has among its pods'.
    for address in [[198, 51, 100, 10], [10, 98, 1, 0], [10, 98, 1, 1]] {
        ear.forge(&one.pod, address);
    }
    ear.forge(&other.pod, [198, 51, 100, 10]);
    ear.heard_nothing_before(&one);
    // Whoever flushes the packet filter takes the rules along, until the next look.
    let rules = || {
        in_network(&one.netns.path, || Command::new("nft").args(["list", "tables"]).output()).join().unwrap()
    };
    if rules().is_ok() {
        in_network(&one.netns.path, || Command::new("nft").args(["flush", "ruleset"]).status())
            .join()
            .unwrap()
            .unwrap();
        one.router.apply(&all).await.unwrap();
        assert!(String::from_utf8_lossy(&rules().unwrap().stdout).contains("kube-mesh"));
    }
}

/// The object of a node, as its kubelet and the controllers write it.
async fn register(nodes: &kube::Api<Node>, name: &str, address: &str, range: &str) {
    let node = json!({"metadata": {"name": name}, "spec": {"podCIDR": range, "podCIDRs": [range]}});
    nodes.create(&PostParams::default(), &serde_json::from_value(node).unwrap()).await.unwrap();
    let status = json!({"status": {"addresses": [{"type": "InternalIP", "address": address}]}});
    nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
}

/// Waits until the machine's routes do, or do not, contain this.
async fn until(netns: &HostNetwork, route: &str, there: bool) {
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
async fn root_the_routes_follow_the_clusters_nodes() {
    if skip() {
        return;
    }
    let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await.unwrap();
    let client = kube::Client::new(server.as_user(User::admin()), "default");
    let nodes = kube::Api::<Node>::all(client.clone());
    let (netns, beside) = (HostNetwork::new(), HostNetwork::new());
    connect((&netns, "eth0", "192.0.2.10/24"), (&beside, "eth0", "192.0.2.11/24"));
    register(&nodes, "a", "192.0.2.10", "10.98.0.0/24").await;
    register(&nodes, "b", "192.0.2.11", "10.98.1.0/24").await;
    let (shutdown, mut settings) = (CancellationToken::new(), config(&netns, "a", Mode::Auto));
    settings.audit = Duration::from_millis(100);
    let mesh = Mesh::new(client.clone(), settings.clone()).unwrap();
    let mut ready = mesh.ready();
    let running = tokio::spawn(mesh.run(shutdown.clone()));
    ready.wait_for(|ready| *ready).await.unwrap();
    let route = "10.98.1.0/24 via 192.0.2.11";
    assert!(ip(&netns, "route").contains(route));
    // The kernel forgets the routes of a link that goes down.
    ip(&netns, "link set eth0 down");
    ip(&netns, "link set eth0 up");
    until(&netns, route, true).await;
    register(&nodes, "c", "192.0.2.12", "10.98.2.0/24").await;
    until(&netns, "10.98.2.0/24 via 192.0.2.12", true).await;
    nodes.delete("b", &DeleteParams::default()).await.unwrap();
    until(&netns, route, false).await;
    shutdown.cancel();
    running.await.unwrap().unwrap();
    assert!(ip(&netns, "route").contains("10.98.2.0/24"), "the ways outlive the process");
    // Told to leave them to others, the next one takes its own back.
    settings.mode = Mode::None;
    let (mesh, shutdown) = (Mesh::new(client, settings).unwrap(), CancellationToken::new());
    let mut ready = mesh.ready();
    let running = tokio::spawn(mesh.run(shutdown.clone()));
    ready.wait_for(|ready| *ready).await.unwrap();
    assert!(!ip(&netns, "route").contains("10.98.2.0/24"));
    shutdown.cancel();
    running.await.unwrap().unwrap();
}

#[tokio::test]
async fn root_pods_of_a_foreign_network_leave_the_cluster_under_the_machines_address() {
    if skip() {
        return;
    }
    let (host, pod, outside) = (HostNetwork::new(), HostNetwork::new(), HostNetwork::new());
    connect((&host, "pod", "10.98.0.1/24"), (&pod, "eth0", "10.98.0.2/24"));
    connect((&host, "eth0", "192.0.2.10/24"), (&outside, "eth0", "192.0.2.1/24"));
    ip(&pod, "route add default via 10.98.0.1");
    ip(&outside, "route add 10.98.0.0/24 via 192.0.2.10");
    ip(&outside, "address add 10.98.1.1/32 dev eth0");
    ip(&host, "route add 10.98.1.0/24 via 192.0.2.1");
    let forward = || std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
    in_network(&host.path, forward).join().unwrap();
    let mut config = config(&host, "a", Mode::Direct);
    config.masquerade = true;
    let router = Router::new(config).unwrap();
    let all = BTreeMap::from([("a".to_owned(), machine("192.0.2.10", "10.98.0.0/24"))]);
    let from = |address: [u8; 4]| seen(&pod.path, (&outside.path, IpAddr::from(address)));
    assert_eq!(from([192, 0, 2, 1]), "10.98.0.2");
    router.apply(&all).await.unwrap();
    assert_eq!(from([192, 0, 2, 1]), "192.0.2.10");
    assert_eq!(from([10, 98, 1, 1]), "10.98.0.2", "another machine's pod sees who it is");
    router.cleanup().await.unwrap();
    assert_eq!(from([192, 0, 2, 1]), "10.98.0.2");
}
