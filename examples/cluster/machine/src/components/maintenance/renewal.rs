//! Renews certificates and kubeconfigs while the machine is running.
//!
//! Servers and clients reload renewed files automatically, and static pods that cannot reload are replaced.
//! Only a change of a CA or of the service account keys, on which almost every component depends, restarts
//! the process. Containers keep running.

use std::path::Path;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use kube_cluster_compose::Failure;
use kube_cluster_compose::certificates::{self, AUTHORITIES};
use kube_cluster_programs::reach;
use kube_ctrl_informer::next_poll;

use super::{POLL_INTERVAL, own_certificate};
use crate::components::certificates::renew_kubeconfigs;
use crate::components::health::{HealthBoard, Reason};
use crate::components::static_pods;
use crate::resolve::specs::MaintenanceSpec;
use crate::state::keys;

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Renews certificates until the keys on disk differ from those `loaded`, then returns the reason for a restart.
pub(super) async fn run(spec: &MaintenanceSpec, health: &HealthBoard, loaded: Option<&str>) -> String {
    let dir = &spec.data_dir;
    let mut last_inputs = None;

    loop {
        let inputs = Some(renewal_inputs(dir));
        if std::mem::replace(&mut last_inputs, inputs.clone()) != inputs {
            let has_changed =
                keys::digest(dir).is_some_and(|keys| loaded.is_some_and(|loaded| loaded != keys));
            if has_changed && !spec.has_memory_store {
                return "a CA or a service account key has changed".to_owned();
            }

            if !renewal_pass(spec, health, loaded.is_some()).await {
                last_inputs = None;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }

        tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
    }
}

/// Returns the inputs whose change triggers a renewal pass: the current hour and the PKI files' modification
/// times. The wall clock is polled rather than slept on, because it may jump.
fn renewal_inputs(dir: &Path) -> (i64, Vec<Option<SystemTime>>) {
    let dirs = AUTHORITIES.iter().map(|pki_dir| dir.join("pki").join(pki_dir));
    let files = dirs.flat_map(|pki_dir| pki_dir.read_dir().into_iter().flatten().flatten());
    (Timestamp::now().as_second() / 3600, files.map(|file| file.metadata().ok()?.modified().ok()).collect())
}

/// Returns whether every renewal that was due has succeeded.
async fn renewal_pass(spec: &MaintenanceSpec, health: &HealthBoard, has_ca: bool) -> bool {
    let owned = spec.clone();
    let renewed = tokio::task::spawn_blocking(move || if has_ca { renew(&owned) } else { Ok(()) }).await;
    let error = renewed.unwrap_or_else(|panic| Err(panic.into())).err();
    let cause = error.map(|error| format!("certificate renewal failed: {}", reach::explained(&*error)));
    let has_succeeded = cause.is_none();

    health.report(Reason::CertificateRenewalFailed, cause);
    for (reason, cause) in own_certificate::faults(&spec.certificates) {
        health.report(reason, cause);
    }
    has_succeeded
}

fn renew(spec: &MaintenanceSpec) -> Result<(), Failure> {
    let renewed = certificates::renew(&spec.data_dir, Timestamp::now());
    renew_kubeconfigs(&spec.certificates)?;
    static_pods::refresh(&spec.data_dir)?;
    Ok(renewed?)
}
