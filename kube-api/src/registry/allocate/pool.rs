//! The ClusterIP and NodePort ranges, and the order in which their values are tried.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ipnet::IpNet;
use kube_api_http::config::Config;

use super::allocation::{ServiceIpOrPort, UnavailableError, family};
use crate::catalog::view::MaterializedView;

/// Addresses are allocated dynamically from the first 2^32 of a CIDR at most.
const MAX_HOST_BITS: u8 = 32;

/// The ClusterIPs and NodePorts available for allocation.
#[derive(Debug)]
pub(crate) struct ServiceIpPortRanges {
    /// The configured service CIDRs, primary IP family first.
    pub(crate) cidrs: Vec<IpNet>,
    pub(super) ports: RangeInclusive<u16>,
    /// Whether NodePorts are recorded in upstream's allocation bitmap.
    pub(crate) has_bitmap: bool,
    /// The CIDRs from `ServiceCIDR` objects.
    pub(super) ranges: OnceLock<MaterializedView<Vec<IpNet>>>,
    /// The position at which the next search for an IP starts. It advances with each candidate, so that a
    /// released value is not reused at once and concurrent searches start at different values.
    address_cursor: AtomicU64,
    /// The position at which the next search for a port starts.
    port_cursor: AtomicU64,
}

impl ServiceIpPortRanges {
    pub(crate) fn new(config: &Config) -> Self {
        let mut cidrs = vec![config.service_cidr.trunc()];
        if let Some(secondary) = config.secondary_service_cidr {
            cidrs.push(secondary.trunc());
        }

        Self {
            cidrs,
            ports: config.node_ports.clone(),
            has_bitmap: false,
            ranges: OnceLock::new(),
            address_cursor: AtomicU64::new(0),
            port_cursor: AtomicU64::new(0),
        }
    }

    /// Returns the ClusterIP of the `kubernetes` Service.
    pub(crate) fn kubernetes_service_ip(&self) -> Option<IpAddr> {
        self.cidrs.first().map(|range| address_at(*range, 1))
    }

    /// Returns the cluster's IP families, primary first.
    pub(super) fn families(&self) -> Vec<&'static str> {
        self.cidrs.iter().map(|range| family(range.addr())).collect()
    }

    /// Returns all service CIDRs, the configured ones first.
    fn all_ranges(&self) -> Vec<IpNet> {
        let from_objects = self.ranges.get().map_or_default(MaterializedView::get);
        let additional = from_objects.iter().filter(|range| !self.cidrs.contains(range));
        self.cidrs.iter().chain(additional).copied().collect()
    }

    /// Checks that an IP or port is inside the allocatable ranges.
    pub(super) fn check_in_range(&self, allocation: ServiceIpOrPort) -> Result<(), UnavailableError> {
        match allocation {
            ServiceIpOrPort::Address(address) => {
                if self.all_ranges().iter().any(|range| is_allocatable(range, address)) {
                    return Ok(());
                }
                Err(UnavailableError::AddressOutOfRange)
            }
            ServiceIpOrPort::Port(port) => {
                if u16::try_from(port).is_ok_and(|port| self.ports.contains(&port)) {
                    return Ok(());
                }
                Err(UnavailableError::PortOutOfRange { low: *self.ports.start(), high: *self.ports.end() })
            }
        }
    }

    /// Iterates over all allocatable IPs of a family, one CIDR after another.
    pub(super) fn addresses(&self, ip_family: String) -> impl Iterator<Item = ServiceIpOrPort> + Send {
        let ranges = self.all_ranges().into_iter().filter(move |range| family(range.addr()) == ip_family);
        ranges.flat_map(|range| self.addresses_in(range))
    }

    fn addresses_in(&self, range: IpNet) -> impl Iterator<Item = ServiceIpOrPort> + Send {
        let host_bits = (range.max_prefix_len() - range.prefix_len()).min(MAX_HOST_BITS);
        let size = 1_u64 << host_bits;

        allocation_order(size, static_address_band(size), &self.address_cursor)
            .map(move |offset| address_at(range, offset))
            .filter(move |address| is_allocatable(&range, *address))
            .map(ServiceIpOrPort::Address)
    }

    /// Iterates over all NodePorts in allocation order.
    pub(super) fn ports(&self) -> impl Iterator<Item = ServiceIpOrPort> + Send {
        let size = self.ports.len() as u64;
        allocation_order(size, static_port_band(size), &self.port_cursor)
            .filter_map(|offset| self.ports.clone().nth(offset.try_into().ok()?))
            .map(|port| ServiceIpOrPort::Port(port.into()))
    }
}

/// Returns how many IPs at the start of a CIDR are reserved for static allocation, by upstream's formula.
fn static_address_band(size: u64) -> u64 {
    (size / 16).clamp(16, 256)
}

/// Returns how many of the first NodePorts are reserved for static allocation, by upstream's formula.
fn static_port_band(size: u64) -> u64 {
    (size / 32).clamp(16, 128)
}

/// Yields each offset below `size` once. The first `static_band` offsets come last, because they are reserved
/// for static allocation.
fn allocation_order(size: u64, static_band: u64, cursor: &AtomicU64) -> impl Iterator<Item = u64> + Send {
    let static_band = static_band.min(size / 2);
    let dynamic_band = size - static_band;

    let start = cursor.load(Ordering::Relaxed);
    let dynamic_offsets = (0..dynamic_band).map(move |step| {
        // The iterator is lazy, so the cursor passes only the candidates that the caller has taken.
        cursor.fetch_add(1, Ordering::Relaxed);
        static_band + start.wrapping_add(step) % dynamic_band
    });
    dynamic_offsets.chain(0..static_band)
}

/// Whether an IP is allocatable in a CIDR. The network address and the IPv4 broadcast address are not.
fn is_allocatable(range: &IpNet, address: IpAddr) -> bool {
    range.contains(&address)
        && address != range.network()
        && (address.is_ipv6() || address != range.broadcast())
}

/// Returns the address at an offset from the start of a CIDR. [`MAX_HOST_BITS`] keeps offsets within a `u32`.
fn address_at(range: IpNet, offset: u64) -> IpAddr {
    match range.network() {
        IpAddr::V4(first) => IpAddr::V4((first.to_bits() | u32::try_from(offset).unwrap_or(0)).into()),
        IpAddr::V6(first) => IpAddr::V6((first.to_bits() | u128::from(offset)).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_ip_pool_yields_static_band_last() {
        let pool = ServiceIpPortRanges::new(&Config {
            service_cidr: "10.0.0.0/29".parse().unwrap(),
            ..Config::default()
        });
        let all = || pool.addresses("IPv4".into()).map(ServiceIpOrPort::name);
        assert_eq!(all().next().unwrap(), "10.0.0.4");
        assert_eq!(all().collect::<Vec<_>>(), [5, 6, 4, 1, 2, 3].map(|last| format!("10.0.0.{last}")));
        assert_eq!(pool.addresses("IPv6".into()).count(), 0);
    }
}
