//! The files in a named cluster's directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::about;
use kube_cluster_programs::json_file;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{ClusterSpec, NamedNode, copy, plan};
pub(super) use crate::host::neighbors::{NAMED_NODES as NODES, NAMED_RECORD as RECORD};

pub(super) const KUBECONFIG: &str = "kubeconfig";
/// The user's settings, in the cluster's directory and in a node's data directory.
pub(super) const CONFIG: &str = "config.yaml";
/// The directory with the process records, the supervisor's socket, and the executable that the nodes run.
pub(super) const RUN: &str = "run";
pub(super) const PROGRAM: &str = "run/cluster";
/// The name of the supervisor's log and process record. Those of a node have the node's name.
pub(super) const SUPERVISOR: &str = "supervisor";

/// The data directory in a node.
pub(super) const NODE_DATA_DIR: &str = "/var/lib/kube";
/// The executable in a node.
pub(super) const NODE_PROGRAM: &str = "/opt/cluster/bin/cluster";
/// The layer cache in a node.
pub(super) const NODE_LAYER_CACHE: &str = "/opt/cluster/layers";

/// The contents of [`RECORD`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterRecord {
    pub(super) name: String,
    pub(super) spec: ClusterSpec,
    /// The API server's port on the host at the last complete start, or `None` before the first.
    pub(super) api_port: Option<u16>,
    /// The kubeconfigs to which a context was added.
    pub(super) kubeconfigs: Vec<PathBuf>,
    /// False for a cluster of a release that ignored [`CONFIG`].
    #[serde(default)]
    pub(super) has_config_files: bool,
    /// The layer cache when the cluster was created. Clusters of earlier releases use none.
    #[serde(default)]
    pub(super) layer_cache: Option<PathBuf>,
    /// The cluster's directory at its last start. A copy keeps its original's, for as long as that exists.
    #[serde(default)]
    pub(super) home: Option<PathBuf>,
}

impl ClusterRecord {
    pub(super) fn read(dir: &Path) -> Result<Self, Failure> {
        let mut record: Self = json_file::read(&dir.join(RECORD))?
            .ok_or_else(|| format!("{} has no {RECORD}", dir.display()))?;

        // The contexts have the CA of a copy too, but they lead to the original.
        if copy::original(&record, dir).is_some() {
            record.kubeconfigs.clear();
        }
        Ok(record)
    }

    /// Records a complete start in `dir`.
    pub(super) fn set_started(&mut self, dir: &Path, api_port: Option<u16>) {
        self.api_port = api_port;
        self.home = Some(copy::original(self, dir).unwrap_or_else(|| dir.to_owned()));
    }

    pub(super) fn nodes(&self, dir: &Path) -> Vec<NamedNode> {
        plan::nodes(&self.name, &self.spec, dir)
    }

    pub(super) fn has_started(&self) -> bool {
        self.api_port.is_some()
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), Failure> {
        json_file::write(&dir.join(RECORD), self)
    }
}

#[derive(Serialize, Deserialize)]
struct ProcessRecord<T> {
    /// The device and inode of the cluster's directory. A copy of it must not stop the original's processes.
    directory: DirectoryId,
    process: T,
}

/// The identity of a directory, which is stored as the array `[device, inode]`.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 2]", into = "[u64; 2]")]
struct DirectoryId {
    device: u64,
    inode: u64,
}

impl From<[u64; 2]> for DirectoryId {
    fn from([device, inode]: [u64; 2]) -> Self {
        Self { device, inode }
    }
}

impl From<DirectoryId> for [u64; 2] {
    fn from(id: DirectoryId) -> Self {
        [id.device, id.inode]
    }
}

/// Records a process. The file is not synced, because a power loss also ends the process.
pub(super) fn write_process(dir: &Path, name: &str, process: &impl Serialize) -> Result<(), Failure> {
    let record = serde_json::to_vec(&ProcessRecord { directory: identity(dir)?, process })?;
    let file = process_file(dir, name);
    kube_shared_base::file::replace(&file, 0o600, &record)
        .map_err(|error| format!("{}: {error}", file.display()).into())
}

/// Returns a recorded process, which may have exited. A record that cannot be read is an error, because its process
/// may still run.
pub(super) fn read_process<T: DeserializeOwned>(dir: &Path, name: &str) -> Result<Option<T>, Failure> {
    let file = process_file(dir, name);
    let bytes = match fs::read(&file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(about(file.display(), &error).into()),
    };

    let record: ProcessRecord<T> = match serde_json::from_slice(&bytes) {
        Ok(record) => record,
        // The record is not synced, so a power loss may have damaged it.
        Err(error) => {
            tracing::debug!(%error, process = name, "ignoring a damaged process record");
            return Ok(None);
        }
    };

    if record.directory != identity(dir).map_err(|error| about(dir.display(), &error))? {
        return Ok(None);
    }
    Ok(Some(record.process))
}

pub(super) fn process_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(RUN).join(format!("{name}.json"))
}

pub(super) struct LogFiles {
    pub(super) current: PathBuf,
    pub(super) previous: PathBuf,
}

pub(super) fn logs(dir: &Path, name: &str) -> LogFiles {
    LogFiles { current: dir.join(format!("{name}.log")), previous: dir.join(format!("{name}.log.1")) }
}

pub(super) fn open_log(dir: &Path, name: &str) -> io::Result<File> {
    File::options().create(true).append(true).open(logs(dir, name).current)
}

/// Returns where the absolute `path` is in the tree at `root`.
pub(super) fn below(root: impl AsRef<Path>, path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    root.as_ref().join(path.trim_prefix("/"))
}

fn identity(dir: &Path) -> io::Result<DirectoryId> {
    fs::metadata(dir).map(|dir| DirectoryId { device: dir.dev(), inode: dir.ino() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::named::NamedCluster;

    fn stopped_cluster(dir: &Path) -> NamedCluster {
        let record = ClusterRecord {
            name: "dev".to_owned(),
            spec: ClusterSpec::default(),
            api_port: None,
            kubeconfigs: Vec::new(),
            has_config_files: true,
            layer_cache: None,
            home: None,
        };
        record.write(dir).unwrap();
        fs::create_dir(dir.join(RUN)).unwrap();
        NamedCluster::read(dir).unwrap()
    }

    #[tokio::test]
    async fn unreadable_process_record_fails_the_stop() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = stopped_cluster(dir.path());
        let node = cluster.nodes().remove(0);

        for name in [SUPERVISOR, node.name()] {
            // Reading a directory fails even for root.
            let file = process_file(dir.path(), name);
            fs::create_dir(&file).unwrap();

            let error = cluster.stop().await.unwrap_err();
            assert!(error.to_string().contains(&format!("{name}.json")), "{error}");
            fs::remove_dir(&file).unwrap();
        }
    }

    #[tokio::test]
    async fn missing_or_damaged_process_record_counts_as_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = stopped_cluster(dir.path());
        fs::write(process_file(dir.path(), SUPERVISOR), "").unwrap();

        cluster.stop().await.unwrap();
        assert!(!cluster.nodes()[0].is_running());
    }
}
