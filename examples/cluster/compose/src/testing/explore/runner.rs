//! Performs runs in parallel, and reports their progress.

use std::num::NonZeroUsize;
use std::thread;

use parking_lot::Mutex;

use super::pace::Pace;
use super::pause::Pauses;
use super::perturbation::{Perturbation, PerturbationKind};
use super::reference::Reference;
use super::run::{Outcome, RunSpec, run};
use super::{Explorer, Progress};
use crate::{Error, Result};

/// The stack size of a run's thread. Futures are large in debug builds.
const STACK_BYTES: usize = 16 << 20;

pub(super) struct Runner<'a> {
    pub(super) explorer: &'a Explorer,
    pub(super) pace: Pace,
    progress: Mutex<Progress>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(explorer: &'a Explorer) -> Self {
        Self { explorer, pace: explorer.pace, progress: Mutex::default() }
    }

    /// Announces the number of runs that will follow those of the next call of `run_all`.
    pub(super) fn expect_runs(&self, runs: usize) {
        let mut progress = self.progress.lock();
        progress.total = progress.finished + runs;
    }

    pub(super) fn run_all(
        &self,
        perturbations: &[Perturbation],
        reference: Option<&Reference<'_>>,
    ) -> Result<Vec<Outcome>> {
        let mut specs = Vec::new();
        for perturbation in perturbations {
            // An operator may copy an edit anywhere, so such a run is not compared.
            let is_edit = perturbation.kind() == Some(PerturbationKind::Edit);
            let reference = if is_edit { None } else { reference };
            specs.push(RunSpec { perturbation, reference, pauses: Pauses::OncePerturbed });
        }
        self.run_specs(&specs)
    }

    /// Returns the outcomes in order. The calling thread performs no run, because it may be inside a runtime.
    pub(super) fn run_specs(&self, specs: &[RunSpec<'_>]) -> Result<Vec<Outcome>> {
        self.progress.lock().total += specs.len();
        let jobs = self.explorer.jobs.or_else(|| thread::available_parallelism().ok());
        let threads = jobs.map_or(1, NonZeroUsize::get).min(specs.len());

        let queue = Mutex::new(specs.iter().enumerate());
        let outcomes = Mutex::new(Vec::new());
        // A new thread does not inherit a subscriber that was set only for the calling thread.
        let subscriber = tracing::dispatcher::get_default(Clone::clone);

        let spawned: std::io::Result<()> = thread::scope(|scope| {
            for _ in 0..threads {
                thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, || {
                    let _subscriber = tracing::dispatcher::set_default(&subscriber);
                    // `while let` would keep the queue locked during the run.
                    for (index, spec) in std::iter::from_fn(|| queue.lock().next()) {
                        let outcome = self.run_and_report(*spec);
                        outcomes.lock().push((index, outcome));
                    }
                })?;
            }
            Ok(())
        });
        spawned.map_err(Error::for_component("explore"))?;

        let mut outcomes = outcomes.into_inner();
        outcomes.sort_by_key(|(index, _)| *index);
        outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }

    fn run_and_report(&self, spec: RunSpec<'_>) -> Result<Outcome> {
        let span = tracing::info_span!("explore", perturbation = %spec.perturbation);
        let outcome = span.in_scope(|| self.run_both_orders(spec))?;
        self.report_progress(&outcome);
        Ok(outcome)
    }

    /// Performs a run. If a pause has kept a step apart from the perturbation, it is repeated without that pause:
    /// some bugs need the two to overlap, and the overlap hides others.
    fn run_both_orders(&self, spec: RunSpec<'_>) -> Result<Outcome> {
        let outcome = run(self.explorer, self.pace, spec)?;
        if outcome.violation.is_some() || !outcome.pause_log.has_avoided_overlap {
            return Ok(outcome);
        }

        let overlapping = run(self.explorer, self.pace, RunSpec { pauses: Pauses::OnceRecovered, ..spec })?;
        Ok(if overlapping.violation.is_some() { overlapping } else { outcome })
    }

    fn report_progress(&self, outcome: &Outcome) {
        let mut progress = self.progress.lock();
        progress.finished += 1;
        progress.perturbation = outcome.perturbation.to_string();
        progress.is_unreached = outcome.is_unreached();
        progress.symptom = outcome.symptom();
        (self.explorer.on_progress)(&progress);
    }
}
