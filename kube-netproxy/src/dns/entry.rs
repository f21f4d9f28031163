//! The per-Service data from which DNS records are built.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube_ctrl_informer::Field;
use serde::{Deserialize, Serialize};

/// The data behind one Service's DNS records: its type, endpoint hostnames and ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServiceDnsEntry {
    pub(super) kind: ServiceDnsTarget,
    /// Addresses of ready endpoints, keyed by their hostname label under the Service's name.
    pub(super) hosts: BTreeMap<String, Vec<IpAddr>>,
    /// Ports for SRV records. For a headless Service these are the endpoints' ports.
    pub(super) ports: Vec<SrvPort>,
    /// The endpoints' port numbers, for a Service with a cluster IP.
    #[serde(default)]
    pub(super) target_ports: BTreeSet<u16>,
    /// Whether the endpoints are pods.
    pub(super) has_selector: bool,
}

/// The target that a Service's DNS name resolves to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ServiceDnsTarget {
    /// Resolves to the Service's cluster IPs.
    ClusterIps(Vec<IpAddr>),
    /// A headless Service, which resolves to its endpoint addresses.
    Headless,
    /// An `ExternalName` Service, which resolves to a CNAME.
    ExternalName(String),
}

/// A Service or endpoint port, published as an SRV record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct SrvPort {
    /// The port name, in lower case.
    pub(super) name: String,
    /// The protocol, in lower case: `tcp`, `udp` or `sctp`.
    pub(super) protocol: String,
    pub(super) number: u16,
    /// The endpoint's hostname for a headless Service; `None` if the SRV target is the Service itself.
    pub(super) host: Option<String>,
}

/// The data of one SRV record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SrvTarget<'e> {
    /// An endpoint's hostname; `None` for the Service itself.
    pub(super) host: Option<&'e str>,
    pub(super) port: u16,
}

impl SrvPort {
    pub(super) fn target(&self) -> SrvTarget<'_> {
        SrvTarget { host: self.host.as_deref(), port: self.number }
    }
}

/// The name that a reverse lookup returns for an address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PtrTarget {
    /// The name, relative to the cluster domain.
    pub(super) name: String,
    /// Whether the name is returned only if the address has no other. A pod behind a cluster IP has such a name,
    /// which must not compete with its stable name in a headless Service.
    pub(super) is_fallback: bool,
}

impl ServiceDnsEntry {
    pub(super) fn new<'a>(
        service: &Service,
        slices: impl Iterator<Item = &'a EndpointSlice>,
    ) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        if spec.type_.as_deref() == Some("ExternalName") {
            let target = spec.external_name.clone().filter(|name| !name.is_empty())?;
            return Some(Self {
                kind: ServiceDnsTarget::ExternalName(target),
                hosts: BTreeMap::new(),
                ports: vec![],
                target_ports: BTreeSet::new(),
                has_selector: false,
            });
        }

        let listed = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
        let mut addresses: Vec<IpAddr> = listed.filter_map(|address| address.parse().ok()).collect();
        addresses.sort();
        addresses.dedup();
        let headless = spec.cluster_ip.as_deref() == Some("None");
        if addresses.is_empty() && !headless {
            return None;
        }

        let mut entry = Self {
            kind: if headless { ServiceDnsTarget::Headless } else { ServiceDnsTarget::ClusterIps(addresses) },
            hosts: BTreeMap::new(),
            ports: vec![],
            target_ports: BTreeSet::new(),
            has_selector: spec.selector.as_ref().is_some_and(|selector| !selector.is_empty()),
        };
        for slice in slices {
            entry.add_slice(slice, headless);
        }

        if !headless {
            let service_ports = spec.ports.iter().flatten();
            entry.ports = service_ports
                .filter_map(|port| srv_port(port.name.as_ref(), port.protocol.as_ref(), port.port, None))
                .collect();
        }
        entry.ports.sort();
        entry.ports.dedup();
        Some(entry)
    }

    /// Estimates the records for a Service's ports and endpoints, without building them.
    pub(super) fn count_records<'a>(
        service: &Service,
        slices: impl Iterator<Item = &'a EndpointSlice>,
    ) -> usize {
        let Some(spec) = &service.spec else { return 0 };
        let is_headless = spec.cluster_ip.as_deref() == Some("None");

        let mut count = spec.ports.as_ref().map_or(0, Vec::len);
        for slice in slices {
            let addresses: usize =
                slice.endpoints.items().iter().map(|endpoint| endpoint.addresses.len()).sum();
            let ports = if is_headless { slice.ports.as_ref().map_or(0, Vec::len) } else { 0 };
            count = count.saturating_add(addresses.saturating_mul(1 + ports));
        }
        count
    }

    /// Returns the entry of a Service that is too large, without ports and endpoints.
    pub(super) fn reduced(service: &Service) -> Option<Self> {
        let entry = Self::new(service, std::iter::empty())?;
        Some(Self { ports: Vec::new(), ..entry })
    }

    fn add_slice(&mut self, slice: &EndpointSlice, headless: bool) {
        if !headless {
            let numbers = slice.ports.iter().flatten().filter_map(|port| u16::try_from(port.port?).ok());
            self.target_ports.extend(numbers);
        }

        for endpoint in slice.endpoints.items().iter().filter(|endpoint| is_ready(endpoint)) {
            for address in endpoint.addresses.iter().filter_map(|address| address.parse::<IpAddr>().ok()) {
                let host = host_name(endpoint, address);
                let addresses = self.hosts.entry(host.clone()).or_default();
                if !addresses.contains(&address) {
                    addresses.push(address);
                }
                if headless {
                    let ports = slice.ports.iter().flatten();
                    self.ports.extend(ports.filter_map(|port| {
                        srv_port(port.name.as_ref(), port.protocol.as_ref(), port.port?, Some(host.clone()))
                    }));
                }
            }
        }
    }

    /// Returns the addresses of the Service and its endpoints, each with its name.
    pub(super) fn ptr_targets(&self, namespace: &str, service: &str) -> Vec<(IpAddr, PtrTarget)> {
        let is_headless = self.kind == ServiceDnsTarget::Headless;
        let name = format!("{service}.{namespace}.svc");
        let mut targets = Vec::new();

        // The endpoints behind a cluster IP get reverse names only if they are pods.
        if is_headless || self.has_selector {
            for (host, addresses) in &self.hosts {
                let target = PtrTarget { name: format!("{host}.{name}"), is_fallback: !is_headless };
                targets.extend(addresses.iter().map(|address| (*address, target.clone())));
            }
        }
        if let ServiceDnsTarget::ClusterIps(addresses) = &self.kind {
            let target = PtrTarget { name, is_fallback: false };
            targets.extend(addresses.iter().map(|address| (*address, target.clone())));
        }
        targets
    }

    /// Returns the ports of the endpoint with this hostname.
    pub(super) fn ports_of<'e>(&'e self, host: &'e str) -> impl Iterator<Item = SrvTarget<'e>> {
        let own = self.ports.iter().filter(move |port| port.host.as_deref() == Some(host));
        own.map(|port| port.number)
            .chain(self.target_ports.iter().copied())
            .map(move |port| SrvTarget { host: Some(host), port })
    }

    /// Returns the addresses of an endpoint, or else of the Service.
    pub(super) fn addresses_of(&self, host: Option<&str>) -> Vec<IpAddr> {
        match host {
            Some(host) => self.hosts.get(host).cloned().unwrap_or_default(),
            None => self.addresses(),
        }
    }

    /// Returns the addresses that the Service's own name resolves to.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        match &self.kind {
            ServiceDnsTarget::ClusterIps(addresses) => addresses.clone(),
            ServiceDnsTarget::Headless => self.hosts.values().flatten().copied().collect(),
            ServiceDnsTarget::ExternalName(_) => vec![],
        }
    }
}

fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true)
}

/// Returns the endpoint's hostname or, if it has none, its IP address written with dashes.
fn host_name(endpoint: &Endpoint, address: IpAddr) -> String {
    match endpoint.hostname.as_deref() {
        Some(name) if !name.is_empty() => name.to_lowercase(),
        _ => address.to_string().replace(['.', ':'], "-"),
    }
}

fn srv_port(
    name: Option<&String>,
    protocol: Option<&String>,
    number: i32,
    host: Option<String>,
) -> Option<SrvPort> {
    Some(SrvPort {
        name: name.map(|name| name.to_lowercase()).unwrap_or_default(),
        protocol: protocol.map_or_else(|| "tcp".into(), |protocol| protocol.to_lowercase()),
        number: u16::try_from(number).ok()?,
        host,
    })
}
