//! The runs without a perturbation, and the choice of the clock's pace.

use super::pace::Pace;
use super::pause::Pauses;
use super::perturbation::Perturbation;
use super::run::{Outcome, RunSpec};
use super::runner::Runner;
use super::speedup::FALLBACK_SPEEDUP;
use super::{Report, Symptom};
use crate::Result;

/// The seed of the second clean run, which shows the names and fields that are random.
const CALIBRATION_SEED: u64 = 1001;
const CLEAN_RUNS: [Perturbation; 2] = [Perturbation::Clean, Perturbation::Reseed(CALIBRATION_SEED)];
/// The pace at which clean runs are repeated if they fail in paused time.
const FALLBACK_PACE: Pace = Pace::Throttled(FALLBACK_SPEEDUP);

/// Performs the clean runs, and repeats them if the clock may have made one fail.
pub(super) fn run_clean(runner: &mut Runner<'_>, report: &mut Report) -> Result<Vec<Outcome>> {
    let first = runner.run_all(&CLEAN_RUNS, None)?;
    let Some(failed) = first.iter().find(|outcome| outcome.violation.is_some()) else { return Ok(first) };
    let Some(pace) = retry_pace(runner.pace, failed.symptom()) else { return Ok(first) };

    runner.pace = pace;
    let second = runner.run_all(&CLEAN_RUNS, None)?;
    if second.iter().any(|outcome| outcome.violation.is_some()) {
        return Ok(first);
    }

    if pace == Pace::Real {
        report.add_not_recurring(failed);
    } else {
        report.add_note("the clock was slowed, because clean runs fail in paused time; see `max_speedup`");
    }
    Ok(second)
}

/// Performs the clean runs that settle before each step. Returns none if the scenario has no steps to compare, or
/// does not tolerate the pauses.
pub(super) fn run_paused(runner: &Runner<'_>, clean: &Outcome, report: &mut Report) -> Result<Vec<Outcome>> {
    if !clean.trace.steps.iter().any(|(_, step)| step.can_pause) {
        return Ok(Vec::new());
    }
    if !runner.explorer.has_pauses {
        report.add_note("only the end is compared, because pauses are off");
        return Ok(Vec::new());
    }

    let specs = CLEAN_RUNS.each_ref().map(|perturbation| RunSpec {
        perturbation,
        reference: None,
        pauses: Pauses::From(0),
    });
    let mut paused = runner.run_specs(&specs)?;

    // Only runs in paused time are deterministic, so any other failure gets a second attempt.
    let is_deterministic = runner.pace == Pace::Paused;
    if !is_deterministic && paused.iter().any(|outcome| outcome.violation.is_some()) {
        paused = runner.run_specs(&specs)?;
    }

    let mut violations = paused.iter().filter_map(|outcome| outcome.violation.as_ref());
    if let Some(violation) = violations.find(|violation| violation.symptom == Symptom::ScenarioFailed) {
        let cause = &violation.subject;
        report
            .add_note(&format!("only the end is compared, because the scenario fails with pauses: {cause}"));
        return Ok(Vec::new());
    }

    for note in &paused[0].pause_log.unsettled {
        report.add_note(note);
    }
    Ok(paused)
}

/// Returns the pace at which to repeat a failed clean run, or `None` if the clock cannot be the cause.
fn retry_pace(pace: Pace, symptom: Option<Symptom>) -> Option<Pace> {
    match (pace, symptom?) {
        // These may be timeouts: paused time jumps ahead while the operator waits for a socket or a thread.
        (Pace::Paused, Symptom::ScenarioFailed | Symptom::OperatorPanicked) => Some(FALLBACK_PACE),
        // In real time, any failure may depend on the machine's load.
        (Pace::Real, _) => Some(Pace::Real),
        // No other symptom is a timeout, and slowing a throttled clock further could take many minutes.
        (Pace::Paused | Pace::Throttled(_), _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_possible_timeout_slows_the_clock() {
        for (pace, symptom, expected) in [
            (Pace::Paused, Some(Symptom::ScenarioFailed), Some(FALLBACK_PACE)),
            (Pace::Paused, Some(Symptom::BrokenInvariant), None),
            (Pace::Paused, None, None),
            (Pace::Throttled(5), Some(Symptom::ScenarioFailed), None),
            (Pace::Real, Some(Symptom::NeverSettles), Some(Pace::Real)),
        ] {
            assert_eq!(retry_pace(pace, symptom), expected, "{pace:?} {symptom:?}");
        }
    }
}
