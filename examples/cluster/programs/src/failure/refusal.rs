//! The error of a guard or a plan.

/// The reason why an operation must not run.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// `force` overrides the refusal.
    #[error("{0}")]
    NeedsForce(String),
    /// `force` makes no difference.
    #[error("{0}")]
    Final(String),
}

impl Refusal {
    /// Appends `suffix` to the text.
    #[must_use]
    pub fn with_suffix(self, suffix: &str) -> Self {
        match self {
            Self::NeedsForce(text) => Self::NeedsForce(text + suffix),
            Self::Final(text) => Self::Final(text + suffix),
        }
    }
}
