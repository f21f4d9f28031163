//! The addon manager, which keeps a directory of manifests applied to the cluster.
//!
//! The applied objects are recorded in an inventory in the data directory, so that removing a manifest prunes
//! its objects, even across a restart. An object is pruned only if it was applied from the same directory: a
//! missing, recreated or different directory never causes deletions. Neither does a file that is empty or
//! still changing. An object that existed before its manifest stays, and so does data that a pruned object owns.

mod apply;
mod cascade;
mod directory;
mod manifest;
mod origin;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube::Client;
use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::{host, json_file, reach};
use kube_ctrl_informer::next_poll;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use super::health::{HealthBoard, Reason};
use crate::resolve::specs::AddonsSpec;
use apply::{AddonApplier, AppliedObject, Pruning};
use directory::ManifestListing;

const INVENTORY_FILE: &str = "addons.json";
/// The resync period, after which modified or deleted addon objects are repaired.
const RESYNC_PERIOD: Duration = Duration::from_secs(30);
/// The retry interval after a failed apply. A missing CRD, namespace or webhook may have become available by then.
const RETRY_INTERVAL: Duration = Duration::from_secs(4);
/// How long all files must be unchanged before objects are pruned. A script may append to a file in steps.
const PRUNE_DELAY: Duration = Duration::from_secs(10);

/// The applied objects by UID.
type AddonInventory = BTreeMap<String, InventoryEntry>;

/// An applied object and its manifest. The inventory file stores it as a pair.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "(String, AppliedObject)", into = "(String, AppliedObject)")]
struct InventoryEntry {
    /// The manifest's path, relative to the addons directory.
    file: String,
    object: AppliedObject,
}

impl From<(String, AppliedObject)> for InventoryEntry {
    fn from((file, object): (String, AppliedObject)) -> Self {
        Self { file, object }
    }
}

impl From<InventoryEntry> for (String, AppliedObject) {
    fn from(entry: InventoryEntry) -> Self {
        (entry.file, entry.object)
    }
}

/// Starts the addon manager in the background.
pub(crate) fn start(
    spec: &AddonsSpec,
    admin: Client,
    health: &HealthBoard,
    supervisor: &TaskSupervisor,
) -> Result<(), Failure> {
    let dir = spec.configured_dir.clone().unwrap_or_else(|| spec.data_dir.join("addons"));
    if spec.configured_dir.is_some() && !dir.exists() {
        tracing::warn!("--addons-dir {} does not exist, and is created empty", dir.display());
    }
    // Ignores the error, because the listing reports a missing directory, which may also appear later.
    let _ = std::fs::create_dir_all(&dir);

    let inventory_path = spec.data_dir.join(INVENTORY_FILE);
    let addons = AddonManager {
        admin,
        health: health.clone(),
        applied: json_file::read(&inventory_path)?.unwrap_or_default(),
        dir,
        inventory_path,
        changed_at: Instant::now(),
    };

    supervisor.spawn_until_shutdown("addons", addons.run());
    Ok(())
}

/// Returns the manifests in `--addons-dir` by relative path, for a backup. Returns `None` if there are none.
pub(super) fn files_for_backup(dir: &Path) -> Option<BTreeMap<String, PathBuf>> {
    let listing = match directory::list(dir) {
        Ok(listing) => listing,
        Err(error) => {
            tracing::warn!("the backup lacks the addons of {}: {error}", dir.display());
            return None;
        }
    };

    let mut files = BTreeMap::new();
    for name in listing.files.into_keys() {
        // The listing also has dangling symlinks.
        let path = dir.join(&name);
        if path.is_file() {
            files.insert(name, path);
        }
    }

    if files.is_empty() { None } else { Some(files) }
}

/// Polls the addons directory, and keeps the cluster in sync with it.
///
/// A sync does not stop at an error. It collects each one as a "problem", which is the text for the log and for the
/// machine's health.
struct AddonManager {
    admin: Client,
    health: HealthBoard,
    dir: PathBuf,
    inventory_path: PathBuf,
    applied: AddonInventory,
    /// The time at which the current listing was first seen.
    changed_at: Instant,
}

impl AddonManager {
    async fn run(mut self) {
        let mut last_listing = None;
        let mut next_sync = Instant::now();
        let mut previous_problems = BTreeSet::new();

        loop {
            // An error becomes text, because `io::Error` cannot be compared with the previous one.
            let listing = directory::list(&self.dir).map_err(|error| error.to_string());

            // Syncs only after two identical listings in a row, because a file may be in the middle of a save.
            if last_listing.as_ref() != Some(&listing) {
                last_listing = Some(listing);
                self.changed_at = Instant::now();
                next_sync = self.changed_at;
            } else if Instant::now() >= next_sync {
                let mut problems = BTreeSet::new();
                let is_in_sync = match listing {
                    Ok(listing) => self.sync(&listing, &mut problems).await,
                    Err(error) => {
                        problems.insert(error);
                        false
                    }
                };

                let delay = if is_in_sync { RESYNC_PERIOD } else { RETRY_INTERVAL };
                next_sync = Instant::now() + delay;

                self.report(&problems, &previous_problems);
                previous_problems = problems;
            }

            sleep_until(next_poll(host::POLL)).await;
        }
    }

    /// Logs the problems that are new, and reports all of them to the machine's health.
    fn report(&self, problems: &BTreeSet<String>, previous_problems: &BTreeSet<String>) {
        for problem in problems.difference(previous_problems) {
            tracing::warn!("{}: {problem}", self.dir.display());
        }

        let causes = problems.iter().map(|problem| format!("addon {problem}"));
        self.health.report(Reason::AddonFailed, causes);
        self.health.report(Reason::AddonNotPruned, self.undecided());
    }

    /// Applies all manifests and prunes the objects that are no longer in any. Returns whether nothing is left to do.
    async fn sync(&mut self, listing: &ManifestListing, problems: &mut BTreeSet<String>) -> bool {
        let mut applier = AddonApplier::new(&self.admin, &listing.identity);
        let mut current = self.apply_all(&mut applier, listing, problems).await;

        // An undecided object is never pruned. It stays in the inventory until the user decides.
        let mut obsolete = AddonInventory::new();
        for (uid, entry) in self.applied.clone() {
            if current.contains_key(&uid) {
                continue;
            }
            if !entry.object.is_undecided {
                obsolete.insert(uid, entry);
            } else if !applier.is_decided(&uid, &entry.object).await {
                current.insert(uid, entry);
            }
        }

        // Prunes only if there were no errors, because an object may have moved to a file that failed.
        if !obsolete.is_empty() && problems.is_empty() {
            // Objects from another directory are only forgotten, which need not wait for the files to settle.
            let would_delete = obsolete.values().any(|entry| entry.object.directory == listing.identity);
            if !would_delete || self.is_settled(listing, problems).await {
                prune(&mut applier, &mut obsolete, problems).await;
            }
        }

        // Objects that are not pruned yet stay in the inventory, so that the next sync tries again.
        let is_pruned = obsolete.values().all(|entry| entry.object.is_undecided);
        current.append(&mut obsolete);

        if current != self.applied {
            if let Err(error) = json_file::write(&self.inventory_path, &current) {
                problems.insert(error.to_string());
            }
            self.applied = current;
        }

        is_pruned && problems.is_empty()
    }

    /// Applies the objects of all listed files, and returns those for which that succeeded.
    async fn apply_all(
        &self,
        applier: &mut AddonApplier<'_>,
        listing: &ManifestListing,
        problems: &mut BTreeSet<String>,
    ) -> AddonInventory {
        let mut current = AddonInventory::new();

        for file in listing.files.keys() {
            let objects = match self.read_objects(file) {
                Ok(objects) => objects,
                Err(error) => {
                    problems.insert(format!("{file}: {error}"));
                    continue;
                }
            };

            for object in objects {
                match applier.apply(&object).await {
                    Ok((uid, mut applied)) => {
                        // Only the first apply can tell whether the object existed before.
                        if let Some(earlier) = current.get(&uid).or(self.applied.get(&uid)) {
                            applied.origin = earlier.object.origin;
                        }
                        current.insert(uid, InventoryEntry { file: file.clone(), object: applied });
                    }
                    Err(error) => {
                        let name = directory::describe(&object);
                        problems.insert(format!("{file}: {name}: {}", reach::explained(&*error)));
                    }
                }
            }
        }

        current
    }

    /// Describes the objects that are in no manifest any more, but that no addon is known to have created.
    fn undecided(&self) -> Vec<String> {
        self.applied
            .values()
            .filter(|entry| entry.object.is_undecided)
            .map(|entry| {
                format!("{} is gone from {}, which may not have created it", entry.object, entry.file)
            })
            .collect()
    }

    fn read_objects(&self, file: &str) -> Result<Vec<Value>, Failure> {
        if let Some(objects) = directory::read_objects(&self.dir.join(file))? {
            return Ok(objects);
        }

        // A generator may have failed after printing its header.
        let had_objects = self.applied.values().any(|entry| entry.file == file);
        if had_objects {
            return Err("the file has no document left: delete it to prune its objects".into());
        }
        Ok(Vec::new())
    }

    /// Returns whether the files in `listing` are completely written, and have not changed since.
    async fn is_settled(&self, listing: &ManifestListing, problems: &mut BTreeSet<String>) -> bool {
        let dir = self.dir.clone();
        let listed = listing.clone();
        let search = tokio::task::spawn_blocking(move || writers::find_open_file(&dir, &listed));
        let Ok(open_file) = search.await else { return false };

        if let Some(file) = open_file {
            problems.insert(format!(
                "{file}: the file is open for writing: no addon is pruned until it is closed"
            ));
            return false;
        }

        if self.changed_at.elapsed() < PRUNE_DELAY {
            tracing::debug!("the addon manifests have changed recently, deferring pruning");
            return false;
        }

        // A file may have changed while this sync was applying the objects.
        directory::list(&self.dir).is_ok_and(|latest| latest == *listing)
    }
}

/// Prunes objects, and leaves in `obsolete` those for which that failed or is undecided.
async fn prune(
    applier: &mut AddonApplier<'_>,
    obsolete: &mut AddonInventory,
    problems: &mut BTreeSet<String>,
) {
    let dependents = match applier.dependents().await {
        Ok(dependents) => dependents,
        Err(error) => {
            problems
                .insert(format!("pruning cannot find the owners of claims: {}", reach::explained(&*error)));
            return;
        }
    };

    for (uid, InventoryEntry { file, object }) in std::mem::take(obsolete) {
        let outcome = applier.prune(&uid, &file, &object, &dependents).await;
        match outcome {
            Ok(Pruning::Finished) => {}
            Ok(Pruning::Undecided) => {
                obsolete.insert(uid, InventoryEntry { file, object: object.into_undecided() });
            }
            Err(error) => {
                problems.insert(format!("{file}: {error}"));
                obsolete.insert(uid, InventoryEntry { file, object });
            }
        }
    }
}
