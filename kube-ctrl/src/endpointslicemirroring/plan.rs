//! One slice for each set of ports and kind of address.

use super::View;
use crate::endpointslice::{MANAGED_BY, SERVICE_NAME};
use crate::runner::{Action, Delete, Note, Plan, Severity, Target, controller_reference, reference};
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset, Endpoints};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Annotations that are about the Endpoints object alone.
const OWN: [&str; 2] =
    ["endpoints.kubernetes.io/last-change-trigger-time", "kubectl.kubernetes.io/last-applied-configuration"];

/// What one slice shall hold.
#[derive(Debug)]
struct Wanted {
    address_type: &'static str,
    ports: Vec<EndpointPort>,
    endpoints: Vec<Endpoint>,
}

/// What could not be mirrored.
#[derive(Debug, Default)]
struct Skipped {
    invalid: usize,
    too_many: usize,
}

pub(super) fn plan(view: &View, capacity: usize) -> Plan {
    let mut skipped = Skipped::default();
    let wanted = view.endpoints.as_ref().map_or_else(Vec::new, |found| wanted(found, capacity, &mut skipped));
    let mut rest = view.slices.clone();
    let (mut actions, mut homeless) = (Vec::new(), Vec::new());
    // First whose slice is there, and then whoever can take over one that is left.
    for wanted in wanted {
        match take(&mut rest, |slice| fits(slice, &wanted) && slice.ports.as_deref() == Some(&wanted.ports)) {
            Some(slice) => actions.extend(write(view, wanted, Some(&slice))),
            None => homeless.push(wanted),
        }
    }
    for wanted in homeless {
        let slice = take(&mut rest, |slice| fits(slice, &wanted));
        actions.extend(write(view, wanted, slice.as_deref()));
    }
    actions.extend(rest.iter().map(|slice| Action::from(Delete::of(Target::of(slice.as_ref())))));
    let mut steps = if actions.is_empty() { actions } else { vec![Action::Together(actions)] };
    steps.extend(view.endpoints.iter().flat_map(|endpoints| complaints(endpoints, capacity, &skipped)));
    Plan::of(steps)
}

fn fits(slice: &EndpointSlice, wanted: &Wanted) -> bool {
    slice.address_type == wanted.address_type
}

fn take(
    slices: &mut Vec<Arc<EndpointSlice>>,
    fits: impl Fn(&EndpointSlice) -> bool,
) -> Option<Arc<EndpointSlice>> {
    slices.iter().position(|slice| fits(slice)).map(|at| slices.remove(at))
}

fn wanted(endpoints: &Endpoints, capacity: usize, skipped: &mut Skipped) -> Vec<Wanted> {
    let mut all: Vec<Wanted> = Vec::new();
    for subset in endpoints.subsets.iter().flatten() {
        let ports = ports(subset);
        for (address_type, endpoint) in addresses(subset, skipped) {
            let same = |wanted: &&mut Wanted| wanted.address_type == address_type && wanted.ports == ports;
            match all.iter_mut().find(same) {
                Some(wanted) if wanted.endpoints.len() >= capacity => skipped.too_many += 1,
                Some(wanted) => wanted.endpoints.push(endpoint),
                None => all.push(Wanted { address_type, ports: ports.clone(), endpoints: vec![endpoint] }),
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

/// The endpoints of a subset, those that are ready first.
fn addresses(subset: &EndpointSubset, skipped: &mut Skipped) -> Vec<(&'static str, Endpoint)> {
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

/// The write that makes a slice of what is wanted, a new one if there is none to take over.
fn write(view: &View, wanted: Wanted, slice: Option<&EndpointSlice>) -> Option<Action> {
    let endpoints = view.endpoints.as_ref()?;
    let mut labels = endpoints.metadata.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_NAME.to_owned(), endpoints.metadata.name.clone().unwrap_or_default());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    let mut annotations = endpoints.metadata.annotations.clone().unwrap_or_default();
    annotations.retain(|name, _| !OWN.contains(&name.as_str()));
    let named = slice.map_or_else(|| fresh(endpoints), |slice| slice.metadata.clone());
    let metadata = ObjectMeta {
        labels: Some(labels),
        annotations: Some(annotations).filter(|annotations: &BTreeMap<_, _>| !annotations.is_empty()),
        owner_references: Some(vec![controller_reference(endpoints.as_ref())]),
        ..named
    };
    let Wanted { address_type, ports, endpoints } = wanted;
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

fn fresh(endpoints: &Endpoints) -> ObjectMeta {
    ObjectMeta {
        generate_name: Some(format!("{}-", endpoints.metadata.name.as_deref().unwrap_or_default())),
        namespace: endpoints.metadata.namespace.clone(),
        ..ObjectMeta::default()
    }
}

fn complaints(endpoints: &Endpoints, capacity: usize, skipped: &Skipped) -> Vec<Action> {
    let note = |reason, message| -> Action {
        Note { about: reference(endpoints), severity: Severity::Warning, reason, message }.into()
    };
    let mut notes = Vec::new();
    if skipped.invalid > 0 {
        let message =
            format!("Skipped {} invalid IP addresses when mirroring to EndpointSlices", skipped.invalid);
        notes.push(note("InvalidIPAddress", message));
    }
    if skipped.too_many > 0 {
        let all = skipped.too_many + skipped.invalid;
        let message = format!(
            "A max of {capacity} addresses can be mirrored to EndpointSlices per Endpoints subset. {all} addresses were skipped"
        );
        notes.push(note("TooManyAddressesToMirror", message));
    }
    notes
}
