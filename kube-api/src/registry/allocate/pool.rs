//! Which addresses and ports there are, and in which order they are tried.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ipnet::IpNet;
use kube_api_storage::config::Config;

use super::share::{Share, family};
use crate::catalog::view::View;

/// See the module.
#[derive(Debug)]
pub(crate) struct Pool {
    /// The ranges of the settings, that of the cluster's first family first.
    pub(crate) cidrs: Vec<IpNet>,
    pub(super) ports: RangeInclusive<u16>,
    /// Whether ports are recorded in a stock cluster's bitmap.
    pub(crate) has_bitmap: bool,
    /// The ranges that objects say there are.
    pub(super) ranges: OnceLock<View<Vec<IpNet>>>,
    /// How many have been tried, of addresses and of ports. A search goes on from there, so that what was just given back rests, and
    /// searches at the same time begin apart.
    tried: [AtomicU64; 2],
}

impl Pool {
    pub(crate) fn new(config: &Config) -> Self {
        let cidrs = std::iter::once(config.service_cidr).chain(config.secondary_service_cidr);
        let cidrs = cidrs.map(|range| range.trunc()).collect();
        Self {
            cidrs,
            ports: config.node_ports.clone(),
            has_bitmap: false,
            ranges: OnceLock::new(),
            tried: Default::default(),
        }
    }

    /// The address of the Service `kubernetes`.
    pub(crate) fn first(&self) -> Option<IpAddr> {
        self.cidrs.first().map(|range| address_at(*range, 1))
    }

    pub(super) fn families(&self) -> Vec<&'static str> {
        self.cidrs.iter().map(|range| family(range.addr())).collect()
    }

    /// All ranges, those of the settings first.
    fn all_ranges(&self) -> Vec<IpNet> {
        let more = self.ranges.get().map(View::get).unwrap_or_default();
        self.cidrs.iter().chain(more.iter().filter(|range| !self.cidrs.contains(range))).copied().collect()
    }

    /// Why nobody can have this, if that is so.
    pub(super) fn lacks(&self, share: Share) -> Option<String> {
        let (low, high) = (self.ports.start(), self.ports.end());
        match share {
            Share::Address(address) if self.all_ranges().iter().any(|range| holds(range, address)) => None,
            Share::Address(_) => Some("the provided network does not match the current range".to_owned()),
            Share::Port(port) if port.try_into().is_ok_and(|port: u16| self.ports.contains(&port)) => None,
            Share::Port(_) => Some(format!(
                "provided port is not in the valid range. The range of valid ports is {low}-{high}"
            )),
        }
    }

    /// Every address of a family, range by range.
    pub(super) fn addresses(&self, of: String) -> impl Iterator<Item = Share> + Send {
        let ranges = self.all_ranges().into_iter().filter(move |range| family(range.addr()) == of);
        ranges.flat_map(|range| {
            let size = 1_u64 << (range.max_prefix_len() - range.prefix_len()).min(32);
            let offsets = order(size, (size / 16).clamp(16, 256), &self.tried[0]);
            let all = offsets.map(move |offset| address_at(range, offset));
            all.filter(move |address| holds(&range, *address)).map(Share::Address)
        })
    }

    /// Every port.
    pub(super) fn ports(&self) -> impl Iterator<Item = Share> + Send {
        let size = self.ports.len() as u64;
        let offsets = order(size, (size / 32).clamp(16, 128), &self.tried[1]);
        offsets
            .filter_map(|offset| self.ports.clone().nth(offset.try_into().ok()?))
            .map(|port| Share::Port(port.into()))
    }
}

/// Each number below `size` once. The `lower` ones come last: they are left to those who choose for themselves.
fn order(size: u64, lower: u64, tried: &AtomicU64) -> impl Iterator<Item = u64> + Send {
    let (lower, start) = (lower.min(size / 2), tried.load(Ordering::Relaxed));
    let upper = (0..size - lower).map(move |step| lower + start.wrapping_add(step) % (size - lower));
    upper.inspect(|_| _ = tried.fetch_add(1, Ordering::Relaxed)).chain(0..lower)
}

/// The first address of a range is nobody's, and neither is the one that IPv4 broadcasts to.
fn holds(range: &IpNet, address: IpAddr) -> bool {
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
    fn every_address_is_tried_once_and_the_lower_ones_last() {
        let pool = Pool::new(&Config { service_cidr: "10.0.0.0/29".parse().unwrap(), ..Config::default() });
        let all = || pool.addresses("IPv4".into()).map(Share::name);
        assert_eq!(all().next().unwrap(), "10.0.0.4");
        assert_eq!(all().collect::<Vec<_>>(), [5, 6, 4, 1, 2, 3].map(|last| format!("10.0.0.{last}")));
        assert_eq!(pool.addresses("IPv6".into()).count(), 0);
    }
}
