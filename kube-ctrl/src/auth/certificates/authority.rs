//! The CA that signs approved CSRs.

mod der;

use super::request::{ParseCsrError, ParsedCsr, ValidationError};
use crate::error::{Error, Result};
use der::{certificate_pem, elements, pkcs1_to_pkcs8, sequence};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as Csr;
use rcgen::{
    CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SerialNumber, SigningKey, SubjectPublicKeyInfo,
};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use x509_parser::prelude::{FromDer, X509Certificate};

/// How far `notBefore` is backdated, to tolerate clock skew.
const BACKDATE: SignedDuration = SignedDuration::from_mins(5);
/// For lifetimes of at least this duration, `notAfter` is also moved back by `BACKDATE`.
const SHORT_LIFETIME: SignedDuration = SignedDuration::from_hours(8);
const MIN_LIFETIME: SignedDuration = SignedDuration::from_mins(10);
const YEAR: SignedDuration = SignedDuration::from_hours(365 * 24);
/// The OID of the subject alternative name extension, `id-ce-subjectAltName`.
const SUBJECT_ALT_NAME_OID: [u64; 4] = [2, 5, 29, 17];
/// The positions of two fields in a `TBSCertificate` (RFC 5280, section 4.1).
const ISSUER_FIELD: usize = 3;
const SUBJECT_FIELD: usize = 5;

/// A certificate authority (CA) with its private key. Cheap to clone; the key is never logged.
///
/// # Example
/// ```
/// use std::time::Duration;
/// use kube_ctrl::{Config, ControllerManager, certificates::Authority};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let store = std::sync::Arc::new(kube_store::MemoryStore::new());
/// # let server = kube_api::ApiServer::builder(store).build().await?;
/// # let client = kube::Client::new(server.as_user(kube_api::User::admin()), "default");
/// # let ca = rcgen::generate_simple_self_signed(["ca".to_owned()])?;
/// # let cert_pem = ca.cert.pem();
/// # let key_pem = ca.signing_key.serialize_pem();
/// let authority = Authority::new(&cert_pem, &key_pem)?.for_at_most(Duration::from_secs(24 * 3600));
/// let manager = ControllerManager::new(client, Config::default());
/// assert!(manager.signing_for("kubernetes.io/kubelet-serving", authority).is_ok());
/// # Ok(())
/// # }
/// ```
#[doc(alias("CA", "CertificateAuthority"))]
#[derive(Clone)]
pub struct Authority {
    inner: Arc<CaSigningMaterial>,
    max_lifetime: SignedDuration,
}

struct CaSigningMaterial {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's subject as raw DER, exactly as encoded in its certificate.
    subject: Vec<u8>,
    not_after: Timestamp,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("ends", &self.inner.not_after).finish_non_exhaustive()
    }
}

impl Authority {
    /// Loads a CA from its certificate and private key, both PEM. The key is PKCS#8, or PKCS#1 for RSA.
    ///
    /// # Errors
    /// [`Error::Config`] if the certificate or the key is invalid.
    pub fn new(cert_pem: &str, key_pem: &str) -> Result<Self> {
        let invalid = || Error::Config("invalid signing CA certificate or private key");
        let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes()).map_err(|_| invalid())?;
        let (_, cert) = X509Certificate::from_der(&pem.contents).map_err(|_| invalid())?;

        let key = match x509_parser::pem::parse_x509_pem(key_pem.as_bytes()) {
            // The CA key is in PKCS#1 format, as written by kubeadm and openssl.
            Ok((_, pem)) if pem.label == "RSA PRIVATE KEY" => {
                KeyPair::try_from(pkcs1_to_pkcs8(&pem.contents))
            }
            _ => KeyPair::from_pem(key_pem),
        };
        let key = key.map_err(|_| invalid())?;

        let not_after =
            Timestamp::from_second(cert.validity().not_after.timestamp()).unwrap_or(Timestamp::MAX);
        let subject = cert.subject().as_raw().to_vec();
        let issuer = Issuer::from_ca_cert_pem(cert_pem, key).map_err(|_| invalid())?;
        Ok(Self { inner: Arc::new(CaSigningMaterial { issuer, subject, not_after }), max_lifetime: YEAR })
    }

    /// Sets the maximum validity of signed certificates. Default: one year.
    #[doc(alias = "cluster-signing-duration")]
    #[must_use]
    pub fn for_at_most(self, max_lifetime: Duration) -> Self {
        Self { max_lifetime: SignedDuration::try_from(max_lifetime).unwrap_or(SignedDuration::MAX), ..self }
    }

    /// Validates and signs a CSR, and returns the PEM certificate.
    pub(super) fn sign_csr(&self, csr: &Csr, now: Timestamp) -> Result<String, SignCsrError> {
        let request = ParsedCsr::parse(&csr.spec.request.0)?;
        let usages = csr.spec.usages.as_deref().unwrap_or_default();
        request.validate(&csr.spec.signer_name, usages)?;
        if now >= self.inner.not_after {
            return Err(SignCsrError::ExpiredAuthority { not_after: self.inner.not_after });
        }

        let not_before = now.checked_sub(BACKDATE).unwrap_or(now);
        let not_after = now.checked_add(self.lifetime(csr)).unwrap_or(Timestamp::MAX);
        // A certificate must not outlive its CA.
        let not_after = not_after.min(self.inner.not_after);

        let mut params = certificate_params(&request, usages, not_before, not_after);
        params.serial_number = Some(serial_number(csr));
        self.sign(&request, &params)
    }

    /// Returns how long from now the certificate for a CSR is valid.
    fn lifetime(&self, csr: &Csr) -> SignedDuration {
        let mut lifetime = self.max_lifetime;
        if let Some(seconds) = csr.spec.expiration_seconds {
            let requested = SignedDuration::from_secs(seconds.into());
            lifetime = requested.max(MIN_LIFETIME).min(self.max_lifetime);
        }

        if lifetime < SHORT_LIFETIME { lifetime } else { lifetime - BACKDATE }
    }

    /// Signs a certificate with the CSR's raw subject spliced in, because `rcgen` would keep only one of
    /// several organizations.
    fn sign(&self, request: &ParsedCsr, params: &CertificateParams) -> Result<String, SignCsrError> {
        let key = SubjectPublicKeyInfo::from_der(&request.public_key)?;
        let certificate = params.signed_by(&key, &self.inner.issuer)?;
        let outer = elements(certificate.der()).ok_or(SignCsrError::UnexpectedDer)?;
        let [body, algorithm, _] = outer[..] else { return Err(SignCsrError::UnexpectedDer) };

        let mut fields = elements(body).ok_or(SignCsrError::UnexpectedDer)?;
        *fields.get_mut(ISSUER_FIELD).ok_or(SignCsrError::UnexpectedDer)? = &self.inner.subject;
        *fields.get_mut(SUBJECT_FIELD).ok_or(SignCsrError::UnexpectedDer)? = &request.subject;

        // The body has changed, so the signature from `rcgen` is replaced.
        let body = sequence(&fields);
        let signature = self.inner.issuer.key().sign(&body)?;
        Ok(certificate_pem(&body, algorithm, &signature))
    }
}

/// A CSR cannot be signed. The text is the message of its `Failed` condition.
#[derive(Debug, thiserror::Error)]
pub(super) enum SignCsrError {
    #[error("unable to parse the CSR")]
    Parse(#[from] ParseCsrError),
    #[error(transparent)]
    Invalid(#[from] ValidationError),
    #[error("refusing to sign a certificate that expired in the past: NotAfter={not_after}")]
    ExpiredAuthority { not_after: Timestamp },
    #[error("unable to sign a certificate for this key")]
    Signing(#[from] rcgen::Error),
    /// The certificate from `rcgen` lacks the fields that the names are spliced into.
    #[error("unable to sign a certificate for this key")]
    UnexpectedDer,
}

/// Derives the serial number from the CSR's UID, which is unique because each CSR is signed only once.
fn serial_number(csr: &Csr) -> SerialNumber {
    let uid = csr.metadata.uid.as_deref().unwrap_or_default();
    let mut number = 0u128;
    for digit in uid.chars().filter_map(|character| character.to_digit(16)) {
        number = number << 4 | u128::from(digit);
    }

    // Make the serial number positive and of fixed length.
    SerialNumber::from_slice(&(number >> 2 | 1 << 126).to_be_bytes())
}

fn certificate_params(
    request: &ParsedCsr,
    usages: &[String],
    not_before: Timestamp,
    not_after: Timestamp,
) -> CertificateParams {
    let mut params = CertificateParams::default();
    if let Ok(time) = time::OffsetDateTime::from_unix_timestamp(not_before.as_second()) {
        params.not_before = time;
    }
    if let Ok(time) = time::OffsetDateTime::from_unix_timestamp(not_after.as_second()) {
        params.not_after = time;
    }
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;

    for usage in usages {
        match usage.as_str() {
            "signing" | "digital signature" => params.key_usages.push(KeyUsagePurpose::DigitalSignature),
            "content commitment" => params.key_usages.push(KeyUsagePurpose::ContentCommitment),
            "key encipherment" => params.key_usages.push(KeyUsagePurpose::KeyEncipherment),
            "key agreement" => params.key_usages.push(KeyUsagePurpose::KeyAgreement),
            "data encipherment" => params.key_usages.push(KeyUsagePurpose::DataEncipherment),
            "client auth" => params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ClientAuth),
            "server auth" => params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ServerAuth),
            "code signing" => params.insert_extended_key_usage(ExtendedKeyUsagePurpose::CodeSigning),
            "email protection" => params.insert_extended_key_usage(ExtendedKeyUsagePurpose::EmailProtection),
            "timestamping" => params.insert_extended_key_usage(ExtendedKeyUsagePurpose::TimeStamping),
            "ocsp signing" => params.insert_extended_key_usage(ExtendedKeyUsagePurpose::OcspSigning),
            // Other key usages are ignored, so that an issued certificate can never act as a CA.
            _ => {}
        }
    }
    params.key_usages.dedup();

    if let Some(names) = &request.san_extension {
        params
            .custom_extensions
            .push(CustomExtension::from_oid_content(&SUBJECT_ALT_NAME_OID, names.clone()));
    }
    params
}
