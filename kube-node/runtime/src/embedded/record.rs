//! The on-disk state records: `sandboxes/<id>/sandbox.json` and `sandboxes/<id>/containers/<id>/container.json`.
//!
//! Every save is synced, although that delays a pod's start. After a power loss, the sandbox's record is needed to
//! release its IP, and the container's to keep its restart count and not to run a `restartPolicy: Never` pod twice.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube_node_host::private::{create_private_dir, replace};
use kube_node_seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerReason, ContainerState, ContainerStatus,
    NetworkStatus, SandboxConfig, SandboxFilter, SandboxId, SandboxState, SandboxStatus,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::image::Image;
use crate::image::file_names::is_hex;
use crate::shim::{Exit, ShimStatus};

const SANDBOX_FILE: &str = "sandbox.json";
const CONTAINER_FILE: &str = "container.json";

/// The length of a sandbox or container ID.
const ID_DIGITS: usize = 64;
/// The exit code of a process that was killed by SIGKILL: 128 plus the signal's number.
const SIGKILL_EXIT_CODE: i32 = 137;
/// The exit code that is reported if the real one is unknown.
const UNKNOWN_EXIT_CODE: i32 = 255;

/// Returns whether a file name is a generated sandbox or container ID.
pub(super) fn is_id(name: &str) -> bool {
    is_hex(name, ID_DIGITS)
}

/// The persisted state of a pod sandbox.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SandboxRecord {
    pub(super) id: String,
    pub(super) config: SandboxConfig,
    pub(super) created_at: Timestamp,
    pub(super) ready: bool,
    pub(super) cgroup: String,
    pub(super) network: Option<NetworkStatus>,
    /// Whether the sandbox's shim applies seccomp filters. Shims from older versions do not.
    #[serde(default)]
    pub(super) filters: bool,
    /// Whether the sandbox's shim runs OCI hooks, which CDI devices may require.
    #[serde(default)]
    pub(super) hooks: bool,
    /// Whether the sandbox's shim also runs the OCI hooks that belong in the node's namespaces.
    #[serde(default)]
    pub(super) node_hooks: bool,
    /// Whether the sandbox's shim supports AppArmor profiles, image volumes and the `VOLUME`s of images.
    #[serde(default)]
    pub(super) apparmor_and_volumes: bool,
    /// Whether this is a placeholder for a missing or corrupt state file, used only to clean up the sandbox.
    #[serde(default)]
    pub(super) lost: bool,
    /// The second mount of the network namespace, outside the data directory. It is recorded before it is made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) netns_link: Option<PathBuf>,
}

impl SandboxRecord {
    /// A cheap pre-filter that rejects most non-matching sandboxes without building their status.
    pub(super) fn may_match(&self, filter: &SandboxFilter) -> bool {
        filter.id.as_ref().is_none_or(|id| id.0 == self.id)
            && filter.pod_uid.as_ref().is_none_or(|uid| *uid == self.config.pod.uid)
    }

    pub(super) fn status(&self) -> SandboxStatus {
        let ips = self.network.iter().flat_map(|network| &network.ips).map(ipnet::IpNet::addr).collect();
        SandboxStatus {
            id: SandboxId(self.id.clone()),
            pod: self.config.pod.clone(),
            attempt: self.config.attempt,
            state: if self.ready { SandboxState::Ready } else { SandboxState::NotReady },
            created_at: self.created_at,
            ips,
            labels: self.config.labels.clone(),
            annotations: self.config.annotations.clone(),
        }
    }
}

/// The persisted state of a container.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ContainerRecord {
    pub(super) id: String,
    pub(super) sandbox: String,
    pub(super) pod_uid: String,
    pub(super) config: ContainerConfig,
    pub(super) image: Image,
    /// The images of the container's image volumes, keyed by the image reference in the mount.
    #[serde(default)]
    pub(super) volume_images: BTreeMap<String, Image>,
    pub(super) created_at: Timestamp,
    pub(super) log_path: PathBuf,
    pub(super) cgroup: String,
    pub(super) started_at: Option<Timestamp>,
    pub(super) pid: Option<i32>,
    pub(super) end: Option<ContainerTermination>,
    /// Whether this is a placeholder for a missing or corrupt state file, used only to clean up the container.
    #[serde(default)]
    pub(super) lost: bool,
}

/// The exit code, time and reason of a terminated container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ContainerTermination {
    pub(super) code: i32,
    pub(super) at: Timestamp,
    pub(super) reason: ContainerReason,
    pub(super) message: String,
}

impl ContainerTermination {
    /// Returns the exit status for a container whose exit was not observed.
    pub(super) fn unobserved(at: Timestamp) -> Self {
        Self {
            code: UNKNOWN_EXIT_CODE,
            at,
            reason: ContainerReason::Error,
            message: "the pod's supervisor is gone".to_owned(),
        }
    }
}

impl From<Exit> for ContainerTermination {
    fn from(exit: Exit) -> Self {
        // `oom` is set for any process of the container, so it explains only an exit by SIGKILL.
        let reason = match exit.code {
            0 => ContainerReason::Completed,
            SIGKILL_EXIT_CODE if exit.oom => ContainerReason::OomKilled,
            _ => ContainerReason::Error,
        };
        Self { code: exit.code, at: exit.at, reason, message: String::new() }
    }
}

impl ContainerRecord {
    /// Creates a record for a container in `sandbox`, with an empty configuration and image.
    pub(super) fn new(id: &str, sandbox: &SandboxRecord, created_at: Timestamp) -> Self {
        Self {
            id: id.to_owned(),
            sandbox: sandbox.id.clone(),
            pod_uid: sandbox.config.pod.uid.clone(),
            config: ContainerConfig::default(),
            image: Image::default(),
            volume_images: BTreeMap::new(),
            created_at,
            log_path: PathBuf::new(),
            cgroup: format!("{}/{id}", sandbox.cgroup),
            started_at: None,
            pid: None,
            end: None,
            lost: false,
        }
    }

    /// Returns a copy without the environment and the command, if they take much memory. The container starts
    /// from its bundle, so the record needs them only for `crictl inspect`.
    pub(super) fn without_large_command_line(&self) -> Self {
        const MAX_BYTES: usize = 8 << 10;

        let config = &self.config;
        let variables = config.envs.iter().flat_map(|(name, value)| [name, value]);
        let strings = variables.chain(&config.command).chain(&config.args);
        let bytes: usize = strings.map(|text| text.len() + size_of::<String>()).sum();

        let mut record = self.clone();
        if bytes > MAX_BYTES {
            record.config.envs = Vec::new();
            record.config.command = Vec::new();
            record.config.args = Vec::new();
        }
        record
    }

    /// Returns the image layers that the container uses, which must not be garbage collected.
    pub(super) fn layers(&self) -> impl Iterator<Item = &String> {
        self.volume_images.values().chain([&self.image]).flat_map(|image| &image.layers)
    }

    pub(super) fn state(&self) -> ContainerState {
        match (&self.end, self.started_at) {
            (Some(_), _) => ContainerState::Exited,
            (None, Some(_)) => ContainerState::Running,
            (None, None) => ContainerState::Created,
        }
    }

    /// A cheap pre-filter that rejects most non-matching containers without building their status.
    pub(super) fn may_match(&self, filter: &ContainerFilter) -> bool {
        filter.id.as_ref().is_none_or(|id| id.0 == self.id)
            && filter.sandbox.as_ref().is_none_or(|id| id.0 == self.sandbox)
            && filter.labels.iter().all(|(key, value)| self.config.labels.get(key) == Some(value))
    }

    pub(super) fn status(&self) -> ContainerStatus {
        let end = self.end.as_ref();
        ContainerStatus {
            id: ContainerId(self.id.clone()),
            sandbox: SandboxId(self.sandbox.clone()),
            name: self.config.name.clone(),
            attempt: self.config.attempt,
            state: self.state(),
            created_at: self.created_at,
            started_at: self.started_at,
            finished_at: end.map(|end| end.at),
            exit_code: end.map_or(0, |end| end.code),
            reason: end.map_or(ContainerReason::None, |end| end.reason),
            message: end.map(|end| end.message.clone()).unwrap_or_default(),
            image: self.config.user_image.clone(),
            image_ref: self.image.digests.first().unwrap_or(&self.image.id).clone(),
            labels: self.config.labels.clone(),
            annotations: self.config.annotations.clone(),
            log_path: self.log_path.clone(),
        }
    }
}

/// The paths inside the runtime's data directory.
#[derive(Clone, Debug)]
pub(super) struct DataDirLayout {
    pub(super) data: PathBuf,
}

impl DataDirLayout {
    pub(super) fn sandboxes(&self) -> PathBuf {
        self.data.join("sandboxes")
    }

    pub(super) fn sandbox(&self, id: &str) -> PathBuf {
        self.sandboxes().join(id)
    }

    pub(super) fn containers(&self, sandbox: &str) -> PathBuf {
        self.sandbox(sandbox).join("containers")
    }

    pub(super) fn container(&self, sandbox: &str, id: &str) -> PathBuf {
        self.containers(sandbox).join(id)
    }

    /// Returns the directory that a sandbox's containers share as `/dev/shm`.
    pub(super) fn shm(&self, sandbox: &str) -> PathBuf {
        self.sandbox(sandbox).join("shm")
    }

    /// Returns the directory to which corrupt state files are moved.
    fn damaged_dir(&self) -> PathBuf {
        self.data.join("damaged")
    }

    pub(super) fn netns_dir(&self) -> PathBuf {
        self.data.join("run/netns")
    }

    pub(super) fn netns(&self, sandbox: &str) -> PathBuf {
        self.netns_dir().join(sandbox)
    }

    pub(super) fn save_sandbox(&self, record: &SandboxRecord) -> io::Result<()> {
        replace(&self.sandbox(&record.id).join(SANDBOX_FILE), &serde_json::to_vec(record)?)
    }

    pub(super) fn save_container(&self, record: &ContainerRecord) -> io::Result<()> {
        replace(
            &self.container(&record.sandbox, &record.id).join(CONTAINER_FILE),
            &serde_json::to_vec(record)?,
        )
    }

    /// Returns the IDs of all sandboxes on disk, each with its record if readable.
    pub(super) fn load_sandboxes(&self) -> io::Result<Vec<(String, Option<SandboxRecord>)>> {
        self.load(&self.sandboxes(), SANDBOX_FILE)
    }

    /// Returns the IDs of a sandbox's containers on disk, each with its record if readable.
    pub(super) fn load_containers(
        &self,
        sandbox: &str,
    ) -> io::Result<Vec<(String, Option<ContainerRecord>)>> {
        self.load(&self.containers(sandbox), CONTAINER_FILE)
    }

    /// Returns the last state that a sandbox's shim saved, or `None` if it is missing or corrupt.
    pub(super) fn load_shim_state(&self, sandbox: &str) -> io::Result<Option<ShimStatus>> {
        let path = self.sandbox(sandbox).join("state.json");
        // A state without exits is not synced, so a power loss can leave the file empty.
        if fs::metadata(&path).is_ok_and(|file| file.len() == 0) {
            return Ok(None);
        }
        self.read(sandbox, &path)
    }

    fn load<T: DeserializeOwned>(&self, dir: &Path, file: &str) -> io::Result<Vec<(String, Option<T>)>> {
        let entries = match fs::read_dir(dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };

        let mut records = Vec::new();
        for entry in entries {
            let entry = entry?;
            let id = entry.file_name().to_string_lossy().into_owned();
            if is_id(&id) && entry.file_type()?.is_dir() {
                let record = self.read(&id, &entry.path().join(file))?;
                if record.is_none() {
                    tracing::error!(id, file, "state record is missing, stopping its processes");
                }
                records.push((id, record));
            }
        }
        Ok(records)
    }

    /// Reads a JSON state file of a sandbox or container, or returns `None` if it is missing. A corrupt file
    /// is moved aside and treated as missing.
    fn read<T: DeserializeOwned>(&self, id: &str, path: &Path) -> io::Result<Option<T>> {
        let text = match fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };

        match serde_json::from_slice(&text) {
            Ok(record) => Ok(Some(record)),
            Err(error) => {
                let aside = self.move_aside(id, path)?;
                tracing::error!(path = %path.display(), aside = %aside.display(), %error, "moved a corrupt state record aside");
                Ok(None)
            }
        }
    }

    /// Moves a state file to `damaged/`, where it outlives its sandbox or container. Returns its new path.
    fn move_aside(&self, id: &str, path: &Path) -> io::Result<PathBuf> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let aside = self.damaged_dir().join(format!("{id}.{name}"));
        create_private_dir(&self.damaged_dir())?;
        fs::rename(path, &aside)?;
        Ok(aside)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shim_state_emptied_by_power_loss_is_missing_not_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let layout = DataDirLayout { data: dir.path().to_owned() };
        create_private_dir(&layout.sandbox("a")).unwrap();
        fs::write(layout.sandbox("a").join("state.json"), "").unwrap();
        assert!(layout.load_shim_state("a").unwrap().is_none());
        assert!(!layout.damaged_dir().exists());
    }

    #[test]
    fn corrupt_state_file_is_moved_aside_and_others_still_load() {
        let dir = tempfile::tempdir().unwrap();
        let layout = DataDirLayout { data: dir.path().to_owned() };
        assert!(layout.load_sandboxes().unwrap().is_empty());
        let ids = ["a", "b", "c"].map(|digit| digit.repeat(64));
        let [cut, missing, whole] = ids.each_ref().map(String::as_str);
        for id in [cut, missing, whole, "foreign"] {
            create_private_dir(&layout.containers(id)).unwrap();
        }
        fs::write(layout.sandbox(cut).join(SANDBOX_FILE), "{\"id\": \"cut\", \"conf").unwrap();
        // A state file in the format of the first release.
        let old = r#"{"id": "whole", "config": CONFIG, "created_at": "2026-01-01T00:00:00Z", "ready": true, "cgroup": "/g", "network": null}"#;
        let config = serde_json::to_string(&SandboxConfig::default()).unwrap();
        fs::write(layout.sandbox(whole).join(SANDBOX_FILE), old.replace("CONFIG", &config)).unwrap();
        let mut found = layout.load_sandboxes().unwrap();
        found.sort_by(|one, other| one.0.cmp(&other.0));
        let read: Vec<_> = found.iter().map(|(id, record)| (id.as_str(), record.is_some())).collect();
        assert_eq!(read, [(cut, false), (missing, false), (whole, true)]);
        assert!(
            dir.path().join(format!("damaged/{cut}.sandbox.json")).exists()
                && !layout.sandbox(cut).join(SANDBOX_FILE).exists()
        );
    }
}
