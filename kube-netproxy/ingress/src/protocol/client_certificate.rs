//! The certificate that a client has presented on its connection.

use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::time::Instant;
use x509_parser::parse_x509_certificate;

use super::client_ca::{ChainError, ChainLink, ClientCa};
use super::distinguished_name::format_name;

/// How long a connection reuses the result of a verification, and so how late it may notice an expiry.
const RESULT_LIFETIME: Duration = Duration::from_secs(10);
/// The most certificates that are kept besides the client's own.
const MAX_INTERMEDIATES: usize = 10;
/// The bytes that nginx escapes in `$ssl_client_escaped_cert`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The number of bytes that fill a PEM line of 64 characters.
const PEM_LINE_BYTES: usize = 48;

/// A certificate whose private key the client holds. It may come from any issuer.
pub(crate) struct ClientCertificate {
    leaf: ChainLink,
    intermediates: Vec<ChainLink>,
    pub(crate) subject: HeaderValue,
    pub(crate) issuer: HeaderValue,
    last_verification: Mutex<Option<Verification>>,
}

struct Verification {
    /// A changed Secret is parsed into a new value, so its address identifies the version.
    ca: Weak<ClientCa>,
    depth: usize,
    expires: Instant,
    result: Result<(), ChainError>,
}

impl ClientCertificate {
    /// Parses the chain of a completed handshake. Returns `None` if it is empty or its leaf is malformed.
    pub(crate) fn new(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let (leaf, others) = chain.split_first()?;
        let (_, parsed) = parse_x509_certificate(leaf).ok()?;
        let link = |der: &CertificateDer<'_>| ChainLink::parse(der.clone().into_owned());
        Some(Self {
            leaf: link(leaf)?,
            intermediates: others.iter().take(MAX_INTERMEDIATES).filter_map(link).collect(),
            subject: format_name(parsed.subject())?.parse().ok()?,
            issuer: format_name(parsed.issuer())?.parse().ok()?,
            last_verification: Mutex::default(),
        })
    }

    pub(crate) fn verify(&self, ca: &Arc<ClientCa>, depth: usize) -> Result<(), ChainError> {
        let now = Instant::now();
        let version = Arc::downgrade(ca);
        let mut last = self.last_verification.lock();
        if let Some(last) = &*last
            && last.ca.ptr_eq(&version)
            && last.depth == depth
            && now < last.expires
        {
            return last.result;
        }

        let result = ca.verify(&self.leaf, &self.intermediates, depth, UnixTime::now());
        *last = Some(Verification { ca: version, depth, expires: now + RESULT_LIFETIME, result });
        result
    }

    /// Returns the certificate as percent-encoded PEM.
    pub(crate) fn escaped_pem(&self) -> Option<HeaderValue> {
        let lines: String =
            self.leaf.der.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line) + "\n").collect();
        let pem = format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n");
        percent_encode(pem.as_bytes(), ESCAPED).to_string().parse().ok()
    }
}
