//! Field selectors.

use std::borrow::Cow;
use std::fmt;

use super::{ErrorKind, SelectorError};

/// A single requirement of a field selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldRequirement {
    /// The field path, such as `spec.nodeName`.
    pub field: String,
    /// True for `=` and `==`, false for `!=`.
    pub equal: bool,
    /// The value to compare with.
    pub value: String,
}

/// A field selector: requirements that must all match. The empty selector matches everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FieldSelector {
    /// The requirements, in their original order.
    pub requirements: Vec<FieldRequirement>,
}

impl FieldSelector {
    /// Parses a selector such as `spec.nodeName=a,status.phase!=Running`. Values may contain the escapes
    /// `\,`, `\=` and `\\`.
    ///
    /// # Errors
    /// Returns [`SelectorError`] with the same message as upstream's parser.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        let mut requirements = Vec::new();
        for term in split_terms(text).filter(|term| !term.is_empty()) {
            let Some(requirement) = parse_requirement(term)? else {
                let kind = ErrorKind::MissingOperator { selector: text.to_owned(), term: term.to_owned() };
                return Err(SelectorError(kind));
            };
            requirements.push(requirement);
        }
        Ok(Self { requirements })
    }

    /// Returns whether the selector has no requirements, and so matches everything.
    pub fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }

    /// Returns whether an object matches. `lookup` returns a field's value, or an empty string if it is absent.
    pub fn matches<'v>(&self, lookup: impl Fn(&str) -> Cow<'v, str>) -> bool {
        self.requirements.iter().all(|r| (lookup(&r.field) == r.value.as_str()) == r.equal)
    }

    /// Returns the value that the selector requires `field` to equal, if any.
    pub fn exact(&self, field: &str) -> Option<&str> {
        self.requirements.iter().find(|r| r.equal && r.field == field).map(|r| r.value.as_str())
    }
}

impl fmt::Display for FieldSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, r) in self.requirements.iter().enumerate() {
            let comma = if i > 0 { "," } else { "" };
            let operator = if r.equal { "=" } else { "!=" };
            let value = r.value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
            write!(f, "{comma}{}{operator}{value}", r.field)?;
        }
        Ok(())
    }
}

/// Splits a selector at unescaped commas.
fn split_terms(text: &str) -> impl Iterator<Item = &str> {
    let mut escaped = false;
    text.split(move |c| {
        let split = c == ',' && !escaped;
        escaped = c == '\\' && !escaped;
        split
    })
}

/// Parses `field=value`, `field==value` or `field!=value`. Returns `None` if the term has no such operator.
fn parse_requirement(term: &str) -> Result<Option<FieldRequirement>, SelectorError> {
    let Some(operator_start) = term.find(['=', '!']) else { return Ok(None) };
    let (field, rest) = term.split_at(operator_start);

    // `==` is tried before `=`, which is its prefix.
    for operator in ["!=", "==", "="] {
        if let Some(escaped) = rest.strip_prefix(operator) {
            let value = unescape(escaped)?;
            return Ok(Some(FieldRequirement { field: field.to_owned(), equal: operator != "!=", value }));
        }
    }
    Ok(None)
}

fn unescape(value: &str) -> Result<String, SelectorError> {
    let mut out = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(c @ ('\\' | ',' | '=')) => out.push(c),
                Some(c) => return Err(SelectorError(ErrorKind::InvalidEscape(c))),
                None => return Err(SelectorError(ErrorKind::TrailingBackslash)),
            },
            ',' | '=' => return Err(SelectorError(ErrorKind::UnescapedCharacter(c))),
            c => out.push(c),
        }
    }
    Ok(out)
}
