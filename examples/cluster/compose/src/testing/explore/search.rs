//! The sequence of runs: clean, perturbed, and minimized.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::clean::{run_clean, run_paused};
use super::pace::Pace;
use super::pause::Pauses;
use super::perturbation::Perturbation;
use super::plan::plan;
use super::reference::Reference;
use super::run::{Outcome, RunSpec};
use super::runner::Runner;
use super::speedup::{suggest_slower_clock, try_slower_clock};
use super::timeline::Detail;
use super::violation::Violation;
use super::{Explorer, Finding, Report};
use crate::{Error, Result};

/// The seeds of the clean runs that are added before a difference is reported, because a random choice can repeat.
const CONFIRMATION_SEEDS: Range<u64> = 1002..1006;
/// The number of runs between two decisions. It is fixed, so that a report does not depend on the core count.
const BATCH_SIZE: usize = 16;
/// The number of failed runs after which no further batch starts.
const MAX_FAILURES: usize = 8;
/// The maximum number of runs that minimize one finding.
const MAX_SHRINK_RUNS: usize = 8;
/// The number of repeats that a failure in real time gets to happen again.
const MAX_REPEATS: usize = 2;
/// The limit on repeats, including those that never reach their perturbation.
const MAX_REPEAT_ATTEMPTS: usize = 4;

pub(super) fn search(explorer: &Explorer) -> Result<Report> {
    let replay = explorer.replay.as_deref().map(parse_replay).transpose()?;
    let detail = if replay.is_some() { Detail::Full } else { Detail::Excerpt };
    let mut runner = Runner::new(explorer);
    let mut report = Report::default();

    let mut clean = run_clean(&mut runner, &mut report)?;
    for outcome in &mut clean {
        suggest_slower_clock(runner.pace, outcome);
    }

    // If a clean run fails, there is nothing to compare the perturbed runs with.
    let has_failed = clean.iter().any(|outcome| outcome.violation.is_some());
    let paused = if has_failed { Vec::new() } else { run_paused(&runner, &clean[0], &mut report)? };
    if let Some(finding) = clean.iter().chain(&paused).find_map(|outcome| Finding::new(outcome, detail)) {
        return Ok(Report { findings: vec![finding], ..report });
    }

    for note in &clean[0].notes {
        report.add_note(note);
    }

    let mut search = Search::new(runner, report, &clean, &paused);
    let planned = replay.unwrap_or_else(|| plan_reachable(explorer, &clean, &search.reference));
    search.sweep(&planned)?;
    search.ensure_perturbed(&planned)?;
    search.into_report(detail)
}

/// Plans from the first clean run. In real time, the perturbations that another clean run lacks go last, because
/// a run is unlikely to reach them.
fn plan_reachable(explorer: &Explorer, clean: &[Outcome], reference: &Reference<'_>) -> Vec<Perturbation> {
    let mut plans = clean.iter().map(|outcome| plan(&outcome.trace, &explorer.kinds));
    let mut planned = plans.next().unwrap_or_default();
    planned.retain(|perturbation| reference.allows(perturbation));

    if explorer.pace == Pace::Real {
        let others: BTreeSet<_> = plans.flatten().collect();
        planned.sort_by_key(|perturbation| !others.contains(perturbation));
    }
    planned
}

/// Parses replay lines that are separated by commas.
fn parse_replay(lines: &str) -> Result<Vec<Perturbation>> {
    let mut perturbations = Vec::new();
    for line in lines.split(',') {
        let Some(perturbation) = Perturbation::parse(line) else {
            return Err(Error::Invalid(format!(
                "cannot replay {line:?}: expected a perturbation such as \"crash@7\", and one seed for all"
            )));
        };
        perturbations.push(perturbation);
    }
    Ok(perturbations)
}

/// A failure that a repeat of its perturbation has yet to confirm.
struct UndecidedFinding {
    perturbation: Perturbation,
    violation: Violation,
}

/// The state of an exploration whose clean runs have passed.
struct Search<'a> {
    explorer: &'a Explorer,
    runner: Runner<'a>,
    reference: Reference<'a>,
    /// The pauses of the clean runs that have been added to confirm differences.
    calibrated: BTreeSet<Pauses>,
    tried: BTreeSet<Perturbation>,
    failures: Vec<Outcome>,
    /// The first violation of each perturbation whose repeat also failed.
    confirmed: BTreeMap<Perturbation, Violation>,
    report: Report,
}

impl<'a> Search<'a> {
    fn new(runner: Runner<'a>, report: Report, clean: &'a [Outcome], paused: &'a [Outcome]) -> Self {
        let explorer = runner.explorer;
        let mut reference = Reference::new(explorer, &clean[0], paused.first());
        for outcome in clean[1..].iter().chain(paused.iter().skip(1)) {
            reference.calibrate(outcome);
        }

        let lacks_rewinds = !clean[0].trace.is_rewindable && explorer.replay.is_none();
        let report = Report { lacks_rewinds, ..report };
        Self {
            explorer,
            runner,
            reference,
            calibrated: BTreeSet::new(),
            tried: BTreeSet::new(),
            failures: Vec::new(),
            confirmed: BTreeMap::new(),
            report,
        }
    }

    fn sweep(&mut self, planned: &[Perturbation]) -> Result<()> {
        self.report.planned = planned.len();
        let mut remaining = planned.len().min(self.explorer.max_runs());
        if remaining < planned.len() {
            let omitted = planned.len() - remaining;
            self.report.add_note(&format!(
                "the exploration is partial: it leaves out {omitted} of the planned runs"
            ));
        }

        for batch in planned[..remaining].chunks(BATCH_SIZE) {
            remaining -= batch.len();
            self.runner.expect_runs(remaining);
            for outcome in self.runner.run_all(batch, Some(&self.reference))? {
                self.report.count(&outcome);
                self.tried.insert(outcome.perturbation.clone());
                if outcome.violation.is_some() {
                    self.failures.push(outcome);
                }
            }

            self.confirm_differences()?;
            // Only runs in paused time are deterministic.
            if self.runner.pace != Pace::Paused {
                self.repeat_failures()?;
            }

            if self.failures.len() >= MAX_FAILURES {
                tracing::debug!(failures = self.failures.len(), remaining, "ending the exploration early");
                break;
            }
        }
        Ok(())
    }

    /// Calibrates with more clean runs, and discards the failures that consist only of random differences.
    fn confirm_differences(&mut self) -> Result<()> {
        loop {
            // A pause can change the course of a scenario, so each failure gets a clean run that pauses as it did.
            let needed: BTreeSet<_> = self
                .failures
                .iter()
                .filter(|outcome| has_difference(outcome))
                .map(|outcome| outcome.pause_log.first_step.map_or(Pauses::Never, Pauses::From))
                .collect();
            let missing: Vec<_> = needed.difference(&self.calibrated).copied().collect();
            if missing.is_empty() {
                return Ok(());
            }
            self.calibrate(&missing)?;

            for outcome in self.failures.iter_mut().filter(|outcome| has_difference(outcome)) {
                outcome.violation = self.reference.compare(outcome);
            }

            // A run that stopped at a random difference has not tested its later steps.
            let cleared = self.failures.extract_if(.., |outcome| outcome.violation.is_none());
            let stopped = cleared.filter(|outcome| outcome.pause_log.failed_step.is_some());
            let stopped: Vec<_> = stopped.map(|outcome| outcome.perturbation).collect();
            let repeats = self.runner.run_all(&stopped, Some(&self.reference))?;
            self.failures.extend(repeats.into_iter().filter(|outcome| outcome.violation.is_some()));
        }
    }

    /// Adds a clean run for each of `pauses`. The first call also uses every confirmation seed.
    fn calibrate(&mut self, pauses: &[Pauses]) -> Result<()> {
        let seeds: Vec<_> = CONFIRMATION_SEEDS.map(Perturbation::Reseed).collect();
        let count = if self.calibrated.is_empty() { seeds.len().max(pauses.len()) } else { pauses.len() };
        self.calibrated.extend(pauses);

        let pairs = seeds.iter().cycle().zip(pauses.iter().cycle()).take(count);
        let specs: Vec<_> =
            pairs.map(|(perturbation, &pauses)| RunSpec { perturbation, reference: None, pauses }).collect();
        for outcome in self.runner.run_specs(&specs)? {
            match outcome.violation {
                None => self.reference.calibrate(&outcome),
                Some(_) => self.failures.push(outcome),
            }
        }
        Ok(())
    }

    /// Repeats one run for each new finding, and discards the failures whose repeats do not fail.
    fn repeat_failures(&mut self) -> Result<()> {
        // This holds the original violation for each repeat that passed.
        let mut passed = Vec::new();
        for _ in 0..MAX_REPEAT_ATTEMPTS {
            let undecided = self.undecided_findings(&passed);
            let perturbations: Vec<_> =
                undecided.iter().map(|finding| finding.perturbation.clone()).collect();
            let repeats = self.runner.run_all(&perturbations, Some(&self.reference))?;
            for (repeat, UndecidedFinding { violation, .. }) in repeats.into_iter().zip(undecided) {
                // Any violation confirms, because timing decides how a bug shows.
                if repeat.violation.is_some() {
                    self.confirmed.insert(repeat.perturbation, violation);
                } else if !repeat.is_unreached() {
                    passed.push(violation);
                }
            }

            // The next round tries another run with the same finding, if there is one.
            self.failures.reverse();
        }

        let unconfirmed = self.failures.extract_if(.., |failed| !has_alike(failed, self.confirmed.values()));
        for failed in unconfirmed {
            if has_alike(&failed, &passed) {
                self.report.add_not_recurring(&failed);
            } else {
                self.report.add_not_repeatable(&failed);
            }
        }
        Ok(())
    }

    /// Returns each finding that no repeat has confirmed and that has repeats left, with one of its perturbations.
    fn undecided_findings(&self, passed: &[Violation]) -> Vec<UndecidedFinding> {
        let mut undecided: Vec<UndecidedFinding> = Vec::new();
        for failed in &self.failures {
            let Some(violation) = &failed.violation else { continue };
            let is_confirmed = has_alike(failed, self.confirmed.values());
            let is_listed = has_alike(failed, undecided.iter().map(|finding| &finding.violation));
            let has_repeats_left = count_alike(failed, passed) < MAX_REPEATS;

            if !is_confirmed && !is_listed && has_repeats_left {
                let perturbation = failed.perturbation.clone();
                undecided.push(UndecidedFinding { perturbation, violation: violation.clone() });
            }
        }
        undecided
    }

    /// Fails if no perturbation took effect, or one to replay did not, so that a test cannot pass without testing.
    fn ensure_perturbed(&self, planned: &[Perturbation]) -> Result<()> {
        let unreached = &self.report.details.unreached;
        let is_incomplete_replay = self.explorer.replay.is_some() && !unreached.is_empty();
        let has_perturbed = self.report.runs() > 0 && !is_incomplete_replay;
        if has_perturbed || !self.failures.is_empty() {
            return Ok(());
        }

        let message = match planned {
            // The replay of a clean run has no perturbation to reach.
            [Perturbation::Clean | Perturbation::Reseed(_)] => return Ok(()),
            [] => "nothing to perturb: the operator must use the client that it is given, and the scenario \
                   must make it act"
                .to_owned(),
            _ if self.explorer.max_runs() == 0 => "the budget is zero".to_owned(),
            [first, ..] => {
                let first = unreached.first().unwrap_or(first);
                format!("the run never reached {first}: the operator or the scenario behaves differently")
            }
        };
        Err(Error::Invalid(message))
    }

    /// Makes one finding of all failures with the same violation.
    fn into_report(mut self, detail: Detail) -> Result<Report> {
        let mut failures = std::mem::take(&mut self.failures);
        failures.sort_by_key(|outcome| (outcome.perturbation.size(), outcome.perturbation.clone()));
        // A replay line that has failed twice is the better one.
        failures.sort_by_key(|outcome| !self.confirmed.contains_key(&outcome.perturbation));
        self.runner.expect_runs(0);

        while !failures.is_empty() {
            let smallest = failures.remove(0);
            let count = failures.len();
            failures.retain(|other| !fail_alike(&smallest, other));
            let similar = count - failures.len();

            // A replay reports the perturbation that it was asked for, and runs in real time are not deterministic.
            let is_final = detail == Detail::Full || self.runner.pace == Pace::Real;
            let mut smallest = if is_final { smallest } else { self.minimize(smallest)? };
            try_slower_clock(&mut self.runner, &self.reference, &mut smallest)?;

            if let Some(finding) = Finding::new(&smallest, detail) {
                self.report.findings.push(finding.with_similar(similar));
            }
        }

        self.report.unstable = self.reference.unstable().into_iter().collect();
        Ok(self.report)
    }

    /// Tries smaller perturbations, and returns the run of the last one that fails in the same way.
    fn minimize(&mut self, mut smallest: Outcome) -> Result<Outcome> {
        for _ in 0..MAX_SHRINK_RUNS {
            let mut candidates = smallest.perturbation.shrink().into_iter();
            let Some(candidate) = candidates.find(|candidate| !self.tried.contains(candidate)) else {
                break;
            };
            self.tried.insert(candidate.clone());

            let outcome = self.runner.run_all(&[candidate], Some(&self.reference))?.pop();
            if let Some(outcome) = outcome
                && fail_alike(&outcome, &smallest)
            {
                smallest = outcome;
            }
        }
        Ok(smallest)
    }
}

/// Whether a run failed in its comparison with the clean run.
fn has_difference(outcome: &Outcome) -> bool {
    outcome.violation.as_ref().is_some_and(Violation::is_difference)
}

fn fail_alike(a: &Outcome, b: &Outcome) -> bool {
    has_alike(a, &b.violation)
}

/// Whether one of `others` is the same finding as that of `failed`.
fn has_alike<'a>(failed: &Outcome, others: impl IntoIterator<Item = &'a Violation>) -> bool {
    count_alike(failed, others) > 0
}

/// Counts the violations in `others` that are the same finding as that of `failed`.
fn count_alike<'a>(failed: &Outcome, others: impl IntoIterator<Item = &'a Violation>) -> usize {
    let Some(violation) = &failed.violation else { return 0 };
    others.into_iter().filter(|other| violation.is_same_finding(other)).count()
}
