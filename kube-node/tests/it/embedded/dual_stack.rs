//! The routed pod network with IPv6.

use std::net::IpAddr;
use std::sync::Arc;

use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::seam::{NetworkPlugin, PodNetwork, PortMapping};
use kube_node::testing::{NetworkHarness, network_checks};

use super::network::{ask, pod, serve};
use super::node::{HostNetwork, in_network, skip};

fn open(dir: &tempfile::TempDir, host: &HostNetwork) -> RoutedNetwork {
    RoutedNetwork::open(NetworkConfig {
        host_netns: Some(host.path.clone()),
        ..NetworkConfig::new(dir.path().into())
    })
    .unwrap()
}

fn run(host: &HostNetwork, script: &'static str) -> String {
    let run = move || std::process::Command::new("sh").args(["-ec", script]).output().unwrap();
    let output = in_network(&host.path, run).join().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn root_ipv6_alone_passes_the_contract_suite() {
    if skip() {
        return;
    }
    let (dir, host, pods) =
        (tempfile::tempdir().unwrap(), HostNetwork::new(), [HostNetwork::new(), HostNetwork::new()]);
    let mut harness = NetworkHarness::new(Arc::new(open(&dir, &host)), pods.each_ref().map(|pod| &pod.path));
    (harness.range, harness.next_range) = ("fd00:2::/64".parse().unwrap(), "fd00:1::/64".parse().unwrap());
    network_checks().run(&harness).await;
}

#[tokio::test]
async fn root_pods_and_host_ports_answer_in_both_families_and_gc_removes_them() {
    if skip() {
        return;
    }
    let (dir, host, [one, two]) =
        (tempfile::tempdir().unwrap(), HostNetwork::new(), [HostNetwork::new(), HostNetwork::new()]);
    let network = open(&dir, &host);
    network.configure(&["fd00:1::/64".parse().unwrap(), "10.1.0.0/24".parse().unwrap()]).await.unwrap();
    let client = network.add(&pod("one", &one.path)).await.unwrap();
    assert_eq!(format!("{:?}", client.ips), "[fd00:1::2/128, 10.1.0.2/32]");
    for (family, gateway) in ["fd00:1::1", "10.1.0.1"].into_iter().enumerate() {
        let (container_port, server) = serve(&two.path);
        let port_mappings = vec![PortMapping { container_port, host_port: 80, ..PortMapping::default() }];
        network.add(&PodNetwork { port_mappings, ..pod("two", &two.path) }).await.unwrap();
        let seen: IpAddr = ask(&one.path, gateway.parse().unwrap(), 80).parse().unwrap();
        assert_eq!(seen, client.ips[family].addr());
        server.join().unwrap();
        network.gc(&[pod("one", &one.path).sandbox]).await.unwrap();
    }
    assert_eq!(std::fs::read_dir(dir.path().join("leases")).unwrap().count(), 2);
}

#[tokio::test]
async fn root_forwarding_keeps_router_advertisements_and_is_taken_back() {
    if skip() {
        return;
    }
    let (dir, host) = (tempfile::tempdir().unwrap(), HostNetwork::new());
    run(
        &host,
        "ip link add uplink type veth; cd /proc/sys/net/ipv6/conf; echo 0 > all/forwarding; echo 1 > uplink/accept_ra",
    );
    let look = || {
        run(
            &host,
            "cd /proc/sys/net/ipv6/conf; cat all/forwarding uplink/accept_ra ../../netfilter/*_tcp_timeout_close_wait; ip -6 route | wc -l",
        )
    };
    for _restart in 0..2 {
        open(&dir, &host).configure(&["fd00:1::/64".parse().unwrap()]).await.unwrap();
        assert_eq!(look(), "1\n2\n3600\n1\n");
    }
    open(&dir, &host).cleanup().await.unwrap();
    assert_eq!(look(), "0\n1\n60\n0\n");
}
