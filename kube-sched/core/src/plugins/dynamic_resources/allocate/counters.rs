//! Shared counters of partitionable devices, such as the memory that the partitions of a GPU consume.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::snapshot::{Counters, Device, Pool};

/// The remaining amounts of a pool's shared counters.
#[derive(Debug)]
pub(super) struct AvailableCounters(Counters);

impl AvailableCounters {
    /// Subtracts the consumption of the allocated devices from the pool's counters.
    pub(super) fn new(pool: &Pool, allocated: Option<&BTreeMap<Arc<str>, u32>>) -> Self {
        let mut available = Self(pool.counters().clone());
        let Some(allocated) = allocated else { return available };
        for device in pool.slices().flat_map(|slice| &slice.devices) {
            if allocated.contains_key(&device.name) {
                available.consume(device);
            }
        }
        available
    }

    /// Subtracts a device's consumption from the pool's shared counters if enough of each remains, and
    /// returns whether it did. A counter that the pool does not define counts as insufficient.
    pub(super) fn try_consume(&mut self, device: &Device) -> bool {
        let enough = device
            .consumes
            .iter()
            .all(|(name, amount)| self.0.get(name).is_some_and(|available| available >= amount));
        if enough {
            self.consume(device);
        }
        enough
    }

    pub(super) fn release(&mut self, device: &Device) {
        for (name, amount) in &device.consumes {
            if let Some(available) = self.0.get_mut(name) {
                *available = available.saturating_add(*amount);
            }
        }
    }

    fn consume(&mut self, device: &Device) {
        for (name, amount) in &device.consumes {
            if let Some(available) = self.0.get_mut(name) {
                *available = available.saturating_sub(*amount);
            }
        }
    }
}
