//! The `vol_data.json` records of CSI volumes on disk. All functions do blocking I/O.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::manager::io;
use crate::{Error, Result, host::files::create_kubelet_dir};

/// The name of the file that records a CSI volume's driver and handle, as upstream.
const FILE_NAME: &str = "vol_data.json";
/// The name of a volume's target path, next to the pod's `vol_data.json`.
pub(super) const TARGET_DIR: &str = "mount";

/// The contents of `vol_data.json`: a CSI driver name and volume handle, with upstream's field names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CsiVolumeData {
    pub(super) driver_name: String,
    pub(super) volume_handle: String,
    /// `Ephemeral` for an inline volume, which is neither attached nor staged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    volume_lifecycle_mode: Option<String>,
}

/// A `vol_data.json` file: the volume, and the SELinux label that it is mounted with, if any.
#[derive(Serialize, Deserialize)]
struct CsiVolumeRecord {
    #[serde(flatten)]
    vol_data: CsiVolumeData,
    #[serde(rename = "seLinuxMountContext", default, skip_serializing_if = "String::is_empty")]
    selinux_label: String,
    /// The name of the volume's directory in a pod, which upstream's kubelet needs to unmount it.
    #[serde(rename = "specVolID", default, skip_serializing_if = "Option::is_none")]
    spec_vol_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    published: Option<Published>,
}

/// Whether the driver has published anything at a target path. Upstream's kubelet reads only strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Published {
    Never,
    Possibly,
}

/// A CSI volume that is staged on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StagedVolume {
    pub(super) vol_data: CsiVolumeData,
    pub(super) dir: PathBuf,
}

impl StagedVolume {
    /// Returns the staging path that is passed to the driver.
    pub(super) fn path(&self) -> PathBuf {
        self.dir.join("globalmount")
    }
}

/// Returns a volume's staging path. As upstream, it contains the hash of the volume handle, which may be any
/// string.
pub(super) fn staging_path(root: &Path, vol_data: &CsiVolumeData) -> PathBuf {
    staging_root(root)
        .join(&vol_data.driver_name)
        .join(sha256_hex(&vol_data.volume_handle))
        .join("globalmount")
}

/// Returns the SHA-256 hash of `text` in hexadecimal.
pub(super) fn sha256_hex(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

fn staging_root(root: &Path) -> PathBuf {
    root.join("plugins/kubernetes.io/csi")
}

impl CsiVolumeData {
    /// Describes the volume of a PersistentVolume.
    pub(super) fn persistent(driver: &str, handle: &str) -> Self {
        Self { driver_name: driver.to_owned(), volume_handle: handle.to_owned(), volume_lifecycle_mode: None }
    }

    /// Describes a volume that is defined in a pod's spec.
    pub(super) fn inline(driver: &str, handle: &str) -> Self {
        Self { volume_lifecycle_mode: Some("Ephemeral".to_owned()), ..Self::persistent(driver, handle) }
    }

    /// Returns the volume's unique name, as used in the Node's `volumesInUse` and `volumesAttached`.
    pub(super) fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver_name, self.volume_handle)
    }

    /// Atomically writes `vol_data.json` into `dir`, and creates the directory if it is missing.
    pub(super) fn write(&self, dir: &Path, selinux_label: &str) -> Result<()> {
        self.record(selinux_label).write(dir)
    }

    /// Writes `vol_data.json` into a pod's volume directory.
    pub(super) fn write_for_pod(&self, dir: &Path, selinux_label: &str) -> Result<()> {
        let is_new = matches!(dir.try_exists(), Ok(false));
        let published = Some(if is_new { Published::Never } else { publish_state(dir) });
        let spec_vol_id = dir.file_name().map(|name| name.to_string_lossy().into_owned());
        let record = CsiVolumeRecord { spec_vol_id, published, ..self.record(selinux_label) };

        let Err(error) = record.write(dir) else { return Ok(()) };

        // An earlier release's record is enough if the disk is too full to update it.
        match CsiVolumeRecord::read(dir) {
            Ok(Some(old)) if old.vol_data == *self && old.selinux_label == selinux_label => Ok(()),
            _ => Err(error),
        }
    }

    pub(super) fn is_inline(&self) -> bool {
        self.volume_lifecycle_mode.is_some()
    }

    fn record(&self, selinux_label: &str) -> CsiVolumeRecord {
        let selinux_label = selinux_label.to_owned();
        CsiVolumeRecord { vol_data: self.clone(), selinux_label, spec_vol_id: None, published: None }
    }

    pub(super) fn remove(dir: &Path) -> Result<()> {
        let path = dir.join(FILE_NAME);
        std::fs::remove_file(&path).map_err(io("remove", &path))
    }

    fn read(dir: &Path) -> Result<Option<Self>> {
        let Some(CsiVolumeRecord { mut vol_data, .. }) = CsiVolumeRecord::read(dir)? else { return Ok(None) };
        // Upstream's kubelet writes the default mode for pods, but not for staged volumes. It is dropped, so that
        // both records of one volume compare equal.
        vol_data.volume_lifecycle_mode.take_if(|mode| mode == "Persistent");
        Ok(Some(vol_data))
    }
}

impl CsiVolumeRecord {
    fn write(&self, dir: &Path) -> Result<()> {
        create_kubelet_dir(dir).map_err(io("create", dir))?;
        let path = dir.join(FILE_NAME);
        let text = serde_json::to_vec(self).map_err(|error| Error::Invalid(error.to_string()))?;
        kube_shared_base::file::replace(&path, 0o666, &text).map_err(io("write", &path))
    }

    /// Reads `vol_data.json` in `dir`, or returns `None` if it does not exist. An unreadable file is an
    /// error, because the volume's state is then unknown.
    fn read(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join(FILE_NAME);
        let text = match std::fs::read(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            text => text.map_err(io("read", &path))?,
        };
        let vol_data = serde_json::from_slice(&text);
        vol_data.map(Some).map_err(|error| Error::Failed(format!("{}: {error}", path.display())))
    }
}

/// Returns the SELinux label of the volume that is recorded in `dir`: empty if it is mounted without one, and
/// `None` if there is no record.
pub(super) fn selinux_label(dir: &Path) -> Result<Option<String>> {
    Ok(CsiVolumeRecord::read(dir)?.map(|record| record.selinux_label))
}

/// Returns the state that is recorded in `dir`. If that is unknown, the volume may be published.
pub(super) fn publish_state(dir: &Path) -> Published {
    let record = CsiVolumeRecord::read(dir).ok().flatten();
    record.and_then(|record| record.published).unwrap_or(Published::Possibly)
}

/// Updates the record in `dir`, and returns whether that changed it.
pub(super) fn set_published(dir: &Path, state: Published) -> Result<bool> {
    let Some(record) = CsiVolumeRecord::read(dir)? else { return Ok(false) };
    if record.published.unwrap_or(Published::Possibly) == state {
        return Ok(false);
    }

    CsiVolumeRecord { published: Some(state), ..record }.write(dir)?;
    Ok(true)
}

/// Lists a directory, and returns no entries if it does not exist.
pub(super) fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        entries => entries.map_err(io("read", dir))?,
    };
    entries.map(|entry| entry.map(|entry| entry.path()).map_err(io("read", dir))).collect()
}

/// Returns the CSI volumes recorded in a pod's `volumes` directory.
pub(super) fn in_pod(volumes: &Path) -> Result<Vec<(PathBuf, CsiVolumeData)>> {
    let mut found = Vec::new();
    for dir in entries(&volumes.join("kubernetes.io~csi"))? {
        if let Some(vol_data) = CsiVolumeData::read(&dir)? {
            found.push((dir, vol_data));
        }
    }
    Ok(found)
}

/// Returns the CSI volumes recorded for all pods.
pub(super) fn in_pods(root: &Path) -> Result<Vec<(PathBuf, CsiVolumeData)>> {
    let mut found = Vec::new();
    for pod in entries(&root.join("pods"))? {
        found.extend(in_pod(&pod.join("volumes"))?);
    }
    Ok(found)
}

/// Returns the persistent CSI volumes that any pod uses.
pub(super) fn used(root: &Path) -> Result<BTreeSet<CsiVolumeData>> {
    Ok(in_pods(root)?
        .into_iter()
        .map(|(_, vol_data)| vol_data)
        .filter(|vol_data| !vol_data.is_inline())
        .collect())
}

/// Returns the unique names for the Node's `volumesInUse`: the volumes that are staged or used by a pod, and
/// so must stay attached.
pub(crate) fn in_use(root: &Path) -> Result<Vec<String>> {
    let mut found = used(root)?;
    found.extend(staged(root)?.into_iter().map(|staged| staged.vol_data));
    Ok(found.iter().map(CsiVolumeData::unique_name).collect())
}

/// Returns the CSI volumes that are staged on this node.
pub(super) fn staged(root: &Path) -> Result<Vec<StagedVolume>> {
    let mut found = Vec::new();
    for driver in entries(&staging_root(root))? {
        for dir in entries(&driver)? {
            if let Some(vol_data) = CsiVolumeData::read(&dir)? {
                found.push(StagedVolume { vol_data, dir });
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_recorded_by_upstream_kubelet_is_in_use() {
        let root = tempfile::tempdir().unwrap();
        let ours = CsiVolumeData::persistent("disk.example.com", "1");
        let theirs = CsiVolumeData { volume_lifecycle_mode: Some("Persistent".to_owned()), ..ours.clone() };
        theirs.write(&root.path().join("pods/uid/volumes/kubernetes.io~csi/pv"), "").unwrap();

        assert!(used(root.path()).unwrap().contains(&ours));
    }

    #[test]
    fn volumes_in_use_include_published_and_staged() {
        let root = tempfile::tempdir().unwrap();
        let vol_data = |handle: &str| CsiVolumeData::persistent("disk.example.com", handle);
        assert_eq!(in_use(root.path()).unwrap(), [""; 0]);
        let pod_volume_dir = root.path().join("pods/uid/volumes/kubernetes.io~csi/data");
        vol_data("2").write(&pod_volume_dir, "").unwrap();
        for handle in ["1", "2"] {
            let staging = staging_path(root.path(), &vol_data(handle));
            vol_data(handle).write(staging.parent().unwrap(), "").unwrap();
        }
        let expected = ["kubernetes.io/csi/disk.example.com^1", "kubernetes.io/csi/disk.example.com^2"];
        assert_eq!(in_use(root.path()).unwrap(), expected);
        std::fs::write(pod_volume_dir.join(FILE_NAME), "{").unwrap();
        assert!(in_use(root.path()).is_err(), "nobody knows what is there");
    }
}
