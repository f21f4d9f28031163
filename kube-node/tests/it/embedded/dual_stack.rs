//! Tests of the routed pod network with IPv6 and dual-stack.

use std::net::IpAddr;
use std::sync::Arc;

use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::seam::{NetworkPlugin, PodNetwork, PortMapping};
use kube_node::testing::{NetworkHarness, network_checks};

use super::network::{fetch_response, pod, serve};
use super::node::{TestNetns, in_netns, skip};

fn open(dir: &tempfile::TempDir, host: &TestNetns) -> RoutedNetwork {
    RoutedNetwork::open(NetworkConfig {
        host_netns: Some(host.path.clone()),
        ..NetworkConfig::new(dir.path().into())
    })
    .unwrap()
}

fn run(host: &TestNetns, script: &'static str) -> String {
    let run = move || std::process::Command::new("sh").args(["-ec", script]).output().unwrap();
    let output = in_netns(&host.path, run).join().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn as_root_ipv6_only_network_passes_conformance_suite() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let pods = [TestNetns::new(), TestNetns::new()];
    let mut harness = NetworkHarness::new(Arc::new(open(&dir, &host)), pods.each_ref().map(|pod| &pod.path));
    harness.range = "fd00:2::/64".parse().unwrap();
    harness.next_range = "fd00:1::/64".parse().unwrap();
    network_checks().run(&harness).await;
}

#[tokio::test]
async fn as_root_dual_stack_host_ports_work_and_gc_frees_addresses() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let [one, two] = [TestNetns::new(), TestNetns::new()];
    let network = open(&dir, &host);
    network.configure(&["fd00:1::/64".parse().unwrap(), "10.1.0.0/24".parse().unwrap()]).await.unwrap();
    let client = network.add(&pod("one", &one.path)).await.unwrap();
    assert_eq!(format!("{:?}", client.ips), "[fd00:1::2/128, 10.1.0.2/32]");
    for (family, gateway) in ["fd00:1::1", "10.1.0.1"].into_iter().enumerate() {
        let (container_port, server) = serve(&two.path);
        let port_mappings = vec![PortMapping { container_port, host_port: 80, ..PortMapping::default() }];
        network.add(&PodNetwork { port_mappings, ..pod("two", &two.path) }).await.unwrap();
        let source_ip: IpAddr = fetch_response(&one.path, gateway.parse().unwrap(), 80).parse().unwrap();
        assert_eq!(source_ip, client.ips[family].addr());
        server.join().unwrap();
        network.gc(&[pod("one", &one.path).sandbox]).await.unwrap();
    }
    assert_eq!(std::fs::read_dir(dir.path().join("leases")).unwrap().count(), 2);
}

#[tokio::test]
async fn as_root_ipv6_forwarding_keeps_accept_ra_and_is_reverted() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    run(
        &host,
        "ip link add uplink type veth; cd /proc/sys/net/ipv6/conf; echo 0 > all/forwarding; echo 1 > uplink/accept_ra",
    );
    let read_state = || {
        run(
            &host,
            "cd /proc/sys/net/ipv6/conf; cat all/forwarding uplink/accept_ra ../../netfilter/*_tcp_timeout_close_wait; ip -6 route | wc -l",
        )
    };
    for _restart in 0..2 {
        open(&dir, &host).configure(&["fd00:1::/64".parse().unwrap()]).await.unwrap();
        assert_eq!(read_state(), "1\n2\n3600\n1\n");
    }
    open(&dir, &host).cleanup().await.unwrap();
    assert_eq!(read_state(), "0\n1\n60\n0\n");
}
