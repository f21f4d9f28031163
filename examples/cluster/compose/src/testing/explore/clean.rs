//! The runs without a perturbation, and the choice of the clock's pace.

use super::pace::Pace;
use super::pause::Pauses;
use super::perturbation::Perturbation;
use super::run::{Outcome, RunSpec};
use super::runner::Runner;
use super::speedup::FALLBACK_SPEEDUP;
use super::{Report, Symptom};
use crate::Result;

/// The second run shows which names and fields are random.
const CLEAN_RUNS: [Perturbation; 2] = [Perturbation::Clean, Perturbation::Reseed(1001)];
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
    if runner.pace != Pace::Paused && paused.iter().any(|outcome| outcome.violation.is_some()) {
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
        (Pace::Paused, Symptom::ScenarioFailed | Symptom::OperatorPanicked) => Some(FALLBACK_PACE),
        (Pace::Real, _) => Some(Pace::Real),
        _ => None,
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
