//! Certificate authorities, and TLS clients with their certificates.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType, IsCa,
    Issuer, KeyIdMethod, KeyPair, PKCS_ECDSA_P256_SHA256, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::client::ResolvesClientCert;
use rustls::{SignatureScheme, SupportedProtocolVersion, sign};

use super::*;

/// A certificate with its key. It is a CA's or a client's.
pub(super) struct Credential {
    params: CertificateParams,
    key: KeyPair,
    pub(super) certificate: rcgen::Certificate,
}

impl Credential {
    pub(super) fn root(name: &str) -> Self {
        Self::new(name, None, mark_as_ca)
    }

    pub(super) fn intermediate(&self, name: &str) -> Self {
        Self::new(name, Some(self), mark_as_ca)
    }

    pub(super) fn client(&self, name: &str) -> Self {
        Self::new(name, Some(self), |_| {})
    }

    pub(super) fn new(name: &str, issuer: Option<&Self>, edit: impl FnOnce(&mut CertificateParams)) -> Self {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(SerialNumber::from_slice(name.as_bytes()));
        edit(&mut params);

        let certificate = match issuer {
            Some(issuer) => params.signed_by(&key, &issuer.issuer()),
            None => params.self_signed(&key),
        };
        Self { certificate: certificate.unwrap(), params, key }
    }

    pub(super) fn pem(&self) -> String {
        self.certificate.pem()
    }

    /// Returns a revocation list that expires at the start of `year`.
    pub(super) fn crl(&self, revoked: &[&Self], year: i32) -> String {
        let entry = |revoked: &&Self| RevokedCertParams {
            serial_number: revoked.params.serial_number.clone().unwrap(),
            revocation_time: date_time_ymd(2000, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2000, 1, 1),
            next_update: date_time_ymd(year, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer()).unwrap().pem().unwrap()
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }
}

fn mark_as_ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

/// A TLS client that would resume its sessions, and records the requests for its certificate.
pub(super) struct TlsClient {
    config: Arc<ClientConfig>,
    resolver: Arc<RecordingResolver>,
}

#[derive(Debug)]
struct RecordingResolver {
    key: Option<Arc<sign::CertifiedKey>>,
    /// The number of CA names in each request.
    requests: parking_lot::Mutex<Vec<usize>>,
}

pub(super) struct Http2Connection(hyper::client::conn::http2::SendRequest<Empty<Bytes>>);

impl TlsClient {
    pub(super) fn new(chain: &[&Credential]) -> Self {
        Self::with_key(chain, chain.first().copied(), &rustls::version::TLS13)
    }

    pub(super) fn with_key(
        chain: &[&Credential],
        key_owner: Option<&Credential>,
        version: &'static SupportedProtocolVersion,
    ) -> Self {
        let provider = kube_shared_transport::crypto_provider();
        let key = key_owner.map(|owner| {
            let der = PrivatePkcs8KeyDer::from(owner.key.serialize_der());
            let chain = chain.iter().map(|it| it.certificate.der().clone()).collect();
            Arc::new(sign::CertifiedKey::new(
                chain,
                provider.key_provider.load_private_key(der.into()).unwrap(),
            ))
        });
        let resolver = Arc::new(RecordingResolver { key, requests: parking_lot::Mutex::default() });

        let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(&[version]);
        let verifier = Arc::new(kube_shared_transport::Verifier::insecure());
        let builder = builder.unwrap().dangerous().with_custom_certificate_verifier(verifier);
        Self { config: builder.with_client_cert_resolver(resolver.clone()).into(), resolver }
    }

    /// Returns the number of CA names in each certificate request since the last call.
    pub(super) fn take_requests(&self) -> Vec<usize> {
        std::mem::take(&mut self.resolver.requests.lock())
    }

    /// Sends an HTTP/1.1 request for `a.test`, unless its target names a host. The response is empty if TLS fails.
    pub(super) async fn exchange(
        &self,
        proxy: &IngressesFixture,
        server_name: &str,
        request: &str,
    ) -> String {
        let (line, headers) = request.split_once('\n').unwrap_or((request, "accept: */*"));
        let text = format!("{line} HTTP/1.1\nhost: a.test\nconnection: close\n{headers}\n\n");
        let mut response = String::new();
        let exchange = async {
            let mut stream = connect(self.config.clone(), proxy, server_name).await?;
            stream.write_all(text.replace('\n', "\r\n").as_bytes()).await?;
            stream.read_to_string(&mut response).await
        };
        _ = endpoints::with_timeout(exchange).await;
        response
    }

    pub(super) async fn connect_http2(&self, proxy: &IngressesFixture, server_name: &str) -> Http2Connection {
        let mut config = ClientConfig::clone(&self.config);
        config.alpn_protocols = vec![b"h2".to_vec()];
        let stream = endpoints::with_timeout(connect(config.into(), proxy, server_name)).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));

        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Http2Connection(sender)
    }
}

impl Http2Connection {
    pub(super) async fn status(&mut self, url: &str) -> u16 {
        let response = self.0.send_request(Request::get(url).body(Empty::new()).unwrap());
        endpoints::with_timeout(response).await.unwrap().status().as_u16()
    }
}

impl ResolvesClientCert for RecordingResolver {
    fn resolve(&self, subjects: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<sign::CertifiedKey>> {
        self.requests.lock().push(subjects.len());
        self.key.clone()
    }

    fn has_certs(&self) -> bool {
        self.key.is_some()
    }
}

async fn connect(
    config: Arc<ClientConfig>,
    proxy: &IngressesFixture,
    server_name: &str,
) -> std::io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let stream = TcpStream::connect(proxy.https).await?;
    TlsConnector::from(config).connect(server_name.to_owned().try_into().unwrap(), stream).await
}
