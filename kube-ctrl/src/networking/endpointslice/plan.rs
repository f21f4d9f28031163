//! Reconciles a Service's EndpointSlices with as few writes as possible.

use super::{EndpointSliceReconcileInput, MANAGED_BY, SERVICE_NAME, hints, trigger_time};
use crate::networking::backends;
use crate::objects::pods::{self, Pod};
use crate::runner::{
    Action, Delete, EventToRecord, Key, Object, Plan, SuccessFailureEvents, Target, controller_reference,
    reference,
};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) const MANAGER: &str = "endpointslice-controller.k8s.io";
const RESERVED_LABELS: [&str; 3] = [SERVICE_NAME, MANAGED_BY, backends::HEADLESS_LABEL];

/// An endpoint's identity, by which it is found again in an existing slice.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EndpointKey {
    /// The addresses of an endpoint that has no pod.
    Addresses(Vec<String>),
    PodUid(String),
}

/// The endpoints of one address type that have the same ports.
#[derive(Debug)]
struct EndpointsWithSamePorts {
    ports: Vec<EndpointPort>,
    endpoints: BTreeMap<EndpointKey, Endpoint>,
}

/// Plans the EndpointSlice writes for all address types of a Service.
pub(super) fn plan(view: &EndpointSliceReconcileInput) -> Plan {
    let types = address_types(&view.service);
    let is_terminating = view.service.metadata.deletion_timestamp.is_some();
    let (wanted, obsolete): (Vec<_>, Vec<_>) =
        view.slices.iter().partition(|slice| types.contains(&slice.address_type.as_str()));
    // A Service that is being deleted may have orphaned its slices on purpose.
    let (reusable, replaced): (Vec<_>, Vec<_>) =
        wanted.into_iter().partition(|slice| is_terminating || is_owned_by(slice, &view.service));

    let mut actions = Vec::new();
    for address_type in types {
        let slices =
            reusable.iter().filter(|slice| slice.address_type == address_type).map(|slice| (*slice).clone());
        let slices: Vec<Arc<EndpointSlice>> = slices.collect();
        let had_hints =
            slices.iter().flat_map(|slice| slice.endpoints.items()).any(|endpoint| endpoint.hints.is_some());

        let mut groups = group_by_ports(view, address_type);
        let endpoints = groups.iter_mut().flat_map(|group| group.endpoints.values_mut()).collect();
        if let Some(event) = hints::add_hints(view, address_type, had_hints, endpoints) {
            actions.push(Action::from(event));
        }
        actions.extend(plan_address_type(view, address_type, groups, slices));
    }
    actions.extend(obsolete.into_iter().map(delete));
    if let Some(pod) = view.without_node.first() {
        actions.push(missing_node_event(&view.service, pod));
    }

    // A new slice would block the Service's foreground deletion.
    actions.retain(|action| !(is_terminating && matches!(action, Action::Create(..))));
    if actions.is_empty() && replaced.is_empty() {
        return Plan::nothing();
    }

    let triggered = trigger_time::of(view);
    for action in &mut actions {
        if let Action::Create(Object::EndpointSlice(slice), _)
        | Action::Update(Object::EndpointSlice(slice)) = action
        {
            trigger_time::annotate(&mut slice.metadata, triggered);
        }
    }

    let mut writes = Action::Together(actions);
    if !replaced.is_empty() {
        // The slices of an earlier Service carry the traffic until their replacements exist.
        let deletions = replaced.into_iter().map(delete).collect();
        writes = Action::InOrder(vec![writes, Action::Together(deletions)]);
    }
    Plan::of(vec![Action::Announced(writes.into(), failure_event(&view.service).into())])
}

fn is_owned_by(slice: &EndpointSlice, service: &Service) -> bool {
    slice
        .metadata
        .owner_references
        .iter()
        .flatten()
        .any(|owner| Some(&owner.uid) == service.metadata.uid.as_ref())
}

fn missing_node_event(service: &Service, pod: &Pod) -> Action {
    let (reason, prefix) = failure_event(service).failed;
    let name = Key::of(pod).name;
    let node = pods::node_name(pod);
    let message =
        format!("{prefix}skipping Pod {name} for Service {}: Node {node} Not Found", Key::of(service));
    EventToRecord::warning(service, reason, message).into()
}

fn address_types(service: &Service) -> Vec<&'static str> {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    let mut types = Vec::new();
    for family in families.into_iter().flatten() {
        match family.as_str() {
            "IPv4" => types.push("IPv4"),
            "IPv6" => types.push("IPv6"),
            _ => {}
        }
    }
    if types.is_empty() { vec!["IPv4"] } else { types }
}

fn plan_address_type(
    view: &EndpointSliceReconcileInput,
    address_type: &'static str,
    groups: Vec<EndpointsWithSamePorts>,
    slices: Vec<Arc<EndpointSlice>>,
) -> Vec<Action> {
    let mut actions = Vec::new();
    let mut rest = slices;
    let mut kept = 0;
    for group in groups {
        let (matching, others): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|slice| has_ports(slice, &group.ports));
        rest = others;
        kept += plan_port_group(view, address_type, group, &matching, &mut actions);
    }
    if kept > 0 {
        for slice in &rest {
            recycle_or_delete(slice, &mut actions);
        }
        return actions;
    }

    // A Service without endpoints keeps one empty placeholder EndpointSlice, so that consumers know that it
    // has no endpoints.
    let mut rest = rest.into_iter();
    match rest.next() {
        Some(first) => actions.extend(update(view, &first, Vec::new(), Vec::new())),
        None => actions.push(create(view, address_type, Vec::new(), Vec::new())),
    }
    actions.extend(rest.map(|slice| delete(&slice)));
    actions
}

/// Turns the creation of a new EndpointSlice into an update of an obsolete one, which saves one write, or
/// else deletes the obsolete slice.
fn recycle_or_delete(slice: &Arc<EndpointSlice>, actions: &mut Vec<Action>) {
    let new = actions.iter().position(|action| matches!(action, Action::Create(..)));
    let action = match new.map(|at| actions.remove(at)) {
        Some(Action::Create(Object::EndpointSlice(new), _)) => {
            let metadata = ObjectMeta { labels: new.metadata.labels.clone(), ..slice.metadata.clone() };
            Action::Update(EndpointSlice { metadata, ..*new }.into())
        }
        _ => delete(slice),
    };
    actions.push(action);
}

fn has_ports(slice: &EndpointSlice, ports: &[EndpointPort]) -> bool {
    slice.ports.as_deref().unwrap_or_default() == ports
}

/// Distributes endpoints that have the same ports over their EndpointSlices, without moving any between
/// slices. Returns the resulting number of slices.
fn plan_port_group(
    view: &EndpointSliceReconcileInput,
    address_type: &'static str,
    mut group: EndpointsWithSamePorts,
    slices: &[Arc<EndpointSlice>],
    actions: &mut Vec<Action>,
) -> usize {
    // Each slice keeps those of its endpoints that are still wanted, in their current state.
    let mut filled: Vec<(Arc<EndpointSlice>, Vec<Endpoint>)> = Vec::new();
    for slice in slices {
        let mut retained = Vec::new();
        for existing in slice.endpoints.items() {
            if let Some(endpoint) = group.endpoints.remove(&endpoint_key(existing)) {
                retained.push(endpoint);
            }
        }
        filled.push((slice.clone(), retained));
    }
    let mut unplaced: Vec<Endpoint> = group.endpoints.into_values().collect();

    // New endpoints go first to slices that must be updated anyway.
    filled.sort_by_cached_key(|(slice, endpoints)| slice.endpoints.items() == *endpoints);
    for (slice, endpoints) in &mut filled {
        let is_changed = slice.endpoints.items() != *endpoints;
        let free = view.max_endpoints_per_slice.saturating_sub(endpoints.len());
        // An up-to-date slice is modified only if all remaining endpoints fit into it.
        if !unplaced.is_empty() && (is_changed || unplaced.len() <= free) {
            let taken = unplaced.len().min(free);
            endpoints.extend(unplaced.drain(..taken));
        }
    }

    let mut count = 0;
    for (slice, endpoints) in filled {
        if endpoints.is_empty() {
            actions.push(delete(&slice));
        } else {
            count += 1;
            actions.extend(update(view, &slice, endpoints, group.ports.clone()));
        }
    }
    for endpoints in unplaced.chunks(view.max_endpoints_per_slice) {
        count += 1;
        actions.push(create(view, address_type, endpoints.to_vec(), group.ports.clone()));
    }
    count
}

fn group_by_ports(view: &EndpointSliceReconcileInput, address_type: &str) -> Vec<EndpointsWithSamePorts> {
    let mut groups: Vec<EndpointsWithSamePorts> = Vec::new();
    for pod in &view.pods {
        let Some(endpoint) = endpoint(view, pod, address_type) else { continue };
        let ports = ports(&view.service, pod);
        let group = match groups.iter_mut().find(|group| group.ports == ports) {
            Some(group) => group,
            None => groups.push_mut(EndpointsWithSamePorts { ports, endpoints: BTreeMap::new() }),
        };
        group.endpoints.insert(endpoint_key(&endpoint), endpoint);
    }
    groups
}

fn endpoint_key(endpoint: &Endpoint) -> EndpointKey {
    match endpoint.target_ref.as_ref().and_then(|target| target.uid.clone()) {
        Some(uid) => EndpointKey::PodUid(uid),
        None => EndpointKey::Addresses(endpoint.addresses.clone()),
    }
}

fn endpoint(view: &EndpointSliceReconcileInput, pod: &Pod, address_type: &str) -> Option<Endpoint> {
    let has_family = |ip: &IpAddr| ip.is_ipv4() == (address_type == "IPv4");
    let addresses: Vec<String> =
        backends::pod_ips(pod).into_iter().filter(has_family).map(|ip| ip.to_string()).collect();
    if addresses.is_empty() {
        return None;
    }

    let serving = pods::is_ready(pod);
    let terminating = pods::is_terminating(pod);
    let ready = backends::publishes_not_ready(&view.service) || (serving && !terminating);
    let node = Some(pods::node_name(pod).to_owned()).filter(|node| !node.is_empty());
    Some(Endpoint {
        addresses,
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        target_ref: Some(backends::pod_reference(pod)),
        zone: node.as_ref().and_then(|node| view.zones.get(node).cloned()),
        node_name: node,
        hostname: backends::hostname(&view.service, pod),
        ..Endpoint::default()
    })
}

fn ports(service: &Service, pod: &Pod) -> Vec<EndpointPort> {
    let found = backends::ports(service).iter().filter_map(|port| {
        Some(EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(backends::resolve_target_port(pod, port)?),
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".into())),
            app_protocol: port.app_protocol.clone(),
        })
    });
    found.collect()
}

fn labels(service: &Service) -> BTreeMap<String, String> {
    let own = service.metadata.labels.clone().unwrap_or_default();
    let mut labels: BTreeMap<String, String> =
        own.into_iter().filter(|(name, _)| !RESERVED_LABELS.contains(&name.as_str())).collect();
    if backends::is_headless(service) {
        labels.insert(backends::HEADLESS_LABEL.into(), String::new());
    }
    labels.insert(SERVICE_NAME.into(), service.metadata.name.clone().unwrap_or_default());
    labels.insert(MANAGED_BY.into(), MANAGER.into());
    labels
}

fn create(
    view: &EndpointSliceReconcileInput,
    address_type: &str,
    endpoints: Vec<Endpoint>,
    ports: Vec<EndpointPort>,
) -> Action {
    let service = view.service.as_ref();
    let metadata = ObjectMeta {
        generate_name: Some(format!("{}-", service.metadata.name.as_deref().unwrap_or_default())),
        namespace: service.metadata.namespace.clone(),
        labels: Some(labels(service)),
        owner_references: Some(vec![controller_reference(service)]),
        ..ObjectMeta::default()
    };
    let slice = EndpointSlice {
        metadata,
        address_type: address_type.into(),
        endpoints: Field::of(endpoints),
        ports: Some(ports),
    };
    Action::Create(slice.into(), None)
}

/// Configures Events for failed slice writes only, since successful writes are routine.
fn failure_event(service: &Service) -> SuccessFailureEvents {
    let prefix = format!("Error updating Endpoint Slices for Service {}: ", Key::of(service));
    let failed = ("FailedToUpdateEndpointSlices", prefix.into());
    SuccessFailureEvents { about: reference(service), done: None, failed }
}

/// Returns the update that gives a slice these endpoints and ports, or `None` if it is up to date.
fn update(
    view: &EndpointSliceReconcileInput,
    slice: &EndpointSlice,
    endpoints: Vec<Endpoint>,
    ports: Vec<EndpointPort>,
) -> Option<Action> {
    let labels = Some(labels(&view.service));
    if slice.endpoints.items() == endpoints && has_ports(slice, &ports) && slice.metadata.labels == labels {
        return None;
    }
    let mut updated = EndpointSlice { endpoints: Field::of(endpoints), ports: Some(ports), ..slice.clone() };
    updated.metadata.labels = labels;
    Some(Action::Update(updated.into()))
}

fn delete(slice: &Arc<EndpointSlice>) -> Action {
    Action::from(Delete::of(Target::of(slice.as_ref())))
}
