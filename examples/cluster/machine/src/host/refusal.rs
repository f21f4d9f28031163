//! The error of a guard or a plan.

/// The flags that a refusal of the wrong store names. Its error kind depends on them.
pub(crate) const STORE_FLAGS: &str = "--store and --etcd-prefix";

/// The reason why an operation must not run.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum Refusal {
    /// `force` overrides the refusal.
    #[error("{0}")]
    NeedsForce(String),
    /// `force` makes no difference.
    #[error("{0}")]
    Final(String),
}

impl Refusal {
    pub(crate) fn with_suffix(self, suffix: &str) -> Self {
        match self {
            Self::NeedsForce(text) => Self::NeedsForce(text + suffix),
            Self::Final(text) => Self::Final(text + suffix),
        }
    }

    /// Returns the text, after asserting that the refusal needs force exactly if the `forced` plan succeeds.
    #[cfg(test)]
    #[track_caller]
    pub(crate) fn checked_text<T>(self, forced: Result<T, Self>) -> String {
        assert_eq!(matches!(self, Self::NeedsForce(_)), forced.is_ok(), "{self:?}");
        self.to_string()
    }
}
