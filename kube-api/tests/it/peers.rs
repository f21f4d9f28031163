//! Forwarding of requests to a peer API server, over TLS on loopback.

use std::net::Ipv4Addr;
use std::sync::Arc;

use kube_api::auth::AuthorizationMode::Rbac;
use kube_api::auth::RequestHeaders;
use kube_api::kinds::Kinds;
use kube_api::pki::{Pki, Subject};
use kube_api::serve::{FrontProxies, ServeConfig, serve};
use kube_api::{ApiServer, Clock, Level, PeerProxyConfig};
use kube_store::MemoryStore;
use serde_json::json;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::authorization::{admin, caller};

const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1beta1/storageversionmigrations";
const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const LOCAL_DISCOVERY: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList;profile=nopeer";

/// Starts a server with the CAs of the cluster and of front proxies.
async fn start(
    store: &Arc<MemoryStore>,
    [pki, front]: &[Pki; 2],
    runtime_config: &str,
    stop: &CancellationToken,
) -> ApiServer {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let mut peers = PeerProxyConfig::new(pki.ca_pem());
    peers.advertise_address = Some(listener.local_addr().unwrap());
    let proxies = FrontProxies::new(front.ca_pem(), pki.ca_pem()).unwrap();
    let builder = ApiServer::builder(Arc::clone(store) as Arc<dyn kube_store::Store>)
        .level(Level::V1_36)
        .kinds(Arc::new(Kinds::configured(Level::V1_36, [runtime_config]).unwrap()))
        .authorization([Rbac])
        .front_proxies(&proxies, RequestHeaders::default())
        .proxy_client(front.client("proxy", &Subject::new("proxy")).unwrap());
    let server = builder.peer_proxy(peers).build().await.unwrap();
    let tls = proxies.tls_config(&pki.server("s", "s", &["kubernetes.default.svc"], &[]).unwrap()).unwrap();
    let mut config = ServeConfig::default();
    config.front_proxies = Some(proxies);
    tokio::spawn(serve(listener, tls, server.clone(), config, stop.clone()));
    server
}

async fn lists_migrations(server: &ApiServer, accept: &'static str) -> bool {
    let document = admin(server).with_headers(&[("accept", accept)]).get("/apis").await.ok();
    document.to_string().contains("storageversionmigrations")
}

#[tokio::test]
async fn request_for_resource_of_peer_is_forwarded_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(MemoryStore::new());
    let stop = CancellationToken::new();
    let pkis =
        ["cluster", "front"].map(|name| Pki::open(dir.path().join(name), Clock::system().now()).unwrap());
    let newer = start(&store, &pkis, "storagemigration.k8s.io/v1beta1=true", &stop).await;
    let older = start(&store, &pkis, "", &stop).await;
    let migration =
        json!({"metadata": {"name": "a"}, "spec": {"resource": {"group": "", "resource": "secrets"}}});
    let created = admin(&older).send_until(201, "POST", MIGRATIONS, migration).await.ok();
    assert_eq!(admin(&newer).get(&format!("{MIGRATIONS}/a")).await.ok(), created);
    assert_eq!(caller(&older, "ann", &[]).get(MIGRATIONS).await.code, 403);
    assert_eq!(
        admin(&older).with_headers(&[("x-kubernetes-peer-proxied", "true")]).get(MIGRATIONS).await.code,
        404
    );
    assert_eq!(admin(&older).get("/apis/storagemigration.k8s.io/v1beta1/others").await.code, 404);
    assert!(lists_migrations(&older, DISCOVERY).await && !lists_migrations(&older, LOCAL_DISCOVERY).await);
    stop.cancel();
    admin(&older).send_until(503, "GET", MIGRATIONS, serde_json::Value::Null).await;
}
