//! A directory of manifests that is kept applied.
//!
//! What this machine has applied is noted in its data directory, so that objects go with their manifests, also over a restart. An
//! object is pruned only from the very directory that it was applied from: a missing, new or different one is no order to delete.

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
use apply::{Applied, Applier};
use directory::Listing;
use kube_cluster_compose::Supervisor;

const INVENTORY: &str = "addons.json";
/// After this time, what somebody has changed or deleted is put right.
const RESYNC: Duration = Duration::from_secs(30);
/// After this time what has failed is tried again: its CRD, namespace or webhook may have come.
const RETRY: Duration = Duration::from_secs(4);

/// The objects by UID, each with the name of its file.
type Inventory = BTreeMap<String, (String, Applied)>;

pub(super) fn start(machine: &MachineConfig, admin: Client, supervisor: &Supervisor) -> Result<(), Failure> {
    let dir = machine.control_plane.addons_dir.clone().unwrap_or_else(|| machine.data_dir.join("addons"));
    if machine.control_plane.addons_dir.is_some() && !dir.exists() {
        tracing::warn!("--addons-dir {} does not exist, and is created empty", dir.display());
    }
    // A directory that cannot be made is reported by the listing, and may come later.
    let _ = std::fs::create_dir_all(&dir);
    let inventory = machine.data_dir.join(INVENTORY);
    let addons = Addons { admin, applied: json_file::read(&inventory)?.unwrap_or_default(), dir, inventory };
    supervisor.spawn_until_shutdown("addons", addons.run());
    Ok(())
}

/// The manifests in an `--addons-dir`, by relative path, for a backup; `None` if it has none.
pub(super) fn for_backup(dir: &Path) -> Option<BTreeMap<String, PathBuf>> {
    let listing = directory::list(dir)
        .inspect_err(|error| tracing::warn!("the backup lacks the addons of {}: {error}", dir.display()));
    let paths = listing.ok()?.files.into_keys().map(|name| (name.clone(), dir.join(name)));
    Some(BTreeMap::from_iter(paths.filter(|(_, path)| path.is_file()))).filter(|files| !files.is_empty())
}

struct Addons {
    admin: Client,
    dir: PathBuf,
    inventory: PathBuf,
    applied: Inventory,
}

impl Addons {
    async fn run(mut self) {
        let (mut seen, mut synced, mut due, mut told) = (None, None, Instant::now(), BTreeSet::new());
        loop {
            let files = Some(directory::list(&self.dir).map_err(|error| error.to_string()));
            // A file that is being saved may be empty for a moment, so only what is seen twice counts.
            if std::mem::replace(&mut seen, files) == seen && (seen != synced || Instant::now() >= due) {
                let problems = match &seen {
                    Some(Ok(files)) => self.sync(files).await,
                    other => other.iter().filter_map(|listed| listed.clone().err()).collect(),
                };
                problems
                    .difference(&told)
                    .for_each(|problem| tracing::warn!("{}: {problem}", self.dir.display()));
                (synced, due) =
                    (seen.clone(), Instant::now() + if problems.is_empty() { RESYNC } else { RETRY });
                told = problems;
            }
            sleep(host::POLL).await;
        }
    }

    /// Applies all files and deletes what none has any more; what went wrong.
    async fn sync(&mut self, Listing { identity, files }: &Listing) -> BTreeSet<String> {
        let (mut applier, mut now, mut problems) =
            (Applier::new(&self.admin, identity), Inventory::new(), BTreeSet::new());
        for file in files.keys() {
            let read = directory::objects(&self.dir.join(file))
                .map_err(|error| problems.insert(format!("{file}: {error}")));
            for object in read.unwrap_or_default() {
                match applier.apply(&object).await {
                    Ok((uid, applied)) => _ = now.insert(uid, (file.clone(), applied)),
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
        // An object may have moved into a file that fails.
        let is_complete = problems.is_empty();
        for (uid, (file, applied)) in &self.applied {
            if !now.contains_key(uid)
                && (!is_complete
                    || applier
                        .prune(uid, file, applied)
                        .await
                        .map_err(|error| problems.insert(format!("{file}: {error}")))
                        .is_err())
            {
                now.insert(uid.clone(), (file.clone(), applied.clone()));
            }
        }
        if now != self.applied {
            problems.extend(json_file::write(&self.inventory, &now).err().map(|error| error.to_string()));
            self.applied = now;
        }
        problems
    }
}
