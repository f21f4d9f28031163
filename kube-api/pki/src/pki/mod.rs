//! A cluster's PKI: one CA, the certificates it signs, the service account signing key, and kubeconfigs.
//!
//! All files live in one directory under `kubeadm`'s names (`ca.crt`, `ca.key`, `sa.key`, `apiserver.crt`,
//! …), so that separate processes share the same identities. A certificate is reissued if it is missing,
//! expires within 90 days or has different names than requested. The CA is renewed with the same key two
//! years before it expires. An externally provided certificate is used as is and never replaced. [`Rotation`]
//! replaces the CA and service account keys.
//!
//! Without `ca.key` (an external CA, or a lost key), existing certificates keep working and only issuing new
//! ones fails. Keys are ECDSA P-256, readable only by their owner, and written atomically. Key files are
//! PKCS#8; kubeconfigs embed the key as SEC1 (`EC PRIVATE KEY`), which more clients can read.
//!
//! ```
//! use kube_api_pki::pki::{Pki, Subject};
//!
//! # fn main() -> Result<(), kube_api_pki::pki::PkiError> {
//! # let dir = tempfile::tempdir().unwrap();
//! let pki = Pki::open(dir.path(), "2026-01-01T00:00:00Z".parse().unwrap())?;
//! let admin = pki.client("admin", &Subject::new("kubernetes-admin").organization("system:masters"))?;
//! let kubeconfig = kube_api_pki::pki::kubeconfig("https://127.0.0.1:6443", pki.ca_pem(), &admin, "kubernetes-admin");
//! assert!(kubeconfig.contains("https://127.0.0.1:6443"));
//! # Ok(())
//! # }
//! ```

mod authority;
mod certificate;
mod files;
mod kubeconfig;
mod merge;
mod rotation;
mod sec1;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use authority::CertificateAuthority;
pub use authority::{Identity, Subject};
pub use certificate::{Certificate, is_signed_by};
pub use kubeconfig::kubeconfig;
pub use merge::{KubeconfigError, merge_kubeconfig, renew_kubeconfig};
pub use merge::{context::KubeconfigContext, kubeconfig_yaml};
pub use rotation::{Rotation, RotationStep};

/// An error from loading, issuing or rotating certificates and keys.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PkiError {
    /// A file could not be read or written.
    #[error("{path}")]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A file has unexpected contents. Remove the file to have it regenerated.
    #[error("{path} is not {wanted}")]
    Malformed {
        /// The path of the file.
        path: PathBuf,
        /// A description of the expected contents.
        wanted: &'static str,
    },
    /// A certificate must be signed, but the CA's private key is missing.
    #[error(
        "{path} is missing, so no certificate can be signed for {name:?}: restore it, or remove the whole directory to start with a new CA"
    )]
    #[non_exhaustive]
    NoKey {
        /// The expected path of the CA key.
        path: PathBuf,
        /// The common name of the requested certificate.
        name: String,
    },
    /// Generating a key or signing a certificate failed.
    #[error("failed to sign a certificate for {name:?}")]
    Sign {
        /// The common name of the requested certificate.
        name: String,
        /// The underlying `rcgen` error.
        source: rcgen::Error,
    },
    /// A [`Rotation`] step is not allowed in the current state of the files. Nothing was changed.
    #[error("{path} {why}")]
    #[non_exhaustive]
    Rotation {
        /// The path of the offending file or directory.
        path: PathBuf,
        /// The reason why the key rotation step was rejected.
        why: &'static str,
    },
}

/// The CA's common name.
const CA_COMMON_NAME: &str = "kubernetes";

/// The CA, certificates and keys of one cluster, stored in a directory.
#[derive(Debug)]
pub struct Pki {
    dir: PathBuf,
    authority: CertificateAuthority,
    service_account_key: String,
    now: Timestamp,
}

impl Pki {
    /// Opens the PKI directory `dir`, creating it and a new CA if needed. Expiry is checked against `now`.
    ///
    /// # Errors
    /// Returns a [`PkiError`] with the path of the file that is unreadable, unwritable or malformed.
    pub fn open(dir: impl Into<PathBuf>, now: Timestamp) -> Result<Self, PkiError> {
        let dir = dir.into();
        files::make_dir(&dir)?;
        let _lock = files::lock(&dir)?;
        let authority = load_or_create_ca(&dir, now)?;
        let service_account_key = load_or_create_key(&dir.join("sa.key"), "service-accounts")?;
        Ok(Self { dir, authority, service_account_key, now })
    }

    /// Returns the PKI directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the PEM-encoded CA certificate. During a [`Rotation`], the signing CA is followed by a second
    /// trusted CA.
    pub fn ca_pem(&self) -> &str {
        self.authority.cert_pem()
    }

    /// Returns the private key that signs service account tokens (P-256, PKCS#8, PEM). During a [`Rotation`],
    /// a second trusted key follows it.
    pub fn service_account_key(&self) -> &str {
        &self.service_account_key
    }

    /// Loads the client certificate and key from `NAME.crt` and `NAME.key`, issuing them if needed.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if a file is inaccessible or malformed, or if signing fails.
    pub fn client(&self, name: &str, subject: &Subject) -> Result<Identity, PkiError> {
        self.load_or_issue(name, subject)
    }

    /// Loads the serving certificate and key from `NAME.crt` and `NAME.key`, issuing them for these DNS names
    /// and IP addresses if needed.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if a file is inaccessible or malformed, or if signing fails.
    pub fn server(
        &self,
        name: &str,
        common_name: &str,
        dns: &[&str],
        ips: &[IpAddr],
    ) -> Result<Identity, PkiError> {
        self.load_or_issue(name, &Subject::new(common_name).serving(dns, ips))
    }

    /// Issues `NAME.crt` again, for the same subject and with a new key. Returns false, and changes nothing, if there is no such
    /// certificate or it is not [managed](Certificate::is_managed).
    ///
    /// # Errors
    /// Returns a [`PkiError`] if a file is inaccessible, or if signing fails.
    pub fn reissue(&self, name: &str) -> Result<bool, PkiError> {
        let _lock = files::lock(&self.dir)?;
        let Some(subject) = self.managed_subject(name)? else { return Ok(false) };
        self.issue(name, &subject)?;
        Ok(true)
    }

    /// Like [`Pki::reissue`], but only if `NAME.crt` expires soon, is not yet valid, or was not issued by the
    /// current signing CA.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if a file is inaccessible, or if signing fails.
    pub fn renew(&self, name: &str) -> Result<(), PkiError> {
        if let Some(subject) = self.managed_subject(name)? {
            self.load_or_issue(name, &subject)?;
        }
        Ok(())
    }

    /// Returns the subject of `NAME.crt` if it is a leaf certificate that this crate issued.
    fn managed_subject(&self, name: &str) -> Result<Option<Subject>, PkiError> {
        let Some(pem) = files::read(&self.dir.join(format!("{name}.crt")))? else { return Ok(None) };
        match Certificate::parse(&pem) {
            Some(found) if found.is_managed() && !found.is_ca => Ok(Subject::from_cert_pem(&pem)),
            _ => Ok(None),
        }
    }

    fn load_or_issue(&self, name: &str, subject: &Subject) -> Result<Identity, PkiError> {
        let _lock = files::lock(&self.dir)?;
        let cert_path = self.dir.join(format!("{name}.crt"));
        let key_path = self.dir.join(format!("{name}.key"));

        let Some(cert_pem) = files::read(&cert_path)? else { return self.issue(name, subject) };
        let Some(certificate) = Certificate::parse(&cert_pem) else {
            return Err(PkiError::Malformed { path: cert_path, wanted: "a certificate" });
        };
        let existing = files::read(&key_path)?.map(|key_pem| Identity { cert_pem, key_pem });

        // The administrator's certificate is never replaced, even if its key is missing.
        if !certificate.is_managed() {
            let source = std::io::ErrorKind::NotFound.into();
            return existing.ok_or(PkiError::File { path: key_path, source });
        }
        if let Some(identity) = existing
            && self.authority.is_valid_for(&identity, subject, self.now)
        {
            return Ok(identity);
        }

        let renewed = self.issue(name, subject)?;
        tracing::info!(file = %cert_path.display(), "renewed a certificate");
        Ok(renewed)
    }

    fn issue(&self, name: &str, subject: &Subject) -> Result<Identity, PkiError> {
        let identity = self.authority.sign(subject, &self.dir.join("ca.key"), self.now)?;
        files::write_pair(&self.dir, name, &identity)?;
        Ok(identity)
    }
}

/// Loads the CA from `dir`. A new CA key is generated only if neither `ca.crt` nor `ca.key` exists, because
/// clients that trust the old CA would be locked out.
fn load_or_create_ca(dir: &Path, now: Timestamp) -> Result<CertificateAuthority, PkiError> {
    let cert = dir.join("ca.crt");
    let key = dir.join("ca.key");
    if let Some(cert_pem) = files::read(&cert)? {
        let mut authority = CertificateAuthority::load(&cert, cert_pem, files::read(&key)?)?;
        if authority.renew(now)? {
            files::write_public(&cert, authority.cert_pem())?;
            tracing::info!(file = %cert.display(), "renewed a CA certificate");
        }
        return Ok(authority);
    }

    let key_pem = load_or_create_key(&key, CA_COMMON_NAME)?;
    let authority = CertificateAuthority::from_key(&key_pem, CA_COMMON_NAME, now)?;
    files::write_public(&cert, authority.cert_pem())?;
    Ok(authority)
}

/// Reads the private key at `path`, or generates it if the file is missing. `name` is used in the error.
fn load_or_create_key(path: &Path, name: &str) -> Result<String, PkiError> {
    if let Some(key_pem) = files::read(path)? {
        return Ok(key_pem);
    }

    let key_pem = authority::generate_key(name)?;
    files::write_secret(path, &key_pem)?;
    Ok(key_pem)
}

#[cfg(test)]
mod tests;
