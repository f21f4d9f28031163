//! The result of an exploration.

use std::collections::BTreeMap;
use std::fmt;

use super::perturbation::Perturbation;
use super::run::Outcome;
use super::timeline::{Detail, timeline};
use super::violation::Violation;
use super::{PerturbationKind, Symptom};

/// The maximum number of detail lines of a finding, and of unstable fields.
const MAX_ITEMS: usize = 8;

/// The findings and the coverage of an exploration. `Display` formats it for a human.
#[derive(Debug, Default)]
pub struct Report {
    pub(super) findings: Vec<Finding>,
    pub(super) planned: usize,
    /// The number of runs in which the perturbation took effect, by kind.
    pub(super) runs: BTreeMap<PerturbationKind, usize>,
    /// The objects and fields that differ between clean runs.
    pub(super) unstable: Vec<String>,
    pub(super) lacks_rewinds: bool,
    /// Boxed to keep `ExploreError` small.
    pub(super) details: Box<Details>,
}

#[derive(Debug, Default)]
pub(super) struct Details {
    /// The replay lines of the runs that reached their perturbation and passed.
    pub(super) passed: Vec<String>,
    /// The runs that never reached their perturbation.
    pub(super) unreached: Vec<Perturbation>,
    /// The failures that no repeat confirmed.
    pub(super) unconfirmed: Vec<String>,
    notes: Vec<String>,
}

impl Report {
    /// Returns one finding for each distinct failure.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Returns the number of perturbed runs.
    pub fn runs(&self) -> usize {
        self.runs.values().sum()
    }

    /// Returns the number of perturbations that an unlimited budget would cover.
    pub fn planned(&self) -> usize {
        self.planned
    }

    pub(super) fn add_note(&mut self, note: &str) {
        self.details.notes.push(note.to_owned());
    }

    pub(super) fn add_not_recurring(&mut self, outcome: &Outcome) {
        self.add_unconfirmed(outcome, "failed once, but not when repeated");
    }

    pub(super) fn add_not_repeatable(&mut self, outcome: &Outcome) {
        self.add_unconfirmed(outcome, "failed once, and no repeat reached the perturbation");
    }

    fn add_unconfirmed(&mut self, outcome: &Outcome, reason: &str) {
        if let Some(Violation { symptom, subject, .. }) = &outcome.violation {
            let failure = format!("{} ({symptom}: {subject})", outcome.perturbation);
            self.add_note(&format!("{reason}: {failure}"));
            self.details.unconfirmed.push(failure);
        }
    }

    pub(super) fn count(&mut self, outcome: &Outcome) {
        if outcome.violation.is_none() && outcome.trace.perturbation().is_some() {
            self.details.passed.push(outcome.perturbation.to_string());
        }
        match (outcome.perturbation.kind(), outcome.trace.perturbation()) {
            (Some(kind), Some(_)) => *self.runs.entry(kind).or_default() += 1,
            (Some(_), None) => self.details.unreached.push(outcome.perturbation.clone()),
            (None, _) => {}
        }
    }

    fn write_notes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for note in &self.details.notes {
            writeln!(f, "note: {note}")?;
        }
        if self.lacks_rewinds {
            writeln!(
                f,
                "note: no cache can be rewound, because no list allows resourceVersion=0; see `warm_standby`"
            )?;
        }
        if !self.details.unreached.is_empty() {
            let lines: Vec<_> = self.details.unreached.iter().map(Perturbation::to_string).collect();
            writeln!(
                f,
                "note: {} runs never reached their perturbation: {}",
                lines.len(),
                truncate(&lines).join(", ")
            )?;
        }
        if !self.unstable.is_empty() {
            let locations = truncate(&self.unstable).join(", ");
            writeln!(f, "note: not compared, because clean runs differ in them: {locations}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.findings.len();
        let runs = self.runs();
        let plural = if count == 1 { "" } else { "s" };
        write!(f, "explore: {count} finding{plural} in ")?;
        if runs == 0 {
            writeln!(f, "the clean runs")?;
        } else {
            let kinds: Vec<_> =
                self.runs.iter().map(|(kind, runs)| format!("{runs} {}", kind.name())).collect();
            writeln!(f, "{runs} of {} perturbed runs ({})", self.planned, kinds.join(", "))?;
        }

        self.write_notes(f)?;
        for finding in &self.findings {
            write!(f, "\n{finding}")?;
        }
        Ok(())
    }
}

/// A failure, with the smallest perturbation that was found to cause it. `Display` includes a timeline.
#[derive(Debug)]
pub struct Finding {
    violation: Violation,
    perturbation: Perturbation,
    seed: u64,
    cause: String,
    /// The number of other perturbations that cause the same failure.
    similar: usize,
    timeline: Vec<String>,
    is_program: bool,
    output: String,
}

impl Finding {
    /// Returns `None` if the run passed.
    pub(super) fn new(outcome: &Outcome, detail: Detail) -> Option<Self> {
        Some(Self {
            violation: outcome.violation.clone()?,
            perturbation: outcome.perturbation.clone(),
            seed: outcome.seed,
            cause: outcome.trace.perturbation().unwrap_or("no perturbation").to_owned(),
            similar: 0,
            timeline: timeline(&outcome.trace, detail),
            is_program: outcome.is_program,
            output: outcome.output.clone(),
        })
    }

    pub(super) fn with_similar(self, similar: usize) -> Self {
        Self { similar, ..self }
    }

    /// Returns the way in which the run failed.
    pub fn symptom(&self) -> Symptom {
        self.violation.symptom
    }

    /// Returns the kind of perturbation, or `None` if a clean run failed.
    pub fn perturbation(&self) -> Option<PerturbationKind> {
        self.perturbation.kind()
    }

    /// Returns the end of the operator's standard output and error, if it is a program.
    pub fn output(&self) -> &str {
        &self.output
    }

    /// Returns the argument for [`Explorer::replay`](super::Explorer::replay).
    pub fn replay(&self) -> String {
        match (&self.perturbation, self.seed) {
            (Perturbation::Reseed(_), _) | (_, 0) => self.perturbation.to_string(),
            (perturbation, seed) => format!("{perturbation} seed={seed}"),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.violation.symptom, self.violation.subject)?;
        for line in truncate(&self.violation.details) {
            writeln!(f, "    {line}")?;
        }
        writeln!(f, "  cause:  {}", self.cause)?;

        // The line can be pasted into a shell for a program, and into the test for a function.
        if self.is_program {
            write!(f, "  replay: --replay '{}'", self.replay())?;
        } else {
            write!(f, "  replay: .replay({:?})", self.replay())?;
        }
        if self.similar > 0 {
            let comment = if self.is_program { "#" } else { "//" };
            write!(f, "  {comment} the smallest of {} that fail alike", self.similar + 1)?;
        }
        writeln!(f)?;

        for line in &self.timeline {
            writeln!(f, "{line}")?;
        }
        Ok(())
    }
}

/// Returns the first [`MAX_ITEMS`] items, followed by the number of the others.
fn truncate(items: &[String]) -> Vec<String> {
    let mut shown: Vec<_> = items.iter().take(MAX_ITEMS).cloned().collect();
    if items.len() > MAX_ITEMS {
        shown.push(format!("and {} more", items.len() - MAX_ITEMS));
    }
    shown
}
