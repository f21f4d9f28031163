//! Opens TCP, proxy and TLS connections to registries.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use http::{HeaderValue, Uri, uri::Scheme};
use hyper_util::rt::TokioIo;
use kube_shared_transport::{Proxies, Stream, Verifier};
use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::sync::OnceCell;

use super::config::RegistryTlsConfig;

/// The timeout for probing whether a localhost registry speaks TLS.
const TLS_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The TLS settings for a registry: CAs trusted in addition to the system's, and the client certificate.
#[derive(Debug, Clone, Default)]
pub(super) struct TlsSettings {
    certificates: Vec<CertificateDer<'static>>,
    identity: Option<Arc<CertifiedKey>>,
    is_insecure: bool,
}

impl TlsSettings {
    /// Loads the certificate and key files, resolving their paths relative to `dir`. Blocks the thread.
    pub(super) fn read(tls: &RegistryTlsConfig, dir: &Path) -> Result<Self, String> {
        let path = |file: &Option<PathBuf>| {
            file.as_ref().filter(|file| **file != Path::new("")).map(|file| dir.join(file))
        };
        let identity = match (path(&tls.cert_file), path(&tls.key_file)) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some(Arc::new(read_identity(&certificate, &key)?)),
            _ => return Err("cert_file and key_file go together".to_owned()),
        };
        let certificates =
            path(&tls.ca_file).map(|file| read_certificates(&file)).transpose()?.unwrap_or_default();
        Ok(Self { certificates, identity, is_insecure: tls.insecure_skip_verify })
    }

    fn client_config(self) -> io::Result<Arc<ClientConfig>> {
        let verifier = if self.is_insecure {
            Verifier::insecure()
        } else {
            Verifier::with_system_roots(self.certificates)
        };
        let builder = verifier.client_config().map_err(io::Error::other)?;
        Ok(Arc::new(match self.identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        }))
    }
}

fn read_pem(path: &Path) -> Result<Vec<u8>, String> {
    let text = kube_shared_base::text::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(text.into_bytes())
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Option<Vec<_>> = CertificateDer::pem_slice_iter(&read_pem(path)?).map(Result::ok).collect();
    found.filter(|found| !found.is_empty()).ok_or_else(|| format!("{}: no PEM certificate", path.display()))
}

fn read_identity(certificate: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let parsed = PrivateKeyDer::from_pem_slice(&read_pem(key)?)
        .map_err(|_| format!("{}: no unencrypted PEM key", key.display()))?;
    let bad = |error: rustls::Error| format!("{} with {}: {error}", certificate.display(), key.display());
    let signer =
        kube_shared_transport::crypto_provider().key_provider.load_private_key(parsed).map_err(bad)?;
    let identity = CertifiedKey::new(read_certificates(certificate)?, signer);
    match identity.keys_match() {
        Err(error @ rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)) => {
            Err(bad(error))
        }
        // `openssl x509 -req` creates X.509 v1 certificates, which rustls cannot parse but servers accept.
        _ => Ok(identity),
    }
}

/// An HTTP connector that uses TLS for `https` URIs.
#[derive(Debug, Clone)]
pub(super) struct RegistryConnector {
    trust: TlsSettings,
    proxies: Proxies,
    /// The TLS client config, built lazily because it loads the system CAs.
    tls: Arc<OnceCell<Arc<ClientConfig>>>,
    timeout: Duration,
}

impl RegistryConnector {
    pub(super) fn new(trust: TlsSettings, proxies: Proxies, timeout: Duration) -> Self {
        Self { trust, proxies, tls: Arc::default(), timeout }
    }

    /// Returns the `Proxy-Authorization` header for a plain HTTP request that goes through a proxy.
    pub(super) fn proxy_authorization(&self, uri: &Uri) -> Option<HeaderValue> {
        let (host, port) = host_and_port(uri);
        self.proxies
            .for_http(host, port)
            .ok()??
            .authorization()
            .filter(|_| uri.scheme() == Some(&Scheme::HTTP))
    }

    async fn connect(&self, uri: &Uri) -> io::Result<Stream> {
        let (host, port) = host_and_port(uri);
        if uri.scheme() != Some(&Scheme::HTTPS) {
            return match self.proxies.for_http(host, port)? {
                Some(proxy) => proxy.forward(host, port).await,
                None => Stream::connect(host, port).await,
            };
        }
        let stream = match self.proxies.for_https(host, port)? {
            Some(proxy) => proxy.tunnel(host, port).await?,
            None => Stream::connect(host, port).await?,
        };
        let trust = self.trust.clone();
        let configure = || async { tokio::task::spawn_blocking(|| trust.client_config()).await? };
        stream.secure(host, self.tls.get_or_try_init(configure).await?.clone()).await
    }
}

/// Returns whether a localhost server responds to a TLS handshake, with any certificate or an alert.
pub(super) async fn speaks_tls(uri: &Uri, timeout: Duration) -> bool {
    let (host, port) = host_and_port(uri);
    let handshake = async {
        let tls = TlsSettings { is_insecure: true, ..TlsSettings::default() }.client_config()?;
        Stream::connect(host, port).await?.secure(host, tls).await
    };
    let is_alert = |error: io::Error| {
        error.kind() == io::ErrorKind::Unsupported
            || matches!(error.downcast(), Ok(rustls::Error::AlertReceived(_)))
    };
    tokio::time::timeout(TLS_PROBE_TIMEOUT.min(timeout), handshake)
        .await
        .is_ok_and(|result| result.map_or_else(is_alert, |_| true))
}

fn host_and_port(uri: &Uri) -> (&str, u16) {
    let default = if uri.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
    (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(default))
}

impl tower::Service<Uri> for RegistryConnector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
            tokio::time::timeout(connector.timeout, connector.connect(&uri))
                .await
                .map_err(timed_out)?
                .map(TokioIo::new)
        })
    }
}
