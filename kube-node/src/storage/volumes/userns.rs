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

    let mut taken = Vec::new();
    for other in dirs.others().filter(|other| other.root().is_dir()) {
        if let Some(range) = read(&other)? {
            taken.push(range);
        }
    }

    // A host without these files has no subordinate IDs.
    let subuid = std::fs::read_to_string("/etc/subuid").unwrap_or_default();
    let subgid = std::fs::read_to_string("/etc/subgid").unwrap_or_default();
    let subordinate = format!("{subuid}\n{subgid}");

    let skipped = BuildHasherDefault::<DefaultHasher>::default().hash_one(dirs.root()) % START_OFFSET_RANGES;
    let Some(range) = find_free_range(&subordinate, taken.into_iter(), skipped as usize) else {
        return Err(Error::Failed("could not find an empty slot to allocate a user namespace".to_owned()));
    };

    let mapping = [UserNamespaceIdMapping { host_id: range.host_id, container_id: 0, length: range.length }];
    let record = UserNamespaceRecord { uid_mappings: mapping, gid_mappings: mapping };
    files::write_json(&path(dirs), &record).map_err(io("write", &path(dirs)))?;
    Ok(range)
}

/// Returns the range by which the kubelet must shift file owners in memory-backed volumes itself, on kernels
/// without idmapped mounts for tmpfs.
pub(super) fn shift_in_memory(users: Option<IdRange>) -> Option<IdRange> {
    const IDMAPPED_TMPFS_SINCE: KernelVersion = KernelVersion(6, 3);

    if users.is_some() && KernelVersion::running() < IDMAPPED_TMPFS_SINCE { users } else { None }
}

/// Applies the result of [`shift_in_memory`] to an ID. Returns `None` if the ID is outside the range.
pub(super) fn shifted(id: u32, shift: Option<IdRange>) -> Option<u32> {
    match shift {
        Some(range) => range.map_to_host(id),
        None => Some(id),
    }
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
    let mut own = None;
    let mut taken = Vec::new();
    for (user, ids) in subordinate.lines().filter_map(parse_subordinate_ids) {
        if user != SUBID_USER {
            taken.push(ids);
        } else if own.is_none() {
            own = Some(ids);
        }
    }
    for pod in pods {
        let start = u64::from(pod.host_id);
        taken.push(start..start + u64::from(pod.length));
    }

    // A range must lie above the host's own IDs, and within 32 bits.
    let length = u64::from(IDS_PER_POD);
    let limit = u64::from(u32::MAX);
    let pool = own.unwrap_or(0..limit);
    let first_start = pool.start.max(length);
    let last_start = pool.end.min(limit).checked_sub(length)?;

    let starts = (first_start..=last_start).step_by(IDS_PER_POD as usize);
    let mut candidates = starts.clone().skip(skipped).chain(starts.take(skipped));
    let start =
        candidates.find(|&start| taken.iter().all(|ids| ids.end <= start || start + length <= ids.start))?;
    Some(IdRange::new(u32::try_from(start).ok()?, IDS_PER_POD))
}

/// Parses a line `USER:FIRST:COUNT` of subuid(5).
fn parse_subordinate_ids(line: &str) -> Option<(&str, Range<u64>)> {
    let (user, ids) = line.trim().split_once(':')?;
    let (first, count) = ids.split_once(':')?;
    let first: u64 = first.parse().ok()?;
    let count: u64 = count.parse().ok()?;
    Some((user, first..first.checked_add(count)?))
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
