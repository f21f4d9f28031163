//! Renews certificates and kubeconfigs while the machine runs.
//!
//! Servers and clients read renewed files by themselves, and static pods that do not are replaced. Only a change of a CA or of the
//! service account keys, on which nearly every part depends, starts the process again; containers keep running.

use std::path::Path;
use std::time::SystemTime;

use jiff::Timestamp;
use kube_cluster_compose::certificates::{AUTHORITIES, CertificateFile};
use kube_cluster_compose::{Failure, certificates};
use kube_cluster_programs::reach;

use super::report::Report;
use super::{POLL_INTERVAL, keys};
use crate::{MachineConfig, Store, fence, pki, static_pods};

/// Runs until the keys are others than those `loaded`; then, why the process has to start again.
pub(super) async fn run(machine: &MachineConfig, loaded: Option<&str>, report: &Report) -> String {
    let (dir, mut seen) = (&machine.data_dir, None);
    loop {
        let now = Some(look(dir));
        if std::mem::replace(&mut seen, now.clone()) != now {
            let has_changed =
                keys::digest(dir).is_some_and(|keys| loaded.is_some_and(|loaded| loaded != keys));
            if has_changed && machine.control_plane.store != Store::Memory {
                return "a CA or a service account key has changed".to_owned();
            }
            pass(machine, loaded.is_some(), report).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What a pass depends on: the hour, and the files. The wall clock is read, not slept on, since it may be set.
fn look(dir: &Path) -> (i64, Vec<Option<SystemTime>>) {
    let folders = AUTHORITIES.iter().map(|folder| dir.join("pki").join(folder));
    let files = folders.flat_map(|folder| folder.read_dir().into_iter().flatten().flatten());
    (Timestamp::now().as_second() / 3600, files.map(|file| file.metadata().ok()?.modified().ok()).collect())
}

async fn pass(machine: &MachineConfig, has_ca: bool, report: &Report) {
    let own = machine.clone();
    let renewed = tokio::task::spawn_blocking(move || if has_ca { renew(&own) } else { Ok(()) }).await;
    if let Err(error) = renewed.unwrap_or_else(|panic| Err(panic.into())) {
        let message = format!("certificate renewal failed: {}", reach::explained(&*error));
        report.warn("CertificateRenewalFailed", &message).await;
    }
    let latest = fence::read_epochs(&machine.data_dir).unwrap_or_default().pop();
    if let Some(epoch) = latest.filter(|_| fence::epoch_in_certificate(&machine.data_dir) < latest) {
        let message = format!(
            "pki/apiserver.crt lacks the name {}, which workers may require since the last recovery or restore",
            epoch.server_name()
        );
        report.warn("CertificateNameMissing", &message).await;
    }
    for warning in
        CertificateFile::all(&machine.data_dir).iter().filter_map(|file| file.warning(Timestamp::now()))
    {
        report.warn("CertificateExpirationWarning", &warning).await;
    }
}

fn renew(machine: &MachineConfig) -> Result<(), Failure> {
    let renewed = certificates::renew(&machine.data_dir, Timestamp::now());
    pki::renew_kubeconfigs(machine)?;
    static_pods::refresh(machine)?;
    Ok(renewed?)
}
