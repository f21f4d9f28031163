//! Client certificate verification. A rejected certificate must not abort the handshake, because the client
//! may have a valid token.
//!
//! The TLS configuration may also be passed to another server that treats every peer certificate as verified.
//! The verifier therefore fails the handshake as usual, except inside [`accept`], which reports the rejection
//! to its caller.

use std::cell::Cell;
use std::sync::Arc;

use kube_shared_transport::{Verifier, accept_tls};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::net::read_ahead::ReadAhead;

tokio::task_local! {
    /// The verdict on the client certificate of the handshake that [`accept`] is driving. It cannot be a parameter:
    /// all connections share the verifier in the `ServerConfig`, and rustls passes it nothing that identifies one.
    static REJECTED: Cell<Option<RejectedCertificate>>;
}

/// A request extension recording that the client's certificate failed verification.
#[derive(Debug, Clone)]
pub(crate) struct RejectedCertificate(pub(crate) Error);

/// A completed TLS handshake.
pub(super) struct AcceptedTls {
    pub(super) stream: TlsStream<ReadAhead<TcpStream>>,
    /// The verification error, if the client certificate was rejected. The stream's peer certificates must then not
    /// be trusted.
    pub(super) rejected: Option<RejectedCertificate>,
}

/// Performs the server's side of a TLS handshake, which may succeed although the client certificate is rejected.
pub(super) async fn accept(config: Arc<ServerConfig>, stream: TcpStream) -> std::io::Result<AcceptedTls> {
    // If session resumption is enabled, a rejected client certificate must abort the handshake, because a
    // resumed session would restore it without verifying it again.
    let allows_resumption = config.ticketer.enabled() || config.session_storage.can_cache();
    let handshake = accept_tls(config, ReadAhead::new(stream));
    if allows_resumption {
        return Ok(AcceptedTls { stream: handshake.await?, rejected: None });
    }

    REJECTED
        .scope(Cell::new(None), async {
            let stream = handshake.await?;
            Ok(AcceptedTls { stream, rejected: REJECTED.with(Cell::take) })
        })
        .await
}

/// A verifier that requests a client certificate but does not require one.
#[derive(Debug)]
pub(super) struct OptionalClientVerifier(pub(super) Verifier);

impl ClientCertVerifier for OptionalClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Err(error) = self.0.verify_client(leaf, intermediates, now) {
            // Outside of `accept`, nobody would learn of the rejection, so the handshake must fail.
            let recorded = REJECTED.try_with(|verdict| verdict.set(Some(RejectedCertificate(error.clone()))));
            if recorded.is_err() {
                return Err(error);
            }
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
