//! The hard and soft eviction thresholds for memory, disk and PID pressure.

use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::{
    Capacity, Error, Result,
    host::availability::{Availability, PerSignal, Signal, SignalObservations},
    pod::quantity,
};

/// The minimum that must be available of a resource, as a fraction of capacity or an absolute amount. Below
/// it the node reports pressure.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Threshold {
    /// A fraction of capacity, from 0 to 1.
    Share(f64),
    /// An absolute number of bytes, inodes or PIDs.
    Amount(i64),
}

impl Threshold {
    fn amount_of(self, all: f64) -> f64 {
        match self {
            Self::Share(share) => all * share,
            Self::Amount(amount) => amount as f64,
        }
    }

    /// Returns the eviction threshold as an absolute amount if less of the resource is available, and `None`
    /// otherwise.
    fn violated_minimum(self, observed: Availability) -> Option<u64> {
        // A filesystem without inode accounting reports a capacity of 0, which is not pressure.
        if observed.capacity == 0 {
            return None;
        }

        let minimum = self.amount_of(observed.capacity as f64);
        if (observed.available as f64) < minimum { Some(minimum as u64) } else { None }
    }

    /// Parses a percentage from 0% to 100%, or a quantity that is not negative.
    fn parse(text: &str) -> Option<Self> {
        if let Some(percent) = text.strip_suffix('%') {
            let percent: f64 = percent.parse().ok()?;
            if (0.0..=100.0).contains(&percent) { Some(Self::Share(percent / 100.0)) } else { None }
        } else {
            let amount = quantity::parse(&Quantity(text.to_owned()))?;
            if amount >= 0 { Some(Self::Amount(amount)) } else { None }
        }
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MIB: i64 = 1 << 20;
        match *self {
            // Rounding to six decimals hides the error of the division by 100.
            Self::Share(share) => write!(f, "{}%", (share * 1e8).round() / 1e6),
            Self::Amount(amount) if amount > 0 && amount % MIB == 0 => write!(f, "{}Mi", amount / MIB),
            Self::Amount(amount) => write!(f, "{amount}"),
        }
    }
}

/// An eviction threshold that is met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MetEvictionThreshold {
    pub(crate) signal: Signal,
    pub(crate) minimum: u64,
    pub(crate) available: u64,
}

/// Hard eviction thresholds. Below them the node reports `MemoryPressure`, `DiskPressure` or `PIDPressure`,
/// which keeps new pods away, and evicts pods until enough is available again.
///
/// Parsed from the kubelet's `--eviction-hard` syntax. A signal that is not listed has no threshold:
///
/// ```
/// let thresholds: kube_node::EvictionHard = "memory.available<100Mi,nodefs.available<5%".parse()?;
/// assert!("nodefs.available<5 percent".parse::<kube_node::EvictionHard>().is_err());
/// # Ok::<(), kube_node::Error>(())
/// ```
///
/// The default is upstream's
/// `memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%`,
/// and `pid.available<10%`. Memory and PIDs are those of the host, or of the pods' cgroup or one above it if
/// that is closer to a threshold.
/// `nodefs` is the filesystem of [`Config::root_dir`](crate::Config::root_dir), and `imagefs` that of
/// [`ImageUsage::image_fs`](crate::seam::ImageUsage::image_fs).
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EvictionHard {
    thresholds: PerSignal<Option<Threshold>>,
}

impl Default for EvictionHard {
    fn default() -> Self {
        let thresholds = PerSignal {
            memory: Some(Threshold::Amount(100 << 20)),
            node_fs_bytes: Some(Threshold::Share(0.10)),
            node_fs_inodes: Some(Threshold::Share(0.05)),
            image_fs_bytes: Some(Threshold::Share(0.15)),
            image_fs_inodes: Some(Threshold::Share(0.05)),
            pids: Some(Threshold::Share(0.10)),
        };
        Self { thresholds }
    }
}

impl EvictionHard {
    const NONE: Self = Self { thresholds: PerSignal::all(None) };

    /// Returns the thresholds in the form of a `KubeletConfiguration`'s `evictionHard` map.
    #[must_use]
    pub fn by_signal(&self) -> BTreeMap<&'static str, String> {
        let mut by_signal = BTreeMap::new();
        for signal in Signal::ALL {
            if let Some(threshold) = self.thresholds[signal] {
                by_signal.insert(signal.name(), threshold.to_string());
            }
        }
        by_signal
    }

    /// Returns the free bytes that the thresholds require on a filesystem of this `size` that holds pods and
    /// images, or `None` if `free` is enough.
    #[must_use]
    pub fn disk_shortage(&self, free: u64, size: u64) -> Option<u64> {
        let nodefs = self.thresholds.node_fs_bytes;
        let imagefs = self.thresholds.image_fs_bytes;
        let observed = Availability { available: free, capacity: size };

        let nodefs_minimum = nodefs.and_then(|threshold| threshold.violated_minimum(observed));
        let imagefs_minimum = imagefs.and_then(|threshold| threshold.violated_minimum(observed));
        nodefs_minimum.max(imagefs_minimum)
    }

    /// Returns the memory and disk space that the thresholds require to stay free.
    pub(crate) fn reserved_capacity(&self, capacity: Capacity) -> Capacity {
        let memory = self.thresholds.memory;
        let nodefs = self.thresholds.node_fs_bytes;
        Capacity {
            cpu_millis: 0,
            memory_bytes: memory.map_or(0, |minimum| minimum.amount_of(capacity.memory_bytes as f64) as i64),
            disk_bytes: nodefs.map_or(0, |minimum| minimum.amount_of(capacity.disk_bytes as f64) as i64),
        }
    }

    /// Returns the hard eviction thresholds that the observed signals meet.
    pub(crate) fn thresholds_met(&self, observed: &SignalObservations) -> Vec<MetEvictionThreshold> {
        let mut met = Vec::new();
        for signal in Signal::ALL {
            if let Some(threshold) = self.thresholds[signal]
                && let Some(minimum) = threshold.violated_minimum(observed[signal])
            {
                met.push(MetEvictionThreshold { signal, minimum, available: observed[signal].available });
            }
        }
        met
    }
}

/// Soft eviction thresholds, which must be met for a grace period before a pod is evicted gracefully. There
/// are none by default.
///
/// ```
/// let thresholds = kube_node::EvictionSoft::new("memory.available<500Mi", "memory.available=1m30s")?;
/// assert!(kube_node::EvictionSoft::new("memory.available<500Mi", "").is_err());
/// # Ok::<(), kube_node::Error>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EvictionSoft {
    thresholds: EvictionHard,
    grace_periods: PerSignal<Duration>,
}

impl Default for EvictionSoft {
    fn default() -> Self {
        Self { thresholds: EvictionHard::NONE, grace_periods: PerSignal::all(Duration::ZERO) }
    }
}

impl EvictionSoft {
    /// Parses thresholds in the syntax of [`EvictionHard`], and each signal's grace period in the kubelet's
    /// `--eviction-soft-grace-period` syntax.
    ///
    /// # Errors
    /// Returns `Invalid` naming the part that cannot be parsed, or the threshold that has no grace period.
    pub fn new(thresholds: &str, grace_periods: &str) -> Result<Self> {
        let thresholds: EvictionHard = thresholds.parse()?;
        let configured = parse_grace_periods(grace_periods)?;

        let mut grace_periods = PerSignal::all(Duration::ZERO);
        for signal in Signal::ALL {
            if let Some(period) = configured[signal] {
                grace_periods[signal] = period;
            } else if thresholds.thresholds[signal].is_some() {
                let name = signal.name();
                let text = format!("grace period must be specified for the soft eviction threshold {name}");
                return Err(Error::Invalid(text));
            }
        }
        Ok(Self { thresholds, grace_periods })
    }

    /// Returns the soft eviction thresholds that the observed signals meet, each with its grace period.
    pub(crate) fn thresholds_met(
        &self,
        observed: &SignalObservations,
    ) -> Vec<(MetEvictionThreshold, Duration)> {
        self.thresholds
            .thresholds_met(observed)
            .into_iter()
            .map(|met| (met, self.grace_periods[met.signal]))
            .collect()
    }
}

/// Splits a comma-separated list of settings.
fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|entry| !entry.is_empty())
}

/// Returns whether a setting is for `containerfs`. As upstream, those are ignored: that filesystem has the
/// thresholds of the one that it is part of.
fn is_for_containerfs(entry: &str) -> bool {
    let signal = entry.split(['<', '=']).next();
    matches!(signal, Some("containerfs.available" | "containerfs.inodesFree"))
}

fn parse_grace_periods(list: &str) -> Result<PerSignal<Option<Duration>>> {
    let mut periods = PerSignal::all(None);
    for entry in entries(list) {
        if is_for_containerfs(entry) {
            tracing::warn!(%entry, "ignoring an eviction setting for containerfs");
            continue;
        }

        let (signal, period) = parse_grace_period(entry).ok_or_else(|| {
            Error::Invalid(format!("eviction grace period {entry:?}: needs the form SIGNAL=TIME"))
        })?;
        periods[signal] = Some(period);
    }
    Ok(periods)
}

/// Parses `SIGNAL=TIME`.
fn parse_grace_period(entry: &str) -> Option<(Signal, Duration)> {
    let (name, period) = entry.split_once('=')?;
    let period = kube_api_values::duration::parse_unsigned(period).ok()?;
    Some((Signal::from_name(name)?, period))
}

impl FromStr for EvictionHard {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut thresholds = PerSignal::all(None);
        for entry in entries(text) {
            if is_for_containerfs(entry) {
                tracing::warn!(%entry, "ignoring an eviction setting for containerfs");
                continue;
            }

            let invalid = |reason: &str| Error::Invalid(format!("eviction threshold {entry:?}: {reason}"));
            let Some((name, value)) = entry.split_once('<') else {
                return Err(invalid("needs the form SIGNAL<VALUE"));
            };
            let Some(signal) = Signal::from_name(name) else {
                let known = Signal::ALL.map(Signal::name).join(", ");
                return Err(invalid(&format!("knows the signals {known}")));
            };
            let Some(threshold) = Threshold::parse(value) else {
                return Err(invalid("needs a quantity or a percentage from 0% to 100%"));
            };
            thresholds[signal] = Some(threshold);
        }
        Ok(Self { thresholds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULLY_AVAILABLE: Availability = Availability { available: 1 << 40, capacity: 1 << 40 };

    #[test]
    fn containerfs_thresholds_are_ignored() {
        let parse = |text: &str| text.parse::<EvictionHard>().unwrap();
        assert_eq!(parse("containerfs.available<9%,nodefs.available<5%"), parse("nodefs.available<5%"));
        let soft = EvictionSoft::new("containerfs.inodesFree<9%", "containerfs.inodesFree=1m");
        assert_eq!(soft.unwrap(), EvictionSoft::default());
    }

    #[test]
    fn default_eviction_thresholds_are_upstreams_and_one_for_pids() {
        let text = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%,pid.available<10%";
        assert_eq!(text.parse::<EvictionHard>().expect("valid"), EvictionHard::default());
    }

    #[test]
    fn eviction_threshold_is_met_only_below_its_value() {
        let rules: EvictionHard =
            "memory.available<1Ki,nodefs.available<50%,pid.available<10".parse().expect("valid");
        let free = |available| Availability { available, capacity: 2000 };
        let observed = |memory, disk, pids| PerSignal {
            memory: free(memory),
            node_fs_bytes: free(disk),
            image_fs_bytes: free(disk),
            pids: free(pids),
            ..PerSignal::all(free(0))
        };
        assert_eq!(rules.thresholds_met(&observed(1024, 1000, 10)), []);
        let crossed = |signal, minimum| MetEvictionThreshold { signal, minimum, available: minimum - 1 };
        let expected =
            [crossed(Signal::Memory, 1024), crossed(Signal::NodeFsBytes, 1000), crossed(Signal::Pids, 10)];
        assert_eq!(rules.thresholds_met(&observed(1023, 999, 9)), expected);
    }

    #[test]
    fn filesystem_without_inodes_has_no_inode_pressure() {
        let none = Availability { available: 0, capacity: 0 };
        let observed =
            PerSignal { node_fs_inodes: none, image_fs_inodes: none, ..PerSignal::all(FULLY_AVAILABLE) };
        assert_eq!(EvictionHard::default().thresholds_met(&observed), []);
    }

    #[test]
    fn soft_eviction_thresholds_require_grace_periods() {
        let soft = EvictionSoft::new(
            "pid.available<10,memory.available<1Ki",
            "memory.available=1m30s,pid.available=5s",
        );
        let crossed = soft
            .expect("valid")
            .thresholds_met(&PerSignal::all(Availability { available: 1, capacity: 2000 }));
        let found: Vec<_> = crossed.iter().map(|(met, periods)| (met.signal, periods.as_secs())).collect();
        assert_eq!(found, [(Signal::Memory, 90), (Signal::Pids, 5)]);
        for (thresholds, times) in
            [("pid.available<10", ""), ("", "pid=5s"), ("", "pid.available=x"), ("x", "")]
        {
            assert!(EvictionSoft::new(thresholds, times).is_err(), "{thresholds:?} {times:?}");
        }
    }

    #[test]
    fn invalid_eviction_threshold_is_named_in_error() {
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
