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

/// The object identifier of `anyExtendedKeyUsage`.
const ANY_EXTENDED_KEY_USAGE: &[usize] = &[2, 5, 29, 37, 0];

/// Whether the peer that presents a certificate is the TLS client or the server.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TlsPeerSide {
    Client,
    Server,
}

/// The certificates that a [`Verifier`](crate::Verifier) trusts.
#[derive(Debug, Default)]
pub(crate) struct TrustStore {
    /// All trusted certificates. Each is also accepted directly as a peer's leaf certificate.
    certificates: Vec<CertificateDer<'static>>,
    /// The trusted certificates that may sign others, with their validity periods. webpki checks neither
    /// property of a trust anchor.
    issuers: Vec<Issuer>,
    pub(crate) subjects: Vec<DistinguishedName>,
}

#[derive(Debug)]
struct Issuer {
    anchor: TrustAnchor<'static>,
    /// In seconds since the Unix epoch.
    validity: RangeInclusive<i64>,
}

impl TrustStore {
    /// Creates a trust store. Certificates that cannot be parsed are skipped.
    pub(crate) fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut trust = Self::default();
        for der in certificates {
            let Ok((_, parsed)) = X509Certificate::from_der(&der) else { continue };
            trust.subjects.push(parsed.subject().as_raw().to_vec().into());

            if may_sign(&parsed)
                && let Ok(anchor) = webpki::anchor_from_trusted_cert(&der)
            {
                trust.issuers.push(Issuer { anchor: anchor.to_owned(), validity: validity(&parsed) });
            }
            trust.certificates.push(der);
        }
        trust
    }

    /// Verifies a peer's certificate chain, except for the host name.
    pub(crate) fn verify<'c>(
        &self,
        der: &'c CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        peer: TlsPeerSide,
        now: UnixTime,
    ) -> Result<LeafCertificate<'c>, CertificateError> {
        let leaf = LeafCertificate::parse(der)?;
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let end_entity = EndEntityCert::try_from(&leaf.der).map_err(to_certificate_error)?;
        check_validity_and_usage(&leaf.original, peer, seconds)?;

        // As in Go, a certificate that is trusted itself needs no issuer.
        let is_trusted = self.certificates.iter().any(|trusted| trusted == der);
        if !is_trusted {
            let anchors = self.anchors_valid_at(seconds);
            let intermediates = signing_certificates(intermediates);
            let verifiers = leaf.algorithms(algorithms().all);
            let verifiers: Vec<_> =
                verifiers.iter().map(|verifier| verifier as &dyn SignatureVerificationAlgorithm).collect();

            end_entity
                .verify_for_usage(&verifiers, &anchors, &intermediates, now, peer, None, None)
                .map_err(to_certificate_error)?;
        }
        Ok(leaf)
    }

    fn anchors_valid_at(&self, seconds: i64) -> Vec<TrustAnchor<'_>> {
        self.issuers
            .iter()
            .filter(|issuer| issuer.validity.contains(&seconds))
            .map(|issuer| borrow_anchor(&issuer.anchor))
            .collect()
    }
}

impl webpki::ExtendedKeyUsageValidator for TlsPeerSide {
    /// Checks the extended key usage. Unlike webpki, this accepts `anyExtendedKeyUsage`.
    fn validate(&self, purposes: webpki::KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let required = match self {
            Self::Client => KeyUsage::CLIENT_AUTH_REPR,
            Self::Server => KeyUsage::SERVER_AUTH_REPR,
        };
        let purposes: Vec<_> =
            purposes.map(|id| id.map(|id| id.to_decoded_oid())).collect::<Result<_, _>>()?;

        // A certificate without the extension may be used for any purpose.
        let is_allowed =
            purposes.is_empty() || purposes.iter().any(|id| id == required || id == ANY_EXTENDED_KEY_USAGE);
        if is_allowed { Ok(()) } else { Err(webpki::Error::EmptyEkuExtension) }
    }
}

/// Copies an anchor without allocating, which `clone` would do.
fn borrow_anchor<'a>(anchor: &'a TrustAnchor<'_>) -> TrustAnchor<'a> {
    TrustAnchor {
        subject: anchor.subject.as_ref().into(),
        subject_public_key_info: anchor.subject_public_key_info.as_ref().into(),
        name_constraints: anchor.name_constraints.as_deref().map(Into::into),
    }
}

/// Returns the intermediate certificates that may sign others, because webpki does not check their key usage.
fn signing_certificates<'a>(intermediates: &'a [CertificateDer<'_>]) -> Vec<CertificateDer<'a>> {
    intermediates
        .iter()
        .filter(|der| X509Certificate::from_der(der).is_ok_and(|(_, parsed)| may_sign(&parsed)))
        .map(|der| der.as_ref().into())
        .collect()
}

fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    let has_usage = match certificate.key_usage() {
        Ok(Some(usage)) => usage.value.key_cert_sign(),
        Ok(None) => true,
        Err(_) => false,
    };

    // Version 1 has no extensions, so it cannot declare itself a CA.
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

    let validity = validity(certificate);
    if now < *validity.start() {
        return Err(CertificateError::NotValidYet);
    }
    if now > *validity.end() {
        return Err(CertificateError::Expired);
    }

    let is_allowed = usage.is_none_or(|usage| match peer {
        TlsPeerSide::Client => usage.value.any || usage.value.client_auth,
        TlsPeerSide::Server => usage.value.any || usage.value.server_auth,
    });
    if !is_allowed {
        return Err(CertificateError::InvalidPurpose);
    }
    Ok(())
}

/// Converts a webpki error to a rustls error, because rustls' own conversion is private.
fn to_certificate_error(error: webpki::Error) -> CertificateError {
    use webpki::Error;

    match error {
        Error::BadDer | Error::BadDerTime | Error::TrailingData(_) => CertificateError::BadEncoding,
        Error::CertExpired { .. } => CertificateError::Expired,
        Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        Error::UnknownIssuer => CertificateError::UnknownIssuer,
        Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Error::EmptyEkuExtension => CertificateError::InvalidPurpose,
        Error::UnsupportedSignatureAlgorithmContext(context) => {
            CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: context.signature_algorithm_id,
                supported_algorithms: context.supported_algorithms,
            }
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
