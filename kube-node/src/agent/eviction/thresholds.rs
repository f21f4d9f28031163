//! Derives the node's pressure conditions, and the resource to reclaim, from the eviction signals.

use std::{cmp::Reverse, time::Duration};

use jiff::{SignedDuration, Timestamp};
use kube_node_host::usage::DirUsage;

use crate::{
    Config,
    config::eviction::MetEvictionThreshold,
    host::availability::{PerSignal, Signal, SignalObservations},
    pod::pressure::NodePressure,
};

/// A resource is nearly exhausted when less than its eviction threshold divided by this is available.
const FLOOR_DIVISOR: u64 = 4;

/// The signals that one loop of the eviction manager watches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::agent) enum SignalGroup {
    /// Memory and PIDs.
    #[default]
    Compute,
    /// The bytes and inodes of nodefs and imagefs.
    Disk,
}

/// A node resource whose exhaustion triggers evictions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::agent) enum EvictionResource {
    Memory,
    Storage,
    Inodes,
    Processes,
}

impl EvictionResource {
    fn from_signal(signal: Signal) -> Self {
        match signal {
            Signal::Memory => Self::Memory,
            Signal::NodeFsBytes | Signal::ImageFsBytes => Self::Storage,
            Signal::NodeFsInodes | Signal::ImageFsInodes => Self::Inodes,
            Signal::Pids => Self::Processes,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Storage => "ephemeral-storage",
            Self::Inodes => "inodes",
            Self::Processes => "pids",
        }
    }

    /// Returns whether this is a disk resource, which removing unused images can free.
    pub(super) fn is_on_disk(self) -> bool {
        matches!(self, Self::Storage | Self::Inodes)
    }

    /// Returns a directory's usage of this disk resource.
    pub(super) fn amount_of(self, usage: DirUsage) -> u64 {
        if self == Self::Inodes { usage.files } else { usage.bytes }
    }
}

/// The filesystem under pressure, which determines what counts as a pod's disk usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EvictionFilesystem {
    /// A single filesystem serves as both nodefs and imagefs.
    Shared,
    /// nodefs, which holds logs and volumes.
    Node,
    /// imagefs, which holds images and writable layers.
    Image,
    /// nodefs, which also holds the writable layers because the image filesystem is split.
    NodeWithLayers,
    /// imagefs, which holds nothing but images because it is split.
    ImagesOnly,
}

impl EvictionFilesystem {
    /// Returns the filesystem that a signal refers to.
    fn from_signal(signal: Signal, signals: &SignalObservations) -> Self {
        if signals.node_fs_bytes.is_same_filesystem(signals.image_fs_bytes) {
            return Self::Shared;
        }
        match signal {
            Signal::ImageFsBytes | Signal::ImageFsInodes => Self::Image,
            _ => Self::Node,
        }
    }

    /// Returns this filesystem's role on a node that keeps the writable layers on nodefs.
    pub(super) fn with_layers_on_node_fs(self) -> Self {
        match self {
            Self::Node => Self::NodeWithLayers,
            Self::Image => Self::ImagesOnly,
            other => other,
        }
    }

    pub(super) fn holds_images(self) -> bool {
        matches!(self, Self::Shared | Self::Image | Self::ImagesOnly)
    }
}

/// A resource whose eviction threshold is met, so that a pod must be evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StarvedResource {
    pub(super) resource: EvictionResource,
    pub(super) filesystem: EvictionFilesystem,
    pub(super) threshold: MetEvictionThreshold,
    /// Whether the threshold is a hard one, which evicts without a grace period.
    pub(super) is_hard: bool,
    pub(super) capacity: u64,
}

impl StarvedResource {
    /// Returns the amount that must be freed to end the pressure.
    pub(super) fn shortage(&self) -> u64 {
        self.threshold.minimum.saturating_sub(self.threshold.available)
    }

    /// Returns the part of the threshold that is kept free even from volumes within their claims.
    pub(super) fn floor(&self) -> u64 {
        self.threshold.minimum / FLOOR_DIVISOR
    }

    /// Returns whether less than the [`floor`](Self::floor) is left, from which on every blamed volume is stopped.
    pub(super) fn is_nearly_exhausted(&self) -> bool {
        self.threshold.available < self.floor()
    }

    fn hard(threshold: MetEvictionThreshold, signals: &SignalObservations) -> Self {
        Self {
            resource: EvictionResource::from_signal(threshold.signal),
            filesystem: EvictionFilesystem::from_signal(threshold.signal, signals),
            threshold,
            is_hard: true,
            capacity: signals[threshold.signal].capacity,
        }
    }

    fn soft(threshold: MetEvictionThreshold, signals: &SignalObservations) -> Self {
        Self { is_hard: false, ..Self::hard(threshold, signals) }
    }

    fn reclaim_rank(&self) -> ReclaimRank {
        let MetEvictionThreshold { available, minimum, .. } = self.threshold;
        ReclaimRank {
            is_other_than_memory: self.resource != EvictionResource::Memory,
            is_soft: !self.is_hard,
            available_permille: u128::from(available) * 1000 / u128::from(minimum.max(1)),
            minimum: Reverse(minimum),
        }
    }
}

/// The order in which starved resources are reclaimed: the least rank goes first. Fields are compared from top to
/// bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReclaimRank {
    is_other_than_memory: bool,
    is_soft: bool,
    /// The available amount relative to the threshold, so that bytes, inodes and PIDs are comparable.
    available_permille: u128,
    minimum: Reverse<u64>,
}

/// Tracks when eviction thresholds were met, for soft grace periods and the pressure transition period.
#[derive(Debug, Default)]
pub(super) struct ThresholdTracker {
    /// The time since which each signal's soft threshold has been met without a break.
    soft_met_since: PerSignal<Option<Timestamp>>,
    /// The times at which a threshold of each pressure condition was last met.
    memory_last_met: Option<Timestamp>,
    disk_last_met: Option<Timestamp>,
    pids_last_met: Option<Timestamp>,
}

impl ThresholdTracker {
    /// Returns the node's pressure conditions and the resource to reclaim. Memory takes precedence over all
    /// other resources.
    pub(super) fn evaluate(
        &mut self,
        config: &Config,
        signals: &SignalObservations,
        now: Timestamp,
    ) -> (NodePressure, Option<StarvedResource>) {
        let hard = config.eviction_hard.thresholds_met(signals);
        let soft = config.eviction_soft.thresholds_met(signals);

        for signal in Signal::ALL {
            let since = &mut self.soft_met_since[signal];
            if soft.iter().any(|(threshold, _)| threshold.signal == signal) {
                since.get_or_insert(now);
            } else {
                *since = None;
            }
        }

        let mut starved = Vec::new();
        for threshold in hard {
            self.record_met(threshold.signal, now);
            starved.push(StarvedResource::hard(threshold, signals));
        }
        // A soft threshold sets its condition at once, but evicts only after its grace period.
        for (threshold, grace_period) in soft {
            self.record_met(threshold.signal, now);
            let since = self.soft_met_since[threshold.signal].unwrap_or(now);
            if !is_within(grace_period, since, now) {
                starved.push(StarvedResource::soft(threshold, signals));
            }
        }

        let transition = config.eviction_pressure_transition;
        let pressure = NodePressure {
            memory: is_under_pressure(self.memory_last_met, transition, now),
            disk: is_under_pressure(self.disk_last_met, transition, now),
            pids: is_under_pressure(self.pids_last_met, transition, now),
        };
        (pressure, starved.into_iter().min_by_key(StarvedResource::reclaim_rank))
    }

    /// Ends `DiskPressure` without its transition period.
    pub(super) fn end_disk_pressure(&mut self) {
        self.disk_last_met = None;
    }

    fn record_met(&mut self, signal: Signal, now: Timestamp) {
        match EvictionResource::from_signal(signal) {
            EvictionResource::Memory => self.memory_last_met = Some(now),
            EvictionResource::Storage | EvictionResource::Inodes => self.disk_last_met = Some(now),
            EvictionResource::Processes => self.pids_last_met = Some(now),
        }
    }
}

/// Returns whether a condition is true: its threshold is met now, or was within the transition period.
fn is_under_pressure(last_met: Option<Timestamp>, transition: Duration, now: Timestamp) -> bool {
    last_met.is_some_and(|last_met| last_met == now || is_within(transition, last_met, now))
}

/// Returns whether a signal would reach 0 within `horizon`, if it kept falling as it has for `elapsed`.
pub(super) fn runs_out_within(
    horizon: Duration,
    before: &SignalObservations,
    after: &SignalObservations,
    elapsed: Duration,
) -> bool {
    Signal::ALL.into_iter().any(|signal| {
        let available = after[signal].available;
        let consumed = before[signal].available.saturating_sub(available);
        // This compares `consumed / elapsed` with `available / horizon`, without dividing by an `elapsed` of 0.
        consumed as f64 * horizon.as_secs_f64() > available as f64 * elapsed.as_secs_f64()
    })
}

/// Returns whether less than `period` has passed between `since` and `now`.
pub(super) fn is_within(period: Duration, since: Timestamp, now: Timestamp) -> bool {
    now.duration_since(since) < SignedDuration::try_from(period).unwrap_or(SignedDuration::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EvictionSoft, host::availability::Availability};

    #[test]
    fn eviction_check_is_urgent_if_a_signal_runs_out_soon() {
        let signals = |available| PerSignal::all(Availability { available, capacity: 1000 });
        for (after, seconds, expected) in
            [(700, 10, true), (800, 10, false), (950, 1, true), (1000, 0, false)]
        {
            let elapsed = Duration::from_secs(seconds);
            assert_eq!(
                runs_out_within(Duration::from_secs(30), &signals(1000), &signals(after), elapsed),
                expected
            );
        }
    }

    #[test]
    fn eviction_honors_soft_grace_and_pressure_transition_periods() {
        let config = Config {
            eviction_hard: "memory.available<100,nodefs.available<10%".parse().expect("valid"),
            eviction_soft: EvictionSoft::new("memory.available<200", "memory.available=30s").expect("valid"),
            eviction_pressure_transition: Duration::from_secs(60),
            ..Config::default()
        };
        let mut tracker = ThresholdTracker::default();
        let mut evaluate = |second, memory, disk| {
            let mut signals = PerSignal::all(Availability { available: 1000, capacity: 1000 });
            signals.memory.available = memory;
            signals.node_fs_bytes.available = disk;
            signals.image_fs_bytes.available = disk;
            let (pressures, starved) =
                tracker.evaluate(&config, &signals, Timestamp::from_second(second).expect("in range"));
            (pressures, starved.map(|starved| (starved.resource, starved.is_hard)))
        };
        let none = NodePressure::NONE;
        let memory = NodePressure::MEMORY_ONLY;
        let both = NodePressure { disk: true, ..memory };
        assert_eq!(evaluate(0, 500, 500), (none, None));
        assert_eq!(evaluate(10, 150, 500), (memory, None), "not long enough");
        assert_eq!(evaluate(39, 150, 500), (memory, None));
        assert_eq!(evaluate(40, 150, 500), (memory, Some((EvictionResource::Memory, false))));
        assert_eq!(evaluate(50, 50, 50), (both, Some((EvictionResource::Memory, true))));
        assert_eq!(evaluate(60, 500, 50), (both, Some((EvictionResource::Storage, true))), "pressure lasts");
        assert_eq!(evaluate(109, 500, 500), (both, None));
        assert_eq!(evaluate(110, 150, 500), (both, None), "it counts anew");
        assert_eq!(evaluate(125, 500, 500), (memory, None));
        assert_eq!(evaluate(170, 500, 500), (none, None));
    }
}
