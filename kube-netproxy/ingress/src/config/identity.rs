//! The certificate that a caller supplies as the default.

use std::fmt;

/// A TLS certificate chain and its private key, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The leaf certificate, followed by its issuers.
    pub cert_pem: String,
    /// The private key of the leaf certificate.
    pub key_pem: String,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}
