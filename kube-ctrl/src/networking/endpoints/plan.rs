//! Computes the desired Endpoints object of a Service.

use super::EndpointsReconcileInput;
use crate::networking::backends;
use crate::networking::endpointslice::trigger_time;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, Delete, Key, Plan, SuccessFailureEvents, Target, reference};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service, ServicePort,
};
use kube::api::ObjectMeta;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// The maximum number of addresses in an Endpoints object.
pub(super) const MAX_ADDRESSES: usize = 1000;

pub(super) fn plan(view: &EndpointsReconcileInput) -> Plan {
    match view {
        EndpointsReconcileInput::Orphaned(endpoints) => {
            Plan::of(vec![Action::from(Delete::of(Target::of(endpoints.as_ref())))])
        }
        EndpointsReconcileInput::Service(service, pods, current) => {
            plan_write(service, pods, current.as_deref())
        }
    }
}

/// Creates or updates a Service's Endpoints, unless they are up to date.
fn plan_write(service: &Service, pods: &[Arc<Pod>], current: Option<&Endpoints>) -> Plan {
    let mut subsets = subsets(service, pods);
    let truncated = truncate(&mut subsets);
    subsets.retain(|subset| subset.addresses.is_some() || subset.not_ready_addresses.is_some());

    let mut endpoints = match current {
        Some(current) => current.clone(),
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

    let triggered = match current {
        None => service.metadata.creation_timestamp.as_ref().map(|time| time.0),
        Some(current) if is_up_to_date(current, &endpoints) => return Plan::nothing(),
        Some(current) => update_trigger_time(current, &endpoints, pods),
    };
    trigger_time::annotate(&mut endpoints.metadata, triggered);

    let about = reference(&endpoints);
    let key = Key::of(service);
    let (write, failed) = if current.is_some() {
        let prefix = format!("Failed to update endpoint {key}: ");
        (Action::Update(endpoints.into()), ("FailedToUpdateEndpoint", prefix.into()))
    } else {
        let prefix = format!("Failed to create endpoint for service {key}: ");
        (Action::Create(endpoints.into(), None), ("FailedToCreateEndpoint", prefix.into()))
    };
    Plan::of(vec![Action::Announced(write.into(), SuccessFailureEvents { about, done: None, failed }.into())])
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

/// Returns the earliest change of readiness among the pods that an update adds or moves.
fn update_trigger_time(current: &Endpoints, desired: &Endpoints, pods: &[Arc<Pod>]) -> Option<Timestamp> {
    let before = readiness_by_uid(current);
    let mut changed = readiness_by_uid(desired);
    changed.retain(|uid, is_ready| before.get(uid) != Some(is_ready));

    trigger_time::earliest_readiness_change(pods.iter().filter(|pod| changed.contains_key(&pod.metadata.uid)))
}

fn readiness_by_uid(endpoints: &Endpoints) -> HashMap<&Option<String>, bool> {
    let mut readiness = HashMap::new();
    for subset in endpoints.subsets.iter().flatten() {
        for (addresses, is_ready) in [(&subset.addresses, true), (&subset.not_ready_addresses, false)] {
            let targets = addresses.iter().flatten().filter_map(|address| address.target_ref.as_ref());
            readiness.extend(targets.map(|target| (&target.uid, is_ready)));
        }
    }
    readiness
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

/// Returns one `EndpointSubset` for each set of pods that serves a port, in a deterministic order. A port is in only
/// one subset, since clients may stop at the first that has it.
fn subsets(service: &Service, selected: &[Arc<Pod>]) -> Vec<EndpointSubset> {
    let mut by_port = Vec::new();
    for port in backends::ports(service) {
        let mut by_number: BTreeMap<i32, Vec<&Arc<Pod>>> = BTreeMap::new();
        for pod in selected {
            let Some(number) = backends::resolve_target_port(pod, port) else { continue };
            by_number.entry(number).or_default().push(pod);
        }
        by_port.extend(by_number.into_iter().map(|(number, pods)| (Some(endpoint_port(port, number)), pods)));
    }
    if backends::ports(service).is_empty() && backends::is_headless(service) {
        by_port.push((None, selected.iter().collect()));
    }

    // Ports that have the same addresses share a subset.
    let mut subsets: Vec<EndpointSubset> = Vec::new();
    for (port, pods) in by_port {
        let new = addresses(service, &pods);
        let existing = subsets.iter_mut().find(|subset| {
            subset.addresses == new.addresses && subset.not_ready_addresses == new.not_ready_addresses
        });
        let subset = match existing {
            Some(subset) => subset,
            None => subsets.push_mut(new),
        };
        if let Some(port) = port {
            subset.ports.get_or_insert_default().push(port);
        }
    }
    subsets
}

/// Returns a subset with the pods' addresses and no ports.
fn addresses(service: &Service, selected: &[&Arc<Pod>]) -> EndpointSubset {
    let publishes_not_ready = backends::publishes_not_ready(service);
    let mut ready = Vec::new();
    let mut not_ready = Vec::new();
    for pod in selected {
        if !publishes_not_ready && pods::is_terminating(pod) {
            continue;
        }
        let Some(address) = address(service, pod) else { continue };
        if publishes_not_ready || pods::is_ready(pod) {
            ready.push(address);
        } else {
            not_ready.push(address);
        }
    }
    EndpointSubset { addresses: sorted(ready), not_ready_addresses: sorted(not_ready), ports: None }
}

/// Sorts addresses by IP and pod UID. Returns `None` if there are none.
fn sorted(mut addresses: Vec<EndpointAddress>) -> Option<Vec<EndpointAddress>> {
    if addresses.is_empty() {
        return None;
    }
    addresses.sort_by_cached_key(|address| {
        (address.ip.parse::<IpAddr>().ok(), address.target_ref.as_ref().and_then(|target| target.uid.clone()))
    });
    Some(addresses)
}

fn address(service: &Service, pod: &Pod) -> Option<EndpointAddress> {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    let is_ipv6 = families.and_then(|families| families.first()).is_some_and(|family| family == "IPv6");
    let ip = backends::pod_ips(pod).into_iter().find(|ip| ip.is_ipv6() == is_ipv6)?;
    Some(EndpointAddress {
        ip: ip.to_string(),
        hostname: backends::hostname(service, pod),
        node_name: Some(pods::node_name(pod).to_owned()).filter(|node| !node.is_empty()),
        target_ref: Some(backends::pod_reference(pod)),
    })
}

fn endpoint_port(port: &ServicePort, number: i32) -> EndpointPort {
    EndpointPort {
        name: port.name.clone().filter(|name| !name.is_empty()),
        port: number,
        protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".into())),
        app_protocol: port.app_protocol.clone(),
    }
}

/// Truncates the addresses to `MAX_ADDRESSES`: not-ready addresses first, and each subset in proportion to its size.
/// Returns whether any were dropped.
fn truncate(subsets: &mut [EndpointSubset]) -> bool {
    let (ready, not_ready): (Vec<_>, Vec<_>) =
        subsets.iter_mut().map(|subset| (&mut subset.addresses, &mut subset.not_ready_addresses)).unzip();

    // The ready addresses take their room first.
    let mut room = MAX_ADDRESSES;
    let dropped_ready = truncate_in_proportion(ready, &mut room);
    let dropped_not_ready = truncate_in_proportion(not_ready, &mut room);
    dropped_ready || dropped_not_ready
}

/// Shares `room` among address lists by their size, and subtracts what they keep. Returns whether any address was
/// dropped.
fn truncate_in_proportion(lists: Vec<&mut Option<Vec<EndpointAddress>>>, room: &mut usize) -> bool {
    let mut unvisited: usize = lists.iter().flat_map(|list| list.iter()).map(Vec::len).sum();
    let is_over_capacity = unvisited > *room;

    for list in lists {
        let Some(mut addresses) = list.take() else { continue };

        // While there is room, a list keeps at least one address, even if its share is rounded down to none.
        let proportional = addresses.len() * *room / unvisited.max(1);
        let share = proportional.max(1).min(*room);

        unvisited -= addresses.len();
        addresses.truncate(share);
        *room -= addresses.len();
        if !addresses.is_empty() {
            *list = Some(addresses);
        }
    }
    is_over_capacity
}
