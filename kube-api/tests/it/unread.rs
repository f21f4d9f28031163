//! Slow clients that request large lists and never read them, over TLS on loopback.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use kube_api::pki::{Identity, Pki, Subject};
use kube_api::serve::{ServeConfig, serve, tls_config};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::raw::admin;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const READERS: usize = 300;

/// Returns the resident memory of this process, in bytes.
fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kib = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).unwrap();
    kib.parse::<usize>().unwrap() * 1024
}

/// Builds a TLS connector that trusts a CA and presents a client certificate, if given.
pub(crate) fn connector(ca_pem: &str, client: Option<&Identity>, protocol: &[u8]) -> TlsConnector {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca_pem.as_bytes()).unwrap()).unwrap();
    let builder =
        rustls::ClientConfig::builder_with_provider(Arc::new(kube_shared_transport::crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
    let mut config = match client {
        None => builder.with_no_client_auth(),
        Some(client) => builder
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(client.cert_pem.as_bytes()).unwrap()],
                PrivateKeyDer::from_pem_slice(client.key_pem.as_bytes()).unwrap(),
            )
            .unwrap(),
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    TlsConnector::from(Arc::new(config))
}

/// Encodes the list request in HTTP/2, with flow control windows large enough for the whole response.
fn http2_list_request() -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // HPACK for `GET` and `https`, followed by the literal path and authority.
    let path =
        [&[0x82, 0x87, 0x04, u8::try_from(MAPS.len()).unwrap()], MAPS.as_bytes(), b"\x01\x09localhost"]
            .concat();
    [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[0, 4, 0x7f, 0, 0, 0]),
        frame(8, 0, 0, &[0x7f, 0, 0, 0]),
        frame(1, 5, 1, &path),
    ]
    .concat()
}

async fn start_request(
    address: SocketAddr,
    connector: &TlsConnector,
    request: &[u8],
) -> TlsStream<TcpStream> {
    let stream = TcpStream::connect(address).await.unwrap();
    let mut stream = connector.connect(ServerName::try_from("localhost").unwrap(), stream).await.unwrap();
    stream.write_all(request).await.unwrap();
    // Wait until the response has started.
    stream.read_exact(&mut [0; 256]).await.unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_list_responses_use_bounded_memory() {
    let admin = admin().await;
    // Store 5 MB in objects that are each too small to be sent without copying.
    for at in 0..1_250 {
        let data = json!({"a": "x".repeat(4000)});
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("m{at}")}, "data": data});
        admin.post(MAPS, map).await.ok();
    }
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
    let identity = pki.server("server", "server", &["localhost"], &[]).unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    let tls = tls_config(&identity, pki.ca_pem()).unwrap();
    tokio::spawn(serve(listener, tls, admin.server.clone(), ServeConfig::default(), stop.clone()));
    let _stop = stop.drop_guard();
    let client = pki.client("admin", &Subject::new("admin").organization("system:masters")).unwrap();
    let http1 = format!("GET {MAPS} HTTP/1.1\r\nhost: localhost\r\n\r\n").into_bytes();
    for (protocol, request) in [(&b"http/1.1"[..], http1), (b"h2", http2_list_request())] {
        let connector = connector(pki.ca_pem(), Some(&client), protocol);
        let before = resident_bytes();
        let mut readers = Vec::new();
        for _ in 0..READERS {
            readers.push(start_request(address, &connector, &request).await);
        }
        let grown = resident_bytes().saturating_sub(before);
        // One copy of the list response per slow client would take 1.5 GB.
        assert!(grown < 300 << 20, "{} MB for {READERS} readers", grown >> 20);
    }
}
