//! Selects the endpoints of a Service that this node may use.
//!
//! The rules are kube-proxy's: use ready endpoints, or if there are none, terminating endpoints that are
//! still serving. This is decided separately for cluster-wide and node-local endpoints. Topology hints apply
//! if all ready endpoints have one and at least one names this node or its zone.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube_ctrl_informer::Field;

use crate::{Backend, Config, Family, FrontendAction, Protocol};

/// The conditions, locality and topology hints of one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct EndpointState {
    ready: bool,
    draining: bool,
    local: bool,
    node: TopologyHint,
    zone: TopologyHint,
}

/// An endpoint's topology hint, relative to this node or zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TopologyHint {
    Unset,
    Elsewhere,
    Here,
}

impl TopologyHint {
    fn from_names<'a>(names: Option<impl Iterator<Item = &'a str>>, ours: &str) -> Self {
        let names: Vec<_> = names.into_iter().flatten().collect();
        match names.as_slice() {
            [] => Self::Unset,
            names if !ours.is_empty() && names.contains(&ours) => Self::Here,
            _ => Self::Elsewhere,
        }
    }
}

/// The endpoints of one Service port in one IP family.
#[derive(Debug, Default)]
pub(super) struct PortEndpoints(BTreeMap<Backend, EndpointState>);

impl PortEndpoints {
    /// Collects the endpoints that serve `port`, matching by port name and protocol.
    pub(super) fn from_slices(
        port: &ServicePort,
        family: Family,
        slices: &[&EndpointSlice],
        config: &Config,
    ) -> Self {
        let mut all = Self::default();
        for slice in slices.iter().filter(|slice| family_of(slice) == Some(family)) {
            for number in port_numbers(slice, port) {
                for endpoint in slice.endpoints.items() {
                    all.add(endpoint, family, number, config);
                }
            }
        }
        all
    }

    fn add(&mut self, endpoint: &Endpoint, family: Family, port: u16, config: &Config) {
        let state = state_of(endpoint, config);
        // An endpoint's addresses are interchangeable. Use the first, as everywhere in Kubernetes.
        let Some(address) = endpoint.addresses.first().and_then(|a| a.parse::<IpAddr>().ok()) else {
            return;
        };
        if Family::of(address) != family || address.is_unspecified() {
            return;
        }
        // An endpoint that is moving between EndpointSlices can be in both, so merge the states optimistically.
        let merged = self.0.entry(Backend { address, port }).or_insert(state);
        merged.ready |= state.ready;
        merged.draining |= state.draining;
        merged.local |= state.local;
        merged.node = merged.node.max(state.node);
        merged.zone = merged.zone.max(state.zone);
    }

    /// Returns the endpoints to use under the `Cluster` traffic policy, honoring topology hints, or the
    /// action to take if there are none.
    pub(super) fn cluster_target(&self) -> FrontendAction {
        // A node hint takes precedence over a zone hint.
        self.hinted(|state| state.node)
            .or_else(|| self.hinted(|state| state.zone))
            .or_else(|| self.usable(|_| true))
            .map_or(FrontendAction::Reject, FrontendAction::Balance)
    }

    /// Returns the ready endpoints whose hint names this node or zone. Returns `None` if there is none, or if a
    /// ready endpoint has no such hint.
    fn hinted(&self, hint: fn(&EndpointState) -> TopologyHint) -> Option<Arc<[Backend]>> {
        if self.0.values().any(|state| state.ready && hint(state) == TopologyHint::Unset) {
            return None;
        }
        self.pick(|state| state.ready && hint(state) == TopologyHint::Here)
    }

    /// Returns the endpoints to use under the `Local` traffic policy, or the action to take if there are none.
    pub(super) fn local_target(&self) -> FrontendAction {
        match self.usable(|state| state.local) {
            Some(backends) => FrontendAction::Balance(backends),
            None if self.usable(|_| true).is_some() => FrontendAction::Drop,
            None => FrontendAction::Reject,
        }
    }

    fn usable(&self, reachable: impl Fn(&EndpointState) -> bool) -> Option<Arc<[Backend]>> {
        self.pick(|state| state.ready && reachable(state))
            .or_else(|| self.pick(|state| state.draining && reachable(state)))
    }

    fn pick(&self, predicate: impl Fn(&EndpointState) -> bool) -> Option<Arc<[Backend]>> {
        let picked: Arc<[Backend]> =
            self.0.iter().filter(|(_, state)| predicate(state)).map(|(backend, _)| *backend).collect();
        if picked.is_empty() { None } else { Some(picked) }
    }

    /// Returns the addresses of the ready endpoints on this node.
    pub(super) fn local_ready(&self) -> impl Iterator<Item = IpAddr> {
        self.0.iter().filter(|(_, state)| state.local && state.ready).map(|(backend, _)| backend.address)
    }

    /// Returns the addresses of all endpoints on this node.
    pub(super) fn local_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.0.iter().filter(|(_, state)| state.local).map(|(backend, _)| backend.address)
    }
}

fn family_of(slice: &EndpointSlice) -> Option<Family> {
    match slice.address_type.as_str() {
        "IPv4" => Some(Family::V4),
        "IPv6" => Some(Family::V6),
        _ => None,
    }
}

/// Reads an endpoint's state. Unset `ready` and `serving` conditions default to true, and `terminating` to false.
fn state_of(endpoint: &Endpoint, config: &Config) -> EndpointState {
    let conditions = endpoint.conditions.as_ref();
    let hints = endpoint.hints.as_ref();
    let node = &config.node_name;
    let nodes = hints.and_then(|hints| hints.for_nodes.as_ref());
    let zones = hints.and_then(|hints| hints.for_zones.as_ref());
    let serving = conditions.and_then(|conditions| conditions.serving).unwrap_or(true);
    let terminating = conditions.and_then(|conditions| conditions.terminating).unwrap_or(false);
    EndpointState {
        ready: conditions.and_then(|conditions| conditions.ready).unwrap_or(true),
        draining: serving && terminating,
        local: !node.is_empty() && endpoint.node_name.as_ref() == Some(node),
        node: TopologyHint::from_names(nodes.map(|nodes| nodes.iter().map(|node| node.name.as_str())), node),
        zone: TopologyHint::from_names(
            zones.map(|zones| zones.iter().map(|zone| zone.name.as_str())),
            &config.zone,
        ),
    }
}

fn port_numbers(slice: &EndpointSlice, service_port: &ServicePort) -> impl Iterator<Item = u16> {
    let name = service_port.name.as_deref().unwrap_or_default();
    let protocol = Protocol::parse(service_port.protocol.as_deref());
    slice
        .ports
        .iter()
        .flatten()
        .filter(move |port| {
            port.name.as_deref().unwrap_or_default() == name
                && Protocol::parse(port.protocol.as_deref()) == protocol
        })
        .filter_map(|port| u16::try_from(port.port?).ok())
}
