//! Compiles one Service into its rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::Field;

use super::NodeBalancer;
use super::endpoints::PortEndpoints;
use super::health::{HealthCheck, NoLocalEndpointsCounts};
use crate::ruleset::ServiceRules;
use crate::{
    Config, Destination, Family, Frontend, FrontendAction, FrontendKey, Masquerade, Protocol,
    SourceRangeFilter,
};

/// The session affinity timeout, in seconds, if the Service sets none: three hours, the API's default.
const DEFAULT_AFFINITY_SECONDS: u32 = 10_800;
/// The annotation that stands in for an empty `loadBalancerSourceRanges`.
pub(crate) const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

/// The sizes of a frontend and of a source range, relative to that of an endpoint.
const FRONTEND_ENTRIES: usize = 4;
const SOURCE_RANGE_ENTRIES: usize = 8;

/// The full result of compiling one Service.
#[derive(Debug, Default)]
pub(super) struct CompiledService {
    pub(super) rules: ServiceRules,
    pub(super) guarded: BTreeMap<FrontendKey, SourceRangeFilter>,
    pub(super) health: Option<HealthCheck>,
    pub(super) unserved: NoLocalEndpointsCounts,
}

/// Compiles one Service with its EndpointSlices; `None` if this proxy has nothing to do for it.
pub(super) fn compile_all(
    service: &Service,
    slices: &[&EndpointSlice],
    config: &Config,
    node: &NodeBalancer,
) -> Option<CompiledService> {
    let spec = service.spec.as_ref()?;
    let addresses = cluster_ips(spec);
    if addresses.is_empty() || spec.type_.as_deref() == Some("ExternalName") {
        return None;
    }

    let mut out = CompiledService::default();
    let mut local = BTreeSet::new();
    let mut ready = BTreeSet::new();
    for port in spec.ports.iter().flatten() {
        let Some(protocol) = Protocol::parse(port.protocol.as_deref()) else {
            continue;
        };
        let on_node = node.addresses_for(service, protocol, port.port);
        for (family, cluster_ip) in &addresses {
            let endpoints = PortEndpoints::from_slices(port, *family, slices, config);
            local.extend(endpoints.local_addresses());
            ready.extend(endpoints.local_ready());
            let mut port = PortCompiler::new(service, spec, port, protocol, *family, config);
            port.ingress.extend(on_node.iter().filter(|address| Family::of(**address) == *family));
            port.compile(*cluster_ip, &endpoints, &mut out);
        }
    }

    out.rules.local_endpoints = local.into_iter().collect();
    out.health = HealthCheck::from_spec(spec, ready.len());
    Some(out)
}

/// Estimates the dataplane entries of a Service without compiling it; see [`Config::namespace_entries`].
pub(super) fn count_entries(service: &Service, slices: &[&EndpointSlice], config: &Config) -> usize {
    let Some(spec) = &service.spec else { return 0 };
    let families = cluster_ips(spec).len();
    if families == 0 {
        return 0;
    }

    // Of the addresses with `ipMode: Proxy`, a node serves only its own.
    let listed = load_balancer_ingress(service);
    let proxied = listed.iter().filter(|entry| entry.ip_mode.as_deref() == Some("Proxy")).count();
    let balancers = listed.len() - proxied + proxied.min(families);
    let external =
        if config.ignores_external_ips { 0 } else { spec.external_ips.as_ref().map_or(0, Vec::len) };
    let ports = spec.ports.as_deref().unwrap_or_default();
    let has_node_ports = ports.iter().any(|port| port.node_port.is_some());

    // Each IP family has one cluster IP, and its own frontend for a node port.
    let node_ports = if has_node_ports { families } else { 0 };
    let addresses = families + node_ports + balancers + external;

    // An address forwards only to the endpoints of its own IP family.
    let endpoints: usize = slices.iter().map(|slice| slice.endpoints.items().len().max(1)).sum();
    let entries_per_address = FRONTEND_ENTRIES + endpoints.div_ceil(families);
    let forwarding = addresses.saturating_mul(entries_per_address);

    // `loadBalancerSourceRanges` restricts only the load balancers' addresses.
    let entries_per_balancer = SOURCE_RANGE_ENTRIES * listed_source_ranges(service).len();
    let filtering = balancers.saturating_mul(entries_per_balancer);

    ports.len().saturating_mul(forwarding.saturating_add(filtering))
}

/// Returns a Service's cluster IPs, at most one per IP family. A headless Service has none.
fn cluster_ips(spec: &ServiceSpec) -> BTreeMap<Family, IpAddr> {
    let list = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
    let parsed = list.filter_map(|address| address.parse::<IpAddr>().ok());
    let mut addresses = BTreeMap::new();
    for address in parsed {
        addresses.entry(Family::of(address)).or_insert(address);
    }
    addresses
}

/// Compiles the rules of one Service port in one IP family.
struct PortCompiler<'a> {
    spec: &'a ServiceSpec,
    port: &'a ServicePort,
    protocol: Protocol,
    family: Family,
    name: Arc<str>,
    affinity: Option<u32>,
    masquerade: Masquerade,
    ingress: Vec<IpAddr>,
    external_ips: &'a [String],

    /// The source ranges allowed to use the load balancer IPs; empty allows all sources.
    source_ranges: Vec<IpNet>,
}

impl<'a> PortCompiler<'a> {
    fn new(
        service: &'a Service,
        spec: &'a ServiceSpec,
        port: &'a ServicePort,
        protocol: Protocol,
        family: Family,
        config: &Config,
    ) -> Self {
        let metadata = &service.metadata;
        let name = format!(
            "{}/{}:{}",
            metadata.namespace.as_deref().unwrap_or_default(),
            metadata.name.as_deref().unwrap_or_default(),
            port.name.as_deref().unwrap_or_default()
        );
        let ingress = ingress_ips(service, family);
        let external_ips = if config.ignores_external_ips { None } else { spec.external_ips.as_deref() };
        Self {
            spec,
            port,
            protocol,
            family,
            name: name.into(),
            affinity: affinity(spec),
            masquerade: if config.masquerade_all { Masquerade::Always } else { Masquerade::Outside },
            source_ranges: allowed_source_ranges(service, &ingress, family, config),
            ingress,
            external_ips: external_ips.unwrap_or_default(),
        }
    }

    fn compile(&self, cluster_ip: IpAddr, endpoints: &PortEndpoints, out: &mut CompiledService) {
        let internal_local = self.spec.internal_traffic_policy.as_deref() == Some("Local");
        let internal = if internal_local { endpoints.local_target() } else { endpoints.cluster_target() };
        if internal == FrontendAction::Drop {
            out.unserved.internal.increment(self.family);
        }
        let inside = self.frontend(internal, None, self.masquerade);
        self.add(Destination::Address(cluster_ip), self.port.port, inside, out);

        let outside = self.external_frontend(endpoints);
        for address in &self.ingress {
            self.add_load_balancer_ip(*address, &outside, out);
        }

        let external = self.external_ips.iter().filter_map(|address| address.parse().ok());
        let external: Vec<_> = external.filter(|address| Family::of(*address) == self.family).collect();
        for address in &external {
            self.add(Destination::Address(*address), self.port.port, outside.clone(), out);
        }

        let node_port = self.port.node_port.filter(|port| *port > 0);
        let accessible = node_port.is_some() || !self.ingress.is_empty() || !external.is_empty();
        if accessible && outside.local == Some(FrontendAction::Drop) {
            out.unserved.external.increment(self.family);
        }
        if let Some(node_port) = node_port {
            self.add(Destination::NodePort(self.family), node_port, outside, out);
        }
    }

    fn external_frontend(&self, endpoints: &PortEndpoints) -> Arc<Frontend> {
        if self.spec.external_traffic_policy.as_deref() == Some("Local") {
            self.frontend(endpoints.cluster_target(), Some(endpoints.local_target()), self.masquerade)
        } else {
            self.frontend(endpoints.cluster_target(), None, Masquerade::Always)
        }
    }

    fn frontend(
        &self,
        target: FrontendAction,
        local: Option<FrontendAction>,
        masquerade: Masquerade,
    ) -> Arc<Frontend> {
        Arc::new(Frontend { service: self.name.clone(), target, local, affinity: self.affinity, masquerade })
    }

    /// Adds the frontend for a load balancer IP, restricted to `loadBalancerSourceRanges` if any are set.
    fn add_load_balancer_ip(&self, address: IpAddr, frontend: &Arc<Frontend>, out: &mut CompiledService) {
        let destination = Destination::Address(address);
        if self.source_ranges.is_empty() {
            self.add(destination, self.port.port, frontend.clone(), out);
            return;
        }

        // The frontend itself drops everything, so that a dataplane that ignores the filter fails closed.
        let closed = self.frontend(FrontendAction::Drop, None, self.masquerade);
        self.add(destination, self.port.port, closed, out);
        if let Some(key) = self.key(destination, self.port.port) {
            out.guarded
                .entry(key)
                .or_insert_with(|| SourceRangeFilter::new(frontend.clone(), &self.source_ranges));
        }
    }

    fn add(&self, destination: Destination, port: i32, frontend: Arc<Frontend>, out: &mut CompiledService) {
        if let Some(key) = self.key(destination, port) {
            out.rules.frontends.entry(key).or_insert(frontend);
        }
    }

    fn key(&self, destination: Destination, port: i32) -> Option<FrontendKey> {
        // nftables keys node ports by the unspecified address, and would reject the whole transaction for a duplicate.
        if matches!(destination, Destination::Address(address) if address.is_unspecified()) {
            return None;
        }
        let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
        Some(FrontendKey { destination, protocol: self.protocol, port })
    }
}

fn affinity(spec: &ServiceSpec) -> Option<u32> {
    if spec.session_affinity.as_deref() != Some("ClientIP") {
        return None;
    }
    let config = spec.session_affinity_config.as_ref();
    let configured = config.and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    Some(configured.and_then(|seconds| u32::try_from(seconds).ok()).unwrap_or(DEFAULT_AFFINITY_SECONDS))
}

fn load_balancer_ingress(service: &Service) -> &[LoadBalancerIngress] {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    status.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default()
}

/// Returns the load balancer IPs that packets still carry as their destination on arrival, which excludes
/// `ipMode: Proxy`.
fn ingress_ips(service: &Service, family: Family) -> Vec<IpAddr> {
    load_balancer_ingress(service)
        .iter()
        .filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"))
        .filter_map(|ingress| ingress.ip.as_ref()?.parse().ok())
        .filter(|address| Family::of(*address) == family)
        .collect()
}

/// Returns the source ranges allowed to use the load balancer IPs; empty allows all sources.
fn allowed_source_ranges(
    service: &Service,
    ingress: &[IpAddr],
    family: Family,
    config: &Config,
) -> Vec<IpNet> {
    if load_balancer_ingress(service).is_empty() {
        return Vec::new();
    }

    let mut ranges: Vec<IpNet> = listed_source_ranges(service)
        .into_iter()
        .filter_map(|range| range.trim().parse().ok())
        .filter(|range: &IpNet| Family::of(range.addr()) == family)
        .collect();
    if ranges.iter().any(|range| range.prefix_len() == 0) {
        return Vec::new();
    }
    // A node that has the load balancer IP on an interface uses that IP as its source address when connecting
    // to it.
    if config.node_ips.iter().any(|ip| ranges.iter().any(|range| range.contains(ip))) {
        ranges.extend(ingress.iter().copied().map(IpNet::from));
    }
    ranges
}

/// Upstream leaves the annotation to the cloud's load balancer. The built-in one has no other part that sees packets.
fn listed_source_ranges(service: &Service) -> Vec<&str> {
    let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_source_ranges.as_ref());
    if let Some(ranges) = field.filter(|ranges| !ranges.is_empty()) {
        return ranges.iter().map(String::as_str).collect();
    }

    let annotation = service.metadata.annotations.as_ref().and_then(|all| all.get(SOURCE_RANGES_ANNOTATION));
    annotation.into_iter().flat_map(|list| list.split(',')).collect()
}
