//! A simulated network that drops, duplicates, delays and corrupts frames.

use std::collections::BTreeSet;

use bytes::Bytes;
use fastrand::Rng;

/// The simulated network and its current faults.
#[derive(Debug, Default)]
pub(super) struct SimNetwork {
    /// The blocked `(from, to)` directions.
    cut: BTreeSet<(u64, u64)>,
    /// The frame loss rate, per thousand.
    pub(super) loss: u16,
    /// The maximum normal delay, in milliseconds.
    pub(super) delay: u64,
}

impl SimNetwork {
    pub(super) fn heal(&mut self) {
        *self = Self { delay: 10, ..Self::default() };
    }

    /// Blocks all frames from one member to another.
    pub(super) fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
    }

    /// Returns the copies of a frame to deliver, possibly corrupted, each with its delay in milliseconds.
    pub(super) fn send(&self, from: u64, to: u64, frame: &Bytes, rng: &mut Rng) -> Vec<(u64, Bytes)> {
        if self.cut.contains(&(from, to)) || rng.u16(..1000) < self.loss {
            return Vec::new();
        }
        let copies = if rng.u8(..20) == 0 { 2 } else { 1 };
        (0..copies)
            .map(|_| {
                // Occasionally delay a frame by more than an election timeout.
                let late = if rng.u16(..200) == 0 { 600 } else { 0 };
                (1 + late + rng.u64(..self.delay.max(1)), maybe_corrupt(frame, rng))
            })
            .collect()
    }
}

fn maybe_corrupt(frame: &Bytes, rng: &mut Rng) -> Bytes {
    if rng.u16(..500) > 0 {
        return frame.clone();
    }
    let mut bytes = frame.to_vec();
    let at = rng.usize(..bytes.len());
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1 << rng.u8(..8);
    }
    bytes.into()
}
