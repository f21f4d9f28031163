//! The trust store, and the verification of a peer's certificate chain against it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::asn1_rs::FromDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use crate::ecdsa::algorithms;
use crate::leaf::LeafCertificate;

/// Whether the peer that presents a certificate is the TLS client or the server.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TlsPeerSide {
    Client,
    Server,
}

#[derive(Debug, Default)]
pub(crate) struct TrustStore {
    /// All trusted certificates. Each is also accepted directly as a peer's leaf certificate.
    certificates: Vec<CertificateDer<'static>>,
    /// The trusted certificates that may sign others, with their validity periods. webpki checks neither
    /// property of a trust anchor.
    issuers: Vec<(TrustAnchor<'static>, RangeInclusive<i64>)>,
    pub(crate) subjects: Vec<DistinguishedName>,
}

impl TrustStore {
    /// Creates a trust store. Certificates that cannot be parsed are skipped.
    pub(crate) fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut trust = Self::default();
        for der in certificates {
            let Ok((_, parsed)) = X509Certificate::from_der(&der) else { continue };
            trust.subjects.push(parsed.subject().as_raw().to_vec().into());
            let anchor = webpki::anchor_from_trusted_cert(&der).ok().filter(|_| may_sign(&parsed));
            trust.issuers.extend(anchor.map(|anchor| (anchor.to_owned(), validity(&parsed))));
            trust.certificates.push(der);
        }
        trust
    }

    /// Verifies a peer's certificate chain, except for the host name.
    pub(crate) fn verify<'c>(
        &self,
        (der, intermediates): (&'c CertificateDer<'_>, &[CertificateDer<'_>]),
        peer: TlsPeerSide,
        now: UnixTime,
    ) -> Result<LeafCertificate<'c>, CertificateError> {
        let leaf = LeafCertificate::parse(der)?;
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let parsed = EndEntityCert::try_from(&leaf.der).map_err(to_certificate_error)?;
        check_validity_and_usage(&leaf.original, peer, seconds)?;
        if !self.certificates.iter().any(|trusted| trusted == der) {
            let valid = self.issuers.iter().filter(|(_, validity)| validity.contains(&seconds));
            let anchors: Vec<_> = valid.map(|(anchor, _)| borrow_anchor(anchor)).collect();
            let restoring = leaf.algorithms(algorithms().all);
            let all: Vec<_> =
                restoring.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
            // webpki does not check the key usage of intermediate certificates.
            let signs = |der: &&CertificateDer<'_>| {
                X509Certificate::from_der(der).is_ok_and(|(_, one)| may_sign(&one))
            };
            let intermediates: Vec<_> =
                intermediates.iter().filter(signs).map(|der| der.as_ref().into()).collect();
            parsed
                .verify_for_usage(&all, &anchors, &intermediates, now, peer, None, None)
                .map_err(to_certificate_error)?;
        }
        Ok(leaf)
    }
}

impl webpki::ExtendedKeyUsageValidator for TlsPeerSide {
    /// Checks the extended key usage. Unlike webpki, this accepts `anyExtendedKeyUsage`.
    fn validate(&self, purposes: webpki::KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        const ANY: &[usize] = &[2, 5, 29, 37, 0];
        let required = match self {
            Self::Client => KeyUsage::CLIENT_AUTH_REPR,
            Self::Server => KeyUsage::SERVER_AUTH_REPR,
        };
        let purposes: Vec<_> =
            purposes.map(|id| id.map(|id| id.to_decoded_oid())).collect::<Result<_, _>>()?;
        let is_allowed = purposes.is_empty() || purposes.iter().any(|id| id == required || id == ANY);
        if is_allowed { Ok(()) } else { Err(webpki::Error::EmptyEkuExtension) }
    }
}

fn borrow_anchor<'a>(anchor: &'a TrustAnchor<'_>) -> TrustAnchor<'a> {
    TrustAnchor {
        subject: anchor.subject.as_ref().into(),
        subject_public_key_info: anchor.subject_public_key_info.as_ref().into(),
        name_constraints: anchor.name_constraints.as_deref().map(Into::into),
    }
}

fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    let has_usage =
        certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    has_usage && (certificate.is_ca() || certificate.version() == X509Version::V1)
}

fn validity(certificate: &X509Certificate<'_>) -> RangeInclusive<i64> {
    certificate.validity().not_before.timestamp()..=certificate.validity().not_after.timestamp()
}

/// Checks a certificate's validity period and extended key usage.
fn check_validity_and_usage(
    certificate: &X509Certificate<'_>,
    peer: TlsPeerSide,
    now: i64,
) -> Result<(), CertificateError> {
    let usage = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    let is_allowed = usage.is_none_or(|usage| match peer {
        TlsPeerSide::Client => usage.value.any || usage.value.client_auth,
        TlsPeerSide::Server => usage.value.any || usage.value.server_auth,
    });
    match validity(certificate) {
        validity if now < *validity.start() => Err(CertificateError::NotValidYet),
        validity if now > *validity.end() => Err(CertificateError::Expired),
        _ if !is_allowed => Err(CertificateError::InvalidPurpose),
        _ => Ok(()),
    }
}

/// Converts a webpki error to a rustls error, because rustls' own conversion is private.
fn to_certificate_error(error: webpki::Error) -> CertificateError {
    use webpki::Error as Found;
    match error {
        Found::BadDer | Found::BadDerTime | Found::TrailingData(_) => CertificateError::BadEncoding,
        Found::CertExpired { .. } => CertificateError::Expired,
        Found::CertNotValidYet { .. } => CertificateError::NotValidYet,
        Found::UnknownIssuer => CertificateError::UnknownIssuer,
        Found::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Found::EmptyEkuExtension => CertificateError::InvalidPurpose,
        Found::UnsupportedSignatureAlgorithmContext(context) => {
            CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: context.signature_algorithm_id,
                supported_algorithms: context.supported_algorithms,
            }
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
