//! Tests of the routed pod network.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::seam::{NetworkPlugin, PodNetwork, PortMapping, Protocol, Runtime, SandboxFilter, SandboxId};
use test_support::{Deadline, retry_on_interrupt};

use super::node::{NodeFixture, TestNetns, in_netns, skip};

const UDP_PORT: u16 = 8125;

/// Accepts one connection in a network namespace, and responds with the client's IP.
pub(super) fn serve(netns: &Path) -> (u16, std::thread::JoinHandle<()>) {
    let listener = in_netns(netns, || TcpListener::bind("[::]:0").unwrap()).join().unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = std::thread::spawn(move || {
        let (mut socket, peer) = listener.accept().unwrap();
        socket.write_all(peer.ip().to_canonical().to_string().as_bytes()).unwrap();
    });
    (port, server)
}

/// Connects from a network namespace, and returns the response: the source IP that the server saw.
pub(super) fn fetch_response(netns: &Path, address: IpAddr, port: u16) -> String {
    let client = move || {
        let mut socket =
            TcpStream::connect_timeout(&SocketAddr::new(address, port), std::time::Duration::from_secs(10))
                .unwrap();
        let mut text = String::new();
        socket.read_to_string(&mut text).unwrap();
        text
    };
    in_netns(netns, client).join().unwrap()
}

#[tokio::test]
async fn as_root_network_connects_pods_and_host() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let one = node.sandbox("one").await.0;
    let two = node.sandbox("two").await.0;
    let netns = |id: &SandboxId| node.dir.path().join("run/netns").join(&id.0);
    let statuses = node.runtime.sandboxes(&SandboxFilter::default()).await.unwrap();
    let address = |id: &SandboxId| statuses.iter().find(|status| status.id == *id).unwrap().ips[0];
    let (port, server) = serve(&netns(&two));
    assert_eq!(
        fetch_response(&netns(&one), address(&two), port),
        address(&one).to_string(),
        "pod to pod keeps the pod's address"
    );
    server.join().unwrap();
    let (port, server) = serve(&netns(&two));
    assert_eq!(fetch_response(&node.host.path, address(&two), port), "10.99.0.1", "the host is the gateway");
    server.join().unwrap();
    let (port, server) = serve(&node.host.path);
    assert_eq!(
        fetch_response(&netns(&one), "10.99.0.1".parse().unwrap(), port),
        address(&one).to_string(),
        "pod to host"
    );
    server.join().unwrap();
    node.finish().await;
}

#[tokio::test]
async fn as_root_host_port_forwards_to_pod() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let other = node.sandbox("other").await.0;
    let mut config = node.pod("web");
    config.port_mappings =
        vec![PortMapping { protocol: Protocol::Tcp, container_port: 8080, host_port: 80, host_ip: None }];
    let web = node.runtime.run_sandbox(&config).await.unwrap();
    let netns = |id: &SandboxId| node.dir.path().join("run/netns").join(&id.0);
    let listener = in_netns(&netns(&web), || TcpListener::bind("0.0.0.0:8080").unwrap()).join().unwrap();
    let server = std::thread::spawn(move || listener.accept().unwrap().0.write_all(b"web").unwrap());
    assert_eq!(fetch_response(&netns(&other), "10.99.0.1".parse().unwrap(), 80), "web");
    server.join().unwrap();
    node.finish().await;
}

pub(super) fn pod(name: &str, netns: &Path) -> PodNetwork {
    PodNetwork {
        sandbox: SandboxId(name.into()),
        netns: netns.to_owned(),
        interface: "eth0".into(),
        ..PodNetwork::default()
    }
}

pub(super) async fn open(dir: &Path, host: &TestNetns) -> RoutedNetwork {
    let mut config = NetworkConfig::new(dir.to_owned());
    config.host_netns = Some(host.path.clone());
    let network = RoutedNetwork::open(config).unwrap();
    network.configure(&["10.98.0.0/24".parse().unwrap()]).await.unwrap();
    network
}

fn bind_udp(netns: &TestNetns) -> UdpSocket {
    let socket = in_netns(&netns.path, || UdpSocket::bind(("0.0.0.0", UDP_PORT)).unwrap()).join().unwrap();
    socket.set_read_timeout(Some(std::time::Duration::from_secs(10))).unwrap();
    socket
}

#[tokio::test]
async fn as_root_first_packet_reaches_new_pod() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let network = open(dir.path(), &host).await;
    let sender = bind_udp(&host);
    // The race with the kernel's activation of a link is rare, so add many pods concurrently.
    let namespaces: Vec<_> = (0..100).map(|_| TestNetns::new()).collect();
    let receivers: Vec<_> = namespaces.iter().map(bind_udp).collect();
    let add_and_send = async |number: usize| {
        let status = network.add(&pod(&format!("pod-{number}"), &namespaces[number].path)).await.unwrap();
        sender.send_to(b"x", (status.ips[0].addr(), UDP_PORT)).unwrap();
    };
    futures::future::join_all((0..namespaces.len()).map(&add_and_send)).await;
    for receiver in receivers {
        assert_eq!(retry_on_interrupt(|| receiver.recv(&mut [0; 8])).unwrap(), 1);
    }
}

#[tokio::test]
async fn as_root_udp_host_port_reaches_each_new_pod() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let client = TestNetns::new();
    let network = open(dir.path(), &host).await;
    network.add(&pod("client", &client.path)).await.unwrap();
    let sender = bind_udp(&client);
    let send = || sender.send_to(b"x", "10.98.0.1:125").unwrap();
    // The flow begins before any pod has the port.
    send();
    for name in ["first", "second"] {
        let netns = TestNetns::new();
        let mapping =
            |protocol| PortMapping { protocol, container_port: UDP_PORT, host_port: 125, host_ip: None };
        let port_mappings = vec![mapping(Protocol::Udp), mapping(Protocol::Sctp)];
        let server = PodNetwork { port_mappings, ..pod(name, &netns.path) };
        network.add(&server).await.unwrap();
        let receiver = bind_udp(&netns);
        send();
        assert_eq!(retry_on_interrupt(|| receiver.recv(&mut [0; 8])).unwrap(), 1, "{name}");
        network.remove(&server).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn as_root_concurrent_pods_get_distinct_addresses() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let network = Arc::new(open(dir.path(), &host).await);
    let pods: Vec<(TestNetns, String)> =
        (0..100).map(|number| (TestNetns::new(), format!("pod-{number}"))).collect();
    let adds = pods.iter().map(|(netns, name)| {
        let network = network.clone();
        let pod = pod(name, &netns.path);
        tokio::spawn(async move { network.add(&pod).await.unwrap().ips[0] })
    });
    let addresses: BTreeSet<_> =
        futures::future::join_all(adds).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(addresses.len(), 100);
    let first = pod(&pods[0].1, &pods[0].0.path);
    network.check(&first).await.unwrap();
    // Adding the pod again, even through a second network plugin instance with the same IP leases, returns
    // the same address.
    let again = open(dir.path(), &host).await;
    assert_eq!(again.add(&first).await.unwrap(), network.add(&first).await.unwrap());
    for (netns, name) in &pods {
        let pod = pod(name, &netns.path);
        network.remove(&pod).await.unwrap();
        network.remove(&pod).await.unwrap();
    }
    assert!(network.check(&first).await.is_err());
    assert_eq!(std::fs::read_dir(dir.path().join("leases")).unwrap().count(), 0);
    let links = in_netns(&host.path, || std::fs::read_to_string("/proc/thread-self/net/dev").unwrap())
        .join()
        .unwrap();
    assert!(!links.contains("kube"), "an interface is left: {links}");
}

#[tokio::test]
async fn as_root_network_remove_succeeds_after_namespace_is_gone() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let network = open(dir.path(), &host).await;
    let netns = TestNetns::new();
    let pod = pod("web", &netns.path);
    network.add(&pod).await.unwrap();
    drop(netns);
    network.remove(&pod).await.unwrap();
    network.remove(&PodNetwork { netns: "/no/such/namespace".into(), ..pod }).await.unwrap();
}

/// Returns the number of pod veth interfaces on this host.
fn veth_count(host: &TestNetns) -> usize {
    let links = in_netns(&host.path, || std::fs::read_to_string("/proc/thread-self/net/dev").unwrap());
    links.join().unwrap().matches("kube").count()
}

#[tokio::test]
async fn as_root_addresses_of_vanished_sandboxes_are_reclaimed() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let range = ["10.98.0.0/29".parse().unwrap()];
    let network = open(dir.path(), &host).await;
    network.configure(&range).await.unwrap();
    let leases = || std::fs::read_dir(dir.path().join("leases")).unwrap().count();
    let mut namespaces: Vec<TestNetns> = (0..5).map(|_| TestNetns::new()).collect();
    for (number, netns) in namespaces.iter().enumerate() {
        network.add(&pod(&number.to_string(), &netns.path)).await.unwrap();
    }
    let more = TestNetns::new();
    let error = network.add(&pod("more", &more.path)).await.unwrap_err().to_string();
    assert!(error.contains("no free address"), "{error}");
    // The kernel removes the veth pairs shortly after their namespaces.
    namespaces.truncate(3);
    let deadline = Deadline::start();
    while veth_count(&host) > 3 {
        deadline.sleep(std::time::Duration::from_millis(10)).await;
    }
    network.add(&pod("more", &more.path)).await.unwrap();
    assert_eq!(leases(), 4);
    drop(more);
    let deadline = Deadline::start();
    while veth_count(&host) > 3 {
        deadline.sleep(std::time::Duration::from_millis(10)).await;
    }
    let again = open(dir.path(), &host).await;
    assert_eq!(leases(), 3, "at the next start");
    again.check(&pod("0", &namespaces[0].path)).await.unwrap();
}

#[tokio::test]
async fn as_root_corrupt_ip_lease_does_not_reassign_running_pod_address() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let one = TestNetns::new();
    let two = TestNetns::new();
    let address = open(dir.path(), &host).await.add(&pod("one", &one.path)).await.unwrap().ips[0].addr();
    std::fs::write(dir.path().join("leases").join(address.to_string()), "{").unwrap();
    let network = open(dir.path(), &host).await;
    let pod = pod("two", &two.path);
    assert!(network.add(&pod).await.is_err());
    network.remove(&pod).await.unwrap();
    assert_ne!(network.add(&pod).await.unwrap().ips[0].addr(), address);
}

#[tokio::test]
async fn network_without_pod_cidr_is_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let network = RoutedNetwork::open(NetworkConfig::new(dir.path().to_owned())).unwrap();
    assert!(!network.ready().await.unwrap().ready);
    assert!(network.configure(&["10.0.0.0/31".parse().unwrap()]).await.is_err());
    assert!(network.configure(&["fd00::/127".parse().unwrap()]).await.is_err());
}

#[tokio::test]
async fn as_root_network_cleanup_restores_host_state() {
    if skip() {
        return;
    }
    let host = TestNetns::new();
    let dir = tempfile::tempdir().unwrap();
    let host_state = || {
        let host_state = || {
            let table = std::fs::read_to_string("/proc/thread-self/net/route").unwrap();
            // Skip the routing table's header line, which appears with the first route and then stays.
            let table: Vec<String> = table.lines().skip(1).map(str::to_owned).collect();
            let forwarding = std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").unwrap();
            (table, forwarding)
        };
        in_netns(&host.path, host_state).join().unwrap()
    };
    let open = || {
        let mut config = NetworkConfig::new(dir.path().to_owned());
        config.host_netns = Some(host.path.clone());
        RoutedNetwork::open(config).unwrap()
    };
    let before = host_state();
    let ranges = ["10.99.0.0/24".parse().unwrap()];
    open().configure(&["10.97.0.0/24".parse().unwrap()]).await.unwrap();
    open().configure(&ranges).await.unwrap();
    assert_eq!(host_state().0.len(), before.0.len() + 1, "another machine may have the former range now");
    // A restarted kubelet finds forwarding enabled, and must not record that as the host's original setting.
    open().configure(&ranges).await.unwrap();
    assert!(host_state().0 != before.0 && host_state().1 == "1\n");
    open().cleanup().await.unwrap();
    assert_eq!(host_state(), before);
    open().cleanup().await.unwrap();
}
