//! The CA certificates and revocation lists of an `auth-tls-secret`.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Secret;
use kube_shared_transport::{ClientVerifier, Verifier};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use x509_parser::extensions::ParsedExtension;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::pem;

/// The most intermediate certificates that webpki follows.
const MAX_DEPTH: usize = 6;

/// Verifies the certificate chains of clients.
#[derive(Debug)]
pub(crate) struct ClientCa {
    verifier: ClientVerifier,
    /// As in OpenSSL, only self-signed certificates are trust anchors. The others must lead to one, so that they
    /// count toward the depth and can be revoked.
    roots: Vec<ChainLink>,
    intermediates: Vec<ChainLink>,
    /// The time until which each issuer's revocation list is current, in seconds since the epoch.
    crl_expiry: HashMap<Vec<u8>, i64>,
}

/// The reason why a Secret is no CA. Each message completes the sentence "Secret NAME …".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClientCaError {
    #[error("has a malformed certificate in ca.crt")]
    MalformedCertificate,
    #[error("has no PEM certificate of a root CA under the key ca.crt")]
    NoRoot,
    #[error("has a ca.crl that is not a PEM revocation list")]
    MalformedRevocationList,
}

/// The reason why a chain is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChainError {
    /// The chain does not lead to the CA within the depth.
    UnknownIssuer,
    /// A certificate is expired, revoked, malformed or not meant for clients.
    Invalid,
}

/// A certificate, with the fields that link it to its issuer.
#[derive(Debug)]
pub(super) struct ChainLink {
    pub(super) der: CertificateDer<'static>,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    key_id: Option<Vec<u8>>,
    issuer_key_id: Option<Vec<u8>>,
}

impl ClientCa {
    /// Parses the keys `ca.crt` and `ca.crl`.
    pub(crate) fn from_secret(secret: &Secret) -> Result<Self, ClientCaError> {
        let links = parse_links(secret_value(secret, "ca.crt")).ok_or(ClientCaError::MalformedCertificate)?;
        let (roots, intermediates): (Vec<_>, _) = links.into_iter().partition(|link| link.is_issuer_of(link));
        if roots.is_empty() {
            return Err(ClientCaError::NoRoot);
        }

        let malformed = ClientCaError::MalformedRevocationList;
        let crl = secret_value(secret, "ca.crl");
        let lists: Vec<CertificateRevocationListDer<'static>> = pem::parse_all(crl).ok_or(malformed)?;
        // A list in DER has no PEM block, and ignoring it would admit revoked certificates.
        if lists.is_empty() && !crl.trim_ascii().is_empty() {
            return Err(malformed);
        }
        let crl_expiry = lists.iter().map(issuer_and_expiry).collect::<Option<_>>().ok_or(malformed)?;

        let verifier = ClientVerifier::new(Verifier::new(roots.iter().map(|root| root.der.clone())));
        let verifier = verifier.with_revocation_lists(&lists).map_err(|_| malformed)?;
        Ok(Self { verifier, roots, intermediates, crl_expiry })
    }

    /// Returns the names by which a client chooses among its certificates.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = &[u8]> {
        self.roots.iter().chain(&self.intermediates).map(|link| link.subject.as_slice())
    }

    /// Verifies that `leaf` leads to a root through at most `depth` intermediate certificates.
    pub(super) fn verify(
        &self,
        leaf: &ChainLink,
        presented: &[ChainLink],
        depth: usize,
        now: UnixTime,
    ) -> Result<(), ChainError> {
        let issuers = self.select_intermediates(leaf, presented, depth);
        let intermediates: Vec<_> = issuers.iter().map(|link| link.der.as_ref().into()).collect();

        match self.verifier.verify_client_cert(&leaf.der, &intermediates, now) {
            Ok(_) if issuers.into_iter().chain([leaf]).all(|link| self.has_status(link, now)) => Ok(()),
            Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                Err(ChainError::UnknownIssuer)
            }
            _ => Err(ChainError::Invalid),
        }
    }

    /// Follows the issuers' names from `leaf`. The verifier has no limit on depth, so it gets no other candidates.
    fn select_intermediates<'c>(
        &'c self,
        leaf: &'c ChainLink,
        presented: &'c [ChainLink],
        depth: usize,
    ) -> Vec<&'c ChainLink> {
        let mut chain = Vec::new();
        let mut link = leaf;
        while chain.len() < depth.min(MAX_DEPTH) {
            if link.is_issuer_of(link) || self.roots.iter().any(|root| root.is_issuer_of(link)) {
                break;
            }
            let mut candidates = self.intermediates.iter().chain(presented);
            let Some(issuer) = candidates.find(|candidate| candidate.is_issuer_of(link)) else { break };
            chain.push(issuer);
            link = issuer;
        }
        chain
    }

    /// Whether it is known if a certificate is revoked. Once there is a list, nginx too needs a current one from
    /// each issuer.
    fn has_status(&self, link: &ChainLink, now: UnixTime) -> bool {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        self.crl_expiry.is_empty() || self.crl_expiry.get(&link.issuer).is_some_and(|expiry| now <= *expiry)
    }
}

impl ChainLink {
    pub(super) fn parse(der: CertificateDer<'static>) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(&der).ok()?;
        let mut key_id = None;
        let mut issuer_key_id = None;
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(authority) => {
                    issuer_key_id = authority.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }

        let subject = parsed.subject().as_raw().to_vec();
        let issuer = parsed.issuer().as_raw().to_vec();
        Some(Self { der, subject, issuer, key_id, issuer_key_id })
    }

    /// Compares names and key identifiers only, and so proves nothing.
    fn is_issuer_of(&self, other: &Self) -> bool {
        if let (Some(own), Some(named)) = (&self.key_id, &other.issuer_key_id)
            && own != named
        {
            return false;
        }
        self.subject == other.issuer
    }
}

fn secret_value<'s>(secret: &'s Secret, key: &str) -> &'s [u8] {
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    value.map(|value| value.0.as_slice()).unwrap_or_default()
}

fn parse_links(pem: &[u8]) -> Option<Vec<ChainLink>> {
    let certificates: Vec<CertificateDer<'static>> = pem::parse_all(pem)?;
    certificates.into_iter().map(ChainLink::parse).collect()
}

fn issuer_and_expiry(der: &CertificateRevocationListDer<'_>) -> Option<(Vec<u8>, i64)> {
    let (_, list) = parse_x509_crl(der).ok()?;
    let expiry = list.next_update().map_or(i64::MAX, |time| time.timestamp());
    Some((list.issuer().as_raw().to_vec(), expiry))
}
