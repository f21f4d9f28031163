//! Where the volumes of a pod are on disk.

use std::path::{Path, PathBuf};

use super::PodDirs;

/// Where the volumes of a pod are that have a place in its directory, by name.
pub(crate) fn places(dirs: &PodDirs) -> Vec<(String, PathBuf)> {
    let inside = |path: &Path| std::fs::read_dir(path).into_iter().flatten().flatten();
    let of_kind = |kind: std::fs::DirEntry| {
        let is_drivers = kind.file_name() == "kubernetes.io~csi";
        let volumes = inside(&kind.path()).filter_map(move |volume| {
            let path = if is_drivers { volume.path().join("mount") } else { volume.path() };
            Some((volume.file_name().into_string().ok()?, path))
        });
        volumes.collect::<Vec<_>>()
    };
    inside(&dirs.volumes()).flat_map(of_kind).filter(|(name, _)| !name.starts_with('.')).collect()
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
        let paths = ["data", "disk", "scratch"].map(|name| found.iter().find(|one| one.0 == name).unwrap());
        assert_eq!(paths[0].1, dirs.volume("csi", "data").join("mount"));
        assert_eq!(content(&paths[1].1).unwrap().files, 1, "a link of the agent's leads to the volume");
        assert_eq!(paths[2].1, dirs.volume("empty-dir", "scratch"));
    }
}
