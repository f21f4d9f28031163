//! Connections to registries.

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
use kube_api_dial::{Proxies, Stream, Verifier};
use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::sync::OnceCell;

use super::config::Tls;

/// How long a server on this machine may take to show that it speaks TLS.
const PROBE: Duration = Duration::from_secs(5);

/// Whom connections trust beside the system's CAs, and as whom they come.
#[derive(Debug, Clone, Default)]
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    identity: Option<Arc<CertifiedKey>>,
    is_insecure: bool,
}

impl Trust {
    /// Reads the files, whose paths are relative to `folder`. Blocks.
    pub(super) fn read(tls: &Tls, folder: &Path) -> Result<Self, String> {
        let path = |file: &Option<PathBuf>| {
            file.as_ref().filter(|file| **file != Path::new("")).map(|file| folder.join(file))
        };
        let identity = match (path(&tls.cert_file), path(&tls.key_file)) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some(Arc::new(identity(&certificate, &key)?)),
            _ => return Err("cert_file and key_file go together".to_owned()),
        };
        let certificates =
            path(&tls.ca_file).map(|file| certificates(&file)).transpose()?.unwrap_or_default();
        Ok(Self { certificates, identity, is_insecure: tls.insecure_skip_verify })
    }

    fn configuration(self) -> io::Result<Arc<ClientConfig>> {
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

fn pem(path: &Path) -> Result<Vec<u8>, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(kube_api_compat::text::to_utf8(bytes))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Option<Vec<_>> = CertificateDer::pem_slice_iter(&pem(path)?).map(Result::ok).collect();
    found.filter(|found| !found.is_empty()).ok_or_else(|| format!("{}: no PEM certificate", path.display()))
}

fn identity(certificate: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let parsed = PrivateKeyDer::from_pem_slice(&pem(key)?)
        .map_err(|_| format!("{}: no unencrypted PEM key", key.display()))?;
    let bad = |error: rustls::Error| format!("{} with {}: {error}", certificate.display(), key.display());
    let signer = rustls::crypto::ring::sign::any_supported_type(&parsed).map_err(bad)?;
    let identity = CertifiedKey::new(certificates(certificate)?, signer);
    match identity.keys_match() {
        Err(error @ rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)) => {
            Err(bad(error))
        }
        // `openssl x509 -req` makes version 1 certificates, which rustls cannot read and servers take.
        _ => Ok(identity),
    }
}

/// Makes connections, with TLS for `https`.
#[derive(Debug, Clone)]
pub(super) struct Connector {
    trust: Trust,
    proxies: Proxies,
    /// Made when it is needed first, since the system's CAs are read for it.
    tls: Arc<OnceCell<Arc<ClientConfig>>>,
    timeout: Duration,
}

impl Connector {
    pub(super) fn new(trust: Trust, proxies: Proxies, timeout: Duration) -> Self {
        Self { trust, proxies, tls: Arc::default(), timeout }
    }

    /// What a request needs for a proxy that reads it.
    pub(super) fn proxy_authorization(&self, uri: &Uri) -> Option<HeaderValue> {
        let (host, port) = place(uri);
        self.proxies
            .for_http(host, port)
            .ok()??
            .authorization()
            .filter(|_| uri.scheme() == Some(&Scheme::HTTP))
    }

    async fn connect(&self, uri: &Uri) -> io::Result<Stream> {
        let (host, port) = place(uri);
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
        let configure = || async { tokio::task::spawn_blocking(|| trust.configuration()).await? };
        stream.secure(host, self.tls.get_or_try_init(configure).await?.clone()).await
    }
}

/// Whether the server at an address of this machine answers a TLS handshake, with whatever certificate or refusal.
pub(super) async fn speaks_tls(uri: &Uri, patience: Duration) -> bool {
    let (host, port) = place(uri);
    let handshake = async {
        let tls = Trust { is_insecure: true, ..Trust::default() }.configuration()?;
        Stream::connect(host, port).await?.secure(host, tls).await
    };
    let is_alert = |error: io::Error| matches!(error.downcast(), Ok(rustls::Error::AlertReceived(_)));
    tokio::time::timeout(PROBE.min(patience), handshake)
        .await
        .is_ok_and(|shaken| shaken.map_or_else(is_alert, |_| true))
}

fn place(uri: &Uri) -> (&str, u16) {
    let default = if uri.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
    (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(default))
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let me = self.clone();
        Box::pin(async move {
            let late = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
            tokio::time::timeout(me.timeout, me.connect(&uri)).await.map_err(late)?.map(TokioIo::new)
        })
    }
}
