//! In-place pod resize: allocated and actual resources, and how to reconcile them.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Container, ContainerStatus as Told, Pod, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};

use super::{
    conditions::RESIZING,
    plan::Input,
    quantity,
    resources::shares,
    spec::{Kind, PodContainer},
};
use crate::seam::{ContainerId, ContainerState, ContainerStatus, Resources};

/// The pod-level resources, which few pods have.
pub(crate) type Whole = Option<Box<ResourceRequirements>>;

/// What a pod may use.
#[derive(Debug, Default)]
pub(crate) struct Allocation {
    /// By name. A map would have room for eleven.
    containers: Box<[(String, ResourceRequirements)]>,
    whole: Whole,
}

impl Allocation {
    fn get(&self, name: &str) -> Option<&ResourceRequirements> {
        self.containers.iter().find(|(known, _)| known == name).map(|(_, resources)| resources)
    }
}

/// Why a resize has to wait, in the words of the condition `PodResizePending`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// `Deferred` or `Infeasible`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// Request and limit: thousandths of a CPU, and bytes of memory; 0 for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) cpu: [i64; 2],
    pub(crate) memory: [i64; 2],
}

impl Share {
    pub(crate) fn of(resources: Option<&ResourceRequirements>) -> Self {
        let amount = |name: &str, read: fn(&Quantity) -> i64| {
            let of =
                |list: Option<&BTreeMap<String, Quantity>>| list.and_then(|list| list.get(name)).map(read);
            let limit = of(resources.and_then(|r| r.limits.as_ref()));
            // Who says only how much it may have gets as much, also where no API server has filled that in.
            let request = of(resources.and_then(|r| r.requests.as_ref())).or(limit);
            [request, limit].map(Option::unwrap_or_default)
        };
        Self { cpu: amount("cpu", quantity::millis), memory: amount("memory", quantity::value) }
    }

    /// What a container's cgroup gets in a pod with this share: the pod's limits, where it has none of its own.
    fn within(self, pod: Self) -> Self {
        let limited =
            |[request, own]: [i64; 2], [_, whole]: [i64; 2]| [request, if own > 0 { own } else { whole }];
        Self { cpu: limited(self.cpu, pod.cpu), memory: limited(self.memory, pod.memory) }
    }
}

/// The containers of a pod whose resources may change.
fn resizable(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
}

fn own(pod: &Pod) -> Option<&ResourceRequirements> {
    pod.spec.as_ref()?.resources.as_ref()
}

/// The pod-level resources in a pod's spec.
pub(crate) fn whole(pod: &Pod) -> Whole {
    own(pod).cloned().map(Box::new)
}

/// Those that a pod has which comes to this kubelet: what was told of it, if it has run here before.
pub(crate) fn adopted_whole(pod: &Pod) -> Whole {
    let told = pod.status.as_ref().and_then(|status| status.resources.as_ref());
    own(pod).map(|own| Box::new(told.unwrap_or(own).clone()))
}

fn told(pod: &Pod, is: impl Fn(&Told) -> bool) -> Option<&Told> {
    let status = pod.status.as_ref()?;
    let all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    all.into_iter().find(|told| is(told))
}

/// What a pod may use that comes to this kubelet. Of one that has run here before, its status says it: a resize may have waited.
pub(crate) fn allocated(pod: &Pod) -> Allocation {
    let of = |container: &Container| {
        let told = told(pod, |told| told.name == container.name && told.container_id.is_some());
        let before = told.and_then(|told| Some((told.resources.clone()?, told.allocated_resources.clone())));
        match before {
            Some((resources, requests)) => {
                ResourceRequirements { requests: requests.or(resources.requests), ..resources }
            }
            None => container.resources.clone().unwrap_or_default(),
        }
    };
    let mut whole = adopted_whole(pod);
    let status = pod.status.as_ref().filter(|status| status.resources.is_some());
    if let Some((whole, requests)) = whole.as_mut().zip(status.and_then(|s| s.allocated_resources.clone())) {
        whole.requests = Some(requests);
    }
    Allocation { containers: resizable(pod).map(|c| (c.name.clone(), of(c))).collect(), whole }
}

/// Whether a pod wants other resources than it may use.
pub(crate) fn differs(pod: &Pod, allocation: &Allocation) -> bool {
    let wants = |c: &Container| Share::of(c.resources.as_ref()) != Share::of(allocation.get(&c.name));
    resizable(pod).any(wants) || Share::of(own(pod)) != Share::of(allocation.whole.as_deref())
}

/// Whether, by its status, a pod has the resources that it wants.
pub(crate) fn is_settled(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    !differs(pod, &allocated(pod))
        && !conditions.any(|condition| RESIZING.contains(&condition.type_.as_str()))
}

/// The pod with what its running containers have, where that is not yet what they may use.
pub(crate) fn as_running(input: &Input<'_>) -> Option<Pod> {
    let given = |(_, change): (_, Change)| Some((change.name, input.memory.given.get(&change.id)?.clone()));
    let containers: Box<[_]> = differing(input).filter_map(given).collect();
    let differs = !containers.is_empty() || whole_differs(input);
    differs.then(|| with_allocation(input.pod, &Allocation { containers, whole: input.memory.whole.clone() }))
}

/// The pod with what it may use instead of what it wants.
pub(crate) fn with_allocation(pod: &Pod, allocation: &Allocation) -> Pod {
    let mut pod = pod.clone();
    if let Some(spec) = &mut pod.spec {
        spec.resources = allocation.whole.as_deref().cloned();
        let all = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        for container in all {
            if let Some(resources) = allocation.get(&container.name) {
                container.resources = Some(resources.clone());
            }
        }
    }
    pod
}

/// Other resources for a running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) id: ContainerId,
    pub(crate) name: String,
    pub(crate) from: Share,
    pub(crate) to: Share,
}

impl Change {
    /// Whether memory that the container has now may be more than it may have then.
    pub(crate) fn takes_memory(&self) -> bool {
        let [from, to] = [self.from.memory[1], self.to.memory[1]];
        to > 0 && (from == 0 || to < from)
    }
}

/// The running containers, with what they have and what they may use.
fn running<'a>(input: &'a Input<'_>) -> impl Iterator<Item = (&'a PodContainer, Change)> {
    let containers = input.containers.iter().filter(|c| c.kind != Kind::Ephemeral);
    containers.filter_map(|container| {
        let status = input.observed.latest(container.name())?;
        let is_up = status.state == ContainerState::Running && !input.starts(status);
        let from = Share::of(Some(input.memory.given.get(&status.id).filter(|_| is_up)?));
        let to = Share::of(container.spec.resources.as_ref());
        Some((container, Change { id: status.id.clone(), name: status.name.clone(), from, to }))
    })
}

/// The running containers that have other resources than they may use.
fn differing<'a>(input: &'a Input<'_>) -> impl Iterator<Item = (&'a PodContainer, Change)> {
    running(input).filter(|(_, change)| change.from != change.to)
}

/// Whether the pod's cgroup has other pod-level resources than it may use.
pub(super) fn whole_differs(input: &Input<'_>) -> bool {
    Share::of(input.memory.whole.as_deref()) != Share::of(own(input.pod))
}

/// Whether a container has to start anew for such a change.
fn needs_restart(container: &PodContainer, change: &Change) -> bool {
    let policies = container.spec.resize_policy.iter().flatten();
    let mut restarting = policies.filter(|policy| policy.restart_policy == "RestartContainer");
    restarting.any(|policy| match policy.resource_name.as_str() {
        "cpu" => change.from.cpu != change.to.cpu,
        "memory" => change.from.memory != change.to.memory,
        _ => false,
    })
}

/// Whether a running container gets its resources only by another start.
pub(super) fn restarts(input: &Input<'_>, container: &PodContainer, status: &ContainerStatus) -> bool {
    differing(input).any(|(one, change)| {
        one.name() == container.name() && change.id == status.id && needs_restart(container, &change)
    })
}

/// What has to change in containers that go on, also for the pod's limits; those that lose memory come first.
pub(super) fn changes(input: &Input<'_>) -> Vec<Change> {
    let [had, has] = [input.memory.whole.as_deref(), own(input.pod)].map(Share::of);
    let in_place = running(input).filter(|(container, change)| !needs_restart(container, change));
    let limited =
        |change: Change| Change { from: change.from.within(had), to: change.to.within(has), ..change };
    let differs =
        |change: &Change| change.from != change.to || change.from.within(had) != change.to.within(has);
    let is_left_alone = |change: &Change| !input.memory.stopping.contains_key(&change.id);
    let mut changes: Vec<Change> =
        in_place.map(|(_, change)| change).filter(differs).map(limited).filter(is_left_alone).collect();
    changes.sort_by_key(|change| change.to.memory[1].saturating_sub(change.from.memory[1]));
    changes
}

/// Whether a container has not got yet what it may use.
pub(crate) fn is_under_way(input: &Input<'_>) -> bool {
    differing(input).next().is_some() || whole_differs(input)
}

/// The pod-level resources to tell: those that the pod has, and the requests that it was granted.
pub(super) fn shown_whole(
    input: &Input<'_>,
) -> Option<(ResourceRequirements, Option<BTreeMap<String, Quantity>>)> {
    let allowed = own(input.pod)
        .filter(|_| !input.memory.is_dropped && Share::of(own(input.pod)) != Share::default())?;
    let given = input.memory.whole.as_deref().filter(|_| whole_differs(input));
    Some((given.unwrap_or(allowed).clone(), allowed.requests.clone()))
}

/// The resources to tell of a container: those that it has while it runs.
pub(super) fn shown(
    input: &Input<'_>,
    container: &PodContainer,
    status: &ContainerStatus,
) -> ResourceRequirements {
    let allowed = container.spec.resources.clone().unwrap_or_default();
    let given = input.memory.given.get(&status.id).filter(|_| status.state == ContainerState::Running);
    given.filter(|given| Share::of(Some(given)) != Share::of(Some(&allowed))).cloned().unwrap_or(allowed)
}

/// What a container has that ran before this kubelet: what was told of it, as far as the runtime does not say otherwise.
pub(crate) fn adopted(
    pod: &Pod,
    status: &ContainerStatus,
    found: Option<&Resources>,
) -> ResourceRequirements {
    let same = |told: &Told| {
        told.container_id.as_deref().is_some_and(|id| id.ends_with(&format!("//{}", status.id)))
    };
    let of_spec = || resizable(pod).find(|c| c.name == status.name)?.resources.clone();
    let told = told(pod, same).and_then(|told| told.resources.clone()).or_else(of_spec).unwrap_or_default();
    match found {
        Some(found) => as_found(told, found),
        None => told,
    }
}

/// The smallest limit that a cgroup takes, in thousandths of a CPU.
const LEAST_CPU: i64 = 10;

fn as_found(mut told: ResourceRequirements, found: &Resources) -> ResourceRequirements {
    let share = Share::of(Some(&told));
    let mut set = |limit: bool, name: &str, amount: Quantity| {
        let list = if limit { &mut told.limits } else { &mut told.requests };
        list.get_or_insert_default().insert(name.to_owned(), amount);
    };
    if let Some(bytes) = found.memory_limit.filter(|bytes| *bytes > 0 && *bytes != share.memory[1]) {
        set(true, "memory", quantity::of_bytes(bytes));
    }
    let period = i64::try_from(found.cpu_period.unwrap_or(100_000)).unwrap_or(i64::MAX).max(1);
    let millis = found.cpu_quota.filter(|quota| *quota > 0).map(|quota| quota.saturating_mul(1000) / period);
    if let Some(millis) = millis.filter(|millis| *millis != share.cpu[1].max(LEAST_CPU)) {
        set(true, "cpu", quantity::of_millis(millis));
    }
    if let Some(found) = found.cpu_shares.filter(|found| *found != shares(share.cpu[0])) {
        let millis = i64::try_from((found * 1000).div_ceil(1024)).unwrap_or(i64::MAX);
        set(false, "cpu", quantity::of_millis(millis));
    }
    told
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn pod(resources: Value, status: Value) -> Pod {
        let spec = json!({"containers": [{"name": "c", "resources": resources}]});
        from_value(json!({"spec": spec, "status": {"containerStatuses": [status]}})).expect("a pod")
    }

    fn small() -> Value {
        json!({"requests": {"cpu": "20m", "memory": "20Mi"}, "limits": {"cpu": "30m", "memory": "30Mi"}})
    }

    #[test]
    fn a_pod_has_what_it_was_told_to_have_until_more_is_granted() {
        let large =
            json!({"requests": {"cpu": "25m", "memory": "20Mi"}, "limits": {"cpu": "35m", "memory": "30Mi"}});
        let told = json!({"name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "containerID": "x://1",
            "resources": small(), "allocatedResources": small()["requests"]});
        let pod = pod(large.clone(), told.clone());
        let allocation = allocated(&pod);
        assert!(differs(&pod, &allocation));
        let granted = with_allocation(&pod, &allocation);
        assert!(!differs(&granted, &allocation));
        let new = self::pod(
            large,
            json!({"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0}),
        );
        assert!(!differs(&new, &allocated(&new)), "a new pod may use what it was admitted with");
    }

    #[test]
    fn a_runtime_that_says_otherwise_is_right() {
        let found = |memory_limit, cpu_quota, cpu_shares| Resources {
            memory_limit: Some(memory_limit),
            cpu_quota: Some(cpu_quota),
            cpu_shares: Some(cpu_shares),
            ..Resources::default()
        };
        let told: ResourceRequirements = from_value(small()).expect("resources");
        let same = found(30 << 20, 3000, 20);
        assert_eq!(as_found(told.clone(), &same), told);
        assert_eq!(as_found(told.clone(), &Resources::default()), told);
        let only_limits = ResourceRequirements { requests: None, ..told.clone() };
        assert_eq!(as_found(only_limits.clone(), &found(30 << 20, 3000, 30)), only_limits, "of a static pod");
        let other = as_found(told, &found(35 << 20, 3500, 25));
        let expected =
            json!({"requests": {"cpu": "25m", "memory": "20Mi"}, "limits": {"cpu": "35m", "memory": "35Mi"}});
        assert_eq!(other, from_value(expected).expect("resources"));
    }
}
