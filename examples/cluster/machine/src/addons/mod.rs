//! The addon manager, which keeps a directory of manifests applied to the cluster.
//!
//! The applied objects are recorded in an inventory in the data directory, so that removing a manifest prunes
//! its objects, even across a restart. An object is pruned only if it was applied from the same directory: a
//! missing, recreated or different directory never causes deletions.

mod apply;
mod directory;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_programs::{host, json_file, reach};
use tokio::time::{Instant, sleep};

use crate::MachineConfig;
use crate::health::{HealthBoard, Reason};
use apply::{AddonApplier, AppliedObject};
use directory::ManifestListing;
use kube_cluster_compose::TaskSupervisor;

const INVENTORY_FILE: &str = "addons.json";
/// The resync period, after which modified or deleted addon objects are repaired.
const RESYNC_PERIOD: Duration = Duration::from_secs(30);
/// The retry interval after a failed apply. A missing CRD, namespace or webhook may have become available by then.
const RETRY_INTERVAL: Duration = Duration::from_secs(4);

/// The applied objects by UID, each with the name of its manifest file.
type AddonInventory = BTreeMap<String, (String, AppliedObject)>;

pub(super) fn start(
    machine: &MachineConfig,
    admin: Client,
    supervisor: &TaskSupervisor,
) -> Result<(), Failure> {
    let dir = machine.control_plane.addons_dir.clone().unwrap_or_else(|| machine.data_dir.join("addons"));
    if machine.control_plane.addons_dir.is_some() && !dir.exists() {
        tracing::warn!("--addons-dir {} does not exist, and is created empty", dir.display());
    }
    // Ignores the error, because the listing reports a missing directory, which may also appear later.
    let _ = std::fs::create_dir_all(&dir);
    let inventory_path = machine.data_dir.join(INVENTORY_FILE);
    let addons = AddonManager {
        admin,
        health: machine.health.clone(),
        applied: json_file::read(&inventory_path)?.unwrap_or_default(),
        dir,
        inventory_path,
    };
    supervisor.spawn_until_shutdown("addons", addons.run());
    Ok(())
}

/// Returns the manifests in `--addons-dir` by relative path, for a backup. Returns `None` if there are none.
pub(super) fn files_for_backup(dir: &Path) -> Option<BTreeMap<String, PathBuf>> {
    let listing = directory::list(dir)
        .inspect_err(|error| tracing::warn!("the backup lacks the addons of {}: {error}", dir.display()));
    let paths = listing.ok()?.files.into_keys().map(|name| (name.clone(), dir.join(name)));
    Some(BTreeMap::from_iter(paths.filter(|(_, path)| path.is_file()))).filter(|files| !files.is_empty())
}

struct AddonManager {
    admin: Client,
    health: HealthBoard,
    dir: PathBuf,
    inventory_path: PathBuf,
    applied: AddonInventory,
}

impl AddonManager {
    async fn run(mut self) {
        let (mut last_listing, mut synced_listing, mut next_sync, mut logged) =
            (None, None, Instant::now(), BTreeSet::new());
        loop {
            let files = Some(directory::list(&self.dir).map_err(|error| error.to_string()));
            // Syncs only after two identical listings in a row, because a file that is being saved may
            // briefly be empty.
            if std::mem::replace(&mut last_listing, files) == last_listing
                && (last_listing != synced_listing || Instant::now() >= next_sync)
            {
                let problems = match &last_listing {
                    Some(Ok(files)) => self.sync(files).await,
                    other => other.iter().filter_map(|listed| listed.clone().err()).collect(),
                };
                problems
                    .difference(&logged)
                    .for_each(|problem| tracing::warn!("{}: {problem}", self.dir.display()));
                (synced_listing, next_sync) = (
                    last_listing.clone(),
                    Instant::now() + if problems.is_empty() { RESYNC_PERIOD } else { RETRY_INTERVAL },
                );
                self.health
                    .report(Reason::AddonFailed, problems.iter().map(|problem| format!("addon {problem}")));
                logged = problems;
            }
            sleep(host::POLL).await;
        }
    }

    /// Applies all manifests and prunes the objects that are no longer in any. Returns the error messages.
    async fn sync(&mut self, ManifestListing { identity, files }: &ManifestListing) -> BTreeSet<String> {
        let (mut applier, mut current, mut problems) =
            (AddonApplier::new(&self.admin, identity), AddonInventory::new(), BTreeSet::new());
        for file in files.keys() {
            let parsed = directory::read_objects(&self.dir.join(file))
                .map_err(|error| problems.insert(format!("{file}: {error}")));
            for object in parsed.unwrap_or_default() {
                match applier.apply(&object).await {
                    Ok((uid, applied)) => _ = current.insert(uid, (file.clone(), applied)),
                    Err(error) => {
                        _ = problems.insert(format!(
                            "{file}: {}: {}",
                            directory::describe(&object),
                            reach::explained(&*error)
                        ))
                    }
                }
            }
        }
        // Prunes only if there were no errors, because an object may have moved to a file that failed.
        let is_complete = problems.is_empty();
        for (uid, (file, applied)) in &self.applied {
            if !current.contains_key(uid)
                && (!is_complete
                    || applier
                        .prune(uid, file, applied)
                        .await
                        .map_err(|error| problems.insert(format!("{file}: {error}")))
                        .is_err())
            {
                current.insert(uid.clone(), (file.clone(), applied.clone()));
            }
        }
        if current != self.applied {
            problems.extend(
                json_file::write(&self.inventory_path, &current).err().map(|error| error.to_string()),
            );
            self.applied = current;
        }
        problems
    }
}
