//! How long the steps of admission take. Every write asks, so nothing is looked up by name here: each step keeps its own rows.

use std::sync::{Arc, OnceLock};

use kube_api_schema::error::Result;
use kube_api_storage::metrics::spread::Spread;
use tokio::time::Instant;

use super::matching::Action;
use super::{Admission, Counts};

const ACTIONS: [&str; 4] = ["CREATE", "UPDATE", "DELETE", "CONNECT"];
const REJECTED: [&str; 2] = ["false", "true"];

/// What all steps do one after another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Admit,
    Validate,
}

/// The rows of one step, or of all together, by phase, action, and whether it refused.
type Cells = [OnceLock<Arc<Spread>>; 2 * ACTIONS.len() * REJECTED.len()];

/// What is counted of a server's steps.
#[derive(Debug, Default)]
pub(crate) struct Reviews {
    pub(crate) counts: Counts,
    phases: Cells,
    /// By the place of a step.
    steps: Vec<(String, Cells)>,
}

impl Reviews {
    /// From now on these are the steps.
    pub(super) fn begin(&mut self, steps: &[Arc<dyn Admission>]) {
        self.steps = steps.iter().map(|step| (step.name().to_owned(), Cells::default())).collect();
    }

    pub(super) fn phase(&self, phase: Phase, action: Action) -> Watch<'_> {
        let action = ACTIONS.iter().position(|known| *known == action.0).unwrap_or_default();
        let begun = Instant::now();
        Watch { reviews: self, phase, action, begun, last: begun }
    }
}

/// Times steps, each from the end of the one before it: a look at the clock is a good part of what most of them take.
pub(super) struct Watch<'r> {
    reviews: &'r Reviews,
    phase: Phase,
    action: usize,
    begun: Instant,
    last: Instant,
}

impl Watch<'_> {
    /// Counts the step at a place, and hands on what came of it. The phase ends with an error.
    pub(super) fn step(&mut self, at: usize, outcome: Result<()>) -> Result<()> {
        let (now, refused) = (Instant::now(), usize::from(outcome.is_err()));
        if let Some((name, cells)) = self.reviews.steps.get(at) {
            let row = || {
                let [ty, action, refused] = self.labels(refused);
                self.reviews.counts.steps.each.of([name, ty, action, refused])
            };
            let row = cells[self.cell(refused)].get_or_init(row);
            row.observe((now - self.last).as_secs_f64());
        }
        self.last = now;
        if outcome.is_err() {
            self.ended(refused);
        }
        outcome
    }

    /// Counts a phase in which nobody refused.
    pub(super) fn end(self) {
        self.ended(0);
    }

    fn ended(&self, refused: usize) {
        let row = || self.reviews.counts.steps.phases.of(self.labels(refused));
        let row = self.reviews.phases[self.cell(refused)].get_or_init(row);
        row.observe((self.last - self.begun).as_secs_f64());
    }

    fn cell(&self, refused: usize) -> usize {
        (usize::from(self.phase == Phase::Validate) * ACTIONS.len() + self.action) * REJECTED.len() + refused
    }

    fn labels(&self, refused: usize) -> [&'static str; 3] {
        let ty = if self.phase == Phase::Admit { "admit" } else { "validate" };
        [ty, ACTIONS[self.action], REJECTED[refused]]
    }
}
