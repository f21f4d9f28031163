//! Plans one mirrored EndpointSlice per set of ports and address type.

use super::MirroringReconcileInput;
use crate::networking::endpointslice::{MANAGED_BY, SERVICE_NAME};
use crate::runner::{Action, Delete, EventToRecord, Plan, Severity, Target, controller_reference, reference};
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset, Endpoints};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Annotations of an Endpoints object that are not copied to its EndpointSlices.
const UNMIRRORED_ANNOTATIONS: [&str; 2] =
    ["endpoints.kubernetes.io/last-change-trigger-time", "kubectl.kubernetes.io/last-applied-configuration"];

/// The desired content of one mirrored EndpointSlice.
#[derive(Debug)]
struct DesiredEndpointSlice {
    address_type: &'static str,
    ports: Vec<EndpointPort>,
    endpoints: Vec<Endpoint>,
}

/// Counts of the addresses that were not mirrored.
#[derive(Debug, Default)]
struct SkippedAddresses {
    invalid: usize,
    too_many: usize,
}

pub(super) fn plan(view: &MirroringReconcileInput, capacity: usize) -> Plan {
    let mut skipped = SkippedAddresses::default();
    let desired =
        view.endpoints.as_ref().map_or_else(Vec::new, |found| desired_slices(found, capacity, &mut skipped));
    let mut rest = view.slices.clone();
    let mut actions = Vec::new();
    let mut unmatched = Vec::new();
    // First match existing EndpointSlices by ports and address type, then reuse the unmatched slices for the
    // remaining endpoints.
    for desired in desired {
        match take_matching(&mut rest, |slice| {
            has_address_type(slice, &desired) && slice.ports.as_deref() == Some(&desired.ports)
        }) {
            Some(slice) => actions.extend(create_or_update(view, desired, Some(&slice))),
            None => unmatched.push(desired),
        }
    }
    for desired in unmatched {
        let slice = take_matching(&mut rest, |slice| has_address_type(slice, &desired));
        actions.extend(create_or_update(view, desired, slice.as_deref()));
    }
    actions.extend(rest.iter().map(|slice| Action::from(Delete::of(Target::of(slice.as_ref())))));
    let mut steps = if actions.is_empty() { actions } else { vec![Action::Together(actions)] };
    steps.extend(view.endpoints.iter().flat_map(|endpoints| warning_events(endpoints, capacity, &skipped)));
    Plan::of(steps)
}

fn has_address_type(slice: &EndpointSlice, desired: &DesiredEndpointSlice) -> bool {
    slice.address_type == desired.address_type
}

fn take_matching(
    slices: &mut Vec<Arc<EndpointSlice>>,
    predicate: impl Fn(&EndpointSlice) -> bool,
) -> Option<Arc<EndpointSlice>> {
    slices.iter().position(|slice| predicate(slice)).map(|at| slices.remove(at))
}

fn desired_slices(
    endpoints: &Endpoints,
    capacity: usize,
    skipped: &mut SkippedAddresses,
) -> Vec<DesiredEndpointSlice> {
    let mut all: Vec<DesiredEndpointSlice> = Vec::new();
    for subset in endpoints.subsets.iter().flatten() {
        let ports = ports(subset);
        for (address_type, endpoint) in subset_endpoints(subset, skipped) {
            let same = |desired: &&mut DesiredEndpointSlice| {
                desired.address_type == address_type && desired.ports == ports
            };
            match all.iter_mut().find(same) {
                Some(desired) if desired.endpoints.len() >= capacity => skipped.too_many += 1,
                Some(desired) => desired.endpoints.push(endpoint),
                None => all.push(DesiredEndpointSlice {
                    address_type,
                    ports: ports.clone(),
                    endpoints: vec![endpoint],
                }),
            }
        }
    }
    all
}

fn ports(subset: &EndpointSubset) -> Vec<EndpointPort> {
    let port = |port: &k8s_openapi::api::core::v1::EndpointPort| EndpointPort {
        name: Some(port.name.clone().unwrap_or_default()),
        port: Some(port.port),
        protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
        app_protocol: port.app_protocol.clone(),
    };
    subset.ports.iter().flatten().map(port).collect()
}

/// Converts a subset's addresses to endpoints, ready addresses first.
fn subset_endpoints(
    subset: &EndpointSubset,
    skipped: &mut SkippedAddresses,
) -> Vec<(&'static str, Endpoint)> {
    let ready = subset.addresses.iter().flatten().map(|address| (address, true));
    let all = ready.chain(subset.not_ready_addresses.iter().flatten().map(|address| (address, false)));
    let found = all.filter_map(|(address, ready)| {
        let found = endpoint(address, ready);
        skipped.invalid += usize::from(found.is_none());
        found
    });
    found.collect()
}

fn endpoint(address: &EndpointAddress, ready: bool) -> Option<(&'static str, Endpoint)> {
    let ip: IpAddr = address.ip.parse().ok()?;
    let endpoint = Endpoint {
        addresses: vec![ip.to_string()],
        conditions: Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() }),
        target_ref: address.target_ref.clone(),
        node_name: address.node_name.clone(),
        hostname: address.hostname.clone().filter(|name| !name.is_empty()),
        ..Endpoint::default()
    };
    Some((if ip.is_ipv4() { "IPv4" } else { "IPv6" }, endpoint))
}

/// Returns the update of an existing slice to the desired content, or a create if there is no slice to reuse.
fn create_or_update(
    view: &MirroringReconcileInput,
    desired: DesiredEndpointSlice,
    slice: Option<&EndpointSlice>,
) -> Option<Action> {
    let endpoints = view.endpoints.as_ref()?;
    let mut labels = endpoints.metadata.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_NAME.to_owned(), endpoints.metadata.name.clone().unwrap_or_default());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    let mut annotations = endpoints.metadata.annotations.clone().unwrap_or_default();
    annotations.retain(|name, _| !UNMIRRORED_ANNOTATIONS.contains(&name.as_str()));
    let base = slice.map_or_else(|| new_metadata(endpoints), |slice| slice.metadata.clone());
    // Terminating Endpoints get no new dependents.
    let owner_references = match endpoints.metadata.deletion_timestamp {
        Some(_) => slice?.metadata.owner_references.clone(),
        None => Some(vec![controller_reference(endpoints.as_ref())]),
    };
    let metadata = ObjectMeta {
        labels: Some(labels),
        annotations: Some(annotations).filter(|annotations: &BTreeMap<_, _>| !annotations.is_empty()),
        owner_references,
        ..base
    };
    let DesiredEndpointSlice { address_type, ports, endpoints } = desired;
    let new = EndpointSlice {
        metadata,
        address_type: address_type.to_owned(),
        endpoints: Field::of(endpoints),
        ports: Some(ports),
    };
    match slice {
        None => Some(Action::Create(new.into(), None)),
        Some(slice) if *slice == new => None,
        Some(_) => Some(Action::Update(new.into())),
    }
}

fn new_metadata(endpoints: &Endpoints) -> ObjectMeta {
    ObjectMeta {
        generate_name: Some(format!("{}-", endpoints.metadata.name.as_deref().unwrap_or_default())),
        namespace: endpoints.metadata.namespace.clone(),
        ..ObjectMeta::default()
    }
}

fn warning_events(endpoints: &Endpoints, capacity: usize, skipped: &SkippedAddresses) -> Vec<Action> {
    let warning = |reason, message| -> Action {
        EventToRecord { about: reference(endpoints), severity: Severity::Warning, reason, message }.into()
    };
    let mut events = Vec::new();
    if skipped.invalid > 0 {
        let message =
            format!("Skipped {} invalid IP addresses when mirroring to EndpointSlices", skipped.invalid);
        events.push(warning("InvalidIPAddress", message));
    }
    if skipped.too_many > 0 {
        let all = skipped.too_many + skipped.invalid;
        let message = format!(
            "A max of {capacity} addresses can be mirrored to EndpointSlices per Endpoints subset. {all} addresses were skipped"
        );
        events.push(warning("TooManyAddressesToMirror", message));
    }
    events
}
