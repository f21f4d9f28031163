//! The `state.json` file, which describes the last start, so that lost or newer-format data is never mistaken for
//! a first start.
//!
//! The file lives as long as the machine's cluster: `leave`, `restore` and a user who starts empty discard it. An
//! earlier release drops the fields that it does not know at each start, so they are never stale.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::is_disk_full;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::json_file;
use serde::{Deserialize, Serialize};

use super::membership::ControlPlaneMembership;
use super::store;

pub(crate) const FILE: &str = "state.json";
/// The format version of the data directory. Increment it for every change that earlier releases would misread.
const FORMAT: u32 = 3;
const FULL_DISK_RETRY_DELAY: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DataDirState {
    format: u32,
    /// The version of the release that started last.
    pub(crate) version: String,
    /// The fingerprint of the binary that started last.
    pub(crate) program: String,
    /// The API server URL used in the kubeconfigs.
    pub(crate) server: String,
    /// Whether a cluster has run with its store in this directory.
    pub(crate) has_store: bool,
    /// Whether the last start used `--store etcd=`.
    pub(crate) external_store: bool,
    /// Whether this cluster has ever run with an external etcd.
    pub(crate) had_external_store: bool,
    /// The digest of the CAs and service account keys that the process started with. `None` on a worker.
    pub(crate) keys: Option<String>,
    /// The API server's feature gates and runtime config at the last start, as command-line arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) api_features: Vec<String>,
    /// Whether the last start completed.
    pub(crate) is_ready: bool,
    /// Only for the DNS standby of release 0.1.3, which exits unless the next start can take over its sockets.
    pub(crate) takes_over_dns: bool,
    /// `None` if an earlier release ran last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<ClusterBinding>,
    /// The file names of the latest backups that this machine has written.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) backups: Vec<String>,
    /// The user's own EncryptionConfiguration at the last start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) encryption_config: Option<PathBuf>,
    /// Why the process has exited, if it met another cluster or another machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refusal: Option<StartRefusal>,
}

/// The cluster that a machine belongs to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ClusterBinding {
    /// The next cluster that the machine meets: its own is new, or is in memory and new at each start.
    Any,
    /// The UID of the cluster's `kube-system`.
    Id(String),
}

impl ClusterBinding {
    pub(crate) fn id(&self) -> Option<&str> {
        match self {
            Self::Any => None,
            Self::Id(id) => Some(id),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StartRefusal {
    /// The reason of its health condition.
    pub(crate) reason: String,
    pub(crate) cause: String,
}

/// Identifies this binary by its size and modification time, because hashing it would take longer than startup.
pub(crate) fn binary_fingerprint() -> String {
    fingerprint(Path::new("/proc/self/exe"))
}

pub(crate) fn fingerprint(binary: &Path) -> String {
    binary.metadata().map(|file| format!("{}-{}", file.len(), file.mtime())).unwrap_or_default()
}

impl DataDirState {
    /// Reads the state file. Rejects a newer format version before parsing any other field.
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        let Some(stored) = json_file::read::<serde_json::Value>(&dir.join(FILE))? else {
            return Ok(Self::default());
        };

        if let Some(format) = stored["format"].as_u64()
            && format > u64::from(FORMAT)
        {
            return Err(ErrorKind::NewerFormat.because(format!(
                "{} has format {format} of release {}, and this release reads up to {FORMAT}; nothing was changed: run the newer \
                 release, or `cluster restore` the backup that it took before the upgrade",
                dir.display(),
                stored["version"].as_str().unwrap_or("unknown"),
            )));
        }
        serde_json::from_value(stored)
            .map_err(|error| ErrorKind::DataLoss.because(format!("{FILE}: {error}")))
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<(), Failure> {
        let mut state = self.clone();
        state.set_release();
        json_file::write(&dir.join(FILE), &state)
    }

    /// Records that this release uses the directory.
    pub(crate) fn set_release(&mut self) {
        self.format = FORMAT;
        self.version = env!("CARGO_PKG_VERSION").to_owned();
        self.takes_over_dns = true;
    }

    /// Edits the file, which the machine's process and `cluster backup` share, and keeps the release that it names.
    pub(crate) fn update(dir: &Path, edit: impl FnOnce(&mut Self)) -> Result<(), Failure> {
        // A file system without locks risks only a lost edit.
        let _lock = File::open(dir).and_then(|handle| handle.lock().map(|()| handle));
        let stored = Self::read(dir)?;
        let mut state = stored.clone();
        edit(&mut state);

        if state == stored {
            return Ok(());
        }
        // A file that did not exist names no release yet.
        if stored.format == 0 {
            state.set_release();
        }
        json_file::write(&dir.join(FILE), &state)
    }

    /// Writes the state of a starting machine. A full disk is no error if the stored state misleads no later start.
    pub(crate) fn write_at_start(&self, dir: &Path) -> Result<(), Failure> {
        let stored = Self::read(dir)?;
        match self.write(dir) {
            Err(error) if is_disk_full(&error) && stored.can_stand_in_for(self) => Ok(()),
            written => written,
        }
    }

    /// Whether this stored state has the current format, and differs from `new` only in what may stay stale.
    fn can_stand_in_for(&self, new: &Self) -> bool {
        let refreshed = Self {
            // These describe only the latest run, and not the data.
            is_ready: new.is_ready,
            program: new.program.clone(),
            refusal: new.refusal.clone(),
            // These may be unset in the stored state, but a value that is set must match.
            had_external_store: self.has_external_objects(),
            cluster: self.cluster.clone().or_else(|| new.cluster.clone()),
            ..self.clone()
        };
        self.format == FORMAT && refreshed == *new
    }

    pub(crate) async fn update_once_disk_has_room(
        dir: &Path,
        edit: impl Fn(&mut Self),
    ) -> Result<(), Failure> {
        loop {
            match Self::update(dir, &edit) {
                Err(error) if is_disk_full(&error) => tokio::time::sleep(FULL_DISK_RETRY_DELAY).await,
                written => return written,
            }
        }
    }

    /// Whether a start has completed with a store that outlives the process.
    pub(crate) fn has_objects(&self) -> bool {
        self.has_store || self.has_external_objects()
    }

    pub(crate) fn has_external_objects(&self) -> bool {
        self.had_external_store || (self.external_store && self.is_ready)
    }

    /// Rejects a data directory that once had a store and keys but has lost one of them.
    pub(crate) fn check_no_data_loss(&self, dir: &Path) -> Result<(), Failure> {
        // With an empty or stale store, the kubelet would stop every pod.
        if self.has_external_objects() {
            return Err(ErrorKind::WrongStore.because(format!(
                "this cluster's objects are in an external etcd or another program's store: give --store etcd=URL again, or delete {} to go on without them",
                dir.join(FILE).display()
            )));
        }

        let is_member = ControlPlaneMembership::read(dir)?.is_some_and(|membership| membership.votes);
        if !self.has_store && !is_member {
            return Ok(());
        }
        let Some(lost) = self.lost_entry(dir, is_member) else { return Ok(()) };

        let file = dir.join(FILE);
        let file = file.display();
        let remedy = if is_member {
            "if other control plane nodes run, `cluster leave --force` and join again; if none is left, \
             `cluster restore FILE`"
                .to_owned()
        } else if lost == LostEntry::Store {
            format!(
                "`cluster restore FILE`, or delete {file} and the store's remaining files to start with a new one"
            )
        } else {
            format!("`cluster restore FILE`, or delete {file} to start with a new one")
        };
        Err(ErrorKind::DataLoss.because(format!(
            "{} is lost, and a cluster has run here: mount its disk; or {remedy}",
            dir.join(lost.path()).display()
        )))
    }

    /// Returns the lost entry that a start would silently create anew.
    fn lost_entry(&self, dir: &Path, is_member: bool) -> Option<LostEntry> {
        let has_ca = |pki: &str| ["ca.crt", "ca.key"].iter().any(|file| dir.join(pki).join(file).exists());
        let had_keys = self.keys.is_some();

        if !store::exists(dir) {
            Some(LostEntry::Store)
        } else if had_keys && !has_ca("pki") {
            Some(LostEntry::ClusterCa)
        } else if had_keys && !dir.join("pki/sa.key").exists() {
            Some(LostEntry::ServiceAccountKey)
        } else if had_keys && is_member && !has_ca("pki/etcd") {
            Some(LostEntry::EtcdCa)
        } else {
            None
        }
    }
}

/// A part of the data directory that an earlier start had, and that is missing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LostEntry {
    Store,
    ClusterCa,
    ServiceAccountKey,
    EtcdCa,
}

impl LostEntry {
    /// Returns the path relative to the data directory.
    fn path(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::ClusterCa => "pki",
            Self::ServiceAccountKey => "pki/sa.key",
            Self::EtcdCa => "pki/etcd",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_rejects_data_dir_with_lost_data_or_newer_format() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path();
        let refusal = || {
            DataDirState::read(dir)
                .and_then(|state| state.check_no_data_loss(dir))
                .err()
                .map(|error| error.to_string())
        };
        assert_eq!(refusal(), None);
        DataDirState { has_store: true, keys: Some("k".into()), ..DataDirState::default() }
            .write(dir)
            .unwrap();
        std::fs::create_dir_all(dir.join("store/lost+found")).unwrap();
        std::fs::write(dir.join("store/fsck.log"), "").unwrap();
        assert!(refusal().unwrap().contains("/store is lost"));
        std::fs::write(dir.join("store/00000001.log"), "").unwrap();
        assert!(refusal().unwrap().contains("/pki is lost"));
        kube_api::pki::Pki::open(dir.join("pki"), jiff::Timestamp::now()).unwrap();
        assert_eq!(refusal(), None);
        std::fs::remove_file(dir.join("pki/sa.key")).unwrap();
        assert!(refusal().unwrap().contains("/pki/sa.key is lost"));
        DataDirState { external_store: true, is_ready: true, ..DataDirState::default() }.write(dir).unwrap();
        assert!(refusal().unwrap().contains("give --store etcd=URL again"));
        std::fs::write(dir.join(FILE), r#"{"format": 99, "version": "9.0.0", "keys": []}"#).unwrap();
        assert!(refusal().unwrap().contains("format 99 of release 9.0.0"));
    }
}
