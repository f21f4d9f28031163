//! Lists the certificates of a data directory and checks their expiry. [`kube_api::pki`] issues, renews and
//! rotates them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube_api::pki::{Pki, PkiError};
pub use kube_api_pki::pki::Certificate;

/// The subdirectories of `pki` that have their own CA.
pub const AUTHORITIES: [&str; 3] = ["", "etcd", "front-proxy"];
/// The directory in which a joined node stores the kubelet certificates that the cluster issued.
const KUBELET_PKI_DIR: &str = "kubelet/pki";
/// The number of days before expiry at which a certificate causes a warning. Automatic renewal happens earlier.
pub const WARNING_DAYS: i64 = 30;

/// A certificate file in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateFile {
    /// The file's path relative to the data directory.
    pub path: PathBuf,
    /// The first certificate in the file, or `None` if the file is unreadable or invalid.
    pub certificate: Option<Certificate>,
}

impl CertificateFile {
    /// Lists all certificate files of a data directory, sorted by path. Performs blocking I/O.
    pub fn all(data_dir: &Path) -> Vec<Self> {
        let mut paths = certificate_paths(data_dir, Path::new(KUBELET_PKI_DIR));
        for authority in AUTHORITIES {
            paths.extend(certificate_paths(data_dir, &Path::new("pki").join(authority)));
        }
        paths.sort();
        paths.into_iter().map(|path| Self::read(data_dir, path)).collect()
    }

    fn read(data_dir: &Path, path: PathBuf) -> Self {
        // An unreadable file is listed without a certificate, which causes a warning.
        let text = kube_shared_base::text::read(data_dir.join(&path)).unwrap_or_default();
        Self { certificate: Certificate::parse(&text), path }
    }

    /// Returns whether the cluster renews this certificate automatically. Otherwise the operator must replace it.
    pub fn is_renewed(&self) -> bool {
        self.path.starts_with(KUBELET_PKI_DIR)
            || self.certificate.as_ref().is_some_and(Certificate::is_managed)
    }

    /// Returns a warning if the certificate is unreadable, not yet valid, expired, or expires within
    /// [`WARNING_DAYS`].
    pub fn warning(&self, now: Timestamp) -> Option<String> {
        let path = self.path.display();
        let Some(certificate) = &self.certificate else { return Some(format!("{path} is no certificate")) };
        let (verb, day) = if now < certificate.not_before {
            ("is not valid before", certificate.not_before)
        } else if certificate.expires_within(0, now) {
            ("expired on", certificate.not_after)
        } else if certificate.expires_within(WARNING_DAYS, now) {
            ("expires on", certificate.not_after)
        } else {
            return None;
        };

        let remedy =
            if self.is_renewed() { "" } else { "; it was not issued by the cluster, so replace it yourself" };
        Some(format!("{path} {verb} {}{remedy}", day.strftime("%F")))
    }
}

/// Renews the CAs of `data_dir` and the certificates that they issued, if renewal is due. Performs blocking I/O.
///
/// # Errors
/// Returns the first [`PkiError`]. The remaining certificates are still renewed.
pub fn renew(data_dir: &Path, now: Timestamp) -> Result<(), PkiError> {
    let mut outcome = Ok(());
    for issued in issued_certificates(data_dir) {
        let renewed = Pki::open(issued.ca_dir, now).and_then(|pki| pki.renew(&issued.name));
        if outcome.is_ok() {
            outcome = renewed;
        }
    }
    outcome
}

/// Reissues, with new keys, every certificate that the CAs of `data_dir` issued, and returns their paths.
/// Performs blocking I/O.
///
/// # Errors
/// Returns a [`PkiError`] that names the affected file.
pub fn reissue(data_dir: &Path, now: Timestamp) -> Result<Vec<PathBuf>, PkiError> {
    let mut reissued = Vec::new();
    for issued in issued_certificates(data_dir) {
        let is_reissued = Pki::open(issued.ca_dir, now)?.reissue(&issued.name)?;
        if is_reissued {
            reissued.push(issued.path);
        }
    }
    Ok(reissued)
}

/// A certificate in a directory that has a CA.
struct IssuedCertificate {
    ca_dir: PathBuf,
    /// The file's name without its extension.
    name: String,
    /// The file's path relative to the data directory.
    path: PathBuf,
}

fn issued_certificates(data_dir: &Path) -> Vec<IssuedCertificate> {
    let mut issued = Vec::new();
    for CertificateFile { path, .. } in CertificateFile::all(data_dir) {
        let Some(parent) = path.parent() else { continue };
        let Some(name) = path.file_stem().and_then(OsStr::to_str) else { continue };

        let ca_dir = data_dir.join(parent);
        if ca_dir.join("ca.crt").exists() {
            issued.push(IssuedCertificate { ca_dir, name: name.to_owned(), path });
        }
    }
    issued
}

/// Returns the `.crt` and `.pem` files in `dir`. All paths are relative to the data directory.
fn certificate_paths(data_dir: &Path, dir: &Path) -> Vec<PathBuf> {
    // Which directories exist depends on the machine's roles.
    let Ok(entries) = data_dir.join(dir).read_dir() else { return Vec::new() };

    let mut paths = Vec::new();
    for entry in entries.flatten() {
        let path = dir.join(entry.file_name());
        if path.extension().is_some_and(|extension| extension == "crt" || extension == "pem") {
            paths.push(path);
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_expiry_warns_until_reissued() {
        let dir = tempfile::tempdir().unwrap();
        let day = |days: i64| Timestamp::from_second(1_767_225_600 + days * 86_400).unwrap();
        Pki::open(dir.path().join("pki/etcd"), day(0))
            .unwrap()
            .server("server", "one", &["localhost"], &[])
            .unwrap();
        let warnings = |days| {
            Vec::from_iter(CertificateFile::all(dir.path()).iter().filter_map(|file| file.warning(day(days))))
        };
        assert!(warnings(334).is_empty());
        assert_eq!(warnings(335), ["pki/etcd/server.crt expires on 2027-01-01"]);
        assert_eq!(warnings(366), ["pki/etcd/server.crt expired on 2027-01-01"]);
        assert_eq!(reissue(dir.path(), day(366)).unwrap(), [Path::new("pki/etcd/server.crt")]);
        assert!(warnings(366).is_empty());
        renew(dir.path(), day(11 * 365)).unwrap();
        assert!(warnings(11 * 365).is_empty());
    }
}
