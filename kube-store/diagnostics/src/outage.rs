//! Logs the beginning and the end of an outage.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::plain_message;

/// Failures that end within this time are part of normal operation, such as a server's restart.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The grace period for a server that has never answered, and may still be starting.
const STARTUP_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// Failures that are further apart are unrelated.
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Starting,
    Failing,
}

/// A phase and the action that fails.
type ReportKey = (Phase, String);

/// The reports that are in effect. They are process-wide, like the log that they keep free of duplicates.
static REPORTS: Mutex<BTreeMap<ReportKey, Weak<Report>>> = Mutex::new(BTreeMap::new());

/// A line that has been logged, shared by the retry loops that it covers.
#[derive(Debug)]
struct Report {
    key: ReportKey,
    since: Instant,
}

/// Tracks the failures of one retry loop. It logs a warning once they have lasted 10 s, and an informational line
/// at the next success. Every failure is logged at debug level.
///
/// An action is a phrase such as "reach the API server". Loops that fail at the same action share their lines,
/// so that an outage is not logged for each of a hundred watches.
#[derive(Debug, Default)]
pub struct Outage {
    has_succeeded: bool,
    /// The times of the first and the latest failure since the last success.
    failures: Option<[Instant; 2]>,
    report: Option<Arc<Report>>,
}

impl Outage {
    /// Records a failure.
    pub fn failed(&mut self, action: &str, error: &dyn Display) {
        self.log_failure(action, error, false);
    }

    /// Records that a server does not answer. Until the first success this is expected for a minute, and logged
    /// as waiting.
    pub fn unreachable(&mut self, action: &str, error: &dyn Display) {
        self.log_failure(action, error, !self.has_succeeded);
    }

    /// Records a success.
    pub fn recovered(&mut self) {
        if let Some(report) = self.end() {
            let outage = Duration::from_secs(report.since.elapsed().as_secs());
            tracing::info!(?outage, "able to {} again", report.key.1);
        }
    }

    fn log_failure(&mut self, action: &str, error: &dyn Display, may_be_starting: bool) {
        let text = error.to_string();
        let error = &*plain_message(&text);
        match self.advance(action, may_be_starting) {
            Some(Phase::Starting) => tracing::info!(error, "waiting to {action}"),
            Some(Phase::Failing) => tracing::warn!(error, "failed to {action}, retrying"),
            None => tracing::debug!(error, "failed to {action}"),
        }
    }

    /// Records a failure, and returns the phase to log if no loop has logged it yet.
    fn advance(&mut self, action: &str, may_be_starting: bool) -> Option<Phase> {
        let now = Instant::now();
        let related = self.failures.filter(|[_, latest]| now - *latest <= MAX_RETRY_INTERVAL);
        let since = related.map_or(now, |[first, _]| first);
        self.failures = Some([since, now]);
        let phase = match now - since {
            lasted if may_be_starting && lasted < STARTUP_GRACE_PERIOD => Phase::Starting,
            lasted if lasted < GRACE_PERIOD => return None,
            _ => Phase::Failing,
        };
        if self.report.as_ref().is_some_and(|report| report.key.0 >= phase) {
            return None;
        }
        let (key, mut reports) = ((phase, action.to_owned()), REPORTS.lock());
        reports.retain(|_, report| report.strong_count() > 0);
        let shared = reports.get(&key).and_then(Weak::upgrade);
        let is_new = shared.is_none();
        let report = shared.unwrap_or_else(|| Arc::new(Report { key: key.clone(), since }));
        reports.insert(key, Arc::downgrade(&report));
        self.report = Some(report);
        is_new.then_some(phase)
    }

    /// Records a success, and returns the warning that it ends, unless another loop has ended that.
    fn end(&mut self) -> Option<Arc<Report>> {
        (self.has_succeeded, self.failures) = (true, None);
        let report = self.report.take().filter(|report| report.key.0 == Phase::Failing)?;
        let mut reports = REPORTS.lock();
        reports.get(&report.key).filter(|current| current.as_ptr() == Arc::as_ptr(&report))?;
        reports.remove(&report.key);
        Some(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails every loop once a second, and returns the seconds at which a line is logged.
    async fn fail(loops: &mut [Outage], action: &str, seconds: u64) -> Vec<(u64, Phase)> {
        let mut lines = Vec::new();
        for second in 0..seconds {
            for outage in &mut *loops {
                let may_be_starting = !outage.has_succeeded;
                lines.extend(outage.advance(action, may_be_starting).map(|phase| (second, phase)));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        lines
    }

    fn recovery_lines(loops: &mut [Outage]) -> usize {
        loops.iter_mut().filter_map(Outage::end).count()
    }

    #[tokio::test(start_paused = true)]
    async fn outage_of_many_loops_is_logged_once_at_each_end() {
        let mut loops: [Outage; 5] = Default::default();
        assert_eq!(recovery_lines(&mut loops), 0);
        for _ in 0..2 {
            assert_eq!(fail(&mut loops, "a", 300).await, [(10, Phase::Failing)]);
            assert_eq!(recovery_lines(&mut loops), 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn startup_and_short_interruptions_are_no_outage() {
        let mut loops: [Outage; 2] = Default::default();
        assert_eq!(fail(&mut loops, "b", 50).await, [(0, Phase::Starting)]);
        assert_eq!(recovery_lines(&mut loops), 0);
        assert_eq!(fail(&mut loops, "b", 9).await, []);
        tokio::time::sleep(MAX_RETRY_INTERVAL).await;
        assert_eq!(fail(&mut loops, "b", 9).await, []);
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_loop_does_not_hide_later_outage() {
        for _ in 0..2 {
            let lines = fail(&mut [Outage::default()], "c", 70).await;
            assert_eq!(lines, [(0, Phase::Starting), (60, Phase::Failing)]);
        }
    }
}
