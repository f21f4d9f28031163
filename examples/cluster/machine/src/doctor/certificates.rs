//! The certificates of the data folder, and the clock that they depend on.

use std::path::Path;

use jiff::Timestamp;
use kube_cluster_compose::certificates::CertificateFile;
use tokio::process::Command;

use super::Finding;

pub(super) fn check(dir: &Path) -> Vec<Finding> {
    judge(&CertificateFile::all(dir), Timestamp::now())
}

fn judge(files: &[CertificateFile], now: Timestamp) -> Vec<Finding> {
    let faults = files.iter().filter_map(|file| {
        let remedy = match file.is_renewed() {
            true => "start the cluster, which renews it; if it runs, its log says why it cannot",
            false => "replace it, or delete it and restart to have one issued; restore a CA from a backup",
        };
        let is_valid = file.certificate.as_ref().is_some_and(|it| !it.expires_within(0, now));
        let what = file.warning(now)?;
        Some(if is_valid { Finding::warning(what, remedy) } else { Finding::failure(what, remedy) })
    });
    let first = files.iter().filter_map(|file| Some(file.certificate.as_ref()?.not_after)).min();
    let well = first.map(|until| format!("{}, valid until {} or later", files.len(), until.strftime("%F")));
    Finding::all(faults, well.unwrap_or_else(|| "none yet".to_owned()))
}

pub(super) async fn clock(dir: &Path) -> Vec<Finding> {
    let (now, remedy) = (Timestamp::now(), "timedatectl set-ntp true, or install chrony");
    let shown = now.strftime("%F %T UTC");
    let made =
        CertificateFile::all(dir).into_iter().filter_map(|file| Some(file.certificate?.not_before)).max();
    if let Some(made) = made.filter(|made| *made > now) {
        return vec![Finding::failure(
            format!("it is {shown} here, but a certificate is from {}", made.strftime("%F")),
            remedy,
        )];
    }
    let asked =
        Command::new("timedatectl").args(["show", "--property=NTPSynchronized", "--value"]).output().await;
    vec![match asked.map(|answer| answer.stdout).unwrap_or_default().trim_ascii() {
        b"yes" => Finding::ok(format!("{shown}, synchronized")),
        b"no" => Finding::warning(format!("{shown}, not synchronized"), remedy),
        _ => Finding::ok(format!("{shown}; timedatectl cannot tell whether it is synchronized")),
    }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Level;

    #[test]
    fn a_certificate_is_named_before_it_expires() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
        let pki = kube_api::pki::Pki::open(dir.path().join("pki"), now).unwrap();
        pki.server("apiserver", "kube-apiserver", &["localhost"], &[]).unwrap();
        for (days, expected) in [(0, Level::Ok), (350, Level::Warning), (370, Level::Failure)] {
            let findings =
                judge(&CertificateFile::all(dir.path()), now + jiff::SignedDuration::from_hours(days * 24));
            let [finding] = &findings[..] else { panic!("{findings:?}") };
            assert_eq!(
                (finding.level, finding.what.contains("apiserver.crt")),
                (expected, days > 0),
                "{finding:?}"
            );
        }
    }
}
