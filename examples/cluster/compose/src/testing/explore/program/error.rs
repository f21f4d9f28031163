//! The mistakes that a scenario file can have.

/// A mistake in a scenario file. The caller adds the file, and the step or invariant.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidScenario {
    #[error("{key}: expected a positive duration such as 30s, not {text:?}")]
    Duration { key: &'static str, text: String },
    #[error("expected KIND/NAME, not {0:?}")]
    ObjectReference(String),
    #[error("an object has no name")]
    MissingName,
    /// The value is the path or the inline manifest, as JSON.
    #[error("{0}: a manifest has no kind")]
    MissingKind(String),
    #[error("expected atLeast above 0, or atMost")]
    MissingBounds,
    #[error("atLeast is above atMost")]
    InvertedBounds,
    #[error("there is no step {number}: the steps are 1 to {steps}")]
    UnknownStep { number: usize, steps: usize },
    #[error("untilStep must be above fromStep")]
    EmptyStepRange,
    #[error("the cluster does not serve {0}")]
    UnknownKind(String),
    #[error("use the storage version {stored}, not {version}")]
    NotStorageVersion { stored: String, version: String },
}
