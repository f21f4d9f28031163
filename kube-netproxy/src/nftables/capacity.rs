//! Preallocates large nftables maps.
//!
//! A map without a declared size is resized in the background, more slowly than a transaction fills it, which
//! takes two thirds of the kernel's time for 250,000 endpoints. A map with a declared size never grows: when
//! it is full the kernel rejects the transaction, and the table is rebuilt.

use super::diff::ServiceTableChange;
use super::layout::map;

/// Minimum number of frontends (Service addresses and ports) for which the nftables maps get a fixed size.
const MIN_FRONTENDS: usize = 4096;
/// Headroom: the factor by which the cluster can grow before the maps are full.
const GROWTH_FACTOR: usize = 4;

/// The capacity of the maps that grow with the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct MapCapacity {
    frontends: usize,
    endpoints: usize,
}

impl MapCapacity {
    /// Computes the map sizes for a new table with the given contents. Returns `None` if the table has too
    /// few Service addresses and ports to need fixed sizes.
    pub(super) fn for_changes(changes: &[ServiceTableChange]) -> Option<Self> {
        let mut frontends = 0;
        let mut endpoints = 0;
        for change in changes {
            let ServiceTableChange::Frontend(_, Some(desired)) = change else { continue };
            let targets = std::iter::once(&desired.frontend.target).chain(&desired.frontend.local);
            frontends += 1;
            endpoints += targets.map(|target| target.backends().len().max(1)).sum::<usize>();
        }
        (frontends >= MIN_FRONTENDS)
            .then_some(Self { frontends: frontends * GROWTH_FACTOR, endpoints: endpoints * GROWTH_FACTOR })
    }

    pub(super) fn size_of_map(self, map: &str) -> Option<u32> {
        match map {
            map::SERVICES | map::ADDRESSES => self.frontends.try_into().ok(),
            map::ENDPOINTS => self.endpoints.try_into().ok(),
            _ => None,
        }
    }
}
