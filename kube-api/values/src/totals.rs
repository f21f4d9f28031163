//! The total resource requests and limits of a pod and of its containers.

mod sum;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::quantity::Quantity;

pub use sum::{Need, Sum};

/// Quantities by resource name.
#[doc(alias = "ResourceList")]
pub type Amounts = BTreeMap<String, Quantity>;

/// Parses a resource list.
pub fn amounts(list: &Value) -> Amounts {
    let parse = |(name, amount): (&String, &Value)| Some((name.clone(), amount.as_str()?.parse().ok()?));
    list.as_object().into_iter().flatten().filter_map(parse).collect()
}

/// Whether the resource can be set at pod level, shared by the pod's containers.
pub fn is_shared(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// The total over a pod's containers; init containers count only where they need more.
pub fn of_containers(spec: &Value, field: &str) -> Amounts {
    containers(spec, |container| amounts(&container["resources"][field]))
}

fn containers(spec: &Value, of: impl Fn(&Value) -> Amounts) -> Amounts {
    let mut sum = Sum::default();
    for container in items(&spec["initContainers"]) {
        if container["restartPolicy"] == "Always" {
            sum.stays(&of(container))
        } else {
            sum.ends(of(container))
        }
    }
    items(&spec["containers"]).for_each(|container| sum.stays(&of(container)));
    sum.total()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The total of a pod: pod-level resources take precedence over the containers' total, and the pod's overhead is added.
pub fn of_pod(spec: &Value, field: &str) -> Amounts {
    whole(spec, field, of_containers(spec, field))
}

/// The total of a pod during an in-place resize, using its status: a decrease counts only once the kubelet has applied
/// it, and an infeasible resize does not count.
pub fn held(pod: &Value, field: &str) -> Amounts {
    let status = &pod["status"];
    let is_infeasible =
        items(&status["conditions"]).any(|c| c["type"] == "PodResizePending" && c["reason"] == "Infeasible");
    let of = |container: &Value| {
        let mut all = items(&status["containerStatuses"]).chain(items(&status["initContainerStatuses"]));
        let known = all.find(|known| known["name"] == container["name"]).unwrap_or_default();
        let is_wanted = !is_infeasible || known["resources"].is_null();
        let mut need = if is_wanted { amounts(&container["resources"][field]) } else { Amounts::new() };
        need.raise(&amounts(&known["resources"][field]));
        need
    };
    whole(&pod["spec"], field, containers(&pod["spec"], of))
}

fn whole(spec: &Value, field: &str, mut sum: Amounts) -> Amounts {
    sum.extend(amounts(&spec["resources"][field]).into_iter().filter(|(name, _)| is_shared(name)));
    let mut overhead = amounts(&spec["overhead"]);
    // What is not limited is not limited to its overhead.
    overhead.retain(|name, _| field == "requests" || sum.contains_key(name));
    add(&mut sum, &overhead);
    sum
}

/// Adds amounts to a sum.
pub fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        sum.entry(name.clone()).and_modify(|sum| *sum = *sum + *amount).or_insert(*amount);
    }
}

impl Need for Amounts {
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
    fn a_pod_has_what_it_says_for_all_and_its_overhead() {
        let resources = |list: &Value| json!({"requests": list, "limits": list});
        let container = |cpu: &str| json!({"resources": resources(&json!({"cpu": cpu, "x.y/z": "1"}))});
        let mut pod = json!({"containers": [container("100m"), container("200m")], "overhead": {"cpu": "50m", "memory": "1Mi"}});
        let shown = |pod: &Value, field: &str| {
            let all = of_pod(pod, field).into_iter().map(|(name, amount)| format!("{name}={amount}"));
            all.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(shown(&pod, "requests"), "cpu=350m memory=1Mi x.y/z=2");
        assert_eq!(shown(&pod, "limits"), "cpu=350m x.y/z=2");
        pod["resources"] = resources(&json!({"cpu": "1"}));
        assert_eq!(shown(&pod, "limits"), "cpu=1050m x.y/z=2");
    }
}
