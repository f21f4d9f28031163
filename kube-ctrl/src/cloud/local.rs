//! Load balancers without a cloud: addresses that the service proxies of this machine answer at.

use super::{CloudError, CloudProvider, LoadBalancers};
use crate::runner::Informer;
use async_trait::async_trait;
use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Service};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// How many addresses of a range are looked at for a free one.
const MOST: usize = 1 << 16;

/// A load balancer provider that assigns each Service an IP from a CIDR.
///
/// Nothing is provisioned: the IP has `ipMode: VIP`, so every kube-proxy forwards its traffic to the Service's pods.
/// Packets must reach a node first. Those from a node do; other clients need a route to the CIDR. The Services
/// themselves record the assignments, so there is no state to lose.
#[derive(Debug)]
pub struct LocalBalancers {
    services: Informer<Service>,
    range: Pool,
    /// Addresses that were given out, by the uid of their service: its status may not say so yet.
    given: Mutex<HashMap<String, IpAddr>>,
}

/// The addresses to assign.
#[derive(Debug)]
enum Pool {
    Network(IpNet),
    /// The first and the last.
    Span(IpAddr, IpAddr),
}

impl Pool {
    fn contains(&self, address: &IpAddr) -> bool {
        match self {
            Self::Network(network) => network.contains(address),
            Self::Span(first, last) => (first..=last).contains(&address),
        }
    }

    fn hosts(&self) -> impl Iterator<Item = IpAddr> {
        let hosts: Option<IpAddrRange> = match *self {
            Self::Network(network) => Some(network.hosts()),
            Self::Span(IpAddr::V4(first), IpAddr::V4(last)) => Some(Ipv4AddrRange::new(first, last).into()),
            Self::Span(IpAddr::V6(first), IpAddr::V6(last)) => Some(Ipv6AddrRange::new(first, last).into()),
            Self::Span(..) => None,
        };
        hosts.into_iter().flatten()
    }
}

impl std::fmt::Display for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Network(network) => network.fmt(f),
            Self::Span(first, last) => write!(f, "{first}-{last}"),
        }
    }
}

/// Where a service is reached; `None` for a place that has no address.
fn places(service: &Service) -> impl Iterator<Item = Option<IpAddr>> {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = status.into_iter().flat_map(|status| status.ingress.iter().flatten());
    ingress.map(|ingress| ingress.ip.as_ref()?.parse::<IpAddr>().ok())
}

/// The addresses at which a service is reached.
fn addresses(service: &Service) -> impl Iterator<Item = IpAddr> {
    places(service).flatten()
}

fn uid(service: &Service) -> String {
    service.metadata.uid.clone().unwrap_or_default()
}

impl LocalBalancers {
    /// Creates a provider that assigns IPs from `range` to the Services of this informer.
    pub fn new(services: Informer<Service>, range: IpNet) -> Self {
        Self { services, range: Pool::Network(range), given: Mutex::default() }
    }

    /// Creates a provider that assigns the IPs from `first` to `last`, which are of one IP family.
    pub fn between(services: Informer<Service>, first: IpAddr, last: IpAddr) -> Self {
        Self { services, range: Pool::Span(first, last), given: Mutex::default() }
    }

    /// The address that the service has or asks for, or else the first one that nobody has.
    fn choose(&self, service: &Service) -> Result<IpAddr, CloudError> {
        let family = if self.range.hosts().next().is_some_and(|ip| ip.is_ipv4()) { "IPv4" } else { "IPv6" };
        let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
        if families.is_some_and(|families| !families.iter().any(|known| known == family)) {
            return Err(CloudError::Failed(format!(
                "the addresses of {} are {family}, and the service is not",
                self.range
            )));
        }
        let (own, all, mut given) = (uid(service), self.services.list(), self.given.lock());
        given
            .retain(|uid, _| *uid == own || all.iter().any(|known| known.metadata.uid.as_ref() == Some(uid)));
        let others = all.iter().filter(|other| uid(other) != own);
        let taken: Vec<IpAddr> = others
            .flat_map(|other| addresses(other))
            .chain(given.iter().filter(|(uid, _)| **uid != own).map(|(_, address)| *address))
            .collect();
        let is_free = |address: &IpAddr| self.range.contains(address) && !taken.contains(address);
        let asked = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_ref());
        let address = match asked.filter(|asked| !asked.is_empty()) {
            Some(asked) => {
                let wrong = || {
                    CloudError::Failed(format!("load balancer IP {asked} is in use or not in {}", self.range))
                };
                asked.parse().ok().filter(is_free).ok_or_else(wrong)?
            }
            None => {
                let had = given.get(&own).copied().into_iter().chain(addresses(service));
                let free = had.chain(self.range.hosts().take(MOST)).find(is_free);
                free.ok_or_else(|| CloudError::Failed(format!("no free load balancer IP in {}", self.range)))?
            }
        };
        given.insert(own, address);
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
        places(service).any(|place| place.is_none_or(|address| !self.range.contains(&address)))
    }

    async fn ensure(&self, service: &Service, _: &[Arc<Node>]) -> Result<LoadBalancerStatus, CloudError> {
        let ip = Some(self.choose(service)?.to_string());
        let ingress =
            LoadBalancerIngress { ip, ip_mode: Some("VIP".to_owned()), ..LoadBalancerIngress::default() };
        Ok(LoadBalancerStatus { ingress: Some(vec![ingress]) })
    }

    async fn remove(&self, service: &Service) -> Result<(), CloudError> {
        self.given.lock().remove(&uid(service));
        Ok(())
    }
}
