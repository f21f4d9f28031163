//! CEL compile errors and evaluation errors.

use std::fmt;

use crate::scalars::authorizer::AuthorizerCheck;
use crate::scalars::semver::SemverError;
use crate::scalars::timestamp::TimeError;
use crate::type_system::types::Type;

/// A CEL evaluation error.
#[doc(alias = "EvalError")]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// A runtime error, with CEL's message.
    #[error("{0}")]
    Error(String),
    /// An operator or function was applied to values of types that it does not take.
    #[error("no such overload")]
    NoSuchOverload,
    /// The cost limit was exceeded.
    #[error("operation cancelled: actual cost limit exceeded")]
    CostLimitExceeded,
    /// The expression needs an authorization decision that is not known yet: evaluate again with the decision.
    #[error("an authorization check has no decision yet")]
    NeedsAuthorization(Box<AuthorizerCheck>),
}

impl Failure {
    /// Whether the whole evaluation stops. Any other failure is the result of one subexpression, which `&&` and
    /// `||` may discard.
    pub(crate) fn aborts_evaluation(&self) -> bool {
        match self {
            Self::CostLimitExceeded | Self::NeedsAuthorization(_) => true,
            Self::Error(_) | Self::NoSuchOverload => false,
        }
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Error(text)
    }
}

impl From<TimeError> for Failure {
    fn from(error: TimeError) -> Self {
        Self::Error(error.to_string())
    }
}

impl From<SemverError> for Failure {
    fn from(error: SemverError) -> Self {
        Self::Error(error.to_string())
    }
}

/// A syntax or type error, with its byte offset in the expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CompileIssue {
    pub(crate) offset: usize,
    pub(crate) message: String,
}

impl CompileIssue {
    pub(crate) fn new(at: usize, message: impl Into<String>) -> Self {
        Self { offset: at, message: message.into() }
    }

    pub(crate) fn type_mismatch(at: usize, expected: &Type, actual: &Type) -> Self {
        Self::new(at, format!("expected type '{expected}' but found '{actual}'"))
    }
}

/// A CEL compile error. Its message includes source positions, as upstream's does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompileError {
    source: String,
    /// The errors, sorted by source offset. Never empty.
    issues: Vec<CompileIssue>,
    /// Whether the expression is well typed, and one of its constants fails.
    is_instantiation: bool,
}

/// The maximum number of errors to display, and the longest source line to display with an error.
const MAX_REPORTED_ERRORS: usize = 100;
const MAX_SNIPPET_LEN: usize = 16_384;

impl CompileError {
    pub(crate) fn new(source: &str, mut issues: Vec<CompileIssue>) -> Self {
        issues.sort_by_key(|issue| issue.offset);
        Self { source: source.to_owned(), issues, is_instantiation: false }
    }

    pub(crate) fn of_instantiation(source: &str, issue: CompileIssue) -> Self {
        Self { is_instantiation: true, ..Self::new(source, vec![issue]) }
    }

    /// The error as an API server reports it, beginning with the step that failed.
    #[must_use]
    pub fn detail(&self) -> String {
        if self.is_instantiation {
            format!("program instantiation failed: {}", self.message())
        } else {
            format!("compilation failed: {self}")
        }
    }

    /// The first error, without its position.
    #[must_use]
    pub fn message(&self) -> &str {
        self.issues.first().map_or("", |issue| issue.message.as_str())
    }

    fn write_issue(&self, issue: &CompileIssue, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let before = self.source.get(..issue.offset).unwrap_or(&self.source);
        let line = before.matches('\n').count() + 1;
        let start = before.rfind('\n').map_or(0, |at| at + 1);
        let column = before.get(start..).unwrap_or_default().chars().count();
        write!(f, "ERROR: <input>:{line}:{}: {}", column + 1, issue.message)?;

        let text = self.source.get(start..).and_then(|rest| rest.lines().next()).unwrap_or_default();
        if text.len() > MAX_SNIPPET_LEN {
            return Ok(());
        }
        write!(f, "\n | {}\n | ", text.replace('\t', " "))?;

        // Upstream takes every non-ASCII character for a wide one, and points at it with full-width marks.
        let mut chars = text.chars();
        for char in chars.by_ref().take(column) {
            f.write_str(if char.len_utf8() > 1 { "\u{ff0e}" } else { "." })?;
        }
        f.write_str(if chars.next().is_some_and(|char| char.len_utf8() > 1) { "\u{ff3e}" } else { "^" })
    }
}

impl fmt::Display for CompileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, issue) in self.issues.iter().take(MAX_REPORTED_ERRORS).enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            self.write_issue(issue, f)?;
        }
        match self.issues.len().checked_sub(MAX_REPORTED_ERRORS) {
            Some(more @ 1..) => write!(f, "\n{more} more errors were truncated"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for CompileError {}
