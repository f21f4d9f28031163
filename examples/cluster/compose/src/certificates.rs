//! The certificates of a data directory, and when they expire. [`kube_api::pki`] issues, renews and rotates them.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube_api::pki::{Certificate, Pki, PkiError};

/// The folders with a CA of their own, below `pki`.
pub const AUTHORITIES: [&str; 3] = ["", "etcd", "front-proxy"];
/// Where a joined node keeps what the cluster issued to it.
const KUBELET: &str = "kubelet/pki";
/// A certificate is warned of so many days before its end. Those that renew themselves do so earlier.
pub const WARNING_DAYS: i64 = 30;

/// A certificate file of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateFile {
    /// Its path within the data directory.
    pub path: PathBuf,
    /// Its first certificate; `None` if it cannot be read.
    pub certificate: Option<Certificate>,
}

impl CertificateFile {
    /// All of a data directory, sorted by path. Blocks.
    pub fn all(data_dir: &Path) -> Vec<Self> {
        let folders = AUTHORITIES.iter().map(|folder| Path::new("pki").join(folder)).chain([KUBELET.into()]);
        let files = folders.flat_map(|folder| {
            let entries = data_dir.join(&folder).read_dir().into_iter().flatten().flatten();
            entries.map(move |entry| folder.join(entry.file_name()))
        });
        let is_certificate =
            |path: &PathBuf| path.extension().is_some_and(|ending| ending == "crt" || ending == "pem");
        let mut paths: Vec<PathBuf> = files.filter(is_certificate).collect();
        paths.sort();
        let read = |path: PathBuf| {
            let text = kube_api_compat::text::read(data_dir.join(&path)).unwrap_or_default();
            Self { certificate: Certificate::parse(&text), path }
        };
        paths.into_iter().map(read).collect()
    }

    /// Whether the cluster renews it. Every other one is the operator's to replace.
    pub fn is_renewed(&self) -> bool {
        self.path.starts_with(KUBELET) || self.certificate.as_ref().is_some_and(Certificate::is_managed)
    }

    /// What is wrong with it, if it is unreadable, not yet valid, or within [`WARNING_DAYS`] of its end.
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

/// Renews the CAs of `data_dir`, and the certificates that they issued, where that is due. Blocks.
///
/// # Errors
/// The first [`PkiError`]; the other certificates are renewed all the same.
pub fn renew(data_dir: &Path, now: Timestamp) -> Result<(), PkiError> {
    let renewed = issued(data_dir).map(|(folder, name, _)| Pki::open(folder, now)?.renew(&name));
    renewed.fold(Ok(()), Result::and)
}

/// Issues every certificate again that the CAs of `data_dir` issued, with new keys, and returns their paths. Blocks.
///
/// # Errors
/// [`PkiError`], naming the file.
pub fn reissue(data_dir: &Path, now: Timestamp) -> Result<Vec<PathBuf>, PkiError> {
    let mut reissued = Vec::new();
    for (folder, name, path) in issued(data_dir) {
        reissued.extend(Pki::open(folder, now)?.reissue(&name)?.then_some(path));
    }
    Ok(reissued)
}

/// The folder, name and path of each certificate that lies beside a CA.
fn issued(data_dir: &Path) -> impl Iterator<Item = (PathBuf, String, PathBuf)> {
    CertificateFile::all(data_dir).into_iter().filter_map(|CertificateFile { path, .. }| {
        let (folder, name) = (data_dir.join(path.parent()?), path.file_stem()?.to_str()?.to_owned());
        folder.join("ca.crt").exists().then_some((folder, name, path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_named_before_it_expires_and_until_it_is_reissued() {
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
