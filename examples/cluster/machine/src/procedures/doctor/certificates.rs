//! Checks the certificates in the data directory, and the system clock that their validity depends on.

use std::path::Path;

use jiff::Timestamp;
use kube_cluster_compose::certificates::CertificateFile;
use tokio::process::Command;

use crate::components::health::{Reason, checks};
use crate::components::maintenance::own_certificate;
use crate::config::MachineConfig;
use crate::host::preflight::PreflightCheckResult;
use crate::resolve::specs::CertificatesSpec;

pub(super) fn check(machine: &MachineConfig) -> Vec<PreflightCheckResult> {
    let mut results = Vec::new();
    for (reason, cause) in own_certificate::faults(&CertificatesSpec::detect(machine)) {
        if let Some(cause) = cause {
            results.push(PreflightCheckResult::from(reason.because(cause)));
        }
    }

    results.extend(check_expiry(&CertificateFile::all(&machine.data_dir), Timestamp::now()));
    results
}

fn check_expiry(files: &[CertificateFile], now: Timestamp) -> Vec<PreflightCheckResult> {
    let problems = checks::certificates(files, now).into_iter().map(|condition| {
        // A certificate that is still valid does not prevent a start.
        if condition.is(Reason::CertificateExpirationWarning) {
            PreflightCheckResult::warning(condition.cause, condition.remedy)
        } else {
            condition.into()
        }
    });

    let earliest_expiry = files.iter().filter_map(|file| Some(file.certificate.as_ref()?.not_after)).min();
    let ok_message = match earliest_expiry {
        Some(until) => format!("{}, valid until {} or later", files.len(), until.strftime("%F")),
        None => "none yet".to_owned(),
    };
    PreflightCheckResult::problems_or_ok(problems, ok_message)
}

/// Checks that the system clock is synchronized, and not behind the certificates in `dir`.
pub(super) async fn clock(dir: &Path) -> PreflightCheckResult {
    let now = Timestamp::now();
    let remedy = "timedatectl set-ntp true, or install chrony";
    let now_text = now.strftime("%F %T UTC");

    let issued_at =
        CertificateFile::all(dir).into_iter().filter_map(|file| Some(file.certificate?.not_before)).max();
    if let Some(issued_at) = issued_at
        && issued_at > now
    {
        let message =
            format!("it is {now_text} here, but a certificate is from {}", issued_at.strftime("%F"));
        return PreflightCheckResult::failure(message, remedy);
    }

    // A host without systemd has no `timedatectl`, which is no fault.
    let output =
        Command::new("timedatectl").args(["show", "--property=NTPSynchronized", "--value"]).output().await;
    let answer = output.map(|output| output.stdout).unwrap_or_default();
    match answer.trim_ascii() {
        b"yes" => PreflightCheckResult::ok(format!("{now_text}, synchronized")),
        b"no" => PreflightCheckResult::warning(format!("{now_text}, not synchronized"), remedy),
        _ => PreflightCheckResult::ok(format!(
            "{now_text}; timedatectl cannot tell whether it is synchronized"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::severity::Severity;

    #[test]
    fn doctor_warns_before_certificate_expires() {
        let dir = tempfile::tempdir().unwrap();
        let now = Timestamp::now();
        let pki = kube_api::pki::Pki::open(dir.path().join("pki"), now).unwrap();
        pki.server("apiserver", "kube-apiserver", &["localhost"], &[]).unwrap();
        for (days, expected) in [(0, None), (350, Some(Severity::Warning)), (370, Some(Severity::Error))] {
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
