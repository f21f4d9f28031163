//! The summary of one reconciliation, from which controllers derive metrics.

use super::{Action, Plan};
use crate::error::Result;
use crate::metrics::MetricSample;
use jiff::Timestamp;
use std::time::Duration;

/// A summary of one reconciliation, taken after its actions have run and before its status updates and Events
/// are written.
#[doc(alias = "Reconciliation")]
#[derive(Debug)]
#[non_exhaustive]
pub struct ReconcileSummary<'a> {
    /// The number of creations, updates and deletions in the plan.
    pub steps: ActionCounts,
    /// The result of executing the plan.
    pub outcome: &'a Result<()>,
    /// The follow-up actions that report the outcome, such as status updates and Events.
    pub report: &'a Plan,
    /// The duration of the reconciliation.
    pub took: Duration,
    /// The current wall-clock time.
    pub now: Timestamp,
}

/// The number of objects that a plan creates, updates and deletes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActionCounts {
    /// The number of creations.
    pub created: usize,
    /// The number of updates and patches.
    pub changed: usize,
    /// The number of deletions. Deleting a collection counts as one.
    pub deleted: usize,
}

impl ActionCounts {
    /// Counts the writes in `actions`, including nested actions.
    pub(crate) fn from_actions(actions: &[Action]) -> Self {
        let mut counts = Self::default();
        for action in actions {
            counts.add(action);
        }
        counts
    }

    fn add(&mut self, action: &Action) {
        match action {
            Action::Create(..) | Action::Ensure(_) => self.created += 1,
            Action::Delete(_) | Action::DeleteCollection(_) => self.deleted += 1,
            Action::SlowStart(nested) | Action::InOrder(nested) | Action::Together(nested) => {
                for action in nested {
                    self.add(action);
                }
            }
            Action::Announced(step, _) => self.add(step),
            Action::Event(_) => {}
            _ => self.changed += 1,
        }
    }
}

impl ReconcileSummary<'_> {
    /// Returns the seconds elapsed between `at` and this reconciliation.
    pub(crate) fn seconds_since(&self, at: Timestamp) -> f64 {
        self.now.duration_since(at).as_secs_f64()
    }

    /// Returns one sample per operation (create, update, delete) with its count, or none if the plan failed.
    pub(crate) fn operation_samples(&self, metric: &'static str) -> Vec<MetricSample> {
        if self.outcome.is_err() {
            return Vec::new();
        }

        let ActionCounts { created, changed, deleted } = self.steps;
        [("create", created), ("update", changed), ("delete", deleted)]
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .map(|(operation, count)| MetricSample::of(metric, [("operation", operation)], count as f64))
            .collect()
    }
}
