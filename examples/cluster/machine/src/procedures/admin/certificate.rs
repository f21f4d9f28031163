//! Lists and reissues a machine's certificates.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube_cluster_compose::Failure;
use kube_cluster_compose::certificates::{CertificateFile, reissue};
use kube_cluster_programs::failure::{Error, ErrorKind};

/// Returns the certificates of the machine with the data directory `dir`.
///
/// # Errors
/// Refuses a directory that has none.
pub fn certificates(dir: &Path) -> Result<Vec<CertificateFile>, Error> {
    let files = CertificateFile::all(dir);
    if files.is_empty() {
        return Err(Error::new(ErrorKind::Refused, format!("{} has no certificates", dir.display())));
    }
    Ok(files)
}

/// Reissues the machine's certificates with new keys, and returns their files. A running cluster reloads them.
///
/// # Errors
/// Refuses a worker node, which has no CA.
pub fn rotate_certificates(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    if !dir.join("pki/ca.crt").exists() {
        let cause =
            format!("{} has no CA: the kubelet of a worker rotates its own certificates", dir.display());
        return Err(Error::new(ErrorKind::Refused, cause));
    }
    Ok(reissue(dir, Timestamp::now()).map_err(Failure::from)?)
}
