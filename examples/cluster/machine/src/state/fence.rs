//! Fences off stale control plane nodes after a recovery or restore, so that clients do not connect to them.
//!
//! Stale nodes have the same CA and may form their own quorum. Each recovery therefore starts a [`RecoveryEpoch`],
//! encoded as an extra DNS name in the API server's certificate. A client that has seen the epoch requires
//! that name in every later TLS handshake. A header or an API object would not work: kubectl could not check
//! it, and a virtual IP can move between two requests.

use std::net::IpAddr;
use std::path::Path;

use jiff::Timestamp;
use kube_api::pki::Pki;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use x509_parser::extensions::GeneralName;

/// A DNS name that is in every API server's certificate and that no node can obtain.
pub(crate) const API_SERVER_NAME: &str = "kubernetes.default.svc";
const SUFFIX: &str = ".recovery.kubernetes.default.svc";
pub(crate) const FILE: &str = "pki/recoveries.json";
/// The maximum number of recovery epochs, each a DNS SAN, in the API server's certificate. Older SANs are
/// kept so that copies of earlier kubeconfigs still work.
const MAX_EPOCHS: usize = 16;

/// A fencing token: the time of a quorum recovery or restore, in Unix seconds. A later epoch supersedes an
/// earlier one, even if it restored an older backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RecoveryEpoch(pub(super) i64);

impl RecoveryEpoch {
    pub(crate) fn server_name(self) -> String {
        format!("{}{SUFFIX}", self.0)
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        name.strip_suffix(SUFFIX)?.parse().ok().map(Self)
    }
}

/// Reads the recovery epochs (the times of past recoveries and restores) from the data directory, oldest first.
pub(crate) fn read_epochs(dir: &Path) -> Result<Vec<RecoveryEpoch>, Failure> {
    Ok(json_file::read(&dir.join(FILE))?.unwrap_or_default())
}

/// Returns the time of the last recovery or restore, if this machine has a record of one.
pub(crate) fn last_recovery(dir: &Path) -> Option<Timestamp> {
    Timestamp::from_second(read_epochs(dir).ok()?.pop()?.0).ok()
}

/// Saves recovery epochs (the times of recoveries and restores) in the data directory. The API server's
/// certificate includes them as SANs from the next start on.
pub(crate) fn add_epochs(dir: &Path, new_epochs: Vec<RecoveryEpoch>) -> Result<(), Failure> {
    let mut all = [read_epochs(dir)?, new_epochs].concat();
    all.sort_unstable();
    all.dedup();
    all.drain(..all.len().saturating_sub(MAX_EPOCHS));
    if all.is_empty() { Ok(()) } else { json_file::write(&dir.join(FILE), &all) }
}

/// Records a new recovery epoch (a fencing timestamp) that is later than all stored epochs, even if the clock
/// is behind.
pub(crate) fn advance(dir: &Path, now: Timestamp) -> Result<RecoveryEpoch, Failure> {
    let next = read_epochs(dir)?.last().map_or(0, |last| last.0.saturating_add(1));
    let epoch = RecoveryEpoch(now.as_second().max(next));
    add_epochs(dir, vec![epoch]).map(|()| epoch)
}

/// Reissues the API server's certificate with one SAN per stored recovery epoch. Keeps its other SANs, which
/// come from startup flags that are not available here. A certificate that the cluster did not issue is left
/// unchanged.
pub(crate) fn reissue(dir: &Path) -> Result<(), Failure> {
    let mut names = api_server_sans(dir);
    let pki = Pki::open(dir.join("pki"), Timestamp::now())?;
    names.dns.retain(|name| RecoveryEpoch::parse(name).is_none());
    names.dns.extend(read_epochs(dir)?.into_iter().map(RecoveryEpoch::server_name));

    let dns: Vec<&str> = names.dns.iter().map(String::as_str).collect();
    pki.server("apiserver", "kube-apiserver", &dns, &names.ips)?;
    Ok(())
}

/// Returns the latest recovery epoch (a fencing timestamp) among the SANs of this machine's API server certificate.
pub(crate) fn epoch_in_certificate(dir: &Path) -> Option<RecoveryEpoch> {
    api_server_sans(dir).epochs().pop()
}

fn api_server_sans(dir: &Path) -> SubjectAltNames {
    let pem = kube_shared_base::text::read(dir.join("pki/apiserver.crt")).unwrap_or_default();
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).ok();
    certificate.as_ref().and_then(SubjectAltNames::from_certificate).unwrap_or_default()
}

#[derive(Default)]
pub(crate) struct SubjectAltNames {
    dns: Vec<String>,
    ips: Vec<IpAddr>,
}

impl SubjectAltNames {
    pub(crate) fn from_certificate(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;

        let mut names = Self::default();
        for name in &parsed.subject_alternative_name().ok()??.value.general_names {
            match name {
                GeneralName::DNSName(name) => names.dns.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => {
                    if let Ok(v4) = <[u8; 4]>::try_from(*bytes) {
                        names.ips.push(IpAddr::from(v4));
                    } else if let Ok(v6) = <[u8; 16]>::try_from(*bytes) {
                        names.ips.push(IpAddr::from(v6));
                    }
                }
                _ => {}
            }
        }
        Some(names)
    }

    /// Returns the recovery epochs among the DNS names, oldest first.
    pub(crate) fn epochs(&self) -> Vec<RecoveryEpoch> {
        let mut epochs: Vec<_> = self.dns.iter().filter_map(|name| RecoveryEpoch::parse(name)).collect();
        epochs.sort_unstable();
        epochs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_epochs_increase_and_preserve_other_sans() {
        let temp_dir = tempfile::tempdir().unwrap();
        let ip = IpAddr::from([192, 0, 2, 1]);
        let dir = temp_dir.path();
        let now = Timestamp::now();
        Pki::open(dir.join("pki"), now)
            .unwrap()
            .server("apiserver", "kube-apiserver", &["api.test"], &[ip])
            .unwrap();
        assert_eq!(epoch_in_certificate(dir), None);
        let first = advance(dir, now).unwrap();
        let second = advance(dir, Timestamp::UNIX_EPOCH).unwrap();
        assert!(second > first, "also with a clock that is behind");
        reissue(dir).unwrap();
        let names = api_server_sans(dir);
        assert_eq!((epoch_in_certificate(dir), names.ips), (Some(second), vec![ip]));
        assert!(names.dns.contains(&"api.test".to_owned()));
    }
}
