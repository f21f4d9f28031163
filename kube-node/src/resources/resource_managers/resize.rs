//! The in-place resizes that a node's resource policies rule out. Does no I/O.

use k8s_openapi::api::core::v1::{Container, Pod};

use crate::{
    ResourcePolicies,
    pod::{
        resize::{CpuMemoryResources, PendingResize, PendingResizeReason},
        resources::{QosClass, qos_class},
        spec::containers,
    },
    resources::cgroups::may_swap,
};

/// Returns why a pod can never go from its `allocated` to its `desired` resources on this node.
pub(crate) fn infeasible_resize(
    policies: &ResourcePolicies,
    desired: &Pod,
    allocated: &Pod,
) -> Option<PendingResize> {
    let is_guaranteed = qos_class(desired) == QosClass::Guaranteed;

    for (new, old) in containers(desired).into_iter().zip(containers(allocated)) {
        let from = CpuMemoryResources::from_requirements(old.spec.resources.as_ref());
        let to = CpuMemoryResources::from_requirements(new.spec.resources.as_ref());
        let changes_cpu = to.cpu.request != from.cpu.request;
        let changes_memory = to.memory.request != from.memory.request;
        let swaps = may_swap(policies, desired, &new.spec) || may_swap(policies, allocated, &old.spec);

        let message = if changes_memory && swaps && !restarts_for_memory(&old.spec) {
            "In-place resize of containers with swap is not supported."
        } else if is_guaranteed && changes_cpu && policies.pins_cpus() {
            "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\""
        } else if is_guaranteed && changes_memory && policies.pins_memory() {
            "Resize is infeasible for Guaranteed Pods alongside Memory Manager policy \"Static\""
        } else {
            continue;
        };
        return Some(PendingResize { reason: PendingResizeReason::Infeasible, message: message.to_owned() });
    }
    None
}

fn restarts_for_memory(container: &Container) -> bool {
    let mut policies = container.resize_policy.iter().flatten();
    policies.any(|policy| policy.resource_name == "memory" && policy.restart_policy == "RestartContainer")
}
