//! What can be counted of one look at a key.

use super::{Action, Plan};
use crate::Result;
use crate::metrics::Tally;
use jiff::Timestamp;
use std::time::Duration;

/// One reconciliation of a key, after its plan has been executed and before its report is.
#[doc(alias = "Reconciliation")]
#[derive(Debug)]
#[non_exhaustive]
pub struct Look<'a> {
    /// What the plan asked for.
    pub steps: Steps,
    /// The result of executing the plan.
    pub outcome: &'a Result<()>,
    /// The plan that reports the outcome.
    pub report: &'a Plan,
    /// The duration of the reconciliation.
    pub took: Duration,
    /// The time.
    pub now: Timestamp,
}

/// How many objects a plan creates, changes and deletes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Steps {
    /// Creations.
    pub created: usize,
    /// Updates and patches.
    pub changed: usize,
    /// Deletions; that of a whole collection is one.
    pub deleted: usize,
}

impl Steps {
    /// Those in some actions.
    pub(crate) fn of(actions: &[Action]) -> Self {
        let mut steps = Self::default();
        actions.iter().for_each(|action| steps.add(action));
        steps
    }

    fn add(&mut self, action: &Action) {
        match action {
            Action::Create(..) | Action::Ensure(_) => self.created += 1,
            Action::Delete(_) | Action::DeleteCollection(_) => self.deleted += 1,
            Action::SlowStart(all) | Action::InOrder(all) | Action::Together(all) => {
                all.iter().for_each(|action| self.add(action));
            }
            Action::Announced(step, _) => self.add(step),
            Action::Event(_) => {}
            _ => self.changed += 1,
        }
    }
}

impl Look<'_> {
    /// The seconds since some time.
    pub(crate) fn since(&self, at: Timestamp) -> f64 {
        self.now.duration_since(at).as_secs_f64()
    }

    /// The steps by what they do, if they were all done.
    pub(crate) fn changes(&self, metric: &'static str) -> Vec<Tally> {
        let Steps { created, changed, deleted } = self.steps;
        let all = [("create", created), ("update", changed), ("delete", deleted)];
        let done = all.into_iter().filter(|(_, count)| *count > 0 && self.outcome.is_ok());
        done.map(|(operation, count)| Tally::of(metric, [("operation", operation)], count as f64)).collect()
    }
}
