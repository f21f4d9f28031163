//! The IDs of pods with a user namespace. A pod's range is noted in its directory, in upstream's file, and is free when that is removed. All of this blocks.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::{ops::Range, path::PathBuf};

use kube_node_host::files;
use kube_node_host::kernel::Version;
use serde::{Deserialize, Serialize};

use super::{PodDirs, manager::io};
use crate::seam::IdRange;
use crate::{Error, Result};

/// How many IDs a pod has. As many from 0 on are the host's own.
const LENGTH: u32 = 1 << 16;
/// Among so many ranges a pod's search begins, so that the IDs of a pod that has just gone are not given to the next.
const SPREAD: u64 = 110;
/// The range of a pod of which nothing runs.
pub(super) const SIMULATED: IdRange = IdRange::new(LENGTH, LENGTH);
/// Whose subordinate IDs pods get, if the machine has set some aside.
const OWNER: &str = "kubelet";

/// Taken while a range is chosen, by all kubelets of a process.
static CHOOSING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Note {
    uid_mappings: [Mapping; 1],
    gid_mappings: [Mapping; 1],
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mapping {
    host_id: u32,
    container_id: u32,
    length: u32,
}

/// The pod's range: the one that it has, or a free one.
pub(super) fn allocate(dirs: &PodDirs) -> Result<IdRange> {
    let _alone = CHOOSING.lock();
    if let Some(range) = read(dirs)? {
        return Ok(range);
    }
    let others: Vec<Option<IdRange>> = dirs
        .others()
        .filter(|other| other.root().is_dir())
        .map(|other| read(&other))
        .collect::<Result<_>>()?;
    let subordinate = ["/etc/subuid", "/etc/subgid"]
        .map(|file| std::fs::read_to_string(file).unwrap_or_default())
        .join("\n");
    let skipped = BuildHasherDefault::<DefaultHasher>::default().hash_one(dirs.root()) % SPREAD;
    let range = choose(&subordinate, others.into_iter().flatten(), skipped as usize);
    let range = range.ok_or_else(|| {
        Error::Failed("could not find an empty slot to allocate a user namespace".to_owned())
    })?;
    let mapping = [Mapping { host_id: range.host_id, container_id: 0, length: range.length }];
    let note = Note { uid_mappings: mapping, gid_mappings: mapping };
    files::write_json(&path(dirs), &note).map_err(io("write", &path(dirs)))?;
    Ok(range)
}

/// The range by which the kubelet itself shifts the owners of files in memory, on a kernel that has no idmapped mounts of tmpfs.
pub(super) fn shift_in_memory(users: Option<IdRange>) -> Option<IdRange> {
    users.filter(|_| Version::running() < Version(6, 3))
}

fn path(dirs: &PodDirs) -> PathBuf {
    dirs.root().join("userns")
}

fn read(dirs: &PodDirs) -> Result<Option<IdRange>> {
    let note: Option<Note> = files::read_json(&path(dirs)).map_err(io("read", &path(dirs)))?;
    Ok(note.map(|Note { uid_mappings: [mapping], .. }| IdRange::new(mapping.host_id, mapping.length)))
}

/// The first free range after `skipped` ones, or else among them. `subordinate` has lines of subuid(5): pods get [`OWNER`]'s IDs, else any, and never those of another user's rootless containers.
fn choose(subordinate: &str, pods: impl Iterator<Item = IdRange>, skipped: usize) -> Option<IdRange> {
    let entry = |line: &str| {
        let [name, first, count] = line.trim().split(':').collect::<Vec<_>>()[..] else { return None };
        let first: u64 = first.parse().ok()?;
        Some((name == OWNER, first..first.checked_add(count.parse().ok()?)?))
    };
    let (own, others): (Vec<_>, Vec<_>) =
        subordinate.lines().filter_map(entry).partition(|(is_own, _)| *is_own);
    let pods = pods.map(|pod| u64::from(pod.host_id)..u64::from(pod.host_id) + u64::from(pod.length));
    let taken: Vec<Range<u64>> = others.into_iter().map(|(_, ids)| ids).chain(pods).collect();
    let (length, all) = (u64::from(LENGTH), 0..u64::from(u32::MAX));
    let Range { start, end } = own.into_iter().next().map_or(all.clone(), |(_, ids)| ids);
    let is_free = |first: &u64| taken.iter().all(|ids| ids.end <= *first || first + length <= ids.start);
    let firsts = (start.max(length)..=end.min(all.end).checked_sub(length)?).step_by(LENGTH as usize);
    let first = firsts.clone().skip(skipped).chain(firsts.take(skipped)).find(is_free)?;
    Some(IdRange::new(u32::try_from(first).ok()?, LENGTH))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_nobody_elses() {
        for (subordinate, pods, expected) in [
            ("", &[][..], Some(65_536)),
            ("", &[65_536, 196_608], Some(131_072)),
            ("ann:100000:65536\r\n# a comment", &[], Some(196_608)),
            ("kubelet:1048576:131072", &[1_048_576], Some(1_114_112)),
            ("kubelet:1048576:131072", &[1_048_576, 1_114_112], None),
            ("kubelet:0:65536", &[], None),
        ] {
            let found = choose(subordinate, pods.iter().map(|first| IdRange::new(*first, LENGTH)), 0);
            assert_eq!(found.map(|range| range.host_id), expected, "{subordinate} {pods:?}");
        }
        let after = |skipped| choose("kubelet:65536:131072", std::iter::empty(), skipped).unwrap().host_id;
        assert_eq!([0, 1, 2, 100].map(after), [65_536, 131_072, 65_536, 65_536]);
    }

    #[test]
    fn a_pod_keeps_its_range_until_its_directory_goes() {
        let root = tempfile::tempdir().unwrap();
        let range = |uid| {
            let dirs = PodDirs::new(root.path(), uid);
            std::fs::create_dir_all(dirs.root()).unwrap();
            allocate(&dirs).unwrap()
        };
        let (first, second) = (range("a"), range("b"));
        assert_ne!(first, second);
        std::fs::remove_dir_all(root.path().join("pods/a")).unwrap();
        assert_eq!((range("b"), range("a")), (second, first));
    }
}
