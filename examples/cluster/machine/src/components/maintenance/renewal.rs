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
use crate::host::directory::readable_entries;
use crate::resolve::specs::MaintenanceSpec;
use crate::state::keys;

const RETRY_DELAY: Duration = Duration::from_secs(10);
const SECONDS_PER_HOUR: i64 = 3600;

/// Renews certificates until the keys on disk differ from the digest `loaded`, then returns the reason for a restart.
/// `loaded` is `None` on a machine without the cluster's keys, which renews nothing.
pub(super) async fn run(spec: &MaintenanceSpec, health: &HealthBoard, loaded: Option<&str>) -> String {
    let dir = &spec.data_dir;
    let mut last_inputs = None;

    loop {
        let inputs = RenewalInputs::read(dir);
        if last_inputs.as_ref() != Some(&inputs) {
            // A store in memory would not survive the restart.
            if have_keys_changed(dir, loaded) && !spec.has_memory_store {
                return "a CA or a service account key has changed".to_owned();
            }

            let renewal = if loaded.is_some() { renew(spec).await } else { Ok(()) };
            report(spec, health, &renewal);

            if renewal.is_ok() {
                last_inputs = Some(inputs);
            } else {
                // The next pass runs even if nothing changes until then.
                last_inputs = None;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }

        tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
    }
}

/// The inputs whose change triggers a renewal pass.
#[derive(PartialEq)]
struct RenewalInputs {
    /// The current hour. The wall clock is polled rather than slept on, because it may jump.
    hour: i64,
    /// The modification time of each PKI file, if it can be read.
    modified: Vec<Option<SystemTime>>,
}

impl RenewalInputs {
    fn read(dir: &Path) -> Self {
        let hour = Timestamp::now().as_second() / SECONDS_PER_HOUR;

        let mut modified = Vec::new();
        for authority in AUTHORITIES {
            for file in readable_entries(&dir.join("pki").join(authority)) {
                modified.push(file.metadata().and_then(|metadata| metadata.modified()).ok());
            }
        }

        Self { hour, modified }
    }
}

fn have_keys_changed(dir: &Path, loaded: Option<&str>) -> bool {
    let Some(loaded) = loaded else { return false };
    keys::digest(dir).is_some_and(|current| current != loaded)
}

/// Renews everything that is due, on a blocking thread.
async fn renew(spec: &MaintenanceSpec) -> Result<(), Failure> {
    let spec = spec.clone();
    tokio::task::spawn_blocking(move || renew_blocking(&spec)).await?
}

fn renew_blocking(spec: &MaintenanceSpec) -> Result<(), Failure> {
    // Even if one certificate cannot be renewed, the kubeconfigs and static pods follow the others.
    let renewed = certificates::renew(&spec.data_dir, Timestamp::now());
    renew_kubeconfigs(&spec.certificates)?;
    static_pods::refresh(&spec.data_dir)?;
    Ok(renewed?)
}

/// Reports the outcome of a renewal pass, and the faults of a certificate that the operator has provided.
fn report(spec: &MaintenanceSpec, health: &HealthBoard, renewal: &Result<(), Failure>) {
    let cause = match renewal {
        Ok(()) => None,
        Err(error) => Some(format!("certificate renewal failed: {}", reach::explained(&**error))),
    };
    health.report(Reason::CertificateRenewalFailed, cause);

    for (reason, cause) in own_certificate::faults(&spec.certificates) {
        health.report(reason, cause);
    }
}
