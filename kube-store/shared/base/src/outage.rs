//! Logs the beginning and the end of an outage.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::plain_message;

/// Failures that end within this time are part of normal operation, such as a server's restart.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The grace period for a server that has never answered, and may still be starting.
const STARTUP_GRACE_PERIOD: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Starting,
    Failing,
}

/// Whether a failure can be explained by a server that is still starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Startup {
    Possible,
    Over,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReportKey {
    phase: Phase,
    action: String,
}

/// The reports that are in effect. They are process-wide, like the log that they keep free of duplicates.
static REPORTS: Mutex<BTreeMap<ReportKey, Weak<Report>>> = Mutex::new(BTreeMap::new());

/// A line that has been logged, shared by the retry loops that it covers.
#[derive(Debug)]
struct Report {
    key: ReportKey,
    since: Instant,
    /// Whether one of the loops has succeeded, and logged the end.
    has_ended: AtomicBool,
}

/// One loop's failures at one action since its last success.
#[derive(Debug)]
struct Failures {
    since: Instant,
    report: Option<Arc<Report>>,
}

/// Tracks the failures of one retry loop. It logs a warning once they have lasted 10 s, and an informational line
/// at the next success. Every failure is logged at debug level.
///
/// An action is a phrase such as "reach the API server". Loops that fail at the same action share their lines,
/// so that an outage is not logged for each of a hundred watches. A loop must have a fixed set of actions.
#[derive(Debug, Default)]
pub struct Outage {
    has_succeeded: bool,
    /// By action, so that a warning about one fault does not hide another that follows it.
    failures: BTreeMap<String, Failures>,
}

impl Outage {
    /// Records a failure.
    pub fn failed(&mut self, action: &str, error: &dyn Display) {
        self.log_failure(action, error, Startup::Over);
    }

    /// Records that a server does not answer. Until the first success this is expected for a minute, and logged
    /// as waiting.
    pub fn unreachable(&mut self, action: &str, error: &dyn Display) {
        self.log_failure(action, error, self.startup());
    }

    /// Records a success.
    pub fn recovered(&mut self) {
        for report in self.end() {
            let outage = Duration::from_secs(report.since.elapsed().as_secs());
            tracing::info!(?outage, "able to {} again", report.key.action);
        }
    }

    fn startup(&self) -> Startup {
        if self.has_succeeded { Startup::Over } else { Startup::Possible }
    }

    fn log_failure(&mut self, action: &str, error: &dyn Display, startup: Startup) {
        let text = error.to_string();
        let error = &*plain_message(&text);
        match self.advance(action, startup) {
            Some(Phase::Starting) => tracing::info!(error, "waiting to {action}"),
            Some(Phase::Failing) => tracing::warn!(error, "failed to {action}, retrying"),
            None => tracing::debug!(error, "failed to {action}"),
        }
    }

    /// Records a failure, and returns the phase to log if no loop has logged it yet.
    fn advance(&mut self, action: &str, startup: Startup) -> Option<Phase> {
        let now = Instant::now();
        let failures = self.failures.entry(action.to_owned()).or_insert(Failures::since(now));

        // The log says that the outage is over, so failures that go on are a new one.
        if failures.report.as_ref().is_some_and(|report| report.has_ended()) {
            *failures = Failures::since(now);
        }

        let lasted = now - failures.since;
        let phase = if startup == Startup::Possible && lasted < STARTUP_GRACE_PERIOD {
            Phase::Starting
        } else if lasted >= GRACE_PERIOD {
            Phase::Failing
        } else {
            return None;
        };

        let is_reported = failures.report.as_ref().is_some_and(|report| report.key.phase >= phase);
        if is_reported {
            return None;
        }

        let (report, is_new) = Report::share(ReportKey { phase, action: action.to_owned() }, failures.since);
        failures.report = Some(report);
        is_new.then_some(phase)
    }

    /// Records a success, and returns the warnings that it ends, unless another loop has ended them.
    fn end(&mut self) -> Vec<Arc<Report>> {
        self.has_succeeded = true;

        let mut ended = Vec::new();
        for failures in std::mem::take(&mut self.failures).into_values() {
            if let Some(report) = failures.report
                && report.key.phase == Phase::Failing
            {
                let had_ended = report.has_ended.swap(true, Ordering::Relaxed);
                if !had_ended {
                    ended.push(report);
                }
            }
        }
        ended
    }
}

impl Failures {
    fn since(since: Instant) -> Self {
        Self { since, report: None }
    }
}

impl Report {
    /// Returns the report that is in effect for `key`, and whether this call has created it.
    fn share(key: ReportKey, since: Instant) -> (Arc<Self>, bool) {
        let mut reports = REPORTS.lock();
        reports.retain(|_, report| report.upgrade().is_some_and(|report| !report.has_ended()));
        if let Some(report) = reports.get(&key).and_then(Weak::upgrade) {
            return (report, false);
        }
        let report = Arc::new(Self { key: key.clone(), since, has_ended: AtomicBool::new(false) });
        reports.insert(key, Arc::downgrade(&report));
        (report, true)
    }

    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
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
                let startup = outage.startup();
                if let Some(phase) = outage.advance(action, startup) {
                    lines.push((second, phase));
                }
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        lines
    }

    fn recovery_lines(loops: &mut [Outage]) -> usize {
        loops.iter_mut().flat_map(Outage::end).count()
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
        assert_eq!(recovery_lines(&mut loops), 0);
        assert_eq!(fail(&mut loops, "b", 9).await, []);
    }

    #[tokio::test(start_paused = true)]
    async fn fault_that_outlasts_or_follows_outage_is_logged() {
        let mut loops: [Outage; 2] = Default::default();
        recovery_lines(&mut loops);
        assert_eq!(fail(&mut loops, "d", 20).await, [(10, Phase::Failing)]);
        assert_eq!(recovery_lines(&mut loops[..1]), 1);
        assert_eq!(fail(&mut loops[1..], "d", 20).await, [(10, Phase::Failing)]);
        assert_eq!(fail(&mut loops[1..], "e", 20).await, [(10, Phase::Failing)]);
        assert_eq!(fail(&mut loops[1..], "d", 20).await, []);
        assert_eq!(recovery_lines(&mut loops), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn outage_with_rare_retries_is_logged() {
        let mut outage = Outage::default();
        assert_eq!(outage.advance("f", Startup::Over), None);
        tokio::time::sleep(Duration::from_secs(900)).await;
        assert_eq!(outage.advance("f", Startup::Over), Some(Phase::Failing));
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_loop_does_not_hide_later_outage() {
        for _ in 0..2 {
            let lines = fail(&mut [Outage::default()], "c", 70).await;
            assert_eq!(lines, [(0, Phase::Starting), (60, Phase::Failing)]);
        }
    }
}
