//! Accepts TLS connections, with P-384 as the key exchange only for clients that prefer it.
//!
//! rustls picks P-384 whenever a client supports it, whatever the order of the client or the provider. That is many
//! times slower than X25519, and takes another round trip, since few clients send a key share for it. Removing
//! the group from the provider would refuse the clients that have no other, and the provider of an existing
//! `ServerConfig` cannot be replaced. So the group declares itself unusable during the other clients' handshakes.

use std::io;
use std::sync::Arc;

use rustls::NamedGroup::{X25519, secp256r1, secp384r1};
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SupportedKxGroup};
use rustls::server::Acceptor;
use rustls::{Error, NamedGroup, ProtocolVersion, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

tokio::task_local! {
    /// Whether the running handshake avoids P-384. rustls passes a group nothing about the connection.
    static SKIPS_P384: bool;
}

/// Performs the server's side of a TLS handshake. If `config` uses [`crypto_provider`](crate::crypto_provider),
/// a client that prefers X25519 or P-256 to P-384 does not get P-384.
///
/// # Errors
/// Fails if the handshake does.
pub async fn accept_tls<S: AsyncRead + AsyncWrite + Unpin>(
    config: Arc<ServerConfig>,
    stream: S,
) -> io::Result<TlsStream<S>> {
    // Boxed so that this large future does not inflate the future of every connection.
    Box::pin(async {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let skips_p384 =
            prefers_faster_group(start.client_hello().named_groups().unwrap_or_default(), &config);
        // The scope spans the whole handshake, because rustls chooses again after a HelloRetryRequest.
        SKIPS_P384.scope(skips_p384, async { start.into_stream(config).await }).await
    })
    .await
}

/// Whether the client lists X25519 or P-256 before P-384, and the server allows that group.
fn prefers_faster_group(offered: &[NamedGroup], config: &ServerConfig) -> bool {
    let allowed = &config.crypto_provider().kx_groups;
    offered
        .iter()
        .take_while(|name| **name != secp384r1)
        .filter(|name| matches!(name, X25519 | secp256r1))
        .any(|name| allowed.iter().any(|group| group.name() == *name))
}

/// A provider's P-384 group, which [`accept_tls`] can turn off for one handshake.
#[derive(Debug)]
pub(crate) struct SkippableP384(pub(crate) &'static dyn SupportedKxGroup);

impl SupportedKxGroup for SkippableP384 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        self.0.start()
    }

    fn start_and_complete(&self, peer_pub_key: &[u8]) -> Result<CompletedKeyExchange, Error> {
        self.0.start_and_complete(peer_pub_key)
    }

    fn name(&self) -> NamedGroup {
        self.0.name()
    }

    fn fips(&self) -> bool {
        self.0.fips()
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        !SKIPS_P384.try_with(|skips| *skips).unwrap_or(false) && self.0.usable_for_version(version)
    }
}

#[cfg(test)]
mod tests {
    use rustls::crypto::CryptoProvider;
    use rustls::pki_types::PrivateKeyDer;
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConfig, HandshakeKind, RootCertStore, SupportedProtocolVersion};
    use tokio_rustls::TlsConnector;

    use super::*;

    const ALL: &[NamedGroup] = &[X25519, secp256r1, secp384r1];

    fn provider(groups: &[NamedGroup]) -> Arc<CryptoProvider> {
        let mut provider = crate::crypto_provider();
        provider.kx_groups.retain(|group| groups.contains(&group.name()));
        provider.kx_groups.sort_by_key(|group| groups.iter().position(|name| *name == group.name()));
        Arc::new(provider)
    }

    async fn negotiate(
        version: &'static SupportedProtocolVersion,
        offered: &[NamedGroup],
        allowed: &[NamedGroup],
    ) -> (NamedGroup, HandshakeKind) {
        let certified = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
        let server = ServerConfig::builder_with_provider(provider(allowed));
        let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let server = server.with_single_cert(vec![certified.cert.der().clone()], key).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certified.cert.der().clone()).unwrap();
        let client =
            ClientConfig::builder_with_provider(provider(offered)).with_protocol_versions(&[version]);
        let client = client.unwrap().with_root_certificates(roots).with_no_client_auth();
        let (near, far) = tokio::io::duplex(1 << 16);
        let connect = TlsConnector::from(Arc::new(client)).connect("a.test".try_into().unwrap(), near);
        let (_client, accepted) = tokio::try_join!(connect, accept_tls(Arc::new(server), far)).unwrap();
        let session = accepted.get_ref().1;
        (session.negotiated_key_exchange_group().unwrap().name(), session.handshake_kind().unwrap())
    }

    #[tokio::test]
    async fn tls_handshake_uses_the_group_that_the_client_prefers() {
        for version in [&TLS12, &TLS13] {
            for offered in [ALL, &[secp256r1, secp384r1], &[secp384r1, X25519], &[secp384r1]] {
                let negotiated = negotiate(version, offered, ALL).await;
                assert_eq!(negotiated, (offered[0], HandshakeKind::Full), "{version:?} {offered:?}");
            }
        }
    }

    #[tokio::test]
    async fn tls_handshake_retries_with_the_fastest_allowed_group() {
        for allowed in [&[secp256r1, secp384r1][..], &[secp384r1]] {
            let negotiated = negotiate(&TLS13, ALL, allowed).await;
            assert_eq!(negotiated, (allowed[0], HandshakeKind::FullWithHelloRetryRequest));
        }
    }
}
