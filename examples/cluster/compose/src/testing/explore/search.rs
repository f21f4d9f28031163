//! The sequence of runs: clean, perturbed, and minimized.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::thread;

use parking_lot::Mutex;

use super::baseline::Baseline;
use super::perturbation::Perturbation;
use super::plan::plan;
use super::run::{Outcome, Reference, run};
use super::timeline::Detail;
use super::violation::Violation;
use super::{Explorer, Finding, Report};
use crate::{Error, Result};

/// The seeds of the clean runs that show which names and fields are random.
const CALIBRATION_SEEDS: Range<u64> = 1001..1002;
/// More such seeds, which are used before a difference is reported, because a random choice can repeat.
const CONFIRMATION_SEEDS: Range<u64> = 1002..1006;
/// The number of runs between two decisions. It is fixed, so that a report does not depend on the core count.
const BATCH_SIZE: usize = 16;
/// The number of failed runs after which no further batch starts.
const MAX_FAILURES: usize = 8;
/// The maximum number of runs that minimize one finding.
const MAX_SHRINK_RUNS: usize = 8;
/// The stack size of a run's thread. Futures are large in debug builds.
const STACK_BYTES: usize = 16 << 20;

pub(super) fn search(explorer: &Explorer) -> Result<Report> {
    let replay = explorer.replay.as_deref().map(parse_replay).transpose()?;
    let detail = if replay.is_some() { Detail::Full } else { Detail::Excerpt };
    let clean = [Perturbation::Clean].into_iter().chain(CALIBRATION_SEEDS.map(Perturbation::Reseed));
    let clean = run_all(explorer, &Vec::from_iter(clean), None)?;
    if let Some(finding) = clean.iter().find_map(|outcome| Finding::new(outcome, detail)) {
        return Ok(Report { findings: vec![finding], ..Report::default() });
    }
    let mut search = Search::new(explorer, &clean[0], &clean[1..]);
    let planned = replay.map_or_else(|| plan(&clean[0].trace, &explorer.kinds), |replay| vec![replay]);
    search.sweep(&planned)?;
    search.ensure_perturbed(&planned)?;
    search.into_report(detail)
}

fn parse_replay(text: &str) -> Result<Perturbation> {
    let invalid =
        || Error::Invalid(format!("cannot replay {text:?}: expected a perturbation such as \"crash@7\""));
    Perturbation::parse(text).ok_or_else(invalid)
}

struct Search<'a> {
    explorer: &'a Explorer,
    reference: Reference<'a>,
    is_confirmed: bool,
    tried: BTreeSet<Perturbation>,
    failures: Vec<Outcome>,
    report: Report,
}

impl<'a> Search<'a> {
    fn new(explorer: &'a Explorer, clean: &'a Outcome, reseeded: &[Outcome]) -> Self {
        let mut baseline = Baseline::new(&clean.state, &explorer.ignored, clean.trace.written_resources());
        reseeded.iter().for_each(|outcome| baseline.calibrate(&outcome.state));
        let reference = Reference { trace: &clean.trace, baseline };
        let lacks_rewinds = !clean.trace.is_rewindable && explorer.replay.is_none();
        let report = Report { lacks_rewinds, ..Report::default() };
        Self {
            explorer,
            reference,
            is_confirmed: false,
            tried: BTreeSet::new(),
            failures: Vec::new(),
            report,
        }
    }

    fn sweep(&mut self, planned: &[Perturbation]) -> Result<()> {
        self.report.planned = planned.len();
        for batch in planned[..planned.len().min(self.explorer.budget)].chunks(BATCH_SIZE) {
            for outcome in run_all(self.explorer, batch, Some(&self.reference))? {
                self.report.count(&outcome);
                self.tried.insert(outcome.perturbation.clone());
                self.failures.extend(outcome.violation.is_some().then_some(outcome));
            }
            self.confirm_differences()?;
            if self.failures.len() >= MAX_FAILURES {
                break;
            }
        }
        Ok(())
    }

    /// Calibrates with more clean runs, and discards the failures that consist only of random differences.
    fn confirm_differences(&mut self) -> Result<()> {
        let differs = |outcome: &Outcome| outcome.violation.as_ref().is_some_and(Violation::is_difference);
        if self.is_confirmed || !self.failures.iter().any(differs) {
            return Ok(());
        }
        self.is_confirmed = true;
        let seeds = Vec::from_iter(CONFIRMATION_SEEDS.map(Perturbation::Reseed));
        for outcome in run_all(self.explorer, &seeds, None)? {
            match outcome.violation {
                None => self.reference.baseline.calibrate(&outcome.state),
                Some(_) => self.failures.push(outcome),
            }
        }
        for outcome in self.failures.iter_mut().filter(|outcome| differs(outcome)) {
            outcome.violation =
                Violation::from_differences(&self.reference.baseline.differences(&outcome.state));
        }
        self.failures.retain(|outcome| outcome.violation.is_some());
        Ok(())
    }

    /// Fails if no perturbation took effect, so that a test cannot pass without testing anything.
    fn ensure_perturbed(&self, planned: &[Perturbation]) -> Result<()> {
        let message = match planned {
            _ if !self.failures.is_empty() || self.report.runs() > 0 => return Ok(()),
            [Perturbation::Clean | Perturbation::Reseed(_)] => return Ok(()),
            [] => "nothing to perturb: the operator must use the client that it is given, and the scenario \
                   must make it act"
                .to_owned(),
            _ if self.explorer.budget == 0 => "the budget is zero".to_owned(),
            [first, ..] => {
                format!("the run never reached {first}: the operator or the scenario behaves differently")
            }
        };
        Err(Error::Invalid(message))
    }

    /// Makes one finding of all failures with the same violation.
    fn into_report(mut self, detail: Detail) -> Result<Report> {
        let mut failures = std::mem::take(&mut self.failures);
        failures.sort_by_key(|outcome| (outcome.perturbation.size(), outcome.perturbation.clone()));
        while !failures.is_empty() {
            let smallest = failures.remove(0);
            let count = failures.len();
            failures.retain(|other| !fail_alike(&smallest, other));
            let smallest = if detail == Detail::Full { smallest } else { self.minimize(smallest)? };
            let finding =
                Finding::new(&smallest, detail).map(|found| found.with_similar(count - failures.len()));
            self.report.findings.extend(finding);
        }
        self.report.unstable = self.reference.baseline.unstable.into_iter().collect();
        Ok(self.report)
    }

    fn minimize(&mut self, mut smallest: Outcome) -> Result<Outcome> {
        for _ in 0..MAX_SHRINK_RUNS {
            let mut candidates = smallest.perturbation.shrink().into_iter();
            let Some(candidate) = candidates.find(|candidate| self.tried.insert(candidate.clone())) else {
                break;
            };
            let outcome = run_all(self.explorer, &[candidate], Some(&self.reference))?.pop();
            smallest = outcome.filter(|outcome| fail_alike(outcome, &smallest)).unwrap_or(smallest);
        }
        Ok(smallest)
    }
}

fn fail_alike(a: &Outcome, b: &Outcome) -> bool {
    a.violation.as_ref().zip(b.violation.as_ref()).is_some_and(|(a, b)| a.is_same_finding(b))
}

/// Performs runs in parallel, and returns their outcomes in order. The calling thread performs none, because
/// it may be inside a runtime.
fn run_all(
    explorer: &Explorer,
    perturbations: &[Perturbation],
    reference: Option<&Reference<'_>>,
) -> Result<Vec<Outcome>> {
    let queue = Mutex::new(perturbations.iter().enumerate());
    let outcomes = Mutex::new(Vec::new());
    let subscriber = tracing::dispatcher::get_default(Clone::clone);
    let work = || {
        let _subscriber = tracing::dispatcher::set_default(&subscriber);
        for (index, perturbation) in std::iter::from_fn(|| queue.lock().next()) {
            let outcome = tracing::info_span!("explore", %perturbation)
                .in_scope(|| run(explorer, perturbation, reference));
            outcomes.lock().push((index, outcome));
        }
    };
    let threads = thread::available_parallelism().map_or(1, NonZeroUsize::get).min(perturbations.len());
    thread::scope(|scope| {
        (0..threads).try_for_each(|_| {
            thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work).map(drop)
        })
    })
    .map_err(Error::for_component("explore"))?;
    let mut outcomes = outcomes.into_inner();
    outcomes.sort_by_key(|(index, _)| *index);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}
