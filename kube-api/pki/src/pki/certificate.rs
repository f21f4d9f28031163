use jiff::Timestamp;
use x509_parser::prelude::{FromDer, X509Certificate};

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
        let name = |name: &x509_parser::x509::X509Name<'_>| {
            name.iter_common_name().next().and_then(|name| name.as_str().ok()).unwrap_or_default().to_owned()
        };
        Some(Self {
            subject: name(certificate.subject()),
            issuer: name(certificate.issuer()),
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
        let days = (ends - begins) / SECONDS_PER_DAY - 1;
        let has_our_length = match self.is_ca {
            true => {
                days >= CA_VALIDITY_DAYS
                    && self.subject == self.issuer
                    && self.subject.starts_with(super::CA_COMMON_NAME)
            }
            false => days == CERT_VALIDITY_DAYS,
        };
        begins % SECONDS_PER_DAY == 0 && ends % SECONDS_PER_DAY == 0 && has_our_length
    }

    /// Whether the certificate expires within `days` of `now`.
    pub fn expires_within(&self, days: i64, now: Timestamp) -> bool {
        self.not_after.as_second() <= now.as_second().saturating_add(days.saturating_mul(SECONDS_PER_DAY))
    }
}

/// Whether the first CA of `ca_pem` signed the first certificate of `cert_pem`.
pub fn is_signed_by(cert_pem: &str, ca_pem: &str) -> bool {
    let Some((ca, leaf)) = parse_pem(ca_pem).zip(parse_pem(cert_pem)) else { return false };
    let parsed = X509Certificate::from_der(&ca).ok().zip(X509Certificate::from_der(&leaf).ok());
    parsed.is_some_and(|((_, ca), (_, leaf))| leaf.verify_signature(Some(ca.public_key())).is_ok())
}

/// Splits a PEM string into its blocks, each ending in a newline.
pub(super) fn pem_blocks(pem: &str) -> Vec<String> {
    let block = |text: &str| {
        let (body, rest) = text.split_once("-----END ")?;
        Some(format!("-----BEGIN {body}-----END {}-----\n", rest.split_once("-----")?.0))
    };
    pem.split("-----BEGIN ").skip(1).filter_map(block).collect()
}

/// Returns the public keys of all certificates in a PEM string.
pub(super) fn public_keys(pem: &str) -> Vec<Vec<u8>> {
    let key = |block: &String| {
        Some(X509Certificate::from_der(&parse_pem(block)?).ok()?.1.public_key().raw.to_vec())
    };
    pem_blocks(pem).iter().filter_map(key).collect()
}
