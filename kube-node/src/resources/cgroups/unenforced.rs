//! Detects container limits for which the node has no cgroup controller.

use kube_node_host::cgroup::CgroupHierarchies;

use crate::seam::Resources;

/// Returns a warning if this host cannot enforce one of the limits. Does blocking I/O.
pub(crate) fn unenforced_limits(resources: &Resources) -> Option<String> {
    let limited = limited_controllers(resources);
    if limited.is_empty() {
        return None;
    }

    // If the hierarchies cannot be read, no controller is known to be missing.
    let hierarchies = CgroupHierarchies::detect().ok()?;
    warning(limited, |controller| hierarchies.enforces(controller))
}

/// Returns the cgroup controllers that these limits need.
fn limited_controllers(resources: &Resources) -> Vec<&'static str> {
    let mut controllers = Vec::new();
    if resources.cpu_quota.is_some_and(|quota| quota > 0) {
        controllers.push("cpu");
    }
    if resources.memory_limit.is_some_and(|bytes| bytes > 0) {
        controllers.push("memory");
    }
    if resources.hugepage_limits.values().max().is_some_and(|bytes| bytes.cast_signed() > 0) {
        controllers.push("hugetlb");
    }
    controllers
}

fn warning(mut limited: Vec<&str>, is_available: impl Fn(&str) -> bool) -> Option<String> {
    limited.retain(|controller| !is_available(controller));
    if limited.is_empty() {
        return None;
    }

    let names = limited.join(" and ");
    Some(format!("The container runs without its {names} limit: the node has no cgroup controller for it"))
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
