//! The status that a plugin returns on rejection or error.

use std::ops::Deref;
use std::sync::Arc;

use super::Reason;

/// One or more rejection reasons. The usual single reason needs no allocation, because thousands of nodes may
/// be rejected per pod.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Reasons {
    /// A single reason is always stored as this, so that equal lists compare equal.
    One(Reason),
    Many(Arc<[Reason]>),
}

impl Deref for Reasons {
    type Target = [Reason];

    fn deref(&self) -> &[Reason] {
        match self {
            Self::One(reason) => std::slice::from_ref(reason),
            Self::Many(reasons) => reasons,
        }
    }
}

/// The code of a non-success [`Status`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Code {
    /// The pod does not fit now; preemption could change that.
    Unschedulable,
    /// The pod does not fit now, and preemption cannot change that.
    #[doc(alias = "UnschedulableAndUnresolvable")]
    Unresolvable,
    /// The pod waits for something outside the cluster's state.
    Pending,
    /// The plugin itself failed; the pod is retried after a backoff.
    Error,
}

/// A plugin's rejection or error at an extension point. Success is `Ok`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The status code.
    pub code: Code,
    reasons: Reasons,
}

impl Status {
    /// A status with one reason.
    #[must_use]
    pub fn new(code: Code, reason: impl Into<Reason>) -> Self {
        Self { code, reasons: Reasons::One(reason.into()) }
    }

    /// A status with any number of reasons; `None` if there is none.
    #[must_use]
    pub fn from_reasons(code: Code, reasons: impl IntoIterator<Item = Reason>) -> Option<Self> {
        let mut reasons = reasons.into_iter();
        let first = reasons.next()?;
        let reasons = match reasons.next() {
            None => Reasons::One(first),
            Some(second) => Reasons::Many([first, second].into_iter().chain(reasons).collect()),
        };
        Some(Self { code, reasons })
    }

    /// A rejection that preemption might resolve.
    #[must_use]
    pub fn unschedulable(reason: impl Into<Reason>) -> Self {
        Self::new(Code::Unschedulable, reason)
    }

    /// A rejection that preemption cannot resolve.
    #[must_use]
    pub fn unresolvable(reason: impl Into<Reason>) -> Self {
        Self::new(Code::Unresolvable, reason)
    }

    /// An internal error of the plugin.
    #[must_use]
    pub fn error(reason: impl Into<Reason>) -> Self {
        Self::new(Code::Error, reason)
    }

    /// Whether this is a rejection rather than an error.
    #[must_use]
    pub fn is_rejection(&self) -> bool {
        self.code != Code::Error
    }

    /// The reasons; at least one.
    #[must_use]
    pub fn reasons(&self) -> &[Reason] {
        &self.reasons
    }

    /// The reasons, separated by commas.
    #[must_use]
    pub fn message(&self) -> String {
        let texts: Vec<_> = self.reasons.iter().map(Reason::to_string).collect();
        texts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_compare_equal_across_constructors() {
        let status = |texts: &[&'static str]| {
            Status::from_reasons(Code::Unschedulable, texts.iter().map(|text| Reason::from(*text)))
        };
        assert_eq!(status(&[]), None);
        assert_eq!(status(&["a"]), Some(Status::unschedulable("a".to_owned())));
        assert_ne!(status(&["a"]), status(&["a", "b"]));
        let several = status(&["a", "b", "c"]).unwrap();
        assert_eq!((several.message().as_str(), several.reasons().len()), ("a, b, c", 3));
    }

    /// A status is copied for each node that is rejected.
    #[test]
    fn status_size_is_at_most_32_bytes() {
        assert!(size_of::<Status>() <= 32, "{} bytes", size_of::<Status>());
    }
}
