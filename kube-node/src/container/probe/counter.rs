//! Success and failure thresholds of probes.

/// Counts consecutive probe results against the success and failure thresholds.
#[derive(Debug, Clone)]
pub(crate) struct ProbeThresholdCounter {
    success_threshold: u32,
    failure_threshold: u32,
    last: Option<bool>,
    consecutive: u32,
}

impl ProbeThresholdCounter {
    pub(crate) fn new(success_threshold: i32, failure_threshold: i32) -> Self {
        let at_least_one = |n: i32| u32::try_from(n).unwrap_or(1).max(1);
        Self {
            success_threshold: at_least_one(success_threshold),
            failure_threshold: at_least_one(failure_threshold),
            last: None,
            consecutive: 0,
        }
    }

    /// Records one attempt. Returns its result if the threshold is reached, and again for each further
    /// identical result.
    pub(crate) fn record(&mut self, success: bool) -> Option<bool> {
        self.consecutive = if self.last == Some(success) { self.consecutive.saturating_add(1) } else { 1 };
        self.last = Some(success);
        let needed = if success { self.success_threshold } else { self.failure_threshold };
        (self.consecutive >= needed).then_some(success)
    }
}
