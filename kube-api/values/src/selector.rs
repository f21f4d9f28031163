//! Parses and matches label and field selectors, with upstream's error messages.

mod field;
mod label;
mod lexer;

#[cfg(test)]
mod tests;

use std::cmp::Ordering;

pub use field::{FieldRequirement, FieldSelector};
pub use label::{LabelRequirement, LabelSelector, Operator};

/// An error from parsing a selector. Its message is returned to the client in a 400 BadRequest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct SelectorError(ErrorKind);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum ErrorKind {
    #[error("invalid selector: '{selector}'; can't understand '{term}'")]
    MissingOperator { selector: String, term: String },
    #[error("invalid field selector: invalid escape sequence: \\{0}")]
    InvalidEscape(char),
    #[error("invalid field selector: invalid escape sequence: \\")]
    TrailingBackslash,
    #[error("invalid field selector: unescaped character in value: {0}")]
    UnescapedCharacter(char),

    #[error("{0:?} is not a valid label selector operator")]
    UnknownOperator(String),
    #[error("found '{found}', expected: {expected}")]
    UnexpectedToken { found: String, expected: &'static str },
    #[error("found '{found}' expected: '('")]
    MissingValueList { found: String },
    #[error("unable to parse requirement: {0}")]
    Requirement(Box<SelectorError>),
    /// The validation messages of a label's key and values.
    #[error("{}", aggregate(.0))]
    InvalidLabel(Vec<String>),
}

/// Joins several messages into one, like upstream's aggregate errors.
fn aggregate(messages: &[String]) -> String {
    match messages {
        [only] => only.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}

/// Whether a label or field value, or its absence, satisfies a selector requirement. An unknown operator
/// never matches.
///
/// ```
/// use kube_api_values::selector::meets;
/// assert!(meets("NotIn", &["a"], None) && meets("Gt", &["9"], Some("10")));
/// assert!(!meets("In", &["a"], None) && !meets("Lt", &["9"], Some("x")));
/// ```
pub fn meets(operator: &str, values: &[impl AsRef<str>], value: Option<&str>) -> bool {
    let is_listed = || values.iter().any(|listed| Some(listed.as_ref()) == value);
    match (operator, values) {
        ("In", _) => is_listed(),
        ("NotIn", _) => !is_listed(),
        ("Exists", _) => value.is_some(),
        ("DoesNotExist", _) => value.is_none(),
        ("Gt", [bound]) => compare_integers(value, bound.as_ref()) == Some(Ordering::Greater),
        ("Lt", [bound]) => compare_integers(value, bound.as_ref()) == Some(Ordering::Less),
        _ => false,
    }
}

/// Compares a value with the bound of `Gt` or `Lt`. Returns `None` unless both are integers.
fn compare_integers(value: Option<&str>, bound: &str) -> Option<Ordering> {
    let value: i64 = value?.parse().ok()?;
    let bound: i64 = bound.parse().ok()?;
    Some(value.cmp(&bound))
}
