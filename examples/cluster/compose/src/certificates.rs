//! Lists the certificates of a data directory and checks their expiry. [`kube_api::pki`] issues, renews and
//! rotates them.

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
        let dirs = AUTHORITIES.iter().map(|dir| Path::new("pki").join(dir)).chain([KUBELET_PKI_DIR.into()]);
        let files = dirs.flat_map(|dir| {
            let entries = data_dir.join(&dir).read_dir().into_iter().flatten().flatten();
            entries.map(move |entry| dir.join(entry.file_name()))
        });
        let is_certificate = |path: &PathBuf| {
            path.extension().is_some_and(|extension| extension == "crt" || extension == "pem")
        };
        let mut paths: Vec<PathBuf> = files.filter(is_certificate).collect();
        paths.sort();
        let read = |path: PathBuf| {
            let text = kube_shared_base::text::read(data_dir.join(&path)).unwrap_or_default();
            Self { certificate: Certificate::parse(&text), path }
        };
        paths.into_iter().map(read).collect()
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
        let (verb, day) = match certificate {
            early if now < early.not_before => ("is not valid before", early.not_before),
            expired if expired.expires_within(0, now) => ("expired on", expired.not_after),
            soon if soon.expires_within(WARNING_DAYS, now) => ("expires on", soon.not_after),
            _ => return None,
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
    let renewed = issued_certificates(data_dir).map(|(dir, name, _)| Pki::open(dir, now)?.renew(&name));
    renewed.fold(Ok(()), Result::and)
}

/// Reissues, with new keys, every certificate that the CAs of `data_dir` issued, and returns their paths.
/// Performs blocking I/O.
///
/// # Errors
/// Returns a [`PkiError`] that names the affected file.
pub fn reissue(data_dir: &Path, now: Timestamp) -> Result<Vec<PathBuf>, PkiError> {
    let mut reissued = Vec::new();
    for (dir, name, path) in issued_certificates(data_dir) {
        reissued.extend(Pki::open(dir, now)?.reissue(&name)?.then_some(path));
    }
    Ok(reissued)
}

/// Returns the directory, name and relative path of each certificate in a directory that has a CA.
fn issued_certificates(data_dir: &Path) -> impl Iterator<Item = (PathBuf, String, PathBuf)> {
    CertificateFile::all(data_dir).into_iter().filter_map(|CertificateFile { path, .. }| {
        let dir = data_dir.join(path.parent()?);
        let name = path.file_stem()?.to_str()?.to_owned();
        dir.join("ca.crt").exists().then_some((dir, name, path))
    })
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
