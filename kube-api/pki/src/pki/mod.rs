//! A cluster's PKI: one CA, the certificates it signs, the service account signing key, and kubeconfigs.
//!
//! Everything is kept in one directory under `kubeadm`'s file names (`ca.crt`, `ca.key`, `sa.key`, `apiserver.crt`, …),
//! so that separate processes find the same identities. A certificate that is missing, expires within 90 days or no longer
//! fits its names is issued again, and the CA is extended over the same key two years before its end. A certificate that somebody else
//! put there is used as it is, and never replaced. [`Rotation`] replaces the keys of the CA and of service accounts.
//!
//! Without `ca.key` (kept elsewhere, or lost)
//! existing identities keep working, and only signing a new one fails. Keys are ECDSA P-256, readable only by their
//! owner, and written atomically.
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

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use authority::Authority;
pub use authority::{Identity, Subject};
pub use certificate::{Certificate, is_signed_by};
pub use kubeconfig::kubeconfig;
pub use merge::{KubeconfigError, merge_kubeconfig, renew_kubeconfig};
pub use rotation::{Rotation, RotationStep};

/// Why an identity could not be had.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PkiError {
    /// A file could not be read or written.
    #[error("{path}")]
    File {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// A file does not hold what its name says; remove it to have it made anew.
    #[error("{path} is not {wanted}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// What it should be.
        wanted: &'static str,
    },
    /// A certificate has to be signed, and the authority's key is not there.
    #[error(
        "{path} is missing, so no certificate can be signed for {name:?}: restore it, or remove the whole directory to start with a new CA"
    )]
    #[non_exhaustive]
    NoKey {
        /// Where the key belongs.
        path: PathBuf,
        /// The common name.
        name: String,
    },
    /// A certificate could not be made from these names.
    #[error("failed to sign a certificate for {name:?}")]
    Sign {
        /// The common name.
        name: String,
        /// What the library said.
        source: rcgen::Error,
    },
    /// A step of a [`Rotation`] does not fit the state of the files; nothing was changed.
    #[error("{path} {why}")]
    #[non_exhaustive]
    Rotation {
        /// The file.
        path: PathBuf,
        /// What is in the way.
        why: &'static str,
    },
}

/// The authority's common name.
const AUTHORITY: &str = "kubernetes";

/// The identities of one cluster, in a folder.
#[derive(Debug)]
pub struct Pki {
    dir: PathBuf,
    authority: Authority,
    service_account_key: String,
    now: Timestamp,
}

impl Pki {
    /// Opens the folder `dir`, making it with a new CA if it is empty. `now` decides what has expired.
    ///
    /// # Errors
    /// [`PkiError`], naming the file.
    pub fn open(dir: impl Into<PathBuf>, now: Timestamp) -> Result<Self, PkiError> {
        let dir = dir.into();
        files::make_dir(&dir)?;
        let _lock = files::lock(&dir)?;
        let authority = authority(&dir, now)?;
        let service_account_key = match files::read(&dir.join("sa.key"))? {
            Some(key) => key,
            None => {
                let key = authority::generate_key("service-accounts")?;
                files::write_secret(&dir.join("sa.key"), &key)?;
                key
            }
        };
        Ok(Self { dir, authority, service_account_key, now })
    }

    /// The folder.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The CA's certificate, PEM. During a [`Rotation`] another trusted CA follows the one that signs.
    pub fn ca_pem(&self) -> &str {
        self.authority.cert_pem()
    }

    /// The private key that signs service account tokens: P-256, PKCS#8, PEM. During a [`Rotation`] another trusted key follows it.
    pub fn service_account_key(&self) -> &str {
        &self.service_account_key
    }

    /// The client identity kept as `NAME.crt` and `NAME.key`.
    ///
    /// # Errors
    /// [`PkiError`], naming the file or the subject.
    pub fn client(&self, name: &str, subject: &Subject) -> Result<Identity, PkiError> {
        self.identity(name, subject)
    }

    /// The serving identity kept as `NAME.crt` and `NAME.key`, valid for these DNS names and addresses.
    ///
    /// # Errors
    /// [`PkiError`], naming the file or the subject.
    pub fn server(
        &self,
        name: &str,
        common_name: &str,
        dns: &[&str],
        ips: &[IpAddr],
    ) -> Result<Identity, PkiError> {
        self.identity(name, &Subject::new(common_name).serving(dns, ips))
    }

    /// Issues `NAME.crt` again, for the same subject and with a new key. Returns false, and changes nothing, if there is no such
    /// certificate or it is not [managed](Certificate::is_managed).
    ///
    /// # Errors
    /// [`PkiError`], naming the file or the subject.
    pub fn reissue(&self, name: &str) -> Result<bool, PkiError> {
        let _lock = files::lock(&self.dir)?;
        self.managed(name)?.map_or(Ok(false), |subject| self.issue(name, &subject).map(|_| true))
    }

    /// [`Pki::reissue`] only if `NAME.crt` expires soon, is not valid yet, or is not of the CA that signs now.
    ///
    /// # Errors
    /// [`PkiError`], naming the file or the subject.
    pub fn renew(&self, name: &str) -> Result<(), PkiError> {
        self.managed(name)?.map_or(Ok(()), |subject| self.identity(name, &subject).map(drop))
    }

    /// The subject of `NAME.crt`, if that is ours to replace.
    fn managed(&self, name: &str) -> Result<Option<Subject>, PkiError> {
        let is_ours =
            |pem: &String| Certificate::parse(pem).is_some_and(|found| found.is_managed() && !found.is_ca);
        Ok(files::read(&self.dir.join(format!("{name}.crt")))?
            .filter(is_ours)
            .and_then(|pem| Subject::of(&pem)))
    }

    fn identity(&self, name: &str, subject: &Subject) -> Result<Identity, PkiError> {
        let _lock = files::lock(&self.dir)?;
        let [cert, key] = ["crt", "key"].map(|ending| self.dir.join(format!("{name}.{ending}")));
        let Some(cert_pem) = files::read(&cert)? else { return self.issue(name, subject) };
        let found = Certificate::parse(&cert_pem)
            .ok_or(PkiError::Malformed { path: cert, wanted: "a certificate" })?;
        match (files::read(&key)?.map(|key_pem| Identity { cert_pem, key_pem }), found.is_managed()) {
            (Some(identity), false) => Ok(identity),
            (None, false) => Err(PkiError::File { path: key, source: std::io::ErrorKind::NotFound.into() }),
            (Some(identity), true) if self.authority.vouches_for(&identity, subject, self.now) => {
                Ok(identity)
            }
            (_, true) => self.issue(name, subject),
        }
    }

    fn issue(&self, name: &str, subject: &Subject) -> Result<Identity, PkiError> {
        let no_key = || PkiError::NoKey { path: self.dir.join("ca.key"), name: subject.common_name().into() };
        let identity = self.authority.sign(subject, self.now).ok_or_else(no_key)??;
        files::write_pair(&self.dir, name, &identity)?;
        Ok(identity)
    }
}

/// The authority in a folder. A new one is made only where there is no trace of another: whoever trusts that one would be locked out.
fn authority(dir: &Path, now: Timestamp) -> Result<Authority, PkiError> {
    let (cert, key) = (dir.join("ca.crt"), dir.join("ca.key"));
    if let Some(cert_pem) = files::read(&cert)? {
        let mut authority = Authority::load(&cert, cert_pem, files::read(&key)?)?;
        if authority.renew(now)? {
            files::write_public(&cert, authority.cert_pem())?;
        }
        return Ok(authority);
    }
    let key_pem = match files::read(&key)? {
        Some(key_pem) => key_pem,
        None => {
            let key_pem = authority::generate_key(AUTHORITY)?;
            files::write_secret(&key, &key_pem)?;
            key_pem
        }
    };
    let authority = Authority::over(&key_pem, AUTHORITY, now)?;
    files::write_public(&cert, authority.cert_pem())?;
    Ok(authority)
}

#[cfg(test)]
mod tests;
