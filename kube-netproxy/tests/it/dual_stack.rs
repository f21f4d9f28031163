//! Dual-stack tests of Services, cluster DNS and NetworkPolicies together, with real packets.

use std::io::ErrorKind;

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use k8s_openapi::api::core::v1::Service;
use kube_netproxy::dns::{self, Dns};
use kube_netproxy::policy::{Policies, PolicyDataplane};
use kube_netproxy::{Config, Dataplane, Nftables, compile};
use serde_json::{from_value, json};
use test_support::retry_on_interrupt;
use tokio_util::sync::CancellationToken;

use crate::dns::{answer_data, query_message};
use crate::fake_apiserver::{FakeApiServer, with_resource_version};
use crate::network::{TestNetwork, probe_tcp, udp_client};
use crate::objects::{config, named_slice, service, slice};

const SERVICE_ADDRESSES: [&str; 2] = ["10.96.0.10:80", "[fd00:96::10]:80"];

/// Programs a dual-stack Service whose endpoint is port 8080 of the first pod.
async fn apply_dual_stack_service(
    network: &TestNetwork,
    protocol: &str,
    config: Config,
) -> (Service, Nftables) {
    let web = service(json!({"type": "NodePort", "clusterIPs": ["10.96.0.10", "fd00:96::10"],
        "ports": [{"port": 80, "nodePort": 30080, "protocol": protocol}]}));
    let slices = ["10.0.1.2", "fd00:10:1::2"].map(|ip| named_slice(ip, slice(protocol, 8080, &[ip])));
    let rules = compile([&web], &slices, &config);
    let dataplane = network.node.run(|| Nftables::new(config).unwrap());
    dataplane.apply(&rules).await.unwrap();
    (web, dataplane)
}

#[tokio::test]
async fn as_root_network_policy_applies_to_both_dual_stack_cluster_ips() {
    let Some(network) = TestNetwork::new(3) else { return };
    network.serve(8080);
    let (_, dataplane) = apply_dual_stack_service(&network, "TCP", config()).await;
    let mut policies = Policies::default();
    for n in ["1", "2", "3"] {
        let pod = json!({"metadata": {"name": n, "namespace": "a", "labels": {"n": n}}, "spec": {"nodeName": "here", "containers": []},
            "status": {"podIPs": [{"ip": format!("10.0.{n}.2")}, {"ip": format!("fd00:10:{n}::2")}]}});
        policies.set_pod(&from_value(pod).unwrap());
    }
    let rule = json!({"from": [{"podSelector": {"matchLabels": {"n": "2"}}}], "ports": [{"port": 8080}]});
    let policy =
        json!({"metadata": {"name": "p", "namespace": "a"}, "spec": {"podSelector": {}, "ingress": [rule]}});
    policies.set_policy(&from_value(policy).unwrap());
    for address in SERVICE_ADDRESSES {
        crate::network::wait_until(address, || {
            network.pods[1..].iter().all(|pod| probe_tcp(pod, address).is_ok())
        })
        .await;
    }
    dataplane.apply_policies(&policies.rules_for("here")).await.unwrap();
    for (address, source) in SERVICE_ADDRESSES.into_iter().zip(["10.0.2.2", "fd00:10:2::2"]) {
        assert_eq!(probe_tcp(&network.pods[1], address).unwrap(), (1, source.parse().unwrap()));
        assert!(probe_tcp(&network.pods[2], address).is_err(), "{address}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn as_root_dns_serves_a_and_aaaa_over_both_families() {
    let Some(network) = TestNetwork::new(2) else { return };
    let (web, _dataplane) = apply_dual_stack_service(&network, "UDP", config()).await;
    let runtime = tokio::runtime::Handle::current();
    let sockets = async {
        tokio::try_join!(tokio::net::UdpSocket::bind("[::]:8080"), tokio::net::TcpListener::bind("[::]:8080"))
    };
    let sockets = network.pods[0].run(move || runtime.block_on(sockets)).unwrap();
    let settings = dns::Config { clients: config().cluster_cidrs, ..dns::Config::default() };
    let server =
        Dns::new(FakeApiServer::new(vec![with_resource_version(&web, 1)], vec![]).client(), settings)
            .unwrap();
    let mut ready = server.ready();
    tokio::spawn(server.run(sockets.0, sockets.1, CancellationToken::new()));
    ready.wait_for(|ready| *ready).await.unwrap();
    for socket in SERVICE_ADDRESSES.map(|address| udp_client(&network.pods[1], address)) {
        socket.set_read_timeout(Some(std::time::Duration::from_secs(20))).unwrap();
        for (kind, expected) in [(RecordType::A, "10.96.0.10"), (RecordType::AAAA, "fd00:96::10")] {
            socket.send(&query_message("web.default.svc.cluster.local.", kind).to_vec().unwrap()).unwrap();
            let mut buffer = [0; 512];
            let length = retry_on_interrupt(|| socket.recv(&mut buffer)).unwrap();
            assert_eq!(answer_data(&Message::from_vec(&buffer[..length]).unwrap()), [expected]);
        }
    }
}

#[tokio::test]
async fn as_root_node_ports_listen_on_configured_cidrs_except_loopback() {
    let Some(network) = TestNetwork::new(1) else { return };
    network.serve(8080);
    let node_port_addresses = ["0.0.0.0/0", "fd00:9::/64"].map(|range| range.parse().unwrap()).into();
    apply_dual_stack_service(&network, "TCP", Config { node_port_addresses, ..config() }).await;
    for address in ["192.168.9.1:30080", "[fd00:9::1]:30080"] {
        crate::network::wait_until(address, || probe_tcp(&network.client, address).is_ok()).await;
    }
    for address in ["127.0.0.1:30080", "[fd00:10:1::1]:30080"] {
        assert_eq!(
            probe_tcp(&network.node, address).unwrap_err().kind(),
            ErrorKind::ConnectionRefused,
            "{address}"
        );
    }
}
