//! Allocates host ID ranges for pods with a user namespace. As upstream, a pod's range is recorded in the
//! `userns` file in its directory, and is freed when that is removed. All functions do blocking I/O.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::{ops::Range, path::PathBuf};

use kube_node_host::files;
use kube_node_host::kernel::KernelVersion;
use serde::{Deserialize, Serialize};

use super::{PodDirs, manager::io};
use crate::{Error, Result, seam::IdRange};

/// The number of IDs per pod. The first range of this size is reserved for the host.
const IDS_PER_POD: u32 = 1 << 16;
/// The search for a free host ID range starts at one of this many ranges, so that a deleted pod's IDs are not
/// given to the next pod.
const START_OFFSET_RANGES: u64 = 110;
/// The range reported for a simulated pod, which runs no processes.
pub(super) const SIMULATED_RANGE: IdRange = IdRange::new(IDS_PER_POD, IDS_PER_POD);
/// The user whose subordinate IDs are given to pods, if the host has configured any.
const SUBID_USER: &str = "kubelet";

/// Held while a range is allocated. Shared by all kubelets in the process.
static ALLOCATION_LOCK: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct UserNamespaceRecord {
    uid_mappings: [UserNamespaceIdMapping; 1],
    gid_mappings: [UserNamespaceIdMapping; 1],
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct UserNamespaceIdMapping {
    host_id: u32,
    container_id: u32,
    length: u32,
}

/// Returns the pod's recorded ID range, or allocates a free one.
pub(super) fn allocate(dirs: &PodDirs) -> Result<IdRange> {
    let _guard = ALLOCATION_LOCK.lock();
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
    let skipped = BuildHasherDefault::<DefaultHasher>::default().hash_one(dirs.root()) % START_OFFSET_RANGES;
    let range = find_free_range(&subordinate, others.into_iter().flatten(), skipped as usize);
    let range = range.ok_or_else(|| {
        Error::Failed("could not find an empty slot to allocate a user namespace".to_owned())
    })?;
    let mapping = [UserNamespaceIdMapping { host_id: range.host_id, container_id: 0, length: range.length }];
    let record = UserNamespaceRecord { uid_mappings: mapping, gid_mappings: mapping };
    files::write_json(&path(dirs), &record).map_err(io("write", &path(dirs)))?;
    Ok(range)
}

/// Returns the range by which the kubelet must shift file owners in memory-backed volumes itself, on kernels
/// without idmapped mounts for tmpfs.
pub(super) fn shift_in_memory(users: Option<IdRange>) -> Option<IdRange> {
    users.filter(|_| KernelVersion::running() < KernelVersion(6, 3))
}

fn path(dirs: &PodDirs) -> PathBuf {
    dirs.root().join("userns")
}

fn read(dirs: &PodDirs) -> Result<Option<IdRange>> {
    let record: Option<UserNamespaceRecord> =
        files::read_json(&path(dirs)).map_err(io("read", &path(dirs)))?;
    Ok(record.map(|UserNamespaceRecord { uid_mappings: [mapping], .. }| {
        IdRange::new(mapping.host_id, mapping.length)
    }))
}

/// Returns the first free range after the first `skipped` ones, wrapping around. `subordinate` holds
/// subuid(5) lines: pods get the IDs of [`SUBID_USER`] if it has any, and never those of another user's
/// rootless containers.
fn find_free_range(
    subordinate: &str,
    pods: impl Iterator<Item = IdRange>,
    skipped: usize,
) -> Option<IdRange> {
    let entry = |line: &str| {
        let [name, first, count] = line.trim().split(':').collect::<Vec<_>>()[..] else { return None };
        let first: u64 = first.parse().ok()?;
        Some((name == SUBID_USER, first..first.checked_add(count.parse().ok()?)?))
    };
    let (own, others): (Vec<_>, Vec<_>) =
        subordinate.lines().filter_map(entry).partition(|(is_own, _)| *is_own);
    let pods = pods.map(|pod| u64::from(pod.host_id)..u64::from(pod.host_id) + u64::from(pod.length));
    let taken: Vec<Range<u64>> = others.into_iter().map(|(_, ids)| ids).chain(pods).collect();
    let length = u64::from(IDS_PER_POD);
    let all = 0..u64::from(u32::MAX);
    let Range { start, end } = own.into_iter().next().map_or(all.clone(), |(_, ids)| ids);
    let is_free = |first: &u64| taken.iter().all(|ids| ids.end <= *first || first + length <= ids.start);
    let starts = (start.max(length)..=end.min(all.end).checked_sub(length)?).step_by(IDS_PER_POD as usize);
    let first = starts.clone().skip(skipped).chain(starts.take(skipped)).find(is_free)?;
    Some(IdRange::new(u32::try_from(first).ok()?, IDS_PER_POD))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn userns_range_avoids_other_pods_and_subordinate_ids() {
        for (subordinate, pods, expected) in [
            ("", &[][..], Some(65_536)),
            ("", &[65_536, 196_608], Some(131_072)),
            ("ann:100000:65536\r\n# a comment", &[], Some(196_608)),
            ("kubelet:1048576:131072", &[1_048_576], Some(1_114_112)),
            ("kubelet:1048576:131072", &[1_048_576, 1_114_112], None),
            ("kubelet:0:65536", &[], None),
        ] {
            let found =
                find_free_range(subordinate, pods.iter().map(|first| IdRange::new(*first, IDS_PER_POD)), 0);
            assert_eq!(found.map(|range| range.host_id), expected, "{subordinate} {pods:?}");
        }
        let after =
            |skipped| find_free_range("kubelet:65536:131072", std::iter::empty(), skipped).unwrap().host_id;
        assert_eq!([0, 1, 2, 100].map(after), [65_536, 131_072, 65_536, 65_536]);
    }

    #[test]
    fn userns_range_is_stable_until_pod_dir_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let range = |uid| {
            let dirs = PodDirs::new(root.path(), uid);
            std::fs::create_dir_all(dirs.root()).unwrap();
            allocate(&dirs).unwrap()
        };
        let first = range("a");
        let second = range("b");
        assert_ne!(first, second);
        std::fs::remove_dir_all(root.path().join("pods/a")).unwrap();
        assert_eq!((range("b"), range("a")), (second, first));
    }
}
