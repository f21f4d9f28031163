//! A load balancer provider that needs no cloud: it assigns virtual IPs that the local kube-proxies serve.

mod assignments;
pub(super) mod restrictions;
pub(super) mod sharing;
#[cfg(test)]
mod tests;

use super::{CloudError, CloudProvider, LoadBalancers};
use crate::runner::Informer;
use assignments::{Assignment, Assignments};
use async_trait::async_trait;
use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Service};
use parking_lot::Mutex;
use restrictions::unenforced_restriction;
use sharing::{AddressUse, IpRequestError, SharingConflict, requested_ip, sharing_key};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of addresses scanned for a free IP.
const MAX_SCANNED_IPS: usize = 1 << 16;
/// The name of the index of Services by the load balancer IPs in their status.
const BY_INGRESS_IP: &str = "load balancer IP";
/// The name of the index of Services by UID.
const BY_UID: &str = "uid";
/// The name of the index of Services by their sharing key.
const BY_SHARING_KEY: &str = "sharing key";

/// A load balancer provider that assigns each Service an IP from a CIDR.
///
/// Nothing is provisioned: the IP has `ipMode: VIP`, so every kube-proxy forwards its traffic to the Service's pods.
/// Packets must reach a node first. Those from a node do; other clients need a route to the CIDR. The Services
/// themselves record the assignments, so there is no state to lose.
///
/// A Service requests an IP with `spec.loadBalancerIP` or MetalLB's annotation `metallb.io/loadBalancerIPs`. Services
/// with the same `metallb.io/allow-shared-ip` share an IP if their ports differ, and they either all have
/// `externalTrafficPolicy: Cluster` or select the same pods. The older prefix `metallb.universe.tf` works too.
///
/// A Service gets no IP while it has a cloud's annotation for an internal load balancer or a firewall.
#[derive(Debug)]
pub struct LocalBalancers {
    services: Informer<Service>,
    range: LoadBalancerIpPool,
    /// The IPs assigned to the cached Services, kept because a Service's status may not show its IP yet.
    assigned: Arc<Mutex<Assignments>>,
}

/// A Service cannot get an IP. The text is the message of its Event.
#[derive(Debug, thiserror::Error)]
enum AllocationError<'a> {
    #[error("the addresses of {range} are {family}, and the service is not")]
    WrongFamily { range: &'a LoadBalancerIpPool, family: &'static str },
    #[error(transparent)]
    InvalidRequest(IpRequestError),
    #[error("load balancer IP {requested} is not in {range}")]
    OutOfRange { requested: &'a str, range: &'a LoadBalancerIpPool },
    #[error("load balancer IP {requested} is in use: {conflict}")]
    InUse { requested: &'a str, conflict: SharingConflict },
    #[error("no free load balancer IP in {range}")]
    Exhausted { range: &'a LoadBalancerIpPool },
}

/// Looks up the other Services that use an IP.
struct AddressUsers<'a> {
    services: &'a Informer<Service>,
    assigned: &'a Assignments,
    /// The UID of the Service that needs an IP.
    own_uid: &'a str,
}

impl AddressUsers<'_> {
    /// Returns the reason that `address` cannot be used in this way, if any.
    fn conflict(&self, address: &IpAddr, desired: &AddressUse) -> Option<SharingConflict> {
        for holder in self.assigned.holders(address) {
            if holder != self.own_uid
                && let Some(assignment) = self.assigned.get(holder)
                && let Some(reason) = desired.conflict_with(&assignment.granted)
            {
                return Some(reason);
            }
        }

        // After a restart, only the Services' statuses show who has an address.
        for service in self.services.by_index(BY_INGRESS_IP, &address.to_string()) {
            if uid(&service) == self.own_uid {
                continue;
            }
            let conflict = match self.assigned.get(uid(&service)) {
                Some(assignment) => desired.conflict_with(&assignment.granted),
                None => desired.conflict_with(&AddressUse::of(&service)),
            };
            if conflict.is_some() {
                return conflict;
            }
        }
        None
    }

    /// Returns the IPs of the Services that have the same sharing key as this one, in ascending order.
    fn shared_with(&self, service: &Service) -> BTreeSet<IpAddr> {
        let mut addresses = BTreeSet::new();
        let Some(key) = sharing_key(service) else { return addresses };

        for other in self.services.by_index(BY_SHARING_KEY, &key) {
            addresses.extend(ingress_ips(&other));
            if let Some(assignment) = self.assigned.get(uid(&other)) {
                addresses.insert(assignment.address);
            }
        }
        addresses
    }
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

fn uid(service: &Service) -> &str {
    service.metadata.uid.as_deref().unwrap_or_default()
}

impl LocalBalancers {
    /// Creates a provider that assigns IPs from `range` to the Services of this informer.
    pub fn new(services: Informer<Service>, range: IpNet) -> Self {
        Self::with_pool(services, LoadBalancerIpPool::Cidr(range))
    }

    /// Creates a provider that assigns the IPs from `first` to `last`, which are of one IP family.
    pub fn between(services: Informer<Service>, first: IpAddr, last: IpAddr) -> Self {
        Self::with_pool(services, LoadBalancerIpPool::Range(first, last))
    }

    fn with_pool(services: Informer<Service>, range: LoadBalancerIpPool) -> Self {
        services.index(BY_INGRESS_IP, |service| ingress_ips(service).map(|ip| ip.to_string()).collect());
        services.index(BY_UID, |service| vec![uid(service).to_owned()]);
        services.index(BY_SHARING_KEY, |service| sharing_key(service).into_iter().collect());

        let assigned = Arc::<Mutex<Assignments>>::default();
        let released = assigned.clone();
        // A Service whose finalizer was removed by hand is deleted without a call to `remove`.
        services.on_change(move |change| {
            let Some(old) = &change.old else { return };
            if change.new.as_deref().map(uid) != Some(uid(old)) {
                released.lock().remove(uid(old));
            }
        });
        Self { services, range, assigned }
    }

    fn allocate(&self, service: &Service) -> Result<IpAddr, CloudError> {
        if let Some(key) = unenforced_restriction(service) {
            return Err(CloudError::Revoked(format!(
                "the annotation {key} restricts access and cannot be enforced: replace it by spec.loadBalancerSourceRanges"
            )));
        }

        let own_uid = uid(service);
        let mut assigned = self.assigned.lock();
        let users = AddressUsers { services: &self.services, assigned: &assigned, own_uid };
        let previous = assigned.get(own_uid).map(|assignment| assignment.address);
        let desired = AddressUse::of(service);
        let current = previous.into_iter().chain(ingress_ips(service));

        let reason = match self.choose(service, current, &desired, &users) {
            Ok(address) => {
                // Nothing would release the IP of a Service that has already left the cache.
                if self.services.count_by_index(BY_UID, own_uid) > 0 {
                    assigned.insert(own_uid, Assignment { address, granted: desired });
                }
                return Ok(address);
            }
            Err(reason) => reason,
        };

        // kube-proxy serves whatever address the status has, so a Service could take another one's port.
        let has_contested_ip =
            ingress_ips(service).any(|address| users.conflict(&address, &desired).is_some());
        if has_contested_ip {
            return Err(CloudError::Revoked(reason.to_string()));
        }

        // An IP that is still in the status is still served, and so stays assigned. Otherwise it is free again.
        let has_published_ip = ingress_ips(service).next().is_some();
        if !has_published_ip {
            assigned.remove(own_uid);
        }
        Err(CloudError::Failed(reason.to_string()))
    }

    /// Chooses the IP that the Service requests, or else one that it has, one that it can share, or the first free one.
    fn choose<'a>(
        &'a self,
        service: &'a Service,
        current: impl Iterator<Item = IpAddr>,
        desired: &AddressUse,
        users: &AddressUsers<'_>,
    ) -> Result<IpAddr, AllocationError<'a>> {
        let range = &self.range;
        let family = if range.hosts().next().is_some_and(|ip| ip.is_ipv4()) { "IPv4" } else { "IPv6" };
        let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
        if families.is_some_and(|families| !families.iter().any(|known| known == family)) {
            return Err(AllocationError::WrongFamily { range, family });
        }

        if let Some(requested) = requested_ip(service).map_err(AllocationError::InvalidRequest)? {
            let address = match requested.parse::<IpAddr>() {
                Ok(address) if range.contains(&address) => address,
                _ => return Err(AllocationError::OutOfRange { requested, range }),
            };
            if let Some(conflict) = users.conflict(&address, desired) {
                return Err(AllocationError::InUse { requested, conflict });
            }
            return Ok(address);
        }

        let unassigned =
            range.hosts().take(MAX_SCANNED_IPS).filter(|ip| users.assigned.holders(ip).next().is_none());
        for address in current.chain(users.shared_with(service)).chain(unassigned) {
            if range.contains(&address) && users.conflict(&address, desired).is_none() {
                return Ok(address);
            }
        }
        Err(AllocationError::Exhausted { range })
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
    fn is_implemented_elsewhere(&self, service: &Service) -> bool {
        // This provider assigns only IPs from its pool, so a hostname or any other IP is another provider's.
        ingress_entries(service).any(|ip| ip.is_none_or(|address| !self.range.contains(&address)))
    }

    async fn ensure(&self, service: &Service, _: &[Arc<Node>]) -> Result<LoadBalancerStatus, CloudError> {
        let ip = Some(self.allocate(service)?.to_string());
        let ingress =
            LoadBalancerIngress { ip, ip_mode: Some("VIP".to_owned()), ..LoadBalancerIngress::default() };
        Ok(LoadBalancerStatus { ingress: Some(vec![ingress]) })
    }

    async fn remove(&self, service: &Service) -> Result<(), CloudError> {
        self.assigned.lock().remove(uid(service));
        Ok(())
    }
}
