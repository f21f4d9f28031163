//! The ways in which a run can fail.

use std::fmt;

use super::snapshot::Difference;
use super::step_gate::Step;

/// The way in which a run failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Symptom {
    /// An [invariant](super::Explorer::invariant) did not hold.
    BrokenInvariant,
    /// Compared with the clean run, an object is missing, a field differs, or a PVC was deleted.
    DifferentEndState,
    /// An object remains that does not remain after the clean run.
    LeakedObject,
    /// The operator is in a hot loop, retries a write forever, or objects keep changing.
    NeverSettles,
    /// The scenario returned an error, such as a timeout, panicked, or did not end.
    ScenarioFailed,
    /// The operator panicked in a clean run, or keeps panicking after its restarts.
    OperatorPanicked,
    /// The operator's process exited in a clean run, or keeps exiting after its restarts.
    OperatorExited,
    /// The end state is right, but an object was deleted and created again, or a restart or another step was
    /// skipped, or pods were disrupted needlessly.
    DifferentHistory,
    /// A random value, such as a password, no longer matches its copy, or was replaced.
    InconsistentValue,
    /// Like a different end state, but between two steps of the scenario.
    DifferentStepState,
    /// An update of the operator overwrote the [edit](super::PerturbationKind::Edit) of another client.
    LostUpdate,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BrokenInvariant => "broken invariant",
            Self::DifferentEndState => "different end state",
            Self::LeakedObject => "leaked object",
            Self::NeverSettles => "never settles",
            Self::ScenarioFailed => "the scenario failed",
            Self::OperatorPanicked => "the operator panicked",
            Self::OperatorExited => "the operator exited",
            Self::DifferentHistory => "different history",
            Self::InconsistentValue => "inconsistent value",
            Self::DifferentStepState => "different state after a step",
            Self::LostUpdate => "lost update",
        })
    }
}

/// The failure of one run.
#[derive(Clone, Debug)]
pub(super) struct Violation {
    pub(super) symptom: Symptom,
    /// One line without values that vary. Runs with the same symptom and subject make up one finding.
    pub(super) subject: String,
    pub(super) details: Vec<String>,
    /// Whether the scenario exceeded its `scenario_timeout`.
    pub(super) is_scenario_timeout: bool,
}

impl Violation {
    /// Creates a violation whose subject is the first line of `text`.
    pub(super) fn new(symptom: Symptom, text: &str) -> Self {
        let mut lines = text.lines().map(str::to_owned);
        let subject = lines.next().unwrap_or_default();
        Self { symptom, subject, details: lines.collect(), is_scenario_timeout: false }
    }

    /// Summarizes differences, which are sorted by importance. Returns `None` if there are none.
    pub(super) fn from_differences(differences: &[Difference]) -> Option<Self> {
        let first = differences.first()?;
        let symptom = match first {
            Difference::Leaked { .. } => Symptom::LeakedObject,
            Difference::Count { .. } | Difference::Unavailable { .. } | Difference::Reverted { .. } => {
                Symptom::DifferentHistory
            }
            Difference::Diverged { .. } | Difference::Replacement { .. } => Symptom::InconsistentValue,
            _ => Symptom::DifferentEndState,
        };
        Some(Self {
            symptom,
            subject: first.location(),
            details: differences.iter().map(Difference::describe).collect(),
            is_scenario_timeout: false,
        })
    }

    /// Places a violation just before a step.
    pub(super) fn before(mut self, step: &Step) -> Self {
        if self.symptom == Symptom::DifferentEndState {
            self.symptom = Symptom::DifferentStepState;
        }
        self.details.insert(0, format!("with the scenario stopped before {step}:"));
        self
    }

    pub(super) fn is_difference(&self) -> bool {
        matches!(
            self.symptom,
            Symptom::DifferentEndState
                | Symptom::DifferentStepState
                | Symptom::LeakedObject
                | Symptom::DifferentHistory
                | Symptom::InconsistentValue
        )
    }

    pub(super) fn is_same_finding(&self, other: &Self) -> bool {
        self.symptom == other.symptom && self.subject == other.subject
    }
}
