//! Computes the desired Endpoints object of a Service.

use super::EndpointsReconcileInput;
use crate::backends;
use crate::pods::{self, Pod};
use crate::runner::{Action, Delete, Key, Plan, SuccessFailureEvents, Target, reference};
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, ObjectReference, Service,
};
use kube::api::ObjectMeta;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// The maximum number of addresses in an Endpoints object.
pub(super) const MAX_ADDRESSES: usize = 1000;

pub(super) fn plan(view: &EndpointsReconcileInput) -> Plan {
    let (service, pods, current) = match view {
        EndpointsReconcileInput::Orphaned(endpoints) => {
            return Plan::of(vec![Action::from(Delete::of(Target::of(endpoints.as_ref())))]);
        }
        EndpointsReconcileInput::Service(service, pods, current) => (service, pods, current),
    };
    let mut subsets = subsets(service, pods);
    let truncated = truncate(&mut subsets);
    let mut endpoints = match current {
        Some(current) => current.as_ref().clone(),
        None => Endpoints { metadata: new_metadata(service), subsets: None },
    };
    endpoints.metadata.labels = Some(labels(service));
    let mut annotations = endpoints.metadata.annotations.take().unwrap_or_default();
    annotations.remove(OVER_CAPACITY);
    if truncated {
        annotations.insert(OVER_CAPACITY.into(), "truncated".into());
    }
    endpoints.metadata.annotations = Some(annotations).filter(|annotations| !annotations.is_empty());
    endpoints.subsets = Some(subsets).filter(|subsets| !subsets.is_empty());
    let (write, reason, operation) = match current {
        None => {
            (Action::Create(endpoints.into(), None), "FailedToCreateEndpoint", "create endpoint for service")
        }
        Some(current) if is_up_to_date(current, &endpoints) => return Plan::nothing(),
        Some(_) => (Action::Update(endpoints.into()), "FailedToUpdateEndpoint", "update endpoint"),
    };
    let failed = (reason, format!("Failed to {operation} {}: ", Key::of(service.as_ref())).into());
    Plan::of(vec![Action::Announced(
        write.into(),
        SuccessFailureEvents { about: reference(service.as_ref()), done: None, failed }.into(),
    )])
}

pub(super) fn is_managed(endpoints: &Endpoints) -> bool {
    endpoints
        .metadata
        .labels
        .as_ref()
        .and_then(|labels| labels.get(MANAGED_BY))
        .is_some_and(|by| by == MANAGER)
}

fn is_up_to_date(current: &Endpoints, desired: &Endpoints) -> bool {
    let annotations = |endpoints: &Endpoints| endpoints.metadata.annotations.clone().unwrap_or_default();
    current.subsets.as_deref().unwrap_or_default() == desired.subsets.as_deref().unwrap_or_default()
        && current.metadata.labels == desired.metadata.labels
        && annotations(current) == annotations(desired)
}

fn new_metadata(service: &Service) -> ObjectMeta {
    ObjectMeta {
        name: service.metadata.name.clone(),
        namespace: service.metadata.namespace.clone(),
        ..ObjectMeta::default()
    }
}

fn labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(backends::HEADLESS_LABEL);
    if backends::is_headless(service) {
        labels.insert(backends::HEADLESS_LABEL.into(), String::new());
    }
    labels.insert(MANAGED_BY.into(), MANAGER.into());
    labels
}

/// Groups the pods into one `EndpointSubset` per distinct set of ports, in a deterministic order.
fn subsets(service: &Service, selected: &[Arc<Pod>]) -> Vec<EndpointSubset> {
    let mut subsets: BTreeMap<String, EndpointSubset> = BTreeMap::new();
    let publish = backends::publishes_not_ready(service);
    for pod in selected.iter().filter(|pod| publish || !pods::is_terminating(pod)) {
        let ports = ports(service, pod);
        let without_ports = backends::ports(service).is_empty() && backends::is_headless(service);
        let Some(address) = address(service, pod).filter(|_| without_ports || !ports.is_empty()) else {
            continue;
        };
        let subset = subsets.entry(format!("{ports:?}")).or_default();
        subset.ports = Some(ports).filter(|ports| !ports.is_empty());
        let ready = publish || pods::is_ready(pod);
        let list = if ready { &mut subset.addresses } else { &mut subset.not_ready_addresses };
        list.get_or_insert_default().push(address);
    }
    let mut subsets: Vec<EndpointSubset> = subsets.into_values().collect();
    for subset in &mut subsets {
        [&mut subset.addresses, &mut subset.not_ready_addresses]
            .into_iter()
            .flatten()
            .for_each(|list| sort(list));
    }
    subsets
}

fn sort(addresses: &mut [EndpointAddress]) {
    addresses.sort_by_cached_key(|address| {
        (address.ip.parse::<IpAddr>().ok(), address.target_ref.as_ref().and_then(|target| target.uid.clone()))
    });
}

fn address(service: &Service, pod: &Pod) -> Option<EndpointAddress> {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    let is_ipv6 = families.and_then(|families| families.first()).is_some_and(|family| family == "IPv6");
    let ip = backends::pod_ips(pod).into_iter().find(|ip| ip.is_ipv6() == is_ipv6)?;
    Some(EndpointAddress {
        ip: ip.to_string(),
        hostname: backends::hostname(service, pod),
        node_name: Some(pods::node_name(pod).to_owned()).filter(|node| !node.is_empty()),
        target_ref: Some(ObjectReference {
            kind: Some("Pod".into()),
            namespace: pod.metadata.namespace.clone(),
            name: pod.metadata.name.clone(),
            uid: pod.metadata.uid.clone(),
            ..ObjectReference::default()
        }),
    })
}

fn ports(service: &Service, pod: &Pod) -> Vec<EndpointPort> {
    let found = backends::ports(service).iter().filter_map(|port| {
        Some(EndpointPort {
            name: port.name.clone().filter(|name| !name.is_empty()),
            port: backends::resolve_target_port(pod, port)?,
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".into())),
            app_protocol: port.app_protocol.clone(),
        })
    });
    found.collect()
}

/// Truncates the addresses to `MAX_ADDRESSES`, dropping not-ready addresses first. Returns whether any were
/// dropped.
fn truncate(subsets: &mut [EndpointSubset]) -> bool {
    let mut remaining = MAX_ADDRESSES;
    let mut truncated = false;
    for ready in [true, false] {
        for subset in subsets.iter_mut() {
            let list = if ready { &mut subset.addresses } else { &mut subset.not_ready_addresses };
            if let Some(list) = list {
                truncated |= list.len() > remaining;
                list.truncate(remaining);
                remaining -= list.len();
            }
        }
    }
    truncated
}
