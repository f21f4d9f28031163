//! Terminates TLS, with P-384 as the key exchange only for clients that prefer it.
//!
//! rustls picks P-384 whenever a client supports it, whatever the order of the client or the provider. That is many
//! times slower than X25519, and takes another round trip, since few clients send a key share for it. Removing
//! the group from the provider would refuse the clients that have no other.

use std::io;
use std::sync::Arc;

use kube_api_dial::crypto_provider;
use rustls::NamedGroup::{X25519, secp256r1, secp384r1};
use rustls::crypto::CryptoProvider;
use rustls::server::{Acceptor, ResolvesServerCert};
use rustls::{NamedGroup, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// Performs the server's side of TLS handshakes.
#[derive(Clone)]
pub(crate) struct TlsAcceptor {
    all_groups: Arc<ServerConfig>,
    /// `None` if the provider has no other group.
    without_p384: Option<Arc<ServerConfig>>,
}

impl TlsAcceptor {
    /// Creates an acceptor that offers HTTP/2 and HTTP/1.1.
    pub(crate) fn new(certificates: Arc<dyn ResolvesServerCert>) -> Result<Self, rustls::Error> {
        let mut reduced = crypto_provider();
        reduced.kx_groups.retain(|group| group.name() != secp384r1);
        let without_p384 = server_config(reduced, certificates.clone()).ok();
        Ok(Self { all_groups: server_config(crypto_provider(), certificates)?, without_p384 })
    }

    pub(crate) fn without_alpn(&self) -> Self {
        let strip = |config: &Arc<ServerConfig>| {
            let mut config = ServerConfig::clone(config);
            config.alpn_protocols.clear();
            Arc::new(config)
        };
        Self { all_groups: strip(&self.all_groups), without_p384: self.without_p384.as_ref().map(strip) }
    }

    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        // Boxed so that this large future does not inflate the future of every connection.
        Box::pin(async {
            let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
            let config = self.config_for(start.client_hello().named_groups().unwrap_or_default());
            start.into_stream(config).await
        })
        .await
    }

    fn config_for(&self, offered: &[NamedGroup]) -> Arc<ServerConfig> {
        let prefers_other = |config: &&Arc<ServerConfig>| {
            let mut preferred = offered.iter().take_while(|name| **name != secp384r1);
            let groups = &config.crypto_provider().kx_groups;
            preferred
                .any(|name| matches!(name, X25519 | secp256r1) && groups.iter().any(|it| it.name() == *name))
        };
        self.without_p384.as_ref().filter(prefers_other).unwrap_or(&self.all_groups).clone()
    }
}

fn server_config(
    provider: CryptoProvider,
    certificates: Arc<dyn ResolvesServerCert>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let builder =
        ServerConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use kube_api_dial::Verifier;
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
    use rustls::{ClientConfig, HandshakeKind};
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::certificates::{CertificateResolver, parse_certified_key};

    fn acceptor() -> TlsAcceptor {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let cert = CertificateParams::new(["a.test".to_owned()]).unwrap().self_signed(&key).unwrap();
        let certified = parse_certified_key(cert.pem().as_bytes(), key.serialize_pem().as_bytes()).unwrap();
        TlsAcceptor::new(Arc::new(CertificateResolver::new(Some(certified)))).unwrap()
    }

    fn connector(groups: &[NamedGroup]) -> TlsConnector {
        let mut provider = crypto_provider();
        provider.kx_groups.retain(|group| groups.contains(&group.name()));
        provider.kx_groups.sort_by_key(|group| groups.iter().position(|name| *name == group.name()));
        let builder = ClientConfig::builder_with_provider(Arc::new(provider));
        let builder = builder.with_safe_default_protocol_versions().unwrap().dangerous();
        let builder = builder.with_custom_certificate_verifier(Arc::new(Verifier::insecure()));
        Arc::new(builder.with_no_client_auth()).into()
    }

    #[tokio::test]
    async fn tls_handshake_uses_the_group_that_the_client_prefers() {
        let (acceptor, p256, p384) = (acceptor(), secp256r1, secp384r1);
        for groups in [&[X25519, p256, p384][..], &[p256, p384], &[p384, X25519], &[p384]] {
            let (client, server) = tokio::io::duplex(1 << 16);
            let connect = connector(groups).connect("a.test".try_into().unwrap(), client);
            let (_client, server) = tokio::try_join!(connect, acceptor.accept(server)).unwrap();
            let session = server.get_ref().1;
            assert_eq!(session.negotiated_key_exchange_group().unwrap().name(), groups[0]);
            assert_eq!(session.handshake_kind(), Some(HandshakeKind::Full), "{groups:?}");
        }
    }
}
