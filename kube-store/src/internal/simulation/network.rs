//! A simulated network that drops, duplicates, delays and corrupts frames.

use std::collections::BTreeSet;

use bytes::Bytes;
use fastrand::Rng;

/// The maximum normal delay of a healthy network.
const HEALTHY_DELAY_MS: u64 = 10;
/// The extra delay of a late frame, which is more than an election timeout.
const LATE_FRAME_DELAY_MS: u64 = 600;

// Even a healthy network has these faults, each for one in so many frames.
const DUPLICATE_ONE_IN: u8 = 20;
const LATE_ONE_IN: u16 = 200;
const CORRUPT_ONE_IN: u16 = 500;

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

/// A copy of a frame that reaches its receiver, possibly corrupted.
#[derive(Debug)]
pub(super) struct Delivery {
    /// The time in transit, in milliseconds.
    pub(super) delay: u64,
    pub(super) frame: Bytes,
}

impl SimNetwork {
    /// Ends all partitions and frame loss, and restores the normal delay.
    pub(super) fn heal(&mut self) {
        *self = Self { delay: HEALTHY_DELAY_MS, ..Self::default() };
    }

    /// Blocks all frames from one member to another.
    pub(super) fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
    }

    /// Returns the copies of a frame to deliver: none if it is lost, and two if it is duplicated.
    pub(super) fn send(&self, from: u64, to: u64, frame: &Bytes, rng: &mut Rng) -> Vec<Delivery> {
        if self.cut.contains(&(from, to)) || rng.u16(..1000) < self.loss {
            return Vec::new();
        }
        let copies = if rng.u8(..DUPLICATE_ONE_IN) == 0 { 2 } else { 1 };
        (0..copies).map(|_| self.deliver(frame, rng)).collect()
    }

    fn deliver(&self, frame: &Bytes, rng: &mut Rng) -> Delivery {
        let extra_delay = if rng.u16(..LATE_ONE_IN) == 0 { LATE_FRAME_DELAY_MS } else { 0 };
        let delay = 1 + extra_delay + rng.u64(..self.delay.max(1));
        let frame = if rng.u16(..CORRUPT_ONE_IN) == 0 { flip_random_bit(frame, rng) } else { frame.clone() };
        Delivery { delay, frame }
    }
}

fn flip_random_bit(frame: &Bytes, rng: &mut Rng) -> Bytes {
    let mut bytes = frame.to_vec();
    let index = rng.usize(..bytes.len());
    if let Some(byte) = bytes.get_mut(index) {
        *byte ^= 1 << rng.u8(..8);
    }
    bytes.into()
}
