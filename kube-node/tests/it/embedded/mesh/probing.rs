//! Tests of two nodes that probe each other across a switch that can drop packets.

use futures::FutureExt;
use kube_node::internal::network::mesh::DEGRADED_CONDITION;
use test_support::Deadline;
use tokio_util::task::AbortOnDropHandle;

use super::*;

/// Drops packets with other addresses than the nodes', as EC2 does.
const CHECK_SOURCES: &str = "ip saddr != 192.0.2.0/24 drop";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn nft(netns: &TestNetns, script: String) {
    let status = in_netns(&netns.path, || Command::new("nft").arg(script).status().unwrap());
    assert!(status.join().unwrap().success());
}

struct TwoNodes {
    client: kube::Client,
    switch: TestNetns,
    hosts: Vec<MeshNodeFixture>,
    state: tempfile::TempDir,
}

impl TwoNodes {
    /// Creates the nodes `0` and `1`, with strict reverse path filters and pods whose MTU suits `mode`.
    async fn new(mode: Mode) -> Self {
        let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await.unwrap();
        let client = kube::Client::new(server.as_user(User::admin()), "default");
        let nodes = kube::Api::<Node>::all(client.clone());
        let switch = TestNetns::new();
        let mut hosts = Vec::new();
        ip(&switch, "link add switch up type bridge");
        for name in ["0", "1"] {
            let netns = TestNetns::new();
            let address = format!("192.0.2.1{name}");
            let range = format!("10.98.{name}.0/24");
            connect(
                (&netns, "eth0", &format!("{address}/24")),
                (&switch, &format!("port{name}"), "203.0.113.1/32"),
            );
            ip(&switch, &format!("link set port{name} master switch"));
            ip(&netns, "link set lo up");
            in_netns(&netns.path, || std::fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "1").unwrap())
                .join()
                .unwrap();
            register(&nodes, name, &address, &range).await;
            let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
            nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(ready)).await.unwrap();
            hosts.push(MeshNodeFixture::new(netns, name, &machine(&address, &range), mode).await);
        }
        Self { client, switch, hosts, state: tempfile::tempdir().unwrap() }
    }

    fn start(&self, mode: Mode) -> [AbortOnDropHandle<()>; 2] {
        [0, 1].map(|index| {
            let mut config = config(&self.hosts[index].netns, &index.to_string(), mode);
            config.state_dir = Some(self.state.path().join(index.to_string()));
            config.probe_interval = POLL_INTERVAL;
            config.probe_timeout = POLL_INTERVAL;
            let mesh = Mesh::new(self.client.clone(), config).unwrap().with_node_client(self.client.clone());
            AbortOnDropHandle::new(tokio::spawn(mesh.run(CancellationToken::new()).map(Result::unwrap)))
        })
    }

    fn filter(&self, rules: &str) {
        let chain = format!("chain forward {{ type filter hook forward priority 0; {rules}\n }}");
        nft(&self.switch, format!("flush ruleset; table bridge switch {{ {chain}\n }}"));
    }

    /// Waits until each node routes the other one's pods through `interface`.
    async fn wait_for_interface(&self, interface: &str) {
        let deadline = Deadline::start();
        for (host, other) in self.hosts.iter().zip(["10.98.1.0/24", "10.98.0.0/24"]) {
            while !ip(&host.netns, &format!("route show {other}")).contains(interface) {
                deadline.sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Waits until the reason and message of the first node's condition contain `text`.
    async fn wait_for_condition(&self, text: &str) {
        let nodes = kube::Api::<Node>::all(self.client.clone());
        let deadline = Deadline::start();
        loop {
            let conditions = nodes.get("0").await.unwrap().status.unwrap().conditions.unwrap();
            let condition = conditions.iter().find(|condition| condition.type_ == DEGRADED_CONDITION);
            if format!("{condition:?}").contains(text) {
                return;
            }
            deadline.sleep(POLL_INTERVAL).await;
        }
    }
}

fn skip() -> bool {
    super::skip() || !test_support::require_programs(&["nft"])
}

#[tokio::test(flavor = "multi_thread")]
async fn as_root_mesh_follows_the_path_that_works() {
    if skip() {
        return;
    }
    // The pods' MTU leaves no room for the tunnel, like that of pods which predate a change of the mode.
    let two = TwoNodes::new(Mode::Direct).await;
    let _running = two.start(Mode::Auto);
    two.wait_for_condition("PeersReachable").await;
    // Only one direction fails.
    two.filter(&format!("iifname port0 {CHECK_SOURCES}"));
    two.wait_for_interface("kube-vxlan").await;
    check_pods(&two.hosts[0], &two.hosts[1]);
    two.filter(&format!("{CHECK_SOURCES}; udp dport 8472 drop"));
    two.wait_for_condition("node 1 at 192.0.2.11: no answer by the direct route or through VXLAN").await;
    two.filter("");
    two.wait_for_condition("PeersReachable").await;
    let deadline = Deadline::start();
    while two.hosts.iter().any(|host| ip(&host.netns, "link").contains("vxlan")) {
        deadline.sleep(POLL_INTERVAL).await;
    }
    check_pods(&two.hosts[0], &two.hosts[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn as_root_mesh_tunnels_to_a_node_with_firewalld() {
    if skip() {
        return;
    }
    let two = TwoNodes::new(Mode::Auto).await;
    let chain = "chain filter_FORWARD { type filter hook forward priority 10; ct state established accept; iifname eth0 drop; }";
    nft(&two.hosts[1].netns, format!("table inet firewalld {{ {chain}\n }}"));
    let _running = two.start(Mode::Auto);
    two.wait_for_interface("kube-vxlan").await;
    check_pods(&two.hosts[0], &two.hosts[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn as_root_wireguard_mode_never_sends_cleartext() {
    if skip() {
        return;
    }
    let two = TwoNodes::new(Mode::Auto).await;
    let one = &two.hosts[0];
    let other = &two.hosts[1];
    let _running = two.start(Mode::WireGuard);
    let mut settings = config(&one.netns, "0", Mode::WireGuard);
    settings.state_dir = Some(two.state.path().to_owned());
    if Router::new(settings).unwrap().check_kernel().is_ok() {
        two.wait_for_condition("PeersReachable").await;
        two.wait_for_interface("kube-wg").await;
        check_pods(one, other);
    } else {
        two.wait_for_condition("the kernel has no WireGuard").await;
    }
    // Even a more specific route does not get a packet past the tunnel.
    ip(&one.netns, "route add 10.98.1.0/25 via 192.0.2.11");
    let target = (other.pod_address, 9);
    let sent =
        in_netns(&one.netns.path, move || UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"secret", target));
    assert_eq!(sent.join().unwrap().unwrap_err().kind(), std::io::ErrorKind::PermissionDenied);
}
