//! Tests of a Gateway's `Programmed` condition.

use std::collections::BTreeSet;

use kube_netproxy_ingress::internal::{ForwardedPort, with_forwarded_ports};
use kube_netproxy_ingress::{Peer, Peers};
use tokio::sync::watch;

use super::*;
use crate::addresses::{gateway_with_redirect, store_applied, wait_for_write};
use crate::gateways::object;

struct Replica {
    cluster: FakeApiServer,
    peers: watch::Sender<Peers>,
    forwarded: watch::Sender<BTreeSet<ForwardedPort>>,
    confirmed: watch::Receiver<BTreeSet<String>>,
}

impl Replica {
    fn start(ip: [u8; 4], gateway: &Value) -> Self {
        let config = Config {
            gateways: true,
            gateway_endpoint: Some(ip.into()),
            gateway_ports: Some(21390..=21395),
            ..Config::default()
        };
        let class = object("GatewayClass", "ours", json!({"controllerName": config.controller}));
        let cluster = FakeApiServer::new([
            ("/gatewayclasses", vec![class]),
            ("/gateways", vec![gateway.clone()]),
            ("/services", vec![]),
            ("/endpointslices", vec![]),
        ]);

        let peers = watch::Sender::default();
        let forwarded = watch::Sender::default();
        let proxy = IngressProxy::new(cluster.client(), config).unwrap();
        let proxy = with_forwarded_ports(proxy.with_peers(peers.subscribe()), forwarded.subscribe());
        let confirmed = proxy.confirmed_listeners();
        tokio::spawn(proxy.run(None, None, CancellationToken::new()));
        Self { cluster, peers, forwarded, confirmed }
    }

    /// Makes this replica the leader of node `two`, and of two nodes that it must not wait for.
    fn lead(&self, confirmed: BTreeSet<String>) {
        let mut peers = Peers::default();
        peers.leads = true;
        for (node, ready, confirmed) in
            [("down", false, Some([].into())), ("older", true, None), ("two", true, Some(confirmed))]
        {
            let peer: &mut Peer = peers.nodes.entry(node.to_owned()).or_default();
            peer.ready = ready;
            peer.confirmed_listeners = confirmed;
        }
        self.peers.send_replace(peers);
    }

    /// Waits for a `Programmed` condition that names `cause`, and fails if a true one comes first.
    async fn assert_waits_for(&self, cause: &str) {
        wait_for_write(&self.cluster, |written| {
            assert_ne!(programmed(written)["status"], "True");
            programmed(written)["message"].to_string().contains(cause)
        })
        .await;
    }

    /// Stores a new version of the Gateway, and returns the status update that is based on it.
    async fn update(&self, gateway: &mut Value, version: &str) -> Value {
        gateway["metadata"]["resourceVersion"] = json!(version);
        self.cluster.send("/gateways", json!({"type": "MODIFIED", "object": gateway}));
        wait_for_write(&self.cluster, |written| written["metadata"]["resourceVersion"] == version).await
    }
}

fn programmed(gateway: &Value) -> &Value {
    &gateway["status"]["conditions"][1]
}

#[tokio::test]
async fn gateway_is_programmed_once_every_replica_serves_its_listeners() {
    let mut gateway = gateway_with_redirect(("a", 301)).0;
    let leader = Replica::start([127, 0, 0, 21], &gateway);
    leader.lead([].into());
    let service = store_applied(&leader.cluster, "Service", "a", "192.0.2.5").await;
    let slice = store_applied(&leader.cluster, "EndpointSlice", "a", "192.0.2.5").await;
    leader.assert_waits_for("the Gateway's address").await;

    // A confirmation would show in the second of two updates.
    let target_port = serde_json::from_value(slice["ports"][0]["port"].clone()).unwrap();
    let address = "192.0.2.5:8080".parse().unwrap();
    leader.forwarded.send_replace([ForwardedPort::udp(address, target_port)].into());
    for version in ["2", "3"] {
        assert!(leader.update(&mut gateway, version).await.to_string().contains("the Gateway's address"));
    }
    leader.forwarded.send_replace([ForwardedPort::tcp(address, target_port)].into());
    leader.assert_waits_for("node two").await;

    let mut follower = Replica::start([127, 0, 0, 22], &gateway);
    follower.cluster.send("/services", json!({"type": "ADDED", "object": service}));
    follower.cluster.send("/endpointslices", json!({"type": "ADDED", "object": slice}));
    follower.forwarded.send_replace(leader.forwarded.borrow().clone());
    tokio::time::timeout(Duration::from_secs(60), follower.confirmed.changed()).await.unwrap().unwrap();
    TcpStream::connect(("127.0.0.22", target_port)).await.unwrap();

    leader.lead(follower.confirmed.borrow().clone());
    let written = wait_for_write(&leader.cluster, |written| programmed(written)["status"] == "True").await;

    leader.lead([].into());
    gateway["status"] = written["status"].clone();
    assert_only_listener_changes_wait(&leader, gateway.clone(), service).await;

    // The confirmation of an earlier generation does not count.
    leader.lead(follower.confirmed.borrow().clone());
    gateway["metadata"]["generation"] = json!(3);
    gateway["spec"]["listeners"][0]["hostname"] = json!("new.test");
    assert_eq!(programmed(&leader.update(&mut gateway, "9").await)["reason"], "Pending");
    leader.assert_waits_for("node two").await;
}

/// Changes a `Programmed` Gateway, while no other replica confirms anything.
async fn assert_only_listener_changes_wait(leader: &Replica, mut gateway: Value, mut service: Value) {
    // Release 0.1.2 writes no message.
    gateway["status"]["listeners"][0]["conditions"][3]["message"] = json!("");
    gateway["status"]["conditions"] = json!([]);
    let upgraded = leader.update(&mut gateway, "4").await;
    assert_eq!(programmed(&upgraded)["status"], "True");

    gateway["status"] = upgraded["status"].clone();
    gateway["metadata"]["generation"] = json!(2);
    gateway["spec"]["listeners"][0]["allowedRoutes"] = json!({"namespaces": {"from": "All"}});
    assert_eq!(programmed(&leader.update(&mut gateway, "5").await)["status"], "True");

    for (version, ips, status) in [
        ("6", vec!["192.0.2.6", "192.0.2.5"], "True"),
        ("7", vec!["192.0.2.7"], "False"),
        ("8", vec!["192.0.2.5"], "True"),
    ] {
        service["metadata"]["resourceVersion"] = json!(version);
        service["status"]["loadBalancer"]["ingress"] = ips.iter().map(|ip| json!({"ip": ip})).collect();
        leader.cluster.send("/services", json!({"type": "MODIFIED", "object": service}));

        let has_address = |written: &Value| written["status"]["addresses"][0]["value"] == ips[0];
        assert_eq!(programmed(&wait_for_write(&leader.cluster, has_address).await)["status"], status);
    }
}
