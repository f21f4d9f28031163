//! Finds the pods that back a Service, and their ports.

use crate::objects::label_index::{self, BY_SELECTOR};
use crate::objects::pods::{self, Pod};
use crate::runner::{Change, Informer, Key, TypedResource};
use k8s_openapi::api::core::v1::{ObjectReference, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ObjectMeta;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The label on the `EndpointSlice`s and `Endpoints` of a headless Service.
pub(crate) const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";

/// Returns the pause between two writes of a Service's endpoints: 1 ms for each, up to `limit` of them. The
/// API server and every proxy process all endpoints for each write, so their load then stays the same at any size.
pub(crate) fn write_interval(endpoints: usize, limit: usize) -> Duration {
    Duration::from_millis(endpoints.min(limit) as u64)
}

/// Registers the informer indexes that this module needs.
pub(crate) fn add_indexes(services: &Informer<Service>, pods: &Informer<Pod>) {
    services.index(BY_SELECTOR, |service| match selector(service) {
        Some(labels) => label_index::selector_keys(&service.metadata, Some(labels)),
        None => Vec::new(),
    });
    label_index::index_labels(pods);
}

/// Returns a Service's selector, or `None` if it is empty or the Service is of type `ExternalName`.
pub(crate) fn selector(service: &Service) -> Option<&BTreeMap<String, String>> {
    let spec = service.spec.as_ref()?;
    let external = spec.type_.as_deref() == Some("ExternalName");
    spec.selector.as_ref().filter(|selector| !external && !selector.is_empty())
}

fn selects(service: &Service, pod: &ObjectMeta) -> bool {
    let labels = pod.labels.as_ref();
    selector(service).is_some_and(|selector| {
        selector.iter().all(|(name, value)| labels.and_then(|labels| labels.get(name)) == Some(value))
    })
}

/// Whether a Service has no cluster IP.
pub(crate) fn is_headless(service: &Service) -> bool {
    let address = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
    matches!(address, None | Some("" | "None"))
}

/// Whether a Service sets `publishNotReadyAddresses`.
pub(crate) fn publishes_not_ready(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.publish_not_ready_addresses).unwrap_or(false)
}

/// Returns the non-terminal pods with an IP that a Service selects, sorted by name.
pub(crate) fn selected_pods(informer: &Informer<Pod>, service: &Service) -> Vec<std::sync::Arc<Pod>> {
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    let mut found = label_index::with_labels(informer, namespace, selector(service));
    found.retain(|pod| selects(service, &pod.metadata) && can_be_endpoint(pod));
    found
}

fn can_be_endpoint(pod: &Pod) -> bool {
    !pods::is_terminal(pod) && !pod_ips(pod).is_empty()
}

/// Returns a pod's IPs from `podIPs`, falling back to `podIP`.
pub(crate) fn pod_ips(pod: &Pod) -> Vec<IpAddr> {
    let Some(status) = &pod.status else { return Vec::new() };
    let all = status.pod_ips.iter().flatten().map(|ip| ip.ip.as_str());
    let parsed: Vec<IpAddr> = all.filter_map(|ip| ip.parse().ok()).collect();
    if parsed.is_empty() { status.pod_ip.iter().filter_map(|ip| ip.parse().ok()).collect() } else { parsed }
}

/// Returns a pod's hostname if its subdomain is the Service's name, for publishing in the Service's endpoints.
pub(crate) fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let in_subdomain =
        spec.subdomain == service.metadata.name && pod.metadata.namespace == service.metadata.namespace;
    spec.hostname.clone().filter(|hostname| in_subdomain && !hostname.is_empty())
}

/// Returns a Service's `spec.ports`.
pub(crate) fn ports(service: &Service) -> &[ServicePort] {
    service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default()
}

/// Resolves a Service port's `targetPort` on a pod: a number, a named container port, or the Service port
/// itself if unset.
pub(crate) fn resolve_target_port(pod: &Pod, port: &ServicePort) -> Option<i32> {
    match &port.target_port {
        None | Some(IntOrString::Int(0)) => Some(port.port),
        Some(IntOrString::Int(number)) => Some(*number),
        Some(IntOrString::String(name)) if name.is_empty() => Some(port.port),
        Some(IntOrString::String(name)) => named_port(pod, name, port.protocol.as_deref().unwrap_or("TCP")),
    }
}

fn named_port(pod: &Pod, name: &str, protocol: &str) -> Option<i32> {
    let spec = pod.spec.as_ref()?;
    let sidecars =
        spec.init_containers.iter().flatten().filter(|c| c.restart_policy.as_deref() == Some("Always"));
    spec.containers
        .iter()
        .chain(sidecars)
        .flat_map(|container| container.ports.as_deref().unwrap_or_default())
        .find(|port| {
            port.name.as_deref() == Some(name) && port.protocol.as_deref().unwrap_or("TCP") == protocol
        })
        .map(|port| port.container_port)
}

/// Builds the `targetRef` of a pod's endpoint.
pub(crate) fn pod_reference(pod: &Pod) -> ObjectReference {
    ObjectReference {
        kind: Some("Pod".into()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        ..ObjectReference::default()
    }
}

/// Returns the Services affected by a pod change, or none if no field relevant to endpoints changed.
pub(crate) fn affected_services(services: &Informer<Service>, change: &Change<Pod>) -> Vec<Key> {
    if !change.versions().any(|pod| can_be_endpoint(pod)) {
        return Vec::new();
    }
    if let (Some(old), Some(new)) = (&change.old, &change.new)
        && has_same_endpoint(old, new)
    {
        return Vec::new();
    }
    services_selecting(services, change)
}

/// Returns the Services that select the old or the new version of a pod.
pub(crate) fn services_selecting<K: TypedResource>(
    services: &Informer<Service>,
    change: &Change<K>,
) -> Vec<Key> {
    let mut keys = Vec::new();
    for pod in change.versions().map(|pod| pod.meta()) {
        let candidates = label_index::selecting(services, pod).into_iter();
        keys.extend(candidates.filter(|service| selects(service, pod)).map(|service| Key::of(&*service)));
    }
    keys.sort();
    keys.dedup();
    keys
}

/// Whether two versions of a pod agree in all fields that affect its endpoints.
fn has_same_endpoint(old: &Pod, new: &Pod) -> bool {
    old.metadata.uid == new.metadata.uid
        && old.metadata.labels == new.metadata.labels
        && pods::is_ready(old) == pods::is_ready(new)
        && pods::is_terminating(old) == pods::is_terminating(new)
        && pods::is_terminal(old) == pods::is_terminal(new)
        && pods::node_name(old) == pods::node_name(new)
        && hostname_and_subdomain(old) == hostname_and_subdomain(new)
        && pod_ips(old) == pod_ips(new)
}

fn hostname_and_subdomain(pod: &Pod) -> (Option<&str>, Option<&str>) {
    match &pod.spec {
        Some(spec) => (spec.hostname.as_deref(), spec.subdomain.as_deref()),
        None => (None, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};
    use std::sync::Arc;

    #[test]
    fn pod_affects_services_only_if_it_has_or_had_an_ip() {
        let metadata = json!({"namespace": "n", "name": "web", "labels": {"app": "web"}});
        let services = Informer::default();
        add_indexes(&services, &Informer::default());
        services
            .apply(from_value(json!({"metadata": metadata, "spec": {"selector": {"app": "web"}}})).unwrap());

        let pod =
            |ip: &str| Arc::new(from_value(json!({"metadata": metadata, "status": {"podIP": ip}})).unwrap());
        for (old, new, expected) in [(None, "", 0), (Some(""), "10.0.0.1", 1), (Some("10.0.0.1"), "", 1)] {
            let change = Change { old: old.map(pod), new: Some(pod(new)) };
            assert_eq!(affected_services(&services, &change).len(), expected, "{old:?} to {new}");
        }
    }
}
