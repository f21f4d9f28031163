//! The ClusterIP and NodePort ranges, and the order in which their values are tried.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ipnet::IpNet;
use kube_api_http::config::Config;

use super::allocation::{ServiceIpOrPort, family};
use crate::catalog::view::MaterializedView;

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
    /// Search cursors for IPs and for ports. Each search resumes at the cursor, so that a released value is
    /// not reused at once and concurrent searches start at different values.
    cursors: [AtomicU64; 2],
}

impl ServiceIpPortRanges {
    pub(crate) fn new(config: &Config) -> Self {
        let cidrs = std::iter::once(config.service_cidr).chain(config.secondary_service_cidr);
        let cidrs = cidrs.map(|range| range.trunc()).collect();
        Self {
            cidrs,
            ports: config.node_ports.clone(),
            has_bitmap: false,
            ranges: OnceLock::new(),
            cursors: Default::default(),
        }
    }

    /// Returns the ClusterIP of the `kubernetes` Service.
    pub(crate) fn kubernetes_service_ip(&self) -> Option<IpAddr> {
        self.cidrs.first().map(|range| address_at(*range, 1))
    }

    pub(super) fn families(&self) -> Vec<&'static str> {
        self.cidrs.iter().map(|range| family(range.addr())).collect()
    }

    /// Returns all service CIDRs, the configured ones first.
    fn all_ranges(&self) -> Vec<IpNet> {
        let more = self.ranges.get().map(MaterializedView::get).unwrap_or_default();
        self.cidrs.iter().chain(more.iter().filter(|range| !self.cidrs.contains(range))).copied().collect()
    }

    /// Returns an error message if the IP or port is outside the allocatable ranges.
    pub(super) fn out_of_range_reason(&self, allocation: ServiceIpOrPort) -> Option<String> {
        let low = self.ports.start();
        let high = self.ports.end();
        match allocation {
            ServiceIpOrPort::Address(address)
                if self.all_ranges().iter().any(|range| is_allocatable(range, address)) =>
            {
                None
            }
            ServiceIpOrPort::Address(_) => {
                Some("the provided network does not match the current range".to_owned())
            }
            ServiceIpOrPort::Port(port)
                if port.try_into().is_ok_and(|port: u16| self.ports.contains(&port)) =>
            {
                None
            }
            ServiceIpOrPort::Port(_) => Some(format!(
                "provided port is not in the valid range. The range of valid ports is {low}-{high}"
            )),
        }
    }

    /// Iterates over all allocatable IPs of a family, one CIDR after another.
    pub(super) fn addresses(&self, ip_family: String) -> impl Iterator<Item = ServiceIpOrPort> + Send {
        let ranges = self.all_ranges().into_iter().filter(move |range| family(range.addr()) == ip_family);
        ranges.flat_map(|range| {
            let size = 1_u64 << (range.max_prefix_len() - range.prefix_len()).min(32);
            let offsets = allocation_order(size, (size / 16).clamp(16, 256), &self.cursors[0]);
            let all = offsets.map(move |offset| address_at(range, offset));
            all.filter(move |address| is_allocatable(&range, *address)).map(ServiceIpOrPort::Address)
        })
    }

    /// Iterates over all NodePorts in allocation order.
    pub(super) fn ports(&self) -> impl Iterator<Item = ServiceIpOrPort> + Send {
        let size = self.ports.len() as u64;
        let offsets = allocation_order(size, (size / 32).clamp(16, 128), &self.cursors[1]);
        offsets
            .filter_map(|offset| self.ports.clone().nth(offset.try_into().ok()?))
            .map(|port| ServiceIpOrPort::Port(port.into()))
    }
}

/// Yields each offset below `size` once. The first `lower` offsets come last, because that band is reserved
/// for static allocation.
fn allocation_order(size: u64, lower: u64, cursor: &AtomicU64) -> impl Iterator<Item = u64> + Send {
    let lower = lower.min(size / 2);
    let start = cursor.load(Ordering::Relaxed);
    let upper = (0..size - lower).map(move |step| lower + start.wrapping_add(step) % (size - lower));
    upper.inspect(|_| _ = cursor.fetch_add(1, Ordering::Relaxed)).chain(0..lower)
}

/// Whether an IP is allocatable in a CIDR. The network address and the IPv4 broadcast address are not.
fn is_allocatable(range: &IpNet, address: IpAddr) -> bool {
    range.contains(&address)
        && address != range.network()
        && (address.is_ipv6() || address != range.broadcast())
}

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
