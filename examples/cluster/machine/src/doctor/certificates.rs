//! Checks the certificates in the data directory, and the system clock that their validity depends on.

use std::path::Path;

use jiff::Timestamp;
use kube_cluster_compose::certificates::CertificateFile;
use tokio::process::Command;

use super::PreflightCheckResult;

pub(super) fn check(dir: &Path) -> Vec<PreflightCheckResult> {
    check_expiry(&CertificateFile::all(dir), Timestamp::now())
}

fn check_expiry(files: &[CertificateFile], now: Timestamp) -> Vec<PreflightCheckResult> {
    let problems = files.iter().filter_map(|file| {
        let remedy = match file.is_renewed() {
            true => "start the cluster, which renews it; if it runs, its log says why it cannot",
            false => "replace it, or delete it and restart to have one issued; restore a CA from a backup",
        };
        let is_valid = file.certificate.as_ref().is_some_and(|it| !it.expires_within(0, now));
        let message = file.warning(now)?;
        Some(if is_valid {
            PreflightCheckResult::warning(message, remedy)
        } else {
            PreflightCheckResult::failure(message, remedy)
        })
    });
    let earliest_expiry = files.iter().filter_map(|file| Some(file.certificate.as_ref()?.not_after)).min();
    let ok_message = earliest_expiry
        .map(|until| format!("{}, valid until {} or later", files.len(), until.strftime("%F")));
    PreflightCheckResult::problems_or_ok(problems, ok_message.unwrap_or_else(|| "none yet".to_owned()))
}

pub(super) async fn clock(dir: &Path) -> Vec<PreflightCheckResult> {
    let (now, remedy) = (Timestamp::now(), "timedatectl set-ntp true, or install chrony");
    let now_text = now.strftime("%F %T UTC");
    let issued_at =
        CertificateFile::all(dir).into_iter().filter_map(|file| Some(file.certificate?.not_before)).max();
    if let Some(issued_at) = issued_at.filter(|issued_at| *issued_at > now) {
        return vec![PreflightCheckResult::failure(
            format!("it is {now_text} here, but a certificate is from {}", issued_at.strftime("%F")),
            remedy,
        )];
    }
    let result =
        Command::new("timedatectl").args(["show", "--property=NTPSynchronized", "--value"]).output().await;
    vec![match result.map(|output| output.stdout).unwrap_or_default().trim_ascii() {
        b"yes" => PreflightCheckResult::ok(format!("{now_text}, synchronized")),
        b"no" => PreflightCheckResult::warning(format!("{now_text}, not synchronized"), remedy),
        _ => PreflightCheckResult::ok(format!(
            "{now_text}; timedatectl cannot tell whether it is synchronized"
        )),
    }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::CheckSeverity;

    #[test]
    fn doctor_warns_before_certificate_expires() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
        let pki = kube_api::pki::Pki::open(dir.path().join("pki"), now).unwrap();
        pki.server("apiserver", "kube-apiserver", &["localhost"], &[]).unwrap();
        for (days, expected) in
            [(0, CheckSeverity::Ok), (350, CheckSeverity::Warning), (370, CheckSeverity::Failure)]
        {
            let findings = check_expiry(
                &CertificateFile::all(dir.path()),
                now + jiff::SignedDuration::from_hours(days * 24),
            );
            let [finding] = &findings[..] else { panic!("{findings:?}") };
            assert_eq!(
                (finding.level, finding.message.contains("apiserver.crt")),
                (expected, days > 0),
                "{finding:?}"
            );
        }
    }
}
