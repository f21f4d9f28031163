//! Implements `cluster certificate check` and `cluster certificate rotate`.

use std::path::Path;

use jiff::Timestamp;
use kube_cluster_compose::Failure;
use kube_cluster_compose::certificates::{self, CertificateFile};
use kube_cluster_programs::progress::Progress;

use super::status::format_table;

/// Prints a table of the machine's certificates and their expiry dates.
///
/// # Errors
/// Returns an error if a certificate is invalid or expires within 30 days.
pub fn check_certificates(dir: &Path) -> Result<(), Failure> {
    let files = CertificateFile::all(dir);
    let now = Timestamp::now();
    if files.is_empty() {
        return Err(format!("{} has no certificates", dir.display()).into());
    }

    let rows = files.iter().filter_map(|file| {
        let certificate = file.certificate.as_ref()?;
        let renewed_by = if file.is_renewed() { "cluster" } else { "operator" };
        let expires = certificate.not_after.strftime("%F");
        let days = certificate.not_after.duration_since(now).as_hours() / 24;
        Some([
            file.path.display().to_string(),
            expires.to_string(),
            days.to_string(),
            certificate.issuer.clone(),
            renewed_by.to_owned(),
        ])
    });
    Progress::new().say(&format_table(["CERTIFICATE", "EXPIRES", "DAYS", "ISSUER", "RENEWED BY"], rows));

    let warnings: Vec<String> = files.iter().filter_map(|file| file.warning(now)).collect();
    if warnings.is_empty() { Ok(()) } else { Err(warnings.join("\n").into()) }
}

/// Reissues the machine's certificates with new keys. A running cluster reloads them.
///
/// # Errors
/// Returns an error on a worker node, which has no CA.
pub fn rotate_certificates(dir: &Path) -> Result<(), Failure> {
    if !dir.join("pki/ca.crt").exists() {
        return Err(format!(
            "{} has no CA: the kubelet of a worker rotates its own certificates",
            dir.display()
        )
        .into());
    }

    for path in certificates::reissue(dir, Timestamp::now())? {
        Progress::new().say(&format!("{} is issued again", path.display()));
    }
    Progress::new().say("a running cluster reloads them and updates its kubeconfigs within 10 s");
    Ok(())
}
