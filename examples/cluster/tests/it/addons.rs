//! Tests the cluster builder's add-ons: DNS, ingress, NetworkPolicy enforcement and the metrics API.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kube_cluster::kube_netproxy::policy::{PolicyDataplane, PolicyRules};
use kube_cluster::kube_netproxy::{self, Dataplane, Ruleset, SyncStats};
use kube_cluster::{ClusterDnsServer, Node, Result, TestCluster};
use kube_ctrl::ipnet::IpNet;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn dns_resolves_service_cluster_ip() -> Result<()> {
    let dns = ClusterDnsServer::bind(([127, 0, 0, 1], 0).into(), Default::default()).await?;
    let server = dns.local_addr();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let _cluster = TestCluster::builder().timeout(TIMEOUT).with(|cluster| cluster.dns(dns)).start().await?;
    let query =
        b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
    socket.send_to(query, server).await.unwrap();
    let mut response = [0; 512];
    let length = timeout(TIMEOUT, socket.recv(&mut response)).await.unwrap().unwrap();
    assert!(response[..length].ends_with(&[10, 96, 0, 1]), "{:?}", &response[..length]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn dns_answers_only_the_cluster_unless_clients_are_set() -> Result<()> {
    // These are a pod outside the node's own CIDR, the node and loopback, and then two external clients.
    let addresses = ["10.244.77.7", "198.18.0.1", "127.0.0.1", "::1", "192.0.2.1", "198.18.0.2"];
    for (clients, expected) in [(None, &addresses[..4]), (Some("192.0.2.0/24"), &addresses[4..5])] {
        let mut config = kube_netproxy::dns::Config::default();
        if let Some(clients) = clients {
            config.clients = vec![clients.parse().unwrap()];
        }
        let (sender, snapshots) = tokio::sync::watch::channel(Vec::new());
        let dns = ClusterDnsServer::bind(([127, 0, 0, 1], 0).into(), config).await?;
        let dns = dns.configure(|server| kube_netproxy::internal::dns::with_snapshots(server, sender));

        let _cluster = TestCluster::builder().with(|cluster| cluster.dns(dns)).start().await?;
        tokio::time::sleep(TIMEOUT).await;
        let snapshot: serde_json::Value = serde_json::from_slice(&snapshots.borrow()).unwrap();
        let networks = snapshot["clients"].as_array().unwrap().iter();
        let networks = Vec::from_iter(networks.map(|text| text.as_str().unwrap().parse::<IpNet>().unwrap()));
        let allowed = addresses.into_iter().filter(|address| {
            let address: IpAddr = address.parse().unwrap();
            networks.iter().any(|network| network.contains(&address))
        });
        assert_eq!(Vec::from_iter(allowed), expected);
    }
    Ok(())
}

#[cfg(feature = "ingress")]
#[tokio::test(start_paused = true)]
async fn ingress_refuses_unclaimed_address_in_the_pod_cidr() -> Result<()> {
    use kube_cluster::k8s_openapi::api::core::v1::Event;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let ingress = kube_cluster::IngressController::new(Some(listener), None);
    let cluster = TestCluster::builder().with(|cluster| cluster.ingress(ingress)).start().await?;

    for manifest in [
        "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: kube-public},
            spec: {podSelector: {}}}",
        "{apiVersion: v1, kind: Service, metadata: {name: manual}, spec: {ports: [{port: 80}]}}",
        "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4,
            metadata: {name: manual, labels: {kubernetes.io/service-name: manual}},
            endpoints: [{addresses: [10.244.77.7]}], ports: [{port: 80}]}",
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web},
            spec: {defaultBackend: {service: {name: manual, port: {number: 80}}}}}",
    ] {
        cluster.apply(manifest).await?;
    }
    tokio::time::sleep(TIMEOUT).await;

    let warnings = kube::api::ListParams::default().fields("type=Warning");
    let events = kube::Api::<Event>::all(cluster.admin()).list(&warnings).await?.items;
    let messages = Vec::from_iter(events.into_iter().filter_map(|event| event.message));
    assert!(messages.iter().any(|message| message.contains("10.244.77.7")), "{messages:?}");
    Ok(())
}

#[cfg(feature = "ingress")]
#[tokio::test]
async fn ingress_routes_host_with_default_class() -> Result<()> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let ingress = kube_cluster::IngressController::new(Some(listener), None);
    let cluster =
        TestCluster::builder().timeout(TIMEOUT).with(|cluster| cluster.ingress(ingress)).start().await?;
    let status = async || {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let mut line = [0; 12];
        stream.write_all(b"GET / HTTP/1.1\r\nHost: web.test\r\n\r\n").await.unwrap();
        stream.read_exact(&mut line).await.unwrap();
        line
    };
    assert_eq!(&timeout(TIMEOUT, status()).await.unwrap(), b"HTTP/1.1 404");
    cluster.apply("{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {rules: [{host: web.test,
        http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}").await?;
    // 503 means that the route exists but its Service has no endpoints.
    let routed = async {
        while &status().await != b"HTTP/1.1 503" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, routed).await.unwrap();
    Ok(())
}

#[derive(Debug, Default)]
struct RecordingDataplane {
    has_rules: AtomicBool,
}

#[async_trait::async_trait]
impl Dataplane for RecordingDataplane {
    async fn apply(&self, _: &Ruleset) -> kube_netproxy::Result<SyncStats> {
        Ok(SyncStats::default())
    }

    async fn cleanup(&self) -> kube_netproxy::Result<()> {
        Ok(())
    }

    fn policies(self: Arc<Self>) -> Option<Arc<dyn PolicyDataplane>> {
        Some(self)
    }
}

#[async_trait::async_trait]
impl PolicyDataplane for RecordingDataplane {
    async fn apply_policies(&self, rules: &PolicyRules) -> kube_netproxy::Result<SyncStats> {
        self.has_rules.store(!rules.is_empty(), Ordering::Relaxed);
        Ok(SyncStats::default())
    }
}

#[tokio::test(start_paused = true)]
async fn network_policies_reach_node_dataplane() -> Result<()> {
    let cluster = TestCluster::builder().with(kube_cluster::Builder::network_policies).start().await?;
    let dataplane = Arc::new(RecordingDataplane::default());
    let runtime = kube_cluster::kube_node::runtime::fake::FakeRuntime::new(cluster.clock(), Vec::new());
    cluster
        .add_node(
            Node::simulated("enforcing", Arc::new(runtime)).dataplane(dataplane.clone(), Default::default()),
        )
        .await?;
    cluster.apply(&crate::pod_manifest("", "nodeName: enforcing")).await?;
    cluster.wait_ready::<kube_cluster::k8s_openapi::api::core::v1::Pod>("p").await?;
    tokio::time::sleep(TIMEOUT).await;
    assert!(!dataplane.has_rules.load(Ordering::Relaxed));
    cluster.apply("{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}").await?;
    tokio::time::sleep(TIMEOUT).await;
    assert!(dataplane.has_rules.load(Ordering::Relaxed));
    Ok(())
}

#[cfg(feature = "ingress")]
#[tokio::test(start_paused = true)]
async fn ingress_reports_network_policy_that_rejects_the_proxy() -> Result<()> {
    use kube_cluster::k8s_openapi::api::core::v1::Event;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let ingress = kube_cluster::IngressController::new(Some(listener), None);
    let cluster =
        TestCluster::builder().with(|cluster| cluster.network_policies().ingress(ingress)).start().await?;
    let runtime = kube_cluster::kube_node::runtime::fake::FakeRuntime::new(cluster.clock(), Vec::new());
    let dataplane = Arc::new(RecordingDataplane::default());
    cluster
        .add_node(Node::simulated("enforcing", Arc::new(runtime)).dataplane(dataplane, Default::default()))
        .await?;

    for manifest in [
        "{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}},
            spec: {nodeName: node-1, containers: [{name: c, image: app}]}}",
        "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}",
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web},
            spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}",
        "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}",
    ] {
        cluster.apply(manifest).await?;
    }
    tokio::time::sleep(TIMEOUT).await;

    let denials = kube::api::ListParams::default().fields("reason=DeniedByNetworkPolicy");
    let events = kube::Api::<Event>::all(cluster.admin()).list(&denials).await?.items;
    assert_eq!(events.len(), 1);
    assert!(events[0].message.as_ref().unwrap().contains("NetworkPolicy default/deny does not admit"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn metrics_api_reports_every_node() -> Result<()> {
    let cluster = TestCluster::builder().with(kube_cluster::Builder::metrics_api).start().await?;
    tokio::time::sleep(TIMEOUT).await;
    let request = http::Request::get("/apis/metrics.k8s.io/v1beta1/nodes").body(Vec::new()).unwrap();
    let list: serde_json::Value = cluster.admin().request(request).await?;
    assert_eq!(list["items"][0]["metadata"]["name"], "node-1", "{list}");
    Ok(())
}
