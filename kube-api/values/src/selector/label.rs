//! Label selectors.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::iter::Peekable;
use std::vec::IntoIter;

use serde_json::Value;

use super::lexer::{SelectorToken, tokenize};
use super::{ErrorKind, SelectorError, compare_integers};
use crate::json::{items, text};
use crate::names;

/// The length in bytes after which a requirement's further errors are dropped. Each error repeats the key, so
/// the message could otherwise grow quadratically with the input.
const MAX_ERROR_BYTES: usize = 64 * 1024;

/// The operator of a label selector requirement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Operator {
    /// The label has one of the values: `key in (a,b)`, `key=a` or `key==a`.
    In,
    /// The label is absent or has none of the values: `key notin (a,b)` or `key!=a`.
    NotIn,
    /// The label is present: `key`.
    Exists,
    /// The label is absent: `!key`.
    DoesNotExist,
    /// The label is an integer greater than the value: `key>1`.
    GreaterThan,
    /// The label is an integer less than the value: `key<1`.
    LessThan,
}

/// A single requirement of a label selector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabelRequirement {
    /// The label key.
    pub key: String,
    /// The operator that compares the label with `values`.
    pub operator: Operator,
    /// The values to compare with, sorted.
    pub values: BTreeSet<String>,
}

/// A label selector: requirements that must all match. The empty selector matches everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LabelSelector {
    /// The requirements, sorted by key.
    pub requirements: Vec<LabelRequirement>,
}

impl LabelRequirement {
    fn matches(&self, value: Option<&str>) -> bool {
        match self.operator {
            Operator::In => value.is_some_and(|value| self.values.contains(value)),
            Operator::NotIn => value.is_none_or(|value| !self.values.contains(value)),
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
            Operator::GreaterThan => self.compare_with_bound(value) == Some(Ordering::Greater),
            Operator::LessThan => self.compare_with_bound(value) == Some(Ordering::Less),
        }
    }

    fn compare_with_bound(&self, value: Option<&str>) -> Option<Ordering> {
        compare_integers(value, self.values.first()?)
    }

    /// Creates the requirement `key=value`.
    fn equals(key: &str, value: &str) -> Self {
        Self { key: key.to_owned(), operator: Operator::In, values: BTreeSet::from([value.to_owned()]) }
    }

    fn validated(self) -> Result<Self, SelectorError> {
        let errors = self.errors();
        if errors.is_empty() { Ok(self) } else { Err(SelectorError(ErrorKind::InvalidLabel(errors))) }
    }

    /// Returns the messages for an invalid key and invalid values, until they exceed [`MAX_ERROR_BYTES`].
    fn errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let mut length = 0;
        if let Some(error) = key_error(&self.key, "key") {
            length += error.len();
            errors.push(error);
        }

        for (index, value) in self.values.iter().enumerate() {
            for error in self.value_errors(index, value) {
                if length > MAX_ERROR_BYTES {
                    return errors;
                }
                length += error.len();
                errors.push(error);
            }
        }
        errors
    }

    fn value_errors(&self, index: usize, value: &str) -> Vec<String> {
        let mut errors = Vec::new();
        if matches!(self.operator, Operator::GreaterThan | Operator::LessThan)
            && value.parse::<i64>().is_err()
        {
            let detail = "for 'Gt', 'Lt' operators, the value must be an integer";
            errors.push(invalid_value(&format!("values[{index}]"), value, detail));
        }
        let messages = names::label_value(value);
        if !messages.is_empty() {
            errors.push(invalid_value(
                &format!("values[{index}][{}]", self.key),
                value,
                &messages.join("; "),
            ));
        }
        errors
    }
}

fn key_error(key: &str, path: &str) -> Option<String> {
    let messages = names::label_key(key);
    if messages.is_empty() {
        return None;
    }
    Some(invalid_value(path, key, &messages.join("; ")))
}

fn invalid_value(path: &str, value: &str, detail: &str) -> String {
    format!("{path}: Invalid value: {}: {detail}", Value::from(value))
}

impl LabelSelector {
    /// Parses a selector such as `a=b,c!=d,e in (f,g),h,!i`.
    ///
    /// # Errors
    /// Returns [`SelectorError`] with the same message as upstream's parser.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        let mut parser = LabelSelectorParser { tokens: tokenize(text).into_iter().peekable() };
        let mut requirements = parser.requirements()?;
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(Self { requirements })
    }

    /// Converts a `LabelSelector` object (`matchLabels`, `matchExpressions`). The caller must handle an
    /// absent selector, which matches nothing.
    ///
    /// # Errors
    /// Returns [`SelectorError`] if a key, value or operator is invalid.
    pub fn from_object(object: &Value) -> Result<Self, SelectorError> {
        let mut requirements = Vec::new();
        if let Some(labels) = object["matchLabels"].as_object() {
            for (key, value) in labels {
                requirements.push(LabelRequirement::equals(key, text(value)).validated()?);
            }
        }
        for expression in items(&object["matchExpressions"]) {
            requirements.push(expression_requirement(expression)?.validated()?);
        }
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(Self { requirements })
    }

    /// Builds a selector from a plain label map, as in a Service's `spec.selector`.
    pub fn from_map<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut requirements: Vec<_> =
            labels.into_iter().map(|(key, value)| LabelRequirement::equals(key, value)).collect();
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        Self { requirements }
    }

    /// Returns whether the selector has no requirements, and so matches everything.
    pub fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }

    /// Returns whether an object's labels match. `lookup` returns the value of a label.
    pub fn matches<'l>(&self, lookup: impl Fn(&str) -> Option<&'l str>) -> bool {
        self.requirements.iter().all(|r| r.matches(lookup(&r.key)))
    }

    /// Like [`LabelSelector::matches`], for a JSON map of labels (`/metadata/labels`, which is null if there
    /// are none).
    pub fn matches_object(&self, labels: &Value) -> bool {
        self.matches(|key| labels.get(key).and_then(Value::as_str))
    }
}

fn expression_requirement(expression: &Value) -> Result<LabelRequirement, SelectorError> {
    let operator = match text(&expression["operator"]) {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        other => return Err(SelectorError(ErrorKind::UnknownOperator(other.to_owned()))),
    };
    let values = items(&expression["values"]).iter().filter_map(Value::as_str).map(str::to_owned).collect();
    Ok(LabelRequirement { key: text(&expression["key"]).to_owned(), operator, values })
}

impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, requirement) in self.requirements.iter().enumerate() {
            if i > 0 {
                f.write_str(",")?;
            }
            requirement.fmt(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for LabelRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let values = self.values.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        match (self.operator, self.values.len()) {
            (Operator::Exists, _) => f.write_str(key),
            (Operator::DoesNotExist, _) => write!(f, "!{key}"),
            (Operator::GreaterThan, _) => write!(f, "{key}>{values}"),
            (Operator::LessThan, _) => write!(f, "{key}<{values}"),
            (Operator::In, 1) => write!(f, "{key}={values}"),
            (Operator::NotIn, 1) => write!(f, "{key}!={values}"),
            (Operator::In, _) => write!(f, "{key} in ({values})"),
            (Operator::NotIn, _) => write!(f, "{key} notin ({values})"),
        }
    }
}

struct LabelSelectorParser {
    tokens: Peekable<IntoIter<SelectorToken>>,
}

fn unexpected_token(token: &SelectorToken, expected: &'static str) -> SelectorError {
    SelectorError(ErrorKind::UnexpectedToken { found: token.literal().to_owned(), expected })
}

impl LabelSelectorParser {
    fn peek(&mut self) -> SelectorToken {
        self.tokens.peek().cloned().unwrap_or(SelectorToken::End)
    }

    fn next(&mut self) -> SelectorToken {
        self.tokens.next().unwrap_or(SelectorToken::End)
    }

    fn requirements(&mut self) -> Result<Vec<LabelRequirement>, SelectorError> {
        let mut requirements = Vec::new();
        loop {
            match self.peek() {
                SelectorToken::End => return Ok(requirements),
                SelectorToken::Identifier(_) | SelectorToken::Symbol("!") => {}
                other => return Err(unexpected_token(&other, "!, identifier, or 'end of string'")),
            }

            let requirement =
                self.requirement().map_err(|error| SelectorError(ErrorKind::Requirement(Box::new(error))))?;
            requirements.push(requirement);

            match self.next() {
                SelectorToken::End => return Ok(requirements),
                SelectorToken::Symbol(",") => match self.peek() {
                    SelectorToken::Identifier(_) | SelectorToken::Symbol("!") => {}
                    other => return Err(unexpected_token(&other, "identifier after ','")),
                },
                other => return Err(unexpected_token(&other, "',' or 'end of string'")),
            }
        }
    }

    fn requirement(&mut self) -> Result<LabelRequirement, SelectorError> {
        let absent = self.peek() == SelectorToken::Symbol("!");
        if absent {
            self.next();
        }
        let key = match self.next() {
            SelectorToken::Identifier(key) => key,
            other => return Err(unexpected_token(&other, "identifier")),
        };
        // Upstream's message has no field path here, which Go prints as `<nil>`.
        if let Some(error) = key_error(&key, "<nil>") {
            return Err(SelectorError(ErrorKind::InvalidLabel(vec![error])));
        }
        if absent || matches!(self.peek(), SelectorToken::End | SelectorToken::Symbol(",")) {
            let operator = if absent { Operator::DoesNotExist } else { Operator::Exists };
            return LabelRequirement { key, operator, values: BTreeSet::new() }.validated();
        }

        let (operator, values) = match self.next() {
            SelectorToken::Identifier(word) if word == "in" => (Operator::In, self.values()?),
            SelectorToken::Identifier(word) if word == "notin" => (Operator::NotIn, self.values()?),
            SelectorToken::Symbol("=" | "==") => (Operator::In, self.exact_value()?),
            SelectorToken::Symbol("!=") => (Operator::NotIn, self.exact_value()?),
            SelectorToken::Symbol(">") => (Operator::GreaterThan, self.exact_value()?),
            SelectorToken::Symbol("<") => (Operator::LessThan, self.exact_value()?),
            other => return Err(unexpected_token(&other, "in, notin, =, ==, !=, gt, lt")),
        };
        LabelRequirement { key, operator, values }.validated()
    }

    /// Parses the single value after an operator such as `=`. A missing value is the empty string.
    fn exact_value(&mut self) -> Result<BTreeSet<String>, SelectorError> {
        match self.peek() {
            SelectorToken::End | SelectorToken::Symbol(",") => Ok(BTreeSet::from([String::new()])),
            SelectorToken::Identifier(value) => {
                self.next();
                Ok(BTreeSet::from([value]))
            }
            other => Err(unexpected_token(&other, "identifier")),
        }
    }

    /// Parses a value list such as `(a,b)`. An empty item is the empty string.
    fn values(&mut self) -> Result<BTreeSet<String>, SelectorError> {
        match self.next() {
            SelectorToken::Symbol("(") => {}
            other => {
                return Err(SelectorError(ErrorKind::MissingValueList { found: other.literal().to_owned() }));
            }
        }
        let mut values = BTreeSet::new();
        loop {
            match self.next() {
                SelectorToken::Identifier(value) => {
                    values.insert(value);
                    match self.next() {
                        SelectorToken::Symbol(",") if self.peek() == SelectorToken::Symbol(")") => {
                            values.insert(String::new());
                        }
                        SelectorToken::Symbol(",") => {}
                        SelectorToken::Symbol(")") => return Ok(values),
                        other => return Err(unexpected_token(&other, "',' or ')'")),
                    }
                }
                SelectorToken::Symbol(",") => {
                    values.insert(String::new());
                }
                SelectorToken::Symbol(")") => {
                    if values.is_empty() {
                        values.insert(String::new());
                    }
                    return Ok(values);
                }
                other => return Err(unexpected_token(&other, "',', ')' or identifier")),
            }
        }
    }
}
