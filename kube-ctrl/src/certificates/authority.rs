//! Signs what was approved.

mod der;

use super::request::Request;
use crate::{Error, Result};
use der::{elements, pkcs8, sequence, signed};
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

/// Certificates begin a little early, for clocks that are behind.
const BACKDATE: SignedDuration = SignedDuration::from_mins(5);
/// Those that live longer end that much early, too.
const SHORT: SignedDuration = SignedDuration::from_hours(8);
const SHORTEST: SignedDuration = SignedDuration::from_mins(10);
const YEAR: SignedDuration = SignedDuration::from_hours(365 * 24);
/// `id-ce-subjectAltName`.
const OTHER_NAMES: [u64; 4] = [2, 5, 29, 17];

/// A certificate authority (CA) with its private key. Cheap to clone; the key is never logged.
#[doc(alias("CA", "CertificateAuthority"))]
#[derive(Clone)]
pub struct Authority {
    inner: Arc<Inner>,
    longest: SignedDuration,
}

struct Inner {
    issuer: Issuer<'static, KeyPair>,
    /// As it is written in the certificate.
    subject: Vec<u8>,
    ends: Timestamp,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("ends", &self.inner.ends).finish_non_exhaustive()
    }
}

impl Authority {
    /// Loads a CA from its certificate and private key, both PEM. The key is PKCS#8, or PKCS#1 for RSA.
    ///
    /// # Errors
    /// [`Error::Config`] if the certificate or the key is invalid.
    pub fn new(cert_pem: &str, key_pem: &str) -> Result<Self> {
        let wrong = || Error::Config("invalid signing CA certificate or private key");
        let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes()).map_err(|_| wrong())?;
        let (_, cert) = X509Certificate::from_der(&pem.contents).map_err(|_| wrong())?;
        let key = match x509_parser::pem::parse_x509_pem(key_pem.as_bytes()) {
            // As kubeadm and openssl write them.
            Ok((_, pem)) if pem.label == "RSA PRIVATE KEY" => KeyPair::try_from(pkcs8(&pem.contents)),
            _ => KeyPair::from_pem(key_pem),
        };
        let key = key.map_err(|_| wrong())?;
        let ends = Timestamp::from_second(cert.validity().not_after.timestamp()).unwrap_or(Timestamp::MAX);
        let subject = cert.subject().as_raw().to_vec();
        let issuer = Issuer::from_ca_cert_pem(cert_pem, key).map_err(|_| wrong())?;
        Ok(Self { inner: Arc::new(Inner { issuer, subject, ends }), longest: YEAR })
    }

    /// Sets the maximum validity of signed certificates. Default: one year.
    #[doc(alias = "cluster-signing-duration")]
    #[must_use]
    pub fn for_at_most(self, longest: Duration) -> Self {
        Self { longest: SignedDuration::try_from(longest).unwrap_or(SignedDuration::MAX), ..self }
    }

    /// The certificate that a request asks for, PEM, or why there is none.
    pub(super) fn answer(&self, csr: &Csr, now: Timestamp) -> Result<String, String> {
        let request = Request::read(&csr.spec.request.0).ok_or("unable to parse the CSR")?;
        let usages = csr.spec.usages.as_deref().unwrap_or_default();
        request.check(&csr.spec.signer_name, usages)?;
        if now >= self.inner.ends {
            return Err(format!(
                "refusing to sign a certificate that expired in the past: NotAfter={}",
                self.inner.ends
            ));
        }
        let asked = csr.spec.expiration_seconds.map(|seconds| SignedDuration::from_secs(seconds.into()));
        let life = asked.map_or(self.longest, |asked| asked.max(SHORTEST).min(self.longest));
        let life = if life < SHORT { life } else { life - BACKDATE };
        let ends = now.checked_add(life).unwrap_or(Timestamp::MAX).min(self.inner.ends);
        let mut params = params(&request, usages, now.checked_sub(BACKDATE).unwrap_or(now), ends);
        params.serial_number = Some(serial(csr));
        self.sign(&request, &params).ok_or_else(|| "unable to sign a certificate for this key".to_owned())
    }

    /// A certificate with the request's subject as it is written: the library would keep one organization of several.
    fn sign(&self, request: &Request, params: &CertificateParams) -> Option<String> {
        let key = SubjectPublicKeyInfo::from_der(&request.key).ok()?;
        let made = params.signed_by(&key, &self.inner.issuer).ok()?;
        let outer = elements(made.der())?;
        let [body, algorithm, _] = outer[..] else { return None };
        let mut fields = elements(body)?;
        // Version, serial number, algorithm, issuer, validity, subject, and more.
        *fields.get_mut(3)? = &self.inner.subject;
        *fields.get_mut(5)? = &request.subject;
        let body = sequence(&fields);
        let signature = self.inner.issuer.key().sign(&body).ok()?;
        Some(signed(&body, algorithm, &signature))
    }
}

/// A request is answered once, so that its uid tells certificates apart.
fn serial(csr: &Csr) -> SerialNumber {
    let digits = csr.metadata.uid.iter().flat_map(|uid| uid.chars()).filter_map(|c| c.to_digit(16));
    let number = digits.fold(0u128, |number, digit| number << 4 | u128::from(digit));
    // Positive, and of one length.
    SerialNumber::from_slice(&(number >> 2 | 1 << 126).to_be_bytes())
}

fn params(request: &Request, usages: &[String], begins: Timestamp, ends: Timestamp) -> CertificateParams {
    let mut params = CertificateParams::default();
    let date = |time: Timestamp| time::OffsetDateTime::from_unix_timestamp(time.as_second());
    params.not_before = date(begins).unwrap_or(params.not_before);
    params.not_after = date(ends).unwrap_or(params.not_after);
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
            // No certificate from here signs another.
            _ => {}
        }
    }
    params.key_usages.dedup();
    let names = request
        .other_names
        .iter()
        .map(|names| CustomExtension::from_oid_content(&OTHER_NAMES, names.clone()));
    params.custom_extensions.extend(names);
    params
}
