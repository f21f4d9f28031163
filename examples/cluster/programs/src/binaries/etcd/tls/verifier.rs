//! Client and server certificate verifiers for the etcd server.

use std::sync::Arc;

use kube_cluster_compose::Failure;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme, crypto};

use super::ca_as_leaf::{CaAsLeafVerifier, ConnectionSide};

/// Implements the handshake signature methods by delegating to the verifier in the given field.
macro_rules! signatures_as {
    ($verifier:ident) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$verifier.verify_tls12_signature(message, cert, dss)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$verifier.verify_tls13_signature(message, cert, dss)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$verifier.supported_verify_schemes()
        }
    };
}

/// Accepts client certificates that are signed by a trusted CA or are one themselves, subject to an optional
/// allowlist.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) webpki: Arc<dyn ClientCertVerifier>,
    pub(super) ca_as_leaf: CaAsLeafVerifier,
    pub(super) allowed: ClientAllowlist,
}

/// Accepts server certificates that are signed by a trusted CA or are one themselves.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) webpki: Arc<WebPkiServerVerifier>,
    pub(super) ca_as_leaf: CaAsLeafVerifier,
}

/// The common names and hostnames allowed in verified client certificates.
#[derive(Debug)]
pub(super) struct ClientAllowlist {
    names: Vec<String>,
    hosts: Vec<ServerName<'static>>,
}

impl ClientAllowlist {
    /// Allows certificates with one of the common `names` or `hosts`, or all certificates if both are empty.
    pub(super) fn new(names: &[String], hosts: &[String]) -> Result<Self, Failure> {
        let hosts = hosts.iter().map(|host| ServerName::try_from(host.clone()));
        Ok(Self { names: names.to_vec(), hosts: hosts.collect::<Result<_, _>>()? })
    }

    fn allows(&self, certificate: &CertificateDer<'_>) -> bool {
        let has_name = || kube_store::common_name(certificate).is_some_and(|name| self.names.contains(&name));
        let is_for_host = || {
            let parsed = ParsedCertificate::try_from(certificate);
            parsed.is_ok_and(|parsed| self.hosts.iter().any(|host| verify_server_name(&parsed, host).is_ok()))
        };
        (self.names.is_empty() && self.hosts.is_empty()) || has_name() || is_for_host()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.ca_as_leaf.check(end_entity, now, ConnectionSide::Client) {
            Some(checked) => checked?,
            None => _ = self.webpki.verify_client_cert(end_entity, intermediates, now)?,
        }
        match self.allowed.allows(end_entity) {
            true => Ok(ClientCertVerified::assertion()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    signatures_as!(webpki);
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(checked) = self.ca_as_leaf.check(end_entity, now, ConnectionSide::Server) else {
            return self.webpki.verify_server_cert(
                end_entity,
                intermediates,
                server_name,
                ocsp_response,
                now,
            );
        };
        checked?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    signatures_as!(webpki);
}

/// Accepts any server certificate, for members with self-signed certificates. Only the handshake signature is
/// verified, not the identity.
#[derive(Debug)]
pub(super) struct InsecureServerVerifier(pub(super) Arc<CryptoProvider>);

impl ServerCertVerifier for InsecureServerVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
