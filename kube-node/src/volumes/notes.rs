//! On-disk records of CSI volumes. All of this blocks.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{dirs, manager::io};
use crate::{Error, Result};

/// Upstream's name for such a note.
const FILE: &str = "vol_data.json";
/// The target path of a volume, beside a pod's note.
pub(super) const TARGET: &str = "mount";

/// Which volume of which driver; with upstream's field names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Note {
    pub(super) driver_name: String,
    pub(super) volume_handle: String,
    /// `Ephemeral` for an inline volume, which is neither attached nor staged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    volume_lifecycle_mode: Option<String>,
}

/// A staged volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Staged {
    pub(super) note: Note,
    pub(super) dir: PathBuf,
}

impl Staged {
    /// Where the driver has staged it.
    pub(super) fn path(&self) -> PathBuf {
        self.dir.join("globalmount")
    }
}

/// Where a volume is staged. The handle may hold anything, hence its digest, as upstream.
pub(super) fn staging_path(root: &Path, note: &Note) -> PathBuf {
    staging_root(root).join(&note.driver_name).join(digest(&note.volume_handle)).join("globalmount")
}

/// SHA-256 in hexadecimal.
pub(super) fn digest(text: &str) -> String {
    Sha256::digest(text).iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

fn staging_root(root: &Path) -> PathBuf {
    root.join("plugins/kubernetes.io/csi")
}

impl Note {
    pub(super) fn new(driver: &str, handle: &str, is_inline: bool) -> Self {
        let volume_lifecycle_mode = is_inline.then(|| "Ephemeral".to_owned());
        Self { driver_name: driver.to_owned(), volume_handle: handle.to_owned(), volume_lifecycle_mode }
    }

    /// What a node's status calls the volume.
    pub(super) fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.driver_name, self.volume_handle)
    }

    /// Writes the note into a directory, which is made when it is missing. A note that is there is whole.
    pub(super) fn write(&self, dir: &Path) -> Result<()> {
        dirs::make(dir).map_err(io("create", dir))?;
        let (fresh, path) = (dir.join(".vol_data.json"), dir.join(FILE));
        let text = serde_json::to_vec(self).map_err(|error| Error::Invalid(error.to_string()))?;
        let written = File::create(&fresh).and_then(|mut file| {
            file.write_all(&text)?;
            file.sync_all()
        });
        written.map_err(io("write", &fresh))?;
        std::fs::rename(&fresh, &path).map_err(io("write", &path))
    }

    pub(super) fn remove(dir: &Path) -> Result<()> {
        let path = dir.join(FILE);
        std::fs::remove_file(&path).map_err(io("remove", &path))
    }

    /// The note in a directory; `None` where there is none. One that cannot be read is an error, since nobody knows then what is there.
    fn read(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join(FILE);
        let text = match std::fs::read(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            text => text.map_err(io("read", &path))?,
        };
        let note = serde_json::from_slice(&text);
        note.map(Some).map_err(|error| Error::Failed(format!("{}: {error}", path.display())))
    }
}

/// The entries of a directory; none when it is not there.
fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        entries => entries.map_err(io("read", dir))?,
    };
    entries.map(|entry| entry.map(|entry| entry.path()).map_err(io("read", dir))).collect()
}

/// The volumes of drivers in a pod's directory of volumes.
pub(super) fn in_pod(volumes: &Path) -> Result<Vec<(PathBuf, Note)>> {
    let mut found = Vec::new();
    for dir in entries(&volumes.join("kubernetes.io~csi"))? {
        found.extend(Note::read(&dir)?.map(|note| (dir, note)));
    }
    Ok(found)
}

/// The volumes of drivers in all pods.
pub(super) fn in_pods(root: &Path) -> Result<Vec<(PathBuf, Note)>> {
    let pods = entries(&root.join("pods"))?.into_iter().map(|pod| in_pod(&pod.join("volumes")));
    Ok(pods.collect::<Result<Vec<_>>>()?.concat())
}

/// The persistent volumes that all pods together use.
pub(super) fn used(root: &Path) -> Result<BTreeSet<Note>> {
    Ok(in_pods(root)?
        .into_iter()
        .map(|(_, note)| note)
        .filter(|note| note.volume_lifecycle_mode.is_none())
        .collect())
}

/// The volumes that have to stay attached, as a node's status names them: those that pods use or that are staged.
pub(crate) fn in_use(root: &Path) -> Result<Vec<String>> {
    let mut found = used(root)?;
    found.extend(staged(root)?.into_iter().map(|staged| staged.note));
    Ok(found.iter().map(Note::unique_name).collect())
}

/// What is staged.
pub(super) fn staged(root: &Path) -> Result<Vec<Staged>> {
    let mut found = Vec::new();
    for driver in entries(&staging_root(root))? {
        for dir in entries(&driver)? {
            found.extend(Note::read(&dir)?.map(|note| Staged { note, dir }));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_used_or_staged_has_to_stay_attached() {
        let root = tempfile::tempdir().unwrap();
        let note = |handle: &str| Note::new("disk.example.com", handle, false);
        assert_eq!(in_use(root.path()).unwrap(), [""; 0]);
        let of_pod = root.path().join("pods/uid/volumes/kubernetes.io~csi/data");
        note("2").write(&of_pod).unwrap();
        for handle in ["1", "2"] {
            let staging = staging_path(root.path(), &note(handle));
            note(handle).write(staging.parent().unwrap()).unwrap();
        }
        let expected = ["kubernetes.io/csi/disk.example.com^1", "kubernetes.io/csi/disk.example.com^2"];
        assert_eq!(in_use(root.path()).unwrap(), expected);
        std::fs::write(of_pod.join(FILE), "{").unwrap();
        assert!(in_use(root.path()).is_err(), "nobody knows what is there");
    }
}
