//! The clean runs, as the standard for the perturbed ones.

use std::collections::{BTreeMap, BTreeSet};

use super::baseline::Baseline;
use super::perturbation::{END, Perturbation};
use super::run::Outcome;
use super::step_gate::Step;
use super::trace::Trace;
use super::violation::Violation;
use super::{Explorer, State};

/// A clean run up to one point.
pub(super) struct Expectation<'a> {
    pub(super) trace: &'a Trace,
    pub(super) baseline: Baseline<'a>,
}

impl<'a> Expectation<'a> {
    fn new(explorer: &'a Explorer, trace: &'a Trace, state: &'a State) -> Self {
        Self { trace, baseline: Baseline::new(state, &explorer.ignored, trace.written_resources()) }
    }
}

/// The states that a perturbed run must reach: before each step, and at the end.
pub(super) struct Reference<'a> {
    pub(super) end: Expectation<'a>,
    /// The settled state just before each step, by the step's number.
    steps: BTreeMap<usize, StepExpectation<'a>>,
}

/// The settled state of the clean run just before one of its steps.
struct StepExpectation<'a> {
    /// The step's operation. Another run may do something else in its step of the same number.
    operation: &'a str,
    expected: Expectation<'a>,
}

impl<'a> Reference<'a> {
    /// Takes the end from `clean`, and the steps from `paused`.
    pub(super) fn new(explorer: &'a Explorer, clean: &'a Outcome, paused: Option<&'a Outcome>) -> Self {
        let mut steps = BTreeMap::new();
        if let Some(paused) = paused {
            for checkpoint in &paused.pause_log.checkpoints {
                let operation = checkpoint.step.operation.as_str();
                let expected = Expectation::new(explorer, &paused.trace, &checkpoint.state);
                steps.insert(checkpoint.step.number, StepExpectation { operation, expected });
            }
        }
        Self { end: Expectation::new(explorer, &clean.trace, &clean.state), steps }
    }

    /// Learns from another clean run what is random, or depends on timing.
    pub(super) fn calibrate(&mut self, other: &Outcome) {
        self.end.baseline.calibrate(&other.state);
        for checkpoint in &other.pause_log.checkpoints {
            if let Some(step) = self.steps.get_mut(&checkpoint.step.number)
                && step.operation == checkpoint.step.operation
            {
                step.expected.baseline.calibrate(&checkpoint.state);
            }
        }

        // A random choice among few values may have been the same in all runs at one step.
        let unstable = self.unstable();
        for step in self.steps.values_mut() {
            step.expected.baseline.unstable.clone_from(&unstable);
        }
    }

    /// Returns the settled state before a step, unless the clean run did something else in the step of that number.
    pub(super) fn before(&self, step: &Step) -> Option<&Expectation<'a>> {
        let clean = self.steps.get(&step.number)?;
        if clean.operation == step.operation { Some(&clean.expected) } else { None }
    }

    /// Whether the scenario is known to tolerate the pause that a perturbation needs.
    pub(super) fn allows(&self, perturbation: &Perturbation) -> bool {
        match perturbation {
            Perturbation::AtStep { step, .. } => *step == END || self.steps.contains_key(step),
            _ => true,
        }
    }

    /// Returns the first settled state that follows a step.
    pub(super) fn after_step(&self, number: usize) -> &Expectation<'a> {
        self.steps.range(number + 1..).next().map_or(&self.end, |(_, step)| &step.expected)
    }

    /// Compares a run again, at the point where it ended.
    pub(super) fn compare(&self, outcome: &Outcome) -> Option<Violation> {
        let step = outcome.pause_log.failed_step.as_ref();
        let expected = step.and_then(|step| self.before(step)).unwrap_or(&self.end);

        let differences = expected.baseline.differences(&outcome.state, outcome.perturbation.caches());
        let violation = Violation::from_differences(&differences)?;
        match step {
            Some(step) => Some(violation.before(step)),
            None => Some(violation),
        }
    }

    /// Returns the objects and fields that differ between clean runs at any point.
    pub(super) fn unstable(&self) -> BTreeSet<String> {
        let all = self.steps.values().map(|step| &step.expected).chain([&self.end]);
        all.flat_map(|expected| &expected.baseline.unstable).cloned().collect()
    }
}
