//! Clients' certificates. One that is not accepted must not end the handshake, since the client may have a good token.
//!
//! A configuration of ours may also be handed to a server that takes every peer certificate for verified. So the verifier refuses as
//! usual, except within [`accept`], whose caller is told the verdict.

use std::cell::Cell;
use std::sync::Arc;

use kube_api_dial::Verifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

tokio::task_local!(static REJECTED: Cell<Option<RejectedCertificate>>);

/// The client showed a certificate that is not accepted: a request extension.
#[derive(Debug, Clone)]
pub(crate) struct RejectedCertificate(pub(crate) Error);

/// A finished handshake.
pub(super) type Accepted = (TlsStream<TcpStream>, Option<RejectedCertificate>);

pub(super) async fn accept(config: Arc<ServerConfig>, stream: TcpStream) -> std::io::Result<Accepted> {
    // A resumed session brings its certificate along, and nobody verifies it again.
    let resumes = config.ticketer.enabled() || config.session_storage.can_cache();
    let handshake = TlsAcceptor::from(config).accept(stream);
    if resumes {
        return Ok((handshake.await?, None));
    }
    REJECTED.scope(Cell::new(None), async { Ok((handshake.await?, REJECTED.with(Cell::take))) }).await
}

/// Asks clients for a certificate, which they need not have.
#[derive(Debug)]
pub(super) struct Clients(pub(super) Verifier);

impl ClientCertVerifier for Clients {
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
            REJECTED
                .try_with(|verdict| verdict.set(Some(RejectedCertificate(error.clone()))))
                .map_err(|_| error)?;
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
