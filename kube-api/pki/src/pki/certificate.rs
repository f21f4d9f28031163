//! Reads X.509 certificates and PEM bundles.

use jiff::Timestamp;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::CA_COMMON_NAME;
use super::authority::{CA_VALIDITY_DAYS, CERT_VALIDITY_DAYS, parse_pem};

const SECONDS_PER_DAY: i64 = 86_400;

/// The names and validity period of an X.509 certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificate {
    /// The subject's common name.
    pub subject: String,
    /// The issuer's common name.
    pub issuer: String,
    /// The start of the validity period.
    pub not_before: Timestamp,
    /// The end of the validity period.
    pub not_after: Timestamp,
    /// Whether this is a CA certificate.
    pub is_ca: bool,
}

impl Certificate {
    /// Parses the first certificate in a PEM string.
    pub fn parse(pem: &str) -> Option<Self> {
        let der = parse_pem(pem)?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        Some(Self {
            subject: common_name(certificate.subject()),
            issuer: common_name(certificate.issuer()),
            not_before: Timestamp::from_second(certificate.validity().not_before.timestamp()).ok()?,
            not_after: Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()?,
            is_ca: certificate.is_ca(),
        })
    }

    /// Whether a [`Pki`](super::Pki) issued this certificate and may therefore replace it. Any other
    /// certificate belongs to the cluster administrator.
    ///
    /// Certificates that this crate issued are recognized by their validity period, which starts and ends at
    /// midnight UTC and has a fixed length. A record of issued certificates would miss those from earlier
    /// releases.
    pub fn is_managed(&self) -> bool {
        let begins = self.not_before.as_second();
        let ends = self.not_after.as_second();
        if begins % SECONDS_PER_DAY != 0 || ends % SECONDS_PER_DAY != 0 {
            return false;
        }

        // Certificates are backdated by one day.
        let days = (ends - begins) / SECONDS_PER_DAY - 1;
        if !self.is_ca {
            return days == CERT_VALIDITY_DAYS;
        }

        // A renewed CA keeps its start, so its period is longer. A rotated CA has a suffix after its name.
        days >= CA_VALIDITY_DAYS && self.subject == self.issuer && self.subject.starts_with(CA_COMMON_NAME)
    }

    /// Whether the certificate expires within `days` of `now`.
    pub fn expires_within(&self, days: i64, now: Timestamp) -> bool {
        self.not_after.as_second() <= now.as_second().saturating_add(days.saturating_mul(SECONDS_PER_DAY))
    }
}

/// Whether the first CA of `ca_pem` signed the first certificate of `cert_pem`.
pub fn is_signed_by(cert_pem: &str, ca_pem: &str) -> bool {
    let Some(ca_der) = parse_pem(ca_pem) else { return false };
    let Some(leaf_der) = parse_pem(cert_pem) else { return false };
    let Ok((_, ca)) = X509Certificate::from_der(&ca_der) else { return false };
    let Ok((_, leaf)) = X509Certificate::from_der(&leaf_der) else { return false };
    leaf.verify_signature(Some(ca.public_key())).is_ok()
}

/// Splits a PEM string into its blocks, each ending in a newline.
pub(super) fn pem_blocks(pem: &str) -> Vec<String> {
    pem.split("-----BEGIN ").skip(1).filter_map(pem_block).collect()
}

/// Rebuilds a block from the text after its `-----BEGIN `, without whatever follows its last line.
fn pem_block(text: &str) -> Option<String> {
    let (body, rest) = text.split_once("-----END ")?;
    let (label, _) = rest.split_once("-----")?;
    Some(format!("-----BEGIN {body}-----END {label}-----\n"))
}

/// Returns the public keys of all certificates in a PEM string.
pub(super) fn public_keys(pem: &str) -> Vec<Vec<u8>> {
    pem_blocks(pem).iter().filter_map(|block| public_key(block)).collect()
}

fn public_key(cert_pem: &str) -> Option<Vec<u8>> {
    let der = parse_pem(cert_pem)?;
    let (_, certificate) = X509Certificate::from_der(&der).ok()?;
    Some(certificate.public_key().raw.to_vec())
}

/// Returns the first common name, or an empty string if there is no readable one.
fn common_name(name: &X509Name<'_>) -> String {
    let first = name.iter_common_name().next();
    first.and_then(|attribute| attribute.as_str().ok()).unwrap_or_default().to_owned()
}
