//! Loads the certificates that `registries.yaml` names for a registry.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_shared_transport::{Verifier, crypto_provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys};

use super::config::RegistryTlsConfig;

/// The TLS settings for a registry.
#[derive(Debug, Clone, Default)]
pub(super) struct TlsSettings {
    /// The CAs that are trusted in addition to the system's.
    ca_certificates: Vec<CertificateDer<'static>>,
    /// The client certificate and its key.
    identity: Option<Arc<CertifiedKey>>,
    /// Whether any server certificate is accepted.
    is_insecure: bool,
}

/// An unusable certificate or key file.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsError {
    #[error("cert_file and key_file go together")]
    IncompleteIdentity,
    #[error("{}: {source}", .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{}: no PEM certificate", .path.display())]
    NoCertificate { path: PathBuf },
    #[error("{}: no unencrypted PEM key", .path.display())]
    NoKey { path: PathBuf },
    #[error("{} with {}: {source}", .certificate.display(), .key.display())]
    UnusableKey { certificate: PathBuf, key: PathBuf, source: rustls::Error },
}

impl TlsSettings {
    /// Loads the certificate and key files, resolving their paths relative to `dir`. Blocks the thread.
    pub(super) fn read(config: &RegistryTlsConfig, dir: &Path) -> Result<Self, TlsError> {
        let cert_file = resolve(dir, config.cert_file.as_deref());
        let key_file = resolve(dir, config.key_file.as_deref());
        let identity = match (cert_file, key_file) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some(Arc::new(read_identity(&certificate, &key)?)),
            _ => return Err(TlsError::IncompleteIdentity),
        };

        let ca_certificates = match resolve(dir, config.ca_file.as_deref()) {
            Some(file) => read_certificates(&file)?,
            None => Vec::new(),
        };
        Ok(Self { ca_certificates, identity, is_insecure: config.insecure_skip_verify })
    }

    /// Returns settings that accept any server certificate.
    pub(super) fn insecure() -> Self {
        Self { is_insecure: true, ..Self::default() }
    }

    /// Builds the rustls config. Unless the settings are insecure, this blocks the thread to load the system CAs.
    pub(super) fn client_config(self) -> io::Result<Arc<ClientConfig>> {
        let verifier = if self.is_insecure {
            Verifier::insecure()
        } else {
            Verifier::with_system_roots(self.ca_certificates)
        };

        let builder = verifier.client_config().map_err(io::Error::other)?;
        let config = match self.identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        Ok(Arc::new(config))
    }
}

/// Resolves a configured path. An empty one counts as unset.
fn resolve(dir: &Path, file: Option<&Path>) -> Option<PathBuf> {
    match file {
        Some(file) if !file.is_empty() => Some(dir.join(file)),
        _ => None,
    }
}

fn read_pem(path: &Path) -> Result<String, TlsError> {
    kube_shared_base::text::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = read_pem(path)?;
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match parsed {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(TlsError::NoCertificate { path: path.to_owned() }),
    }
}

fn read_identity(certificate: &Path, key: &Path) -> Result<CertifiedKey, TlsError> {
    let Ok(private_key) = PrivateKeyDer::from_pem_slice(read_pem(key)?.as_bytes()) else {
        return Err(TlsError::NoKey { path: key.to_owned() });
    };
    let signer = crypto_provider()
        .key_provider
        .load_private_key(private_key)
        .map_err(|error| unusable_key(certificate, key, error))?;

    let identity = CertifiedKey::new(read_certificates(certificate)?, signer);
    match identity.keys_match() {
        Err(error @ rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err(unusable_key(certificate, key, error))
        }
        // `openssl x509 -req` creates X.509 v1 certificates, which rustls cannot parse but servers accept.
        _ => Ok(identity),
    }
}

fn unusable_key(certificate: &Path, key: &Path, source: rustls::Error) -> TlsError {
    TlsError::UnusableKey { certificate: certificate.to_owned(), key: key.to_owned(), source }
}
