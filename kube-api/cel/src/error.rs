//! What can go wrong.

use std::fmt;

use crate::authorizer::Question;

/// A CEL evaluation error.
#[doc(alias = "EvalError")]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// A runtime error, with CEL's message.
    #[error("{0}")]
    Error(String),
    /// The cost limit was exceeded.
    #[doc(alias = "CostLimitExceeded")]
    #[error("operation cancelled: actual cost limit exceeded")]
    TooDear,
    /// The expression needs an authorization decision that is not known yet: evaluate again with the decision.
    #[error("an authorization check has no decision yet")]
    Unanswered(Box<Question>),
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Error(text)
    }
}

/// Something wrong at a place of an expression, in bytes from its beginning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) at: usize,
    pub(crate) message: String,
}

/// A CEL compile error. Its message includes source positions, as upstream's does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompileError {
    source: String,
    /// At least one, in the order of their places.
    faults: Vec<Fault>,
}

/// Errors that are shown, and the longest line that is shown with them.
const MAX_SHOWN: usize = 100;
const MAX_LINE: usize = 16_384;

impl CompileError {
    pub(crate) fn new(source: &str, mut faults: Vec<Fault>) -> Self {
        faults.sort_by_key(|fault| fault.at);
        Self { source: source.to_owned(), faults }
    }

    /// The first error, without its position.
    #[must_use]
    pub fn message(&self) -> &str {
        self.faults.first().map_or("", |fault| fault.message.as_str())
    }

    fn show(&self, fault: &Fault, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let before = self.source.get(..fault.at).unwrap_or(&self.source);
        let (line, start) = (before.matches('\n').count() + 1, before.rfind('\n').map_or(0, |at| at + 1));
        let column = before.get(start..).unwrap_or_default().chars().count();
        write!(f, "ERROR: <input>:{line}:{}: {}", column + 1, fault.message)?;
        let text = self.source.get(start..).and_then(|rest| rest.lines().next()).unwrap_or_default();
        if text.len() > MAX_LINE {
            return Ok(());
        }
        write!(f, "\n | {}\n | ", text.replace('\t', " "))?;
        let mut chars = text.chars();
        for char in chars.by_ref().take(column) {
            f.write_str(if char.len_utf8() > 1 { "\u{ff0e}" } else { "." })?;
        }
        f.write_str(if chars.next().is_some_and(|char| char.len_utf8() > 1) { "\u{ff3e}" } else { "^" })
    }
}

impl fmt::Display for CompileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, fault) in self.faults.iter().take(MAX_SHOWN).enumerate() {
            if place > 0 {
                f.write_str("\n")?;
            }
            self.show(fault, f)?;
        }
        match self.faults.len().checked_sub(MAX_SHOWN) {
            Some(more @ 1..) => write!(f, "\n{more} more errors were truncated"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for CompileError {}
