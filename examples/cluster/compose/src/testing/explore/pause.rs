//! Pauses the scenario between its steps, to record the state of a clean run or to compare with it.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::perturbation::{DOWNTIME, Perturbation, StepFault};
use super::reference::Expectation;
use super::run::Run;
use super::step_gate::{PendingStep, Step};
use super::violation::Violation;
use super::{State, Symptom};

/// The time without changes after which a paused run is compared again.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The number of differences that explain a failed scenario.
const MAX_EXPLANATIONS: usize = 3;

/// The steps before which a run pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pauses {
    Never,
    /// A clean run settles before this step and all later ones.
    From(usize),
    /// A run is compared before each step that follows its perturbation. Until then it keeps the timing of the
    /// clean run from which it was planned.
    OncePerturbed,
    /// Like `OncePerturbed`, but steps go ahead while the perturbation is in effect.
    OnceRecovered,
}

/// The settled state of a clean run just before a step.
pub(super) struct Checkpoint {
    pub(super) step: Step,
    pub(super) state: State,
}

/// The pauses that a run has made.
#[derive(Default)]
pub(super) struct PauseLog {
    /// The first step before which the run paused.
    pub(super) first_step: Option<usize>,
    /// The step before which the run failed.
    pub(super) failed_step: Option<Step>,
    /// Whether a pause kept a step from happening while the perturbation was in effect.
    pub(super) has_avoided_overlap: bool,
    pub(super) checkpoints: Vec<Checkpoint>,
    /// The steps before which a clean run did not settle, with the reasons.
    pub(super) unsettled: Vec<String>,
}

impl Run<'_> {
    /// Lets the scenario's steps begin, until one fails or the scenario's time is up. Pauses do not count.
    pub(super) async fn admit_steps(&self, mut steps: mpsc::Receiver<PendingStep>) -> Violation {
        let limit = self.explorer.scenario_timeout;
        let mut remaining = limit;
        loop {
            let start = Instant::now();
            let Ok(Some(PendingStep { step, release })) = timeout(remaining, steps.recv()).await else {
                let message = format!("it did not end within its scenario_timeout of {limit:?}");
                return Violation { is_scenario_timeout: true, ..self.scenario_failure(&message) };
            };
            remaining = remaining.saturating_sub(start.elapsed());

            if let Err(violation) = self.begin_step(step).await {
                return violation;
            }
            drop(release);
        }
    }

    /// Adds the differences from the clean run, because the waits of a function cannot name what they lack.
    pub(super) fn scenario_failure(&self, message: &str) -> Violation {
        let mut violation = Violation::new(Symptom::ScenarioFailed, message);

        if !self.proxy.is_program
            && let Some(reference) = self.reference
        {
            let state = self.current_state();
            let expected = reference.after_step(state.step.number);
            let differences = expected.baseline.differences(&state, self.proxy.perturbation.caches());
            let lines = differences.iter().take(MAX_EXPLANATIONS).map(|difference| difference.describe());
            violation.details.splice(..0, lines);
        }
        violation
    }

    async fn begin_step(&self, step: Step) -> Result<(), Violation> {
        if step.can_pause {
            let fault = self.perturb_before(step.number).await;
            if fault != Some(StepFault::Downtime) {
                self.pause(&step, fault).await?;
            }
        }

        self.state.borrow_mut().step = (&step).into();
        self.recorder.record_step(step);
        Ok(())
    }

    /// Applies the run's perturbation to the idle operator, if it belongs to this step.
    pub(super) async fn perturb_before(&self, number: usize) -> Option<StepFault> {
        let Perturbation::AtStep { step, fault } = self.proxy.perturbation else { return None };
        if step != number {
            return None;
        }

        self.pause_log.borrow_mut().first_step.get_or_insert(number);
        let _still_changing = self.wait_until_quiet(self.explorer.settle_time).await;
        match fault {
            StepFault::Restart => self.proxy.crash("the idle operator restarts".to_owned()),
            StepFault::Downtime => self.proxy.crash(format!("the operator is down during step {number}")),
            StepFault::Rewind { .. } => self.proxy.rewind(),
        }
        Some(fault)
    }

    async fn pause(&self, step: &Step, fault: Option<StepFault>) -> Result<(), Violation> {
        match self.pauses {
            Pauses::From(first) if first <= step.number => self.record_checkpoint(step).await,
            Pauses::Never | Pauses::From(_) => Ok(()),
            Pauses::OncePerturbed | Pauses::OnceRecovered => {
                if let Err(violation) = self.compare_before(step, fault).await {
                    self.pause_log.borrow_mut().failed_step = Some(step.clone());
                    return Err(violation.before(step));
                }
                Ok(())
            }
        }
    }

    async fn record_checkpoint(&self, step: &Step) -> Result<(), Violation> {
        let settled = self.wait_until_quiet(self.explorer.settle_time).await;
        let mut log = self.pause_log.borrow_mut();
        match settled {
            Ok(()) => log.checkpoints.push(Checkpoint { step: step.clone(), state: self.current_state() }),
            Err(violation) if step.is_deletion => return Err(violation.before(step)),
            // The step may be the repair of a workload that the scenario broke on purpose.
            Err(violation) => {
                log.unsettled.push(format!("not compared before {step}: {}", violation.subject))
            }
        }
        Ok(())
    }

    /// Holds a step back until the cluster is as the clean run had it before that step, and fails if it settles in
    /// another state. `fault` is the perturbation that has just been applied for this step, if any.
    async fn compare_before(&self, step: &Step, fault: Option<StepFault>) -> Result<(), Violation> {
        let Some(expected) = self.reference.and_then(|reference| reference.before(step)) else {
            return Ok(());
        };
        // Until its perturbation, a run must keep the timing of the clean run from which it was planned.
        let Some(perturbed_at) = self.recorder.trace().perturbed_at() else { return Ok(()) };

        // A step's own fault never counts as an overlap, because the step is meant to wait for its end.
        let recovered_at = perturbed_at + self.proxy.perturbation.duration() + DOWNTIME;
        let now = self.recorder.elapsed();
        let overlaps = now < recovered_at && fault.is_none();
        if overlaps && self.pauses == Pauses::OnceRecovered {
            return Ok(());
        }

        // An equal state is not enough in two cases: an operator that has just been killed has yet to act again,
        // and a deletion would hide the harm that is still to come.
        let is_recent = now < recovered_at.saturating_add(self.explorer.settle_time);
        let must_settle = fault.is_some() || (step.is_deletion && is_recent);
        if !must_settle && self.compare(expected).is_ok() {
            return Ok(());
        }

        self.pause_log.borrow_mut().first_step.get_or_insert(step.number);
        self.pause_log.borrow_mut().has_avoided_overlap |= overlaps;
        if must_settle {
            sleep(recovered_at.saturating_sub(now)).await;
            self.wait_until_quiet(self.explorer.settle_time).await?;
        }

        tokio::select! {
            biased;
            () = self.wait_until_equal(expected) => Ok(()),
            result = self.settle_and_compare(expected) => result,
        }
    }

    /// Compares once after each burst of changes, because a comparison is expensive.
    async fn wait_until_equal(&self, expected: &Expectation<'_>) {
        let mut compared_activity = None;
        loop {
            let activity = self.recorder.trace().last_activity;
            let is_quiet = self.recorder.elapsed() >= activity + POLL_INTERVAL;
            if is_quiet && compared_activity != Some(activity) {
                if self.compare(expected).is_ok() {
                    return;
                }
                compared_activity = Some(activity);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
