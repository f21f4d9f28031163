//! Tests of the gRPC peer transport over loopback.

use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use test_support::Deadline;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{PeerConfig, PeerNetwork, PeerServer, PeerTls, ask_for_members, derive_cluster_ids};
use crate::engine::MemoryEngine;
use crate::net::listen::Listener;
use crate::raft::{BootstrapMode, MemberChange, MemberInfo, RaftConfig, RaftStore};
use crate::{Error, StoreExt};

/// A running Raft member with its peer transport and peer server.
struct TestMember {
    store: Arc<RaftStore>,
    network: PeerNetwork,
    shutdown: CancellationToken,
    serving: tokio::task::JoinHandle<std::io::Result<()>>,
}

impl TestMember {
    async fn start(listener: TcpListener, config: RaftConfig, members: Vec<MemberInfo>) -> Self {
        Self::start_with(listener, config, members, None).await
    }

    async fn start_with(
        listener: impl Into<Listener>,
        config: RaftConfig,
        members: Vec<MemberInfo>,
        tls: Option<TlsConfigs>,
    ) -> Self {
        let (client_tls, server_tls) = tls.map(|tls| (tls.client, tls.server)).unzip();
        let peer = PeerConfig { tls: client_tls, ..PeerConfig::new(config.cluster, config.id, members) };
        let network = PeerNetwork::new(peer);
        let config = RaftConfig { tick: Duration::from_millis(20), ..config };
        let transport = Arc::new(network.clone());
        let store = RaftStore::open(MemoryEngine::default(), config, transport).await.unwrap();
        network.attach(store.inbox());
        let store = Arc::new(store);
        let shutdown = CancellationToken::new();
        let serving = tokio::spawn(PeerServer::new(&store).counting(&network).serve(
            listener.into(),
            server_tls,
            shutdown.clone(),
        ));
        Self { store, network, shutdown, serving }
    }

    async fn stop(self) {
        self.shutdown.cancel();
        self.serving.await.unwrap().unwrap();
    }
}

async fn listeners(count: usize) -> Vec<(TcpListener, String)> {
    let mut listeners = Vec::new();
    for _ in 0..count {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        listeners.push((listener, url));
    }
    listeners
}

/// Starts a new cluster of `count` members.
async fn start_cluster(count: usize) -> Vec<TestMember> {
    start_cluster_with(listeners(count).await, &vec![None; count]).await
}

async fn start_cluster_with(
    listeners: Vec<(impl Into<Listener>, String)>,
    tls: &[Option<TlsConfigs>],
) -> Vec<TestMember> {
    let named = listeners.iter().enumerate().map(|(n, (_, url))| (format!("m{n}"), vec![url.clone()]));
    let (cluster, members) = derive_cluster_ids("token", named);
    let mut started = Vec::new();
    for ((listener, url), tls) in listeners.into_iter().zip(tls) {
        let id = members.iter().find(|member| member.peer_urls == [url.clone()]).unwrap().id;
        let bootstrap = BootstrapMode::New(members.clone());
        let config = RaftConfig { cluster, bootstrap, ..RaftConfig::member(id, 1) };
        started.push(TestMember::start_with(listener, config, members.clone(), tls.clone()).await);
    }
    started
}

/// A member's server and client TLS configurations.
#[derive(Debug, Clone)]
struct TlsConfigs {
    server: watch::Receiver<Arc<rustls::ServerConfig>>,
    client: PeerTls,
}

impl TlsConfigs {
    /// Creates mTLS configurations with a certificate signed by `issuer` that trust the CA `trusted_ca`.
    fn new(issuer: &Issuer<'_, KeyPair>, trusted_ca: &CertificateDer<'static>) -> Self {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let leaf = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        let chain = vec![leaf.signed_by(&key, issuer).unwrap().der().clone()];
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(trusted_ca.clone()).unwrap();
        let provider = Arc::new(kube_shared_transport::crypto_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone().into(), provider.clone());
        let server = rustls::ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.build().unwrap());
        let mut server = server.with_single_cert(chain.clone(), key.clone_key()).unwrap();
        server.alpn_protocols = vec![b"h2".to_vec()];
        let client = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut client = client.with_client_auth_cert(chain, key).unwrap();
        client.alpn_protocols = vec![b"h2".to_vec()];
        Self { server: watch::channel(Arc::new(server)).1, client: watch::channel(Arc::new(client)).1 }
    }
}

fn new_ca() -> (Issuer<'static, KeyPair>, CertificateDer<'static>) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let root = params.self_signed(&key).unwrap().der().clone();
    (Issuer::new(params, key), root)
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_tls_rejects_certificate_from_untrusted_ca() {
    let (issuer, root) = new_ca();
    let (untrusted_issuer, _) = new_ca();
    let mut listeners = listeners(3).await;
    for (_, url) in listeners.iter_mut() {
        *url = url.replace("http://", "https://");
    }
    // The third member trusts the cluster's CA, but its own certificate is signed by another CA.
    let tls = [&issuer, &issuer, &untrusted_issuer].map(|own| Some(TlsConfigs::new(own, &root)));
    let members = start_cluster_with(listeners, &tls).await;
    members[0].store.put("a", "1").await.unwrap();
    assert_eq!(members[1].store.get("a").await.unwrap().unwrap().value, "1");
    let outside = members[2].store.raft_status();
    assert_eq!((outside.leader, outside.applied), (None, 1), "nobody listens to it, and it to nobody");
    for member in members {
        member.stop().await;
    }
}

#[test]
fn cluster_and_member_ids_derive_from_token_and_urls() {
    let members = |token| derive_cluster_ids(token, [("a", "http://a:1"), ("b", "http://b:1")].map(own));
    fn own((name, url): (&str, &str)) -> (String, Vec<String>) {
        (name.into(), vec![url.into()])
    }
    let reversed = derive_cluster_ids("t", [("b", "http://b:1"), ("a", "http://a:1")].map(own));
    assert_eq!(members("t"), reversed);
    assert_ne!(members("t").0, members("u").0);
    assert_ne!(members("t").1[0].id, members("t").1[1].id);
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_cluster_replicates_writes_and_changes_membership() {
    let mut members = start_cluster(3).await;
    let written = members[0].store.put("a", "1").await.unwrap();
    assert_eq!(members[2].store.get("a").await.unwrap().unwrap().mod_revision, written);

    let (listener, url) = listeners(1).await.remove(0);
    let known = members[0].store.raft_status().members;
    let urls: Vec<String> = known.iter().flat_map(|member| member.peer_urls.clone()).collect();
    let (cluster, fetched) = ask_for_members(&urls, None).await.unwrap();
    assert_eq!((cluster, fetched.len()), (members[0].store.cluster(), 3));
    let new = MemberInfo { id: 7, peer_urls: vec![url], learner: true, ..MemberInfo::default() };
    members[1].store.change_members(vec![MemberChange::Add(new)]).await.unwrap();
    let config = RaftConfig { cluster, ..RaftConfig::joining(7) };
    let joined = TestMember::start(listener, config, fetched).await;
    // The new member receives a snapshot over the snapshot connection.
    joined.store.wait_for(|status| status.members.len() == 4).await.unwrap();
    let deadline = Deadline::start();
    while let Err(error) = members[0].store.change_members(vec![MemberChange::Promote(7)]).await {
        assert!(matches!(error, Error::Precondition(_) | Error::Unavailable { .. }), "{error}");
        deadline.yield_now().await;
    }
    assert_eq!(joined.store.get("a").await.unwrap().unwrap().value, "1");

    // A member that missed its own removal learns of it when it requests votes.
    let removed = members.remove(2);
    let id = removed.store.id();
    members[0].store.change_members(vec![MemberChange::Remove(id)]).await.unwrap();
    let ended = removed.store.wait_for(|_| false).await;
    assert!(ended.is_err());
    assert!(removed.store.put("b", "1").await.is_err());
    joined.store.put("b", "2").await.unwrap();
    for member in members.into_iter().chain([joined, removed]) {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_transport_works_over_unix_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let listeners = (0..3).map(|n| {
        let path = dir.path().join(format!("m{n}"));
        (UnixListener::bind(&path).unwrap(), format!("unix://{}", path.display()))
    });
    let members = start_cluster_with(listeners.collect(), &vec![None; 3]).await;
    members[0].store.put("a", "1").await.unwrap();
    assert_eq!(members[1].store.get("a").await.unwrap().unwrap().value, "1");
    for member in members {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_wrong_cluster_id_is_rejected() {
    let members = start_cluster(1).await;
    let own = &members[0].store;
    let status = own.wait_for(|status| status.leader.is_some()).await.unwrap();
    let url = status.members[0].peer_urls[0].clone();
    let (listener, _) = listeners(1).await.remove(0);
    let peer = MemberInfo { id: own.id(), peer_urls: vec![url], ..MemberInfo::default() };
    let foreign = MemberInfo::new(99);
    let bootstrap = BootstrapMode::New(vec![foreign, peer.clone()]);
    let config = RaftConfig { cluster: own.cluster() + 1, bootstrap, ..RaftConfig::member(99, 1) };
    let foreign = TestMember::start(listener, config, vec![peer]).await;
    own.put("a", "1").await.unwrap();
    assert_eq!(foreign.store.raft_status().leader, None);
    assert_eq!(own.raft_status().term, status.term);
    for member in members.into_iter().chain([foreign]) {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_metrics_count_sent_and_received_bytes() {
    let members = start_cluster(3).await;
    members[0].store.put("a", vec![0; 10_000]).await.unwrap();
    let leader = members[0].store.wait_for(|status| status.leader.is_some()).await.unwrap().leader.unwrap();
    let (leaders, followers): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| member.store.id() == leader);
    let sender = leaders[0];
    let follower = followers[0];
    let sent = sender.network.metrics().for_peer(follower.store.id());
    let received = follower.network.metrics().for_peer(leader);
    let deadline = Deadline::start();
    // Wait for the metrics, because the follower may not have been part of the write's quorum.
    while received.received.get() < 10_000 || sent.round_trips.sum() == 0.0 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
    assert!(sent.sent.get() >= received.received.get(), "nothing comes that was not sent");
    assert_eq!(sender.network.metrics().links().len(), 2);
    for member in members {
        member.stop().await;
    }
}

#[tokio::test]
async fn peer_server_shuts_down_despite_unresponsive_peer() {
    let listeners = listeners(1).await;
    let address = listeners[0].0.local_addr().unwrap();
    let member = start_cluster_with(listeners, &[None]).await.remove(0);

    // The peer sends the HTTP/2 preface and its settings, and freezes once the server has responded.
    let mut peer = TcpStream::connect(address).await.unwrap();
    peer.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    peer.read_u8().await.unwrap();

    tokio::time::pause();
    tokio::time::timeout(Duration::from_secs(10), member.stop()).await.unwrap();
}
