//! Derives the node's pressure conditions, and the resource to reclaim, from the eviction signals.

use jiff::{SignedDuration, Timestamp};

use crate::{
    Config,
    node::{Crossed, Signals},
};

/// What a node can run short of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::agent) enum Resource {
    Memory,
    Storage,
    Inodes,
    Processes,
}

impl Resource {
    fn of(signal: usize) -> Self {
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

    /// Whether unused images take some of it.
    pub(super) fn is_on_disk(self) -> bool {
        matches!(self, Self::Storage | Self::Inodes)
    }

    /// The place of its pressure among memory's, disk's and processes'.
    fn pressure(self) -> usize {
        match self {
            Self::Memory => 0,
            Self::Storage | Self::Inodes => 1,
            Self::Processes => 2,
        }
    }
}

/// The file system that is short, which decides what counts as a pod's usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Filesystem {
    /// One for everything.
    Shared,
    /// Logs and volumes.
    Node,
    /// Images and writable layers.
    Image,
}

impl Filesystem {
    /// Figures decide rather than device numbers, which differ between the subvolumes of one Btrfs pool.
    fn of(signal: usize, [_, node, _, image, ..]: &Signals) -> Self {
        match signal {
            _ if node.all == image.all && node.free.abs_diff(image.free) <= node.all / 100 => Self::Shared,
            3 | 4 => Self::Image,
            _ => Self::Node,
        }
    }
}

/// What a pod has to go for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Starved {
    pub(super) resource: Resource,
    pub(super) filesystem: Filesystem,
    pub(super) crossed: Crossed,
    /// Whether it has to go at once.
    pub(super) is_hard: bool,
}

/// What was seen before.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// Since when soft thresholds are crossed, by signal.
    since: [Option<Timestamp>; 6],
    /// When pressures were seen last.
    seen: [Option<Timestamp>; 3],
}

impl Watch {
    /// The node's pressures, and what it has to reclaim now: memory before all else.
    pub(super) fn look(
        &mut self,
        config: &Config,
        left: &Signals,
        now: Timestamp,
    ) -> ([bool; 3], Option<Starved>) {
        let (hard, soft) = (config.eviction_hard.crossed(left), config.eviction_soft.crossed(left));
        for signal in 0..self.since.len() {
            let is_crossed = soft.iter().any(|(crossed, _)| crossed.signal == signal);
            self.since[signal] = self.since[signal].or(Some(now)).filter(|_| is_crossed);
        }
        for crossed in hard.iter().chain(soft.iter().map(|(crossed, _)| crossed)) {
            self.seen[Resource::of(crossed.signal).pressure()] = Some(now);
        }
        let lasts = is_within(config.eviction_pressure_transition, now);
        let pressures = self.seen.map(|seen| seen.is_some_and(|seen| seen == now || lasts(seen)));
        let is_due = |(crossed, patience): &(Crossed, std::time::Duration)| {
            let since = self.since[crossed.signal].unwrap_or(now);
            !is_within(*patience, now)(since)
        };
        let starved = |is_hard| {
            move |crossed: Crossed| Starved {
                resource: Resource::of(crossed.signal),
                filesystem: Filesystem::of(crossed.signal, left),
                crossed,
                is_hard,
            }
        };
        let due = soft.into_iter().filter(is_due).map(|(crossed, _)| crossed);
        let all = hard.into_iter().map(starved(true)).chain(due.map(starved(false)));
        (pressures, all.min_by_key(|starved| (starved.resource != Resource::Memory, !starved.is_hard)))
    }
}

/// Whether less than `time` has passed since a moment.
fn is_within(time: std::time::Duration, now: Timestamp) -> impl Fn(Timestamp) -> bool {
    let time = SignedDuration::try_from(time).unwrap_or(SignedDuration::MAX);
    move |since| now.duration_since(since) < time
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EvictionSoft, node::Left};

    #[test]
    fn pressure_lasts_and_soft_thresholds_take_their_time() {
        let config = Config {
            eviction_hard: "memory.available<100,nodefs.available<10%".parse().expect("valid"),
            eviction_soft: EvictionSoft::new("memory.available<200", "memory.available=30s").expect("valid"),
            eviction_pressure_transition: std::time::Duration::from_secs(60),
            ..Config::default()
        };
        let mut watch = Watch::default();
        let mut look = |second, memory, disk| {
            let left = [memory, disk, 1000, disk, 1000, 1000].map(|free| Left { free, all: 1000 });
            let (pressures, starved) =
                watch.look(&config, &left, Timestamp::from_second(second).expect("in range"));
            (pressures, starved.map(|starved| (starved.resource, starved.is_hard)))
        };
        let (none, memory, both) = ([false; 3], [true, false, false], [true, true, false]);
        assert_eq!(look(0, 500, 500), (none, None));
        assert_eq!(look(10, 150, 500), (memory, None), "not long enough");
        assert_eq!(look(39, 150, 500), (memory, None));
        assert_eq!(look(40, 150, 500), (memory, Some((Resource::Memory, false))));
        assert_eq!(look(50, 50, 50), (both, Some((Resource::Memory, true))));
        assert_eq!(look(60, 500, 50), (both, Some((Resource::Storage, true))), "pressure lasts");
        assert_eq!(look(109, 500, 500), (both, None));
        assert_eq!(look(110, 150, 500), (both, None), "it counts anew");
        assert_eq!(look(125, 500, 500), (memory, None));
        assert_eq!(look(170, 500, 500), (none, None));
    }
}
