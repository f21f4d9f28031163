mod limits;

use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use kube_api_pki::pki::{Identity, Pki, Subject};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::*;

type TestResult<T> = Result<T, Box<dyn std::error::Error>>;

/// Serves `service` over TLS on an ephemeral loopback port.
async fn start<S, B>(
    pki: &Pki,
    service: S,
    config: ServeConfig,
) -> (SocketAddr, CancellationToken, tokio::task::JoinHandle<()>)
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let identity = pki.server("server", "server", &["localhost"], &[]).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let shutdown = CancellationToken::new();
    let tls = tls_config(&identity, pki.ca_pem()).unwrap();
    let server_task = tokio::spawn(serve(listener, tls, service, config, shutdown.clone()));
    (address, shutdown, server_task)
}

/// Responds with the client certificate's common name, or `anonymous`.
async fn respond_with_client_name(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let certificate = request.extensions().get::<ClientCertificate>();
    let name = certificate.map_or("anonymous", |c| &c.common_name).to_owned();
    Ok(Response::new(Full::from(name)))
}

/// Opens a TLS connection that offers a single ALPN protocol.
async fn connect(
    address: SocketAddr,
    ca_pem: &str,
    client: Option<&Identity>,
    protocol: &[u8],
) -> TestResult<TlsStream<TcpStream>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca_pem.as_bytes())?)?;
    let provider = Arc::new(kube_shared_transport::crypto_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let mut config = match client {
        Some(identity) => builder.with_client_auth_cert(
            vec![CertificateDer::from_pem_slice(identity.cert_pem.as_bytes())?],
            PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())?,
        )?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    Ok(connector.connect(ServerName::try_from("localhost")?, TcpStream::connect(address).await?).await?)
}

async fn get(address: SocketAddr, ca_pem: &str, client: Option<&Identity>) -> TestResult<String> {
    let stream = connect(address, ca_pem, client, b"http/1.1").await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let response =
        sender.send_request(Request::get("/").header("host", "localhost").body(String::new())?).await?;
    Ok(String::from_utf8(response.into_body().collect().await?.to_bytes().to_vec())?)
}

fn pki(dir: &std::path::Path) -> Pki {
    // Use the real time, because TLS validates certificates against the system clock.
    Pki::open(dir, jiff::Timestamp::now()).unwrap()
}

#[tokio::test]
async fn client_certificate_from_trusted_ca_identifies_user() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let (pki, other) = (pki(dir.path()), pki(other.path()));
    let (address, shutdown, server_task) =
        start(&pki, tower::service_fn(respond_with_client_name), ServeConfig::default()).await;
    let alice = pki.client("alice", &Subject::new("alice").organization("people")).unwrap();
    assert_eq!(get(address, pki.ca_pem(), Some(&alice)).await.unwrap(), "alice");
    assert_eq!(get(address, pki.ca_pem(), None).await.unwrap(), "anonymous");
    let mallory = other.client("alice", &Subject::new("alice").organization("people")).unwrap();
    assert_eq!(get(address, pki.ca_pem(), Some(&mallory)).await.unwrap(), "anonymous");
    assert!(get(address, other.ca_pem(), None).await.is_err(), "the server proves who it is");
    shutdown.cancel();
    server_task.await.unwrap();
    assert!(TcpStream::connect(address).await.is_err(), "nobody listens after the shutdown");
}
#[test]
fn tls_config_rejects_mismatched_key_and_invalid_pem() {
    let dir = tempfile::tempdir().unwrap();
    let pki = pki(dir.path());
    let one = pki.server("one", "one", &["localhost"], &[]).unwrap();
    let two = pki.server("two", "two", &["localhost"], &[]).unwrap();
    let mismatched = Identity { cert_pem: one.cert_pem, key_pem: two.key_pem };
    assert!(matches!(tls_config(&mismatched, pki.ca_pem()), Err(TlsError::Mismatch(_))));
    assert!(matches!(tls_config(&invalid_identity("x"), pki.ca_pem()), Err(TlsError::Pem { .. })));
}

fn invalid_identity(text: &str) -> Identity {
    Identity { cert_pem: text.into(), key_pem: text.into() }
}

#[tokio::test]
async fn untrusted_client_certificate_fails_handshake_with_plain_acceptor_or_resumption() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let (pki, mallory) = (pki(dir.path()), pki(other.path()).client("m", &Subject::new("m")).unwrap());
    let tls = tls_config(&pki.server("s", "s", &["localhost"], &[]).unwrap(), pki.ca_pem()).unwrap();
    let mut resuming = rustls::ServerConfig::clone(&tls);
    resuming.session_storage = rustls::server::ServerSessionMemoryCache::new(8);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = || connect(listener.local_addr().unwrap(), pki.ca_pem(), Some(&mallory), b"h2");
    let next = async || listener.accept().await.unwrap().0;
    let own_server = async { tokio_rustls::TlsAcceptor::from(tls).accept(next().await).await };
    assert!(tokio::join!(own_server, client()).0.is_err());
    assert!(
        tokio::join!(async { client_auth::accept(resuming.into(), next().await).await }, client()).0.is_err()
    );
}
