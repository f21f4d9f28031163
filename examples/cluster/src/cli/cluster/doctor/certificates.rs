//! The certificates of the data folder, and the clock that they depend on.

use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use tokio::process::Command;
use x509_parser::pem::Pem;

use super::Finding;

const FOLDERS: [&str; 4] = ["pki", "pki/etcd", "pki/front-proxy", "kubelet/pki"];
const SOON: SignedDuration = SignedDuration::from_hours(30 * 24);

/// A certificate's file, and from when until when it is valid if it can be read.
type Certificate = (PathBuf, Option<(Timestamp, Timestamp)>);

fn read(dir: &Path) -> Vec<Certificate> {
    let files = FOLDERS.iter().flat_map(|folder| dir.join(folder).read_dir().into_iter().flatten().flatten());
    let is_certificate =
        |file: &PathBuf| file.extension().is_some_and(|ending| ending == "crt" || ending == "pem");
    let mut files: Vec<_> = files.map(|entry| entry.path()).filter(is_certificate).collect();
    files.sort();
    files.into_iter().map(|file| (file.clone(), validity(&file))).collect()
}

fn validity(file: &Path) -> Option<(Timestamp, Timestamp)> {
    let text = std::fs::read(file).ok()?;
    let pem = Pem::iter_from_buffer(&text).map_while(Result::ok).find(|pem| pem.label == "CERTIFICATE")?;
    let validity = pem.parse_x509().ok()?.validity().clone();
    let time = |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).ok();
    time(validity.not_before).zip(time(validity.not_after))
}

pub(super) fn check(dir: &Path) -> Vec<Finding> {
    judge(&read(dir), Timestamp::now())
}

fn judge(certificates: &[Certificate], now: Timestamp) -> Vec<Finding> {
    let faults = certificates.iter().filter_map(|(file, validity)| {
        let is_ca = file.file_stem().is_some_and(|name| name == "ca");
        let remedy =
            if is_ca { "restore the CA from a backup" } else { "restart the cluster, which renews it" };
        let Some((_, until)) = validity else {
            return Some(Finding::failure(format!("{} cannot be read", file.display()), remedy));
        };
        let what = |verb| format!("{} {verb} on {}", file.display(), until.strftime("%F"));
        match until.duration_since(now) {
            left if left.is_negative() => Some(Finding::failure(what("expired"), remedy)),
            left => (left < SOON).then(|| Finding::warning(what("expires"), remedy)),
        }
    });
    let first = certificates.iter().filter_map(|(_, validity)| Some(validity.as_ref()?.1)).min();
    let well =
        first.map(|until| format!("{}, valid until {} or later", certificates.len(), until.strftime("%F")));
    Finding::all(faults, well.unwrap_or_else(|| "none yet".to_owned()))
}

pub(super) async fn clock(dir: &Path) -> Vec<Finding> {
    let (now, remedy) = (Timestamp::now(), "timedatectl set-ntp true, or install chrony");
    let shown = now.strftime("%F %T UTC");
    let made = read(dir).into_iter().filter_map(|(_, validity)| Some(validity?.0)).max();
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
    use super::super::Level;
    use super::*;

    #[test]
    fn a_certificate_is_named_before_it_expires() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Timestamp::now());
        let pki = kube_api::pki::Pki::open(dir.path().join("pki"), now).unwrap();
        pki.server("apiserver", "kube-apiserver", &["localhost"], &[]).unwrap();
        for (days, expected) in [(0, Level::Ok), (350, Level::Warning), (370, Level::Failure)] {
            let findings = judge(&read(dir.path()), now + SignedDuration::from_hours(days * 24));
            let [finding] = &findings[..] else { panic!("{findings:?}") };
            assert_eq!(
                (finding.level, finding.what.contains("apiserver.crt")),
                (expected, days > 0),
                "{finding:?}"
            );
        }
    }
}
