//! Memory, disk and PID pressure: the hard thresholds of upstream's eviction manager.

use std::{str::FromStr, time::Duration};

use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::machine::Left;
use crate::{Capacity, Error, Result, pod::quantity};

/// What has to be left of a resource, or the node reports pressure; a share of the whole or an amount.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Threshold {
    /// Of 1.
    Share(f64),
    /// Bytes, inodes or processes.
    Amount(i64),
}

impl Threshold {
    fn of(self, all: f64) -> f64 {
        match self {
            Self::Share(share) => all * share,
            Self::Amount(amount) => amount as f64,
        }
    }

    /// How much there should be at least, if there is less.
    fn missed(self, left: Left) -> Option<u64> {
        let least = self.of(left.all as f64);
        // A file system that counts no inodes says that it has none at all.
        (left.all > 0 && (left.free as f64) < least).then_some(least as u64)
    }
}

impl FromStr for Threshold {
    type Err = ();

    fn from_str(text: &str) -> std::result::Result<Self, ()> {
        let Some(percent) = text.strip_suffix('%') else {
            let amount = quantity::parse(&Quantity(text.to_owned())).ok_or(())?;
            return if amount < 0 { Err(()) } else { Ok(Self::Amount(amount)) };
        };
        let percent: f64 = percent.parse().map_err(drop)?;
        if (0.0..=100.0).contains(&percent) { Ok(Self::Share(percent / 100.0)) } else { Err(()) }
    }
}

/// What is left of everything that a node can run short of, in the order of [`SIGNALS`].
pub(crate) type Signals = [Left; 6];

/// A threshold that is crossed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Crossed {
    /// The place of its signal in [`SIGNALS`].
    pub(crate) signal: usize,
    pub(crate) least: u64,
    pub(crate) available: u64,
}

/// The signals' names, in the order of [`EvictionHard::thresholds`].
pub(crate) const SIGNALS: [&str; 6] = [
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "pid.available",
];

/// Thresholds below which the node reports `MemoryPressure`, `DiskPressure` or `PIDPressure`, which keep new pods away from it, and evicts pods
/// until there is more.
///
/// Read from the kubelet's own notation, a signal that is not named having no threshold:
///
/// ```
/// let thresholds: kube_node::EvictionHard = "memory.available<100Mi,nodefs.available<5%".parse()?;
/// assert!("nodefs.available<5 percent".parse::<kube_node::EvictionHard>().is_err());
/// # Ok::<(), kube_node::Error>(())
/// ```
///
/// The default is upstream's: `memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%`.
/// `nodefs` is the file system of [`Config::root_dir`](crate::Config::root_dir), `imagefs` that of
/// [`ImageService::filesystem`](crate::seam::ImageService::filesystem).
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EvictionHard {
    thresholds: [Option<Threshold>; 6],
}

impl Default for EvictionHard {
    fn default() -> Self {
        use Threshold::{Amount, Share};
        let (memory, inodes) = (Some(Amount(100 << 20)), Some(Share(0.05)));
        Self { thresholds: [memory, Some(Share(0.10)), inodes, Some(Share(0.15)), inodes, None] }
    }
}

impl EvictionHard {
    const NONE: Self = Self { thresholds: [None; 6] };

    /// The thresholds as `evictionHard` of a `KubeletConfiguration` has them.
    #[must_use]
    pub fn by_signal(&self) -> std::collections::BTreeMap<&'static str, String> {
        let text = |threshold| match threshold {
            Threshold::Share(share) => format!("{}%", (share * 1e8).round() / 1e6),
            Threshold::Amount(amount) if amount > 0 && amount % (1 << 20) == 0 => {
                format!("{}Mi", amount >> 20)
            }
            Threshold::Amount(amount) => amount.to_string(),
        };
        SIGNALS
            .into_iter()
            .zip(self.thresholds)
            .filter_map(|(signal, least)| Some((signal, text(least?))))
            .collect()
    }

    /// How many bytes would have to be free on a file system of this size, with pods and images, if `free` are too few.
    #[must_use]
    pub fn disk_shortage(&self, free: u64, size: u64) -> Option<u64> {
        let of_disks =
            SIGNALS.iter().zip(self.thresholds).filter(|(signal, _)| signal.ends_with("fs.available"));
        of_disks.filter_map(|(_, threshold)| threshold?.missed(Left { free, all: size })).max()
    }

    /// How much of a machine has to stay free.
    pub(crate) fn kept_back(&self, capacity: Capacity) -> Capacity {
        let [memory, disk, ..] = self.thresholds;
        let of =
            |threshold: Option<Threshold>, all: i64| threshold.map_or(0, |least| least.of(all as f64) as i64);
        Capacity {
            cpu_millis: 0,
            memory_bytes: of(memory, capacity.memory_bytes),
            disk_bytes: of(disk, capacity.disk_bytes),
        }
    }

    /// The thresholds that are crossed.
    pub(crate) fn crossed(&self, left: &Signals) -> Vec<Crossed> {
        let all = self.thresholds.iter().zip(left).enumerate();
        let crossed = all.filter_map(|(signal, (threshold, left))| {
            Some(Crossed { signal, least: (*threshold)?.missed(*left)?, available: left.free })
        });
        crossed.collect()
    }
}

/// Thresholds that have to be crossed for a while until a pod is evicted, which then has time to end. By default there are none.
///
/// ```
/// let thresholds = kube_node::EvictionSoft::new("memory.available<500Mi", "memory.available=1m30s")?;
/// assert!(kube_node::EvictionSoft::new("memory.available<500Mi", "").is_err());
/// # Ok::<(), kube_node::Error>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EvictionSoft {
    thresholds: EvictionHard,
    patience: [Duration; 6],
}

impl Default for EvictionSoft {
    fn default() -> Self {
        Self { thresholds: EvictionHard::NONE, patience: [Duration::ZERO; 6] }
    }
}

impl EvictionSoft {
    /// Thresholds in the notation of [`EvictionHard`], and for each signal how long its threshold has to be crossed, in the kubelet's notation.
    ///
    /// # Errors
    /// `Invalid` names the part that cannot be read, or the threshold without a time.
    pub fn new(thresholds: &str, grace_periods: &str) -> Result<Self> {
        let thresholds: EvictionHard = thresholds.parse()?;
        let mut patience = [None; 6];
        for part in grace_periods.split(',').filter(|part| !part.is_empty()) {
            let read = part.split_once('=').and_then(|(signal, time)| {
                let signal = SIGNALS.iter().position(|known| *known == signal)?;
                Some((signal, Duration::try_from(time.parse::<SignedDuration>().ok()?).ok()?))
            });
            let invalid =
                || Error::Invalid(format!("eviction grace period {part:?}: needs the form SIGNAL=TIME"));
            let (signal, time) = read.ok_or_else(invalid)?;
            patience[signal] = Some(time);
        }
        let has_none =
            |signal: &usize| thresholds.thresholds[*signal].is_some() && patience[*signal].is_none();
        if let Some(signal) = (0..6).find(has_none) {
            let text =
                format!("grace period must be specified for the soft eviction threshold {}", SIGNALS[signal]);
            return Err(Error::Invalid(text));
        }
        Ok(Self { thresholds, patience: patience.map(Option::unwrap_or_default) })
    }

    /// The thresholds that are crossed, each with how long it has to be.
    pub(crate) fn crossed(&self, left: &Signals) -> Vec<(Crossed, Duration)> {
        self.thresholds.crossed(left).into_iter().map(|one| (one, self.patience[one.signal])).collect()
    }
}

impl FromStr for EvictionHard {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut thresholds = [None; 6];
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let invalid = |why: &str| Error::Invalid(format!("eviction threshold {part:?}: {why}"));
            let (signal, value) =
                part.split_once('<').ok_or_else(|| invalid("needs the form SIGNAL<VALUE"))?;
            let known = SIGNALS.iter().position(|known| *known == signal);
            let known = known.ok_or_else(|| invalid(&format!("knows the signals {}", SIGNALS.join(", "))))?;
            let value =
                value.parse().map_err(|()| invalid("needs a quantity or a percentage from 0% to 100%"))?;
            thresholds[known] = Some(value);
        }
        Ok(Self { thresholds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLENTY: Left = Left { free: 1 << 40, all: 1 << 40 };

    #[test]
    fn the_default_is_what_upstream_documents() {
        let text = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%";
        assert_eq!(text.parse::<EvictionHard>().expect("valid"), EvictionHard::default());
    }

    #[test]
    fn a_threshold_is_crossed_below_it() {
        let rules: EvictionHard =
            "memory.available<1Ki,nodefs.available<50%,pid.available<10".parse().expect("valid");
        let left = |memory, disk, pids| {
            let free = [memory, disk, 0, disk, 0, pids];
            free.map(|free| Left { free, all: 2000 })
        };
        assert_eq!(rules.crossed(&left(1024, 1000, 10)), []);
        let crossed = |signal, least| Crossed { signal, least, available: least - 1 };
        let expected = [crossed(0, 1024), crossed(1, 1000), crossed(5, 10)];
        assert_eq!(rules.crossed(&left(1023, 999, 9)), expected);
    }

    #[test]
    fn a_file_system_without_inodes_is_not_short_of_them() {
        let none = Left { free: 0, all: 0 };
        assert_eq!(EvictionHard::default().crossed(&[PLENTY, PLENTY, none, PLENTY, none, PLENTY]), []);
    }

    #[test]
    fn soft_thresholds_have_a_time_each() {
        let soft = EvictionSoft::new(
            "pid.available<10,memory.available<1Ki",
            "memory.available=1m30s,pid.available=5s",
        );
        let crossed = soft.expect("valid").crossed(&[Left { free: 1, all: 2000 }; 6]);
        let found: Vec<_> = crossed.iter().map(|(one, patience)| (one.signal, patience.as_secs())).collect();
        assert_eq!(found, [(0, 90), (5, 5)]);
        for (thresholds, times) in
            [("pid.available<10", ""), ("", "pid=5s"), ("", "pid.available=x"), ("x", "")]
        {
            assert!(EvictionSoft::new(thresholds, times).is_err(), "{thresholds:?} {times:?}");
        }
    }

    #[test]
    fn what_is_not_a_threshold_is_refused_by_name() {
        let bad = [
            "memory.available",
            "nodefs<10%",
            "nodefs.available<x",
            "pid.available<-1",
            "nodefs.available<101%",
        ];
        for bad in bad {
            let error = bad.parse::<EvictionHard>().expect_err(bad).to_string();
            assert!(error.contains(bad), "{error}");
        }
    }
}
