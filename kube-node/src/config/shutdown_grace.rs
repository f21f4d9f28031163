//! Grace periods for graceful node shutdown.

use std::time::Duration;

use crate::{Error, Result, pod::spec::SYSTEM_CRITICAL_PRIORITY};

/// The fate of the pods that a graceful node shutdown has stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ShutdownPolicy {
    /// They fail, and their `emptyDir` data is deleted, as upstream's `shutdownGracePeriod` says. Controllers
    /// replace them at once, which suits a node that does not come back.
    #[default]
    Fail,
    /// They become unready and keep their `emptyDir` data. After the reboot, or if the shutdown is cancelled, their
    /// containers follow their restart policy. A container that exits with 0 when it is stopped has not
    /// completed: where that matters, its exit code is reported as 143.
    Suspend,
}

/// The grace periods that pods get during a node shutdown, by pod priority. The default is empty, which
/// disables graceful node shutdown.
///
/// Pods are terminated in groups from the lowest priority to the highest, each group within its period. The
/// next group starts early if the previous one finishes early.
///
/// ```
/// use std::time::Duration;
/// use kube_node::ShutdownGrace;
///
/// // The last 10 of 30 seconds are for critical pods.
/// let grace = ShutdownGrace::new(Duration::from_secs(30), Duration::from_secs(10))?;
/// let same = ShutdownGrace::by_priority([(0, Duration::from_secs(20)), (2_000_000_000, Duration::from_secs(10))]);
/// assert_eq!((&grace, grace.total()), (&same, Duration::from_secs(30)));
/// # Ok::<(), kube_node::Error>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShutdownGrace {
    /// The minimum priority and grace period of each group, sorted by ascending priority.
    periods: Vec<(i32, Duration)>,
}

impl ShutdownGrace {
    /// Creates periods from upstream's `shutdownGracePeriod` and `shutdownGracePeriodCriticalPods`: `all` is
    /// the total, and its last `critical` part is reserved for critical pods. Fractions of a second are
    /// dropped.
    ///
    /// # Errors
    /// Returns `Invalid` if a period is nonzero but shorter than one second, or if `critical` exceeds `all`.
    pub fn new(all: Duration, critical: Duration) -> Result<Self> {
        let invalid = |text: String| Err(Error::Invalid(format!("invalid configuration: {text}")));
        if critical > all {
            return invalid(format!(
                "shutdownGracePeriodCriticalPods {critical:?} must be <= shutdownGracePeriod {all:?}"
            ));
        }
        for (name, time) in [("shutdownGracePeriod", all), ("shutdownGracePeriodCriticalPods", critical)] {
            if !time.is_zero() && time < Duration::from_secs(1) {
                return invalid(format!("{name} {time:?} must be either zero or otherwise >= 1 sec"));
            }
        }
        if all.is_zero() {
            return Ok(Self::default());
        }
        let whole_seconds = |time: Duration| Duration::from_secs(time.as_secs());
        Ok(Self::by_priority([
            (0, whole_seconds(all - critical)),
            (SYSTEM_CRITICAL_PRIORITY, whole_seconds(critical)),
        ]))
    }

    /// Creates periods from upstream's `shutdownGracePeriodByPodPriority`. Each period covers the priorities
    /// from its own up to the next listed one. Pods below the lowest listed priority use the lowest group's
    /// period.
    pub fn by_priority(periods: impl IntoIterator<Item = (i32, Duration)>) -> Self {
        let mut periods: Vec<(i32, Duration)> = periods.into_iter().collect();
        periods.sort_by_key(|(priority, _)| *priority);
        Self { periods }
    }

    /// Gives ordinary pods `period`, and then critical pods the same.
    pub(crate) fn each(period: Duration) -> Self {
        Self::by_priority([(0, period), (SYSTEM_CRITICAL_PRIORITY, period)])
    }

    /// Returns the sum of all grace periods.
    pub fn total(&self) -> Duration {
        self.periods().fold(Duration::ZERO, Duration::saturating_add)
    }

    /// Returns whether no grace periods are configured, which disables graceful node shutdown.
    pub fn is_none(&self) -> bool {
        self.periods.is_empty()
    }

    /// Returns the grace periods in termination order.
    pub(crate) fn periods(&self) -> impl Iterator<Item = Duration> {
        self.periods.iter().map(|(_, period)| *period)
    }

    /// Returns the index of the group that a pod priority belongs to.
    pub(crate) fn group_index(&self, priority: i32) -> usize {
        self.periods.partition_point(|(from, _)| *from <= priority).saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_shutdown_grace_periods_are_rejected() {
        let new =
            |all, critical| ShutdownGrace::new(Duration::from_millis(all), Duration::from_millis(critical));
        assert!(new(0, 0).unwrap().is_none());
        assert_eq!(new(30_500, 10_500).unwrap().total(), Duration::from_secs(30), "whole seconds");
        for (all, critical, expected) in [
            (10_000, 20_000, "shutdownGracePeriodCriticalPods 20s must be <= shutdownGracePeriod 10s"),
            (500, 0, "shutdownGracePeriod 500ms must be either zero or otherwise >= 1 sec"),
            (10_000, 1, "shutdownGracePeriodCriticalPods 1ms must be either zero or otherwise >= 1 sec"),
        ] {
            let error = new(all, critical).unwrap_err().to_string();
            assert_eq!(error, format!("invalid configuration: {expected}"));
        }
    }
}
