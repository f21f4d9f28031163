//! Long-term cluster maintenance: the checks and the upgrade backup before startup, then scheduled backups
//! and certificate renewal.

pub(crate) mod backups;
pub(crate) mod deleted_namespaces;
pub(crate) mod own_certificate;
mod renewal;
pub(crate) mod s3;
pub(crate) mod trusted_keys;

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use kube_api::pki::Pki;
use kube_cluster_backup::{BackupReason, Restore};
use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::is_disk_full;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::progress::Progress;
use kube_ctrl_informer::next_poll;

use super::bootstrap::ca_rotation;
use super::health::{HealthBoard, Reason};
use crate::resolve::specs::{DataDirSpec, MaintenanceSpec};
use crate::state::history::{self, ClusterBinding, DataDirState};
use crate::state::store::{self, refuse_removed};
use crate::state::{disk_space, fence, keys};

/// The interval at which maintenance tasks poll the data directory's files and the wall clock.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Runs before a control plane node starts. Refuses a data directory whose data is lost, has a newer format
/// or belongs to a removed etcd member. Takes a backup if a different build ran last.
pub(crate) async fn prepare(spec: &DataDirSpec, progress: &Progress) -> Result<(), Failure> {
    let dir = &spec.store.data_dir;
    let on_disk = spec.has_store_on_disk;
    let mut state = DataDirState::read(dir)?;
    let program = history::binary_fingerprint();

    store::check(&spec.store)?;
    if let Err(error) = Restore::remove_abandoned(dir) {
        tracing::warn!(%error, "failed to remove the files of a killed restore");
    }

    if on_disk {
        state.check_no_data_loss(dir)?;
        refuse_removed(dir)?;
    }

    disk_space::release_reserve_if_full(dir);
    restore_lost_epoch(dir)?;

    let has_data = on_disk && store::exists(dir) && dir.join("pki").exists();
    if has_data && state.program != program && spec.maintenance.schedule().retention > 0 {
        back_up_before_upgrade(spec, progress).await?;
        // The backup has added itself to the state file, which is overwritten below.
        state.backups = DataDirState::read(dir)?.backups;
    }

    if dir.join("pki/ca.crt").exists() {
        // Renew an expiring CA up front. Renewing it after startup would cause an immediate restart.
        Pki::open(dir.join("pki"), Timestamp::now()).with_kind(ErrorKind::DataLoss)?;
    }

    // A store in this directory is the machine's own. An external one that an earlier release used has to prove it.
    if !spec.store.is_external || !state.has_objects() {
        state.cluster.get_or_insert(ClusterBinding::Any);
    }

    // This start checks the store's cluster again, and records a new refusal if that fails.
    if state.refusal.as_ref().is_some_and(|refusal| refusal.reason == Reason::ForeignCluster.row().name) {
        state.refusal = None;
    }

    state.had_external_store = state.has_external_objects();
    state.program = program;
    state.keys = keys::digest(dir);
    state.is_ready = false;
    state.server = spec.kubeconfigs_server.clone();
    state.api_features = spec.api_features.clone();
    state.external_store = spec.store.is_external;

    s3::check(&spec.maintenance).with_kind(ErrorKind::InvalidConfig)?;
    match spec.maintenance.store(dir) {
        Err(error) if is_disk_full(&error) => {
            tracing::warn!(%error, "failed to save the maintenance flags; they apply to this start only");
        }
        stored => stored?,
    }
    state.write_at_start(dir)
}

async fn back_up_before_upgrade(spec: &DataDirSpec, progress: &Progress) -> Result<(), Failure> {
    let dir = &spec.store.data_dir;
    let taken = backups::take(dir, &spec.maintenance, BackupReason::Upgrade, None, progress).await;
    let (_, file) = taken.map_err(|error| {
        let advice = "--backup-retention 0 starts without one";
        ErrorKind::of(&*error).because(format!("the backup before an upgrade failed ({advice}): {error}"))
    })?;

    progress.say(&format!("  another build ran this data last; backed up to {}", file.display()));
    Ok(())
}

/// Records the last recovery again if its record is lost. Otherwise the API server's next certificate would lack the
/// name that workers and kubeconfigs require.
fn restore_lost_epoch(dir: &Path) -> Result<(), Failure> {
    if !dir.join(fence::FILE).exists()
        && let Some(epoch) = fence::epoch_in_certificate(dir)
    {
        fence::add_epochs(dir, vec![epoch])?;
    }
    Ok(())
}

/// Runs the maintenance tasks of a started machine until a restart is needed, then returns the reason.
pub(crate) async fn run(spec: &MaintenanceSpec, health: &HealthBoard) -> Result<String, Failure> {
    let dir = &spec.data_dir;
    let state = DataDirState::read(dir)?;

    // A new cluster had no keys yet when its start was prepared. A worker never has any.
    let loaded_keys = state.keys.or_else(|| keys::digest(dir));
    let is_control_plane = loaded_keys.is_some();
    let on_disk = is_control_plane && spec.has_store_on_disk;
    let takes_backups = on_disk || state.external_store;

    let record_readiness = DataDirState::update_once_disk_has_room(dir, |stored: &mut DataDirState| {
        stored.set_release();
        stored.keys.clone_from(&loaded_keys);
        stored.is_ready = true;
        stored.has_store |= on_disk;
        if is_control_plane {
            // A start on a full disk has not recorded it.
            stored.program = history::binary_fingerprint();
        }
    });

    tokio::select! {
        biased;
        Err(error) = record_readiness => Err(error),
        never = disk_space::keep_reserve(dir), if on_disk => match never {},
        reason = renewal::run(spec, health, loaded_keys.as_deref()) => Ok(reason),
        reason = ca_rotation::wait_for_ca_change(dir), if !is_control_plane => Ok(reason),
        never = trusted_keys::publish(&spec.certificates), if is_control_plane => match never {},
        never = backups::run_scheduled(spec, health), if takes_backups => match never {},
        removed = wait_for_member_removal(dir), if on_disk => Err(removed),
    }
}

/// Waits until this machine's etcd member learns that it was removed from the cluster.
pub(super) async fn wait_for_member_removal(dir: &Path) -> Failure {
    loop {
        if let Err(removed) = refuse_removed(dir) {
            return removed;
        }
        tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
    }
}
