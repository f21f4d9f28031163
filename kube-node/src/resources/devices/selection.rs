//! Selects the devices to allocate to a container. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

/// A device as reported by its device plugin.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct DeviceInfo {
    pub(super) is_healthy: bool,
    /// The NUMA nodes that the device is attached to.
    pub(super) numa_nodes: Vec<i64>,
}

/// Selects `size` free devices, or returns `None` if there are too few. Prefers devices reusable from an init
/// container, then those of the smallest NUMA node that has enough.
pub(super) fn select_devices(
    free: &BTreeMap<String, DeviceInfo>,
    reusable: &BTreeSet<String>,
    size: usize,
) -> Option<Vec<String>> {
    let mut chosen: Vec<String> =
        free.keys().filter(|id| reusable.contains(*id)).take(size).cloned().collect();
    let missing = size - chosen.len();

    let mut remaining = BTreeSet::<&String>::new();
    let mut remaining_by_node = BTreeMap::<i64, BTreeSet<&String>>::new();
    for (id, device) in free {
        if chosen.contains(id) {
            continue;
        }
        remaining.insert(id);
        for node in &device.numa_nodes {
            remaining_by_node.entry(*node).or_default().insert(id);
        }
    }
    if remaining.len() < missing {
        return None;
    }

    let smallest_node =
        remaining_by_node.into_values().filter(|ids| ids.len() >= missing).min_by_key(BTreeSet::len);
    let candidates = smallest_node.unwrap_or(remaining);
    chosen.extend(candidates.into_iter().take(missing).cloned());
    Some(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_selection_prefers_single_numa_node() {
        let device = |nodes: &[i64]| DeviceInfo { is_healthy: true, numa_nodes: nodes.to_vec() };
        let free =
            [("a", vec![0]), ("b", vec![1]), ("c", vec![1]), ("d", vec![0]), ("e", vec![0]), ("f", vec![])];
        let free = free.map(|(id, nodes)| (id.to_owned(), device(&nodes))).into();
        let check = |reusable: &[&str], size, expected: Option<&[&str]>| {
            let reusable = reusable.iter().map(|id| (*id).to_owned()).collect();
            let expected = expected.map(|ids| ids.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>());
            assert_eq!(select_devices(&free, &reusable, size), expected, "{size} with {reusable:?}");
        };
        check(&[], 0, Some(&[]));
        check(&[], 2, Some(&["b", "c"]));
        check(&[], 3, Some(&["a", "d", "e"]));
        check(&[], 6, Some(&["a", "b", "c", "d", "e", "f"]));
        check(&[], 7, None);
        check(&["f"], 2, Some(&["f", "b"]));
    }
}
