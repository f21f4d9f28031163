//! Records which pod directories and log directories belong to this kubelet and may be removed by it.
//!
//! All kubelets use the same default directories, so a directory's location does not prove ownership. The
//! kubelet records each pod that it runs as an empty file `<root>/owners/<runtime>/<node>/<uid>`, and removes
//! only recorded pods. The key includes the runtime's name, because a simulated node may have the same name
//! as the host's real node.
//!
//! Earlier versions kept no records, and removed everything in both directories that was not theirs. If the
//! first orphan cleanup finds a pod in this kubelet's runtime that has a directory but no record, such a
//! version ran here, and all unrecorded pods are adopted. Only directories with a kubelet's layout count as pods.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use kube_node_host::files::holds_only;

use crate::{
    Error, Result,
    config::{Config, PodFilesMode},
    container::instance_files::holds_only_instance_files,
    host::{blocking::blocking, files::create_kubelet_dir},
    pod::uid::{PodUid, PodUidSet},
};

/// The pod ownership records of one kubelet. Clones share the same records.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodOwnershipRecords(Option<Arc<PodOwnershipDirs>>);

#[derive(Debug)]
struct PodOwnershipDirs {
    /// The directory with the records of all kubelets. `own` is this kubelet's subdirectory.
    owners: PathBuf,
    own: PathBuf,
    pods: PathBuf,
    logs: PathBuf,
}

/// The pods found in the kubelet's directories.
#[derive(Debug, Default)]
pub(crate) struct PodDirInventory {
    /// The pods that this kubelet has recorded as its own.
    pub(crate) owned: PodUidSet,
    /// The pods that have a directory under `<root>/pods`.
    pub(crate) pods: PodUidSet,
    /// The pod log directories, each with its pod's UID.
    pub(crate) logs: Vec<(PodUid, PathBuf)>,
    /// Pods that had a directory or logs before this kubelet first ran here, and for which no kubelet has an
    /// ownership record. Empty after the first cleanup of orphaned pods.
    pub(crate) unclaimed: PodUidSet,
}

impl PodDirInventory {
    /// Returns whether only the record and the logs of one of this kubelet's pods are left. `is_known` tells whether
    /// the caller still tracks a pod.
    pub(crate) fn is_gone(&self, uid: &PodUid, is_known: impl Fn(&str) -> bool) -> bool {
        self.owned.contains(uid) && !self.pods.contains(uid) && !is_known(uid.as_str())
    }

    /// Returns the log directories of the pods that [are gone](Self::is_gone).
    pub(crate) fn logs_of_gone_pods(&self, is_known: impl Fn(&str) -> bool) -> impl Iterator<Item = PathBuf> {
        self.logs.iter().filter(move |(uid, _)| self.is_gone(uid, &is_known)).map(|(_, dir)| dir.clone())
    }
}

impl PodOwnershipRecords {
    /// Opens the ownership records for this configuration and runtime. On the very first start, also returns
    /// the pods for [`PodDirInventory::unclaimed`].
    pub(crate) async fn open(config: &Config, runtime: &str) -> (Self, PodUidSet) {
        if config.files == PodFilesMode::Skip {
            return Default::default();
        }

        let owners = config.root_dir.join("owners");
        let own = owners.join(dir_name(runtime)).join(dir_name(&config.node_name));
        let dirs = Arc::new(PodOwnershipDirs {
            owners,
            own,
            pods: config.root_dir.join("pods"),
            logs: config.log_dir.clone(),
        });

        let records = Self(Some(Arc::clone(&dirs)));
        // If the scan fails, no pod is adopted, and so nothing is removed that may be another kubelet's.
        let unclaimed = blocking(move || Ok(dirs.unclaimed())).await.unwrap_or_default();
        (records, unclaimed)
    }

    /// Records these pods as owned by this kubelet.
    pub(crate) async fn claim(&self, uids: PodUidSet) -> Result<()> {
        self.with_dirs("record the node's pods", move |dirs| {
            create_kubelet_dir(&dirs.own)?;
            for record in dirs.record_paths(&uids) {
                if !record.exists() {
                    fs::File::create(record)?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Deletes the records of pods that have been fully removed.
    pub(crate) async fn release(&self, uids: PodUidSet) -> Result<()> {
        self.with_dirs("delete the records of removed pods", move |dirs| {
            dirs.record_paths(&uids).try_for_each(fs::remove_file)
        })
        .await
    }

    /// Records that the first orphan cleanup has decided which preexisting pods to adopt.
    pub(crate) async fn mark_adoption_done(&self) -> Result<()> {
        self.claim(PodUidSet::from([PodUid::from(ADOPTION_DONE_MARKER)])).await
    }

    /// Lists the ownership records, pod directories and log directories.
    pub(crate) async fn inventory(&self) -> Result<PodDirInventory> {
        self.with_dirs("list the node's pods", |dirs| {
            let mut owned = uids_in(&dirs.own);
            owned.remove(ADOPTION_DONE_MARKER);
            Ok(PodDirInventory {
                owned,
                pods: uids_in(&dirs.pods),
                logs: dirs.logs(),
                unclaimed: PodUidSet::new(),
            })
        })
        .await
    }

    async fn with_dirs<T: Default + Send + 'static>(
        &self,
        action: &'static str,
        work: impl FnOnce(&PodOwnershipDirs) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let Some(dirs) = self.0.clone() else { return Ok(T::default()) };
        blocking(move || work(&dirs).map_err(Error::io(format!("{action} in {}", dirs.own.display())))).await
    }
}

/// The marker file that says that adoption of preexisting pods is complete.
const ADOPTION_DONE_MARKER: &str = ".settled";

impl PodOwnershipDirs {
    /// Returns the record paths for these UIDs. A sandbox's creator chooses its UID, so a UID that is not a
    /// single path component is skipped.
    fn record_paths<'a>(&'a self, uids: &'a PodUidSet) -> impl Iterator<Item = PathBuf> + 'a {
        uids.iter()
            .map(PodUid::as_str)
            .filter(|uid| Path::new(uid).file_name().is_some_and(|name| name == *uid))
            .map(|uid| self.own.join(uid))
    }

    fn unclaimed(&self) -> PodUidSet {
        if self.own.join(ADOPTION_DONE_MARKER).exists() {
            return PodUidSet::new();
        }

        // A pod is excluded if any kubelet has recorded it, or if either of its directories has foreign content.
        let kubelets = subdirs(&self.owners).flat_map(|runtime| subdirs(&runtime));
        let mut excluded: PodUidSet = kubelets.flat_map(|kubelet| uids_in(&kubelet)).collect();
        let mut candidates = PodUidSet::new();

        for uid in uids_in(&self.pods) {
            if is_pod_dir(&self.pods.join(uid.as_str())) {
                candidates.insert(uid);
            } else {
                excluded.insert(uid);
            }
        }
        for (uid, dir) in self.logs() {
            if holds_only_instance_files(&dir) {
                candidates.insert(uid);
            } else {
                excluded.insert(uid);
            }
        }
        &candidates - &excluded
    }

    /// Lists the pod log directories.
    fn logs(&self) -> Vec<(PodUid, PathBuf)> {
        subdirs(&self.logs).filter_map(|dir| Some((log_dir_uid(&dir)?, dir))).collect()
    }
}

/// Returns the UID in a log directory's name, if that has the form `<namespace>_<name>_<uid>`.
fn log_dir_uid(dir: &Path) -> Option<PodUid> {
    let parts: Vec<&str> = dir.file_name()?.to_str()?.split('_').collect();
    let [_namespace, _name, uid] = parts[..] else { return None };
    Some(PodUid::from(uid))
}

/// Makes a name safe to use as a single path component.
fn dir_name(name: &str) -> String {
    name.replace(['/', '\0'], "_").replace("..", "_")
}

/// Returns whether a directory has the layout of a kubelet's pod directory.
fn is_pod_dir(dir: &Path) -> bool {
    let has_volume = file_names(&dir.join("volumes")).any(|name| name.starts_with("kubernetes.io~"));
    if has_volume || dir.join("etc-hosts").is_file() {
        return true;
    }

    holds_only(dir, |name| {
        matches!(name, "containers" | "volumes" | "plugins") && holds_only_instance_files(&dir.join(name))
    })
}

/// Lists a directory. One that is missing or unreadable counts as empty.
fn entries(dir: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

fn subdirs(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(dir).filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

fn file_names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    entries(dir).filter_map(|entry| entry.file_name().into_string().ok())
}

/// Lists a directory whose entries are named after pod UIDs.
fn uids_in(dir: &Path) -> PodUidSet {
    file_names(dir).map(PodUid::from).collect()
}
