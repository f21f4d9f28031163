//! Derives the node's pressure conditions, and the resource to reclaim, from the eviction signals.

use std::{cmp::Reverse, time::Duration};

use jiff::{SignedDuration, Timestamp};
use kube_node_host::usage::DirUsage;

use crate::{Config, config::eviction::MetEvictionThreshold, host::availability::SignalObservations};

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
    fn from_signal(signal: usize) -> Self {
        match signal {
            0 => Self::Memory,
            1 | 3 => Self::Storage,
            2 | 4 => Self::Inodes,
            _ => Self::Processes,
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

    /// Returns the index of the resource's node condition in `[MemoryPressure, DiskPressure, PIDPressure]`.
    fn condition_index(self) -> usize {
        match self {
            Self::Memory => 0,
            Self::Storage | Self::Inodes => 1,
            Self::Processes => 2,
        }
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
    fn from_signal(signal: usize, [_, node, _, image, ..]: &SignalObservations) -> Self {
        match signal {
            _ if node.is_same_filesystem(*image) => Self::Shared,
            3 | 4 => Self::Image,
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
        self.threshold.minimum / 4
    }

    pub(super) fn is_nearly_exhausted(&self) -> bool {
        self.threshold.available < self.floor()
    }

    /// Returns a sort key that puts memory first, then hard thresholds, then the one that is missed by most.
    fn urgency(&self) -> impl Ord + use<> {
        let MetEvictionThreshold { available, minimum, .. } = self.threshold;
        let permille = u128::from(available) * 1000 / u128::from(minimum.max(1));
        (self.resource != EvictionResource::Memory, !self.is_hard, permille, Reverse(minimum))
    }
}

/// Tracks when eviction thresholds were met, for soft grace periods and the pressure transition period.
#[derive(Debug, Default)]
pub(super) struct ThresholdTracker {
    /// The time at which each signal's soft threshold was first met.
    soft_met_since: [Option<Timestamp>; 6],
    /// The time at which each pressure condition was last observed.
    pressure_last_seen: [Option<Timestamp>; 3],
}

impl ThresholdTracker {
    /// Returns the node's pressure conditions and the resource to reclaim. Memory takes precedence over all
    /// other resources.
    pub(super) fn evaluate(
        &mut self,
        config: &Config,
        signals: &SignalObservations,
        now: Timestamp,
    ) -> ([bool; 3], Option<StarvedResource>) {
        let hard = config.eviction_hard.thresholds_met(signals);
        let soft = config.eviction_soft.thresholds_met(signals);
        for signal in 0..self.soft_met_since.len() {
            let is_crossed = soft.iter().any(|(crossed, _)| crossed.signal == signal);
            self.soft_met_since[signal] = self.soft_met_since[signal].or(Some(now)).filter(|_| is_crossed);
        }
        for crossed in hard.iter().chain(soft.iter().map(|(crossed, _)| crossed)) {
            self.pressure_last_seen[EvictionResource::from_signal(crossed.signal).condition_index()] =
                Some(now);
        }
        let is_in_transition = is_within(config.eviction_pressure_transition, now);
        let pressures = self
            .pressure_last_seen
            .map(|seen| seen.is_some_and(|seen| seen == now || is_in_transition(seen)));
        let is_due = |(crossed, grace_period): &(MetEvictionThreshold, Duration)| {
            let since = self.soft_met_since[crossed.signal].unwrap_or(now);
            !is_within(*grace_period, now)(since)
        };
        let starved = |is_hard| {
            move |crossed: MetEvictionThreshold| StarvedResource {
                resource: EvictionResource::from_signal(crossed.signal),
                filesystem: EvictionFilesystem::from_signal(crossed.signal, signals),
                threshold: crossed,
                is_hard,
                capacity: signals[crossed.signal].capacity,
            }
        };
        let due = soft.into_iter().filter(is_due).map(|(crossed, _)| crossed);
        let all = hard.into_iter().map(starved(true)).chain(due.map(starved(false)));
        (pressures, all.min_by_key(StarvedResource::urgency))
    }

    /// Ends `DiskPressure` without its transition period.
    pub(super) fn end_disk_pressure(&mut self) {
        self.pressure_last_seen[EvictionResource::Storage.condition_index()] = None;
    }
}

/// Returns whether a signal would reach 0 within `horizon`, if it kept falling as it has for `elapsed`.
pub(super) fn runs_out_within(
    horizon: Duration,
    before: &SignalObservations,
    after: &SignalObservations,
    elapsed: Duration,
) -> bool {
    before.iter().zip(after).any(|(before, after)| {
        let consumed = before.available.saturating_sub(after.available);
        consumed as f64 * horizon.as_secs_f64() > after.available as f64 * elapsed.as_secs_f64()
    })
}

/// Returns a predicate that tests whether less than `period` has passed since a timestamp.
pub(super) fn is_within(period: Duration, now: Timestamp) -> impl Fn(Timestamp) -> bool {
    let period = SignedDuration::try_from(period).unwrap_or(SignedDuration::MAX);
    move |since| now.duration_since(since) < period
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EvictionSoft, host::availability::Availability};

    #[test]
    fn eviction_check_is_urgent_if_a_signal_runs_out_soon() {
        let signals = |available| [Availability { available, capacity: 1000 }; 6];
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
            let signals = [memory, disk, 1000, disk, 1000, 1000]
                .map(|free| Availability { available: free, capacity: 1000 });
            let (pressures, starved) =
                tracker.evaluate(&config, &signals, Timestamp::from_second(second).expect("in range"));
            (pressures, starved.map(|starved| (starved.resource, starved.is_hard)))
        };
        let none = [false; 3];
        let memory = [true, false, false];
        let both = [true, true, false];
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
