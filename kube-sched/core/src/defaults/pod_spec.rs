//! The defaults of a pod spec that scheduling depends on. They are idempotent.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube_api_values::totals::{Amounts, PodResourceTotal, is_shared};

use super::metadata::is_unset;

type ResourceList = BTreeMap<String, Quantity>;

pub(crate) fn default_pod_spec(spec: &mut PodSpec) {
    // An empty string means the default, as an absent one does.
    spec.scheduler_name.take_if(|name| name.is_empty());

    let host_network = spec.host_network == Some(true);
    for container in containers_mut(spec) {
        if let Some(ResourceRequirements { limits: Some(limits), requests, .. }) = &mut container.resources {
            add_missing(requests, &*limits);
        }
        for port in container.ports.iter_mut().flatten() {
            port.protocol.take_if(|protocol| protocol.is_empty());
            if host_network && port.host_port.unwrap_or_default() == 0 {
                port.host_port = Some(port.container_port);
            }
        }
    }

    // The pool is part of a volume's identity, by which `VolumeRestrictions` finds conflicts.
    for rbd in spec.volumes.iter_mut().flatten().filter_map(|volume| volume.rbd.as_mut()) {
        if is_unset(&rbd.pool) {
            rbd.pool = Some("rbd".to_owned());
        }
    }
    default_pod_level_resources(spec);
}

pub(crate) fn containers_mut(spec: &mut PodSpec) -> impl Iterator<Item = &mut Container> {
    spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten())
}

/// Adds those `defaults` that `list` lacks.
pub(crate) fn add_missing<'a>(
    list: &mut Option<ResourceList>,
    defaults: impl IntoIterator<Item = (&'a String, &'a Quantity)>,
) {
    for (name, amount) in defaults {
        let list = list.get_or_insert_default();
        if !list.contains_key(name) {
            list.insert(name.clone(), amount.clone());
        }
    }
}

/// A pod with pod-level limits requests what its containers request in total, or else its limits. Huge pages
/// cannot be overcommitted, so their request is always the limit.
fn default_pod_level_resources(spec: &mut PodSpec) {
    if !spec.resources.as_ref().is_some_and(|own| has_entries(&own.limits) || has_entries(&own.requests)) {
        return;
    }

    let requested = container_total(spec, |resources| resources.requests.as_ref());
    let limited = container_total(spec, |resources| resources.limits.as_ref());
    let ResourceRequirements { limits, requests, .. } = spec.resources.get_or_insert_default();
    add_missing(limits, limited.iter().filter(|(name, _)| name.starts_with("hugepages-")));
    if has_entries(limits) {
        add_missing(requests, requested.iter().filter(|(name, _)| matches!(name.as_str(), "cpu" | "memory")));
        add_missing(requests, limits.iter().flatten().filter(|(name, _)| is_shared(name)));
    }
}

fn has_entries(list: &Option<ResourceList>) -> bool {
    list.as_ref().is_some_and(|list| !list.is_empty())
}

/// Sums a resource list over the containers. Malformed quantities are skipped here, and reported when the pod is parsed.
fn container_total(spec: &PodSpec, list: fn(&ResourceRequirements) -> Option<&ResourceList>) -> ResourceList {
    let mut sum = PodResourceTotal::default();
    for container in spec.init_containers.iter().flatten() {
        let amounts = parse_amounts(container.resources.as_ref().and_then(list));
        match container.restart_policy.as_deref() {
            Some("Always") => sum.stays(&amounts),
            _ => sum.ends(amounts),
        }
    }
    for container in &spec.containers {
        sum.stays(&parse_amounts(container.resources.as_ref().and_then(list)));
    }
    sum.total().into_iter().map(|(name, amount)| (name, Quantity(amount.to_string()))).collect()
}

fn parse_amounts(list: Option<&ResourceList>) -> Amounts {
    let Some(list) = list else { return Amounts::default() };
    list.iter().filter_map(|(name, amount)| Some((name.clone(), amount.0.parse().ok()?))).collect()
}
