//! The mutating admission plugins that affect where a pod is scheduled.
//!
//! The API server's own code is not reused: it works on JSON and would bring the store and the schemas with it.
//! `tests/it/undefaulted.rs` compares the two. The driver skips all of this for pods, which it gets from a server.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{LimitRange, LimitRangeSpec, Pod, PodSpec, Toleration};
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::scheduling::v1::PriorityClass;

use crate::Error;
use crate::defaults::{
    add_missing, containers_mut, default_namespaced_name, default_pod_spec, is_stored, is_unset, require_name,
};
use crate::resources::Resources;

/// The PriorityClasses that every cluster has.
const SYSTEM_PRIORITIES: [(&str, i32); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];
/// The `NoExecute` taints that every pod tolerates for a while.
const TOLERATED_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
/// How long a pod tolerates [`TOLERATED_TAINTS`].
const TOLERATION_SECONDS: i64 = 300;

/// The reasons for which admission rejects a pod.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error(
        "the {kind} {name:?} is unknown; add it to the input, or to the PodAdmission that admits the pod"
    )]
    UnknownClass { kind: &'static str, name: String },
    #[error("spec.priority is {given}, but its PriorityClass has the value {expected}")]
    PriorityConflict { given: i32, expected: i32 },
    #[error("spec.overhead differs from that of its RuntimeClass")]
    OverheadConflict,
    #[error("spec.nodeSelector[{key}] differs from that of its RuntimeClass")]
    NodeSelectorConflict { key: String },
}

/// Applies a cluster's PriorityClasses, RuntimeClasses and LimitRanges to a pod that no API server has stored.
///
/// [`PodInfo::parse`](crate::PodInfo::parse) admits pods as a cluster without any of these would, so this type is
/// needed only if there are some.
///
/// ```
/// # use kube_sched_core as kube_sched;
/// use kube_sched::{PodAdmission, PodInfo, k8s_openapi::api::core::v1::Pod};
/// use serde_json::{from_value, json};
///
/// let spec = json!({"priorityClassName": "high", "containers": [{"name": "c"}]});
/// let pod: Pod = from_value(json!({"metadata": {"name": "web"}, "spec": spec}))?;
/// assert!(PodInfo::parse(pod.clone()).is_err());
///
/// let mut admission = PodAdmission::default();
/// admission.upsert_priority_class(from_value(json!({"metadata": {"name": "high"}, "value": 1000}))?);
/// assert_eq!(PodInfo::parse(admission.admit(pod)?)?.priority, 1000);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct PodAdmission {
    priority_classes: BTreeMap<String, PriorityClass>,
    runtime_classes: BTreeMap<String, RuntimeClass>,
    /// The LimitRanges, by namespace and name.
    limit_ranges: BTreeMap<String, BTreeMap<String, LimitRange>>,
}

impl PodAdmission {
    /// Adds or replaces a PriorityClass.
    pub fn upsert_priority_class(&mut self, class: PriorityClass) {
        self.priority_classes.insert(class.metadata.name.clone().unwrap_or_default(), class);
    }

    /// Adds or replaces a RuntimeClass.
    pub fn upsert_runtime_class(&mut self, class: RuntimeClass) {
        self.runtime_classes.insert(class.metadata.name.clone().unwrap_or_default(), class);
    }

    /// Adds or replaces a LimitRange. Its defaults are applied, but its bounds are not enforced.
    pub fn upsert_limit_range(&mut self, mut range: LimitRange) {
        default_namespaced_name(&mut range.metadata);
        let ranges =
            self.limit_ranges.entry(range.metadata.namespace.clone().unwrap_or_default()).or_default();
        ranges.insert(range.metadata.name.clone().unwrap_or_default(), range);
    }

    /// Returns the pod with the defaults and admission changes that affect scheduling. A pod with a
    /// `resourceVersion` has been admitted before, and only gets defaults.
    ///
    /// Unlike an API server, this accepts a `priority` or an `overhead` that comes from no known class: the caller has
    /// applied that class.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the pod has neither `name` nor `generateName`, has a negative request, names an unknown
    /// class without its `priority` or `overhead`, or contradicts its class.
    pub fn admit(&self, mut pod: Pod) -> Result<Pod, Error> {
        apply_defaults(&mut pod)?;
        let Pod { metadata, spec, .. } = &mut pod;
        if !is_stored(metadata)
            && let Some(spec) = spec
        {
            let name = metadata.name.as_deref().unwrap_or_default();
            let admitted = self.admit_spec(metadata.namespace.as_deref().unwrap_or_default(), spec);
            admitted.map_err(|rejection| Error::rejected("Pod", name, rejection.to_string()))?;
        }
        Ok(pod)
    }

    fn admit_spec(&self, namespace: &str, spec: &mut PodSpec) -> Result<(), Rejection> {
        if let Some(ranges) = self.limit_ranges.get(namespace) {
            for range in ranges.values() {
                apply_limit_range(spec, range);
            }
        }
        self.set_priority(spec)?;
        add_default_tolerations(spec);

        let Some(name) = &spec.runtime_class_name else { return Ok(()) };
        let Some(class) = self.runtime_classes.get(name) else {
            // An overhead shows that the caller has applied the class.
            if spec.overhead.as_ref().is_some_and(|overhead| !overhead.is_empty()) {
                return Ok(());
            }
            return Err(Rejection::UnknownClass { kind: "RuntimeClass", name: name.clone() });
        };
        set_overhead(spec, class)?;
        add_scheduling_constraints(spec, class)
    }

    fn set_priority(&self, spec: &mut PodSpec) -> Result<(), Rejection> {
        let name = spec.priority_class_name.as_deref().filter(|name| !name.is_empty());
        let class = match name {
            Some(name) => self.priority_classes.get(name),
            None if spec.priority.is_none() => self.default_priority_class(),
            // The default class would contradict a priority that the caller has chosen.
            None => None,
        };

        // The system classes exist in every cluster, even if the input lacks them.
        let system = SYSTEM_PRIORITIES.iter().find(|(system, _)| Some(*system) == name);
        let class_value = class.map(priority_of).or(system.map(|(_, value)| *value));

        match (spec.priority, class_value) {
            (Some(given), Some(expected)) if given != expected => {
                return Err(Rejection::PriorityConflict { given, expected });
            }
            // A priority shows that the caller has applied the class, so that need not be known.
            (Some(_), _) => {}
            (None, Some(value)) => spec.priority = Some(value),
            (None, None) => {
                if let Some(name) = name {
                    return Err(Rejection::UnknownClass { kind: "PriorityClass", name: name.to_owned() });
                }
                spec.priority = Some(0);
            }
        }

        if is_unset(&spec.preemption_policy) {
            let policy = class.and_then(|class| class.preemption_policy.as_deref());
            spec.preemption_policy = Some(policy.unwrap_or("PreemptLowerPriority").to_owned());
        }
        Ok(())
    }

    fn default_priority_class(&self) -> Option<&PriorityClass> {
        let defaults = self.priority_classes.values().filter(|class| class.global_default == Some(true));
        defaults.min_by_key(|class| priority_of(class))
    }
}

/// Admits a pod as a cluster without classes would, unless it has been admitted. Admission always sets both
/// `priority` and `preemptionPolicy`, which also identifies a copy of a stored pod with new metadata.
pub(crate) fn ensure_admitted(mut pod: Pod) -> Result<Pod, Error> {
    if pod.spec.as_ref().is_some_and(|spec| spec.priority.is_some() && spec.preemption_policy.is_some()) {
        apply_defaults(&mut pod)?;
        return Ok(pod);
    }
    PodAdmission::default().admit(pod)
}

fn apply_defaults(pod: &mut Pod) -> Result<(), Error> {
    let name = require_name("Pod", &pod.metadata)?;
    if let Some(spec) = &mut pod.spec {
        default_pod_spec(spec);
        if let Some(resource) = negative_request(spec) {
            return Err(Error::rejected("Pod", &name, format!("the request for {resource} is negative")));
        }
    }
    pod.metadata.name = Some(name);
    default_namespaced_name(&mut pod.metadata);
    Ok(())
}

/// Returns a resource with a negative request, which would add to the free capacity of a node.
fn negative_request(spec: &PodSpec) -> Option<&String> {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let resources = containers.filter_map(|container| container.resources.as_ref()).chain(&spec.resources);
    let lists = resources.filter_map(|resources| resources.requests.as_ref()).chain(&spec.overhead);
    for (name, amount) in lists.flatten() {
        // The sign is checked first, so that most quantities need no parsing. "-0" is not negative.
        if amount.0.starts_with('-')
            && kube_api_values::quantity::parse_nanos(&amount.0).is_some_and(i128::is_negative)
        {
            return Some(name);
        }
    }
    None
}

fn priority_of(class: &PriorityClass) -> i32 {
    Option::<&i32>::from(&class.value).copied().unwrap_or_default()
}

fn apply_limit_range(spec: &mut PodSpec, range: &LimitRange) {
    let Some(range) = Option::<&LimitRangeSpec>::from(&range.spec) else { return };

    // Of several items with a default for one resource, the last applies.
    for item in range.limits.iter().rev().filter(|item| item.type_ == "Container") {
        for container in containers_mut(spec) {
            // An API server defaults `default` to `max`, and `defaultRequest` to `default` and then to `min`.
            let resources = container.resources.get_or_insert_default();
            for limits in [&item.default, &item.max] {
                add_missing(&mut resources.limits, limits.iter().flatten());
            }
            for requests in [&item.default_request, &item.default, &item.max, &item.min] {
                add_missing(&mut resources.requests, requests.iter().flatten());
            }
        }
    }
}

fn add_default_tolerations(spec: &mut PodSpec) {
    let tolerations = spec.tolerations.get_or_insert_default();
    for key in TOLERATED_TAINTS {
        if !tolerations.iter().any(|own| is_unset_or(&own.key, key) && is_unset_or(&own.effect, "NoExecute"))
        {
            tolerations.push(Toleration {
                key: Some(key.to_owned()),
                operator: Some("Exists".to_owned()),
                effect: Some("NoExecute".to_owned()),
                toleration_seconds: Some(TOLERATION_SECONDS),
                value: None,
            });
        }
    }
}

fn is_unset_or(field: &Option<String>, value: &str) -> bool {
    is_unset(field) || field.as_deref() == Some(value)
}

fn set_overhead(spec: &mut PodSpec, class: &RuntimeClass) -> Result<(), Rejection> {
    let Some(fixed) = class.overhead.as_ref().and_then(|overhead| overhead.pod_fixed.as_ref()) else {
        return Ok(());
    };
    // The lists are compared as numbers, since one amount has several spellings.
    if let Some(given) = &spec.overhead
        && !given.is_empty()
        && Resources::parse(given).ok() != Resources::parse(fixed).ok()
    {
        return Err(Rejection::OverheadConflict);
    }
    spec.overhead = Some(fixed.clone());
    Ok(())
}

fn add_scheduling_constraints(spec: &mut PodSpec, class: &RuntimeClass) -> Result<(), Rejection> {
    let Some(scheduling) = &class.scheduling else { return Ok(()) };
    for (key, value) in scheduling.node_selector.iter().flatten() {
        let given = spec.node_selector.get_or_insert_default().insert(key.clone(), value.clone());
        if given.is_some_and(|given| given != *value) {
            return Err(Rejection::NodeSelectorConflict { key: key.clone() });
        }
    }

    let tolerations = spec.tolerations.get_or_insert_default();
    for toleration in scheduling.tolerations.iter().flatten() {
        if !tolerations.contains(toleration) {
            tolerations.push(toleration.clone());
        }
    }
    Ok(())
}
