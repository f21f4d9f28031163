//! Tests of several proxy replicas in one cluster.

use kube_netproxy_ingress::{Peer, Peers};
use tokio::sync::watch;

use super::*;
use crate::addresses::{gateway_with_redirect, store_applied};
use crate::gateways::object;

#[tokio::test]
async fn leader_replica_publishes_gateway_endpoints_and_follower_binds_their_port() {
    let (gateway, route) = gateway_with_redirect(("a", 301));
    let class = object("GatewayClass", "ours", json!({"controllerName": Config::default().controller}));
    let mut peers = Peers::default();
    for (node, last, ready) in [("one", 1, true), ("two", 2, false)] {
        let mut peer = Peer::default();
        peer.addresses = vec![[127, 0, 0, last].into()];
        peer.ready = ready;
        peers.nodes.insert(node.to_owned(), peer);
    }
    let start = |last: u8, peers: Peers, services: Vec<Value>, slices: Vec<Value>| {
        let cluster = FakeApiServer::new([
            ("/gatewayclasses", vec![class.clone()]),
            ("/gateways", vec![gateway.clone()]),
            ("/httproutes", vec![route.clone()]),
            ("/services", services),
            ("/endpointslices", slices),
        ]);
        let gateway_endpoint = Some([127, 0, 0, last].into());
        let config = Config {
            gateways: true,
            gateway_endpoint,
            gateway_ports: Some(21400..=21900),
            ..Config::default()
        };
        let proxy = IngressProxy::new(cluster.client(), config).unwrap().with_peers(watch::channel(peers).1);
        tokio::spawn(proxy.run(None, None, CancellationToken::new()));
        cluster
    };
    let mut leading = peers.clone();
    leading.leads = true;
    let cluster = start(1, leading, vec![], vec![]);
    let service = store_applied(&cluster, "Service", "a", "192.0.2.5").await;
    let slice = store_applied(&cluster, "EndpointSlice", "a", "192.0.2.5").await;
    let second = json!({"addresses": ["127.0.0.2"], "conditions": {"ready": false}, "nodeName": "two", "hints": {"forNodes": [{"name": "two"}]}});
    assert_eq!(slice["endpoints"][1], second);
    let socket: SocketAddr = format!("127.0.0.2:{}", slice["ports"][0]["port"]).parse().unwrap();
    assert!((21400..=21900).contains(&socket.port()));
    let _follower = start(2, peers, vec![service], vec![slice]);
    let listening = async {
        while TcpStream::connect(socket).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), listening).await.unwrap();
    assert_eq!(http_get(socket, "a.test", "/").await.0, 301);
}
