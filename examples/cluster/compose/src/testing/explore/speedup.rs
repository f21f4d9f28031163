//! Names `max_speedup` in the timeouts that simulated time may have caused.

use super::Symptom;
use super::pace::Pace;
use super::reference::Reference;
use super::run::Outcome;
use super::runner::Runner;
use super::violation::Violation;
use crate::Result;

/// The speedup that is tried after a failure in paused time.
pub(super) const FALLBACK_SPEEDUP: u32 = 100;

/// Words that mark a timeout. The user's errors and panics have no common type, so only their text can be matched.
const TIMEOUT_WORDS: [&str; 4] = ["timed out", "timedout", "timeout", "elapsed"];

/// Repeats a run that timed out in paused time with a slower clock, and says so if that is the cure.
pub(super) fn try_slower_clock(
    runner: &mut Runner<'_>,
    reference: &Reference<'_>,
    failed: &mut Outcome,
) -> Result<()> {
    let Some(timeout) = &mut failed.violation else { return Ok(()) };
    if runner.pace != Pace::Paused || !is_timeout(timeout) {
        return Ok(());
    }

    runner.pace = Pace::Throttled(FALLBACK_SPEEDUP);
    let repeats = runner.run_all(std::slice::from_ref(&failed.perturbation), Some(reference));
    runner.pace = Pace::Paused;

    if repeats?.iter().all(|repeat| repeat.violation.is_none() && !repeat.is_unreached()) {
        let cure = format!(
            "it passes with `.max_speedup({FALLBACK_SPEEDUP})`: paused time jumps ahead while the operator waits \
             for a socket or a thread"
        );
        timeout.details.insert(0, cure);
    }
    Ok(())
}

/// Suggests a still slower clock for a clean run that timed out at `pace`. Trying it could take many minutes.
pub(super) fn suggest_slower_clock(pace: Pace, failed: &mut Outcome) {
    let Pace::Throttled(speedup @ 2..) = pace else { return };
    let Some(timeout) = failed.violation.as_mut().filter(|violation| is_timeout(violation)) else { return };

    let slower = (speedup / 10).max(1);
    let hint = format!(
        "if the operator waits for a socket or a thread, try `.max_speedup({slower})`; {speedup} did not help"
    );
    timeout.details.insert(0, hint);
}

fn is_timeout(violation: &Violation) -> bool {
    if violation.is_scenario_timeout {
        return true;
    }

    let subject = violation.subject.to_lowercase();
    matches!(violation.symptom, Symptom::ScenarioFailed | Symptom::OperatorPanicked)
        && TIMEOUT_WORDS.iter().any(|word| subject.contains(word))
}
