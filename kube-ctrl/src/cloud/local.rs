//! A load balancer provider that needs no cloud: it assigns virtual IPs that the local kube-proxies serve.

use super::{CloudError, CloudProvider, LoadBalancers};
use crate::runner::Informer;
use async_trait::async_trait;
use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Service};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of addresses scanned for a free IP.
const MAX_SCANNED_IPS: usize = 1 << 16;

/// A load balancer provider that assigns each Service an IP from a CIDR.
///
/// Nothing is provisioned: the IP has `ipMode: VIP`, so every kube-proxy forwards its traffic to the Service's pods.
/// Packets must reach a node first. Those from a node do; other clients need a route to the CIDR. The Services
/// themselves record the assignments, so there is no state to lose.
#[derive(Debug)]
pub struct LocalBalancers {
    services: Informer<Service>,
    range: LoadBalancerIpPool,
    /// Assigned IPs by Service UID, kept because a Service's status may not show its IP yet.
    assigned: Mutex<HashMap<String, IpAddr>>,
}

/// The pool of load balancer IPs.
#[derive(Debug)]
enum LoadBalancerIpPool {
    Cidr(IpNet),
    /// An inclusive range, given by its first and last IP.
    Range(IpAddr, IpAddr),
}

impl LoadBalancerIpPool {
    fn contains(&self, address: &IpAddr) -> bool {
        match self {
            Self::Cidr(network) => network.contains(address),
            Self::Range(first, last) => (first..=last).contains(&address),
        }
    }

    fn hosts(&self) -> impl Iterator<Item = IpAddr> {
        let hosts: Option<IpAddrRange> = match *self {
            Self::Cidr(network) => Some(network.hosts()),
            Self::Range(IpAddr::V4(first), IpAddr::V4(last)) => Some(Ipv4AddrRange::new(first, last).into()),
            Self::Range(IpAddr::V6(first), IpAddr::V6(last)) => Some(Ipv6AddrRange::new(first, last).into()),
            Self::Range(..) => None,
        };
        hosts.into_iter().flatten()
    }
}

impl std::fmt::Display for LoadBalancerIpPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Cidr(network) => network.fmt(f),
            Self::Range(first, last) => write!(f, "{first}-{last}"),
        }
    }
}

/// Returns the IP of each load balancer ingress point of a Service, or `None` for a point without an IP.
fn ingress_entries(service: &Service) -> impl Iterator<Item = Option<IpAddr>> {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = status.into_iter().flat_map(|status| status.ingress.iter().flatten());
    ingress.map(|ingress| ingress.ip.as_ref()?.parse::<IpAddr>().ok())
}

/// Returns the load balancer IPs in a Service's status.
fn ingress_ips(service: &Service) -> impl Iterator<Item = IpAddr> {
    ingress_entries(service).flatten()
}

fn uid(service: &Service) -> String {
    service.metadata.uid.clone().unwrap_or_default()
}

impl LocalBalancers {
    /// Creates a provider that assigns IPs from `range` to the Services of this informer.
    pub fn new(services: Informer<Service>, range: IpNet) -> Self {
        Self { services, range: LoadBalancerIpPool::Cidr(range), assigned: Mutex::default() }
    }

    /// Creates a provider that assigns the IPs from `first` to `last`, which are of one IP family.
    pub fn between(services: Informer<Service>, first: IpAddr, last: IpAddr) -> Self {
        Self { services, range: LoadBalancerIpPool::Range(first, last), assigned: Mutex::default() }
    }

    /// Allocates the IP that the Service requests or already has, or else the first free IP.
    fn allocate(&self, service: &Service) -> Result<IpAddr, CloudError> {
        let family = if self.range.hosts().next().is_some_and(|ip| ip.is_ipv4()) { "IPv4" } else { "IPv6" };
        let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
        if families.is_some_and(|families| !families.iter().any(|known| known == family)) {
            return Err(CloudError::Failed(format!(
                "the addresses of {} are {family}, and the service is not",
                self.range
            )));
        }
        let (service_uid, all, mut assigned) = (uid(service), self.services.list(), self.assigned.lock());
        assigned.retain(|uid, _| {
            *uid == service_uid || all.iter().any(|known| known.metadata.uid.as_ref() == Some(uid))
        });
        let others = all.iter().filter(|other| uid(other) != service_uid);
        let taken: Vec<IpAddr> = others
            .flat_map(|other| ingress_ips(other))
            .chain(assigned.iter().filter(|(uid, _)| **uid != service_uid).map(|(_, address)| *address))
            .collect();
        let is_free = |address: &IpAddr| self.range.contains(address) && !taken.contains(address);
        let requested = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_ref());
        let address = match requested.filter(|requested| !requested.is_empty()) {
            Some(requested) => {
                let unavailable = || {
                    CloudError::Failed(format!(
                        "load balancer IP {requested} is in use or not in {}",
                        self.range
                    ))
                };
                requested.parse().ok().filter(is_free).ok_or_else(unavailable)?
            }
            None => {
                let previous = assigned.get(&service_uid).copied().into_iter().chain(ingress_ips(service));
                let free = previous.chain(self.range.hosts().take(MAX_SCANNED_IPS)).find(is_free);
                free.ok_or_else(|| CloudError::Failed(format!("no free load balancer IP in {}", self.range)))?
            }
        };
        assigned.insert(service_uid, address);
        Ok(address)
    }
}

impl CloudProvider for LocalBalancers {
    fn name(&self) -> &str {
        "local"
    }

    fn load_balancers(&self) -> Option<&dyn LoadBalancers> {
        Some(self)
    }
}

#[async_trait]
impl LoadBalancers for LocalBalancers {
    fn is_elsewhere(&self, service: &Service) -> bool {
        ingress_entries(service).any(|ip| ip.is_none_or(|address| !self.range.contains(&address)))
    }

    async fn ensure(&self, service: &Service, _: &[Arc<Node>]) -> Result<LoadBalancerStatus, CloudError> {
        let ip = Some(self.allocate(service)?.to_string());
        let ingress =
            LoadBalancerIngress { ip, ip_mode: Some("VIP".to_owned()), ..LoadBalancerIngress::default() };
        Ok(LoadBalancerStatus { ingress: Some(vec![ingress]) })
    }

    async fn remove(&self, service: &Service) -> Result<(), CloudError> {
        self.assigned.lock().remove(&uid(service));
        Ok(())
    }
}
