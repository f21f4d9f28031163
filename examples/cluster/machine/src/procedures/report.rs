//! Executes the steps of a procedure, and records them in a report.

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};

use kube_cluster_compose::Failure;
use kube_cluster_programs::activity::Activity;
use kube_cluster_programs::progress::Progress;

/// The result of a procedure. Its texts are for people, and may change between releases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The steps in order, each an imperative phrase such as "delete the Node".
    pub steps: Vec<String>,
    /// Whether the steps were only planned.
    pub dry_run: bool,
    /// Messages for the operator, such as overridden checks, files written, and what to do next.
    pub notes: Vec<String>,
}

/// Shows a procedure's progress as it happens, and collects its [`Report`].
pub(crate) struct Reporter {
    pub(super) progress: Progress,
    is_printing: bool,
    report: Mutex<Report>,
}

impl Reporter {
    pub(super) fn new(progress: Progress) -> Self {
        Self { progress, is_printing: false, report: Mutex::default() }
    }

    pub(crate) fn printing() -> Self {
        Self { is_printing: true, ..Self::new(Progress::new()) }
    }

    pub(super) fn logged() -> Self {
        Self::new(Progress::logged())
    }

    /// Returns a `Progress` that times one step. It prints only for a [`printing`](Self::printing) reporter.
    pub(super) fn new_timer(&self) -> Progress {
        if self.is_printing { Progress::new() } else { Progress::logged() }
    }

    /// Shows a line, and keeps it as a note.
    pub(super) fn say(&self, line: &str) {
        self.progress.say(line);
        self.report().notes.push(line.trim().to_owned());
    }

    pub(super) fn activity(&self, name: impl Into<String>) -> Activity {
        self.progress.activity(name)
    }

    /// Applies `steps` in order, and stops at the first error. A dry run only shows them.
    pub(super) async fn execute<S: Display>(
        &self,
        steps: Vec<S>,
        dry_run: bool,
        mut apply: impl AsyncFnMut(S) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.report().steps = steps.iter().map(S::to_string).collect();
        self.report().dry_run = dry_run;
        if dry_run {
            self.progress.say(&describe(&steps));
            return Ok(());
        }

        let count = steps.len();
        for (step, number) in steps.into_iter().zip(1..) {
            tracing::debug!("next step: {step}");
            let _activity = self.activity(format!("step {number} of {count}: {step}"));
            apply(step).await?;
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Report {
        std::mem::take(&mut self.report())
    }

    fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn describe(steps: &[impl Display]) -> String {
    let heading = if steps.is_empty() {
        "dry run: there is nothing to do"
    } else {
        "dry run: nothing was changed; the steps would be"
    };
    steps
        .iter()
        .zip(1..)
        .fold(heading.to_owned(), |text, (step, number)| format!("{text}\n  {number}. {step}"))
}
