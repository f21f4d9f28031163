//! A test network: a node, its pods and an external client, each in its own network namespace.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use rustix::thread::{UnshareFlags, gettid};
use test_support::{require_programs, require_root, retry_on_interrupt};

type NetNsTask = Box<dyn FnOnce() + Send>;

/// A network namespace, with a thread that runs closures in it.
pub(crate) struct NetNs {
    work: mpsc::Sender<NetNsTask>,
    id: String,
}

impl NetNs {
    pub(crate) fn new() -> Self {
        let (work, queue) = mpsc::channel::<NetNsTask>();
        let (ready, id) = mpsc::channel();
        std::thread::spawn(move || {
            #[expect(deprecated, reason = "safe: the namespace of file descriptors is not unshared")]
            rustix::thread::unshare(UnshareFlags::NEWNET).expect("a network namespace");
            ready.send(gettid().as_raw_nonzero().to_string()).expect("the test waits");
            for work in &queue {
                work();
            }
        });
        let namespace = Self { work, id: id.recv().expect("the thread started") };
        namespace.sh("ip link set lo up");
        namespace
    }

    /// Runs a closure in the namespace.
    pub(crate) fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (done, result) = mpsc::channel();
        self.work.send(Box::new(move || drop(done.send(work())))).expect("the thread lives");
        result.recv().expect("the work did not panic")
    }

    /// Runs a shell command in the namespace and returns its standard output.
    pub(crate) fn sh(&self, command: &str) -> String {
        let command = command.to_owned();
        self.run(move || {
            let output = Command::new("sh").args(["-c", &command]).output().expect("a shell");
            let errors = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(output.status.success(), "{command}: {errors}");
            String::from_utf8_lossy(&output.stdout).into_owned()
        })
    }
}

/// The test network: the node at 10.0.N.1 and 192.168.9.1, pods at 10.0.N.2 (and fd00:10:N::2), and an
/// external client at 192.168.9.2.
pub(crate) struct TestNetwork {
    pub(crate) node: NetNs,
    pub(crate) pods: Vec<NetNs>,
    pub(crate) client: NetNs,
}

impl TestNetwork {
    /// Creates the network. Returns `None` and reports the skip if namespaces cannot be created.
    pub(crate) fn new(pods: usize) -> Option<Self> {
        if !require_root() || !require_programs(&["ip"]) {
            return None;
        }
        let network = Self {
            node: NetNs::new(),
            pods: (0..pods).map(|_| NetNs::new()).collect(),
            client: NetNs::new(),
        };
        network
            .node
            .sh("echo 1 > /proc/sys/net/ipv4/ip_forward; echo 1 > /proc/sys/net/ipv6/conf/all/forwarding");
        for (index, pod) in network.pods.iter().enumerate() {
            let n = index + 1;
            network.connect(
                pod,
                &format!("pod{n}"),
                &[(format!("10.0.{n}"), 24), (format!("fd00:10:{n}:"), 64)],
            );
        }
        network.connect(&network.client, "outside", &[("192.168.9".into(), 24), ("fd00:9:0:".into(), 64)]);
        // Processes on the node can reach virtual IPs only if a route covers them.
        network.node.sh("ip route add default via 192.168.9.2; ip -6 route add default via fd00:9:0::2");
        Some(network)
    }

    fn connect(&self, other: &NetNs, name: &str, nets: &[(String, u8)]) {
        self.node.sh(&format!(
            "ip link add {name} type veth peer name eth0 netns {} && ip link set {name} up",
            other.id
        ));
        other.sh("ip link set eth0 up");
        for (net, prefix) in nets {
            let (dot, nodad) = if net.contains(':') { (":", "nodad") } else { (".", "") };
            self.node.sh(&format!("ip addr add {net}{dot}1/{prefix} dev {name} {nodad}"));
            other.sh(&format!(
                "ip addr add {net}{dot}2/{prefix} dev eth0 {nodad} && ip route add default via {net}{dot}1"
            ));
        }
    }

    /// Starts a server in every pod that replies with the pod's number and the client's source address.
    pub(crate) fn serve(&self, port: u16) {
        for (index, pod) in self.pods.iter().enumerate() {
            pod.run(move || serve(index + 1, port));
        }
    }
}

/// Starts TCP and UDP servers in this thread's namespace that reply with `name` and the client's source address.
pub(crate) fn serve(name: usize, port: u16) {
    let listener = TcpListener::bind(("::", port)).expect("a port");
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection");
            let peer = stream.peer_addr().expect("a peer").ip().to_canonical();
            let _ = stream.write_all(format!("{name} {peer}").as_bytes());
        }
    });
    let socket = UdpSocket::bind(("::", port)).expect("a port");
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        while let Ok((_, peer)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(format!("{name} {}", peer.ip().to_canonical()).as_bytes(), peer);
        }
    });
}

/// The number of the pod that replied, and the source address that it saw.
pub(crate) type ProbeResult = std::io::Result<(usize, IpAddr)>;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

fn parse_reply(text: &str) -> (usize, IpAddr) {
    let (name, peer) = text.split_once(' ').expect("two words");
    (name.parse().expect("a number"), peer.parse().expect("an address"))
}

/// Connects to `target` over TCP and returns the server's reply.
pub(crate) fn probe_tcp(from: &NetNs, target: &str) -> ProbeResult {
    let target: SocketAddr = target.parse().expect("an address");
    from.run(move || {
        let mut stream = TcpStream::connect_timeout(&target, PROBE_TIMEOUT)?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(parse_reply(&text))
    })
}

/// Opens a connected UDP socket, which keeps its source port.
pub(crate) fn udp_client(from: &NetNs, target: &str) -> UdpSocket {
    let target: SocketAddr = target.parse().expect("an address");
    from.run(move || {
        let any = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).expect("a port");
        socket.connect(target).expect("a route");
        socket.set_read_timeout(Some(PROBE_TIMEOUT)).expect("a timeout");
        socket
    })
}

/// Sends a UDP datagram and returns the server's reply.
pub(crate) fn probe_udp(socket: &UdpSocket) -> ProbeResult {
    socket.send(b"?")?;
    let mut buffer = [0; 64];
    let length = retry_on_interrupt(|| socket.recv(&mut buffer))?;
    Ok(parse_reply(&String::from_utf8_lossy(&buffer[..length])))
}

/// Polls until `condition` is true. Conntrack entries of removed endpoints may be deleted shortly after the
/// rules change.
pub(crate) async fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), waiting)
        .await
        .unwrap_or_else(|_| panic!("never: {description}"));
}
