//! Grace periods of graceful node shutdown.

use std::time::Duration;

use crate::{Error, Result};

/// From this priority on pods are critical, and end last.
const CRITICAL: i32 = 2_000_000_000;

/// How long pods have to end when the node is shutting down, by priority. By default there is no such time, and the machine takes its pods with it.
///
/// Those of the lowest priority end first, within their time; then the next. Who is done sooner lets the others begin sooner.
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
    /// From which priority on, and how long; the lowest priority first.
    periods: Vec<(i32, Duration)>,
}

impl ShutdownGrace {
    /// `all` of the time for all pods, of which the last `critical` is for critical ones: upstream's `shutdownGracePeriod` and
    /// `shutdownGracePeriodCriticalPods`. Parts of seconds do not count.
    ///
    /// # Errors
    /// `Invalid` for times below a second that are not 0, and when there is more for critical pods than for all.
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
        let whole = |time: Duration| Duration::from_secs(time.as_secs());
        Ok(Self::by_priority([(0, whole(all - critical)), (CRITICAL, whole(critical))]))
    }

    /// A time for the pods of each priority and those above it, up to the next one named: upstream's `shutdownGracePeriodByPodPriority`. Pods below
    /// the lowest belong to that.
    pub fn by_priority(periods: impl IntoIterator<Item = (i32, Duration)>) -> Self {
        let mut periods: Vec<(i32, Duration)> = periods.into_iter().collect();
        periods.sort_by_key(|(priority, _)| *priority);
        Self { periods }
    }

    /// How long all of it may take.
    pub fn total(&self) -> Duration {
        self.periods().fold(Duration::ZERO, Duration::saturating_add)
    }

    /// Whether pods have no time of their own.
    pub fn is_none(&self) -> bool {
        self.periods.is_empty()
    }

    /// The times, the first one first.
    pub(super) fn periods(&self) -> impl Iterator<Item = Duration> {
        self.periods.iter().map(|(_, period)| *period)
    }

    /// The place of a priority among the times.
    pub(super) fn place(&self, priority: i32) -> usize {
        self.periods.partition_point(|(from, _)| *from <= priority).saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_that_make_no_sense_are_refused() {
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
