//! Where the volumes of a pod are on disk.

use std::path::{Path, PathBuf};

use super::{Plugins, PodDirs, blocking, notes};
use crate::seam::{VolumeRef, VolumeStats};

/// How long a driver may take to measure a volume.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(5);
/// Kinds of volumes whose files the kubelet does not count: drivers measure theirs, and an export is too far away.
const UNCOUNTED: [&str; 2] = ["kubernetes.io~csi", "kubernetes.io~nfs"];

/// Where the volumes of a pod are whose files are counted, by name.
pub(crate) fn places(dirs: &PodDirs) -> Vec<(String, PathBuf)> {
    let inside = |path: &Path| std::fs::read_dir(path).into_iter().flatten().flatten();
    let kinds =
        inside(&dirs.volumes()).filter(|kind| !UNCOUNTED.iter().any(|name| kind.file_name() == *name));
    let volumes = kinds.flat_map(|kind| inside(&kind.path()));
    let named = volumes.filter_map(|volume| Some((volume.file_name().into_string().ok()?, volume.path())));
    named.filter(|(name, _)| !name.starts_with('.')).collect()
}

/// What drivers say about a pod's volumes, by name. One that fails or is slow is left out.
pub(crate) async fn of_drivers(plugins: &Plugins, dirs: &PodDirs) -> Vec<(String, VolumeStats)> {
    let volumes = dirs.volumes();
    let noted = blocking(move || notes::in_pod(&volumes)).await.unwrap_or_default();
    let ask = |(dir, note): (PathBuf, notes::Note)| async move {
        let (driver, target) = (plugins.get(&note.driver_name).ok()?, dir.join(notes::TARGET));
        let volume = VolumeRef { id: note.volume_handle, ..VolumeRef::default() };
        let stats = tokio::time::timeout(PATIENCE, driver.plugin.stats(&volume, &target)).await.ok()?.ok()?;
        Some((dir.file_name()?.to_str()?.to_owned(), stats))
    };
    futures::future::join_all(noted.into_iter().map(ask)).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use kube_node_host::usage::content;

    use super::*;

    #[test]
    fn volumes_are_found_by_their_names() {
        let root = tempfile::tempdir().unwrap();
        let (dirs, folder) = (PodDirs::new(root.path(), "uid"), root.path().join("folder"));
        assert!(places(&dirs).is_empty());
        for path in [&dirs.volume("empty-dir", "scratch"), &dirs.volume("csi", "data"), &folder] {
            fs::create_dir_all(path).unwrap();
        }
        fs::create_dir_all(dirs.volume("local-volume", "")).unwrap();
        symlink(&folder, dirs.volume("local-volume", "disk")).unwrap();
        let mut found = places(&dirs);
        found.sort();
        let [(_, disk), (_, scratch)] = found.try_into().expect("a driver's volume is not among them");
        assert_eq!(content(&disk).unwrap().files, 1, "a link of the kubelet's leads to the volume");
        assert_eq!(scratch, dirs.volume("empty-dir", "scratch"));
    }
}
