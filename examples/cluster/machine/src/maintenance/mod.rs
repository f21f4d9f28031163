//! What keeps a cluster for years: the checks and the backup before a start, and then scheduled backups and certificate renewal.

pub(super) mod backups;
pub(super) mod keys;
pub(super) mod quota;
mod renewal;
mod report;
pub(crate) mod s3;
pub(super) mod state;
pub(super) mod store;

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use kube_api::pki::Pki;
use kube_cluster_backup::{Reason, Restore};
use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd_member::Removed;
use kube_cluster_programs::progress::Progress;

use crate::{MachineConfig, join};
use report::Report;
use state::State;

/// Between two looks at the files and the clock.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Before a machine of the control plane starts: refuses data that is lost, newer or of a removed member, and backs it up if another
/// program ran it last.
pub(super) async fn prepare(machine: &MachineConfig) -> Result<(), Failure> {
    let (dir, on_disk) = (&machine.data_dir, machine.has_store_on_disk());
    let (mut state, program) = (State::read(dir)?, state::program());
    super::store::check(machine)?;
    if let Err(error) = Restore::remove_abandoned(dir) {
        tracing::warn!(%error, "failed to remove the files of a killed restore");
    }
    if on_disk {
        state.refuse_loss(dir)?;
        refuse_removed(dir)?;
    }
    let has_data = on_disk && store::exists(dir) && dir.join("pki").exists();
    if has_data && state.program != program && machine.maintenance.schedule().retention > 0 {
        let taken = backups::take(dir, &machine.maintenance, Reason::Upgrade, None).await;
        let advice = "--backup-retention 0 starts without one";
        let (_, file) =
            taken.map_err(|error| format!("the backup before an upgrade failed ({advice}): {error}"))?;
        Progress::new().say(&format!("  another build ran this data last; backed up to {}", file.display()));
    }
    if dir.join("pki/ca.crt").exists() {
        // A CA that is due is renewed now, or the process would start twice.
        Pki::open(dir.join("pki"), Timestamp::now())?;
    }
    state.had_external_store = state.has_external_objects();
    (state.program, state.keys, state.is_ready) = (program, keys::digest(dir), false);
    state.server = machine.kubeconfigs_server();
    state.api_features = machine.roles.api_features();
    state.external_store = machine.has_external_store();
    machine.maintenance.store(dir)?;
    state.write(dir)
}

/// Maintains a machine that has started, until its process has to start again; why it has to.
pub(super) async fn run(machine: &MachineConfig) -> Result<String, Failure> {
    let dir = &machine.data_dir;
    let (mut state, report) = (State::read(dir)?, Report::new(machine));
    state.keys = state.keys.or_else(|| keys::digest(dir));
    let on_disk = state.keys.is_some() && machine.has_store_on_disk();
    (state.is_ready, state.has_store) = (true, state.has_store || on_disk);
    state.write(dir)?;
    tokio::select! {
        reason = renewal::run(machine, state.keys.as_deref(), &report) => Ok(reason),
        reason = join::trust_changed(dir), if state.keys.is_none() => Ok(reason),
        never = keys::publish(machine), if state.keys.is_some() => match never {},
        never = backups::scheduled(machine, &report), if on_disk => match never {},
        never = report.serve() => match never {},
        removed = removed(dir), if on_disk => Err(removed),
    }
}

/// Waits until this machine's etcd member hears that it was removed.
pub(super) async fn removed(dir: &Path) -> Failure {
    loop {
        if let Err(removed) = refuse_removed(dir) {
            return removed;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn refuse_removed(dir: &Path) -> Result<(), Failure> {
    let why = "this machine's etcd member was removed from the cluster: run `cluster leave --force`, then join again";
    Ok(Removed::check(&dir.join("store")).map_err(|_| why)?)
}
