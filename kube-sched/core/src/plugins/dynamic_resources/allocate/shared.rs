//! The remaining capacity of a device with `allowMultipleAllocations`.

use crate::snapshot::{ConsumableCapacity, DeviceShares};

/// A device that several requests can share, as the search has allocated it so far.
#[derive(Debug)]
pub(super) struct SharedDevice {
    /// The unconsumed amount of each of the device's capacities, in nano-units.
    remaining: Vec<i128>,
    /// The number of allocations, both existing ones and those of the search.
    shares: u32,
}

impl SharedDevice {
    pub(super) fn new(capacities: &[ConsumableCapacity], existing: Option<&DeviceShares>) -> Self {
        let remaining = capacities.iter().map(|capacity| {
            let consumed = existing.and_then(|shares| shares.consumed.get(capacity.name.as_str()));
            capacity.total.nanos() - consumed.copied().unwrap_or(0)
        });
        Self { remaining: remaining.collect(), shares: existing.map_or(0, |shares| shares.count) }
    }

    pub(super) fn shares(&self) -> u32 {
        self.shares
    }

    /// Whether enough remains of every capacity. `amounts` is in the order of the device's capacities.
    pub(super) fn has_room(&self, amounts: &[i128]) -> bool {
        self.remaining.iter().zip(amounts).all(|(remaining, amount)| amount <= remaining)
    }

    /// Adds an allocation that consumes these amounts.
    pub(super) fn add_share(&mut self, amounts: &[i128]) {
        self.shares = self.shares.saturating_add(1);
        for (remaining, amount) in self.remaining.iter_mut().zip(amounts) {
            *remaining -= amount;
        }
    }

    /// Undoes [`add_share`](Self::add_share) when the search backtracks.
    pub(super) fn remove_share(&mut self, amounts: &[i128]) {
        self.shares = self.shares.saturating_sub(1);
        for (remaining, amount) in self.remaining.iter_mut().zip(amounts) {
            *remaining += amount;
        }
    }
}
