//! The certificate authority, and the subjects and identities that it issues.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use jiff::{Timestamp, ToSpan, tz::TimeZone};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::certificate::{pem_blocks, public_keys};
use super::{Certificate, PkiError, is_signed_by};

/// The validity of a leaf certificate, and how long before expiry it is renewed, in days.
pub(super) const CERT_VALIDITY_DAYS: i64 = 365;
const CERT_RENEWAL_DAYS: i64 = 90;
/// The validity and renewal window of a CA, in days. A CA is renewed early enough that no leaf certificate
/// outlives the CA certificate distributed with it.
pub(super) const CA_VALIDITY_DAYS: i64 = 10 * CERT_VALIDITY_DAYS;
const CA_RENEW_DAYS: i64 = 2 * CERT_VALIDITY_DAYS;

/// A certificate and its private key, both PEM-encoded.
#[derive(Clone)]
pub struct Identity {
    /// The PEM-encoded certificate.
    pub cert_pem: String,
    /// The PEM-encoded PKCS#8 private key.
    pub key_pem: String,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("cert_pem", &self.cert_pem).finish_non_exhaustive()
    }
}

/// The subject of a certificate. Kubernetes maps the common name to the user and the organization to the group.
///
/// ```
/// # use kube_api_pki as kube_api;
/// use kube_api::pki::{Pki, Subject};
///
/// # let dir = tempfile::tempdir()?;
/// let pki = Pki::open(dir.path(), jiff::Timestamp::now())?;
/// let developer = Subject::new("ann").organization("developers");
/// let issued = pki.client("ann", &developer)?;
/// assert_eq!(pki.client("ann", &developer)?.cert_pem, issued.cert_pem);
///
/// // Another group needs another certificate.
/// let operator = Subject::new("ann").organization("operators");
/// assert_ne!(pki.client("ann", &operator)?.cert_pem, issued.cert_pem);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    common_name: String,
    organization: Option<String>,
    dns: BTreeSet<String>,
    ips: BTreeSet<IpAddr>,
    /// Whether a serving certificate is also valid for client authentication.
    is_client: bool,
}

impl Subject {
    /// Creates the subject of a client certificate with the given common name.
    pub fn new(common_name: impl Into<String>) -> Self {
        Self {
            common_name: common_name.into(),
            organization: None,
            dns: BTreeSet::new(),
            ips: BTreeSet::new(),
            is_client: false,
        }
    }

    /// Sets the organization, which Kubernetes treats as the user's group.
    #[must_use]
    pub fn organization(mut self, organization: impl Into<String>) -> Self {
        self.organization = Some(organization.into());
        self
    }

    /// Makes this a serving certificate, with these DNS names and IP addresses as SANs.
    #[must_use]
    pub fn serving(mut self, dns: &[&str], ips: &[IpAddr]) -> Self {
        self.dns = dns.iter().map(ToString::to_string).collect();
        self.ips = ips.iter().copied().collect();
        self
    }

    /// Allows a serving certificate to be used for client authentication too, as etcd members and their
    /// administrators need.
    #[must_use]
    pub fn also_client(mut self) -> Self {
        self.is_client = true;
        self
    }

    /// Parses the subject of a PEM certificate.
    pub(super) fn from_cert_pem(cert_pem: &str) -> Option<Self> {
        let der = parse_pem(cert_pem)?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        parse_subject(&certificate)
    }

    fn is_server(&self) -> bool {
        !self.dns.is_empty() || !self.ips.is_empty()
    }
}

/// The cluster's CA. Without its private key it can verify certificates but not sign them.
pub(super) struct CertificateAuthority {
    cert_pem: String,
    issuer: Option<Issuer<'static, KeyPair>>,
}

impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateAuthority").field("cert_pem", &self.cert_pem).finish_non_exhaustive()
    }
}

impl CertificateAuthority {
    /// Creates a self-signed CA from a private key. A CA that is recreated from the same key still verifies
    /// earlier certificates.
    pub(super) fn from_key(key_pem: &str, name: &str, now: Timestamp) -> Result<Self, PkiError> {
        let failed = |source| PkiError::Sign { name: name.into(), source };
        let params = ca_params(name, now).map_err(failed)?;
        let key = KeyPair::from_pem(key_pem).map_err(failed)?;
        let cert_pem = params.self_signed(&key).map_err(failed)?.pem();
        Ok(Self { cert_pem, issuer: Some(Issuer::new(params, key)) })
    }

    /// Parses an existing CA. `path` names its certificate in errors.
    pub(super) fn load(path: &Path, cert_pem: String, key_pem: Option<String>) -> Result<Self, PkiError> {
        let malformed = || PkiError::Malformed { path: path.into(), wanted: "a certificate authority" };
        if parse_pem(&cert_pem).is_none() {
            return Err(malformed());
        }

        let issuer = match key_pem {
            Some(key_pem) => Some(parse_issuer(&cert_pem, &key_pem).map_err(|_| malformed())?),
            None => None,
        };
        Ok(Self { issuer, cert_pem })
    }

    /// Renews a CA that this crate generated if it expires soon, with the same key and name so that issued
    /// certificates stay valid. Returns whether it was renewed. `notBefore` is kept, so that a briefly wrong
    /// clock cannot produce a CA that is not yet valid.
    pub(super) fn renew(&mut self, now: Timestamp) -> Result<bool, PkiError> {
        let Some(issuer) = &self.issuer else { return Ok(false) };
        let Some(current) = Certificate::parse(&self.cert_pem) else { return Ok(false) };
        if !current.is_managed() || !current.expires_within(CA_RENEW_DAYS, now) {
            return Ok(false);
        }

        let failed = |source| PkiError::Sign { name: current.subject.clone(), source };
        let mut params = ca_params(&current.subject, now).map_err(failed)?;
        params.not_before = midnight(current.not_before, 0);
        params.serial_number = Some(now.as_second().unsigned_abs().into());
        let mut bundle = params.self_signed(issuer.key()).map_err(failed)?.pem();

        // During a rotation a second CA follows, which must stay trusted.
        bundle.extend(pem_blocks(&self.cert_pem).into_iter().skip(1));
        self.cert_pem = bundle;
        Ok(true)
    }

    pub(super) fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// Issues a certificate. `key_path` names the CA's private key in the error if that is missing.
    pub(super) fn sign(
        &self,
        subject: &Subject,
        key_path: &Path,
        now: Timestamp,
    ) -> Result<Identity, PkiError> {
        let name = subject.common_name.clone();
        let Some(issuer) = &self.issuer else {
            return Err(PkiError::NoKey { path: key_path.to_owned(), name });
        };
        issue_certificate(issuer, subject, now).map_err(|source| PkiError::Sign { name, source })
    }

    /// Returns whether this CA signed `identity` for exactly `subject`, and the certificate is not due for renewal.
    pub(super) fn is_valid_for(&self, identity: &Identity, subject: &Subject, now: Timestamp) -> bool {
        if !is_signed_by(&identity.cert_pem, &self.cert_pem) {
            return false;
        }

        // Without the CA's key there can be no replacement, so the certificate is kept whatever its age.
        if self.issuer.is_some() && needs_renewal(&identity.cert_pem, now) {
            return false;
        }

        // A client certificate is parsed with `is_client` set, although `Subject::new` leaves it unset.
        let Some(actual) = Subject::from_cert_pem(&identity.cert_pem) else { return false };
        Subject { is_client: subject.is_client, ..actual } == *subject
    }
}

/// Whether a leaf certificate is malformed, not yet valid, or close to its expiry.
fn needs_renewal(cert_pem: &str, now: Timestamp) -> bool {
    let Some(leaf) = Certificate::parse(cert_pem) else { return true };
    leaf.not_before > now || leaf.expires_within(CERT_RENEWAL_DAYS, now)
}

fn parse_issuer(cert_pem: &str, keys_pem: &str) -> Result<Issuer<'static, KeyPair>, rcgen::Error> {
    let key = match find_matching_key(cert_pem, keys_pem) {
        Some(key) => key,
        None => KeyPair::from_pem(keys_pem)?,
    };
    Issuer::from_ca_cert_pem(cert_pem, key)
}

fn ca_params(name: &str, now: Timestamp) -> Result<CertificateParams, rcgen::Error> {
    let mut params = certificate_params(&Subject::new(name), now, CA_VALIDITY_DAYS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages =
        vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn issue_certificate(
    issuer: &Issuer<'_, KeyPair>,
    subject: &Subject,
    now: Timestamp,
) -> Result<Identity, rcgen::Error> {
    let mut params = certificate_params(subject, now, CERT_VALIDITY_DAYS)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = match (subject.is_server(), subject.is_client) {
        (true, true) => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        (true, false) => vec![ExtendedKeyUsagePurpose::ServerAuth],
        (false, _) => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    params.use_authority_key_identifier_extension = true;
    let key = new_key()?;
    let cert = params.signed_by(&key, issuer)?;
    Ok(Identity { cert_pem: cert.pem(), key_pem: key.serialize_pem() })
}

/// Generates a P-256 key. The algorithm is explicit because tokens are signed with P-256 and `rcgen`'s
/// default may change.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Generates a PEM-encoded PKCS#8 private key. `name` is used in the error.
pub(super) fn generate_key(name: &str) -> Result<String, PkiError> {
    let key = new_key().map_err(|source| PkiError::Sign { name: name.into(), source })?;
    Ok(key.serialize_pem())
}

fn certificate_params(
    subject: &Subject,
    now: Timestamp,
    days: i64,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(subject.dns.iter().cloned().collect::<Vec<_>>())?;
    params.subject_alt_names.extend(subject.ips.iter().copied().map(SanType::IpAddress));
    params.distinguished_name.push(DnType::CommonName, subject.common_name.clone());
    if let Some(organization) = &subject.organization {
        params.distinguished_name.push(DnType::OrganizationName, organization.clone());
    }
    // Backdate by a day to tolerate clock skew.
    params.not_before = midnight(now, -1);
    params.not_after = midnight(now, days);
    Ok(params)
}

/// Returns the start of the day, in UTC, that is `days` after `now`.
fn midnight(now: Timestamp, days: i64) -> time::OffsetDateTime {
    let date = now.to_zoned(TimeZone::UTC).date().saturating_add(days.days());
    rcgen::date_time_ymd(date.year().into(), date.month().unsigned_abs(), date.day().unsigned_abs())
}

pub(super) fn parse_pem(pem: &str) -> Option<Vec<u8>> {
    x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok().map(|(_, pem)| pem.contents)
}

/// Finds the private key of the first certificate. After an interrupted
/// [`Rotation::switch`](super::Rotation::switch), it is not the first key in the file.
fn find_matching_key(cert_pem: &str, keys_pem: &str) -> Option<KeyPair> {
    let public = public_keys(cert_pem).into_iter().next()?;
    let mut keys = pem_blocks(keys_pem).into_iter().filter_map(|key| KeyPair::from_pem(&key).ok());
    keys.find(|key| key.subject_public_key_info() == public)
}

fn parse_subject(leaf: &X509Certificate<'_>) -> Option<Subject> {
    let common_name = leaf.subject().iter_common_name().next()?.as_str().ok()?;
    let organization = leaf.subject().iter_organization().next().and_then(|name| name.as_str().ok());

    let mut subject = Subject::new(common_name);
    subject.organization = organization.map(str::to_owned);
    if let Ok(Some(usage)) = leaf.extended_key_usage() {
        subject.is_client = usage.value.client_auth;
    }

    let Ok(Some(alternative_names)) = leaf.subject_alternative_name() else { return Some(subject) };
    for name in &alternative_names.value.general_names {
        match name {
            GeneralName::DNSName(name) => {
                subject.dns.insert((*name).to_owned());
            }
            GeneralName::IPAddress(octets) if let Some(ip) = parse_ip(octets) => {
                subject.ips.insert(ip);
            }
            _ => {}
        }
    }
    Some(subject)
}

fn parse_ip(octets: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(octets) {
        return Some(v4.into());
    }
    <[u8; 16]>::try_from(octets).ok().map(IpAddr::from)
}
