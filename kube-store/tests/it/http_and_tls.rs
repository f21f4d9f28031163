//! Tests of the server's client port: HTTP probes and metrics, TLS, and shutdown.

use std::sync::Arc;

use futures::StreamExt;
use kube_store::{Config, EtcdServer, EtcdStore, Member, MemoryStore, Store, StoreExt, WatchRequest};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use test_support::require_programs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::instrumented_store::{self, InstrumentedStore};
use crate::real_etcd::scratch;

/// Sends an HTTP GET, and returns the status line and the body.
pub(crate) async fn get(address: &str, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.0\r\nHost: test\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap().to_owned(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn http_serves_health_version_and_metrics() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let store = Arc::new(MemoryStore::new());
    store.put("a", "1").await.unwrap();
    tokio::spawn(EtcdServer::new(store, Member::default()).serve(listener, CancellationToken::new()));
    for (path, status, body) in [
        ("/health", "200 OK", "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/livez", "200 OK", "ok\n"),
        (
            "/readyz?verbose",
            "200 OK",
            "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n",
        ),
        (
            "/readyz?verbose&exclude=data_corruption&exclude=linearizable_read",
            "200 OK",
            "[+]serializable_read ok\n[+]non_learner ok\nok\n",
        ),
        ("/readyz/linearizable_read?verbose", "200 OK", "[+]linearizable_read ok\nok\n"),
        ("/livez/serializable_read", "200 OK", "ok\n"),
        ("/livez/linearizable_read", "404 Not Found", "404 page not found\n"),
        ("/version", "200 OK", "{\"etcdserver\":\"3.5.21\",\"etcdcluster\":\"3.5.0\"}"),
        ("/other", "404 Not Found", "404 page not found\n"),
    ] {
        assert_eq!(get(&address, path).await, (format!("HTTP/1.0 {status}"), body.to_owned()), "{path}");
    }
    let (_, metrics) = get(&address, "/metrics").await;
    for line in [
        "etcd_server_has_leader 1",
        "etcd_debugging_mvcc_keys_total 1",
        "etcd_debugging_mvcc_current_revision 2",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} in {metrics}");
    }
}

/// Load balancers and Kubernetes probes use the gRPC health service.
#[tokio::test(flavor = "multi_thread")]
async fn grpc_health_check_reports_serving() {
    let channel = crate::users::serve(EtcdServer::new(Arc::new(MemoryStore::new()), Member::default())).await;
    let mut health = tonic_health::pb::health_client::HealthClient::new(channel);
    let mut check = async |service: &str| {
        let request = tonic_health::pb::HealthCheckRequest { service: service.into() };
        health.check(request).await.map(|answer| answer.into_inner().status()).map_err(|status| status.code())
    };
    assert_eq!(check("").await, Ok(tonic_health::pb::health_check_response::ServingStatus::Serving));
    assert_eq!(check("other").await, Err(tonic::Code::NotFound));
}

/// After a server has stopped, its data directory must be free to open again.
#[tokio::test(flavor = "multi_thread")]
async fn shutdown_releases_all_store_references() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let store = Arc::new(MemoryStore::new());
    let stop = CancellationToken::new();
    let server = EtcdServer::new(store.clone(), Member::default());
    let serving = tokio::spawn(server.serve(listener, stop.clone()));
    let _silent = TcpStream::connect(&address).await.unwrap();
    let mut idle = TcpStream::connect(&address).await.unwrap();
    idle.write_all(b"GET /health HTTP/1.1\r\nHost: test\r\n\r\n").await.unwrap();
    idle.read_u8().await.unwrap();
    let client = EtcdStore::connect(&format!("http://{address}")).await.unwrap();
    let _watch = client.watch(WatchRequest::key("a")).await.unwrap();
    stop.cancel();
    serving.await.unwrap().unwrap();
    assert_eq!(Arc::strong_count(&store), 1);
}

/// kubeadm's liveness probe must not kill a server that is merely out of space.
#[tokio::test(flavor = "multi_thread")]
async fn health_probe_can_exclude_nospace_alarm() {
    let store = Arc::new(
        MemoryStore::with_config(Config { quota_bytes: 500, quota_reserve_bytes: 0, ..Config::default() })
            .unwrap(),
    );
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(EtcdServer::new(store, Member::default()).serve(listener, CancellationToken::new()));
    let client = EtcdStore::connect(format!("http://{address}")).await.unwrap();
    client.put("a", "1").await.unwrap();
    assert!(client.put("a", "1").await.is_err(), "it is full");
    let full = "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}";
    assert_eq!(
        get(&address, "/health").await,
        ("HTTP/1.0 503 Service Unavailable".to_owned(), full.to_owned())
    );
    assert_eq!(get(&address, "/health?exclude=CORRUPT").await.1, full);
    for path in ["/health?exclude=NOSPACE&serializable=true", "/livez", "/readyz"] {
        assert_eq!(get(&address, path).await.0, "HTTP/1.0 200 OK", "{path}");
    }
}

/// Rust's escapes for an apostrophe and for other scripts are not JSON's.
#[tokio::test]
async fn health_reason_with_quotes_is_valid_json() {
    let read_failure = Some(r#"can't read "é""#.to_owned());
    let store = InstrumentedStore { read_failure, ..InstrumentedStore::default() };
    let address = instrumented_store::serve(Arc::new(store)).await;

    let expected = r#"{"health":"false","reason":"RANGE ERROR:store is unavailable: can't read \"é\""}"#;
    assert_eq!(get(&address, "/health").await.1, expected);
}

/// A test CA and a certificate that it issued for 127.0.0.1.
pub(crate) struct TlsIdentity {
    pub(crate) ca_pem: String,
    pub(crate) certificate: String,
    pub(crate) key: KeyPair,
    root: rustls::pki_types::CertificateDer<'static>,
    chain: rustls::pki_types::CertificateDer<'static>,
}

pub(crate) fn identity() -> TlsIdentity {
    identity_with_name("anybody")
}

/// Creates a CA and a certificate with the common name `name`.
pub(crate) fn identity_with_name(name: &str) -> TlsIdentity {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let authority = params.self_signed(&key).unwrap();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let mut leaf = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    leaf.distinguished_name = DistinguishedName::new();
    leaf.distinguished_name.push(DnType::CommonName, name);
    let leaf = leaf.signed_by(&key, &issuer).unwrap();
    TlsIdentity {
        ca_pem: authority.pem(),
        certificate: leaf.pem(),
        key,
        root: authority.der().clone(),
        chain: leaf.der().clone(),
    }
}

/// Builds a TLS server configuration that presents the certificate of `server` and trusts the CA of `clients`.
pub(crate) fn config(server: &TlsIdentity, clients: &TlsIdentity) -> Arc<ServerConfig> {
    let provider = Arc::new(kube_shared_transport::crypto_provider());
    let mut roots = RootCertStore::empty();
    roots.add(clients.root.clone()).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
    let key = PrivateKeyDer::try_from(server.key.serialize_der()).unwrap();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![server.chain.clone()], key)
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config)
}

#[tokio::test(flavor = "multi_thread")]
async fn mtls_verifies_clients_and_reloads_server_certificate() {
    if !require_programs(&["etcdctl"]) {
        return;
    }
    let first = identity();
    let second = identity();
    let client = identity();
    let untrusted = identity();
    let dir = scratch();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let old = file("old.pem", &first.ca_pem);
    let new = file("new.pem", &second.ca_pem);
    let pair = |name: &str, owner: &TlsIdentity| {
        [
            file(&format!("{name}.crt"), &owner.certificate),
            file(&format!("{name}.key"), &owner.key.serialize_pem()),
        ]
    };
    let known = pair("known", &client);
    let unknown = pair("unknown", &untrusted);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    let (sender, tls) = watch::channel(config(&first, &client));
    let server = EtcdServer::new(Arc::new(MemoryStore::new()), Member::default());
    tokio::spawn(server.serve_tls(listener, tls, CancellationToken::new()));
    // etcdctl retries a rejected handshake until its timeout, so use a short timeout only for puts that must fail.
    let put = async |authority: &str, pair: Option<&[String; 2]>, timeout: &str| {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(["--endpoints", &endpoint, "--cacert", authority]);
        command.args(["--command-timeout", timeout, "--dial-timeout", timeout]);
        if let Some([certificate, key]) = pair {
            command.args(["--cert", certificate, "--key", key]);
        }
        command.args(["put", "a", "1"]).output().await.map(|output| output.status.success())
    };
    assert!(put(&old, Some(&known), "60s").await.unwrap());
    assert!(!put(&old, None, "2s").await.unwrap(), "without a certificate");
    assert!(!put(&old, Some(&unknown), "2s").await.unwrap(), "with one of another authority");
    assert!(!put(&new, Some(&known), "2s").await.unwrap(), "to a server of another authority");
    sender.send_replace(config(&second, &client));
    assert!(put(&new, Some(&known), "60s").await.unwrap(), "after the certificate was replaced");
    assert!(!put(&old, Some(&known), "2s").await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn open_watch_does_not_block_shutdown() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let store = Arc::new(MemoryStore::new());
    let shutdown = CancellationToken::new();
    let serving = tokio::spawn(EtcdServer::new(store, Member::default()).serve(listener, shutdown.clone()));
    let client = EtcdStore::connect(endpoint).await.unwrap();
    let mut watch = client.watch(WatchRequest::prefix("")).await.unwrap();
    shutdown.cancel();
    assert!(!matches!(watch.next().await, Some(Ok(_))));
    serving.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_listener_serves_http_but_not_grpc() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = EtcdServer::new(Arc::new(MemoryStore::new()), Member::default());
    let shutdown = CancellationToken::new();
    let serving = tokio::spawn(server.serve_pages(listener, None, shutdown.clone()));
    assert_eq!(get(&address, "/health").await.1, "{\"health\":\"true\",\"reason\":\"\"}");
    assert!(get(&address, "/metrics").await.1.contains("etcd_server_has_leader 1\n"));
    let client = EtcdStore::connect(format!("http://{address}")).await.unwrap();
    assert!(client.put("a", "1").await.is_err(), "keys are not served there");
    drop(client);
    shutdown.cancel();
    serving.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_etcd_client_reads_each_get_requested_key() {
    let store = Arc::new(MemoryStore::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(EtcdServer::new(store.clone(), Member::default()).serve(listener, CancellationToken::new()));
    let client = EtcdStore::connect(format!("http://{address}")).await.unwrap();
    for number in 0..300 {
        store.put(format!("key-{number}"), number.to_string()).await.unwrap();
    }
    for round in 0..3 {
        let read = |number: usize| {
            let client = client.clone();
            tokio::spawn(async move { client.get(format!("key-{number}")).await })
        };
        let reads: Vec<_> = (0..310).map(read).collect();
        // Cancelled reads must not block the others.
        reads.iter().skip(round).step_by(3).for_each(tokio::task::JoinHandle::abort);
        for (number, read) in reads.into_iter().enumerate() {
            let Ok(found) = read.await else { continue };
            let expected = (number < 300).then(|| number.to_string().into());
            assert_eq!(found.unwrap().map(|found| found.value), expected, "{number}");
        }
    }
}
