//! Detects container limits for which the node has no cgroup controller.

use kube_node_host::cgroup::CgroupHierarchies;

use crate::seam::Resources;

/// Returns a warning if this host cannot enforce one of the limits. Does blocking I/O.
pub(crate) fn unenforced_limits(resources: &Resources) -> Option<String> {
    let limited = limited_controllers(resources);
    let hierarchies = (!limited.is_empty()).then(CgroupHierarchies::detect)?.ok()?;
    warning(limited, |controller| hierarchies.enforces(controller))
}

fn limited_controllers(resources: &Resources) -> Vec<&'static str> {
    let huge_pages = resources.hugepage_limits.values().max().map(|bytes| bytes.cast_signed());
    let limits = [("cpu", resources.cpu_quota), ("memory", resources.memory_limit), ("hugetlb", huge_pages)];
    limits
        .into_iter()
        .filter(|(_, limit)| limit.is_some_and(|limit| limit > 0))
        .map(|(name, _)| name)
        .collect()
}

fn warning(mut limited: Vec<&str>, is_available: impl Fn(&str) -> bool) -> Option<String> {
    limited.retain(|controller| !is_available(controller));
    let names = limited.join(" and ");
    (!names.is_empty()).then(|| {
        format!("The container runs without its {names} limit: the node has no cgroup controller for it")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_without_controller_is_reported() {
        let check = |cpu_quota, memory_limit| {
            let resources = Resources { cpu_quota, memory_limit, ..Resources::default() };
            warning(limited_controllers(&resources), |controller| controller == "memory")
        };
        assert!(check(Some(50_000), Some(1 << 20)).unwrap().contains("without its cpu limit"));
        assert_eq!(check(Some(-1), Some(1 << 20)), None);
        assert_eq!(check(None, None), None);
    }
}
