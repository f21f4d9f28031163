//! The total resource requests and limits of a pod and of its containers.

mod sum;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::json::{items, text};
use crate::quantity::Quantity;

pub use sum::{PodResourceTotal, ResourceRequirement};

/// Quantities by resource name.
#[doc(alias = "ResourceList")]
pub type Amounts = BTreeMap<String, Quantity>;

/// Parses a resource list. Malformed quantities are left out.
pub fn amounts(list: &Value) -> Amounts {
    let mut amounts = Amounts::new();
    let Some(list) = list.as_object() else { return amounts };
    for (name, amount) in list {
        if let Ok(amount) = text(amount).parse() {
            amounts.insert(name.clone(), amount);
        }
    }
    amounts
}

/// Whether the resource can be set at pod level, shared by the pod's containers.
pub fn is_shared(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// Sums the requests or limits of a pod's containers. Init containers count only for resources of which they
/// need more.
pub fn of_containers(spec: &Value, field: &str) -> Amounts {
    sum_containers(spec, |container| amounts(&container["resources"][field]))
}

fn sum_containers(spec: &Value, resources_of: impl Fn(&Value) -> Amounts) -> Amounts {
    let mut sum = PodResourceTotal::default();
    for container in items(&spec["initContainers"]) {
        let is_sidecar = container["restartPolicy"] == "Always";
        if is_sidecar {
            sum.stays(&resources_of(container));
        } else {
            sum.ends(resources_of(container));
        }
    }
    for container in items(&spec["containers"]) {
        sum.stays(&resources_of(container));
    }
    sum.total()
}

/// Returns a pod's effective requests or limits: pod-level resources take precedence over the containers'
/// total, and the pod's overhead is added.
pub fn of_pod(spec: &Value, field: &str) -> Amounts {
    apply_pod_level_and_overhead(spec, field, of_containers(spec, field))
}

/// Returns a pod's effective requests or limits during an in-place resize, using its status: a decrease
/// counts only once the kubelet has applied it, and an infeasible resize does not count.
pub fn held(pod: &Value, field: &str) -> Amounts {
    let spec = &pod["spec"];
    let status = &pod["status"];
    let is_infeasible = items(&status["conditions"])
        .iter()
        .any(|condition| condition["type"] == "PodResizePending" && condition["reason"] == "Infeasible");

    let sum = sum_containers(spec, |container| held_by_container(container, status, field, is_infeasible));
    apply_pod_level_and_overhead(spec, field, sum)
}

/// Returns the largest of a container's desired, allocated and actual requests or limits.
fn held_by_container(container: &Value, pod_status: &Value, field: &str, is_infeasible: bool) -> Amounts {
    let status = items(&pod_status["containerStatuses"])
        .iter()
        .chain(items(&pod_status["initContainerStatuses"]))
        .find(|status| status["name"] == container["name"])
        .unwrap_or_default();
    let desired = &container["resources"][field];
    if status["resources"].is_null() {
        return amounts(desired);
    }

    let mut held = if is_infeasible { Amounts::new() } else { amounts(desired) };
    held.raise(&amounts(&status["resources"][field]));
    if field == "requests" {
        held.raise(&amounts(&status["allocatedResources"]));
    }
    held
}

fn apply_pod_level_and_overhead(spec: &Value, field: &str, mut sum: Amounts) -> Amounts {
    sum.extend(amounts(&spec["resources"][field]).into_iter().filter(|(name, _)| is_shared(name)));
    let mut overhead = amounts(&spec["overhead"]);
    // Overhead is added to a limit only for resources that have a limit.
    overhead.retain(|name, _| field == "requests" || sum.contains_key(name));
    add(&mut sum, &overhead);
    sum
}

/// Adds each quantity in `more` to the same resource in `sum`.
pub fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        sum.entry(name.clone()).and_modify(|sum| *sum = *sum + *amount).or_insert(*amount);
    }
}

impl ResourceRequirement for Amounts {
    fn add(&mut self, other: &Self) {
        add(self, other);
    }

    fn raise(&mut self, other: &Self) {
        for (name, amount) in other {
            self.entry(name.clone()).and_modify(|peak| *peak = (*peak).max(*amount)).or_insert(*amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_total_uses_pod_level_resources_and_adds_overhead() {
        let resources = |list: &Value| json!({"requests": list, "limits": list});
        let container = |cpu: &str| json!({"resources": resources(&json!({"cpu": cpu, "x.y/z": "1"}))});
        let mut pod = json!({"containers": [container("100m"), container("200m")], "overhead": {"cpu": "50m", "memory": "1Mi"}});
        let format_total = |pod: &Value, field: &str| {
            let all = of_pod(pod, field).into_iter().map(|(name, amount)| format!("{name}={amount}"));
            all.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(format_total(&pod, "requests"), "cpu=350m memory=1Mi x.y/z=2");
        assert_eq!(format_total(&pod, "limits"), "cpu=350m x.y/z=2");
        pod["resources"] = resources(&json!({"cpu": "1"}));
        assert_eq!(format_total(&pod, "limits"), "cpu=1050m x.y/z=2");
    }
}
