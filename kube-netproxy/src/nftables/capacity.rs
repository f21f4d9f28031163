//! Preallocates large nftables maps.
//!
//! A map without a declared size is resized in the background, more slowly than a transaction fills it, which
//! takes two thirds of the kernel's time for 250,000 endpoints. A map with a declared size never grows: when
//! it is full the kernel rejects the transaction, and the table is rebuilt.

use super::map;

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
    /// Computes the map sizes for a new table. Returns `None` if it has too few frontends to need fixed sizes.
    pub(super) fn new(frontends: usize, endpoints: usize) -> Option<Self> {
        if frontends < MIN_FRONTENDS {
            return None;
        }
        Some(Self { frontends: frontends * GROWTH_FACTOR, endpoints: endpoints * GROWTH_FACTOR })
    }

    pub(super) fn size_of_map(self, map: &str) -> Option<u32> {
        match map {
            map::SERVICES | map::ADDRESSES => self.frontends.try_into().ok(),
            map::ENDPOINTS => self.endpoints.try_into().ok(),
            _ => None,
        }
    }
}
