//! Plans one mirrored EndpointSlice per set of ports and address type.

use super::MirroringReconcileInput;
use crate::networking::endpointslice::{MANAGED_BY, SERVICE_NAME};
use crate::runner::{Action, Delete, EventToRecord, Plan, Target, controller_reference};
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset, Endpoints};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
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

/// Plans the writes that mirror Endpoints to slices of at most `capacity` endpoints, and deletes all other slices.
pub(super) fn plan(view: &MirroringReconcileInput, capacity: usize) -> Plan {
    let mut unused = view.slices.clone();
    let mut writes = Vec::new();
    let mut events = Vec::new();
    if let Some(endpoints) = &view.endpoints {
        let mut skipped = SkippedAddresses::default();
        let desired = desired_slices(endpoints, capacity, &mut skipped);
        writes = write_slices(endpoints, desired, &mut unused);
        events = warning_events(endpoints, capacity, &skipped);
    }
    writes.extend(unused.iter().map(|slice| Action::from(Delete::of(Target::of(slice.as_ref())))));

    let mut actions = Vec::new();
    if !writes.is_empty() {
        actions.push(Action::Together(writes));
    }
    actions.extend(events);
    Plan::of(actions)
}

/// Returns the writes for the desired slices, and removes the slices that they reuse from `unused`.
fn write_slices(
    endpoints: &Endpoints,
    desired: Vec<DesiredEndpointSlice>,
    unused: &mut Vec<Arc<EndpointSlice>>,
) -> Vec<Action> {
    // Slices that have the right ports are matched first, since they may need no write.
    let mut pairs = Vec::new();
    let mut unmatched = Vec::new();
    for desired in desired {
        let slice = take_matching(unused, |slice| {
            slice.address_type == desired.address_type && slice.ports.as_deref() == Some(&desired.ports)
        });
        if slice.is_some() {
            pairs.push((desired, slice));
        } else {
            unmatched.push(desired);
        }
    }

    // Updating any other slice of the address type saves a create and a delete.
    for desired in unmatched {
        let slice = take_matching(unused, |slice| slice.address_type == desired.address_type);
        pairs.push((desired, slice));
    }

    pairs
        .into_iter()
        .filter_map(|(desired, slice)| create_or_update(endpoints, desired, slice.as_deref()))
        .collect()
}

fn take_matching(
    slices: &mut Vec<Arc<EndpointSlice>>,
    predicate: impl Fn(&EndpointSlice) -> bool,
) -> Option<Arc<EndpointSlice>> {
    let index = slices.iter().position(|slice| predicate(slice))?;
    Some(slices.remove(index))
}

fn desired_slices(
    endpoints: &Endpoints,
    capacity: usize,
    skipped: &mut SkippedAddresses,
) -> Vec<DesiredEndpointSlice> {
    let mut slices: Vec<DesiredEndpointSlice> = Vec::new();
    for subset in endpoints.subsets.iter().flatten() {
        let ports = ports(subset);

        // Ready addresses come first, so that a full slice leaves out those that are not ready.
        let ready = subset.addresses.iter().flatten().map(|address| (address, true));
        let not_ready = subset.not_ready_addresses.iter().flatten().map(|address| (address, false));
        for (address, is_ready) in ready.chain(not_ready) {
            let Ok(ip) = address.ip.parse::<IpAddr>() else {
                skipped.invalid += 1;
                continue;
            };
            let address_type = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
            let endpoint = endpoint(address, ip, is_ready);

            match slices.iter_mut().find(|slice| slice.address_type == address_type && slice.ports == ports) {
                Some(slice) if slice.endpoints.len() >= capacity => skipped.too_many += 1,
                Some(slice) => slice.endpoints.push(endpoint),
                None => slices.push(DesiredEndpointSlice {
                    address_type,
                    ports: ports.clone(),
                    endpoints: vec![endpoint],
                }),
            }
        }
    }
    slices
}

fn ports(subset: &EndpointSubset) -> Vec<EndpointPort> {
    let ports = subset.ports.iter().flatten().map(|port| EndpointPort {
        name: Some(port.name.clone().unwrap_or_default()),
        port: Some(port.port),
        protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
        app_protocol: port.app_protocol.clone(),
    });
    ports.collect()
}

fn endpoint(address: &EndpointAddress, ip: IpAddr, is_ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![ip.to_string()],
        conditions: Some(EndpointConditions { ready: Some(is_ready), ..EndpointConditions::default() }),
        target_ref: address.target_ref.clone(),
        node_name: address.node_name.clone(),
        hostname: address.hostname.clone().filter(|name| !name.is_empty()),
        ..Endpoint::default()
    }
}

/// Returns the update of an existing slice to the desired content, or a create if there is no slice to reuse.
fn create_or_update(
    endpoints: &Endpoints,
    desired: DesiredEndpointSlice,
    slice: Option<&EndpointSlice>,
) -> Option<Action> {
    // Terminating Endpoints get no new dependents.
    let is_terminating = endpoints.metadata.deletion_timestamp.is_some();
    let mut metadata = match slice {
        Some(slice) => slice.metadata.clone(),
        None if is_terminating => return None,
        None => new_metadata(endpoints),
    };
    if !is_terminating {
        metadata.owner_references = Some(vec![controller_reference(endpoints)]);
    }

    let mut labels = endpoints.metadata.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_NAME.to_owned(), endpoints.metadata.name.clone().unwrap_or_default());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    metadata.labels = Some(labels);

    let mut annotations = endpoints.metadata.annotations.clone().unwrap_or_default();
    annotations.retain(|name, _| !UNMIRRORED_ANNOTATIONS.contains(&name.as_str()));
    metadata.annotations = if annotations.is_empty() { None } else { Some(annotations) };

    let new = EndpointSlice {
        metadata,
        address_type: desired.address_type.to_owned(),
        endpoints: Field::of(desired.endpoints),
        ports: Some(desired.ports),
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
    let mut events = Vec::new();
    if skipped.invalid > 0 {
        let message =
            format!("Skipped {} invalid IP addresses when mirroring to EndpointSlices", skipped.invalid);
        events.push(EventToRecord::warning(endpoints, "InvalidIPAddress", message).into());
    }
    if skipped.too_many > 0 {
        let all = skipped.too_many + skipped.invalid;
        let message = format!(
            "A max of {capacity} addresses can be mirrored to EndpointSlices per Endpoints subset. {all} addresses were skipped"
        );
        events.push(EventToRecord::warning(endpoints, "TooManyAddressesToMirror", message).into());
    }
    events
}
